#ifndef PGQUORUM_HTTP_INTERNAL_H
#define PGQUORUM_HTTP_INTERNAL_H

#include "http/samples/recorder.h"
#include "pgquorum/api/cluster.h"
#include "pgquorum/api/explanation.h"
#include "pgquorum/api/status.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/agent/forecast.h"
#include "pgquorum/http/http.h"
#include "pgquorum/base/json.h"
#include "pgquorum/agent/findings/judge.h"
#include "pgquorum/agent/findings/notify.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/text_code.h"

#include <llhttp.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <uv.h>

/* What the files of this folder share.
 *
 *   router.c      path and method -> handler
 *   server/       listeners, connections, parsing, access control, requests that wait, rendering of answers
 *   relay/        requests from the Unix socket for other members
 *   api/          the handlers
 *   status/       the status documents, health checks and metrics
 *   explain/      what would follow the loss of a member, and how to end an outage
 *   samples/      the activity history
 *   dashboard/    the page, its server-sent events and recent activity */

enum {
    HTTP_HEAD_MAX = 16384,
    HTTP_USER_LEN = 33, /* of the operating system */
    HTTP_BODY_MAX = 262144,
    HTTP_CONNECTIONS_MAX = 512,
    HTTP_BODIES_MAX = 16,   /* unfinished ones of callers that need no credentials */
    HTTP_OPS_MAX = 64,      /* requests that wait */
    HTTP_STREAMS_MAX = 24,  /* of them GET /events */
    HTTP_BARRIERS_MAX = 8,  /* of them reads that ask the majority first */
    HTTP_TURN_REQUESTS = 1, /* of one connection in one turn of the loop, which has a lease to renew, too */
    HTTP_TURN_MS = 20,      /* for those of all connections; some answers take a millisecond to make */
    HTTP_OUT_MAX = 8 << 20, /* one answer and what is queued before it */
    HTTP_OUT_HIGH = 65536,  /* flush before more requests are answered */
    HTTP_READ_SIZE = 16384,
    HTTP_HEAD_MS = 10000, /* whole request head, handshake included */
    HTTP_BODY_MS = 10000,
    HTTP_IDLE_MS = 60000,  /* between two requests */
    HTTP_WRITE_MS = 30000, /* a client that does not read */
    HTTP_LINGER_MS = 1000, /* after the last answer, until the client closes */
    HTTP_FRESH_MS = 2000,  /* a status younger than this counts as "answers" */
};

#define HTTP_PATRONI_VERSION_METRIC "050000" /* PATRONI_VERSION as a metric has it */

enum http_method {
    HTTP_METHOD_OTHER,
    HTTP_METHOD_GET,
    HTTP_METHOD_HEAD,
    HTTP_METHOD_OPTIONS,
    HTTP_METHOD_POST,
    HTTP_METHOD_PUT,
    HTTP_METHOD_PATCH,
    HTTP_METHOD_DELETE,
};

enum http_via {
    HTTP_VIA_NETWORK,
    HTTP_VIA_SOCKET, /* root or the agent's user on this host */
    HTTP_VIA_PEER,   /* the same on another member, whose agent relays the request */
};

struct http_op;

/* One request, valid until it is answered. */
struct http_request {
    struct http *http;
    enum http_method method;
    const char *method_name;
    const char *path;          /* without the query string */
    const char *query;         /* still encoded, "" none */
    const char *authorization; /* NULL: no such header */
    const char *if_match;      /* NULL: no such header */
    const char *origin, *host; /* NULL: no such header */
    const char *user_agent;    /* NULL: no such header */
    bool has_length;           /* Content-Length was given */
    const char *body;
    size_t body_len;
    const struct sockaddr *peer;
    const char *peer_text; /* its address; not from the network: the member where the caller is */
    enum http_via via;
    const char *user;   /* not from the network: the caller */
    const char *member; /* API_SOCKET_MEMBER_HEADER, NULL none */
    bool forwarded;     /* from the network, but through another member */
    bool tls, peer_certificate;
    bool keep_alive, old; /* old: HTTP/1.0 */
    enum text_code answer_code; /* a handler may set it, just before it answers with a text */
};

