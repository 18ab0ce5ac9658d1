/* Keeps logical consumers behind the synchronous standbys.
 *
 * A logical WAL sender decodes a commit as soon as it is on the primary's disk. Here each message first waits until the
 * standbys have confirmed the WAL that it stems from, by the same quorum as a commit.
 *
 * Invariant: while commits wait for standbys that the agent manages, no row, position or snapshot that a consumer gets
 * rests on WAL that they have not confirmed. */
#ifndef PGQUORUM_HOLD_STREAM_H
#define PGQUORUM_HOLD_STREAM_H

/* Once in each process, when it connects to a database. It acts only in a logical WAL sender. */
__attribute__((visibility("hidden"))) void hold_stream_attach(void);

#endif
