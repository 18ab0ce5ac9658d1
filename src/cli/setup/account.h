/* Root must not give the agent's user access to files that this user cannot reach alone. That user owns the
 * configuration file and most directories that `init` and `join` work in, and can put symbolic links there. */
#ifndef PGQUORUM_CLI_SETUP_ACCOUNT_H
#define PGQUORUM_CLI_SETUP_ACCOUNT_H

#include "cli/setup/setup.h"

enum { ACCOUNT_GROUPS_MAX = 1024 };

/* What account_leave restores. */
struct account_scope {
    bool entered;
    gid_t gid, groups[ACCOUNT_GROUPS_MAX];
    int groups_nr;
};

/* Root takes the effective IDs of the agent's user; for others, and in a nested scope, nothing changes. False with
 * errno set. Do not run programs inside the scope. */
bool account_enter(const struct setup *s, struct account_scope *scope);
/* The same for any user. */
bool account_enter_uid(uid_t uid, struct account_scope *scope);
/* account_enter, with a failure recorded: 0 or the exit code. */
int account_require(struct setup *s, struct account_scope *scope);
/* Keeps errno. Harmless after a failed account_enter. */
void account_leave(struct account_scope *scope);
#define account_auto __attribute__((cleanup(account_leave))) struct account_scope /* start it as {0} (scoped.h) */
/* Instead of account_leave: the process stays that user for good, and may run programs. */
void account_keep(struct account_scope *scope);

struct place {
    int fd; /* O_PATH */
    struct account_scope scope;
};

/* Resolves an absolute path. Root follows only its own links; a path with any other link is resolved, and used until
 * place_close, as the agent's user. False with errno set. Call place_close in any case; it keeps errno. */
bool place_open(const struct setup *s, const char *path, struct place *ret);
void place_close(struct place *place);
#define place_auto __attribute__((cleanup(place_close))) struct place /* open it before any return */
/* The owner of the first link in the path that is not root's; 0 if there is none. */
uid_t foreign_link_owner(const char *path);
/* The user as whom root may use a path: that owner, or else the file's. For a missing file, it is the owner of the
 * innermost directory that is not root's. */
uid_t path_owner(const char *path);

#endif