/* ---- reply.c: every request is answered by exactly one of these ---- */

/* Status line only (HEAD, OPTIONS, liveness, readiness). */
void reply_status(struct http_request *r, int code);
/* extra: further header lines, each ended by CRLF; NULL none. */
void reply_body(struct http_request *r, int code, const char *content_type, const char *extra,
                const void *body, size_t len);
void reply_text(struct http_request *r, int code, const char *text);
void reply_textf(struct http_request *r, int code, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));
/* 200 or 503, with one line of plain text. */
void reply_verdict(struct http_request *r, bool yes, const char *text);
/* reply_text() and reply_json() that conceal values from local files if the caller has no credentials. */
void reply_failure(struct http_request *r, int code, const char *what, const char *cause);
void reply_json(struct http_request *r, int code, const char *extra, json_t *value);
/* Only for a caller who has shown credentials. Both take the reference; NULL answers 500. */
void reply_json_verbatim(struct http_request *r, int code, const char *extra, json_t *value);
/* A version of the dynamic configuration with its ETag, and without secrets if the caller has no credentials. */
void reply_config(struct http_request *r, const char *extra, const json_t *document, uint64_t version);
/* Error page, and the connection is closed after it. message NULL: the reason phrase. */
void reply_error(struct http_request *r, int code, const char *message);

/* ---- parse.c: requests out of bytes, one at a time ---- */
enum parser_stage {
    PARSER_NOTHING,  /* no byte of a request yet */
    PARSER_HEAD,     /* in the request line or the headers */
    PARSER_BODY,     /* head is whole, body is arriving */
    PARSER_COMPLETE, /* parser_request() may be called */
};
enum header {
    HEADER_OTHER,
    HEADER_AUTHORIZATION,
    HEADER_IF_MATCH,
    HEADER_EXPECT,
    HEADER_ORIGIN,
    HEADER_HOST,
    HEADER_MEMBER,
    HEADER_USER_AGENT,
    HEADER_NR
};
enum { FIELD_LEN = 24 }; /* longer than any header name we look for */

struct parser {
    llhttp_t llhttp;
    llhttp_settings_t settings;
    enum parser_stage stage;
    int refusal;     /* status code of a request refused while it was parsed */
    struct buf head; /* URL, then the values of the headers we know, each NUL-terminated */
    size_t head_bytes;
    size_t value_at[HEADER_NR]; /* offset into head, 0 absent */
    enum header header;
    char field[FIELD_LEN];
    size_t field_len;
    bool field_complete;
    struct buf body;
    size_t body_bytes;
    bool has_length, keep_alive, old, expects_continue;
    bool url_split; /* by parser_request() */
    bool drops_body;
};

void parser_init(struct parser *p); /* keep it in place */
void parser_close(struct parser *p);
/* Parse up to the end of one request. 0 and *ret_taken, or the status code to refuse it with (the
 * parser is of no use then). */
int parser_take(struct parser *p, const char *bytes, size_t len, size_t *ret_taken);
/* Fill in what the request says so far, from PARSER_BODY on and always in the same `r`; borrowed until the next request. */
void parser_request(struct parser *p, struct http_request *r);

/* ---- connection.c ---- */
struct connection;

/* Takes over the socket of a TCP client. False: out of memory, and fd is still the caller's. */
bool connection_accept(struct http *h, int fd);
/* Serve a connected Unix socket of a caller who may do everything; with HTTP_VIA_NETWORK, of a client of another member,
 * whose address is in `member`. Takes over fd, and closes it on failure. */
void connection_adopt(struct http *h, int fd, enum http_via via, const char *user, const char *member);
/* Append answer bytes to the request's connection. */
struct buf *connection_out(struct http_request *r);
/* Send what a waiting request has in connection_out(), more will follow. Its operation may have ended when this
 * returns: the client is gone. */
void connection_push(struct http_request *r);
/* The answer is complete. */
void connection_answered(struct http_request *r, int code);
/* The request waits for op (NULL: no longer). */
void connection_wait(struct http_request *r, struct http_op *op);
/* Go on with requests that waited for a new turn of the loop. */
void connection_resume_all(struct http *h);
/* Close what is over time, return the next deadline. */
uint64_t connection_expire_all(struct http *h, uint64_t now_ms);
void connection_close_all(struct http *h);

