#include "pgquorum/agent/guard.h"

#include "agent/fencing/guard_page.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include <cmocka.h>

/* Real processes: the test is the reaper of everything it starts, agents and guards are forks of
 * it, and the fake postmaster is a fork whose cwd is the fake data directory and whose executable
 * is this test. */

enum { CHILDREN_NR = 3, WAIT_MS = 60000 };

struct board { /* shared by all processes of one test */
    _Atomic int guard_pid;
    _Atomic int stage;
    _Atomic int order; /* from the test to the agent */
    _Atomic int err;
    _Atomic bool adopted;
    _Atomic int children[CHILDREN_NR];
    _Atomic int children_nr;
    struct guard_facts facts;
};

struct fixture {
    char dir[256];
    char data_dir[512], raft_dir[512];
    char exe[GUARD_PATH_LEN];
    struct board *board;
    int postmaster;
    uint64_t postmaster_start;
};

static void nap(void)
{
    struct timespec pause = {.tv_nsec = 3000000};

    nanosleep(&pause, NULL);
}

#define WAIT_FOR(condition)                                                                        \
    do {                                                                                           \
        uint64_t give_up_ms = guard_now_ms() + WAIT_MS;                                            \
        while (!(condition) && guard_now_ms() < give_up_ms)                                        \
            nap();                                                                                 \
        assert_true(condition);                                                                    \
    } while (0)

static bool gone(int pid) /* dead, and reaped if it was left to us */
{
    (void)waitpid(pid, NULL, WNOHANG);
    return kill(pid, 0) != 0 && errno == ESRCH;
}

static uint64_t start_ticks(int pid)
{
    char path[64], text[1024];
    unsigned long long ticks = 0;
    FILE *file;
    size_t n;

    snprintf(path, sizeof(path), "/proc/%d/stat", pid);
    file = fopen(path, "r");
    assert_non_null(file);
    n = fread(text, 1, sizeof(text) - 1, file);
    fclose(file);
    text[n] = '\0';
    assert_int_equal(sscanf(strrchr(text, ')'),
                            ") %*c %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s %*s "
                            "%*s %*s %llu",
                            &ticks),
                     1);
    return ticks;
}

/* ---- the fake postmaster ---- */

static void ignore_all(void)
{
    signal(SIGTERM, SIG_IGN);
    signal(SIGQUIT, SIG_IGN);
    signal(SIGINT, SIG_IGN);
    signal(SIGHUP, SIG_IGN);
}

static _Noreturn void postmaster_run(const struct fixture *f)
{
    ignore_all();
    if (chdir(f->data_dir) != 0)
        _exit(1);
    for (int i = 0; i < CHILDREN_NR; i++) {
        int pid = fork();

        if (pid == 0) {
            /* One child that only its parent gives away. */
            if (i == CHILDREN_NR - 1 && chdir("/") != 0)
                _exit(1);
            f->board->children[i] = getpid();
            f->board->children_nr++;
            for (;;)
                pause();
        }
    }
    for (;;)
        pause();
}

static void postmaster_start(struct fixture *f)
{
    f->board->children_nr = 0;
    f->postmaster = fork();
    assert_true(f->postmaster >= 0);
    if (f->postmaster == 0)
        postmaster_run(f);
    WAIT_FOR(f->board->children_nr == CHILDREN_NR);
    f->postmaster_start = start_ticks(f->postmaster);
}

static bool tree_gone(const struct fixture *f)
{
    bool all = gone(f->postmaster);

    for (int i = 0; i < CHILDREN_NR; i++)
        all = gone(f->board->children[i]) && all;
    return all;
}

static bool tree_whole(const struct fixture *f)
{
    bool all = !gone(f->postmaster);

    for (int i = 0; i < CHILDREN_NR; i++)
        all = all && !gone(f->board->children[i]);
    return all;
}

static void tree_remove(const struct fixture *f)
{
    kill(f->postmaster, SIGKILL);
    for (int i = 0; i < CHILDREN_NR; i++)
        kill(f->board->children[i], SIGKILL);
    WAIT_FOR(tree_gone(f));
}

/* ---- the agent: a fork that does what `body` says and then waits for orders ---- */

enum { ORDER_NONE, ORDER_FACTS, ORDER_END, ORDER_DISARM_END };

typedef void (*agent_body)(struct fixture *f, struct guard *g);

