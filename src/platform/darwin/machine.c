/* The current boot, and which file systems are local. */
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

/* MNT_LOCAL is not enough: FUSE and a virtual machine's shared folders can set it. */
int pawli_folder_check_local(const char *path)
{
    struct statfs fs;

    if (statfs(path, &fs) != 0)
        return PAWL_ESYSTEM;
    if (strcmp(fs.f_fstypename, "apfs") != 0 && strcmp(fs.f_fstypename, "hfs") != 0)
        return PAWL_ENOTSUP;
    return 0;
}
