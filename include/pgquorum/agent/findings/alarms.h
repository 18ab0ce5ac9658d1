/* Follows each finding from its start to its end, and decides when it is worth a message. Pure.
 *
 *   (seen) --> began --> alarm --> ended --> (forgotten)
 *
 * The log gets `began` and `ended`. Messages (notify.h) follow the alarm. That stands until the finding has been absent
 * or below the alarm's level for ALARM_FORGOTTEN_MS, so a finding that comes and goes makes one alarm. That time does
 * not run while its subject is unwell in another way.
 * An alarm is known by its finding's code, member and subject. */
#ifndef PGQUORUM_ALARMS_H
#define PGQUORUM_ALARMS_H

#include "pgquorum/agent/findings/judge.h"

enum { ALARM_FORGOTTEN_MS = 30000 }; /* after the finding was last seen */
enum { ALARM_SOON_MS = 30000 };
enum { ALARM_WRONG_S = 15 }; /* how long a finding is `wrong` before its alarm */

enum alarm_change { ALARM_SAME, ALARM_BEGAN, ALARM_RAISED, ALARM_ENDED };

struct alarm {
    char code[NAME_LEN], member[NAME_LEN], subject[FINDING_SUBJECT_LEN];
    enum finding_level level; /* of the alarm; FINDING_NOTE: there is none */
    enum alarm_change change; /* by the last alarms_advance() */
    bool begun;
    uint32_t after_s;                           /* the finding's last alarm_after_s */
    uint64_t seen_ms, absent_ms;                /* in total; since it was last seen */
    uint64_t risk_ms, wrong_ms, unexplained_ms; /* a risk or worse; wrong; wrong, and not because of planned work */
    uint64_t below_ms[FINDING_WRONG + 1];       /* by level: since it was last seen at that level or a worse one */
};

/* Starts zeroed. */
struct alarms {
    struct alarm *list;
    unsigned nr;
    uint64_t now_ms;
    bool informed;               /* this node can judge the cluster ... */
    uint64_t informed_ms;        /* ... and has been able to for so long */
    bool begins_soon, ends_soon; /* an alarm begins or ends within ALARM_SOON_MS if the findings stay the same */
};

/* Call about once a second. */
void alarms_advance(struct alarms *all, const struct judge_input *in, const struct judgement *j);
/* The finding that this member is out of contact; NULL none. */
const struct finding *alarms_contact_lost(const struct judgement *j, const char *member);
/* Whether the absence of this finding would show that its subject is well. It does not while its rule lacks the
 * facts, or while another finding hides it or describes the next stage of the same outage. */
bool alarms_may_end(const struct judgement *j, const char *code, const char *member);
/* Whether an alarm that was raised at this level, perhaps by another node, is over. The subject "" asks about all. */
bool alarms_are_over(const struct alarms *all, const char *code, const char *member, const char *subject,
                     enum finding_level level);
/* NULL if the finding is forgotten. */
const struct alarm *alarms_find(const struct alarms *all, const struct finding *f);

#endif
