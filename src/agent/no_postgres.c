#include "pgquorum/agent/no_postgres.h"

#include "pgquorum/base/err.h"

static const struct pg_facts *none_facts(void *ctx)
{
    const struct no_postgres *n = ctx;

    return &n->facts;
}

static int none_order(void *ctx, const struct pg_order *order)
{
    (void)ctx;
    return order->kind == PG_ORDER_LOOK ? 0 : ERR_INVALID; /* the facts stand from the beginning */
}

static void none_act(void *ctx)
{
    (void)ctx;
}

static void none_settings(void *ctx, const struct dynconf *dynconf)
{
    (void)ctx;
    (void)dynconf;
}

static void none_upstream(void *ctx, const struct pg_upstream *upstream)
{
    (void)ctx;
    (void)upstream;
}

static void none_slots(void *ctx, const struct slot_want *slots, unsigned n)
{
    (void)ctx;
    (void)slots;
    (void)n;
}

static void none_change(void *ctx, const struct slot_step *steps, unsigned n)
{
    (void)ctx;
    (void)steps;
    (void)n;
}

static void none_text(void *ctx, const char *text)
{
    (void)ctx;
    (void)text;
}

static void none_file(void *ctx, enum pg_file which, const char *text)
{
    (void)ctx;
    (void)which;
    (void)text;
}

static bool none_pending(void *ctx, enum pg_file which)
{
    (void)ctx;
    (void)which;
    return false;
}

static void none_archive_use(void *ctx, struct archive_wants wants)
{
    (void)ctx;
    (void)wants;
}

static void none_switch(void *ctx, bool on)
{
    (void)ctx;
    (void)on;
}

static void none_callback(void *ctx, const char *action, const char *role)
{
    (void)ctx;
    (void)action;
    (void)role;
}

static void none_wal(void *ctx, uint64_t lsn)
{
    (void)ctx;
    (void)lsn;
}

static void none_tail(void *ctx, const struct wal_rest *rest)
{
    (void)ctx;
    (void)rest;
}

static bool none_settings_loaded(void *ctx)
{
    (void)ctx;
    return true;
}

static void none_slot_route(void *ctx, const struct slot_route *route)
{
    (void)ctx;
    (void)route;
}

static void none_members(void *ctx, const char *const *names, unsigned n)
{
    (void)ctx;
    (void)names;
    (void)n;
}

static void none_senders(void *ctx, uint32_t senders)
{
    (void)ctx;
    (void)senders;
}

static void none_timelines(void *ctx, const struct timeline_wants *wants)
{
    (void)ctx;
    (void)wants;
}

void no_postgres_port(struct no_postgres *n, struct port_postgres *ret)
{
    *n = (struct no_postgres){.facts = {.data = PG_DATA_EMPTY, .run = PG_RUN_NONE, .storage_ok = true,
                                        .progress_percent = 255}};
    *ret = (struct port_postgres){
        .ctx = n,
        .facts = none_facts,
        .order = none_order,
        .cancel = none_act,
        .fence = none_act,
        .refresh = none_act,
        .want_settings = none_settings,
        .settings_loaded = none_settings_loaded,
        .want_upstream = none_upstream,
        .want_slots = none_slots,
        .want_slot_route = none_slot_route,
        .want_members = none_members,
        .want_feedback = none_switch,
        .change_slots = none_change,
        .want_sync_names = none_text,
        .admit_clients = none_act,
        .want_checkpoint = none_act,
        .want_wal = none_wal,
        .add_wal = none_tail,
        .want_last_wal = none_switch,
        .want_unlogged = none_switch,
        .want_senders_ended = none_senders,
        .want_archiver_ended = none_switch,
        .want_archive_use = none_archive_use,
        .want_storage_probe = none_switch,
        .want_file = none_file,
        .file_pending = none_pending,
        .callback = none_callback,
        .want_timelines = none_timelines,
    };
}
