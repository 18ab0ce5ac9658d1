/* Plans which files and directories `reset` will move aside, and where; reset.h describes the plan. Nothing is changed
 * here. The configuration file and the links in the data directory belong to the agent's user, so paths are resolved as
 * that user. */

#include "reset.h"

#include "agent/pooler/access.h"
#include "cli/internal.h"
#include "cli/setup/account.h"
#include "cli/setup/init.h"
#include "cli/setup/private.h"
#include "cli/setup/setup.h"
#include "os/fs.h"
#include "pgdata/conf/promotion_block.h"
#include "pgdata/files/debian_clusters.h"
#include "pgdata/files/neighbours.h"
#include "pgquorum/agent/sync.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/kept_files.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/cluster_description.h"
#include "pgquorum/config/config.h"

#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

struct planner {
    struct setup *s;
    json_t *plan, *directories, *renames, *links;
    const char *stamp;
    bool root; /* outside the account's scope */
};

void reset_target(const json_t *plan, const json_t *directory, char ret[PATH_MAX])
{
    snprintf(ret, PATH_MAX, "%s%c" RESET_MARK "%s", member_text(directory, "from"),
             json_is_true(json_object_get(directory, "inside")) ? '/' : '.', member_text(plan, "stamp"));
}

void reset_config_target(const struct setup *s, const json_t *plan, char ret[PATH_MAX])
{
    snprintf(ret, PATH_MAX, "%s/" RESET_MARK "%s", s->directory, member_text(plan, "stamp"));
}

bool reset_takes(const json_t *directory, const char *name)
{
    return strcmp(name, ".") != 0 && strcmp(name, "..") != 0 && strcmp(name, "lost+found") != 0 &&
           !starts_with(name, RESET_MARK) && starts_with(name, member_text(directory, "prefix"));
}

bool reset_is_password_file(const struct setup *s, const char *path)
{
    return starts_with(path, s->directory) &&
           fnmatch("/database-*.password*", path + strlen(s->directory), FNM_PATHNAME) == 0;
}

/* ---- paths ---- */

static const char *path_in(const char *directory, const char *name, char ret[PATH_MAX])
{
    snprintf(ret, PATH_MAX, "%.*s/%.*s", PATH_MAX / 2, directory, PATH_MAX / 4, name);
    return ret;
}

static bool exists(const char *path)
{
    struct stat st;

    return lstat(path, &st) == 0;
}

/* ---- directories ---- */

static int inspect_entries(struct planner *p, const json_t *directory, bool *ret_any)
{
    const char *from = member_text(directory, "from");
    dir_auto *listing = opendir(from);
    char path[PATH_MAX];

    if (listing == NULL)
        return setup_fail(p->s, SETUP_FAILED, "cannot read %s: %s. Nothing was changed", from, strerror(errno));
    for (const char *name = directory_next(listing); name != NULL; name = directory_next(listing)) {
        if (!reset_takes(directory, name))
            continue;
        *ret_any = true;
        if (is_mount_point(path_in(from, name, path))) {
            return setup_fail(p->s, SETUP_FAILED,
                              "%s is a mount point, which cannot be moved. Nothing was changed. Stop the agent, "
                              "unmount it and repeat the command",
                              path);
        }
    }
    return 0;
}

static int add_directory(struct planner *p, const char *what, const char *path, const char *prefix)
{
    char real[PATH_MAX], above[PATH_MAX];
    json_auto_t *directory = NULL;
    bool any = false, inside;
    struct stat st;
    int rv;

    if (path[0] != '/')
        return setup_fail(p->s, SETUP_FAILED, "%s must give the %s as an absolute path", p->s->file, what);
    if (realpath(path, real) == NULL || stat(real, &st) != 0) {
        return errno == ENOENT ? 0
                               : setup_fail(p->s, SETUP_FAILED,
                                            "the user %s cannot reach the %s %s: %s. Nothing "
                                            "was changed",
                                            p->s->user, what, path, strerror(errno));
    }
    if (st.st_uid != p->s->uid) {
        return setup_fail(p->s, SETUP_FAILED,
                          "the %s %s does not belong to %s. Nothing was changed; correct its owner, or the link that "
                          "leads there",
                          what, real, p->s->user);
    }
    inside = is_mount_point(real) || (!p->root && access(path_in(real, "..", above), W_OK) != 0);
    directory = json_pack("{s:s, s:s, s:b, s:s}", "what", what, "from", real, "inside", inside, "prefix", prefix);
    if (directory == NULL)
        return setup_fail(p->s, SETUP_FAILED, "the path of the %s %s is not UTF-8", what, real);
    rv = inspect_entries(p, directory, &any);
    if (any)
        json_array_append(p->directories, directory);
    return rv;
}

