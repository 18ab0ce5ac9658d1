/* Validates the `vip` section of the local configuration. The virtual IP moves with the primary, so no node may use it
 * as its own address. */

#include "loading.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/vip_address.h"
#include "pgquorum/config/cluster_vip.h"
#include "pgquorum/config/config.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <string.h>

/* Does "host[,host...]:port" name the virtual IP? With `wildcards`, also by listening on all its family's addresses. */
static bool names_vip(const struct vip_address *vip, const char *address, bool wildcards)
{
    char hosts[ADDR_LEN], *rest = NULL;
    uint8_t bytes[sizeof(vip->bytes)];
    int port;

    if (address == NULL || config_split_address(address, 1, hosts, sizeof(hosts), &port) != 0)
        return false;
    for (const char *host = strtok_r(hosts, ",", &rest); host != NULL; host = strtok_r(NULL, ",", &rest)) {
        if (wildcards && (strcmp(host, "*") == 0 || strcmp(host, vip->family == AF_INET ? "0.0.0.0" : "::") == 0))
            return true;
        if (inet_pton((int)vip->family, host, bytes) == 1 && memcmp(bytes, vip->bytes, vip_address_size(vip)) == 0)
            return true;
    }
    return false;
}

/* Returns the key that uses the virtual IP as a node's own address, or NULL. */
static const char *key_naming_vip(const struct config *config)
{
    const struct vip_address *vip = &config->vip.parsed;
    const char *const own[][2] = {
        {"raft.self_addr", config->raft.self_addr},
        {"raft.bind_addr", config->raft.bind_addr},
        {"restapi.listen", config->restapi.listen},
        {"restapi.connect_address", config->restapi.connect_address},
        {"postgresql.connect_address", config->postgresql.connect_address},
    };

    for (size_t i = 0; i < sizeof(own) / sizeof(own[0]); i++) {
        if (names_vip(vip, own[i][1], false))
            return own[i][0];
    }
    if (ANY_OF(config->raft.partner_addrs.items, config->raft.partner_addrs.n, item, names_vip(vip, *item, false)))
        return "raft.partner_addrs";
    return names_vip(vip, config->postgresql.listen, false) ? "postgresql.listen" : NULL;
}

bool config_listens_on_vip(const struct config *config, const struct vip_address *vip)
{
    return names_vip(vip, config->postgresql.listen, true);
}

void config_check_vip(struct loading *l)
{
    struct config_vip *vip = &l->config->vip;
    const char *expected, *key;

    if (l->use != CONFIG_RUN && l->use != CONFIG_CHECK)
        return;
    if (vip->interface != NULL && !vip_interface_valid(vip->interface)) {
        config_problem(l, "vip.interface", "'%.80s' is not allowed; expected a network interface, such as eth0",
                       vip->interface);
    }
    if (vip->address == NULL) {
        if (vip->interface != NULL)
            config_remark(l, "vip.address", "is missing, so vip.interface applies only after `pgquorum vip set`");
        return;
    }
    expected = vip_address_parse(vip->address, &vip->parsed);
    if (expected != NULL) {
        config_problem(l, "vip.address", "'%.80s' is not allowed; expected %s", vip->address, expected);
        return;
    }
    if (vip->interface != NULL)
        snprintf(vip->parsed.interface, sizeof(vip->parsed.interface), "%s", vip->interface);
    key = key_naming_vip(l->config);
    if (key != NULL) {
        config_problem(l, "vip.address",
                       "is also in %s; expected an address that no node depends on, since it moves between hosts", key);
    } else if (!config_listens_on_vip(l->config, &vip->parsed)) {
        config_remark(l, "postgresql.listen",
                      "PostgreSQL will not accept connections on vip.address; listen on '%s' unless clients connect "
                      "through a pooler",
                      vip->parsed.family == AF_INET ? "0.0.0.0" : "*");
    }
}
