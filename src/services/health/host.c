#include "host.h"

#include "agent/postgres/ops/tablespace_check.h"
#include "os/fs.h"
#include "os/procfs.h"
#include "pgquorum/base/file_head.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>

enum {
    EVERY_MS = 2000, /* a primary must notice a full disk before its last WAL segments are used up */
    ROUNDS_PER_CPU_SAMPLE = 3,
    STACK_BYTES = 256 << 10,
    CGROUP_LEVELS = 12,
    SOON_MS = 250,
    INODES_MIN = 100,
    PERIODS_MIN = 10
};
enum phase { HOST_IDLE, HOST_MEASURING, HOST_MEASURED };

/* Static, because a thread that hangs outlives the node. During HOST_MEASURING the rest belongs to the thread. */
static struct {
    _Atomic enum phase phase;
    uint64_t due_ms, rounds;
    char data_dir[PG_PATH_LEN], raft_dir[PG_PATH_LEN]; /* "" none */
    struct {
        uint64_t periods, throttled;
    } cgroups[CGROUP_LEVELS]; /* the agent's own, then its ancestors */
    struct host_facts facts;
} host;

/* ---- disks ---- */

static struct volume volume_of(const char *dir, const char *name)
{
    const uint64_t whole_mb = ~((UINT64_C(1) << 20) - 1); /* or GET /events would report every block */
    char path[2 * PG_PATH_LEN];
    struct statvfs fs;
    struct stat file;

    snprintf(path, sizeof(path), "%s/%s", dir, name);
    if (dir[0] == '\0' || statvfs(path, &fs) != 0 || stat(path, &file) != 0)
        return (struct volume){0};
    if (fs.f_files != 0 && fs.f_favail < INODES_MIN) /* no new file can use the free blocks */
        fs.f_bavail = 0;
    return (struct volume){(uint64_t)fs.f_blocks * fs.f_frsize, (uint64_t)fs.f_bavail * fs.f_frsize & whole_mb,
                           file.st_dev};
}

static double reserve(const struct volume *volume)
{
    return (double)volume->free / (double)(volume_low_bytes(volume->size) + 1);
}

static struct volume fullest_tablespace(void)
{
    struct volume fullest = {0};
    char path[PG_PATH_LEN];
    dir_auto *links = host.data_dir[0] != '\0' ? opendir(path_join(path, host.data_dir, "pg_tblspc")) : NULL;

    for (const char *name = directory_next(links); name != NULL; name = directory_next(links)) {
        struct volume volume = name[0] != '.' ? volume_of(path, name) : (struct volume){0};

        if (volume.size != 0 && (fullest.size == 0 || reserve(&volume) < reserve(&fullest)))
            fullest = volume;
    }
    return fullest;
}

/* ---- the cgroup ---- */

/* The directory of the agent's cgroup with the CPU controller. Returns the length of its mount point, 0 none. */
static size_t cgroup_dir(char ret[PG_PATH_LEN])
{
    static const struct {
        const char *line, *mount;
    } kinds[] = {{":cpu,cpuacct:", "/sys/fs/cgroup/cpu"},
                 {":cpuacct,cpu:", "/sys/fs/cgroup/cpu"},
                 {":cpu:", "/sys/fs/cgroup/cpu"},
                 {"0::", "/sys/fs/cgroup"}};
    char text[4096];

    (void)file_head("/proc/self/cgroup", text, sizeof(text));
    for (size_t i = 0; i < sizeof(kinds) / sizeof(kinds[0]); i++) {
        const char *path = strstr(text, kinds[i].line);

        if (path == NULL)
            continue;
        path += strlen(kinds[i].line);
        snprintf(ret, PG_PATH_LEN, "%s%.*s", kinds[i].mount, (int)strcspn(path, "\n"), path);
        return strlen(kinds[i].mount);
    }
    return 0;
}

