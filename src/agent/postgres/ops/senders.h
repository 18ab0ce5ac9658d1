#ifndef PGQUORUM_SENDERS_H
#define PGQUORUM_SENDERS_H

struct pg;

/* During a stop, now and then: walsenders whose standby does not answer do not hold it up. */
void senders_check(struct pg *pg);

#endif
