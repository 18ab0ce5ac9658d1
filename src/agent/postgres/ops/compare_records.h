/* The part of CHECK_DIVERGENCE that compares WAL records, which can differ despite equal timelines and positions. */
#ifndef PGQUORUM_COMPARE_RECORDS_H
#define PGQUORUM_COMPARE_RECORDS_H

struct pg;

/* Sets pg_result.records, if the order asks for that, and answers a WAL receiver whose overlap differs. The result must
 * have the comparison of the timelines. `history` is the text of the primary's history file, and must outlast this. */
void seq_compare_records(struct pg *pg, const char *history, void (*after)(struct pg *pg, int err));

#endif
