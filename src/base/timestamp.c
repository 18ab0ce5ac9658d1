#include "pgquorum/timestamp.h"

#include <ctype.h>
#include <string.h>

struct scan {
    const char *at;
    bool failed;
};

static int scan_digits(struct scan *s, int n)
{
    int value = 0;

    for (int i = 0; i < n; i++, s->at++) {
        if (!isdigit((unsigned char)*s->at)) {
            s->failed = true;
            return 0;
        }
        value = value * 10 + (*s->at - '0');
    }
    return value;
}

static bool scan_char(struct scan *s, char c)
{
    if (*s->at != c)
        return false;
    s->at++;
    return true;
}

static void scan_spaces(struct scan *s)
{
    while (*s->at == ' ')
        s->at++;
}

static void scan_date(struct scan *s, struct tm *tm)
{
    struct tm normalized;
    bool dashes;

    tm->tm_year = scan_digits(s, 4) - 1900;
    dashes = scan_char(s, '-');
    tm->tm_mon = scan_digits(s, 2) - 1;
    if (dashes && !scan_char(s, '-'))
        s->failed = true;
    tm->tm_mday = scan_digits(s, 2);
    normalized = *tm;
    if (timegm(&normalized) < 0 || normalized.tm_mon != tm->tm_mon || normalized.tm_mday != tm->tm_mday)
        s->failed = true;
}

static unsigned scan_fraction(struct scan *s)
{
    unsigned fraction = 0, scale = 100000;

    if (!isdigit((unsigned char)*s->at))
        s->failed = true;
    for (; isdigit((unsigned char)*s->at); s->at++, scale /= 10)
        fraction += scale * (unsigned)(*s->at - '0');
    return fraction;
}

static void scan_time(struct scan *s, struct timestamp *t)
{
    bool colons;

    t->tm.tm_hour = scan_digits(s, 2);
    colons = scan_char(s, ':');
    t->tm.tm_min = scan_digits(s, 2);
    if (colons ? scan_char(s, ':') : isdigit((unsigned char)*s->at) != 0) {
        t->tm.tm_sec = scan_digits(s, 2);
        if (scan_char(s, '.') || scan_char(s, ','))
            t->us = scan_fraction(s);
    }
    if (t->tm.tm_hour > 23 || t->tm.tm_min > 59 || t->tm.tm_sec > 59)
        s->failed = true;
}

/* "Z", "UTC", "GMT", "+02", "+0200", "+02:00"; false: none is there. */
static bool scan_zone(struct scan *s, long *ret_s)
{
    bool minus = *s->at == '-';
    int hours, minutes = 0;

    if (scan_char(s, 'Z') || scan_char(s, 'z'))
        return true;
    if (strncmp(s->at, "UTC", 3) == 0 || strncmp(s->at, "GMT", 3) == 0) {
        s->at += 3;
        return true;
    }
    if (*s->at != '+' && !minus)
        return false;
    s->at++;
    hours = scan_digits(s, 2);
    if (scan_char(s, ':') || isdigit((unsigned char)*s->at))
        minutes = scan_digits(s, 2);
    if (hours > 23 || minutes > 59)
        s->failed = true;
    *ret_s = (hours * 60L + minutes) * (minus ? -60 : 60);
    return true;
}

bool timestamp_parse(const char *text, const struct tm *today, struct timestamp *ret)
{
    struct scan s = {.at = text + strspn(text, " ")};

    *ret = (struct timestamp){0};
    if (today != NULL && strcspn(s.at, ":") == 2) {
        ret->tm = (struct tm){.tm_year = today->tm_year, .tm_mon = today->tm_mon, .tm_mday = today->tm_mday};
        scan_time(&s, ret);
    } else {
        scan_date(&s, &ret->tm);
        if (!s.failed && (*s.at == 'T' || *s.at == 't' || *s.at == ' ') && isdigit((unsigned char)s.at[1])) {
            s.at++;
            scan_time(&s, ret);
        }
    }
    scan_spaces(&s);
    ret->zoned = !s.failed && scan_zone(&s, &ret->offset_s);
    scan_spaces(&s);
    return !s.failed && *s.at == 0;
}
