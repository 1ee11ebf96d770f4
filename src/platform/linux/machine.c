/* For the file store on Linux: identifies the current boot, and checks that a folder is on a local
 * file system. */
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/vfs.h>

#include <pawl.h>

#include "platform/folder.h"
#include "platform/platform.h"

#define OVERLAYFS 0x794c7630
#define INITIAL_PID_NS_INODE 0xeffffffc

/* Returns by how much this process's time namespace shifts CLOCK_BOOTTIME.
 * /proc/self/timens_offsets has a line such as "boottime 5 0", in seconds and nanoseconds. Older
 * kernels lack that file, and the offset is then 0. */
static int64_t time_namespace_offset_ns(void)
{
    char text[256];
    char *field;
    int64_t seconds;

    if (pawli_read_first_line("/proc/self/timens_offsets", text, sizeof text) < 0 ||
        (field = strstr(text, "boottime")) == NULL)
        return 0;
    seconds = strtoll(field + strlen("boottime"), &field, 10);
    return seconds * 1000 * PAWLI_NS_PER_MS + strtoll(field, NULL, 10);
}

int pawli_boot_identify(struct pawli_boot *ret_boot)
{
    int rc;

    *ret_boot = (struct pawli_boot){ .clock_offset_ns = time_namespace_offset_ns() };
    rc = pawli_read_first_line(PAWLI_BOOT_ID_FILE, ret_boot->id, sizeof ret_boot->id);
    return rc == 0 || rc == PAWL_ESYSTEM ? rc : PAWL_ENOPERM;
}

/* Returns true if @path is on the root file system of a Docker or Podman container. Checking for
 * overlayfs is not enough, because they can also keep a container's files on Btrfs or ZFS. A
 * virtual machine that was made from a container's image has the same marker files, but it runs in
 * the kernel's initial PID namespace. */
static bool is_on_container_root(const char *path)
{
    struct stat pid_ns, root, folder;

    return (pawli_is_regular_file("/.dockerenv") || pawli_is_regular_file("/run/.containerenv")) &&
           stat("/proc/self/ns/pid", &pid_ns) == 0 && pid_ns.st_ino != INITIAL_PID_NS_INODE &&
           stat("/", &root) == 0 && stat(path, &folder) == 0 && root.st_dev == folder.st_dev;
}

/* Accepts only the file systems that are known to be local. A list of forbidden ones would miss new
 * network and shared file systems. The type numbers are from statfs(2) and from the file systems'
 * sources. */
int pawli_folder_check_local(const char *path)
{
    static const uint32_t local_types[] = {
        0xef53,             /* ext2, ext3, ext4 */
        0x58465342,         /* XFS */
        0x9123683e,         /* Btrfs */
        0x2fc12fc1,         /* ZFS */
        0xf2f52010,         /* F2FS */
        0xca451a4e,         /* bcachefs */
        0x3153464a,         /* JFS */
        0x52654973,         /* ReiserFS */
        0x24051905,         /* UBIFS */
        OVERLAYFS,  0xf15f, /* eCryptfs */
        0x01021994,         /* tmpfs */
        0x858458f6,         /* ramfs */
    };
    struct statfs fs;

    if (statfs(path, &fs) != 0)
        return PAWL_ESYSTEM;
    for (size_t i = 0; i < sizeof local_types / sizeof local_types[0]; i++)
        if ((uint32_t)fs.f_type == local_types[i])
            return local_types[i] == OVERLAYFS || is_on_container_root(path) ? PAWLI_FOLDER_PRIVATE
                                                                             : 0;
    return PAWL_ENOTSUP;
}
