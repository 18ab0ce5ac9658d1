/* The operation LOOK inspects the data directory, and adopts a server that already runs there. Its file writes the
 * facts about that directory, so other operations change them through the functions below. */
#ifndef PGQUORUM_LOOK_H
#define PGQUORUM_LOOK_H

#include "pgquorum/agent/postgres.h"

struct pg;

void order_look(struct pg *pg);

/* For the operations that change the data directory. */
void data_set(struct pg *pg, enum pg_data data, bool half_rewound);
void data_set_lent(struct pg *pg, bool upgrading);
void data_look_again(struct pg *pg);
void data_set_signals(struct pg *pg, bool standby_signal, bool recovery_signal);
void data_started(struct pg *pg);
void data_set_reinits(struct pg *pg, const struct reinit_record *reinits);
void data_take_dynamic_json(struct pg *pg, char **text, const char errmsg[REASON_LEN]); /* *text becomes NULL */

#endif
