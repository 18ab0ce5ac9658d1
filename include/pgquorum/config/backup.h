/* The section `backup` of the dynamic configuration, and what follows from it. Pure. */
#ifndef PGQUORUM_BACKUP_H
#define PGQUORUM_BACKUP_H

#include "pgquorum/base/buf.h"
#include "pgquorum/base/limits.h"
#include "pgquorum/config/key_error.h"

#include <jansson.h>

#define BACKUP_DIRECTORY "backup" /* in raft.data_dir */
#define BACKUP_CONFIG "pgbackrest.conf"
#define BACKUP_DOWN "repository-down" /* a marker file: until a check succeeds, a standby does not ask the archive */

#define BACKUP_MARK "archive/%s/pgquorum.mark"   /* in a directory, by the stanza; it holds repository_id */
#define BACKUP_ENDED "true # backups have ended" /* archive_command, until a restart turns archive_mode off */

/* The first pgBackRest that may write or read block-level backups. docs/internals/archive.md has the reasons. */
#define BACKUP_BLOCKS_VERSION "2.55"

/* A member that holds the repository takes one upload of WAL at a time, and refuses others with these words. After a
 * change of the primary, two members upload. */
#define BACKUP_PUSH_BUSY "unable to acquire lock"
enum { BACKUP_PUSH_TRIES = 100, BACKUP_PUSH_PAUSE_MS = 100 };

enum { DAY_S = 86400 };
enum repository_type { REPOSITORY_DIRECTORY, REPOSITORY_S3, REPOSITORY_MEMBER };

struct backup_settings { /* texts are borrowed from the section; "" if not given */
    const char *repository, *repository_id, *stanza, *start_time;
    const char *secret, *cipher_secret, *authority; /* IDs (secrets.h) of the S3 keys, the passphrase and the CA */
    const char *s3_endpoint, *s3_region, *s3_ca_file, *s3_uri_style;
    int64_t keep_s, check_every_s, processes;
    int64_t full_every_s, incremental_every_s, verify_every_s; /* 0 never */
    bool blocks;                                               /* backups are block-level */
    bool give_up_wal;                                          /* see archive_outage.h */
    /* Derived: */
    enum repository_type type;
    bool encrypted;
    char place[NAME_LEN]; /* the bucket or the member */
    const char *path;
    int64_t start_s; /* after midnight, UTC */
};

/* 0; ERR_NOTFOUND if the section names no repository; ERR_INVALID with a message. `errmsg` may be NULL. */
int backup_settings_parse(const json_t *section, struct backup_settings *ret, char *errmsg);
/* Returns the same, and names the key with ERR_INVALID. */
int backup_settings_check(const json_t *section, struct key_error *error);
/* Whether this dynamic configuration has a valid section. */
bool backup_configured(const json_t *config, struct backup_settings *ret);
/* Whether this version of pgBackRest, such as "2.55.1", may use block-level backups. If not, with a message. */
bool backup_blocks_allowed(const char *version, char *errmsg);

/* A shell command for PostgreSQL, which runs pgBackRest with the file in this absolute directory. */
void backup_command(const char *directory, const char *stanza, const char *action, struct buf *out);
bool backup_is_own_command(const char *archive_command); /* BACKUP_ENDED too */
/* The parameters that archiving needs, as a new object. */
json_t *backup_parameters(const struct backup_settings *settings, const char *directory);
/* Of two parsed values of member_status.repository, keeps the newer in *best. Takes `report`; either may be NULL. */
void backup_keep_newer(json_t **best, json_t *report);
struct state_procedures;
/* A proof is a test restore of a backup. Returns the newest one, or the newest that has succeeded; NULL if it is of
 * another repository than `report`. */
const struct state_procedure *backup_proof(const struct state_procedures *all, const struct backup_settings *settings,
                                           const json_t *report, bool succeeded);
/* Likewise the newest proof that has failed, until one succeeds. One that runs or was canceled changes nothing,
 * and a lack of room is no failure. */
const struct state_procedure *backup_failed_proof(const struct state_procedures *all,
                                                  const struct backup_settings *settings, const json_t *report);
/* Likewise the newest proof that has ended, if no member had room for it. */
const struct state_procedure *backup_proof_without_room(const struct state_procedures *all,
                                                        const struct backup_settings *settings, const json_t *report);
/* Explains that to people, with the bytes that a member needs, 0 if unknown. Returns `ret`. */
const char *backup_room_text(uint64_t needed, char ret[REASON_LEN]);
/* How many backups have failed since the last that succeeded, as far as their records are kept. */
unsigned backup_failures(const struct state_procedures *all);

/* The warning for a plan that has to use a doubtful backup (jobs/backup/chain.h). It takes the backup's label. */
#define BACKUP_DOUBTFUL_WARNING \
    "the incremental backup %s may lack rows, without any error; see docs/runbooks/backups.md#a-doubtful-backup"

#endif
