#include "http/relay/relay.h"
#include "internal.h"

#include <string.h>

struct route {
    enum http_method method;
    const char *name; /* first path segment */
    void (*handle)(struct http_request *r);
    bool by_anyone; /* access checks: not for members only (POST /failsafe) */
};

static const struct route routes[] = {
    {HTTP_METHOD_GET, "patroni", api_patroni, false},
    {HTTP_METHOD_GET, "liveness", api_liveness, false},
    {HTTP_METHOD_GET, "readiness", api_readiness, false},
    {HTTP_METHOD_GET, "may-stop", api_may_stop, false},
    {HTTP_METHOD_GET, "cluster", api_cluster, false},
    {HTTP_METHOD_GET, "history", api_history, false},
    {HTTP_METHOD_GET, "changes", api_changes, false},
    {HTTP_METHOD_GET, "config", api_config, false},
    {HTTP_METHOD_GET, "config-status", api_config_status, false},
    {HTTP_METHOD_POST, "check-config", api_check_config, false},
    {HTTP_METHOD_GET, "metrics", api_metrics, false},
    {HTTP_METHOD_GET, "failsafe", api_failsafe, false},
    {HTTP_METHOD_GET, "state", api_state, false},
    {HTTP_METHOD_GET, "raft", api_raft, false},
    {HTTP_METHOD_GET, "slots", api_slots, false},
    {HTTP_METHOD_GET, "findings", api_findings, false},
    {HTTP_METHOD_GET, "verdict", api_verdict, false},
    {HTTP_METHOD_HEAD, "verdict", api_verdict, false},
    {HTTP_METHOD_GET, "logs", api_logs, false},
    {HTTP_METHOD_GET, "explain", api_explain, false},
    {HTTP_METHOD_GET, "events", api_events, false},
    {HTTP_METHOD_GET, "activity", api_activity, false},
    {HTTP_METHOD_GET, "dashboard", api_dashboard, false},
    {HTTP_METHOD_GET, "docs", api_docs, false},
    {HTTP_METHOD_PATCH, "config", api_patch_config, false},
    {HTTP_METHOD_PUT, "config", api_put_config, false},
    {HTTP_METHOD_DELETE, "config", api_delete_config, false},
    {HTTP_METHOD_DELETE, "members", api_delete_member, false},
    {HTTP_METHOD_POST, "members", api_member_action, false},
    {HTTP_METHOD_POST, "replace", api_replace, false},
    {HTTP_METHOD_DELETE, "replace", api_delete_replace, false},
    {HTTP_METHOD_GET, "tokens", api_tokens, false},
    {HTTP_METHOD_POST, "tokens", api_create_token, false},
    {HTTP_METHOD_DELETE, "tokens", api_delete_token, false},
    {HTTP_METHOD_POST, "secrets", api_add_secret, false},
    {HTTP_METHOD_GET, "notify", api_notify, false},
    {HTTP_METHOD_POST, "notify", api_test_notify, false},
    {HTTP_METHOD_POST, "switchover", api_switchover, false},
    {HTTP_METHOD_POST, "failover", api_failover, false},
    {HTTP_METHOD_POST, "takeover", api_takeover, false},
    {HTTP_METHOD_DELETE, "switchover", api_delete_switchover, false},
    {HTTP_METHOD_POST, "restart", api_restart, false},
    {HTTP_METHOD_DELETE, "restart", api_delete_restart, false},
    {HTTP_METHOD_GET, "backups", api_backups, false},
    {HTTP_METHOD_GET, "procedures", api_procedures, false},
    {HTTP_METHOD_POST, "procedures", api_start_procedure, false},
    {HTTP_METHOD_PATCH, "procedures", api_steer_procedure, false},
    {HTTP_METHOD_DELETE, "procedures", api_cancel_procedure, false},
    {HTTP_METHOD_POST, "reload", api_reload, false},
    {HTTP_METHOD_POST, "reinitialize", api_reinitialize, false},
    {HTTP_METHOD_POST, "failsafe", api_post_failsafe, true},
    {HTTP_METHOD_POST, "sigterm", api_sigterm, false},
};

static const struct route *router_find(const struct http_request *r)
{
    const char *name = r->path + strspn(r->path, "/");
    size_t len = strcspn(name, "/");

    return FIRST_OF(routes, LENGTH_OF(routes), entry,
                    entry->method == r->method && strlen(entry->name) == len && strncmp(entry->name, name, len) == 0);
}

static bool only_reads(const struct http_request *r)
{
    return r->method == HTTP_METHOD_GET || r->method == HTTP_METHOD_HEAD || r->method == HTTP_METHOD_OPTIONS;
}

enum body_use router_body_use(const struct http_request *r)
{
    const struct route *route = router_find(r);

    if (r->via != HTTP_VIA_NETWORK)
        return BODY_NEEDED;
    if (only_reads(r))
        return BODY_IGNORED;
    return route != NULL && access_judge(r->http->access, r, !route->by_anyone) == ACCESS_GRANTED ? BODY_NEEDED
                                                                                                  : BODY_REFUSED;
}

void router_dispatch(struct http_request *r)
{
    const struct route *route;
    char text[64];

    if (relay_forward(r))
        return;
    route = router_find(r);
    if (only_reads(r)) {
        if (route != NULL)
            route->handle(r);
        else
            api_health(r);
        return;
    }
    if (route == NULL) {
        snprintf(text, sizeof text, "Unsupported method ('%s')", r->method_name);
        reply_error(r, 501, text);
        return;
    }
    if (!access_check(r->http->access, r, !route->by_anyone))
        return;
    if (!route->by_anyone) { /* the others are nodes among themselves */
        api_author(r, text, sizeof text);
        log_info(r->http->log, "API: %s %.200s by %s", r->method_name, r->path, text);
    }
    route->handle(r);
}
