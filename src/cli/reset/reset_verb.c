/* `pgquorum reset` undoes `init` or `join` on this host. It refuses while a cluster still needs the host. Otherwise it
 * asks the operator, stops the agent and PostgreSQL, and moves their files aside. reset.h explains the order. */
#include "reset.h"

#include "cli/internal.h"
#include "cli/setup/account.h"
#include "cli/setup/private.h"
#include "cli/setup/setup.h"
#include "pgdata/files/reserve_files.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"

#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { RESET_REFUSED = 5 };

/* ---- may it be done? ---- */

static int check_standing(struct setup *s, enum standing standing)
{
    const char *scope = s->cli->config->scope;

    switch (standing) {
    case STANDING_NEW:
    case STANDING_REMOVED:
        break;
    case STANDING_LEAVING:
        return setup_fail(s, RESET_REFUSED,
                          "%s is being removed from the cluster %s, but its vote still counts. Nothing was changed. "
                          "Keep its agent running; `pgquorum list` shows what the removal waits for",
                          s->name, scope);
    case STANDING_MEMBER:
    case STANDING_LEADER:
        return setup_fail(s, RESET_REFUSED,
                          "%s is %s of the cluster %s. Nothing was changed. First run %s`pgquorum leave` here, or "
                          "`pgquorum remove %s` on another member",
                          s->name, standing == STANDING_LEADER ? "the leader" : "a member", scope,
                          standing == STANDING_LEADER ? "`pgquorum switchover`, and then " : "", s->name);
    case STANDING_ALONE:
        if (cli_flag(s->cli, "dissolve"))
            break;
        return setup_fail(s, SETUP_UNDECIDED,
                          "%s is the only member of the cluster %s, so a reset ends that cluster and stops its "
                          "database. Nothing was changed. If you want that, repeat the command with --dissolve; the "
                          "data is kept",
                          s->name, scope);
    case STANDING_UNKNOWN:
        if (cli_flag(s->cli, "ignore-cluster"))
            break;
        return setup_fail(s, SETUP_UNDECIDED,
                          "no majority of the cluster %s confirms that %s was removed, so the cluster may need its "
                          "vote or its data. Nothing was changed. Start the other members, or name one with -d "
                          "HOST:PORT. If the cluster is permanently lost, repeat the command with --ignore-cluster",
                          scope, s->name);
    }
    return 0;
}

/* ---- what moves where ---- */

static void add_move(json_t *moves, const char *what, const char *from, const char *to)
{
    json_array_append_new(moves, json_pack("{s:s, s:s, s:s}", "what", what, "from", from, "to", to));
}

/* Prints the plan's moves, and returns them as [{what, from, to}]. */
static json_t *show_moves(const struct setup *s, const json_t *plan, const char *title)
{
    json_t *moves = json_array();
    char target[PATH_MAX];

    reset_config_target(s, plan, target);
    add_move(moves, "configuration", s->file, target);
    EACH_ITEM(json_object_get(plan, "directories"), item) {
        reset_target(plan, item, target);
        add_move(moves, member_text(item, "what"), member_text(item, "from"), target);
    }
    EACH_ITEM(json_object_get(plan, "renames"), item)
        add_move(moves, "file", member_text(item, "from"), member_text(item, "to"));
    setup_say(s, "%s", title);
    EACH_ITEM(moves, item)
        setup_say(s, "  %-15s %s -> %s", member_text(item, "what"), member_text(item, "from"), member_text(item, "to"));
    return moves;
}

static void warn_of_backlog(struct setup *s, const char *raft_dir)
{
    account_auto scope = {0};
    char pattern[2 * PATH_MAX];
    glob_t found = {0};

    snprintf(pattern, sizeof(pattern), "%s/unarchived-*/*", raft_dir);
    if (account_enter(s, &scope) && glob(pattern, GLOB_NOSORT, NULL, &found) == 0)
        setup_warn(s, "%s/unarchived-* holds WAL that the archive lacks; archive it before you delete it", raft_dir);
    globfree(&found);
}

