/* The dates of the certificates that pgquorum issues, and when it replaces one because of them. Pure.
 *
 * A "lasting" certificate is valid from 1970 to 9999, so that no clock can make a member refuse it. Any other server
 * certificate is valid for 800 days, because Apple's clients refuse more than 825. */
#ifndef PGQUORUM_VALIDITY_H
#define PGQUORUM_VALIDITY_H

#include <stdbool.h>
#include <stdint.h>

struct validity { /* Unix times; zeroed: there is no certificate */
    int64_t from_s, until_s;
};

/* RFC 5280 reserves the last second of 9999 for a certificate without an end. */
#define VALIDITY_LASTING ((struct validity){.from_s = 0, .until_s = INT64_C(253402300799)})

bool validity_is_lasting(struct validity v);
struct validity validity_of_ten_years(int64_t now_s);
/* For a server certificate that is issued now. It never ends before the `former` one, since this clock may be behind
 * those of the clients. */
struct validity validity_renewed(struct validity former, int64_t now_s);
/* Whether a server certificate that is not lasting should get the dates of validity_renewed(). */
bool validity_needs_renewal(struct validity v, int64_t now_s);

#endif