/* `name` is relative to the data directory. */
static int add_link(struct planner *p, const char *what, const char *name, const char *prefix)
{
    char path[PATH_MAX], real[PATH_MAX];
    struct stat st;

    if (lstat(path_in(p->s->data_dir, name, path), &st) != 0 || !S_ISLNK(st.st_mode))
        return 0;
    if (realpath(path, real) != NULL)
        json_array_append_new(p->links, json_pack("{s:s, s:s}", "path", name, "target", real));
    return add_directory(p, what, path, prefix);
}

/* Servers of other major versions may use the same tablespace directory. */
static int add_tablespaces(struct planner *p)
{
    char path[PATH_MAX], prefix[32];
    dir_auto *listing = opendir(path_in(p->s->data_dir, "pg_tblspc", path));
    buf_auto version = {0};
    int rv = 0;

    (void)file_load_as_account(p->s, path_in(p->s->data_dir, "PG_VERSION", path), &version);
    snprintf(prefix, sizeof(prefix), "PG_%lu_", strtoul(buf_cstr(&version), NULL, 10));
    for (const char *name = directory_next(listing); rv == 0 && name != NULL; name = directory_next(listing))
        rv = add_link(p, "tablespace", path_in("pg_tblspc", name, path), prefix);
    return rv;
}

/* The outermost planned directory whose entries include `path`, or that is `path`; NULL if there is none. */
static const json_t *container_of(const struct planner *p, const char *path)
{
    const json_t *found = NULL;

    EACH_ITEM(p->directories, directory) {
        const char *from = member_text(directory, "from");

        if (path_is_within(path, from) &&
            (path[strlen(from)] == '\0' || reset_takes(directory, path + strlen(from) + 1)) &&
            (found == NULL || strlen(from) < strlen(member_text(found, "from"))))
            found = directory;
    }
    return found;
}

static json_t *path_afterwards(const struct planner *p, const char *real)
{
    const json_t *directory = container_of(p, real);
    char target[PATH_MAX];

    if (directory == NULL)
        return json_string(real);
    reset_target(p->plan, directory, target);
    return json_sprintf("%s%s", target, real + strlen(member_text(directory, "from")));
}

/* A directory inside another moves with it. The moved data must not point at directories that the next node uses. */
static int settle_paths(struct planner *p)
{
    char real[PATH_MAX], path[PATH_MAX];

    for (size_t i = json_array_size(p->directories); i-- > 0;) {
        const json_t *directory = json_array_get(p->directories, i);

        if (container_of(p, member_text(directory, "from")) != directory)
            json_array_remove(p->directories, i);
    }
    if (realpath(p->s->directory, real) != NULL && container_of(p, real) != NULL) {
        return setup_fail(p->s, SETUP_FAILED,
                          "%s is inside the %s. Nothing was changed; move the file elsewhere and name it with -c",
                          p->s->file, member_text(container_of(p, real), "what"));
    }
    if (realpath(p->s->data_dir, real) == NULL)
        json_array_clear(p->links);
    else if (cli_flag(p->s->cli, "dissolve") && container_of(p, real) != NULL)
        json_object_set_new(p->plan, "standalone", path_afterwards(p, real));
    EACH_ITEM(p->links, link) {
        json_object_set_new(link, "path", path_afterwards(p, path_in(real, member_text(link, "path"), path)));
        json_object_set_new(link, "target", path_afterwards(p, member_text(link, "target")));
    }
    return 0;
}

/* ---- single files ---- */

static void add_aside(struct planner *p, const char *path)
{
    if (exists(path)) {
        json_array_append_new(p->renames, json_pack("{s:s, s:o}", "from", path, "to",
                                                    json_sprintf("%s." RESET_MARK "%s", path, p->stamp)));
    }
}

static void add_matching(struct planner *p, const char *directory, const char *prefix, const char *word)
{
    dir_auto *listing = opendir(directory);
    char path[PATH_MAX];

    for (const char *name = directory_next(listing); name != NULL; name = directory_next(listing)) {
        if (starts_with(name, prefix) && strstr(name, word) != NULL && strstr(name, "." RESET_MARK) == NULL)
            add_aside(p, path_in(directory, name, path));
    }
}