static void report(struct setup *s, const json_t *plan)
{
    char target[PATH_MAX];

    json_object_set_new(s->result, "moved", show_moves(s, plan, "Moved aside; nothing was deleted:"));
    EACH_ITEM(json_object_get(plan, "directories"), directory) {
        const char *from = member_text(directory, "from");

        reset_target(plan, directory, target);
        warn_of_backlog(s, target);
        if (member_flag(directory, "inside")) {
            setup_warn(s,
                       "the files of the %s %s could not leave it, so it is not empty. Before the next `init` or "
                       "`join`, move %s to another disk, or use a new subdirectory such as %s/new",
                       member_text(directory, "what"), from, target, from);
        }
    }
    if (json_given(plan, "standalone") != NULL) {
        setup_say(s, "The database is stopped, in %s. To run it without pgquorum, see docs/move/leaving.md.",
                  member_text(plan, "standalone"));
    }
    if (!member_flag(plan, "adopted"))
        return;
    json_object_set_new(s->result, "data_dir", json_string(s->data_dir));
    setup_say(s,
              "The adopted database stays in %s, with its original configuration files. It is stopped, and does not "
              "start at boot. If its cluster goes on elsewhere, this is an old copy: let no client write to it.",
              s->data_dir);
}

/* ---- doing it ---- */

/* Takes the agent's lock, so that none can start. *ret_fd holds the lock, or is -1 if no agent has ever run. */
static int exclude_agent(struct setup *s, int *ret_fd)
{
    struct flock lock = {.l_type = F_WRLCK, .l_whence = SEEK_SET};
    account_auto scope = {0};
    char path[PATH_MAX];

    snprintf(path, sizeof(path), "%s/lock", s->raft_dir);
    *ret_fd = account_enter(s, &scope) ? open(path, O_RDWR | O_NOFOLLOW | O_NONBLOCK | O_CLOEXEC) : -1;
    if (*ret_fd < 0)
        return errno == ENOENT ? 0 : setup_fail(s, SETUP_FAILED, "cannot open %s: %s", path, strerror(errno));
    if (fcntl(*ret_fd, F_SETLK, &lock) == 0)
        return 0;
    (void)fcntl(*ret_fd, F_GETLK, &lock);
    return setup_fail(s, SETUP_FAILED,
                      "the agent is running (process %d), and pgquorum.service did not start it. Nothing was moved. "
                      "Stop it, keep it from starting again, and repeat the command",
                      (int)lock.l_pid);
}

/* PostgreSQL outlives an agent that was killed, or stopped in maintenance mode. */
static int stop_postgres(struct setup *s)
{
    char program[PATH_MAX];
    const char *const argv[] = {program, "stop", "-D", s->data_dir, "-m", "fast", "-w", "-t", "3000", NULL};

    if (s->witness || postmaster_of(s, s->data_dir) == 0)
        return 0;
    snprintf(program, sizeof(program), "%s%spg_ctl", s->bin_dir, s->bin_dir[0] != '\0' ? "/" : "");
    setup_say(s, "Stopping PostgreSQL.");
    s->changed = true;
    return program_require(s, &(struct setup_command){.argv = argv, .as_account = true, .patient = true});
}

static int write_plan(struct setup *s, const json_t *plan)
{
    text_auto *text = json_dumps(plan, JSON_INDENT(2));
    char journal[PATH_MAX];

    setup_reset_journal(s, journal);
    return write_outcome(s, journal, text != NULL ? file_store(s, journal, text, 0600) : ENOMEM);
}

/* The files that reserve disk space hold no data, so they are not worth moving aside. */
static void delete_reserve(const struct setup *s)
{
    const char *raft_dir = s->cli->config->raft.data_dir;
    struct reserve_status ignored;
    account_auto scope = {0};

    if (s->data_dir[0] == '/' && raft_dir != NULL && account_enter(s, &scope))
        reserve_files_run(s->data_dir, raft_dir, RESERVE_DELETE, 0, &ignored);
}

/* The plan is made again once the node has stopped, because the node may have created files since the first one. */
static int stop_and_move(struct setup *s, json_t **plan)
{
    fd_auto agent_lock = -1;
    int rv;

    rv = setup_lock_directory(s);
    if (rv == 0)
        rv = setup_stop(s);
    if (rv == 0)
        rv = exclude_agent(s, &agent_lock);
    if (rv == 0)
        rv = stop_postgres(s);
    if (rv == 0) {
        json_auto_t *earlier = *plan;

        delete_reserve(s);
        *plan = reset_plan(s, earlier);
        rv = *plan != NULL ? write_plan(s, *plan) : SETUP_FAILED;
    }
    if (rv == 0)
        rv = reset_execute(s, *plan);
    if (rv == 0)
        report(s, *plan);
    return rv;
}

