#ifndef PGQUORUM_CLI_INTERNAL_H
#define PGQUORUM_CLI_INTERNAL_H

#include "cli/client/selection.h"
#include "cli/output.h"
#include "pgquorum/api/cluster.h"
#include "pgquorum/api/procedure.h"
#include "pgquorum/api/status.h"
#include "pgquorum/base/array.h"
#include "pgquorum/cli/cli.h"
#include "pgquorum/config/config.h"
#include "pgquorum/http/http_client.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/limits.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include <jansson.h>
#include <stdbool.h>
#include <time.h>

enum {
    CLI_ARGS_MAX = 64,
    CLI_TEXT_LEN = 512,
    CLI_FIND_MS = 700,  /* all nodes are asked at once */
    CLI_TOTAL_MS = 800, /* with those that only the first answer named */
    CLI_PATIENT_MS = 4000, /* once more, when nobody has answered in time */
    CLI_CALL_MS = 10000,
    CLI_PORT = 8008,
};

/* ---- arguments (options.c) ---- */

#define REPEATS ". May be repeated" /* ends the help of an option of which every value counts */
#define PASSED_ON "[PSQL_ARGUMENTS]..." /* the usage of a command that takes no options of ours */

struct cli_args { /* texts are borrowed from argv */
    struct {
        const struct cli_option *option;
        const char *value;
    } options[CLI_ARGS_MAX];
    unsigned options_nr;
    const char *texts[CLI_ARGS_MAX]; /* positional */
    unsigned texts_nr;
    char cluster_name[NAME_LEN]; /* texts[0] if cluster_find_members() has supplied it */
};

struct cli {
    struct cli_streams io;
    const char *program;
    const struct cli_verb *verb;
    const struct cli_verb *subcommand; /* NULL if the verb has none. Its name is args.texts[0], unless that is "" */
    struct cli_args args;
    const char *config_file, *nodes; /* -c, -d */
    bool insecure;                   /* -k */
    bool terminal, colours;          /* out is one, and may have them */
    struct config *config;           /* NULL until cli_open() */
    uid_t config_owner;              /* not 0: root has read it with this user's permissions; see config_owner.h */
    struct http_client *http;
    bool nodes_are_own;      /* `nodes` comes from this host's Raft directory, not from the user */
    struct foreign *foreign; /* foreign.h; NULL until a search has ended */
    json_t *result, *errors; /* output.h; add your own fields to `result` */
    FILE *result_out;        /* where the result is printed; NULL: nowhere */
};

extern const struct cli_option cli_global_options[];
/* Behind the last of a list. */
static inline bool cli_option_ends(const struct cli_option *o)
{
    return o->letter == 0 && o->name == NULL;
}
#define EACH_OPTION(list, o) for (const struct cli_option *(o) = (list); (o) != NULL && !cli_option_ends(o); (o)++)
#define EACH_SUBCOMMAND(verb, each) \
    for (const struct cli_verb *(each) = (verb)->subcommands; (each) != NULL && (each)->name != NULL; (each)++)
/* Sort argv into cli->verb, its options and the global ones. 0, or the exit code + 1 (help was
 * printed or the usage is wrong). */
int options_parse(struct cli *cli, int argc, char **argv);
/* By long name, or by letter when it has none ("W"). */
bool cli_flag(const struct cli *cli, const char *name);
const char *cli_text(const struct cli *cli, const char *name); /* last value, NULL not given */
int cli_usage_error(const struct cli *cli, const char *fmt, ...)
    __attribute__((format(printf, 2, 3))); /* returns 2 */

/* ---- common (common.c) ---- */

const char *cli_environ(const struct cli *cli, const char *name);
#define CLI_NODE_FILE "/etc/pgquorum/pgquorum.yml"
bool cli_has_no_cluster(const struct cli *cli); /* nothing names a node */
#define CLI_NO_CLUSTER "this host has no cluster yet. Start one with `sudo pgquorum init`, or add this host to one " \
                       "with `sudo pgquorum join TOKEN`"
