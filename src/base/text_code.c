#include "pgquorum/base/text_code.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/text.h"

#include <stddef.h>

static const struct row {
    enum text_code code;
    enum text_place place;
    const char *name;
} rows[] = {
#define CODE(code, ...) {CODE_##code, __VA_ARGS__},
#include "pgquorum/base/text_codes.def"
};

const char *text_code_name(enum text_code code)
{
    const struct row *found = FIND_BY(rows, LENGTH_OF(rows), code, code);

    return found != NULL ? found->name : "";
}

enum text_code text_code_of(enum text_place place, const char *name)
{
    const struct row *found = FIRST_OF(rows, LENGTH_OF(rows), row, row->place == place && same_text(row->name, name));

    return found != NULL && name[0] != '\0' ? found->code : CODE_NONE;
}
