/* Keeps logical consumers behind the synchronous standbys.
 *
 * A logical WAL sender decodes a commit as soon as it is on the primary's disk. Here each message first waits until the
 * standbys have confirmed the WAL that it stems from, by the same quorum as a commit. A consumer that polls with SQL
 * waits before anything is decoded.
 *
 * Invariant: while commits wait for standbys that the agent manages, no row, position or snapshot that a consumer gets
 * rests on WAL that they have not confirmed. */
#ifndef PGQUORUM_HOLD_STREAM_H
#define PGQUORUM_HOLD_STREAM_H

#pragma GCC visibility push(hidden)
/* Once, in the postmaster. */
void hold_stream_init(void);
/* Once in each process, when it connects to a database. It acts only in a logical WAL sender. */
void hold_stream_attach(void);
#pragma GCC visibility pop

#endif