/* The configuration file of this host's node, when the verb names none. NULL: the environment holds it. */
const char *cli_node_file(const struct cli *cli);
/* Configuration and HTTP client; 0 or the exit code (the error is printed). */
int cli_open(struct cli *cli);
void cli_close(struct cli *cli);
uint64_t cli_wall_us(const struct cli *cli);
/* "YYYY-MM-DD HH:MM:SS" and digits of the fraction (0: none), local time. */
void cli_timestamp(const struct cli *cli, int digits, char *ret, size_t len);
/* Asks on `out`; not shown while it is typed. Warns of invisible characters. Of the heap, NULL: none came. */
char *cli_ask_secret(const struct cli *cli, const char *question, FILE *out);

/* ---- what the nodes say (find.c) ---- */

struct cluster {
    char name[NAME_LEN]; /* as asked for, else the scope of what was found */
    struct api_cluster api; /* answer of /cluster; one without members when the nodes serve another cluster */
    json_t *state;       /* answer of /state, an object; see with_config_in_use() */
    bool quorum;
    char base[URL_LEN]; /* "http://host:port" of the node that answered, "" when the nodes serve another cluster */
};

/* Ask all nodes at once; answers of another cluster are left out and reported. name NULL: the configuration's scope. 0 or the exit code (printed). */
int cluster_find(struct cli *cli, const char *name, struct cluster *ret);
/* The same for whichever cluster the nodes serve. */
int cluster_find_any(struct cli *cli, struct cluster *ret);
/* The same for [CLUSTER_NAME] [MEMBER_NAMES]..., followed by `trailing` other arguments. Afterwards args.texts[0] is the
 * cluster's name, also if it was left out (member_args.c). */
int cluster_find_members(struct cli *cli, unsigned trailing, struct cluster *ret);
void cluster_close(struct cluster *c);
/* Replaces "config" in an answer of /state, or NULL, by the values that the agents use (dynconf_stored.h). To show or
 * change the stored document, read /config. Returns `state`. */
json_t *with_config_in_use(json_t *state);
/* Closed at the end of their block (scoped.h); start them as {0}. */
#define cluster_auto __attribute__((cleanup(cluster_close))) struct cluster
#define call_auto __attribute__((cleanup(http_call_close))) struct http_call
/* REST addresses of the nodes that -d names, or else the configuration. How many. */
unsigned cluster_addresses(const struct cli *cli, char (*ret)[URL_LEN], unsigned max);
/* REST address of the node of the configuration file; false: it has none. */
bool cluster_own_base(const struct cli *cli, char ret[URL_LEN]);
/* Returns 0, or prints that this host's agent is too old (release.h) and returns 1. */
int own_agent_need_release(const struct cli *cli);
/* On err, when what follows may be old. */
void cluster_say_quorum(const struct cli *cli, const struct cluster *c);
/* Nothing can be written now: 0, or 1 and said. Who writes asks first, and need not wait for a refusal. */
int cluster_need_quorum(const struct cli *cli, const struct cluster *c);
const struct api_member *cluster_member(const struct cluster *c, const char *name); /* NULL none */
const struct api_member *cluster_leader(const struct cluster *c);                   /* NULL none */
const char *cluster_unreachable_site(const struct cluster *c);                      /* NULL none */
bool cluster_paused(const struct cluster *c);
/* A number of the dynamic configuration, or its default. */
int64_t cluster_setting(const struct cluster *c, const char *key);
/* One request to one node; answer in *ret (http_call_close). True when there is an answer. */
bool cli_call(const struct cli *cli, const char *base, const char *method, const char *path,
              const char *body, unsigned timeout_ms, struct http_call *ret);
