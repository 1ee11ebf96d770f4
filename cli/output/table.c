/* Rows of locks in columns. */
#include "output/table.h"

#include <string.h>

#include "support/duration.h"
#include "output/lock_info.h"
#include "output/printable.h"
#include "output/i18n.h"

#define NUMBERS_WIDTH 36 /* all columns but lock and holder, with the blanks between */
#define ROW_TEXT (2 * NAME_TEXT + 128)

struct widths {
    int key;
    int holder;
    bool cut;
};

/* Lock and holder share what the numbers leave; in a pipe every name is whole. A terminal may say
 * that it has 65535 columns, as after "stty cols"; a row has room for NAME_TEXT of them. */
static struct widths widths_of(int columns)
{
    int most = columns < NAME_TEXT ? columns : NAME_TEXT;
    int both = (most > NUMBERS_WIDTH + 20 ? most - NUMBERS_WIDTH : 20) - 1;

    if (columns == 0)
        return (struct widths){ 36, 28, false };
    return (struct widths){ both * 11 / 20, both - both * 11 / 20, true };
}

/* @text filled, and if need be cut, to @width columns. Returns the end of @to. */
static char *put_cell(char *to, const char *text, int width, bool cut)
{
    size_t columns = text_columns(text);
    size_t most = (size_t)width;
    size_t n = cut && columns > most ? text_fit(text, most - 1) : strlen(text);

    memcpy(to, text, n);
    to += n;
    if (text[n] != '\0') {
        *to++ = '~';
        columns = text_columns(text) - text_columns(text + n) + 1;
    }
    for (; columns < most; columns++)
        *to++ = ' ';
    *to = '\0';
    return to;
}

void table_line(FILE *out, const char *text, int columns)
{
    size_t n = columns == 0 ? strlen(text) : text_fit(text, (size_t)columns);

    (void)fprintf(out, "%.*s\n", (int)n, text);
}

void table_head(FILE *out, int columns)
{
    struct widths w = widths_of(columns);
    char line[ROW_TEXT];
    char *to = put_cell(line, _("LOCK"), w.key, w.cut);

    *to++ = ' ';
    to = put_cell(to, _("HOLDER"), w.holder, w.cut);
    (void)snprintf(to, 100, " %3s %7s %7s %4s  %s", "N", _("HELD"), _("LEFT"), _("WAIT"),
                   _("STATE"));
    table_line(out, line, columns);
}

static const char *colour_of(enum verdict verdict, const struct pawl_lock_info *info)
{
    if (verdict >= VERDICT_LATE)
        return "\033[31m";
    if (verdict != VERDICT_FINE)
        return "\033[33m";
    return info->lease_ms > 0 && info->remaining_ms * 2 < info->lease_ms ? "\033[33m" : "\033[32m";
}

void table_row(FILE *out, const struct scan_row *row, int columns, bool colour)
{
    const struct pawl_lock_info *info = row->info;
    enum verdict verdict = info_verdict(info);
    struct widths w = widths_of(columns);
    char line[ROW_TEXT];
    char text[NAME_TEXT];
    char held[DURATION_TEXT] = "-";
    char left[DURATION_TEXT];
    char *to = put_cell(line, printable(row->key, row->key_len, text, sizeof text), w.key, w.cut);

    *to++ = ' ';
    to = put_cell(to, info_holder(info, text, sizeof text), w.holder, w.cut);
    if (info->kind == PAWL_KIND_PAWL)
        (void)duration_text(info->held_ms / 1000 * 1000, held, sizeof held);
    if (info->remaining_ms < 0)
        (void)snprintf(left, sizeof left, "%s", _("never"));
    else
        (void)duration_text(info->remaining_ms, left, sizeof left);
    (void)snprintf(to, 100, " %3lld %7s %7s %4zu  %s", (long long)info->count, held, left,
                   info->n_waiters, verdict_name(verdict));
    if (colour)
        (void)fputs(colour_of(verdict, info), out);
    table_line(out, line, columns);
    if (colour)
        (void)fputs("\033[0m", out);
}
