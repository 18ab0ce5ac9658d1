#ifndef PGQUORUM_WALDUMP_RESUME_H
#define PGQUORUM_WALDUMP_RESUME_H

struct pg;

/* The step after pg_waldump, which ended with `err`. If op.scan was suspended at a record with a
 * user's text, reads the remaining records from the WAL files. Continues with op.after_scan. */
void waldump_resume(struct pg *pg, int err);

#endif