/* GET what the members agree on, confirmed by a majority, so that it shows every change that was
 * acknowledged before, whoever took it. Without a majority, or when it does not answer in time: what the node knows,
 * and stderr says so. */
bool cluster_read(const struct cli *cli, const struct cluster *c, const char *path, struct http_call *ret);
/* cli_call() to the members, leader first, then to the node that answered, until one takes the
 * request. False: none did, or (ret->sent) what became of it is unknown. `first` may be NULL. */
bool cluster_call(const struct cli *cli, const struct cluster *c, const struct api_member *first,
                  const char *method, const char *path, const char *body, unsigned timeout_ms,
                  struct http_call *ret);
/* The JSON that a node answers with 200, else NULL. */
json_t *cli_get_json(const struct cli *cli, const char *base, const char *path);
json_t *member_get_json(const struct cli *cli, const struct api_member *member, const char *path);
/* A node's answer to /patroni. It is `present` also with the status 503, as while PostgreSQL is down. Close it. */
struct api_status cli_get_status(const struct cli *cli, const char *base, unsigned timeout_ms, struct http_call *call);

/* ---- members given by role and name (members.c) ---- */

/* -r of the verb, default `fallback`. 0 or the exit code. */
int role_get(const struct cli *cli, const char *fallback, const char **ret);
/* Its PostgreSQL is that of --member, or without that option has the role. */
bool member_is_asked_for(const struct cli *cli, const struct api_member *member, const char *role);
/* It is among the names args.texts[1 .. last), or there are none. */
bool member_given(const struct cli *cli, const struct api_member *member, unsigned last);
/* Prints the table, and selects the given members that have the role. 0 or the exit code. */
int members_select(const struct cli *cli, const struct cluster *c, const char *role, unsigned last,
                   struct selection *ret);
/* cluster_find_members() and members_select(), for a verb without further arguments. */
int members_find(struct cli *cli, const char *role, struct cluster *ret_cluster, struct selection *ret);
/* "Are you sure you want to <action> members a, b?" unless --force. 0 or the exit code. */
int members_confirm(const struct cli *cli, const struct selection *members, const char *action);
/* The same for an action that stops their PostgreSQL. It first prints what /explain says that this costs. */
int members_confirm_stop(const struct cli *cli, const struct cluster *c, const struct selection *members,
                         const char *action);
void members_names(const struct selection *members, char *ret, size_t len); /* "a, b" */
/* One request to one member: its status code, 0 when there was no answer. */
int member_call(const struct cli *cli, const struct api_member *member, const char *method, const char *path,
                const char *body, unsigned timeout_ms, char *ret_text, size_t len,
                enum text_code *ret_code); /* ret_code may be NULL */

/* members_verbs.c */
int witnesses_leave(const struct cli *cli, struct selection *members);

/* ---- procedures (procedure_verb.c) ---- */

enum { PROCEDURE_POLL_MS = 100 };
struct progress { /* what has been printed; starts zeroed */
    size_t lines;
    uint64_t at_ms;
};
/* Prints the new lines of a procedure's log and, now and then, what it waits for. */
void progress_show(const struct cli *cli, struct progress *shown, const char *const *log, size_t log_nr,
                   const char *waiting);
enum procedure_outcome { OUTCOME_SUCCEEDED /* or parked */, OUTCOME_STOPPED /* failed or canceled */, OUTCOME_LOST };
/* Shows its progress until it no longer runs. ret_last may be NULL; see procedure_run_for(). */
enum procedure_outcome procedure_follow(const struct cli *cli, const struct cluster *c, uint64_t id,
                                        struct api_procedure *ret_last);
/* Makes a request of a procedure, and follows it until it is parked or has ended. Returns the exit code. */
int procedure_steer(const struct cli *cli, const struct cluster *c, const struct api_procedure *procedure,
                    const char *request);
