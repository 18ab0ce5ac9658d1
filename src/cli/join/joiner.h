/* The joining host's side of `pgquorum join TOKEN`. Functions that return int return 0 or the exit code, with the error
 * recorded by setup_fail(). */
#ifndef PGQUORUM_CLI_JOIN_JOINER_H
#define PGQUORUM_CLI_JOIN_JOINER_H

#include "cli/setup/setup.h"
#include "os/tcp.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/text_code.h"
#include "pgquorum/join/join_protocol.h"
#include "pgquorum/join/roster.h"

enum join_exit {
    JOIN_REFUSED = 5,      /* by the cluster: the token, the name or the address */
    JOIN_CHECK_FAILED = 6, /* a port, the version, the platform, a program, memory or disk space */
};

struct joiner {
    struct setup setup;
    struct join_token token;
    struct join_keys keys;
    struct join_request request;
    json_t *facts;             /* the first member's answer to JOIN_ASK; owned */
    struct join_roster roster; /* the members in it; owned */
    json_t *bucket_ca;         /* {"path", "pem"} of --s3-ca-file on the members, or NULL; owned */
};

/* join_token_verb.c */
int join_by_token(struct cli *cli);

/* ---- exchange.c ---- */

enum exchange_result {
    EXCHANGE_ANSWERED,
    EXCHANGE_UNREACHABLE,
    EXCHANGE_UNKNOWN_TOKEN,
    EXCHANGE_FAILED,  /* another member may do better; a claim may have taken effect */
    EXCHANGE_REFUSED, /* for good, without effect */
};
/* Sends joiner->request as `step`. *ret_answer is a new reference if answered; otherwise errmsg has the cause. */
enum exchange_result join_exchange(const struct joiner *joiner, enum join_step step, const char *address,
                                   json_t **ret_answer, char errmsg[ERRMSG_LEN]);

/* ---- bucket_ca.c ---- */

/* Keeps what a member's answer says about the file of `backup setup --s3-ca-file`. */
void bucket_ca_note(struct joiner *joiner, const json_t *answer);
/* Writes that file if this host lacks it. A failure gives a warning, since the host is still a copy of the data. */
void bucket_ca_write(struct joiner *joiner);

/* ---- checks.c ---- */

/* Ports in both directions, platform, programs, memory and disk space, against every running member. It changes
 * nothing, except that it installs a missing PgBouncer. */
int join_check(struct joiner *joiner);

/* ---- ports.c ---- */

struct closed_ports {
    struct buf text; /* a sentence for each; the caller closes it */
    bool outbound, inbound[JOIN_PORTS];
};
/* This host cannot reach a port of that member, and the other way round. */
void closed_outbound(struct closed_ports *closed, const char *member, enum join_port port, const char *address,
                     const char *cause);
void closed_inbound(struct closed_ports *closed, const char *member, enum join_port port, const char *address,
                    const char *cause);
/* 0 if none is closed. */
int closed_ports_fail(struct joiner *joiner, struct closed_ports *closed);

/* ---- firewall.c ---- */

/* Appends lines with the commands that open a member's ports for the members, if firewalld or ufw is active here. */
void join_firewall_advice(const struct joiner *joiner, struct buf *out);

/* ---- needs.c ---- */

/* The part of join_check() that a member also makes of itself: locales, libraries and backups. */
int join_check_needs(struct joiner *joiner);

/* ---- releases.c ---- */

/* Fails if a member's release is too old for this host's. It changes nothing. */
int join_check_releases(struct joiner *joiner);

/* ---- site.c ---- */

/* Sets request.site_mode and this host's virtual IP. It may ask, and changes nothing. */
int join_choose_for_site(struct joiner *joiner);

/* ---- follow.c ---- */

/* From the answer of /raft: why the members do not let this node in, or "". */
const char *join_refusal(const json_t *raft, enum text_code *ret_code);
/* Waits until the members have let this node in. */
int join_await_admission(struct setup *setup);
/* Waits until this node streams and has the vote that it can get, then reports the cluster's fault tolerance. */
int join_follow(struct setup *setup);
/* Prints the commands for what the cluster still lacks for production. */
void join_say_next_steps(const struct setup *setup);

#endif
