/* Builds with CMake, which fetches and builds pawl too. */
#include <stdio.h>
#include <string.h>

#include <pawl.h>

int main(void)
{
    printf("pawl %s: %s\n", pawl_version(), pawl_strerror(0));
    return strcmp(pawl_version(), PAWL_VERSION) != 0;
}
