/* The virtual IP of a member in /cluster and /patroni. */

#include "http/internal.h"
#include "pgquorum/api/cluster.h"

struct api_vip vip_document(const struct vip_status *status)
{
    return (struct api_vip){.present = status->address[0] != '\0',
                            .address = status->address,
                            .interface = status->interface,
                            .held = status->held,
                            .error = status->error,
                            .conflict = status->conflict,
                            .taken = status->taken};
}
