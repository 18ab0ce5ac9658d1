/* Finds out and prints what an edit of the dynamic configuration does to each setting. */
#ifndef PGQUORUM_CONFIG_OUTCOME_H
#define PGQUORUM_CONFIG_OUTCOME_H

#include "cli/internal.h"

struct config_outcome {
    const struct cli *cli;
    const struct cluster *cluster;
    json_t *changes; /* of config_changes(), with "result", "detail" and "members" */
    json_t *notes;   /* lines that concern no single setting, as keys */
    bool invalid;    /* pgquorum itself does not accept the document */
    int rejected;    /* the HTTP status if a member has said so */
    bool asked;      /* a member has given its verdict */
    char rejection[ERRMSG_LEN];
};

/* Before the edit is stored: judges it, with the help of the members' PostgreSQL unless --no-check is given. */
void config_outcome_predict(struct config_outcome *outcome, const struct cli *cli, const struct cluster *cluster,
                            const json_t *before, const json_t *after);
/* After it is stored as `version`: waits until the members have loaded it, and takes the results from them. */
void config_outcome_confirm(struct config_outcome *outcome, uint64_t version);
/* Whether PostgreSQL refuses a setting on any member. */
bool config_outcome_refused(const struct config_outcome *outcome);
/* With `problems_only`, settings that take effect are left out. */
void config_outcome_print(const struct config_outcome *outcome, bool stored, bool problems_only);
/* Puts the same into the JSON result. */
void config_outcome_record(const struct config_outcome *outcome, bool stored);
void config_outcome_close(struct config_outcome *outcome);

#endif
