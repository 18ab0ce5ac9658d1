/* The table of findings, and a list of them. */

#include "pgquorum/agent/findings/findings.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/utf8.h"

#include <assert.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    GROWTH = 16,
    NEAR_S = 2400, /* for a later harm, the usual wait of a risk is short enough */
};

static const struct row {
    const char *code;
    enum finding_level level;
    const char *runbook, *what;
} rows[] = {
#define FINDING(code, level, runbook, what, advice) {#code, FINDING_##level, "docs/" runbook, what},
#include "pgquorum/agent/findings/findings.def"
#undef FINDING
};

const char *finding_level_name(enum finding_level level)
{
    static const char *const names[] = {"note", "risk", "wrong"};

    assert(level <= FINDING_WRONG);
    return names[level];
}

void judgement_close(struct judgement *j)
{
    free(j->list);
    json_decref(j->passed);
    *j = (struct judgement){0};
}

/* Copies a text so that it is safe to print: it replaces control characters, and repairs a UTF-8 character that was
 * cut. */
static void copy_text(char *ret, size_t size, const char *text, size_t len)
{
    len = strnlen(text, len < size ? len : size - 1);
    for (size_t i = 0; i < len; i++)
        ret[i] = (unsigned char)text[i] < ' ' ? ' ' : text[i];
    ret[len] = 0;
    utf8_sanitize(ret, len);
}

#define COPY(field, text) copy_text(field, sizeof(field), text, SIZE_MAX)

static struct finding *append(struct judgement *j)
{
    struct finding *list = j->list;

    if (j->nr == FINDINGS_MAX)
        return &j->discard;
    if (j->nr % GROWTH == 0)
        list = realloc(list, (j->nr + GROWTH) * sizeof(*list));
    if (list == NULL) {
        j->failed = true;
        return &j->discard;
    }
    j->list = list;
    list[j->nr] = (struct finding){0};
    return &list[j->nr++];
}

struct finding *finding_add(struct judgement *j, enum finding_code code, const char *member, const char *format, ...)
{
    const struct row *row = &rows[code];
    struct finding *f = append(j);
    char text[4 * FINDING_TEXT_LEN];
    va_list args;
    size_t what_len;

    assert(strncmp(format, row->what, strlen(row->what)) == 0);
    va_start(args, format);
    what_len = (size_t)vsnprintf(NULL, 0, row->what, args);
    va_end(args);
    va_start(args, format);
    vsnprintf(text, sizeof(text), format, args);
    va_end(args);
    f->level = row->level;
    COPY(f->code, row->code);
    COPY(f->member, member != NULL ? member : "");
    COPY(f->runbook, row->runbook);
    copy_text(f->what, sizeof(f->what), text, what_len);
    COPY(f->advice, text + strnlen(text, what_len));
    return f;
}

struct finding *finding_about(struct finding *f, const char *format, ...)
{
    char text[FINDING_SUBJECT_LEN];

    FORMAT_ARGUMENTS(text, sizeof(text), format);
    COPY(f->subject, text);
    return f;
}

void finding_warns_of(struct finding *f, uint64_t seconds)
{
    f->alarm_after_s = seconds < NEAR_S ? (uint32_t)seconds / 4 + 1 : 0;
}

bool subjects_overlap(const char *a, const char *b)
{
    return a[0] == '\0' || b[0] == '\0' || strcmp(a, b) == 0;
}

static bool is_same(const struct finding *known, const struct api_finding *finding)
{
    return strcmp(known->code, finding->code) == 0 && strcmp(known->member, finding->member) == 0 &&
           subjects_overlap(known->subject, finding->subject);
}

void finding_import(struct judgement *j, const struct api_finding *finding, unsigned known_nr)
{
    const char *level = finding->level;
    struct finding *f;

    if (ANY_OF(j->list, known_nr, known, is_same(known, finding)))
        return;
    f = append(j);
    if (strcmp(level, "wrong") == 0)
        f->level = FINDING_WRONG;
    else if (strcmp(level, "note") == 0)
        f->level = FINDING_NOTE;
    else
        f->level = FINDING_RISK;
    COPY(f->code, finding->code);
    COPY(f->member, finding->member);
    COPY(f->subject, finding->subject);
    COPY(f->what, finding->what);
    COPY(f->advice, finding->advice);
    COPY(f->runbook, finding->runbook);
    COPY(f->quote, finding->quote);
    f->alarm_after_s = (uint32_t)finding->alarm_after;
}

struct api_finding finding_document(const struct finding *f)
{
    return (struct api_finding){.present = true,
                                .code = f->code,
                                .level = finding_level_name(f->level),
                                .member = f->member,
                                .what = f->what,
                                .advice = f->advice,
                                .runbook = f->runbook,
                                .subject = f->subject,
                                .alarm_after = f->alarm_after_s,
                                .planned = f->planned,
                                .quote = f->quote};
}

json_t *finding_json(const struct finding *f)
{
    struct api_finding finding = finding_document(f);

    finding.quote = NULL;
    return api_finding_json(&finding);
}

json_t *finding_json_quoted(const struct finding *f)
{
    struct api_finding finding = finding_document(f);

    return api_finding_json(&finding);
}

void judgement_pass(struct judgement *j, const char *member, const char *format, ...)
{
    char text[FINDING_TEXT_LEN];
    struct api_passed passed = {.present = true, .member = member != NULL ? member : "", .what = text};

    FORMAT_ARGUMENTS(text, sizeof(text), format);
    if (j->passed == NULL)
        j->passed = json_array();
    json_array_append_new(j->passed, api_passed_json(&passed));
}

const struct finding *judgement_find(const struct judgement *j, const char *code, const char *member)
{
    return FIRST_OF(j->list, j->nr, item,
                    strcmp(item->code, code) == 0 && (member == NULL || strcmp(item->member, member) == 0));
}

const struct finding *judgement_find_about(const struct judgement *j, const char *code, const char *member,
                                           const char *subject)
{
    return FIRST_OF(j->list, j->nr, item,
                    strcmp(item->code, code) == 0 && strcmp(item->member, member) == 0 &&
                        strcmp(item->subject, subject) == 0);
}

void judgement_sort(struct judgement *j)
{
    for (unsigned i = 1; i < j->nr; i++) {
        struct finding moved = j->list[i];
        unsigned at = i;

        while (at > 0 && j->list[at - 1].level < moved.level) {
            j->list[at] = j->list[at - 1];
            at--;
        }
        j->list[at] = moved;
    }
}

enum finding_level judgement_level(const struct judgement *j)
{
    enum finding_level level = FINDING_NOTE;

    for (unsigned i = 0; i < j->nr; i++)
        level = j->list[i].level > level ? j->list[i].level : level;
    return level;
}
