/* Lists of file actions. A caller builds a list on the event loop, and a task carries it out in the thread pool, up to
 * the first failure. A "marker" is a file outside the data directory which says that work on that directory, such as a
 * base backup, is unfinished. */
#ifndef PGQUORUM_FILES_H
#define PGQUORUM_FILES_H

#include "os/fs.h"
#include "pgdata/files/neighbours.h"

struct pg;

enum { PG_FILES_MAX = 32 };

enum file_kind {
    FILE_WRITE,          /* text, atomically, only when the contents differ */
    FILE_ENSURE,         /* create when missing; it is given `text` while it is empty */
    FILE_TOUCH,          /* create empty or truncate */
    FILE_REMOVE,         /* when it exists */
    FILE_UNMARK,         /* same, and synced: after a power cut a marker that is back would condemn good data */
    FILE_NO_SERVER,      /* ERR_EXISTS when a server runs in the data directory; removes a stale postmaster.pid */
    FILE_ORIGINAL,       /* rename path to other once: not when other exists, not when it was generated */
    FILE_AUTO,           /* drop recovery settings, and the parameter `text`, from postgresql.auto.conf */
    FILE_MKDIR,          /* with parents of one level; existing is fine */
    FILE_RMDIR,          /* an empty directory */
    FILE_APPEND,         /* text, when the file does not hold it yet */
    FILE_MARK,           /* like FILE_WRITE, and synced with its directory before anything goes on */
    FILE_CLAIM,          /* write the marker `path` for work of kind `text` in the directory `other` (claim.h) */
    FILE_GIVE_BACK,      /* FILE_UNMARK if no restore has changed the data directory `other`, else FILE_CLAIM */
    FILE_EXPECT_EMPTY,   /* ERR_EXISTS when the directory is not */
    FILE_EXPECT_CLAIMED, /* ERR_EXISTS when it is not empty, and the marker `other` names another directory */
    FILE_NO_LOST_FOUND,  /* remove lost+found from the directory; fails unless it is empty */
    FILE_DELETE,         /* files_add_delete() */
    FILE_CLEAR_WAL,      /* remove what is in files.waldir if the marker `path` says that unfinished work has left it */
    FILE_RENAME,         /* path, when it exists, to other; fails if that is a directory with contents */
    FILE_ASIDE,          /* same, unless the directory is a link or links lead out of it: nothing happens then */
    FILE_CALL,           /* files_add_call() */
};
struct files;
struct file_action;
/* An action that another module defines. It runs in the pool, and returns 0 or files->job.err. */
typedef int (*file_call)(struct files *files, const struct file_action *action);

struct file_action {
    enum file_kind kind;
    file_call call;
    char *path, *other, *text;
    int mode;
    enum deletion_proof proof;
    bool optional; /* failure is ignored */
};
struct files {
    struct job job;
    struct file_action actions[PG_FILES_MAX];
    unsigned n;
    bool failed;              /* an action could not be added: out of memory */
    bool changed;             /* an action has written, appended to or replaced a file */
    struct conf_judge *judge; /* owned; lets PostgreSQL check new configuration texts. NULL: no check is due */
    void (*judge_free)(struct conf_judge *judge);
    struct own_files *own;         /* these three for conf/own_files.h */
    char foreign_dir[PG_PATH_LEN]; /* where foreign text is kept; "" if it is not watched for */
    char foreign[NAME_LEN];        /* the names of the files that had some */
    char waldir[PG_PATH_LEN];      /* where initdb or a copy is told to put the WAL, "" inside the data directory */
};
/* NULL when out of memory. Whatever adds to a list accepts that, and op_files() reports it. */
struct files *files_new(void);
/* Texts are copied. */
void files_add(struct files *files, enum file_kind kind, const char *path, const char *other, const char *text,
               int mode, bool optional);
void files_add_call(struct files *files, file_call call, const char *path, const char *other, const char *text);
/* An action on the file `name` of the data directory. */
void files_add_in(struct files *files, const struct pg *pg, enum file_kind kind, const char *name);
/* A marker may be kept in two places (pg->marker, pg->marker2). Returns the path of the copy to rely on: a failure to
 * write it stops the work, while a failure to write the other copy is ignored. */
const char *sure_marker(const struct pg *pg);
/* Adds data_delete() of the data directory or a neighbour, with sure_marker() as the marker file. */
void files_add_delete(struct files *files, const struct pg *pg, enum neighbour_kind kind, enum deletion_proof proof,
                      bool optional);
/* Adds an action that moves the whole data directory to that neighbour. This and its deletion are traced, because the
 * directory may hold the only copy of the data. */
void files_add_move(struct files *files, const struct pg *pg, enum file_kind kind, enum neighbour_kind to,
                    bool optional);
/* The same action on each of the markers. */
void files_add_markers(struct files *files, const struct pg *pg, enum file_kind kind, const char *other,
                       const char *text);
bool files_untouched(const char *data_dir); /* in the pool; see KEPT_UNTOUCHED_FILE */
/* In the pool: FILE_WRITE. With `sync`, a changed file is synced with its directory. */
int files_write(struct files *files, const struct file_action *action, bool sync);

#endif
