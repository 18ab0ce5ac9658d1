/* Finds passwords in a configuration that are easy to guess, because they are short or were copied from a manual. */
#include "validate.h"

#include "pgquorum/base/array.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>

/* raft.password is a pre-shared key, which anyone who can reach the port may try to guess offline. */
enum { PASSWORD_MIN = 8, RAFT_PASSWORD_MIN = 16 };

/* Whether the secret comes from the samples and manuals of pgquorum or Patroni, or is a common first choice. */
bool is_sample(const char *secret)
{
    static const char *const prefixes[] = {"change-me", "changeme", "change_me", "#FIXME", "a-long-random-"};
    static const char *const words[] = {"zalando",  "patroni",  "rep-pass",   "rewind_password",
                                        "password", "postgres", "replicator", "secretpassword"};

    return ANY_OF(prefixes, LENGTH_OF(prefixes), prefix, strncasecmp(secret, *prefix, strlen(*prefix)) == 0) ||
           ANY_OF(words, LENGTH_OF(words), word, strcasecmp(secret, *word) == 0);
}

void weak_secrets(const struct config *config, void (*report)(void *ctx, const char *text), void *ctx)
{
    const struct config_postgresql *pg = &config->postgresql;
    /* Without a role of its own, `rewind` is a copy of `superuser`. */
    bool own_rewind = pg->rewind.username != NULL &&
                      (pg->superuser.username == NULL || strcmp(pg->rewind.username, pg->superuser.username) != 0);
    const struct {
        const char *key, *value;
        size_t min;
    } secrets[] = {
        {"raft.password", config->raft.password, RAFT_PASSWORD_MIN},
        {"restapi.authentication.password", config->restapi.password, PASSWORD_MIN},
        {"postgresql.authentication.superuser.password", pg->superuser.password, PASSWORD_MIN},
        {"postgresql.authentication.replication.password", pg->replication.password, PASSWORD_MIN},
        {"postgresql.authentication.rewind.password", own_rewind ? pg->rewind.password : NULL, PASSWORD_MIN},
    };
    char text[CLI_TEXT_LEN];

    for (size_t i = 0; i < LENGTH_OF(secrets); i++) {
        const char *value = secrets[i].value;

        if (value == NULL || value[0] == '\0')
            continue;
        if (is_sample(value))
            snprintf(text, sizeof(text), "%s is a sample value that anyone can look up", secrets[i].key);
        else if (strlen(value) < secrets[i].min)
            snprintf(text, sizeof(text), "%s is shorter than %zu characters", secrets[i].key, secrets[i].min);
        else
            continue;
        report(ctx, text);
    }
}
