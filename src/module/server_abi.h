/* All that the commit module uses of the server. It is declared here, so that one binary serves every major version
 * and the build needs no server headers. A test compiles this file after the real headers of each version. */
#ifndef PGQUORUM_SERVER_ABI_H
#define PGQUORUM_SERVER_ABI_H

#include <signal.h>
#include <stdbool.h>
#include <stdint.h>

/* PostgreSQL has these names without the prefix. */
enum {
    ABI_XACT_EVENT_COMMIT = 0,
    ABI_XACT_EVENT_ABORT = 2,
    ABI_XACT_EVENT_PREPARE = 4,
    ABI_XACT_EVENT_PRE_COMMIT = 5,
    ABI_XACT_EVENT_PRE_PREPARE = 7,
    ABI_SYNCHRONOUS_COMMIT_LOCAL_FLUSH = 1,
    ABI_PGC_POSTMASTER = 1,
    ABI_PGC_S_ARGV = 4,
    ABI_ERRCODE_INVALID_AUTHORIZATION_SPECIFICATION = 0x202,
    ABI_ERRCODE_CANNOT_CONNECT_NOW = 0x30201c5,
};

/* Pg_magic_struct of a 64-bit server. Older versions have only its beginning. */
struct magic_block {
    int len, version, max_arguments, max_index_keys, name_len;
    int float_by_value; /* of float8; in 12, of float4 */
    union {
        int float8_by_value; /* 12 */
        char product[32];    /* from 15 */
    };
    const char *name, *release; /* from 18 */
};
#define MAGIC_LEN_BEFORE_15(major) ((major) == 12 ? 28 : 24)
#define MAGIC_LEN_FROM_15(major) ((major) < 18 ? 56 : 72)
#define MAGIC_LEN(major) ((major) < 15 ? MAGIC_LEN_BEFORE_15(major) : MAGIC_LEN_FROM_15(major))

void RegisterXactCallback(void (*callback)(unsigned event, void *argument), void *argument);
uint32_t GetTopTransactionIdIfAny(void);
int64_t GetCurrentStatementStartTimestamp(void);
const char *GetConfigOption(const char *name, bool missing_ok, bool restrict_privileged);
void SetConfigOption(const char *name, const char *value, unsigned context, unsigned source);
bool PostmasterIsAliveInternal(void);
int geterrcode(void);
int errcode(int code);
int errmsg_internal(const char *format, ...);

extern volatile sig_atomic_t QueryCancelPending;
extern int synchronous_commit;
extern struct Port *MyProcPort;
extern struct BackgroundWorker *MyBgworkerEntry;
extern struct PortalData *ActivePortal;
struct ErrorData;
extern void (*emit_log_hook)(struct ErrorData *error);
#ifndef ANALYZE_H /* its arguments differ between versions, and the module reads none */
extern void (*post_parse_analyze_hook)(void);
#endif

#endif
