/* The virtual IP as a setting of the cluster: the section virtual_ip of the dynamic configuration, which `pgquorum vip`
 * writes. Where it says anything about a member's site, it overrides vip.address in that member's file. */
#ifndef PGQUORUM_CLUSTER_VIP_H
#define PGQUORUM_CLUSTER_VIP_H

#include "pgquorum/config/config.h"
#include "pgquorum/config/key_error.h"

#define CLUSTER_VIP_KEY "virtual_ip"
#define CLUSTER_VIP_NONE "none" /* in place of an address */

/* Each function takes the section, or NULL if there is none. */

/* Returns 0 or ERR_INVALID. */
int cluster_vip_check(const json_t *section, struct key_error *error);
/* The entry for a site, or else the general one: an address or CLUSTER_VIP_NONE. NULL leaves it to the files. */
const char *cluster_vip_of_site(const json_t *section, const char *site);
/* The address that a member uses, on the interface that its file names. The family is 0 if it has none. */
struct vip_address cluster_vip_of_member(const json_t *section, const struct config *config);
/* Whether postgresql.listen includes that address. */
bool config_listens_on_vip(const struct config *config, const struct vip_address *vip);

#endif
