/* Begins a fast shutdown in which no session can report the retry of an unconfirmed commit as a success (S181). */
#ifndef PGQUORUM_FAST_SHUTDOWN_H
#define PGQUORUM_FAST_SHUTDOWN_H

struct pg;

/* While commits wait for standbys, the postmaster gets its signal from the thread pool, a moment later. */
void fast_shutdown_begin(struct pg *pg);
/* Resumes the sessions of an adopted server, since the previous agent may have died while they were suspended. */
void fast_shutdown_resume_sessions(struct pg *pg);

#endif
