/* Builds with Meson, against an installed pawl or a subproject. */
#include <stdio.h>
#include <string.h>

#include <pawl.h>

int main(void)
{
    printf("pawl %s: %s\n", pawl_version(), pawl_strerror(0));
    return strcmp(pawl_version(), PAWL_VERSION) != 0;
}
