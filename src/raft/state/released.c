/* Each stored sentence has its writer and its parser side by side here. No rule of the state machine reads the parsed
 * fields, so a parser cannot make two releases reach different states. */
#include "pgquorum/raft/released.h"

#include "pgquorum/base/lsn.h"
#include "pgquorum/base/text.h"
#include "pgquorum/raft/timeline.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* ---- who wrote a configuration ---- */

static const char *const author_prefixes[] = {
    [CONFIG_FROM_BOOTSTRAP] = "bootstrap:",
    [CONFIG_FROM_RESTORE] = "restore:",
};

const char *released_author_prefix(enum config_source source)
{
    assert(source == CONFIG_FROM_BOOTSTRAP || source == CONFIG_FROM_RESTORE);
    return author_prefixes[source];
}

static enum config_source parse_author(const char *author)
{
    if (starts_with(author, author_prefixes[CONFIG_FROM_BOOTSTRAP]))
        return CONFIG_FROM_BOOTSTRAP;
    if (starts_with(author, author_prefixes[CONFIG_FROM_RESTORE]))
        return CONFIG_FROM_RESTORE;
    return CONFIG_FROM_OTHER;
}

/* ---- what an election promised ---- */

#define ELECTED_WITH_ALL "elected with all WAL of the former primary; "
#define ELECTED_WITH "elected with WAL up to "

void released_add_promise(char reason[REASON_LEN], uint64_t promised_lsn, uint64_t fork_lsn)
{
    char own[REASON_LEN], lsn[LSN_LEN];

    memcpy(own, reason, sizeof(own));
    lsn_text(promised_lsn, lsn);
    if (promised_lsn == PROMISED_ALL)
        snprintf(reason, REASON_LEN, ELECTED_WITH_ALL "%.200s", own);
    else if (promised_lsn > fork_lsn)
        snprintf(reason, REASON_LEN, ELECTED_WITH "%s; %.200s", lsn, own);
}

static uint64_t parse_promise(const char *reason)
{
    char text[LSN_LEN];
    uint64_t lsn;

    if (starts_with(reason, ELECTED_WITH_ALL))
        return PROMISED_ALL;
    if (!starts_with(reason, ELECTED_WITH) || sscanf(reason + strlen(ELECTED_WITH), "%17[^;]", text) != 1)
        return 0;
    return lsn_parse(text, &lsn) ? lsn : 0;
}

/* It follows the promise, which its readers look for at the beginning. */
#define UNSURE "other members may have later commits; "

void released_add_unsure(char reason[REASON_LEN])
{
    char own[REASON_LEN];

    memcpy(own, reason, sizeof(own));
    snprintf(reason, REASON_LEN, UNSURE "%.200s", own);
}

#define MAY_LACK_ROWS "subscriptions may lack rows; "

void released_add_may_lack_rows(char reason[REASON_LEN])
{
    char own[REASON_LEN];

    memcpy(own, reason, sizeof(own));
    snprintf(reason, REASON_LEN, MAY_LACK_ROWS "%.200s", own);
}

void released_shown_reason(const struct state_history *line, char ret[REASON_LEN])
{
    char *mark;

    snprintf(ret, REASON_LEN, "%.*s", (int)(strlen(line->reason) - line->suffix_len), line->reason);
    mark = strstr(ret, MAY_LACK_ROWS);
    if (mark != NULL)
        memmove(mark, mark + strlen(MAY_LACK_ROWS), strlen(mark) - strlen(MAY_LACK_ROWS) + 1);
}

/* ---- what began a timeline ---- */

/* PostgreSQL writes this reason. Only the end is compared, since the holder may put its own words before it. */
static bool is_promotion(const char *reason)
{
    size_t len = strlen(reason), wanted = strlen(HISTORY_PROMOTION_REASON);

    return len >= wanted && same_text(reason + len - wanted, HISTORY_PROMOTION_REASON);
}

#define RESTORED_AT " at Unix microsecond "
#define RESTORE_REASON "restore by pgquorum, replacing timeline %" PRIu32 RESTORED_AT "%" PRIu64

void released_restore_reason(uint32_t replaces, uint64_t wall_us, char ret[REASON_LEN])
{
    snprintf(ret, REASON_LEN, RESTORE_REASON, replaces, wall_us);
}

bool released_parse_restore(const char *reason, uint32_t *ret_replaces, uint64_t *ret_wall_us)
{
    return sscanf(reason, RESTORE_REASON, ret_replaces, ret_wall_us) == 2;
}

static unsigned restore_time_len(const char *reason)
{
    const char *suffix = strstr(reason, RESTORED_AT);

    return suffix != NULL ? (unsigned)strlen(suffix) : 0;
}

/* ---- the grant that ended a request ---- */

#define GRANTED "done: "

void released_grant_reason(const struct state_lock *lock, char ret[REASON_LEN])
{
    snprintf(ret, REASON_LEN, GRANTED "%s has the lock in epoch %" PRIu64, lock->holder, lock->epoch);
}

/* The epoch is the last word, whatever the holder's name contains. */
static uint64_t parse_grant_epoch(const char *reason)
{
    return starts_with(reason, GRANTED) ? strtoull(strrchr(reason, ' ') + 1, NULL, 10) : 0;
}

/* ---- a slot that ended in a recovery ---- */

#define RECOVERED "the cluster was recovered"

void released_recovery_reason(char ret[REASON_LEN])
{
    snprintf(ret, REASON_LEN, RECOVERED);
}

static bool has_ended_in_recovery(const struct state_slot *slot)
{
    return slot->lsn == 0 && same_text(slot->reason, RECOVERED);
}

/* ---- the state ---- */

static void read_configs(struct state *s)
{
    s->config.source = parse_author(s->config.author);
    for (unsigned i = 0; i < s->config_old_nr; i++)
        s->config_old[i].source = parse_author(s->config_old[i].author);
}

static void read_history(struct state *s)
{
    for (unsigned i = 0; i < s->history_nr; i++) {
        struct state_history *line = &s->history[i];

        line->promised_lsn = parse_promise(line->reason);
        line->unsure = strstr(line->reason, UNSURE) != NULL;
        line->may_lack_rows = strstr(line->reason, MAY_LACK_ROWS) != NULL;
        line->promotion = is_promotion(line->reason);
        line->suffix_len = restore_time_len(line->reason);
    }
}

static void read_slots(struct state *s)
{
    for (unsigned i = 0; i < s->slots_nr; i++)
        s->slots[i].recovered = has_ended_in_recovery(&s->slots[i]);
}

void released_read(struct state *s, unsigned changed)
{
    if ((changed & STATE_CONFIG) != 0)
        read_configs(s);
    if ((changed & STATE_HISTORY) != 0)
        read_history(s);
    if ((changed & STATE_REQUEST) != 0)
        s->request.last_grant_epoch = parse_grant_epoch(s->request.last_reason);
    if ((changed & STATE_SLOTS) != 0)
        read_slots(s);
}
