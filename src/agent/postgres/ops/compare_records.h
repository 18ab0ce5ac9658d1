/* The part of CHECK_DIVERGENCE that compares WAL records, which can differ despite equal timelines and positions. */
#ifndef PGQUORUM_COMPARE_RECORDS_H
#define PGQUORUM_COMPARE_RECORDS_H

struct pg;

/* Sets pg_result.records, if the order asks for that. The result must have the comparison of the timelines, and
 * `history` is the text of the primary's history file. */
void seq_compare_records(struct pg *pg, const char *history, void (*after)(struct pg *pg, int err));

#endif
