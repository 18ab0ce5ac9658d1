/* What `explain` advises for a member's obstacle, and for the reason of its decision. */
#ifndef PGQUORUM_CLI_ADVICE_H
#define PGQUORUM_CLI_ADVICE_H

/* Both take a code of GET /explain, and return NULL if there is nothing to do or the code is unknown. */
const char *advice_for_obstacle(const char *code);
const char *advice_for_reason(const char *code);

#endif
