/* Reports each site (a group of members, such as a data center) in GET /cluster, /explain and /metrics: its role, its
 * lag, and what would happen if it were lost. */

#include "http/internal.h"
#include "pgquorum/agent/forecast.h"
#include "pgquorum/api/cluster.h"
#include "pgquorum/base/buf.h"

#include <string.h>

const struct api_site *sites_document(struct json_pool *pool, const struct forecast *f, size_t *ret_nr)
{
    struct site_forecast sites[MEMBERS_MAX];
    unsigned n = f != NULL ? forecast_sites(f, sites) : 0;
    struct api_site *rows = n > 0 ? json_pool_array(pool, n, sizeof(*rows)) : NULL;

    *ret_nr = rows != NULL ? n : 0;
    for (size_t i = 0; i < *ret_nr; i++) {
        const struct site_forecast *site = &sites[i];
        bool remote = site->databases > 0 && f->view.cluster.home[0] != 0;
        enum site_mode mode = f->view.cluster.site_mode;
        const char *role = remote && mode != SITES_LABELS ? site_mode_names[mode] : NULL;

        rows[i] = (struct api_site){.present = true,
                                    .name = json_pool_copy(pool, site->name),
                                    .role = site->home ? "primary" : role,
                                    .reachable = site->reachable,
                                    .if_lost_code = site_losses[site->loss].code,
                                    .if_lost = site_losses[site->loss].text};
        if (site->lag_s != LAG_UNKNOWN)
            rows[i].lag_seconds = json_known(site->lag_s);
    }
    return rows;
}

void sites_metrics(const struct forecast *f, const char *labels, struct buf *out)
{
    static const char *const metric[] = {"pgquorum_site_lag_seconds",
                                         "Age of the oldest WAL that no member of the site has received."};
    struct site_forecast sites[MEMBERS_MAX];
    unsigned n = f != NULL ? forecast_sites(f, sites) : 0;
    char name[2 * NAME_LEN];

    metric_head(out, metric[0], "gauge", metric[1]);
    for (const struct site_forecast *site = sites; site < sites + n; site++) {
        label_escape(site->name, name, sizeof(name));
        if (site->lag_s != LAG_UNKNOWN)
            buf_printf(out, "%s%.*s,site=\"%s\"} %u\n", metric[0], (int)strlen(labels) - 1, labels, name, site->lag_s);
    }
}
