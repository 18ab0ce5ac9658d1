/* The members, as the answer to JOIN_ASK describes them to a joining host. */
#ifndef PGQUORUM_JOIN_ROSTER_H
#define PGQUORUM_JOIN_ROSTER_H

#include "pgquorum/base/json_document.h"

/* clang-format off */
#define JOIN_MEMBER(X) \
    X(LINE, name) X(LINE, raft) X(LINE, api_url) X(TEXT, postgres) /* its address, if it runs */ \
    X(BOOL, witness) X(BOOL, running) /* its agent */ X(LINE, site) X(TEXT, vip) X(BOOL, voter) \
    X(BOOL, loses_to_standby_site) /* its vote, or its synchronous state */ X(BOOL, leader)
JSON_DOCUMENT(join_member, JOIN_MEMBER)

#define JOIN_ROSTER(X) X##_LIST(join_member, members)
JSON_DOCUMENT(join_roster, JOIN_ROSTER)
/* clang-format on */

#endif
