#ifndef PGQUORUM_DYNCONF_H
#define PGQUORUM_DYNCONF_H

#include <jansson.h>
#include <stdbool.h>
#include <stdint.h>

/* The dynamic configuration: the JSON object of the `config` record turned into values in use
 * (spec/configuration.md section 5, decisions.md "Times"). Pure. */

enum sync_mode { SYNC_OFF, SYNC_ON, SYNC_QUORUM };

enum site_mode { SITES_LABELS, SITES_STANDBY, SITES_SYNCHRONOUS }; /* see sites_mode() */
extern const char *const site_mode_names[SITES_SYNCHRONOUS + 1];

enum { FRACTIONAL_TTL_MIN_MS = 500, FRACTIONAL_TTL_MAX_MS = 3600000 };

enum window_reboots { REBOOTS_OFF, REBOOTS_ON, REBOOTS_WITH_OUTAGE };

struct dynconf {
    uint32_t ttl_ms, loop_wait_ms, retry_timeout_ms; /* 3000, 1000, 1000; retry <= ttl */
    uint32_t fractional_ttl_ms; /* 0: none. Only the lease uses it; ttl_ms is the nearest whole second */
    const char *ttl_problem;    /* why ttl is rounded, as before 0.3.0, although it has a fraction; else NULL */
    uint64_t maximum_lag_on_failover;                /* bytes, 1048576 */
    int64_t maximum_lag_on_syncnode;                 /* bytes, -1 off */
    unsigned max_timelines_history;                  /* 0 = all */
    bool check_timeline;
    uint32_t primary_start_timeout_ms; /* 300000 */
    uint32_t primary_stop_timeout_ms;  /* 0 = off */
    uint32_t storage_timeout_ms;       /* ours, 10000 */
    uint32_t promotion_timeout_ms;     /* ours, 10000 */
    uint32_t primary_hang_timeout_ms;  /* ours, 15000; 0 = off */
    uint32_t boot_timeout_ms;          /* ours, 30000; 0 = off */
    uint32_t maximum_replay_on_switchover_ms; /* ours, 10000; 0 = no limit */
    /* Ours: how long each of these faults lasts before it is wrong; 0 = it is not reported. */
    uint32_t alarm_full_after_ms, alarm_blocked_after_ms, alarm_api_after_ms;
    uint32_t alarm_vacuum_after_ms; /* likewise, before it is a risk */
    uint32_t alarm_failing_after_ms; /* likewise, before it is reported */
    bool read_only_intended; /* ours: read-only or closed databases are only a note */
    enum sync_mode sync_mode;    /* quorum; off in a standby cluster, whatever is set */
    bool sync_strict;
    bool sync_strict_named; /* the document sets it; otherwise the rule of second_copy.h applies */
    int sync_node_count; /* 1 */
    bool failsafe_mode;
    bool pause;
    bool use_slots;              /* postgresql.use_slots, true */
    bool crash_handover;         /* ours, true: lossless hand-over after a crash of PostgreSQL
                                    (false: Patroni's plain local restart) */
    bool crash_election;         /* ours: an election if that handover fails (policy/crash_election.c) */
    uint32_t member_slots_ttl_ms; /* 1800000 */
    uint32_t member_slots_vacuum_ttl_ms; /* ours: the limit for a slot that holds vacuum back; 0 none */
    bool session_switchover;        /* ours: a primary that has lost shared memory or files is replaced */
    bool member_slots_protect_disk; /* ours: an unused member slot is given up before the disk is full */
    uint64_t disk_reserve;          /* ours: bytes on each disk, 0 = none */
    unsigned auto_reinit_per_day;   /* ours, 0 = off: base backups that a member may begin by itself */
    uint32_t scrub_every_ms;        /* ours, 0 = never */
    uint64_t scrub_rate;            /* ours: bytes a second, 0 = unlimited */
    bool auto_heal;                 /* ours: a scrub replaces a damaged member's data */
    bool scope_in_application_name; /* ours: a standby leader streams from the remote primary as SCOPE/NAME */
    bool hold_commit_cancel;        /* ours: PostgreSQL is started with the commit module */
    bool warm_standbys;             /* ours: the likely successors keep the primary's blocks in their caches */
    uint64_t warm_rate;             /* ours: bytes a second, 0 = unlimited */
    bool lasting_certificates;      /* ours: the authority and PostgreSQL's certificates (join/validity.h) */
    enum site_mode site_mode;       /* ours */
    bool vote_follows_primary;      /* ours: of two members, only the lock holder votes */
    struct {
        unsigned days;              /* on which it opens: a bit for each, from Sunday; 0 all */
        unsigned start_s, length_s; /* UTC */
    } window;                       /* ours: maintenance_window; zero = none */
    enum window_reboots window_reboots; /* ours: maintenance_reboot */
    bool manages_awaited_slots;   /* manage_synchronized_standby_slots: also without a declared logical slot */
    bool slots_strict;            /* ours: nobody takes over who would lose a declared slot */
    bool slots_automatic;         /* ours: the primary declares lasting logical slots */
    json_t *slots;           /* object or NULL: those that this kind of cluster keeps; the agent adds automatic ones */
    json_t *slots_elsewhere; /* ... and the others, for when it becomes a standby cluster, or ceases to be one */
    json_t *ignore_slots;    /* array or NULL */
    json_t *standby_cluster; /* object or NULL: only when active */
    json_t *postgresql;      /* object, never NULL after parse */
    json_t *document;        /* the whole object */
    json_t *invalid;         /* dynconf_stored.h: {KEY: {"error": text, "instead": text}}, or NULL */
    bool keep_slots;         /* because of such a key, it is unknown which slots are wanted ... */
    bool keep_wal;           /* ... or how WAL is to be archived */
    bool provisional;        /* set by the agent: it may not be the cluster's, so no running server gets it */
};

