/* For the file store on macOS: identifies the current boot, and checks that a folder is on a local
 * file system. */
#include <stddef.h>
#include <string.h>
#include <sys/mount.h>
#include <sys/param.h>
#include <sys/sysctl.h>

#include <pawl.h>

#include "platform/folder.h"

int pawli_boot_identify(struct pawli_boot *ret_boot)
{
    size_t size = sizeof ret_boot->id;

    *ret_boot = (struct pawli_boot){ 0 };
    return sysctlbyname("kern.bootsessionuuid", ret_boot->id, &size, NULL, 0) == 0 ? 0
                                                                                   : PAWL_ESYSTEM;
}

/* Accepts only APFS and HFS+ as local. The mount flag MNT_LOCAL is no proof, because FUSE and a
 * virtual machine's shared folders can set it too. */
int pawli_folder_check_local(const char *path)
{
    struct statfs fs;

    if (statfs(path, &fs) != 0)
        return PAWL_ESYSTEM;
    if (strcmp(fs.f_fstypename, "apfs") != 0 && strcmp(fs.f_fstypename, "hfs") != 0)
        return PAWL_ENOTSUP;
    return 0;
}