/* PgBouncer's generated files must move: they hold the superuser's password, and would let it serve the cluster with
 * outdated rules and routes. */
static void add_pooler_files(struct planner *p, const char *include_file)
{
    static const char *const names[] = {ACCESS_USERS, ACCESS_RULES, PGBOUNCER_SETTINGS_FILE};
    int directory = (int)(strrchr(include_file, '/') - include_file);
    char path[PATH_MAX];

    add_aside(p, include_file);
    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++) {
        snprintf(path, sizeof(path), "%.*s/%s", directory, include_file, names[i]);
        add_aside(p, path);
    }
}

static void add_neighbour(void *planner, const struct neighbour *row, const char *path)
{
    if (row->moved_by_reset && strstr(strrchr(path, '/'), "." RESET_MARK) == NULL)
        add_aside(planner, path);
}

/* If the data directory is a link, some neighbours are beside the link and some beside its target. */
static void add_neighbours(struct planner *p)
{
    char real[PG_PATH_LEN];
    struct stat st;

    real_path(p->s->data_dir, real);
    neighbours_visit(real, add_neighbour, p);
    if (lstat(p->s->data_dir, &st) == 0 && S_ISLNK(st.st_mode) && strcmp(real, p->s->data_dir) != 0)
        neighbours_visit(p->s->data_dir, add_neighbour, p);
}

static void add_original(struct planner *p, const char *original, const char *generated)
{
    if (!exists(original))
        return;
    add_aside(p, generated);
    json_array_append_new(p->renames, json_pack("{s:s, s:s}", "from", original, "to", generated));
}

static const char *config_directory(const struct setup *s)
{
    const char *configured = s->cli->config->postgresql.config_dir;

    return configured != NULL && !debian_config_moved(configured, s->data_dir) ? configured : s->data_dir;
}

static const char *config_file(const struct setup *s, const char *ending, char ret[PATH_MAX])
{
    const char *base = s->cli->config->postgresql.config_base_name;

    snprintf(ret, PATH_MAX, "%s/%s%s", config_directory(s), base != NULL ? base : "postgresql", ending);
    return ret;
}

/* The agent may have set synchronous_standby_names to SYNC_BLOCK, so that commits wait if someone else promotes this
 * standby. After a reset the owner must be able to promote it, so the line that includes the block is to be commented
 * out (S111). 0.5.0 wrote the setting itself there. */
static void add_block(struct planner *p)
{
    char path[PATH_MAX];

    config_file(p->s, ".conf", path);
    json_object_set_new(p->plan, "lines",
                        json_pack("[{s:s, s:s}, {s:s, s:s}]", "path", path, "line", BLOCK_LINE, "path", path, "line",
                                  "synchronous_standby_names = '" SYNC_BLOCK "'\n"));
}

/* Plans to give an adopted server its original configuration files back (see setup/adopt.c). */
static void add_originals(struct planner *p)
{
    static const char *const rules[] = {"pg_hba.conf", "pg_ident.conf"};
    const char *directory = config_directory(p->s);
    char original[PATH_MAX], later[PATH_MAX], generated[PATH_MAX];

    add_original(p, config_file(p->s, ".base.conf", original), config_file(p->s, ".conf", generated));
    for (size_t i = 0; i < sizeof(rules) / sizeof(rules[0]); i++) {
        snprintf(original, sizeof(original), "%s/%s" BACKUP_SUFFIX, directory, rules[i]);
        for (unsigned n = 2;; n++) { /* the latest adoption has the highest number */
            snprintf(later, sizeof(later), "%s/%s" BACKUP_SUFFIX ".%u", directory, rules[i], n);
            if (!exists(later))
                break;
            memcpy(original, later, sizeof(original));
        }
        add_original(p, original, path_in(directory, rules[i], generated));
    }
    add_aside(p, path_in(directory, BLOCK_POINTER_FILE, generated));
    add_aside(p, path_in(p->s->data_dir, KEPT_MEMBERS_FILE, generated));
    add_aside(p, path_in(p->s->data_dir, KEPT_PROVENANCE_FILE, generated));
    add_aside(p, path_in(p->s->data_dir, KEPT_STARTS_FILE, generated));
    add_aside(p, path_in(p->s->data_dir, KEPT_INHERITANCE_FILE, generated));
    add_aside(p, path_in(p->s->data_dir, KEPT_CONFIG_FILE, generated));
}