/* The share of periods with throttling since the last call. Both versions of cgroups name the counters alike. */
static uint32_t level_throttled(const char *dir, unsigned level)
{
    uint64_t periods_before = host.cgroups[level].periods, throttled_before = host.cgroups[level].throttled;
    char path[PG_PATH_LEN + 16], text[1024];
    uint64_t periods, throttled;

    snprintf(path, sizeof(path), "%s/cpu.stat", dir);
    (void)file_head(path, text, sizeof(text));
    periods = host.cgroups[level].periods = number_after(text, "nr_periods ", 10);
    throttled = host.cgroups[level].throttled = number_after(text, "nr_throttled ", 10);
    if (periods_before == 0 || periods < periods_before + PERIODS_MIN || throttled < throttled_before ||
        throttled - throttled_before > periods - periods_before)
        return 0;
    return (uint32_t)(100 * (throttled - throttled_before) / (periods - periods_before));
}

/* A container may see its own cgroup at the mount point, and none of the directories that its path names. */
static uint32_t worst_throttled(void)
{
    char dir[PG_PATH_LEN];
    size_t mount_len = cgroup_dir(dir);
    uint32_t worst = 0;

    if (mount_len == 0)
        return 0;
    for (unsigned level = 0; level < CGROUP_LEVELS && strlen(dir) >= mount_len; level++) {
        uint32_t percent = level_throttled(dir, level);

        worst = percent > worst ? percent : worst;
        *strrchr(dir, '/') = '\0';
    }
    return worst;
}

/* ---- the thread ---- */

static void *measure(void *unused)
{
    const char *members = getenv("PGQUORUM_MEMBERS"), *members_file = getenv("PGQUORUM_MEMBERS_FILE");
    struct host_facts *facts = &host.facts;

    if (members != NULL && members[0] != '\0')
        snprintf(facts->members, sizeof(facts->members), "%s", members);
    else if (members_file != NULL)
        (void)file_head(members_file, facts->members, sizeof(facts->members));
    if (host.rounds % ROUNDS_PER_CPU_SAMPLE == 0)
        facts->throttled_percent = (facts->throttled_percent + worst_throttled()) / 2; /* one burst weighs little */
    host.rounds++;
    facts->volumes[VOLUME_DATA] = volume_of(host.data_dir, ".");
    facts->volumes[VOLUME_WAL] = volume_of(host.data_dir, "pg_wal");
    facts->volumes[VOLUME_TABLESPACE] = fullest_tablespace();
    facts->volumes[VOLUME_RAFT] = volume_of(host.raft_dir, ".");
    if (host.data_dir[0] != '\0')
        tablespaces_in_use(host.data_dir, &facts->tablespaces);
    host.phase = HOST_MEASURED;
    return unused;
}

const struct host_facts *host_run(const struct config *config, uint64_t now_ms)
{
    const char *data_dir = config->witness ? NULL : config->postgresql.data_dir;
    enum phase phase = host.phase;
    pthread_attr_t attributes;
    pthread_t thread;

    if (phase == HOST_MEASURED) {
        host.phase = HOST_IDLE;
        return &host.facts;
    }
    if (phase == HOST_MEASURING || now_ms < host.due_ms || pthread_attr_init(&attributes) != 0)
        return NULL;
    host.due_ms = now_ms + EVERY_MS;
    snprintf(host.data_dir, sizeof(host.data_dir), "%s", data_dir != NULL ? data_dir : "");
    snprintf(host.raft_dir, sizeof(host.raft_dir), "%s", config->raft.data_dir != NULL ? config->raft.data_dir : "");
    (void)pthread_attr_setdetachstate(&attributes, PTHREAD_CREATE_DETACHED);
    (void)pthread_attr_setstacksize(&attributes, STACK_BYTES);
    host.phase = HOST_MEASURING;
    if (pthread_create(&thread, &attributes, measure, NULL) != 0)
        host.phase = HOST_IDLE;
    pthread_attr_destroy(&attributes);
    return NULL;
}

void host_measure_soon(uint64_t now_ms)
{
    host.due_ms = now_ms + SOON_MS;
}