/* Of a restore or an upgrade. Prints the finding, if there is one. */
bool keeper_is_lost(const struct cli *cli, const struct cluster *c);
/* Reads c->state again, and replaces *newest, which starts zeroed, by the newest procedure of this kind. Without one
 * it is not `present`, or stays as it was. Close it. */
int procedure_refresh(const struct cli *cli, struct cluster *c, const char *kind, struct api_procedure *newest);
/* Waits for a procedure that is in progress, then starts this one and follows it to its end. Returns the exit code.
 * `stopped`: the error if it fails. */
int procedure_run(const struct cli *cli, const struct cluster *c, const char *kind, json_t *arguments,
                  const char *stopped);
/* The same, and the procedure's log becomes a field of the result. */
int procedure_run_with_log(const struct cli *cli, const struct cluster *c, const char *kind, json_t *arguments,
                           const char *stopped);
/* The same. *ret_last is the record at its end, or stays as it is. Close it. */
int procedure_run_for(const struct cli *cli, const struct cluster *c, const char *kind, json_t *arguments,
                      const char *stopped, struct api_procedure *ret_last);
/* Hands a secret to this host's agent (secrets.h), and returns 0 and its ID, or prints the error. */
int cli_secret_add(const struct cli *cli, const char *name, const char *text, const char *witness, char *ret_id);

/* ---- tables (table.c) ---- */

enum format { FORMAT_PRETTY, FORMAT_TOPOLOGY, FORMAT_TSV, FORMAT_JSON, FORMAT_YAML };
struct column {
    const char *title;
    bool right;
    const char *(*colour)(const char *text); /* SGR code of a cell, NULL none; pretty only. NULL: no colours */
};
/* -f of the verb. 0 or the exit code. */
int format_get(const struct cli *cli, enum format *ret);
/* rows: array of arrays; null is an empty cell, which json and yaml leave out. title may be NULL.
 */
void table_print(FILE *out, enum format format, const char *title, const struct column *columns,
                 size_t columns_nr, const json_t *rows);

/* Takes the reference; json or yaml. */
void objects_print(FILE *out, enum format format, json_t *objects);
void table_tsv(FILE *out, const char *delimiter, const struct column *columns, size_t columns_nr, const json_t *rows);

/* -W and -w of the verb: milliseconds between two looks, 0: one is enough. 0 or the exit code (list.c). */
int watch_get(const struct cli *cli, unsigned *ret_ms);
/* Which nodes refuse each other and why, as the answering node knows it (list.c). */
void refusals_print(const struct cluster *c, FILE *out);
/* A line for each site (list.c). */
void sites_print(const struct api_site *sites, size_t sites_nr, FILE *out);
/* The cluster's table as every verb prints it (list.c). */
void cluster_print(const struct cli *cli, const struct cluster *c, enum format format,
                   bool extended);

/* ---- questions (prompt.c): 0, or 1 after "Aborted!" ----
 * For a JSON result nothing is asked: prompt_text() takes the fallback, and prompt_confirm() fails with CLI_UNDECIDED. */

bool prompt_possible(const struct cli *cli); /* a person sees the question, and can answer */
int prompt_refuse(const struct cli *cli);    /* that failure */
int prompt_text(const struct cli *cli, const char *question, const char *fallback, char *ret,
                size_t len);
int prompt_confirm(const struct cli *cli, bool *ret, const char *fmt, ...)
    __attribute__((format(printf, 3, 4)));

/* ---- times (when.c) ---- */

struct when {
    uint64_t us;             /* since 1970 */
    char iso[NAME_LEN];      /* ISO 8601, in the zone that was named */
    char text[CLI_TEXT_LEN]; /* to echo: the time in this host's zone, or a sentence on why it is refused */
    bool zone_assumed;       /* the text names none, so this host's was taken */
};
/* A time as people type it (docs/restore/cluster.md#the-target). */
bool when_parse(const struct cli *cli, const char *text, struct when *ret);
/* Likewise for a bound of a search, where "yesterday" and "today" are exact enough: they mean that day's start. */
bool when_parse_bound(const struct cli *cli, const char *text, struct when *ret);
/* Writes the time as in `text`, but in a zone of PostgreSQL's parameter TimeZone. False if this host lacks that zone. */
bool when_in_zone(const struct when *time, const char *zone, char ret[CLI_TEXT_LEN]);
/* The time of `action` from --scheduled or a question, in ISO 8601; empty for "now". 0 or the exit code. */
int when_ask(const struct cli *cli, const struct cluster *c, const char *action, char *ret, size_t len);

