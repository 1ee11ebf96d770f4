/* Temporary directories and files for tests. */
#ifndef TESTS_LIB_FILES_H
#define TESTS_LIB_FILES_H

#include <stddef.h>

/* Creates a directory under TMPDIR or /tmp. */
void make_folder(char *ret_path, size_t len);
/* Removes recursively. */
void remove_folder(const char *path);
void write_file(const char *path, const char *text);
/* Returns the contents, which the caller frees, or NULL on error. */
char *read_file(const char *path, size_t *ret_len);
/* Copies the file to stderr. */
void print_file(const char *path);

#endif
