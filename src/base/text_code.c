/* The only place that reads the messages of releases up to 0.5.0. */

#include "pgquorum/base/text_code.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/matched_texts.h"
#include "pgquorum/base/text.h"

#include <assert.h>
#include <string.h>

enum match { NEVER,
             BEGINS,
             CONTAINS,
             ENDS,
};

static const struct row {
    enum text_code code;
    enum text_place place;
    const char *name;
    enum match match;
    const char *words;
} rows[] = {
    {CODE_LOSS_UNLIKELY, IN_FILES_NOTE, "", BEGINS, TEXT_LOSS_NONE}, /* the one code with two wordings */
#define CODE(code, ...) {CODE_##code, __VA_ARGS__},
#include "pgquorum/base/text_codes.def"
};

static const char *rest_after(const struct row *row, const char *text)
{
    if (row->match == NEVER)
        return NULL;
    if (row->match == CONTAINS)
        text = strstr(text, row->words);
    else if (row->match == ENDS && strlen(text) > strlen(row->words))
        text += strlen(text) - strlen(row->words);
    return text != NULL && starts_with(text, row->words) ? text + strlen(row->words) : NULL;
}

const char *text_code_name(enum text_code code)
{
    const struct row *found = FIND_BY(rows, LENGTH_OF(rows), code, code);

    return found != NULL ? found->name : "";
}

enum text_code text_code_of(enum text_place place, const char *name, const char *text)
{
    const struct row *found = NULL;

    if (name[0] != '\0')
        found = FIRST_OF(rows, LENGTH_OF(rows), row, row->place == place && same_text(row->name, name));
    if (found == NULL)
        found = FIRST_OF(rows, LENGTH_OF(rows), row, row->place == place && rest_after(row, text) != NULL);
    return found != NULL ? found->code : CODE_NONE;
}

const char *text_code_rest(enum text_code code, const char *text)
{
    const struct row *found = FIND_BY(rows, LENGTH_OF(rows), code, code);

    assert(found != NULL);
    return rest_after(found, text);
}
