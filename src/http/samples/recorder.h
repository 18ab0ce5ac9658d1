/* Fills the current minute's sample (sample.h), and has it written in the thread pool. */
#ifndef PGQUORUM_HTTP_RECORDER_H
#define PGQUORUM_HTTP_RECORDER_H

#include "os/fs.h"
#include "sample.h"

struct agent_member;
struct http;
struct job;
struct judgement;

enum { RECORDER_TASKS_MAX = 8 };

struct recorder { /* starts zeroed */
    bool started;
    bool stores; /* activity_history is on */
    struct sample current;
    struct figures previous; /* of the last minute that has ended */
    uint64_t ended_ms;       /* when that was; 0 never */
    /* The last readings, from which rates are made. */
    uint64_t ticked_ms, clients_ms;
    uint64_t rows_read, cpu_busy, cpu_all;
    uint64_t primary_lsn, primary_epoch;
    uint64_t change_epoch; /* of the newest change of primary that is recorded */
    json_t *error_counts;
    json_t *urgent_risks; /* those that have their event, as the keys of an object */
    struct disk_forecast disk;
    uint64_t forecast_ms; /* when the next one is due */
    int write_error;      /* errno of the last write */
    /* Reads and writes take turns, so a read sees every minute, and a slow disk takes only one thread. */
    struct job *tasks;
    unsigned tasks_nr;
};

/* Call about once a second, before the events of that second. */
void recorder_run(struct http *h, const struct agent_member *members, unsigned n, const struct judgement *j);
/* Takes an event of GET /activity, which stays the caller's. */
void recorder_event(struct http *h, const json_t *event);
/* Writes the unfinished minute. Call when the server begins to close. */
void recorder_stop(struct http *h);

/* False if this node has no Raft directory. */
bool recorder_path(const struct http *h, char ret[PG_PATH_LEN]);
/* Runs the task after the earlier ones. `ended` must call http_released(). */
void recorder_submit(struct http *h, struct job *task, void (*ended)(struct job *task));

#endif
