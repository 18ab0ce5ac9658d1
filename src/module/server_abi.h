/* All that the commit module uses of the server. It is declared here, so that one binary serves every major version
 * and the build needs no server headers. A test compiles this file after the real headers of each version. */
#ifndef PGQUORUM_SERVER_ABI_H
#define PGQUORUM_SERVER_ABI_H

#include <signal.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* PostgreSQL has these names without the prefix. */
enum {
    ABI_XACT_EVENT_COMMIT = 0,
    ABI_XACT_EVENT_ABORT = 2,
    ABI_XACT_EVENT_PREPARE = 4,
    ABI_XACT_EVENT_PRE_COMMIT = 5,
    ABI_XACT_EVENT_PRE_PREPARE = 7,
    ABI_SYNCHRONOUS_COMMIT_LOCAL_FLUSH = 1,
    ABI_SYNC_REP_WAIT_FLUSH = 1,
    ABI_SYNC_REP_WAIT_APPLY = 2,
    ABI_NUM_SYNC_REP_WAIT_MODE = 3,
    ABI_DestNone = 0,
    ABI_AGGFNOID = 0,
    ABI_SESSION_BACKUP_NONE = 0,
    ABI_WL_LATCH_SET = 1 << 0,
    ABI_WL_TIMEOUT = 1 << 3,
    ABI_WL_EXIT_ON_PM_DEATH = 1 << 5,
    ABI_PG_WAIT_EXTENSION = 0x07000000,
    ABI_PGC_POSTMASTER = 1,
    ABI_PGC_SIGHUP = 2,
    ABI_PGC_S_ARGV = 4,
    ABI_ERRCODE_INVALID_AUTHORIZATION_SPECIFICATION = 0x202,
    ABI_ERRCODE_FEATURE_NOT_SUPPORTED = 0x440,
    ABI_ERRCODE_ADMIN_SHUTDOWN = 0x10201c5,
    ABI_ERRCODE_CRASH_SHUTDOWN = 0x20201c5,
    ABI_ERRCODE_CANNOT_CONNECT_NOW = 0x30201c5,
};
#define ABI_PM_STATUS_STOPPING "stopping"
#define ERROR_LEVEL(major) ((major) < 14 ? 20 : 21)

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

enum { WAL_PAGE_MIN = 1024, WAL_PAGE_HEADER_MIN = 24, WAL_PAGE_HEADER_MAX = 40 };

/* PQcommMethods. From version 14 on it lacks the last two. */
struct comm_methods {
    void (*comm_reset)(void);
    int (*flush)(void);
    int (*flush_if_writable)(void);
    bool (*is_send_pending)(void);
    int (*putmessage)(char type, const char *data, size_t len);
    void (*putmessage_noblock)(char type, const char *data, size_t len);
    void (*of_copy[2])(void);
};
#define COMM_METHODS_LEN(major) ((major) < 14 ? sizeof(struct comm_methods) : offsetof(struct comm_methods, of_copy))

/* The beginning of WalSnd. */
struct wal_sender {
    int pid, state;
    uint64_t sent_lsn; /* of a logical sender: the end of the last record that it has decoded */
};
#define SENDER_PRIORITY_OFFSET(major) ((major) == 12 ? 88 : 72)

/* The beginning of WalSndCtlData. Other processes write the positions, and 64-bit machines read them in one piece. */
struct wal_senders {
    void *queues[ABI_NUM_SYNC_REP_WAIT_MODE][2];
    volatile uint64_t lsn[ABI_NUM_SYNC_REP_WAIT_MODE];
};

/* The beginning of WalRcvStreamOptions. */
struct stream_options {
    bool is_logical;
    char *slot_name;
    uint64_t start_lsn;
    uint32_t timeline; /* of a physical stream */
};

/* The beginning of WalReceiverConn, which no header shows. */
struct receiver_connection {
    struct pg_conn *libpq;
};

/* walrcv_connect, the first of WalReceiverFunctionsType. Each argument fits into a pointer, and the module only passes
 * them on. Before version 17 there are fewer. */
typedef struct receiver_connection *connect_function(const char *conninfo, void *, void *, void *, void *, void *);

/* From walrcv_startstreaming to walrcv_send, and their place among the functions of WalReceiverFunctionsType. */
typedef bool start_function(void *connection, struct stream_options *options);
typedef void end_function(void *connection, uint32_t *ret_next_timeline);
typedef int receive_function(void *connection, char **message, int *socket);
typedef void send_function(void *connection, const char *message, int len);
struct receiver_functions {
    start_function *start;
    end_function *end;
    receive_function *receive;
    send_function *send;
};
#define RECEIVER_FUNCTIONS_INDEX(major) ((major) < 17 ? 7 : 8)

/* The beginnings of Query, AlterSystemStmt and VariableSetStmt. */
struct query {
    unsigned type, command, source;
    uint64_t id;
    bool can_set_tag;
    void *utility_statement; /* NULL: it is no such statement */
};
struct alter_system {
    unsigned type;
    struct set_variable *set;
};
struct set_variable {
    unsigned type, kind;
    char *name;
};

