#include "fuzz.h"

#include "internal.h"

#include <assert.h>
#include <stdio.h>

/* The command line: texts that end with a zero byte each. What is wrong is said, and nothing that was read points
 * elsewhere than into the arguments. */

enum { ARGUMENTS_MAX = 200 };

static bool within(const char *text, const char *from, size_t len)
{
    return text == NULL || (text >= from && text <= from + len);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    char *texts = fuzz_text(bytes, len), *said = NULL;
    char program[] = "pgquorum", *argv[ARGUMENTS_MAX + 2] = {program};
    size_t said_len = 0;
    int argc = 1, rv;
    struct cli cli = {.program = program};
    FILE *out = open_memstream(&said, &said_len);

    assert(out != NULL);
    for (size_t at = 0; at < len && argc <= ARGUMENTS_MAX; at += strlen(texts + at) + 1)
        argv[argc++] = texts + at;
    cli.io.out = cli.io.err = out;
    rv = options_parse(&cli, argc, argv);
    fclose(out);
    assert(rv == 0 || rv == 1 || rv == 3); /* go on, help was shown, wrong usage */
    assert(rv != 0 ? said_len != 0 : said_len == 0 || strstr(said, "Warning: ") == said);
    assert(rv != 0 || cli.verb != NULL);
    assert(cli.args.options_nr <= CLI_ARGS_MAX);
    assert(cli.args.texts_nr <= CLI_ARGS_MAX);
    assert(within(cli.config_file, texts, len));
    assert(within(cli.nodes, texts, len));
    for (unsigned i = 0; i < cli.args.options_nr; i++)
        assert(within(cli.args.options[i].value, texts, len));
    for (unsigned i = 0; i < cli.args.texts_nr; i++)
        assert(within(cli.args.texts[i], texts, len));
    free(said);
    free(texts);
    return 0;
}
