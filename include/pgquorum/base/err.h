#ifndef PGQUORUM_ERR_H
#define PGQUORUM_ERR_H

#include <stdarg.h>
#include <stdbool.h>
#include <stdio.h>

/* Error codes of every module. A function that can fail returns 0 or one of these; the words that
 * tell the operator what to do go into an errmsg buffer of the object or the caller. */

#define ERR_MAP(X)                                                                                 \
    X(NOMEM, 1, "out of memory")                                                                   \
    X(INVALID, 2, "invalid value")                                                                 \
    X(MALFORMED, 3, "malformed bytes")                                                             \
    X(NEWER, 4, "format is newer than this binary knows")                                          \
    X(REJECTED, 5, "rejected")                                                                     \
    X(UNKNOWN, 6, "outcome unknown; read it again before repeating")                               \
    X(TIMEOUT, 7, "timed out")                                                                     \
    X(CANCELED, 8, "canceled")                                                                     \
    X(IO, 9, "input/output error")                                                                 \
    X(NOSPACE, 10, "no space left")                                                                \
    X(CORRUPT, 11, "data is damaged")                                                              \
    X(LOCKED, 12, "in use by another process")                                                     \
    X(AUTH, 13, "not authenticated")                                                               \
    X(NOTLEADER, 14, "not the Raft leader")                                                        \
    X(BUSY, 15, "busy")                                                                            \
    X(CONN, 16, "connection failed")                                                               \
    X(NOTFOUND, 17, "not found")                                                                   \
    X(EXISTS, 18, "already exists")                                                                \
    X(TOOBIG, 19, "too big")                                                                       \
    X(SQL, 20, "SQL error")                                                                        \
    X(CHILD, 21, "child process failed")                                                           \
    X(STOPPED, 22, "stopped")                                                                      \
    X(REFUSED, 23, "refused by the peer")                                                          \
    X(NOTOPEN, 24, "running, but not accepting connections yet")

enum err {
    ERR_OK = 0,
#define ERR_ENUM(name, code, text) ERR_##name = code,
    ERR_MAP(ERR_ENUM)
#undef ERR_ENUM
};

#define ERRMSG_LEN 512

/* Static text of a code ("ok" for 0, "unknown error" for a foreign number). */
const char *err_text(int code);

/* This errno says that the process lacks descriptors, memory or processes. It says nothing about the disk, file or
 * program that the call was about. */
bool errno_is_shortage(int number);

/* Format into an errmsg buffer of ERRMSG_LEN bytes; always NUL-terminated, cut when too long.
 * errmsg may be NULL. */
void errmsg_set(char *errmsg, const char *fmt, ...) __attribute__((format(printf, 2, 3)));
/* Sets the message, and has the value `result`: return errmsg_fail(ERR_IO, errmsg, "cannot read %s", path); */
#define errmsg_fail(result, errmsg, ...) (errmsg_set(errmsg, __VA_ARGS__), (result))

/* In a function whose last named parameter is `format`: snprintf() of it and the arguments that follow. */
#define FORMAT_ARGUMENTS(ret, size, format)      \
    do {                                         \
        va_list arguments;                       \
        va_start(arguments, format);             \
        vsnprintf(ret, size, format, arguments); \
        va_end(arguments);                       \
    } while (0)

#endif
