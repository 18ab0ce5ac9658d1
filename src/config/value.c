/* Values as PostgreSQL and Patroni write them: integers with an optional unit, booleans in words.
 */
#include "pgquorum/base/array.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/base/text.h"

#include <assert.h>
#include <ctype.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

enum unit_kind { UNIT_NONE, UNIT_BYTES, UNIT_TIME };

struct unit {
    const char *name;
    enum unit_kind kind;
    int64_t factor; /* bytes, or microseconds */
};

static const struct unit units[] = {
    {"B", UNIT_BYTES, 1},
    {"kB", UNIT_BYTES, 1LL << 10},
    {"MB", UNIT_BYTES, 1LL << 20},
    {"GB", UNIT_BYTES, 1LL << 30},
    {"TB", UNIT_BYTES, 1LL << 40},
    {"us", UNIT_TIME, 1},
    {"ms", UNIT_TIME, 1000},
    {"s", UNIT_TIME, 1000000},
    {"min", UNIT_TIME, 60LL * 1000000},
    {"h", UNIT_TIME, 3600LL * 1000000},
    {"d", UNIT_TIME, 86400LL * 1000000},
};

enum { FRACTION_DIGITS_MAX = 15, EXPONENT_MAX = 18 };

/* A number as written: digits * 10^exponent. Exact, so that no rounding hides in a double. */
struct decimal {
    bool negative;
    uint64_t digits;
    int exponent;
};

#define SPACES " \t\n\r"

static const char *skip_space(const char *at)
{
    return at + strspn(at, SPACES);
}

/* Append one digit; false when the number leaves the range of int64_t. */
static bool push_digit(uint64_t *number, unsigned base, int digit)
{
    if (*number > ((uint64_t)INT64_MAX - (uint64_t)digit) / base)
        return false;
    *number = *number * base + (uint64_t)digit;
    return true;
}

/* Whole digits in the given base; false when there is none or too many. */
static bool scan_digits(const char **at, unsigned base, uint64_t *number)
{
    const char *start = *at;

    for (; hex_digit(**at) < (int)base; (*at)++)
        if (!push_digit(number, base, hex_digit(**at)))
            return false;
    return *at > start;
}

static bool scan_exponent(const char **at, int *exponent)
{
    const char *p = *at + 1;
    bool negative = *p == '-';
    int value = 0;

    if (*p == '-' || *p == '+')
        p++;
    if (!isdigit((unsigned char)*p))
        return false;
    for (; isdigit((unsigned char)*p); p++) {
        value = value * 10 + (*p - '0');
        if (value > EXPONENT_MAX)
            return false;
    }
    *exponent += negative ? -value : value;
    *at = p;
    return true;
}

/* "12", "0x1f", "017", "1.5", ".5", "1e3"; leaves *at behind the number. */
static bool scan_number(const char **at, struct decimal *ret)
{
    const char *p = skip_space(*at), *digits;
    struct decimal number = {0};
    bool any;

    number.negative = *p == '-';
    if (*p == '-' || *p == '+')
        p++;
    if (p[0] == '0' && (p[1] == 'x' || p[1] == 'X')) {
        p += 2;
        if (!scan_digits(&p, 16, &number.digits))
            return false;
        goto done;
    }
    digits = p;
    any = scan_digits(&p, 10, &number.digits);
    if (!any && p != digits)
        return false; /* too many digits */
    if (any && *p != '.' && *p != 'e' && *p != 'E') {
        if (digits[0] == '0' && p - digits > 1) { /* octal, as strtol reads it */
            p = digits;
            number.digits = 0;
            if (!scan_digits(&p, 8, &number.digits) || isdigit((unsigned char)*p))
                return false;
        }
        goto done;
    }
    if (*p == '.') {
        for (p++; isdigit((unsigned char)*p); p++) {
            any = true;
            if (number.exponent > -FRACTION_DIGITS_MAX && push_digit(&number.digits, 10, *p - '0'))
                number.exponent--;
        }
    }
    if (!any)
        return false;
    if ((*p == 'e' || *p == 'E') && !scan_exponent(&p, &number.exponent))
        return false;
done:
    *at = p;
    *ret = number;
    return true;
}

static const struct unit *find_unit(const char *name, size_t len)
{
    return FIRST_OF(units, LENGTH_OF(units), entry, strlen(entry->name) == len && memcmp(entry->name, name, len) == 0);
}