/* ---- op.c: a request that waits ----
 * The operation outlives its connection when the client goes away (request is NULL then) and even
 * the server (http is NULL then): whatever was started (a proposal) still calls back. */
struct http_op {
    struct http *http;
    struct http_request *request;
    struct http_op *prev, *next;
    uint64_t deadline_ms; /* UINT64_MAX none */
    unsigned callbacks;   /* on their way: proposals, barriers, restarts */
    bool ended;           /* freed with the last callback */
    /* Look whether what it waits for happened; expired: time is up, must end it. May be NULL. */
    void (*step)(struct http_op *op, bool expired);
    const char *failure;               /* of op_propose() */
    void (*close)(struct http_op *op); /* frees what the derived struct owns; may be NULL */
};

/* New operation of `size` bytes (struct http_op first); NULL: the request was answered (503). */
void *pending_new(struct http_request *r, size_t size,
                  void (*step)(struct http_op *op, bool expired));
/* Answered, or nobody is left to answer to: free as soon as no callback is outstanding. */
void pending_end(struct http_op *op);
/* First line of every callback: false when the operation had ended (it may be freed then). */
bool pending_called(struct http_op *op);
void op_set_deadline(struct http_op *op, uint64_t in_ms);
/* How long what an operator orders is tried, ms: `retry_timeout`, and at least as long as the stall of a disk
 * that a cluster survives. Nobody likes to hear "unknown" of an order that is written a moment later. */
uint64_t op_write_ms(const struct http *h);
void op_step_all(struct http *h);
uint64_t op_expire_all(struct http *h, uint64_t now_ms);
void op_detach_all(struct http *h);
/* Both end the operation and answer its request, as reply_textf() and reply_error() do. The arguments for `fmt` may
 * point into the operation. */
void op_reply(struct http_op *op, int code, const char *fmt, ...) __attribute__((format(printf, 3, 4)));
void op_reply_error(struct http_op *op, int code, const char *message);
/* Answer of a proposal or barrier that did not succeed: 503 with what is known. */
void op_reply_failed(struct http_op *op, int code, const char *what, int err, const char *reason);
/* Proposes the command, with op as the context of `cb`. `failure` begins the answer if that is refused at once. */
void op_propose(struct http_op *op, const struct command *command, const char *failure,
                void (*cb)(void *ctx, int err, uint64_t index, const char *reason));
/* For `cb`, in place of pending_called(). False: the operation has ended, and a failure has been answered. */
bool op_committed(struct http_op *op, int err, const char *reason);

/* ---- access.c ---- */
struct access_net { /* normalised: IPv4 inside IPv6 */
    uint8_t bytes[16];
    unsigned bits;
};
struct access;

int access_new(struct http *h, struct access **ret);
/* Take over h->config: parse networks, resolve names in the background. */
void access_configure(struct access *a);
/* Members may have changed: resolve what is new. */
void access_members_changed(struct access *a);
/* Ends outstanding look-ups; the server is told by http_released() for each. */
void access_close(struct access *a);
void access_free(struct access *a);
/* The checks in the order of section 1.1, then ours; the first that fails decides. member: the
 * first one includes members. */
enum access_verdict {
    ACCESS_GRANTED,
    ACCESS_DENIED,
    ACCESS_NO_TLS, /* plain HTTP on a port that has TLS */
    ACCESS_NO_CERTIFICATE,
    ACCESS_NO_CREDENTIALS,
    ACCESS_WRONG_CREDENTIALS,
    ACCESS_UNPROTECTED, /* no authentication is configured and the peer is not on loopback */
    ACCESS_FOREIGN_PAGE, /* a browser sends it for a page that is not ours */
};
enum access_verdict access_judge(struct access *a, const struct http_request *r, bool member);
/* Did the caller show who it is? A request that was let in may still come from anybody on this machine. */
bool access_authenticated(const struct http_request *r);
/* True, or the request was answered. */
bool access_check(struct access *a, struct http_request *r, bool member);

