/* Times as people type them. A text is read in every way that it allows: with day and month in either order, in each
 * zone that an abbreviation stands for, and before and after a change of the clocks. Exactly one reading must exist. */

#include "jobs/backup/copy.h"
#include "cli/internal.h"
#include "pgquorum/base/timestamp.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

#define ZONE_FILES "/usr/share/zoneinfo"
enum { SECOND_US = 1000000 };

/* As values of TZ, where west is positive. Some have several meanings. */
static const char *const abbreviations[] = {
    "WET0", "WEST-1", "BST-1", "CET-1", "CEST-2", "EET-2", "EEST-3", "MSK-3", "WAT-1", "CAT-2", "SAST-2", "EAT-3",
    "IST-1", "IST-2", "IST-5:30", "IDT-3", "PKT-5", "WIB-7", "HKT-8", "JST-9", "KST-9", "AWST-8", "ACST-9:30",
    "ACDT-10:30", "AEST-10", "AEDT-11", "NZST-12", "NZDT-13", "NST3:30", "NDT2:30", "AST4", "ADT3", "EST5", "EDT4",
    "CST6", "CST5", "CST-8", "CDT5", "CDT4", "MST7", "MDT6", "PST8", "PST-8", "PDT7", "AKST9", "AKDT8", "HST10"};

struct readings {
    struct timestamp t;
    time_t now;
    unsigned n;
    bool skipped;      /* the clocks jump over that time */
    struct when *last; /* its text lists them all */
};

static struct tm local(time_t at)
{
    return *localtime_r(&at, &(struct tm){0});
}

static void add_reading(struct readings *r, time_t at, long offset_s)
{
    struct when *w = r->last;
    size_t len = strlen(w->text);

    w->us = (uint64_t)at * SECOND_US + r->t.us;
    if (strstr(w->text, timestamp_text(w->us, offset_s, 'T', w->iso)) == NULL)
        snprintf(w->text + len, sizeof(w->text) - len, "%s%s", r->n++ > 0 ? " or " : "", w->iso);
}

/* "1 hour 30 min ago" and "in 2h". */
static void read_distance(struct readings *r, const char *text)
{
    static const char *const units[] = {" s sec secs second seconds ", " m min mins minute minutes ",
                                        " h hr hrs hour hours ", " d day days ", " w week weeks "};
    static const time_t unit_s[] = {1, 60, 3600, 86400, 604800};
    bool ahead = strncasecmp(text, "in ", 3) == 0;
    char count[8], unit[16], word[20];
    time_t at = r->now;

    text += ahead ? 3 : 0;
    for (int len, i; sscanf(text, " %6[0-9] %15[A-Za-z] %n", count, unit, &len) == 2; text += len) {
        snprintf(word, sizeof(word), " %s ", unit);
        for (i = 0; strcasestr(units[i], word) == NULL; i++) {
            if (i + 1 == sizeof(units) / sizeof(units[0]))
                return;
        }
        at += (ahead ? 1 : -1) * strtol(count, NULL, 10) * unit_s[i];
    }
    if (at != r->now && at > 0 && (ahead || strncasecmp(text, "ago", 3) == 0) &&
        sscanf(text + (ahead ? 0 : 3), "%1s", unit) == EOF)
        add_reading(r, at, local(at).tm_gmtoff);
}

/* In the zone of TZ, unless the text has an offset. With `abbreviation`, only while the zone is called so. */
static void read_date(struct readings *r, int month, int day, const char *abbreviation)
{
    struct tm tm = r->t.tm, today = local(r->now);
    unsigned parts = r->t.parts;
    long offsets[2];
    bool skipped;
    time_t wall;

    tm.tm_year = parts & HAS_YEAR ? tm.tm_year : today.tm_year;
    tm.tm_mon = parts & HAS_DATE ? month : today.tm_mon;
    tm.tm_mday = parts & HAS_DATE ? day : today.tm_mday + r->t.days_ahead;
    wall = timegm(&tm);
    if (wall < DAY_S || (parts & HAS_DATE && tm.tm_mon != month) || (parts & HAS_WEEKDAY && tm.tm_wday != r->t.weekday))
        return;
    offsets[0] = parts & HAS_OFFSET ? r->t.tm.tm_gmtoff : local(wall - DAY_S).tm_gmtoff;
    offsets[1] = parts & HAS_OFFSET ? r->t.tm.tm_gmtoff : local(wall + DAY_S).tm_gmtoff;
    skipped = local(wall - offsets[0]).tm_gmtoff > local(wall - offsets[1]).tm_gmtoff && offsets[0] < offsets[1];
    for (int i = 0; i < 2; i++) {
        tm = local(wall - offsets[i]);
        if (abbreviation != NULL ? tm.tm_gmtoff == offsets[i] && strcasecmp(tm.tm_zone, abbreviation) == 0
                                 : tm.tm_gmtoff == offsets[i] || parts & HAS_OFFSET || skipped)
            add_reading(r, wall - offsets[i], offsets[i]);
    }
    r->skipped |= skipped;
}

/* `zone` is a value of TZ, or NULL for the system's. Returns the former one, to be freed. */
static char *use_zone(const char *zone)
{
    const char *variable = getenv("TZ");
    char *former = variable != NULL ? strdup(variable) : NULL;

    (void)(zone != NULL ? setenv("TZ", zone, 1) : unsetenv("TZ"));
    tzset();
    return former;
}

