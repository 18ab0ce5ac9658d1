#include "past_fork.h"

#include "agent/postgres/pg.h"
#include "os/procfs.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/log.h"

#include <signal.h>

enum { MESSAGE_BYTES = 128 << 10 }; /* the most WAL that a walsender sends at once; one message may be under way */

/* A primary still shows how far it had replayed and received. Only a reload or a new stream gives a walsender from
 * before the promotion a priority. */
static bool may_be_past_fork(const struct pg_facts *facts, const struct pg_sender *sender)
{
    uint64_t fork_lsn = facts->replayed_lsn;

    return facts->received_lsn > fork_lsn && sender->sync_priority == 0 &&
           sender->sent_lsn + MESSAGE_BYTES > fork_lsn && sender->sent_lsn <= facts->received_lsn;
}

void past_fork_check(struct pg *pg)
{
    const struct pg_facts *facts = &pg->facts;
    bool is_due = !facts->recovery && !pg->past_fork.checked;

    pg->past_fork.checked = !facts->recovery;
    if (!is_due)
        return;
    EACH_OF(facts->senders, facts->senders_nr, sender) {
        if (may_be_past_fork(facts, sender) && process_signal_child(pg->process.pid, sender->pid, SIGTERM))
            log_info(pg->cfg.log, "%s must connect again: it may have received WAL behind the new timeline's start",
                     sender->application_name);
    }
}
