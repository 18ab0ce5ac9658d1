#ifndef PGQUORUM_FINDINGS_H
#define PGQUORUM_FINDINGS_H

#include "pgquorum/api/findings.h"
#include "pgquorum/base/limits.h"

#include <inttypes.h>
#include <jansson.h>
#include <stdbool.h>

/* A judgement of the cluster's health: a list of findings (findings.def). judge.h makes one from the cluster's state;
 * GET /findings, the metrics, the dashboard and `doctor` only present it. Pure. */

enum finding_level {
    FINDING_NOTE,
    FINDING_RISK,
    FINDING_WRONG,
};

enum finding_code {
#define FINDING(code, level, runbook, what, advice) FINDING_##code,
#include "pgquorum/agent/findings/findings.def"
#undef FINDING
};

#define FINDING(code, level, runbook, what, advice) static const char FINDING_##code##_format[] = what advice;
#include "pgquorum/agent/findings/findings.def"
#undef FINDING

enum {
    FINDING_TEXT_LEN = 640,
    FINDING_SUBJECT_LEN = 2 * NAME_LEN,
    FINDINGS_MAX = 1024,
    FINDINGS_OF_ONE_CAUSE = 3, /* a rule names so many subjects, and then counts the others */
};

struct finding {
    char code[NAME_LEN]; /* a text, since a newer member may report one that this release does not know */
    enum finding_level level;
    char member[NAME_LEN]; /* "" if it is about the cluster */
    /* What tells it from others with this code and member, such as a database. It is public, and stays the same while
     * the finding lasts. "" if there can be only one. */
    char subject[FINDING_SUBJECT_LEN];
    char what[FINDING_TEXT_LEN], advice[FINDING_TEXT_LEN];
    char runbook[REASON_LEN];
    /* Text that a client has chosen, or that may hold a row's values; "" none. Only callers with a login get it. It
     * never reaches a notification, the agent's log or the bundle. */
    char quote[FINDING_TEXT_LEN];
    /* Set by a rule if this may be an ordinary transition: the level is one lower until it has lasted so long. */
    uint32_t grace_ms;
    /* Set by a rule if this risk cannot wait as long as others for its alarm (alarms.h); else 0. */
    uint32_t alarm_after_s;
    uint64_t lasted_ms; /* of a finding with a grace; else 0 */
    bool in_grace;      /* its level is one lower for that reason */
    bool planned;       /* a passing effect of planned work (planned.c) */
    bool own;           /* from facts that only this node has */
};

/* Starts zeroed. */
struct judgement {
    struct finding *list;
    unsigned nr;
    json_t *passed;         /* the checks that found nothing, as api_passed; NULL none */
    bool without_primary;   /* so the rules that need one have found nothing */
    bool backups_unchecked; /* likewise those that need the primary's check of the repository */
    bool failed;            /* out of memory */
    struct finding discard; /* takes what does not fit */
};

void judgement_close(struct judgement *j);
#define judgement_auto __attribute__((cleanup(judgement_close))) struct judgement /* start it as {0} (scoped.h) */

/* FINDING_ADD(j, code, member, arguments of the two texts...). `member` may be NULL. Returns the new finding, valid
 * until the next one, so that a rule can set grace_ms or lower the level. */
#define FINDING_ADD(j, code, member, ...) finding_add(j, FINDING_##code, member, FINDING_##code##_format, ##__VA_ARGS__)
struct finding *finding_add(struct judgement *j, enum finding_code code, const char *member, const char *format, ...)
    __attribute__((format(printf, 4, 5)));
/* Sets the subject, and returns `f`. Each subject has an alarm of its own. */
struct finding *finding_about(struct finding *f, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* For a risk whose harm comes in so many seconds: its alarm leaves the owner most of that time. */
void finding_warns_of(struct finding *f, uint64_t seconds);
/* Adds a finding that was published, unless the list has it from elsewhere: only the first `known_nr`
 * entries are compared. */
void finding_import(struct judgement *j, const struct api_finding *finding, unsigned known_nr);
void judgement_pass(struct judgement *j, const char *member, const char *format, ...)
    __attribute__((format(printf, 3, 4)));

/* NULL if there is none. `member` NULL: about any member, or the cluster. */
const struct finding *judgement_find(const struct judgement *j, const char *code, const char *member);
const struct finding *judgement_find_about(const struct judgement *j, const char *code, const char *member,
                                           const char *subject);
/* Whether two subjects of one code and member may be the same. "" stands for any. */
bool subjects_overlap(const char *a, const char *b);
/* Worst first; otherwise the order stays. */
void judgement_sort(struct judgement *j);
/* The worst level; FINDING_NOTE if all is well. */
enum finding_level judgement_level(const struct judgement *j);

const char *finding_level_name(enum finding_level level);
json_t *finding_json(const struct finding *f); /* without its quote */
json_t *finding_json_quoted(const struct finding *f);
struct api_finding finding_document(const struct finding *f); /* borrows its texts, also the quote */

#endif
