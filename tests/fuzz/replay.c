/*
 * Runs a fuzz target on a corpus file (see corpus.py) without libFuzzer. Prints each line number
 * first, to identify an input that crashes.
 */
#include "fuzz.h"

static int hex(char c)
{
    return c <= '9' ? c - '0' : (c | 0x20) - 'a' + 10;
}

/* Decodes \\, \n, \r, \t and \xNN in place and returns the new length. */
static size_t unescape(char *line, size_t len)
{
    size_t n = 0;

    for (size_t i = 0; i < len; i++) {
        char c = line[i];

        if (c == '\\') {
            c = line[++i];
            c = (char)(c == 'n' ? '\n' : c == 'r' ? '\r' : c == 't' ? '\t' : c);
            if (c == 'x') {
                c = (char)(hex(line[i + 1]) << 4 | hex(line[i + 2]));
                i += 2;
            }
        }
        line[n++] = c;
    }
    return n;
}

static void replay(char *line, size_t len)
{
    uint8_t *input;

    len = unescape(line, len);
    /* Allocate the exact size, so that a sanitizer detects over-reads. */
    input = malloc(len == 0 ? 1 : len);
    FUZZ_CHECK(input != NULL);
    memcpy(input, line, len);
    (void)LLVMFuzzerTestOneInput(input, len);
    free(input);
}

int main(int argc, char **argv)
{
    FILE *file = argc == 2 ? fopen(argv[1], "re") : NULL;
    char *line = NULL;
    size_t room = 0;
    ssize_t len;
    int passed = 0;

    if (file == NULL) {
        (void)fprintf(stderr, "usage: %s CORPUS_FILE\n", argv[0]);
        return 2;
    }
    for (int number = 1; (len = getline(&line, &room, file)) > 0; number++) {
        if (line[0] == '#')
            continue;
        (void)printf("line %d\n", number);
        (void)fflush(stdout);
        replay(line, (size_t)len - (line[len - 1] == '\n'));
        passed++;
    }
    free(line);
    (void)fclose(file);
    (void)printf("\n%d passed, %d failed, 0 skipped\n", passed, passed == 0);
    return passed == 0;
}