bool access_address(const struct sockaddr *sa, uint8_t ret[16]);
bool access_parse_net(const char *text, struct access_net *ret); /* IP or CIDR */
bool access_in_net(const struct access_net *net, const uint8_t address[16]);
bool access_loopback(const uint8_t address[16]);
/* "Basic <base64>" against the two, in time that does not depend on where they differ. */
bool access_basic(const char *header, const char *username, const char *password);

/* ---- reply.c: answers to callers without credentials ---- */
/* Whether the answer must go without values from local files, and without settings that can hold a secret. */
bool conceal_needed(const struct http_request *r);
/* Takes the reference, and returns a new one; the value itself is not changed. */
json_t *conceal_json(const struct http *h, json_t *value);

/* ---- query.c ---- */
/* Percent and plus decoding of len bytes, cut to fit; an encoded NUL ends the text. */
void query_decode(const char *at, size_t len, char *ret, size_t ret_len);
/* First value of key, decoded, cut to ret_len; false when absent or empty. */
bool query_get(const char *query, const char *key, char *ret, size_t ret_len);
/* Walk: *at starts as the query; false at the end. Empty values are skipped. */
bool query_next(const char **at, char *key, size_t key_len, char *value, size_t value_len);
bool query_flag(const char *query, const char *key);

/* ---- json.c ---- */
json_t *json_lsn(uint64_t lsn); /* "X/X" */
void json_add_nonzero(json_t *object, const char *key, uint64_t number);
/* Python's str(value).lower() of a scalar, as tags are compared. */
void json_scalar_text(const json_t *value, char *ret, size_t len);
/* Body of a request (section 1.2): new reference to an object, or NULL and the request is answered.
 * optional: nothing counts as {}. */
json_t *json_body(struct http_request *r, bool optional);
/* For a dynamic configuration, whose nesting config_refusal() judges beside the stored one. */
json_t *json_config_body(struct http_request *r);

/* ---- schedule.c ---- */
enum schedule_problem { SCHEDULE_OK, SCHEDULE_NO_ZONE, SCHEDULE_PAST, SCHEDULE_UNPARSABLE };
enum schedule_problem schedule_parse(const char *text, uint64_t now_us, uint64_t *ret_us);
/* True, or the request was answered (6.3). */
bool schedule_get(struct http_request *r, const json_t *value, const char *action,
                  uint64_t *ret_us);

/* ---- health.c ---- */
struct health_facts {
    bool leader; /* effective leader at this moment */
    bool view;   /* the view of the replicated state is valid */
    bool paused, standby_cluster, running, noloadbalance;
    bool up;       /* PostgreSQL has started and its role is known; unlike `running`, this needs no connection */
    bool diverged; /* it has, or may have, replayed WAL that is not in the leader's history: its lag is unknown */
    enum pg_role role; /* as reported */
    bool sync_standby, quorum_standby;
    uint64_t leader_lsn, replayed_lsn, received_lsn;
    enum api_state replication_state; /* API_OTHER_STATE none */
    const json_t *tags;            /* NULL none */
    uint64_t maximum_lag;
    bool has_end_lsn; /* latest_end_lsn of the WAL receiver is known */
    bool failsafe;    /* failsafe mode is active */
    bool witness, quorum;
};
void health_facts(struct http *h, struct health_facts *ret);
int health_code(const struct health_facts *f, const char *path, const char *query);
int health_readiness(const struct health_facts *f, const char *query);
/* Why the member is not ready, or NULL. Unlike health_readiness(), a leader needs its PostgreSQL, and a witness can pass. */
const char *health_unready(const struct health_facts *f, const char *query);
bool health_view(struct http *h); /* the view of the replicated state is valid */
/* Facts shared with the status document. */
bool health_query_ok(const struct pg_facts *facts);
enum pg_role health_role(struct http *h);
enum api_state health_replication_state(const struct pg_facts *facts);
bool health_standby_listed(struct http *h);

