/* Decides when the configuration has to be judged again (conf_judge.h), and keeps and publishes the verdict. */
#ifndef PGQUORUM_CONF_CHECK_H
#define PGQUORUM_CONF_CHECK_H

#include "pgquorum/pgdata/pgconf.h"

#include <stdatomic.h>

struct file_action;
struct files;
struct pg;

struct conf_check {
    uint64_t hash;   /* of the configuration that was judged last, 0 none */
    json_t *refused; /* as in struct conf_judge */
    bool again;      /* other files may have changed since the newest judge began */
    bool candidate;  /* conf_report_check() is judging one */
    /* Counts the operations that must not wait for a test. The thread pool reads it. */
    atomic_uint operations;
};

/* A new judge, which starts with the refusals of pgconf_parameters() in `in`. NULL without memory. */
struct conf_judge *conf_judge_new(const struct pg *pg, const struct pgconf_in *in, const char *suffix);
/* Ends a test that the new operation would have to wait for. */
void conf_check_operation_begins(struct pg *pg);
/* For a configuration that has been judged: sets the refused parameters to their previous values. Otherwise `files`
 * will judge it when they are written. */
void conf_check_plan(struct pg *pg, const struct pgconf_in *in, json_t *parameters, json_t *recovery,
                     struct files *files);
/* Whether "pg_hba" or "pg_ident" is known to be refused, so that `files` must keep its file's last text. */
bool conf_check_keeps(const struct pg *pg, const struct files *files, const char *setting);
/* File actions. In postgresql.conf, what the server would refuse keeps its value. The file of the list `other`, pg_hba
 * or pg_ident, is not written if the server would refuse it. */
int conf_check_write_parameters(struct files *files, const struct file_action *action);
int conf_check_write_access(struct files *files, const struct file_action *action);
/* After `files` are written. Returns true if a new verdict refuses something. */
bool conf_check_written(struct pg *pg, const struct files *files);
/* A refusal may depend on other files, such as certificates: judge again at the next opportunity. */
void conf_check_again(struct pg *pg);
/* Everything that PostgreSQL refuses, in our files or the operator's, as a new object of name: error. */
json_t *conf_check_errors(const struct pg *pg);
/* Whether the running server is known to lack PGCONF_PLUGIN_LIST. */
bool conf_check_lacks_plugin_list(const struct pg *pg);

/* Updates facts.config_refused and facts.refused_setting. */
void conf_check_publish(struct pg *pg);

#endif
