#ifndef PGQUORUM_GUARD_H
#define PGQUORUM_GUARD_H

#include "pgquorum/base/err.h"
#include "pgquorum/agent/vip_claim.h"
#include <stdbool.h>
#include <stdint.h>

/* The guard (design section 4): a tiny process, forked before anything else, that outlives the agent
 * and kills PostgreSQL when the lease ends unattended. Shares one memory page with the agent. */

enum { GUARD_PATH_LEN = 1024 };

/* Snapshot of the page as the agent sees it. */
struct guard_facts {
    uint64_t epoch;    /* noted before the grant is asked for; 0 none */
    bool released;     /* noted before the release is sent */
    bool armed;        /* the guard enforces the times below */
    uint64_t unenforced; /* epoch whose holder has said in the log that it enforces no deadline (pause), for
                          * as long as the postmaster below lives; 0 not so. Never set while armed. */
    uint64_t until_ms; /* lease end */
    uint64_t quit_ms;  /* as armed */
    int postmaster_pid;
    uint64_t postmaster_start; /* start time in clock ticks, /proc/PID/stat field 22 */
    bool fired;        /* the guard killed PostgreSQL since the last arm */
    uint64_t reload_us; /* PostgreSQL's last reload that an agent has accounted for; 0 none */
    struct vip_claim vip;
};

/* Identity of a data directory. Its path may name another directory in a container, and changes with a rename. */
struct guard_inode {
    uint64_t device, number; /* number 0: unknown, so the path is compared */
};
/* From cached attributes; unknown on any error. */
struct guard_inode guard_inode_of(const char *path);

struct guard; /* the agent's handle */

/* Fork the spare guard. First thing in main(): no threads, no libuv, no OpenSSL, no open files. */
int guard_fork(struct guard **ret, char *errmsg);
/* Attach: a compatible guard that lives behind <dir>/guard.sock is adopted (its page is mapped,
 * *ret_adopted = true) and the spare one told to end; otherwise the spare one becomes the guard of this
 * directory. An incompatible guard is replaced after ours is armed alike. Blocking, bounded 2 s. */
int guard_attach(struct guard *g, const char *raft_data_dir, bool *ret_adopted, char *errmsg);
void guard_facts(const struct guard *g, struct guard_facts *ret);
/* Note the epoch (released = false) before its grant is proposed. */
void guard_note_epoch(struct guard *g, uint64_t epoch);
void guard_note_released(struct guard *g);
void guard_note_reload(struct guard *g, uint64_t reload_us);
/* Which processes to kill; data_dir is the real path. pid 0: nothing runs. */
void guard_set_postmaster(struct guard *g, int pid, uint64_t start_ticks, const char *data_dir,
                          struct guard_inode inode, const char *postgres_exe);
/* Firing times on CLOCK_BOOTTIME: quit_ms SIGQUIT, kill_ms SIGKILL. Lock-free, never blocks. */
void guard_arm(struct guard *g, uint64_t until_ms, uint64_t quit_ms, uint64_t kill_ms);
/* Nothing is to be enforced and nothing is left open on purpose: neither armed nor unenforced. */
void guard_disarm(struct guard *g);
/* Pause: from here on the guard kills nothing, and outlives its agent, however that ends, for as long as the
 * postmaster lives, so that the next agent knows that PostgreSQL may go on without a lease. Only after
 * unenforced(epoch) is applied. Ended by guard_arm, guard_disarm and another postmaster, or none. */
void guard_unenforce(struct guard *g, uint64_t epoch);
/* While the claim runs, the guard outlives its agent, renews the virtual IP, and removes it at the end. `wake`: more than
 * its deadlines have moved on. Returns the page's new sequence number. */
uint64_t guard_set_vip(struct guard *g, const struct vip_claim *claim, bool wake);
int guard_pid(const struct guard *g);
/* False once the guard process is gone (it fails only by being killed): nothing must be promoted then. */
bool guard_alive(const struct guard *g);
/* Tell the guard to end (orderly stop, PostgreSQL down or left alone on purpose) and free the handle. */
void guard_end(struct guard *g);
/* Free the handle only, as the end of this process would: the guard goes on while it is armed or unenforced, or
 * keeps the virtual IP. */
void guard_leave(struct guard *g);

/* Kill order used by agent and guard alike: stop the postmaster, list children, kill them, kill it,
 * check that none is left. Returns the number of processes still found after up to rounds tries.
 * Allocation-free. pid 0: only orphans of data_dir. */
int guard_kill_postgres(int pid, uint64_t start_ticks, const char *data_dir, struct guard_inode inode,
                        const char *postgres_exe, int rounds);

/* Lease end and ttl to the times of decisions.md: ttl/5 fast stop, ttl/8 SIGQUIT, ttl/16 (at least
 * 50 ms) SIGKILL. */
struct guard_times {
    uint64_t fast_ms, quit_ms, kill_ms;
};
struct guard_times guard_times(uint64_t until_ms, uint32_t ttl_ms);
/* The ttl by which the page was armed (less than 8 ms below it; at least 400 ms); 0 when it is not. */
uint32_t guard_ttl_ms(const struct guard_facts *page);

#endif
