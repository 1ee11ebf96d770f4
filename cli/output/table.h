/* Rows of locks for ls and watch. */
#ifndef CLI_OUTPUT_TABLE_H
#define CLI_OUTPUT_TABLE_H

#include <stdbool.h>
#include <stdio.h>

#include "common/scan.h"

/* The heading, and one row. @columns: of the terminal, which no line exceeds; 0: no terminal, and
 * then no name is cut. */
void table_head(FILE *out, int columns);
void table_row(FILE *out, const struct scan_row *row, int columns, bool colour);
/* Any line of text, cut to the terminal, with its newline. */
void table_line(FILE *out, const char *text, int columns);

#endif