/* `zone` is a value of TZ; NULL is this host's. */
static void read_in(struct readings *r, const char *zone, const char *abbreviation)
{
    text_auto *own = use_zone(zone != NULL ? zone : getenv("TZ"));

    read_date(r, r->t.tm.tm_mon, r->t.tm.tm_mday, abbreviation);
    if (r->t.parts & HAS_EITHER_ORDER)
        read_date(r, r->t.tm.tm_mday - 1, r->t.tm.tm_mon + 1, abbreviation);
    free(use_zone(own));
}

/* The file is checked, because libc takes an unknown name for UTC. */
static bool find_zone_file(const char *name, char ret[PG_PATH_LEN])
{
    char magic[5];

    return strstr(name, "..") == NULL && file_head(path_join(ret, ZONE_FILES, name), magic, sizeof(magic)) &&
           strcmp(magic, "TZif") == 0;
}

/* This host's own meaning of an abbreviation comes first. In the wrong season, as CET in July, it may still stand for
 * the local time. */
static void read_named(struct readings *r, const char *name)
{
    char path[PG_PATH_LEN];
    size_t len = strlen(name);

    read_in(r, NULL, name);
    if (r->n > 0)
        return;
    if (strcasecmp(name, tzname[0]) == 0 || strcasecmp(name, tzname[1]) == 0)
        read_in(r, NULL, NULL);
    for (size_t i = 0; i < sizeof(abbreviations) / sizeof(abbreviations[0]); i++) {
        if (strcspn(abbreviations[i], "-0123456789") == len && strncasecmp(abbreviations[i], name, len) == 0)
            read_in(r, abbreviations[i], NULL);
    }
    if (r->n == 0 && find_zone_file(name, path))
        read_in(r, path, NULL);
}

bool when_parse(const struct cli *cli, const char *text, struct when *ret)
{
    struct readings r = {.now = (time_t)(cli_wall_us(cli) / SECOND_US), .last = &(struct when){0}};

    read_distance(&r, text);
    if (r.n == 0 && timestamp_split(text, &r.t)) {
        r.t.zone[0] != '\0' ? read_named(&r, r.t.zone) : read_in(&r, NULL, NULL);
        r.last->zone_assumed = r.t.zone[0] == '\0' && !(r.t.parts & HAS_OFFSET);
    }
    *ret = *r.last;
    if (r.n == 1)
        copy_time_text(ret->us, ret->text);
    else if (r.n > 1)
        snprintf(ret->text, sizeof(ret->text), "%s: write %.400s",
                 r.skipped ? "The clocks skip that time" : "It is ambiguous", r.last->text);
    else
        snprintf(ret->text, sizeof(ret->text), "It should be in an unambiguous format (e.g. ISO 8601), or like "
                                               "'10 minutes ago', 'in 2 hours' or 'yesterday 14:00 Europe/Berlin'");
    return r.n == 1;
}

bool when_parse_bound(const struct cli *cli, const char *text, struct when *ret)
{
    static const char *const days[] = {"yesterday", "today", NULL};
    char midnight[NAME_LEN];

    snprintf(midnight, sizeof(midnight), "%s 00:00", text);
    return when_parse(cli, text_listed(days, text) ? midnight : text, ret);
}

/* PostgreSQL also takes rules in the form of TZ, such as UTC+3 or <+02>-02. */
bool when_in_zone(const struct when *time, const char *zone, char ret[CLI_TEXT_LEN])
{
    bool is_rule = (isalpha((unsigned char)zone[0]) || zone[0] == '<') && strpbrk(zone, "0123456789") != NULL &&
                   strchr(zone, '/') == NULL;
    char path[PG_PATH_LEN];
    text_auto *own = NULL;

    if (find_zone_file(zone, path))
        own = use_zone(path);
    else if (is_rule || strcasecmp(zone, "UTC") == 0 || strcasecmp(zone, "GMT") == 0)
        own = use_zone(zone);
    else
        return false;
    copy_time_text(time->us, ret);
    free(use_zone(own));
    return true;
}

int when_ask(const struct cli *cli, const struct cluster *c, const char *action, char *ret, size_t len)
{
    const char *given = cli_text(cli, "scheduled");
    struct tm hint = local((time_t)(cli_wall_us(cli) / SECOND_US) + 3600);
    char question[128], example[32], text[CLI_TEXT_LEN] = "";
    struct when time;

    strftime(example, sizeof(example), "%Y-%m-%dT%H:%M", &hint);
    snprintf(question, sizeof(question), "When should the %s take place (e.g. %s%s) ", action, example,
             strcmp(action, "switchover") == 0 ? " " : ""); /* as patronictl asks */
    if (given != NULL)
        snprintf(text, sizeof(text), "%s", given);
    else if (!cli_flag(cli, "force") && prompt_text(cli, question, "now", text, sizeof(text)) != 0)
        return 1;
    ret[0] = '\0';
    if (text[0] == '\0' || strcmp(text, "now") == 0)
        return 0;
    if (!when_parse(cli, text, &time))
        return cli_error(cli, "Unable to parse scheduled timestamp (%s). %s", text, time.text);
    if (cluster_paused(c))
        return cli_error(cli, "Can't schedule %s in the paused state", action);
    fprintf(cli->io.err, "The time of the %s is %s.\n", action, time.text); /* scripts read the standard output */
    snprintf(ret, len, "%s", time.iso);
    return 0;
}
