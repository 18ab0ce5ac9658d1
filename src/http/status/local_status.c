/* The state of the local configuration, in GET /patroni and as metrics. */
#include "http/internal.h"

#include "pgquorum/agent/primary_change.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/tls.h"

#include <inttypes.h>
#include <string.h>
#include <time.h>

struct local_status local_status_now(const struct http *h)
{
    struct local_status status = h->local != NULL ? *h->local : (struct local_status){0};

    status.expiry[CERTIFICATE_API] = tls_context_facts(h->tls).certificate.expiry;
    status.expiry[CERTIFICATE_API_CA] = tls_context_facts(h->tls).ca.expiry;
    return status;
}

static struct api_watchdog watchdog_document(struct json_pool *pool, const struct watchdog_status *w)
{
    return (struct api_watchdog){.present = w->state != NULL,
                                 .state = w->state,
                                 .timeout = (uint64_t)w->timeout_s,
                                 .minimum_ttl = (uint64_t)w->minimum_ttl_s,
                                 .nowayout = w->nowayout,
                                 .error = json_pool_copy(pool, w->error)};
}

void local_status_document(const struct http *h, struct json_pool *pool, struct api_agent *ours)
{
    struct local_status status = local_status_now(h);
    json_t *expiry = json_pool_keep(pool, json_object());

    for (unsigned use = 0; use < CERTIFICATE_USES; use++) {
        if (status.expiry[use].end_s != 0)
            json_add(expiry, certificate_settings[use], json_integer(status.expiry[use].end_s));
    }
    if (json_object_size(expiry) > 0)
        ours->certificate_expiry = expiry;
    ours->watchdog = watchdog_document(pool, &status.watchdog);
    ours->reload_failed = status.reload_failed;
    ours->agent_restart_keys = json_pool_copy(pool, status.restart_keys);
    ours->credentials_problem = json_pool_copy(pool, status.peer_problem);
}

void api_changes(struct http_request *r)
{
    json_t *changes = local_status_now(r->http).changes;

    reply_json(r, 200, NULL, changes != NULL ? json_incref(changes) : json_array());
}

static void flag(struct buf *out, const char *labels, const char *name, const char *help, bool value)
{
    metric_head(out, name, "gauge", help);
    buf_printf(out, "%s%s %d\n", name, labels, value);
}

/* Only the new primary reports a change: a node that lagged may have missed the request and recorded a wrong cause. */
static void takeover_metrics(const struct http *h, const json_t *changes, const char *labels, struct buf *out)
{
    const char *name = "pgquorum_takeover_timestamp_seconds";

    metric_head(out, name, "gauge", "When this node last became the leader, for each cause in `GET /changes`.");
    for (enum change_cause cause = 0; cause <= CAUSE_LEASE_EXPIRED; cause++) {
        const char *to, *recorded, *time, *newest = NULL;
        struct tm tm = {0};

        EACH_ITEM(changes, change) {
            if (json_unpack(change, "{s:s, s:s, s:s}", "to", &to, "cause", &recorded, "time", &time) == 0 &&
                strcmp(to, h->config->name) == 0 && strcmp(recorded, change_cause_name(cause)) == 0)
                newest = time;
        }
        if (newest != NULL && strptime(newest, "%Y-%m-%dT%H:%M:%S", &tm) != NULL) {
            buf_printf(out, "%s%.*s,cause=\"%s\"} %" PRId64 "\n", name, (int)strlen(labels) - 1, labels,
                       change_cause_name(cause), (int64_t)timegm(&tm));
        }
    }
}

static void certificate_sample(struct buf *out, const char *name, const char *labels, unsigned use, int64_t time_s)
{
    if (time_s != 0) {
        buf_printf(out, "%s%.*s,setting=\"%s\"} %" PRId64 "\n", name, (int)strlen(labels) - 1, labels,
                   certificate_settings[use], time_s);
    }
}

void local_status_metrics(const struct http *h, const char *labels, struct buf *out)
{
    const char *expiry = "pgquorum_certificate_expiry_timestamp_seconds";
    const char *warning = "pgquorum_certificate_warning_timestamp_seconds";
    struct local_status status = local_status_now(h);

    metric_head(out, expiry, "gauge", "When the first certificate of a file in use expires.");
    for (unsigned use = 0; use < CERTIFICATE_USES; use++)
        certificate_sample(out, expiry, labels, use, status.expiry[use].end_s);
    metric_head(out, warning, "gauge", "From when on the renewal of a certificate in that file is late.");
    for (unsigned use = 0; use < CERTIFICATE_USES; use++)
        certificate_sample(out, warning, labels, use, status.expiry[use].warn_s);
    flag(out, labels, "pgquorum_reload_failed", "1 if the last reload of the local file was refused, 0 otherwise.",
         status.reload_failed);
    flag(out, labels, "pgquorum_raft_credentials_failing",
         "1 if a new connection to a member fails with the reloaded credentials, 0 otherwise.",
         status.peer_problem[0] != 0);
    takeover_metrics(h, status.changes, labels, out);
}