/* A rename that fails later would leave the database stopped and the reset half done. */
static int check_renames(struct planner *p)
{
    char copy[PATH_MAX];

    EACH_ITEM(p->renames, item) {
        const char *from = member_text(item, "from");

        snprintf(copy, sizeof(copy), "%s", from);
        if (!reset_is_password_file(p->s, from) && faccessat(AT_FDCWD, dirname(copy), W_OK, AT_EACCESS) != 0) {
            return setup_fail(p->s, SETUP_FAILED,
                              "the user %s cannot rename %s: %s. Nothing was changed; let that user write to its "
                              "directory, and repeat the command",
                              p->s->user, from, strerror(errno));
        }
    }
    return 0;
}

/* ---- the plan ---- */

static int add_paths(struct planner *p, bool adopted)
{
    struct setup *s = p->s;
    int rv = add_directory(p, "Raft directory", s->raft_dir, "");

    if (s->cli->config->pgbouncer.manage_access)
        add_pooler_files(p, s->cli->config->pgbouncer.include_file);
    if (!s->witness)
        add_block(p);
    if (rv == 0 && adopted)
        add_originals(p);
    if (rv == 0 && !s->witness && !adopted) {
        rv = add_directory(p, "data directory", s->data_dir, "");
        if (rv == 0)
            rv = add_link(p, "WAL directory", "pg_wal", "");
        if (rv == 0)
            rv = add_tablespaces(p);
        if (rv != 0)
            return rv;
        add_neighbours(p);
        add_matching(p, s->directory, "database-", ".password"); /* the next `init --database` would replace it */
    }
    return rv == 0 ? settle_paths(p) : rv;
}

static bool uses_certificates(const struct setup *s)
{
    text_auto *text = json_dumps(json_object_get(s->cli->config->document, "postgresql"), 0);
    bool uses = text != NULL && (strstr(text, "/" SERVER_CERT) != NULL || strstr(text, "/" CLUSTER_CA_CERT) != NULL);

    return uses || cluster_issued_api_certificate(s->cli->config);
}

/* Two resets within a second get different names. */
static void choose_stamp(const struct setup *s, json_t *plan)
{
    time_t now = (time_t)(cli_wall_us(s->cli) / 1000000);
    char stamp[32], target[PATH_MAX];
    struct tm tm;

    do {
        strftime(stamp, sizeof(stamp), "%Y%m%d-%H%M%S", localtime_r(&now, &tm));
        json_object_set_new(plan, "stamp", json_string(stamp));
        reset_config_target(s, plan, target);
        now++;
    } while (exists(target));
}

static bool was_adopted(const struct setup *s)
{
    char path[PATH_MAX];

    return s->founder && !s->witness && json_object_get(s->cli->config->bootstrap, "initdb") == NULL &&
           !exists(path_in(s->raft_dir, FROM_BACKUP_FILE, path));
}

json_t *reset_plan(struct setup *s, const json_t *earlier)
{
    bool adopted = was_adopted(s);
    json_auto_t *plan = json_pack("{s:s, s:s, s:s, s:b, s:b, s:[], s:[], s:[]}", "name", s->name, "address", s->address,
                                  "data_dir", s->data_dir, "adopted", adopted, "certificates", uses_certificates(s),
                                  "directories", "renames", "links");
    struct planner p = {.s = s, .plan = plan, .root = geteuid() == 0};
    account_auto scope = {0};
    int rv;

    if (p.plan == NULL) {
        (void)setup_fail(s, SETUP_FAILED, "a name or path in %s is too long", s->file);
        return NULL;
    }
    if (earlier != NULL)
        json_object_set(p.plan, "stamp", json_object_get(earlier, "stamp"));
    else
        choose_stamp(s, p.plan);
    p.stamp = member_text(p.plan, "stamp");
    p.directories = json_object_get(p.plan, "directories");
    p.renames = json_object_get(p.plan, "renames");
    p.links = json_object_get(p.plan, "links");
    rv = account_require(s, &scope);
    if (rv == 0)
        rv = add_paths(&p, adopted);
    if (rv == 0)
        rv = check_renames(&p);
    return rv == 0 ? json_incref(plan) : NULL;
}