int reset_for_join(struct setup *s)
{
    json_auto_t *plan = reset_plan(s, NULL);
    int rv = plan != NULL ? stop_and_move(s, &plan) : SETUP_FAILED;

    if (rv == 0 && member_flag(plan, "adopted"))
        s->data_dir[0] = '\0';
    return rv;
}

static int confirm(struct setup *s, const json_t *plan)
{
    bool yes = false;

    json_decref(show_moves(s, plan, "This stops the agent and PostgreSQL on this host, and moves aside:"));
    if (!s->interactive) {
        return setup_fail(s, SETUP_UNDECIDED,
                          "there is no terminal to ask on. Nothing was changed. Repeat the command "
                          "with --force");
    }
    if (prompt_confirm(s->cli, &yes, "Reset %s?", s->name) != 0 || !yes)
        return setup_fail(s, SETUP_FAILED, "canceled; nothing was changed");
    return check_standing(s, reset_standing(s)); /* a host may have joined meanwhile */
}

static int begin(struct setup *s)
{
    enum standing standing = reset_standing(s);
    int rv = check_standing(s, standing);
    json_auto_t *plan = rv == 0 ? reset_plan(s, NULL) : NULL;

    if (plan == NULL)
        return rv != 0 ? rv : SETUP_FAILED;
    if (!cli_flag(s->cli, "force"))
        rv = confirm(s, plan);
    if (rv == 0)
        rv = stop_and_move(s, &plan);
    if (rv == 0 && standing == STANDING_UNKNOWN)
        setup_warn(s, "if the cluster still exists, run `pgquorum remove %s` on one of its members", s->name);
    return rv;
}

/* Finishes the written plan in `fd`. The configuration file is gone, so the plan's owner tells us the agent's user. */
static int finish_interrupted(struct setup *s, int fd)
{
    struct stat st;
    uid_t owner = fd >= 0 && fstat(fd, &st) == 0 ? st.st_uid : 0;
    buf_auto text = {0};
    int error = file_drain(fd, &text) ? 0 : errno, rv = 0;
    json_auto_t *plan = json_loads(buf_cstr(&text), 0, NULL);

    if (error != 0)
        rv = setup_fail(s, SETUP_FAILED, "cannot read the plan of the interrupted reset: %s", strerror(error));
    else if (geteuid() == 0 && owner != 0)
        rv = setup_use_account(s, owner);
    snprintf(s->name, sizeof(s->name), "%s", member_text(plan, "name"));
    snprintf(s->address, sizeof(s->address), "%s", member_text(plan, "address"));
    snprintf(s->data_dir, sizeof(s->data_dir), "%s", member_text(plan, "data_dir"));
    if (rv == 0 && s->data_dir[0] != '\0' && postmaster_of(s, s->data_dir) != 0)
        rv = setup_fail(s, SETUP_FAILED, "PostgreSQL is running on %s; stop it and repeat the command", s->data_dir);
    if (rv == 0)
        rv = setup_lock_directory(s);
    if (rv == 0)
        rv = reset_execute(s, plan);
    if (rv == 0)
        report(s, plan);
    return rv;
}

static int run(struct setup *s)
{
    char journal[PATH_MAX];
    int rv;

    if (s->cli->args.texts_nr > 0)
        return setup_fail(s, SETUP_USAGE, "reset takes no argument: it acts on this host. See also `pgquorum remove`");
    json_object_set_new(s->result, "moved", json_array());
    setup_reset_journal(s, journal);
    if (s->resumed) {
        rv = begin(s);
    } else {
        int fd = file_open(s, journal);

        if (fd < 0 && errno == ENOENT) {
            setup_say(s, "%s does not exist, so there is nothing to reset.", s->file);
            return 0;
        }
        rv = finish_interrupted(s, fd);
    }
    if (rv == 0)
        setup_say(s, "This host is reset. Next: `pgquorum join TOKEN`, or `pgquorum init`.");
    return rv;
}

int reset_verb(struct cli *cli)
{
    struct setup s;
    int rv = setup_open(&s, cli, "reset");

    return setup_close(&s, rv == 0 ? run(&s) : rv);
}
