/* Lets a standby fetch only the WAL that it lacks.
 *
 * PostgreSQL begins each stream at the start of a segment, and writes over what the standby has. Commits wait for those
 * bytes, and damage in the upstream's file replaces the standby's good copy. Here the stream begins with the last
 * record that the standby has replayed. That overlap is compared, because the upstream may have lost WAL and written
 * another history. On a new timeline, the receiver gets the earlier bytes of the segment from the standby's own file.
 *
 * Invariant S370: streaming changes no replayed byte of a segment whose records are valid, and a resumed stream reports
 * no position before its overlap is equal, or the agent has judged the difference to be damage. */
#ifndef PGQUORUM_RESUME_STREAM_H
#define PGQUORUM_RESUME_STREAM_H

struct receiver_connection;

/* Once in a WAL receiver, when it has connected. */
__attribute__((visibility("hidden"))) void resume_stream_attach(struct receiver_connection *connection);

#endif