/* ---- explain.c ---- */
/* The member's obstacle in an election, and its description ("" for none). */
enum obstacle explain_obstacle(const struct forecast *f, const struct forecast_member *m, char ret[EXPLAIN_LEN]);
/* What clients would notice if the member were gone from one moment to the next. */
void explain_loss(const struct forecast *f, const struct forecast_member *lost, char ret[EXPLAIN_LEN]);
/* Why there is a leader, or none. */
void explain_leader(const struct forecast *f, char ret[EXPLAIN_LEN]);

/* ---- activity.c ---- */
struct seen_member {
    char name[NAME_LEN];
    enum api_state state;   /* API_OTHER_STATE until it is known */
    uint64_t known_ms;      /* when `state` was last known to be true */
    uint64_t lost_ms;       /* when it fell silent, if this node has seen that and it has not returned; else 0 */
    uint64_t postmaster_us; /* the start of its last running server; 0 unknown */
    bool copied;            /* it has been without data or has taken a base backup since then */
    bool silent;            /* it does not answer, but that may be this node's own isolation */
    uint64_t heard_ms;      /* this and the next two are of its last known status */
    uint64_t agent_us;
    uint32_t reinits_dropped;
};
struct activity {
    struct seen_member members[MEMBERS_MAX];
    unsigned members_nr;
    uint64_t config_version;  /* the newest in which a pause or resume was looked for; 0 none */
    uint64_t no_primary_ms;   /* since when that finding is shown; 0 it is not */
    json_t *wrong;            /* the open alarms; this and the next two may be NULL */
    json_t *events, *samples; /* oldest first */
    uint64_t sample_ms;       /* when the next is due */
};
void activity_note(struct http *h, const struct judgement *j); /* call about once a second */
void activity_close(struct activity *a);
void api_activity(struct http_request *r);
void api_clients(struct http_request *r);

/* ---- api_samples.c ---- */
void api_samples(struct http_request *r);
void samples_metrics(const struct http *h, const char *labels, struct buf *out);
const struct volume *shown_volume(const struct http *h); /* the disk whose free space the history keeps */
json_t *disk_outlook(const struct http *h);              /* how full it is, and when it will be; NULL unknown */

/* ---- api_findings.c ---- */
void findings_metrics(struct http *h, const char *labels, struct buf *out);
void api_findings(struct http_request *r);
void api_verdict(struct http_request *r);

/* ---- may_stop.c ---- */
/* forecast_stop() says yes, and no host has the turn to reboot. The text says why not. */
enum stop_verdict may_stop(const struct forecast *f, char ret[EXPLAIN_LEN]);
bool has_settled(struct http *h, bool leader, char ret[EXPLAIN_LEN]);

/* ---- shell_settings.c ---- */
/* Dotted path of the first setting that can run programs, or load them into PostgreSQL, and differs between two
 * dynamic configurations (NULL: nothing is stored). False: none does. */
bool shell_setting_changed(const json_t *before, const json_t *after, char *ret, size_t len);
/* Dotted path of the first parameter that stands there in two spellings (archive_command, ARCHIVE_COMMAND). */
bool parameter_named_twice(const json_t *document, char *ret, size_t len);

/* ---- document.c ---- */
struct document { /* the cached text and the facts it was made from */
    uint64_t key[20];
    char *text;
    size_t len;
};
/* Status document as text; valid until the next call. NULL: out of memory. */
const char *document_status(struct http *h, bool concealed, size_t *ret_len);
/* Name and API address of every member with a PostgreSQL; NULL when failsafe_mode is off. The log has a record of it only
 * where that mode can help (src/agent/failsafe.c), and whoever watches the mode asks everywhere. */
json_t *document_failsafe(const struct http *h);
const char *document_cluster_identity(struct http *h, struct json_pool *pool); /* NULL until it is known */
/* Whether the member is busy with a task whose progress is known. */
bool document_task_is_measured(const struct member_status *s);
/* NULL without poolers. */
const struct api_pooler *pgbouncer_document(struct json_pool *pool, const struct member_status *status, size_t *ret_nr);
void pgbouncer_metrics(const struct member_status *self, const char *labels, struct buf *out);
struct api_archive archive_document(const struct archive_status *status); /* present only with a backlog */
struct api_member_facts member_facts_document(struct json_pool *pool, const struct agent_member *m);
struct api_vip vip_document(const struct vip_status *status); /* present if a virtual IP is configured */
bool document_has_positions(const struct member_status *s); /* of a server that does not run they say nothing */
void document_member_key(json_t *key, const struct agent_member *m); /* state, role, positions, ... */
void document_close(struct document *d);

