/* Puts resume_stream.c and omit_zeros.c before the functions of a standby's WAL receiver. That process runs no hook, so
 * the postmaster loads the receiver's library, and all its children inherit the changed table of functions. */
#ifndef PGQUORUM_MODULE_RECEIVER_H
#define PGQUORUM_MODULE_RECEIVER_H

/* The module does not link libpq. It calls the one that the receiver's library has loaded. */
#define LIBPQ(function) ((typeof(function) *)receiver_symbol(#function))

#pragma GCC visibility push(hidden)
/* Once, in the postmaster. */
void receiver_init(void);
void (*receiver_symbol(const char *name))(void);
#pragma GCC visibility pop

#endif