static _Noreturn void agent_main(struct fixture *f, agent_body body, const uint8_t *build_id,
                                 bool attach)
{
    char errmsg[ERRMSG_LEN] = "";
    struct guard *g = NULL;
    bool adopted = false;
    int rv;

    rv = build_id != NULL ? guard_fork_build(&g, build_id, errmsg) : guard_fork(&g, errmsg);
    if (rv == 0 && attach)
        rv = guard_attach(g, f->raft_dir, &adopted, errmsg);
    f->board->err = rv;
    f->board->adopted = adopted;
    if (rv == 0) {
        f->board->guard_pid = guard_pid(g);
        if (body != NULL)
            body(f, g);
        guard_facts(g, &f->board->facts);
    }
    f->board->stage = 1;
    for (;;) {
        int order = f->board->order;

        switch (order) {
        case ORDER_FACTS:
            guard_facts(g, &f->board->facts);
            f->board->order = ORDER_NONE;
            break;
        case ORDER_DISARM_END:
            guard_disarm(g);
            __attribute__((fallthrough));
        case ORDER_END:
            guard_end(g);
            _exit(0);
        default:
            break;
        }
        nap();
    }
}

enum { RIVALS_NR = 3 };

/* Many agents start at one instant on a new directory: it belongs to one of them. */
static void rivals(void **state)
{
    struct fixture *f = *state;
    int pids[RIVALS_NR], attached = 0, status;
    char errmsg[ERRMSG_LEN];

    f->board->stage = 0;
    for (int i = 0; i < RIVALS_NR; i++) {
        pids[i] = fork();
        assert_true(pids[i] >= 0);
        if (pids[i] == 0) {
            struct guard *g;
            bool adopted;
            int rv = guard_fork(&g, errmsg);

            f->board->stage++;
            while (f->board->stage < RIVALS_NR)
                ;
            if (rv == 0)
                rv = guard_attach(g, f->raft_dir, &adopted, errmsg);
            f->board->stage++;
            while (f->board->stage < 2 * RIVALS_NR)
                nap();
            guard_end(g);
            _exit(rv == 0 ? 0 : rv == ERR_LOCKED ? 1 : 2);
        }
    }
    for (int i = 0; i < RIVALS_NR; i++) {
        assert_int_equal(waitpid(pids[i], &status, 0), pids[i]);
        assert_true(WIFEXITED(status) && WEXITSTATUS(status) <= 1);
        attached += WEXITSTATUS(status) == 0;
    }
    assert_int_equal(attached, 1);
}

static int agent_start_as(struct fixture *f, agent_body body, const uint8_t *build_id, bool attach)
{
    int pid;

    f->board->stage = 0;
    f->board->order = ORDER_NONE;
    pid = fork();
    assert_true(pid >= 0);
    if (pid == 0)
        agent_main(f, body, build_id, attach);
    WAIT_FOR(f->board->stage == 1);
    return pid;
}

static int agent_start(struct fixture *f, agent_body body)
{
    int pid = agent_start_as(f, body, NULL, true);

    assert_int_equal(f->board->err, 0);
    return pid;
}

static void agent_order(struct fixture *f, int order)
{
    f->board->order = order;
    WAIT_FOR(f->board->order == ORDER_NONE);
}

static void agent_kill(int pid)
{
    kill(pid, SIGKILL);
    WAIT_FOR(gone(pid));
}

static void agent_end(struct fixture *f, int pid, int order)
{
    f->board->order = order;
    WAIT_FOR(gone(pid));
}

static void arm_in(struct guard *g, uint64_t ms)
{
    uint64_t now_ms = guard_now_ms();

    guard_arm(g, now_ms + ms, now_ms + ms - ms / 4, now_ms + ms - ms / 8);
}

static void name_postmaster(const struct fixture *f, struct guard *g)
{
    guard_set_postmaster(g, f->postmaster, f->postmaster_start, f->data_dir, guard_inode_of(f->data_dir), f->exe);
}

static void body_short(struct fixture *f, struct guard *g)
{
    name_postmaster(f, g);
    arm_in(g, 400);
}

static void body_long(struct fixture *f, struct guard *g)
{
    guard_note_reload(g, 11);
    guard_note_epoch(g, 7);
    name_postmaster(f, g);
    arm_in(g, 3600 * 1000);
}

/* ---- fixture ---- */