/* ---- handlers ---- */
void router_dispatch(struct http_request *r);
/* What to do with the body of a request whose head has arrived. */
enum body_use {
    BODY_NEEDED,
    BODY_IGNORED, /* no handler reads it */
    BODY_REFUSED, /* router_dispatch() refuses the request, whatever its body */
};
enum body_use router_body_use(const struct http_request *r);
void api_health(struct http_request *r);
void api_patroni(struct http_request *r);
void api_liveness(struct http_request *r);
void api_readiness(struct http_request *r);
void api_may_stop(struct http_request *r);
void api_read(struct http_request *r, void (*answer)(struct http_request *r));
void api_cluster(struct http_request *r);
json_t *cluster_document(const struct http_request *r); /* NULL: out of memory */
json_t *member_replay_lag(const struct http *h, const struct agent_member *m); /* as in /cluster; NULL unknown */
void api_events(struct http_request *r);
void api_explain(struct http_request *r);
/* NULL without sites, or if f is NULL. */
const struct api_site *sites_document(struct json_pool *pool, const struct forecast *f, size_t *ret_nr);
void sites_metrics(const struct forecast *f, const char *labels, struct buf *out);
void timeline_gaps_add(struct api_explanation *answer, const char *name, const struct timeline_facts *facts);
void api_dashboard(struct http_request *r);
void api_docs(struct http_request *r);
void api_logs(struct http_request *r);
void api_history(struct http_request *r);
void api_changes(struct http_request *r);
void api_config(struct http_request *r);
void api_config_status(struct http_request *r);
void api_check_config(struct http_request *r);
void api_check_needs(struct http_request *r);
/* The status with which this member refuses to replace the dynamic configuration `before` by `next`; 0 if it accepts. */
int config_refusal(const struct http_request *r, const json_t *before, const json_t *next, char errmsg[ERRMSG_LEN]);
void api_state(struct http_request *r);
void api_raft(struct http_request *r);
void api_slots(struct http_request *r);
/* Metrics of the declared slots on this member; labels as "{a=\"b\"}". */
void slots_metrics(struct http *h, const char *labels, struct buf *out);
void api_metrics(struct http_request *r);
void metric_head(struct buf *out, const char *name, const char *type, const char *help);
void label_escape(const char *text, char *ret, size_t len);
void api_failsafe(struct http_request *r);
void api_patch_config(struct http_request *r);
void api_put_config(struct http_request *r);
void api_delete_config(struct http_request *r);
void api_delete_member(struct http_request *r);
#define HTTP_REMOVED "%s is removed: stop pgquorum there" /* its answer */
void api_member_action(struct http_request *r);
struct api_procedure procedure_document(struct http *h, struct json_pool *pool); /* of the running one */
/* The newest member_status.repository, with the times "archived" and "proven". NULL none. */
json_t *backups_report(struct http *h);
struct api_backups backups_document(struct http *h, struct json_pool *pool); /* present once they are set up */
void api_backups(struct http_request *r);
struct api_procedure restore_document(struct http *h, struct json_pool *pool); /* of a parked restore */
void api_procedures(struct http_request *r);
void api_start_procedure(struct http_request *r);
void api_steer_procedure(struct http_request *r);
void api_cancel_procedure(struct http_request *r);
void api_one_disk(struct http_request *r);
void api_replace(struct http_request *r);
void api_delete_replace(struct http_request *r);
void api_add_secret(struct http_request *r);
void api_notify(struct http_request *r);
void api_test_notify(struct http_request *r);
void api_tokens(struct http_request *request);
void api_create_token(struct http_request *request);
void api_delete_token(struct http_request *request);
/* Names of the voters of the Raft group (addresses of those not known by name); NULL: not known. */
json_t *members_voters(struct http *h);
/* The newest membership, by which votes are counted (without a majority only what the snapshot holds is applied); NULL: this
 * node has none. */
