/* Tests for values that pass `postgres -C` and a reload, but fail the next start or session. For the thread pool. */
#ifndef PGQUORUM_CONF_TEST_H
#define PGQUORUM_CONF_TEST_H

#include "pgdata/conf/server_program.h"
#include "pgquorum/base/limits.h"

#define OAUTH_VALIDATORS "oauth_validator_libraries"

struct conf_test_in {
    const struct server_program *program;
    const char *conf;      /* the file to judge */
    bool shared_libraries; /* a change cannot be judged without loading shared_preload_libraries */
    bool tls_changes;      /* a parameter of TLS has changed */
    bool hba_changes;      /* the pg_hba.conf on disk is going to be replaced */
    struct buf *log;       /* scratch space */
};

struct conf_test {
    /* False if there is no verdict. Otherwise sets `ret_error` if the file fails. */
    bool (*run)(const struct conf_test_in *in, char ret_error[REASON_LEN]);
    const char *names[4]; /* the parameters that it judges; none means all */
};

extern const struct conf_test conf_tests[]; /* ends with a NULL `run` */

#endif