static int setup(void **state)
{
    struct fixture *f = calloc(1, sizeof(*f));
    ssize_t n;

    assert_non_null(f);
    assert_int_equal(prctl(PR_SET_CHILD_SUBREAPER, 1), 0);
    snprintf(f->dir, sizeof(f->dir), "/tmp/test_guard_XXXXXX");
    assert_non_null(mkdtemp(f->dir));
    snprintf(f->data_dir, sizeof(f->data_dir), "%s/data", f->dir);
    /* longer than the 108 bytes of a socket's address */
    snprintf(f->raft_dir, sizeof(f->raft_dir), "%s/%0120d", f->dir, 0);
    assert_int_equal(mkdir(f->data_dir, 0700), 0);
    assert_int_equal(mkdir(f->raft_dir, 0700), 0);
    n = readlink("/proc/self/exe", f->exe, sizeof(f->exe) - 1);
    assert_true(n > 0);
    f->exe[n] = '\0';
    f->board =
        mmap(NULL, sizeof(*f->board), PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    assert_true(f->board != MAP_FAILED);
    *state = f;
    return 0;
}

static bool childless(void)
{
    return waitpid(-1, NULL, WNOHANG) < 0 && errno == ECHILD;
}

static void kill_children(void)
{
    char path[64];
    FILE *file;
    int pid;

    snprintf(path, sizeof(path), "/proc/self/task/%d/children", getpid());
    file = fopen(path, "r");
    while (file != NULL && fscanf(file, "%d", &pid) == 1)
        kill(pid, SIGKILL);
    if (file != NULL)
        fclose(file);
}

static int teardown(void **state)
{
    struct fixture *f = *state;
    char path[1024];

    /* Nothing of the test is left: no agent, no guard, no postmaster, no child of one. */
    for (int i = 0; !childless() && i < 3000; i++)
        nap();
    if (!childless()) {
        while (!childless()) {
            kill_children();
            nap();
        }
        fail_msg("processes were left");
    }
    snprintf(path, sizeof(path), "%s/guard.sock", f->raft_dir);
    unlink(path);
    assert_int_equal(rmdir(f->raft_dir), 0);
    assert_int_equal(rmdir(f->data_dir), 0);
    assert_int_equal(rmdir(f->dir), 0);
    munmap(f->board, sizeof(*f->board));
    free(f);
    return 0;
}

/* ---- tests ---- */

static void stopped_agent_is_no_excuse(void **state)
{
    struct fixture *f = *state;
    int agent;

    postmaster_start(f);
    agent = agent_start(f, body_short);
    assert_false(f->board->adopted);
    kill(agent, SIGSTOP);
    kill(f->board->guard_pid, SIGTERM); /* means nothing to it */
    kill(f->board->guard_pid, SIGHUP);
    WAIT_FOR(tree_gone(f));
    assert_false(gone(f->board->guard_pid)); /* its agent is still there */
    kill(agent, SIGCONT);
    agent_order(f, ORDER_FACTS);
    assert_true(f->board->facts.fired);
    assert_true(f->board->facts.armed);
    agent_end(f, agent, ORDER_END);
}

static void killed_agent_is_no_excuse(void **state)
{
    struct fixture *f = *state;

    postmaster_start(f);
    agent_kill(agent_start(f, body_short));
    WAIT_FOR(tree_gone(f));
    WAIT_FOR(gone(f->board->guard_pid)); /* nobody left to serve */
}

static void body_moving(struct fixture *f, struct guard *g)
{
    uint64_t first_ms = guard_now_ms() + 1500;

    name_postmaster(f, g);
    guard_arm(g, first_ms, first_ms - 20, first_ms - 10);
    while (guard_now_ms() < first_ms + 100) {
        arm_in(g, 3600 * 1000);
        nap();
    }
}

static void moved_deadline_kills_nobody(void **state)
{
    struct fixture *f = *state;
    int agent;

    postmaster_start(f);
    agent = agent_start(f, body_moving);
    assert_false(f->board->facts.fired);
    assert_true(tree_whole(f));
    agent_end(f, agent, ORDER_DISARM_END);
    assert_true(tree_whole(f));
    tree_remove(f);
}

static void body_disarm(struct fixture *f, struct guard *g)
{
    uint64_t first_ms = guard_now_ms() + 1500;

    name_postmaster(f, g);
    guard_arm(g, first_ms, first_ms - 20, first_ms - 10);
    guard_disarm(g);
    while (guard_now_ms() < first_ms + 100)
        nap();
}

static void disarmed_kills_nobody(void **state)
{
    struct fixture *f = *state;
    int agent;

    postmaster_start(f);
    agent = agent_start(f, body_disarm);
    assert_true(tree_whole(f));
    assert_false(f->board->facts.fired);
    agent_end(f, agent, ORDER_END);
    tree_remove(f);
}

static void body_note_released(struct fixture *f, struct guard *g)
{
    (void)f;
    guard_note_released(g);
}

static void body_arm_earlier(struct fixture *f, struct guard *g)
{
    (void)f;
    arm_in(g, 400);
}

/* Member by member: what lies between them is nobody's. */
static void assert_facts_equal(const struct guard_facts *a, const struct guard_facts *b)
{
    assert_int_equal(a->epoch, b->epoch);
    assert_int_equal(a->released, b->released);
    assert_int_equal(a->armed, b->armed);
    assert_int_equal(a->unenforced, b->unenforced);
    assert_int_equal(a->until_ms, b->until_ms);
    assert_int_equal(a->quit_ms, b->quit_ms);
    assert_int_equal(a->postmaster_pid, b->postmaster_pid);
    assert_int_equal(a->postmaster_start, b->postmaster_start);
    assert_int_equal(a->fired, b->fired);
    assert_int_equal(a->reload_us, b->reload_us);
}

static void new_agent_adopts(void **state)
{
    struct fixture *f = *state;
    struct guard_facts first;
    int agent, guard;

    postmaster_start(f);
    agent = agent_start(f, body_long);
    guard = f->board->guard_pid;
    first = f->board->facts;
    assert_int_equal(first.epoch, 7);
    assert_int_equal(first.reload_us, 11);
    assert_false(first.released);
    agent_kill(agent);

    agent = agent_start(f, NULL);
    assert_true(f->board->adopted);
    assert_int_equal(f->board->guard_pid, guard);
    assert_facts_equal(&f->board->facts, &first);
    agent_kill(agent);

    agent = agent_start(f, body_note_released);
    assert_true(f->board->adopted);
    agent_kill(agent);

    /* A deadline that comes earlier than the one the guard waits for counts. */
    agent = agent_start(f, body_arm_earlier);
    assert_true(f->board->adopted);
    assert_int_equal(f->board->facts.epoch, 7);
    assert_true(f->board->facts.released);
    assert_int_equal(f->board->facts.postmaster_pid, f->postmaster);
    assert_int_equal(f->board->facts.postmaster_start, f->postmaster_start);
    agent_kill(agent);
    WAIT_FOR(tree_gone(f));
    WAIT_FOR(gone(guard));
}

static void second_agent_is_refused(void **state)
{
    struct fixture *f = *state;
    int first, second, guard;

    postmaster_start(f);
    first = agent_start(f, body_long);
    guard = f->board->guard_pid;
    second = agent_start_as(f, NULL, NULL, true);
    assert_int_equal(f->board->err, ERR_LOCKED);
    agent_kill(second);
    assert_false(gone(guard));
    agent_end(f, first, ORDER_END);
    WAIT_FOR(gone(guard));
    assert_true(tree_whole(f));
    tree_remove(f);
}

static void other_build_is_replaced(void **state)
{
    static const uint8_t old_build[GUARD_BUILD_ID_LEN] = "another build";
    struct fixture *f = *state;
    struct guard_facts first;
    int agent, guard;

    postmaster_start(f);
    agent = agent_start_as(f, body_long, old_build, true);
    assert_int_equal(f->board->err, 0);
    guard = f->board->guard_pid;
    first = f->board->facts;
    agent_kill(agent);

    agent = agent_start(f, NULL);
    assert_true(f->board->adopted);
    assert_int_not_equal(f->board->guard_pid, guard);
    WAIT_FOR(gone(guard));
    assert_facts_equal(&f->board->facts, &first);
    guard = f->board->guard_pid;
    agent_kill(agent);

    /* It is the guard of the directory now, and it enforces. */
    agent = agent_start(f, body_arm_earlier);
    assert_int_equal(f->board->guard_pid, guard);
    kill(agent, SIGSTOP);
    WAIT_FOR(tree_gone(f));
    agent_kill(agent);
    WAIT_FOR(gone(guard));
}

static void body_stale(struct fixture *f, struct guard *g)
{
    guard_set_postmaster(g, f->postmaster, f->postmaster_start + 1, "/nonexistent", (struct guard_inode){0}, f->exe);
    arm_in(g, 200);
}

static void stale_pid_is_left_alone(void **state)
{
    struct fixture *f = *state;

    postmaster_start(f);
    agent_kill(agent_start(f, body_stale));
    WAIT_FOR(gone(f->board->guard_pid)); /* it fired and was done */
    assert_true(tree_whole(f));
    tree_remove(f);
}

static void orphans_are_found(void **state)
{
    struct fixture *f = *state;

    postmaster_start(f);
    kill(f->postmaster, SIGKILL);
    WAIT_FOR(gone(f->postmaster));
    assert_false(gone(f->board->children[0]));
    assert_int_equal(
        guard_kill_postgres(f->postmaster, f->postmaster_start, f->data_dir, guard_inode_of(f->data_dir), f->exe, 5000), 0);
    WAIT_FOR(gone(f->board->children[0]));
    WAIT_FOR(gone(f->board->children[1]));
    /* of another directory, and its parent is gone: nothing says that it is ours */
    assert_false(gone(f->board->children[CHILDREN_NR - 1]));
    tree_remove(f);
}

static void directory_is_matched_by_inode(void **state)
{
    struct fixture *f = *state;
    struct guard_inode inode = guard_inode_of(f->data_dir);
    struct guard_inode other_device = {.device = UINT64_MAX, .number = inode.number};
    struct guard_inode other_number = {.device = inode.device, .number = UINT64_MAX};

    postmaster_start(f);
    assert_int_equal(guard_kill_postgres(0, 0, f->data_dir, other_device, f->exe, 1), 0);
    assert_int_equal(guard_kill_postgres(0, 0, f->data_dir, other_number, f->exe, 1), 0);
    assert_true(tree_whole(f));
    assert_int_equal(guard_kill_postgres(0, 0, "/its/former/path", inode, f->exe, 5000), 0);
    WAIT_FOR(gone(f->board->children[0]));
    tree_remove(f);
}

/* The facts that a guard of layout 2 hands over have no inode. */
static void path_counts_without_an_inode(void **state)
{
    struct fixture *f = *state;

    postmaster_start(f);
    assert_int_equal(guard_kill_postgres(0, 0, f->data_dir, (struct guard_inode){0}, f->exe, 5000), 0);
    WAIT_FOR(gone(f->board->children[0]));
    tree_remove(f);
}

static void kill_order_leaves_nothing(void **state)
{
    struct fixture *f = *state;

    postmaster_start(f);
    assert_int_equal(
        guard_kill_postgres(f->postmaster, f->postmaster_start, f->data_dir, guard_inode_of(f->data_dir), f->exe, 5000), 0);
    WAIT_FOR(tree_gone(f));
    assert_int_equal(guard_kill_postgres(0, 0, f->data_dir, guard_inode_of(f->data_dir), f->exe, 1), 0);
}

static void body_unenforced(struct fixture *f, struct guard *g)
{
    body_long(f, g);
    guard_unenforce(g, 7);
}

static void body_take_again(struct fixture *f, struct guard *g)
{
    (void)f;
    guard_note_epoch(g, 9);
}

/* Pause: what the page says outlives the agent, its asking for another epoch, and an upgrade. It dies with
 * the postmaster. */
static void unenforced_guard_lives_with_the_postmaster(void **state)
{
    static const uint8_t old_build[GUARD_BUILD_ID_LEN] = "another build";
    struct fixture *f = *state;
    int agent, guard;

    postmaster_start(f);
    agent = agent_start_as(f, body_unenforced, old_build, true);
    assert_int_equal(f->board->err, 0);
    guard = f->board->guard_pid;
    assert_int_equal(f->board->facts.unenforced, 7);
    assert_false(f->board->facts.armed);
    agent_kill(agent);

    agent = agent_start_as(f, body_take_again, old_build, true);
    assert_true(f->board->adopted);
    assert_int_equal(f->board->guard_pid, guard);
    assert_int_equal(f->board->facts.epoch, 9);
    assert_int_equal(f->board->facts.unenforced, 7);
    agent_kill(agent);

    agent = agent_start(f, NULL);
    assert_true(f->board->adopted);
    assert_int_not_equal(f->board->guard_pid, guard);
    WAIT_FOR(gone(guard));
    guard = f->board->guard_pid;
    assert_int_equal(f->board->facts.unenforced, 7);
    assert_int_equal(f->board->facts.postmaster_pid, f->postmaster);
    agent_kill(agent);
    assert_false(gone(guard));
    assert_true(tree_whole(f));

    tree_remove(f);
    WAIT_FOR(gone(guard));
    agent = agent_start(f, NULL);
    assert_false(f->board->adopted);
    assert_int_equal(f->board->facts.unenforced, 0);
    agent_end(f, agent, ORDER_END);
}

static void body_unenforced_then_armed(struct fixture *f, struct guard *g)
{
    body_unenforced(f, g);
    arm_in(g, 400);
}

/* Ends with nothing named as soon as the page is as expected; the test looks for that. */
static void body_unenforced_of_another(struct fixture *f, struct guard *g)
{
    struct guard_facts facts;

    body_unenforced(f, g);
    name_postmaster(f, g); /* as an agent does that adopts it */
    guard_facts(g, &facts);
    if (facts.unenforced != 7)
        return;
    guard_set_postmaster(g, f->postmaster, f->postmaster_start + 1, f->data_dir, guard_inode_of(f->data_dir), f->exe);
    guard_facts(g, &facts);
    if (facts.unenforced != 0)
        return;
    guard_unenforce(g, 8);
    guard_set_postmaster(g, 0, 0, f->data_dir, guard_inode_of(f->data_dir), f->exe);
    guard_unenforce(g, 9);
}

/* Enforced again, or about another server: the word counts no more. */
static void unenforced_ends(void **state)
{
    struct fixture *f = *state;
    int agent;

    postmaster_start(f);
    agent = agent_start(f, body_unenforced_of_another);
    assert_int_equal(f->board->facts.postmaster_pid, 0);
    assert_int_equal(f->board->facts.unenforced, 0);
    agent_kill(agent);
    WAIT_FOR(gone(f->board->guard_pid));
    agent = agent_start(f, body_unenforced_then_armed);
    assert_int_equal(f->board->facts.unenforced, 0);
    assert_true(f->board->facts.armed);
    agent_kill(agent);
    WAIT_FOR(tree_gone(f));
    WAIT_FOR(gone(f->board->guard_pid));
}

static void unarmed_guard_ends_with_its_agent(void **state)
{
    struct fixture *f = *state;
    int agent = agent_start(f, NULL);

    assert_false(gone(f->board->guard_pid));
    agent_kill(agent);
    WAIT_FOR(gone(f->board->guard_pid));
    /* and its socket, now nobody's, is no obstacle */
    agent = agent_start(f, NULL);
    assert_false(f->board->adopted);
    agent_end(f, agent, ORDER_END);
}

static void take_signal(int signal)
{
    (void)signal;
}

/* While others send it signals as fast as they can. */
static void body_interrupted(struct fixture *f, struct guard *g)
{
    struct sigaction action = {.sa_handler = take_signal};
    int self = getpid(), sender;

    sigaction(SIGUSR1, &action, NULL);
    sender = fork();
    if (sender == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        for (;;)
            kill(self, SIGUSR1);
    }
    for (unsigned i = 0; i < 20000 && f->board->err == 0; i++)
        f->board->err = guard_alive(g) ? 0 : ERR_CONN;
    kill(sender, SIGKILL);
    waitpid(sender, NULL, 0);
}

/* A child of the agent that ends is such a signal. */
static void guard_lives_through_signals(void **state)
{
    struct fixture *f = *state;
    int agent = agent_start(f, body_interrupted);

    agent_end(f, agent, ORDER_END);
}

static void spare_guard_ends(void **state)
{
    struct fixture *f = *state;
    int agent = agent_start_as(f, NULL, NULL, false);

    assert_int_equal(f->board->err, 0);
    agent_kill(agent);
    WAIT_FOR(gone(f->board->guard_pid));
}

static unsigned guard_fds(int pid)
{
    char path[64];
    unsigned n = 0;
    DIR *dir;

    snprintf(path, sizeof(path), "/proc/%d/fd", pid);
    dir = opendir(path);
    assert_non_null(dir);
    for (const struct dirent *entry; (entry = readdir(dir)) != NULL;)
        n += entry->d_name[0] != '.';
    closedir(dir);
    return n;
}

static unsigned guard_private_kb(int pid)
{
    char path[64], line[256];
    unsigned kb, sum = 0;
    FILE *file;

    snprintf(path, sizeof(path), "/proc/%d/smaps_rollup", pid);
    file = fopen(path, "r");
    assert_non_null(file);
    while (fgets(line, sizeof(line), file) != NULL)
        if (sscanf(line, "Private_%*[A-Za-z]: %u", &kb) == 1)
            sum += kb;
    fclose(file);
    return sum;
}

#if defined(__SANITIZE_ADDRESS__)
#define SANITIZED 1
#elif defined(__has_feature)
#if __has_feature(address_sanitizer)
#define SANITIZED 1
#endif
#endif
#ifndef SANITIZED
#define SANITIZED 0
#endif

static void guard_is_small(void **state)
{
    struct fixture *f = *state;
    int agent = agent_start(f, NULL);
    int guard = f->board->guard_pid;
    unsigned kb;

    assert_int_equal(getsid(guard), guard);
    /* the page, the timer, the agent, the listening socket */
    assert_int_equal(guard_fds(guard), 4);
    kb = guard_private_kb(guard);
    print_message("private memory of the guard: %u kB\n", kb);
    if (!SANITIZED)
        assert_true(kb < 1024);
    agent_end(f, agent, ORDER_END);
}

static void page_is_never_torn(void **state)
{
    struct guard_page *page =
        mmap(NULL, GUARD_PAGE_LEN, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    struct guard_slot slot = {0};
    int writer;

    (void)state;
    assert_true(page != MAP_FAILED);
    writer = fork();
    assert_true(writer >= 0);
    if (writer == 0) {
        for (uint64_t i = 1; i <= 200000; i++) {
            slot.epoch = slot.until_ms = slot.postmaster_start = i;
            memset(slot.data_dir, (int)(i % 26) + 'a', sizeof(slot.data_dir) - 1);
            guard_page_write(page, &slot);
        }
        _exit(0);
    }
    while (!gone(writer)) {
        guard_page_read(page, &slot);
        assert_int_equal(slot.epoch, slot.until_ms);
        assert_int_equal(slot.epoch, slot.postmaster_start);
        if (slot.epoch > 0) {
            assert_int_equal(slot.data_dir[0], (int)(slot.epoch % 26) + 'a');
            assert_int_equal(slot.data_dir[sizeof(slot.data_dir) - 2], slot.data_dir[0]);
        }
    }
    munmap(page, GUARD_PAGE_LEN);
}

static void times_are_in_order(void **state)
{
    struct guard_times t = guard_times(10000, 3000);
    uint32_t found;

    (void)state;
    assert_int_equal(t.fast_ms, 9400);
    assert_int_equal(t.quit_ms, 9625);
    assert_int_equal(t.kill_ms, 9813);
    t = guard_times(100000, 30000);
    assert_int_equal(t.fast_ms, 94000);
    assert_int_equal(t.quit_ms, 96250);
    assert_int_equal(t.kill_ms, 98125);
    for (uint32_t ttl_ms = 1; ttl_ms < 100000; ttl_ms = ttl_ms * 5 / 4 + 1) {
        t = guard_times(200000, ttl_ms);
        assert_true(t.fast_ms <= t.quit_ms);
        assert_true(t.quit_ms <= t.kill_ms);
        assert_true(t.kill_ms + 50 <= 200000);
        found = guard_ttl_ms(&(struct guard_facts){.armed = true, .until_ms = 200000, .quit_ms = t.quit_ms});
        assert_true(found > ttl_ms - 8 || found == 400);
        assert_true(found <= ttl_ms || found == 400);
    }
    assert_int_equal(guard_times(10, 3000).fast_ms, 0);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(rivals),
        TEST(stopped_agent_is_no_excuse),
        TEST(killed_agent_is_no_excuse),
        TEST(moved_deadline_kills_nobody),
        TEST(disarmed_kills_nobody),
        TEST(new_agent_adopts),
        TEST(second_agent_is_refused),
        TEST(other_build_is_replaced),
        TEST(stale_pid_is_left_alone),
        TEST(orphans_are_found),
        TEST(directory_is_matched_by_inode),
        TEST(path_counts_without_an_inode),
        TEST(kill_order_leaves_nothing),
        TEST(unenforced_guard_lives_with_the_postmaster),
        TEST(unenforced_ends),
        TEST(unarmed_guard_ends_with_its_agent),
        TEST(guard_lives_through_signals),
        TEST(spare_guard_ends),
        TEST(guard_is_small),
        cmocka_unit_test(page_is_never_torn),
        cmocka_unit_test(times_are_in_order),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
