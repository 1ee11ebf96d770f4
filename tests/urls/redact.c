/* Reads one address per line. Prints its error, or "ok" and both redacted forms. Whatever a backend
 * may quote in a log is part of the second form, which lacks only the passwords. */
#include <stdio.h>
#include <string.h>

#include <pawl.h>

int main(void)
{
    char line[4096], masked[4096], removed[4096];

    while (fgets(line, sizeof line, stdin) != NULL) {
        line[strcspn(line, "\n")] = '\0';
        if (pawl_url_redact(line, 0, masked, sizeof masked) < 0 ||
            pawl_url_redact(line, PAWL_REDACT_REMOVE, removed, sizeof removed) < 0)
            puts(pawl_error_detail());
        else
            printf("ok %s %s\n", masked, removed);
    }
    return 0;
}
