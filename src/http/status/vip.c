/* The virtual IP of a member in /cluster and /patroni. */

#include "http/internal.h"
#include "pgquorum/base/json.h"

json_t *vip_document(const struct vip_status *status)
{
    json_t *vip;

    if (status->address[0] == 0)
        return NULL;
    vip = json_object();
    json_add_text(vip, "address", status->address);
    json_add_text(vip, "interface", status->interface);
    json_add(vip, "held", json_boolean(status->held));
    json_add_text(vip, "error", status->error);
    json_add_text(vip, "conflict", status->conflict);
    json_add_text(vip, "taken", status->taken);
    return vip;
}