/* ---- unified diff (diff.c) ---- */
void diff_print(FILE *out, const char *before, const char *after);

/* ---- verbs ---- */
int list_verb(struct cli *cli);
int topology_verb(struct cli *cli);
int switchover_verb(struct cli *cli);
int failover_verb(struct cli *cli);
int show_config_verb(struct cli *cli);
int edit_config_verb(struct cli *cli);
/* Lets `change` edit the dynamic configuration, and stores the result as `edit-config --force` does, unless the verb has
 * --dry-run. `change` returns 0 or the exit code. */
typedef int (*config_changer)(const struct cli *cli, const struct cluster *c, json_t *config, void *ctx);
int config_change(struct cli *cli, config_changer change, void *ctx);
int allow_verb(struct cli *cli);
int vip_verb(struct cli *cli);
int history_verb(struct cli *cli);
int explain_verb(struct cli *cli);
int activity_verb(struct cli *cli);
int info_verb(struct cli *cli);
int health_verb(struct cli *cli);
int state_verb(struct cli *cli);
int slots_verb(struct cli *cli);
int version_verb(struct cli *cli);
int dsn_verb(struct cli *cli);
int pgbouncer_verb(struct cli *cli);
int restart_verb(struct cli *cli);
int procedure_verb(struct cli *cli);
int backup_verb(struct cli *cli);
int notify_verb(struct cli *cli);
int certificate_verb(struct cli *cli);
int restore_verb(struct cli *cli);
int upgrade_verb(struct cli *cli);
int rotate_verb(struct cli *cli);
int scrub_verb(struct cli *cli);
int restart_agent_verb(struct cli *cli);
int reboot_verb(struct cli *cli);
int reload_verb(struct cli *cli);
int reinit_verb(struct cli *cli);
int reserve_verb(struct cli *cli);
int flush_verb(struct cli *cli);
int pause_verb(struct cli *cli);
int remove_verb(struct cli *cli);
int leave_verb(struct cli *cli);
/* Says on err what a member that is being removed can still do, and how to prevent it. */
void removal_warn(const struct cli *cli, const struct cluster *c, const char *name);
int recover_verb(struct cli *cli);
int takeover_verb(struct cli *cli);
int raft_verb(struct cli *cli);
int init_verb(struct cli *cli);
int container_verb(struct cli *cli);
int join_verb(struct cli *cli);
int reset_verb(struct cli *cli);
int token_verb(struct cli *cli);
int replace_verb(struct cli *cli);
int readdress_verb(struct cli *cli);
int resume_verb(struct cli *cli);
int doctor_verb(struct cli *cli);
int logs_verb(struct cli *cli);
int query_verb(struct cli *cli);
int psql_verb(struct cli *cli);
int database_verb(struct cli *cli);
int demote_cluster_verb(struct cli *cli);
int promote_cluster_verb(struct cli *cli);
int validate_config_verb(struct cli *cli);
int migrate_verb(struct cli *cli);
int generate_config_verb(struct cli *cli);
int generate_sample_config_verb(struct cli *cli);
int completion_verb(struct cli *cli);
int help_verb(struct cli *cli);
int manual_verb(struct cli *cli);

/* Each command that accepts one disk says this before its question (raft/second_copy.h). */
#define ONE_DISK_NOTICE "Until the first standby is back, new commits are on ONE DISK."

#endif