union command_tag {
    const char *name; /* 12 */
    unsigned number;
};

typedef void signal_handler(int signo);

struct ErrorData;
struct Latch;
struct List;

void RegisterXactCallback(void (*callback)(unsigned event, void *argument), void *argument);
bool HistoricSnapshotActive(void);
uint32_t GetTopTransactionIdIfAny(void);
bool IsTransactionBlock(void);
int64_t GetCurrentStatementStartTimestamp(void);
int64_t GetCurrentTimestamp(void);
const char *GetConfigOption(const char *name, bool missing_ok, bool restrict_privileged);
void SetConfigOption(const char *name, const char *value, unsigned context, unsigned source);
void ProcessConfigFile(unsigned context);
void SyncRepInitConfig(void);
bool RecoveryInProgress(void);
uint64_t GetXLogInsertRecPtr(void);
uint64_t GetXLogReplayRecPtr(uint32_t *ret_timeline);
void XLogFlush(uint64_t lsn);
void replorigin_advance(uint16_t origin, uint64_t remote_lsn, uint64_t local_lsn, bool go_backward, bool wal_log);
uint64_t replorigin_get_progress(uint16_t origin, bool flush);
struct List *readTimeLineHistory(uint32_t timeline);
bool tliInHistory(uint32_t timeline, struct List *history);
uint64_t tliSwitchPoint(uint32_t timeline, struct List *history, uint32_t *ret_next);
void load_file(const char *name, bool restricted);
bool PostmasterIsAliveInternal(void);
int WaitLatch(struct Latch *latch, int events, long timeout_ms, uint32_t wait_event);
void SetLatch(struct Latch *latch);
void ResetLatch(struct Latch *latch);
unsigned GetSessionUserId(void);
bool superuser_arg(unsigned role);
unsigned get_backup_status(void);
void pgstat_report_appname(const char *name);
void ProcessInterrupts(void);
void proc_exit(int code);
int geterrcode(void);
int errcode(int code);
int errmsg_internal(const char *format, ...);
int errhint(const char *format, ...);
int errhidestmt(bool hide);
int errhidecontext(bool hide);
int internalerrquery(const char *query);

extern volatile sig_atomic_t InterruptPending, QueryCancelPending, ProcDiePending, ConfigReloadPending;
extern int synchronous_commit, ParallelWorkerNumber, wal_segment_size;
extern unsigned whereToSendOutput;
extern bool am_walsender, am_db_walsender;
extern unsigned MyDatabaseId;
extern uint64_t XactLastRecEnd;
extern struct MemoryContextData *CurrentMemoryContext, *ErrorContext;
extern char *SyncRepStandbyNames, *application_name;
extern struct Port *MyProcPort; /* it begins with the socket */
extern struct Latch *MyLatch;
extern struct BackgroundWorker *MyBgworkerEntry;
extern struct PortalData *ActivePortal;
extern struct ReplicationSlot *MyReplicationSlot;
extern void (*emit_log_hook)(struct ErrorData *error);

/* These have other types in the real headers, or in some versions. The test checks what the module relies on. */
#ifndef POSTGRES_H
extern const struct comm_methods *PqCommMethods;
extern struct wal_sender *MyWalSnd;
extern struct wal_senders *WalSndCtl;
extern connect_function **WalReceiverFunctions;
void (*load_external_function(const char *library, const char *name, bool must_exist, void **ret_handle))(void);
uint64_t GetFlushRecPtr(uint32_t *ret_timeline); /* before version 15 it reads no argument */
void CacheRegisterSyscacheCallback(int cache, void (*callback)(uintptr_t argument, int cache, uint32_t hash),
                                   uintptr_t argument); /* a later version has an enumeration for the cache */
/* From version 14 on it has a third argument. */
extern void (*post_parse_analyze_hook)(void *state, const struct query *query);
char *ExtractSetVariableArgs(struct set_variable *statement);
/* Version 12 takes the place in the source at the start, and later ones at the finish. The module passes only NULL and
 * 0 after the level, which suits both. */
bool errstart(int level, const char *file, int line, const char *function, const char *domain);
void errfinish(const char *file, int line, const char *function);
/* Each argument fits into a pointer, and the module only passes them on. Before version 14 there are seven. */
typedef void utility_function(void *, void *, void *, void *, void *, void *, void *, void *);
utility_function standard_ProcessUtility;
extern utility_function *ProcessUtility_hook;
void standard_ExecutorStart(void *query, int flags);
extern void (*ExecutorStart_hook)(void *query, int flags);
union command_tag CreateCommandTag(void *statement);
__attribute__((weak)) const char *GetCommandTagName(unsigned tag);                  /* from version 13 */
__attribute__((weak)) signal_handler *pqsignal(int signo, signal_handler *handler); /* up to version 17 */
#endif

#endif
