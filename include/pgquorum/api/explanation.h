/* The answer to GET /explain. */
#ifndef PGQUORUM_API_EXPLANATION_H
#define PGQUORUM_API_EXPLANATION_H

#include "pgquorum/api/cluster.h"
#include "pgquorum/api/states.h"
#include "pgquorum/base/json_document.h"

/* clang-format off */
#define API_REMEDY(X) \
    X(TEXT, code, "Identifies the step.") \
    X(LINE, command, "What to run, or which runbook to follow.") \
    X(TEXT, run_on, "The host for it, if that matters.") \
    X(LINE, condition, "When it is the right step.") \
    X(LINE, loses, "What it loses.")
JSON_DOCUMENT(api_remedy, API_REMEDY)

#define API_VOTERS(X) \
    X(COUNT, all, "How many there are.") \
    X(COUNT, reachable, "How many answer.") \
    X(COUNT, needed, "How many are a majority.")
JSON_DOCUMENT(api_voters, API_VOTERS)

#define API_REPLICATION(X) \
    X(LINE, synchronous_mode, "`off`, `on` or `quorum`.") \
    X(BOOL, strict, "`synchronous_mode_strict` is set.") \
    X(BOOL, needs_standby, "Commits wait while no standby streams.") \
    X(COUNT, streaming, "The standbys that could confirm a commit now.") \
    X(COUNT, standbys, "The standbys in the synchronous set.") \
    X(NUMBER, confirmations, "How many of them a commit waits for.")
JSON_DOCUMENT(api_replication, API_REPLICATION)

#define API_PROSPECT(X) \
    X(TEXT, name, "The member's name.") \
    X##_ENUM(api_role, role, "As in `/cluster`.") \
    X##_ENUM(api_state, state, "As in `/cluster`.") \
    X(TEXT, site, "Its site.") \
    X(MAYBE, may_take_over, "An election could choose it. The leader lacks this field.") \
    X(TEXT, obstacle, "Why it may not.") \
    X(TEXT, obstacle_code, "The [code](codes.md#obstacles) for that.") \
    X(MAYBE, has_all_commits, "It is known to have every acknowledged commit.") \
    X(MAYBE, awaits_former_primary, "It would first wait for the former primary to return.") \
    X(TEXT, if_removed, "What its removal would do to commits.") \
    X(TEXT, if_stopped, "What a stop of only its PostgreSQL would cost, if anything.") \
    X(NUMBER, age_ms, "The age of its status.") \
    X(TEXT, reason, "What its agent does now, and why.") \
    X(TEXT, reason_code, "The [code](codes.md#reasons) for that.") \
    X(TEXT, query_error, "Why the agent's status query fails.") \
    X(U64, query_age_ms, "How long ago that was last answered.") \
    X(TEXT, if_lost, "What its loss would mean now.")
JSON_DOCUMENT(api_prospect, API_PROSPECT)

#define API_CANDIDATE(X) \
    X(TEXT, name, "The member's name.") \
    X(COUNT, timeline, "Its timeline ID.") \
    X(COUNT, location, "The end of its WAL; 0 while that is unknown.") \
    X(COUNT, replayed_location, "The WAL that it has replayed.") \
    X##_TEXTS(faults, "What would keep it from serving the data correctly, such as `damaged`.") \
    X(COUNT, failover_priority, "The value of that tag.") \
    X(FLAG, other_site, "It is not in the primary's site.") \
    X(FLAG, synchronous, "It is in the synchronous set.") \
    X(FLAG, has_data, "It has a whole data directory of this cluster.") \
    X(FLAG, last_primary, "It had the leader lock last.") \
    X(FLAG, promoted_outside, "No election gave it its timeline.") \
    X(TEXT, obstacle, "Why it may not take over.")
JSON_DOCUMENT(api_candidate, API_CANDIDATE)

#define API_TAKEOVER(X) \
    X(NULLABLE, candidate, "The member that it would promote.") \
    X(TEXT, needs_recover, "Why only `recover` can go on.") \
    X(TEXT, last_primary, "The member that had the leader lock last.") \
    X(TEXT, last_commit, "The time of the answering member's last commit.") \
    X(FLAG, inspecting, "That member is still reading its data directory.") \
    X##_STRUCT(api_candidate, self, "The facts that rank it.")
JSON_DOCUMENT(api_takeover, API_TAKEOVER)

#define API_TIMELINE_GAP(X) \
    X(LINE, code, "The code of the [finding](findings.md).") \
    X(LINE, message, "What was found.") \
    X(LINE, advice, "What to do.")
JSON_DOCUMENT(api_timeline_gap, API_TIMELINE_GAP)

#define API_EXPLANATION(X) \
    X(TEXT, scope, "The cluster's name.") \
    X(TEXT, node, "The member that answers.") \
    X(NULLABLE, leader, "The holder of the leader lock.") \
    X(BOOL, leader_ready, "Its PostgreSQL runs as the leader.") \
    X(NULLABLE, successor, "The member that would take over.") \
    X(TEXT, summary, "Why there is a leader, or none.") \
    X##_LIST(api_remedy, remedies, "The steps that end an outage.") \
    X(TEXT, reason, "What the answering agent does now, and why.") \
    X(TEXT, reason_code, "The [code](codes.md#reasons) for that.") \
    X##_STRUCT(api_voters, voters, "The members that vote.") \
    X(COUNT, failures_tolerated, "How many members may be lost.") \
    X##_STRUCT(api_replication, replication, "What a commit waits for.") \
    X##_LIST(api_prospect, members, "The members, sorted by name.") \
    X(BOOL, scram_logins, "The rules of `pg_hba.conf` ask every role for SCRAM.") \
    X##_STRUCT(api_takeover, takeover, "What `takeover` would do without a majority.") \
    X##_LIST(api_site, sites, "The sites, if members have any.") \
    X##_LIST(api_timeline_gap, timeline_gaps, "Findings about the answering member's timelines.") \
    X(BOOL, quorum, "It has a majority.") \
    X(NUMBER, age_ms, "The age of its knowledge; -1 if that is unknown.")
JSON_DOCUMENT(api_explanation, API_EXPLANATION)
/* clang-format on */

#endif
