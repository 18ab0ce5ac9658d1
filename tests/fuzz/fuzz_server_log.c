#include "fuzz.h"

#include "pgquorum/base/utf8.h"
#include "pgquorum/pgdata/server_log.h"

#include <assert.h>

/* PostgreSQL's log, which contains text from clients. What is quoted from it is one bounded line. */

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t len)
{
    char *text = fuzz_text(bytes, len), fatal[REASON_LEN];
    const char *piece = text, *line;
    struct log_lines lines = {0};
    struct logged_error error;

    while ((line = server_log_next_line(&lines, &piece)) != NULL) {
        if (server_log_error(line, "%m [%p] %q%e %u@%d ", &error) || server_log_error(line, piece, &error))
            assert(utf8_valid(error.message) && utf8_valid(error.role) && strchr(error.message, '\033') == NULL);
    }
    if (server_log_fatal(text, 40, fatal)) {
        assert(memchr(fatal, 0, sizeof(fatal)) != NULL);
        assert(strstr(fatal, ": ") != NULL);
        assert(strchr(fatal, '\n') == NULL);
    }
    free(text);
    return 0;
}
