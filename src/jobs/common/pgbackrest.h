/* pgBackRest's configuration, commands and answers. Blocking. A function that fails leaves a message in `errmsg`. */
#ifndef PGQUORUM_BACKUP_PGBACKREST_H
#define PGQUORUM_BACKUP_PGBACKREST_H

#include "os/fs.h"
#include "pace.h"
#include "pgquorum/config/backup.h"

#define PGBACKREST_PEER "pgbackrest"  /* the common name in every member's certificate */
#define PGBACKREST_CERTIFICATE ".pem" /* behind the authority's ID: the key, the certificate and the authority's */

enum {
    PGBACKREST_OTHER_DATABASE = 28, /* status of stanza-create */
    PGBACKREST_LATER_LABEL = 106
}; /* of backup */

#define PGBACKREST_WRONG_PASSPHRASE "the repository's passphrase is wrong or missing, or its info file is damaged"
#define PGBACKREST_HTTP_ERROR "HTTP request failed with " /* in a message, if an S3 server has answered */
#define PGBACKREST_NOT_ARCHIVED "was not archived before" /* in a message, if a wait for the archive has failed */

/* The port of a member's TLS server. */
int pgbackrest_port(int raft_port);

struct pgbackrest { /* starts zeroed */
    char config[PG_PATH_LEN], stanza[NAME_LEN];
    /* Optional: */
    const json_t *login;                           /* for commands that connect, by libpq's keywords */
    bool (*prepare)(const void *ctx);              /* runs in the new process, as in struct program */
    void (*progress)(void *ctx, const char *text); /* pace_text(), for each file of a backup or a restore */
    void *ctx;
    /* pgbackrest_info() takes the database of the backup with this label, else of the last one that ends by this Unix
     * time. It may be from before a major upgrade. */
    const char *label;
    uint64_t until_s;
    int code; /* exit status of the last command; -1: it did not run, or was killed */
    char errmsg[ERRMSG_LEN];
    bool wrong_passphrase; /* that error is a repository that cannot be decrypted */
};

struct pgbackrest_site {
    const struct backup_settings *settings;
    const char *directory; /* exists; gets the file, and pgBackRest's locks */
    const char *file;      /* NULL: BACKUP_CONFIG */
    const char *data_dir;  /* NULL or "" none */
    const json_t *secret;  /* {"s3_key", "s3_secret", "cipher"}, as far as the settings need them */
    /* Servers with TLS, each {"host", "port"}; NULL none. */
    const json_t *own, *holder; /* this member's, and that of another member with the repository */
    json_t *hosts;              /* an array, of other members' PostgreSQL, each with its "path" */
    const char *peer_file;      /* the configuration that they are to use */
};

/* The region for which requests to the bucket are signed. */
const char *s3_region(const struct backup_settings *s);
/* Appends the code and the message of an S3 server's error document, each after a colon. */
void s3_append_reason(struct buf *out, const char *xml);

/* Writes the configuration file. No other file counts, and no variable of our environment. */
bool pgbackrest_configure(struct pgbackrest *b, const struct pgbackrest_site *site);
/* `arguments` are a command and its options, ended by NULL. Each line that it prints is progress. */
bool pgbackrest_run(struct pgbackrest *b, const char *const *arguments, struct buf *output);
/* Archives a WAL file, and waits for its turn as archive_command does. */
bool pgbackrest_push(struct pgbackrest *b, const char *path);
/* The programs that this process starts from now on connect with this login, which has libpq's keywords. */
void login_export(const json_t *login);
/* Returns pgBackRest's version, as 24500 for 2.45 and 25501 for 2.55.1. 0 if it is missing, or too old for this
 * PostgreSQL (0: any). */
unsigned pgbackrest_version(struct pgbackrest *b, unsigned major);
/* Writes such a version as pgBackRest does, "2.45" or "2.55.1". Returns `ret`. */
const char *pgbackrest_version_text(unsigned version, char ret[NAME_LEN]);
/* Whether this host's pgBackRest may write and read block-level backups. */
bool pgbackrest_knows_blocks(struct pgbackrest *b);
/* A new object, or NULL: {"system_id" (text), "major", "wal_min", "wal_max", "backups"} of the stanza's current
 * database. The backups are backup_rows, oldest first. It has "blocks" if the newest of them has.
 * "id" is the database's number in the stanza, and "former" counts the backups of the others. */
json_t *pgbackrest_info(struct pgbackrest *b);
/* Whether pgbackrest_info() succeeds. The error message of an earlier command stays. */
bool pgbackrest_can_read(const struct pgbackrest *b);
/* The text of a backup's manifest. Close *ret in any case. */
bool pgbackrest_manifest(struct pgbackrest *b, const char *label, struct buf *ret);

#endif
