#include "http/relay/relay.h"
#include "internal.h"

#include <string.h>

struct route {
    enum http_method method;
    const char *name; /* first path segment */
    void (*handle)(struct http_request *r);
    /* BY_ANYONE: the access checks are not for members only. CONSISTENT: it takes ?consistent. */
    enum { PLAIN,
           BY_ANYONE,
           CONSISTENT } kind;
};

static const struct route routes[] = {
    {HTTP_METHOD_GET, "patroni", api_patroni, PLAIN},
    {HTTP_METHOD_GET, "liveness", api_liveness, PLAIN},
    {HTTP_METHOD_GET, "readiness", api_readiness, PLAIN},
    {HTTP_METHOD_GET, "may-stop", api_may_stop, PLAIN},
    {HTTP_METHOD_GET, "cluster", api_cluster, CONSISTENT},
    {HTTP_METHOD_GET, "history", api_history, CONSISTENT},
    {HTTP_METHOD_GET, "changes", api_changes, PLAIN},
    {HTTP_METHOD_GET, "config", api_config, CONSISTENT},
    {HTTP_METHOD_GET, "config-status", api_config_status, PLAIN},
    {HTTP_METHOD_POST, "check-config", api_check_config, PLAIN},
    {HTTP_METHOD_POST, "check-needs", api_check_needs, PLAIN},
    {HTTP_METHOD_GET, "metrics", api_metrics, PLAIN},
    {HTTP_METHOD_GET, "failsafe", api_failsafe, PLAIN},
    {HTTP_METHOD_GET, "state", api_state, CONSISTENT},
    {HTTP_METHOD_GET, "raft", api_raft, PLAIN},
    {HTTP_METHOD_GET, "slots", api_slots, PLAIN},
    {HTTP_METHOD_GET, "findings", api_findings, PLAIN},
    {HTTP_METHOD_GET, "verdict", api_verdict, PLAIN},
    {HTTP_METHOD_HEAD, "verdict", api_verdict, PLAIN},
    {HTTP_METHOD_GET, "logs", api_logs, PLAIN},
    {HTTP_METHOD_GET, "explain", api_explain, PLAIN},
    {HTTP_METHOD_GET, "events", api_events, PLAIN},
    {HTTP_METHOD_GET, "activity", api_activity, PLAIN},
    {HTTP_METHOD_GET, "samples", api_samples, PLAIN},
    {HTTP_METHOD_GET, "clients", api_clients, PLAIN},
    {HTTP_METHOD_GET, "dashboard", api_dashboard, PLAIN},
    {HTTP_METHOD_GET, "docs", api_docs, PLAIN},
    {HTTP_METHOD_PATCH, "config", api_patch_config, PLAIN},
    {HTTP_METHOD_PUT, "config", api_put_config, PLAIN},
    {HTTP_METHOD_DELETE, "config", api_delete_config, PLAIN},
    {HTTP_METHOD_DELETE, "members", api_delete_member, PLAIN},
    {HTTP_METHOD_POST, "members", api_member_action, PLAIN},
    {HTTP_METHOD_POST, "replace", api_replace, PLAIN},
    {HTTP_METHOD_DELETE, "replace", api_delete_replace, PLAIN},
    {HTTP_METHOD_GET, "tokens", api_tokens, PLAIN},
    {HTTP_METHOD_POST, "tokens", api_create_token, PLAIN},
    {HTTP_METHOD_DELETE, "tokens", api_delete_token, PLAIN},
    {HTTP_METHOD_POST, "secrets", api_add_secret, PLAIN},
    {HTTP_METHOD_GET, "notify", api_notify, PLAIN},
    {HTTP_METHOD_POST, "notify", api_test_notify, PLAIN},
    {HTTP_METHOD_POST, "switchover", api_switchover, PLAIN},
    {HTTP_METHOD_POST, "failover", api_failover, PLAIN},
    {HTTP_METHOD_POST, "takeover", api_takeover, PLAIN},
    {HTTP_METHOD_POST, "one-disk", api_one_disk, PLAIN},
    {HTTP_METHOD_DELETE, "switchover", api_delete_switchover, PLAIN},
    {HTTP_METHOD_POST, "restart", api_restart, PLAIN},
    {HTTP_METHOD_DELETE, "restart", api_delete_restart, PLAIN},
    {HTTP_METHOD_GET, "backups", api_backups, PLAIN},
    {HTTP_METHOD_GET, "procedures", api_procedures, PLAIN},
    {HTTP_METHOD_POST, "procedures", api_start_procedure, PLAIN},
    {HTTP_METHOD_PATCH, "procedures", api_steer_procedure, PLAIN},
    {HTTP_METHOD_DELETE, "procedures", api_cancel_procedure, PLAIN},
    {HTTP_METHOD_GET, "reserve", api_reserve, PLAIN},
    {HTTP_METHOD_POST, "reserve", api_change_reserve, PLAIN},
    {HTTP_METHOD_POST, "reload", api_reload, PLAIN},
    {HTTP_METHOD_POST, "reinitialize", api_reinitialize, PLAIN},
    {HTTP_METHOD_POST, "failsafe", api_post_failsafe, BY_ANYONE},
    {HTTP_METHOD_POST, "sigterm", api_sigterm, PLAIN},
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
    if (route == NULL || access_judge(r->http->access, r, route->kind != BY_ANYONE) != ACCESS_GRANTED)
        return BODY_REFUSED;
    return BODY_NEEDED;
}

void router_dispatch(struct http_request *r)
{
    const struct route *route;
    char text[64];

    if (relay_forward(r))
        return;
    route = router_find(r);
    if (only_reads(r)) {
        if (route == NULL)
            api_health(r);
        else if (route->kind == CONSISTENT)
            api_read(r, route->handle);
        else
            route->handle(r);
        return;
    }
    if (route == NULL) {
        snprintf(text, sizeof text, "Unsupported method ('%s')", r->method_name);
        reply_error(r, 501, text);
        return;
    }
    if (!access_check(r->http->access, r, route->kind != BY_ANYONE))
        return;
    if (route->kind != BY_ANYONE) { /* the others are nodes among themselves */
        api_author(r, text, sizeof text);
        log_info(r->http->log, "API: %s %.200s by %s", r->method_name, r->path, text);
    }
    route->handle(r);
}
