/* The scheme file://. The URL's path is the folder that stores the locks. */
#include <stddef.h>

#include <pawl.h>

#include "backend/scheme.h"
#include "backend/url.h"
#include "util/text.h"

#define FORM "file:///DIR or file:///C:/DIR"

/* Takes the folder from the URL, and rejects any host but localhost. In "file://tmp/locks", "tmp"
 * is the host, and ignoring it would silently select the folder /locks. */
static int parse_folder(struct pawli_url *url, char *host, char *path)
{
    if ((host[0] != '\0' && !pawli_text_is_word(host, "localhost")) || url->username != NULL ||
        url->password != NULL || path == NULL || path[0] == '\0' || path[0] == '/')
        return pawli_url_error("use " FORM ": three slashes and an absolute path on this machine");
    if (pawli_url_check_no_password(url, path) < 0)
        return PAWL_EURL;
    url->path = pawli_text_percent_decode(path);
    return 0;
}

const struct pawli_scheme pawli_file_schemes[] = {
    {
        .name = "file",
        .form = FORM,
        .parse_location = parse_folder,
    },
    { 0 },
};
