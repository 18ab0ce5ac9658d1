#ifndef PGQUORUM_CONFIG_KEYS_H
#define PGQUORUM_CONFIG_KEYS_H

#include "pgquorum/config/config.h"

/* The one table of all keys of the local and the dynamic configuration, and what reads the local document by it. */

enum config_type {
    KEY_SECTION, /* a map whose keys are in the table; stored as the raw object when it has a place
                  */
    KEY_TEXT,
    KEY_CHOICE, /* one of `words`, stored as text */
    KEY_ENUM,   /* one of `words`, stored as its index (int) */
    KEY_BOOL,
    KEY_INT,     /* int */
    KEY_SIZE,    /* uint64_t, bytes */
    KEY_SECONDS, /* int */
    KEY_MS,      /* int, milliseconds; a bare number is seconds */
    KEY_ADDRESS, /* host:port; dflt is the port when none is given, 0 = it must be given */
    KEY_LISTEN,  /* host[,host...]:port; dflt as above */
    KEY_TEXTS,   /* list of texts (one text counts as a list) */
    KEY_ADDRESSES,
    KEY_LINES,   /* list of texts */
    KEY_MAP,     /* a map of anything */
    KEY_LIST,    /* a list of anything */
    KEY_OPTIONS, /* a map or a list */
    KEY_SCALAR,  /* text, number or boolean */
    KEY_ANY,
};

enum {
    KEY_RUN = 1 << 0,     /* required by CONFIG_RUN */
    KEY_WITNESS = 1 << 1, /* required by CONFIG_WITNESS */
    KEY_SECRET = 1 << 2,  /* the value appears in no message */
    KEY_LATER = 1 << 3,   /* known, not implemented yet */
    KEY_UNUSED = 1 << 4,  /* of the reference, without meaning here */
    KEY_OPEN = 1 << 5,    /* section that may have other keys, too */
    KEY_DYNAMIC = 1 << 6, /* below `postgresql`: has an effect in the dynamic configuration only */
    KEY_LOCAL = 1 << 7,   /* below `postgresql`: has a place in struct config, not in `settings` */
    KEY_STORE = 1 << 8,   /* section of an external store */
    KEY_TIMING = 1 << 9,  /* one of the six raft timings of the reference */
    /* A boolean or number of the dynamic configuration. `at` is an offset in struct dynconf, which holds seconds as
     * milliseconds (uint32_t). `words` is the key's former name, which counts only if the key itself is absent. */
    KEY_IN_DYNCONF = 1 << 10,
    KEY_OF_ENTRY = 1 << 11, /* in each entry of `slots` or `ignore_slots` (dynconf_entries.h); its words are exact */
    /* Below `postgresql`. A stored value of another type stays in use, since earlier releases have used a part of it. */
    KEY_LENIENT = 1 << 12,
    /* A reload applies every key without one of these two. */
    KEY_RESTART = 1 << 14,   /* a reload keeps the running value, and names the key */
    KEY_NO_RELOAD = 1 << 15, /* a reload that would change it is refused as a whole */
    /* What a new cluster gets that is made from this one's data. Each dynamic key at the top level or directly
     * below `postgresql` has exactly one of these. A deeper key without one goes with its section. */
    KEY_COPIED = 1 << 16,
    KEY_NEVER_COPIED = 1 << 17,
    KEY_NOT_RESTORED = 1 << 18, /* it needs what no backup has, such as a secret or a recovery that goes on */
    KEY_EXCLUSIVE = 1 << 19,    /* two clusters must not share it, so it is copied only if the original is gone */
    KEY_NOT_IN_TRIAL = 1 << 20, /* it acts on what the original uses, so a restore copies it only if that is gone */
};

#define KEY_NOWHERE ((size_t)-1)
#define DCS_PREFIX "bootstrap.dcs." /* of the paths of dynamic keys */
#define SECONDS_MAX (UINT32_MAX / 1000)

struct config_key {
    const char *path;
    enum config_type type;
    unsigned flags;
    size_t at;           /* offset in struct config, or KEY_NOWHERE */
    int64_t dflt;        /* of numbers and booleans; index of an enum */
    int64_t min, max;    /* both 0: unbounded */
    const char *words;   /* choices: "none|optional|required", spellings of one divided by commas;
                            texts: the default */
    const char *example; /* shown when the key is missing */
};

/* Entry of a dotted path, NULL when there is none. Paths below bootstrap.dcs.postgresql are those
 * of the local `postgresql` section. */
const struct config_key *config_key_find(const char *path);
/* The i-th entry, NULL behind the last. */
const struct config_key *config_key_at(size_t i);
/* The known path that an unknown one most likely means, or NULL. Near: a slip of the pen in the
 * same section; elsewhere: the very key in another place, of several the one in the same top-level
 * section. */
const char *config_key_near(const char *path);
const char *config_key_elsewhere(const char *path);

/* Append what the key's value must be ("an integer, 0 to 4096"). */
void config_key_expected(const struct config_key *key, struct buf *out);
/* Is a value (not null) of the key's type and within its bounds? */
bool config_key_valid(const struct config_key *key, const json_t *value);
/* The number, boolean or index of a choice. `ret` gets the default if `value` is NULL, or invalid; only the latter
 * returns false. Not for keys with KEY_IN_DYNCONF, which dynconf.c reads. */
bool config_key_number(const struct config_key *key, const json_t *value, int64_t *ret);
/* Store a valid value when the key has a place. 0 or ERR_NOMEM. */
int config_key_store(const struct config_key *key, json_t *value, struct config *config);
/* Put all defaults in place of zeroes; 0 or ERR_NOMEM. */
int config_key_defaults(struct config *config);
/* Free all that the table placed in config. */
void config_key_free(struct config *config);

/* ---- documents and where their parts come from ---- */

struct config_opener;

struct config_source {
    const struct config_opener *opener; /* NULL: fopen */

    json_t *document; /* object */
    json_t *places;   /* path -> "FILE:LINE:COLUMN" or "environment variable X" */
    char *name;       /* FILE or "environment" */
    bool generated;   /* one file, which `init` or `join` has written */
};

/* Read file, directory or environment as configuration.md section 1 says; errors go to the report.
 */
int config_source_load(const struct config_opener *opener, const char *path, char *const *environ_vars,
                       struct config_source *ret, struct config_report *report);
void config_source_close(struct config_source *source);
/* Put what the files named by KEY_file hold in place of KEY, for every secret key. 0, ERR_INVALID (in the report) or
 * ERR_NOMEM. */
int config_secrets_read(struct config_source *source, struct config_report *report);
/* Place of a path: its own or that of the nearest section above; the source's name at least. */
const char *config_source_place(const struct config_source *source, const char *path);

/* The values of PATRONI_* and then PGQUORUM_* variables, merged into document; places are noted.
 * *ret_used: how many counted. 0, ERR_INVALID (in the report) or ERR_NOMEM. */
int environment_read(char *const *environ_vars, json_t *document, json_t *places,
                     unsigned *ret_used, struct config_report *report);
/* Value of PGQUORUM_<tail>, else PATRONI_<tail>; NULL when neither is set to something. */
const char *environment_get(char *const *environ_vars, const char *tail, const char **ret_prefix);

void config_report_add(struct config_report *report, bool error, const char *place, const char *path, const char *fmt,
                       ...) __attribute__((format(printf, 5, 6)));
#define config_error(report, ...) config_report_add(report, true, __VA_ARGS__)
#define config_warning(report, ...) config_report_add(report, false, __VA_ARGS__)

#endif