const struct engine_configuration *members_configuration(const struct http *h);
void api_switchover(struct http_request *r);
void api_failover(struct http_request *r);
void api_takeover(struct http_request *r);
void api_delete_switchover(struct http_request *r);
void api_restart(struct http_request *r);
void api_delete_restart(struct http_request *r);
void api_reload(struct http_request *r);
void api_reserve(struct http_request *r);
void api_change_reserve(struct http_request *r);
struct api_reserve reserve_document(const struct reserve_status *reserve);
void api_reinitialize(struct http_request *r);
void api_post_failsafe(struct http_request *r);
void api_sigterm(struct http_request *r);
/* Who sends it, for the author fields: "user@address". */
void api_author(const struct http_request *r, char *ret, size_t len);

/* ---- listener.c ---- */
struct listener;
struct tls_context;

int listener_start(struct http *h, char *errmsg); /* blocks */
void listener_reload(struct http *h);             /* in the background, logs what fails */
void listener_close(struct listener *l);          /* NULL is accepted */

/* ---- server.c ---- */

struct http {
    uv_loop_t *loop;
    const struct port_clock *clock;
    const struct config *config;
    struct agent *agent; /* NULL once closing */
    struct pg *pg;
    struct log *log;
    const struct local_status *local;
    void (*reload)(void *ctx);
    void (*take_over)(void *ctx);
    void (*request_reserve)(void *ctx, bool release);
    struct {
        char member[NAME_LEN];
        uint64_t until_ms;
    } takeover; /* that this node has agreed to */
    bool (*add_secret)(void *ctx, const char *content, char *ret_id);
    void (*judged)(void *ctx, const struct judge_input *in, const struct judgement *j, const struct notify_test *tests);
    int (*relay)(void *ctx, uint64_t to, const void *bytes, size_t len);
    void *ctx;

    struct listener *listener; /* the one in use */
    struct local_listener *local_listener; /* NULL none */
    struct relay_served *relay_served;     /* list */
    struct tls_context *tls;   /* NULL: plain HTTP */
    bool setting_up, setup_again;
    bool settled;      /* has_settled() was true */
    uv_timer_t timer;  /* the next deadline */
    uint64_t timer_ms; /* when it fires, UINT64_MAX not armed */
    uv_idle_t turn;    /* runs when something waits for the next turn of the loop */
    unsigned open;     /* handles and look-ups that must end before h is freed */
    bool closing;
    void (*close_cb)(void *ctx);
    void *close_ctx;

    struct connection *connections; /* list */
    unsigned connections_nr;
    unsigned round;      /* of those that wait for a turn of the loop */
    uint64_t resumed_ms; /* when they were last resumed; uv_hrtime()'s clock */
    struct http_op *ops; /* list */
    unsigned ops_nr;
    struct access *access;

    struct buf headers; /* constant header lines */
    uint64_t date_s;    /* what date holds */
    char date[40];
    uint64_t version; /* grows by one at each http_notify() */
    bool notified;    /* waiting requests are to be looked at */
    struct activity activity;
    struct recorder recorder;
    struct judge_memory judge_memory;
    uint64_t watch_due_ms;
    struct notify_test notify_tests[CHANNELS]; /* until the next judgement */
    struct document documents[2]; /* whole, and concealed */
    char bytes[HTTP_READ_SIZE]; /* every read ends before the next begins */
    char plain[HTTP_READ_SIZE]; /* decrypted, likewise */
};

/* local_status.c */
struct local_status local_status_now(const struct http *h);
void local_status_document(const struct http *h, struct json_pool *pool, struct api_agent *ours);
void local_status_metrics(const struct http *h, const char *labels, struct buf *out);

uint64_t http_now(const struct http *h);
/* Make sure that the timer fires at due_ms or earlier. */
void http_due(struct http *h, uint64_t due_ms);
/* Something is left for the next turn of the loop: connection_resume_all(). */
void http_next_turn(struct http *h);
/* One of `open` ended. */
void http_released(struct http *h);
const char *http_date(struct http *h);
void http_configure_headers(struct http *h);

#endif
