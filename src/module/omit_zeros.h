/* Keeps the zeros that pad a switched WAL segment off the network. Commits would wait behind them.
 *
 * The receiver asks for that with a setting of its connection, which a server without this module accepts and ignores.
 * The sender then shortens its messages, and the receiver expands them before PostgreSQL sees them.
 *
 * Invariant S371: only a receiver that has asked gets a short message, and it writes the bytes that the sender has
 * read. */
#ifndef PGQUORUM_OMIT_ZEROS_H
#define PGQUORUM_OMIT_ZEROS_H

#include <stdbool.h>

struct buf;

#pragma GCC visibility push(hidden)
/* Once in a WAL receiver, before it connects. Returns whether it shall use the connection string in `ret`. */
bool omit_zeros_ask(const char *conninfo, struct buf *ret);
/* Once in each process, at the end of its login. It acts only in a physical WAL sender. */
void omit_zeros_attach_sender(void);
#pragma GCC visibility pop

#endif
