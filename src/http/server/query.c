#include "http/internal.h"

#include <string.h>

void query_decode(const char *at, size_t len, char *ret, size_t ret_len)
{
    size_t n = 0;

    for (size_t i = 0; i < len && n + 1 < ret_len; i++) {
        char c = at[i];

        if (c == '+') {
            c = ' ';
        } else if (c == '%' && len - i > 2 && hex_digit(at[i + 1]) < 16 && hex_digit(at[i + 2]) < 16) {
            c = (char)(hex_digit(at[i + 1]) * 16 + hex_digit(at[i + 2]));
            i += 2;
        }
        if (c == 0)
            break;
        ret[n++] = c;
    }
    ret[n] = 0;
}

bool query_next(const char **at, char *key, size_t key_len, char *value, size_t value_len)
{
    while (**at != 0) {
        const char *pair = *at;
        size_t len = strcspn(pair, "&");
        const char *mark = memchr(pair, '=', len);

        *at = pair + len + (pair[len] == '&' ? 1 : 0);
        if (mark == NULL || mark + 1 == pair + len)
            continue; /* as urllib's parse_qs: a blank value is no value */
        query_decode(pair, (size_t)(mark - pair), key, key_len);
        query_decode(mark + 1, (size_t)(pair + len - mark - 1), value, value_len);
        return true;
    }
    return false;
}

bool query_get(const char *query, const char *key, char *ret, size_t ret_len)
{
    char name[NAME_LEN], value[512];

    while (query_next(&query, name, sizeof name, value, sizeof value)) {
        if (strcmp(name, key) == 0)
            return snprintf(ret, ret_len, "%s", value) >= 0;
    }
    return false;
}

bool query_flag(const char *query, const char *key)
{
    char text[16];
    json_auto_t *value = query_get(query, key, text, sizeof text) ? json_string(text) : NULL;
    bool flag;

    return value_parse_bool(value, &flag) && flag;
}
