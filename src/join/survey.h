/* Reads this host's platform and the sizes of its data directory and tablespaces, on the thread pool. A joining host
 * uses them to check that it is compatible and has room. It also reads what that host may lack: the names of the
 * libraries' packages, and the certificate authority of the backups' bucket. */
#ifndef PGQUORUM_JOIN_SURVEY_H
#define PGQUORUM_JOIN_SURVEY_H

#include "pgquorum/base/ports.h"
#include "pgquorum/config/config.h"

#include <limits.h>

struct survey {
    struct work work; /* first */
    bool running;
    void (*done)(void *ctx);
    void *ctx;
    char bin_dir[PATH_MAX], data_dir[PATH_MAX], state_dir[PATH_MAX];
    char s3_ca_file[PATH_MAX]; /* "" none */
    json_t *needs;             /* see needs.h; owned */
    /* Valid unless running. */
    json_t *packages;    /* of library_packages(); owned */
    json_t *s3_ca;       /* the certificates of that file in PEM, or NULL; owned */
    json_t *platform;    /* owned */
    json_t *tablespaces; /* [{"path", "bytes"}], those outside the data directory; owned */
    uint64_t data_bytes;
};

/* Does nothing if one is running. `dynamic` is the dynamic configuration, and `walked` is a result of
 * join_server_config.needs. */
void survey_start(struct survey *survey, const struct port_work *port, const struct config *config,
                  const json_t *dynamic, const json_t *walked);
/* Frees the results. */
void survey_clear(struct survey *survey);

#endif
