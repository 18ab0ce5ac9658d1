/* The newest lines of the two logs, in memory, since the agent cannot read a journal or a container's output back.
 * For the loop's thread. */
#ifndef PGQUORUM_LOG_RECENT_H
#define PGQUORUM_LOG_RECENT_H

#include "pgquorum/base/log.h"

enum log_source { LOG_OF_AGENT, LOG_OF_POSTGRES, LOG_SOURCES };
enum { LOG_RECENT_BYTES = 48 << 10 }; /* at least so much of each is kept */

void log_remember(struct log *log, enum log_source source, const char *bytes, size_t len); /* log may be NULL */
/* Returns the remembered text. If older text was dropped, the result begins with a tab, like any line that continues a
 * message. */
const char *log_recent(struct log *log, enum log_source source);

#endif