/* "8kB" -> 8 and kB; "s" -> 1 and s. */
static bool split_base_unit(const char *base_unit, int64_t *ret_multiple, const struct unit **ret)
{
    uint64_t multiple = 0;

    if (!scan_digits(&base_unit, 10, &multiple))
        multiple = 1;
    *ret = find_unit(base_unit, strlen(base_unit));
    *ret_multiple = (int64_t)multiple;
    return *ret != NULL && multiple > 0 && multiple <= 1 << 20;
}

/* number * numerator / denominator to the nearest integer, ties to even as PostgreSQL's rint(). */
static bool scale(const struct decimal *number, int64_t numerator, int64_t denominator,
                  int64_t *ret)
{
    unsigned __int128 top = (unsigned __int128)number->digits, bottom = (uint64_t)denominator;
    unsigned __int128 limit = (unsigned __int128)1 << 126;
    uint64_t whole;
    int exponent = number->exponent;

    if (top != 0 && (unsigned __int128)(uint64_t)numerator > limit / top)
        return false;
    top *= (uint64_t)numerator;
    for (; exponent > 0; exponent--) {
        if (top > limit / 10)
            return false;
        top *= 10;
    }
    for (; exponent < 0; exponent++) {
        if (bottom > limit / 20) { /* far below one half of anything */
            *ret = 0;
            return true;
        }
        bottom *= 10;
    }
    if (top / bottom >= (uint64_t)INT64_MAX)
        return false;
    whole = (uint64_t)(top / bottom);
    top %= bottom;
    if (top * 2 > bottom || (top * 2 == bottom && whole % 2 == 1))
        whole++;
    *ret = number->negative ? -(int64_t)whole : (int64_t)whole;
    return true;
}

/* The result counts `parts` for each base unit. */
static bool parse_text(const char *text, const char *base_unit, int64_t parts, int64_t *ret)
{
    const struct unit *unit, *base;
    const char *end;
    struct decimal number;
    int64_t multiple;

    assert(text != NULL);
    if (!scan_number(&text, &number))
        return false;
    text = skip_space(text);
    end = text + strlen(text);
    while (end > text && strchr(SPACES, end[-1]) != NULL)
        end--;
    if (end == text)
        return scale(&number, parts, 1, ret);
    if (base_unit == NULL || !split_base_unit(base_unit, &multiple, &base))
        return false;
    unit = find_unit(text, (size_t)(end - text));
    if (unit == NULL || unit->kind != base->kind)
        return false;
    return scale(&number, unit->factor * parts, multiple * base->factor, ret);
}

bool value_parse_int_text(const char *text, const char *base_unit, int64_t *ret)
{
    return parse_text(text, base_unit, 1, ret);
}

static bool parse_value(const json_t *value, const char *base_unit, int64_t parts, int64_t *ret)
{
    char text[64];

    if (json_is_integer(value))
        return !__builtin_mul_overflow(json_integer_value(value), parts, ret);
    if (json_is_real(value)) {
        snprintf(text, sizeof(text), "%.15g", json_real_value(value));
        return parse_text(text, base_unit, parts, ret);
    }
    if (json_is_string(value) && json_string_length(value) == strlen(json_string_value(value)))
        return parse_text(json_string_value(value), base_unit, parts, ret);
    return false;
}

bool value_parse_int(const json_t *value, const char *base_unit, int64_t *ret)
{
    return parse_value(value, base_unit, 1, ret);
}

bool value_parse_ms(const json_t *value, int64_t *ret)
{
    return parse_value(value, "s", 1000, ret);
}

bool value_parse_bool(const json_t *value, bool *ret)
{
    static const char *const words[] = {"off", "on", "false", "true", "no", "yes", "0", "1"};

    if (json_is_boolean(value) || (json_is_integer(value) && (json_integer_value(value) | 1) == 1)) {
        *ret = json_is_true(value) || json_integer_value(value) == 1;
        return true;
    }
    for (size_t i = 0; json_is_string(value) && i < sizeof(words) / sizeof(words[0]); i++) {
        if (strcasecmp(json_string_value(value), words[i]) == 0) {
            *ret = i % 2 == 1;
            return true;
        }
    }
    return false;
}

bool value_is_truthy(const json_t *value)
{
    return json_integer_value(value) != 0 || json_string_length(value) > 0 || json_is_true(value) ||
           json_is_real(value);
}
