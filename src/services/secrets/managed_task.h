/* Brings the files in SECRETS_DIR up to date: takes the stages of a rotation, and reissues this member's certificate.
 * It runs on the thread pool, and can be repeated after a crash at any point. */
#ifndef PGQUORUM_MANAGED_TASK_H
#define PGQUORUM_MANAGED_TASK_H

#include "os/job.h"
#include "pgquorum/config/managed.h"
#include "pgquorum/join/validity.h"

#define INSTALLED_PEM "installed.pem"
#define MANAGED_SIGNER "signer.crt" /* only the authority that issues */

/* The value of lasting_certificates. */
enum lasting_setting {
    LASTING_UNKNOWN, /* the log may be out of date, so each certificate keeps its kind */
    LASTING_OFF,
    LASTING_ON,
};

struct managed_task {
    struct job job; /* only for its error */
    const char *state_dir;
    bool witness;
    enum lasting_setting lasting;
    int64_t now_s;
    json_t *document, *written, *loaded; /* managed_without_installed(), config->written and ->managed */
    json_t *stages;                      /* part -> {"id", "stage", "secret"} */
    json_t *obsolete;                    /* IDs of secrets to delete */
    json_t *names;                       /* that the certificate must have */
    json_t *delivery;                    /* a witness: the leader's authorities, with "cert" and "key"; NULL none */
    json_t *installed, *pem;             /* of installed_plan() */
    /* Results: */
    bool reload;       /* the files differ from what is loaded */
    bool unfit;        /* a witness needs a new certificate */
    bool foreign;      /* an operator's own authority or certificate is mixed with `init`'s */
    json_t *authority; /* "ca_cert", "accepted" and "ca_key", as far as this member has them; NULL none */
    /* The dates that an unfit witness asks for, since its clock may differ from the leader's. */
    struct validity wanted;
};

void managed_task_run(struct managed_task *m);
void managed_task_close(struct managed_task *m); /* leaves it zeroed */
/* The path of `init`'s authority in a configuration document, at this key or at any for NULL. NULL: it uses none. */
const char *managed_authority_path(const json_t *document, const char *key);
/* {"cert", "key"} for these addresses, a host name and loopback. NULL on failure. */
json_t *managed_issue(const json_t *authority, const json_t *names, const char *host_name, struct validity validity);

#endif