/* Defaults for a cluster without a configuration. */
int dynconf_init(struct dynconf *d);
/* Parse JSON text. 0 and *ret filled (close it), or ERR_INVALID with "path: expectation" in errmsg;
 * *ret is untouched then. Values below a minimum are raised in use; such remarks are appended to
 * `warnings` (may be NULL), one per line. Unknown keys are kept in `document`. */
struct buf;
int dynconf_parse(const char *text, size_t len, struct dynconf *ret, struct buf *warnings,
                  char *errmsg);
/* Its two halves. The first returns a JSON object, or NULL with a message. */
json_t *dynconf_load(const char *text, size_t len, char *errmsg);
int dynconf_from(json_t *document, struct dynconf *ret, struct buf *warnings, char *errmsg);
/* Returns what dynconf_from() would, with its message. With ERR_INVALID, it also names the key. */
struct key_error;
int dynconf_check(json_t *document, struct key_error *error);
const char *dynconf_warnings_line(struct buf *warnings); /* joins them in place, and returns the text */
void dynconf_close(struct dynconf *d);

/* A document's ttl in milliseconds; 0 unless it is positive and has a fraction. */
int64_t dynconf_given_fraction_ms(const json_t *document);
/* Its ttl has a fraction that cannot be used, and is above a second. Every release accepts that, and rounds it. */
bool dynconf_rounds_ttl(const struct dynconf *d);

/* The length of the lease (S59). `fractions` is the state's fractional_ttl, which changes only with the configuration's
 * version, as rule T2 requires. */
static inline uint32_t dynconf_lease_ms(const struct dynconf *d, bool fractions)
{
    return d->fractional_ttl_ms != 0 && fractions ? d->fractional_ttl_ms : d->ttl_ms;
}

/* What a declared slot may keep of WAL (`keep_max`, 10 GB), and whether it is made anew then (`keep_max_action: drop`). */
void dynconf_slot_budget(const json_t *slot, uint64_t *ret_max, bool *ret_drop);

/* Patroni reads an empty value (0, false, "", []) as a physical slot; releases before 0.3.0 stored it and ignored it.
 * Rewrites each such entry of `after` as {type: physical}, unless `before` (or NULL) has the same entry. A stored one
 * thus stays ignored, and members of every release read the new one alike. True if anything was rewritten. */
bool dynconf_expand_new_slots(const json_t *before, json_t *after);

/* False, with a message, if the configuration `after` has a slot entry that would be ignored and that `before` (or NULL)
 * lacks. Entries that are stored already stay ignored. */
bool dynconf_new_slots_valid(const json_t *before, const json_t *after, char *errmsg);

/* Patroni's merge (rest-api.md 4.4): null removes, object into object recurses, others replace when
 * their text form differs. Changes `target` in place; true when anything changed. */
bool dynconf_merge(json_t *target, const json_t *patch);

/* "16MB", "1min", "0x10", 42 ... to a number in base_unit ("B", "kB", "ms", "s", ...; NULL: plain
 * integer). False when it is no such value (configuration.md section 12). */
bool value_parse_int(const json_t *value, const char *base_unit, int64_t *ret);
bool value_parse_int_text(const char *text, const char *base_unit, int64_t *ret);
bool value_parse_ms(const json_t *value, int64_t *ret); /* seconds unless it has a unit: 0.5, "500ms" */
bool value_parse_bool(const json_t *value, bool *ret);
/* As in Patroni, a tag is true also if it is a number other than the integer 0, or a text that is not empty. */
bool value_is_truthy(const json_t *value);

#endif
