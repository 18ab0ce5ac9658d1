/* An LSN as PostgreSQL writes it, such as "16/B374D848". Pure. */
#ifndef PGQUORUM_LSN_H
#define PGQUORUM_LSN_H

#include <stdbool.h>
#include <stdint.h>

enum { LSN_LEN = 20 };

/* False if the text is anything else. */
bool lsn_parse(const char *text, uint64_t *ret);
void lsn_text(uint64_t lsn, char ret[LSN_LEN]);

#endif
