#include "rotation_driver.h"

#include "agent/postgres/conf/settings.h"
#include "installed.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/policy/wall_clock.h"
#include "pgquorum/agent/procedures/procedure_data.h"
#include "pgquorum/agent/procedures/rotation.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/net_uv.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/config.h"
#include "pgquorum/config/managed.h"
#include "pgquorum/join/authority.h"
#include "pgquorum/raft/dcs.h"
#include "pgquorum/raft/engine.h"
#include "pgquorum/raft/state.h"
#include "pgquorum/raft/state_rotation.h"
#include "pgquorum/raft/state_transition.h"

#include <openssl/crypto.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

enum {
    TASK_EVERY_MS = 3600000,
    TASK_AGAIN_MS = 5000,
    IDLE_MS = 1000,
    ISSUE_EVERY_MS = 500,
    CHECK_EVERY_MS = 200,
    REVOKE_MS = 5000,
};

/* The wanted stages with their secrets: all, or those that this member has yet to take. NULL: it lacks a secret. */
static json_t *wanted_stages(const struct rotation_driver *k, bool only_due)
{
    const struct config *config = agent_config(k->store->agent);
    json_auto_t *stages = json_object();

    for (unsigned part = 0; part < ROTATION_PARTS; part++) {
        const char *name = rotation_parts[part];
        const json_t *wanted = json_object_get(k->want, name);
        const json_t *secret = json_object_get(k->store->saved, member_text(wanted, "id"));

        if (wanted == NULL || (config->witness && !rotation_for_witness(part)) ||
            (only_due && !rotation_is_due(json_object_get(config->managed, name), wanted)))
            continue;
        json_object_set_new(stages, name, json_deep_copy(wanted));
        if (strcmp(member_text(secret, "name"), name) != 0 ||
            json_object_set_new(json_object_get(stages, name), "secret", json_from_text(member_text(secret, "text"))))
            return NULL;
    }
    return json_incref(stages);
}

/* ---- the files ---- */

static void add_host(json_t *names, const char *address)
{
    char host[ADDR_LEN];

    if (address != NULL && config_split_address(address, 1, host, sizeof(host), &(int){0}) == 0)
        json_array_append_new(names, json_string(host));
}

/* The virtual IP of the file counts even if the cluster overrides it, and the cluster's only if the log is `current`.
 * Otherwise each start would issue a certificate for an outdated address. */
static json_t *own_names(const struct agent *agent, bool current)
{
    const struct config *config = agent_config(agent);
    const char *vip = config->vip.address;
    struct vip_address used = agent_vip(agent);
    json_t *names = json_array();
    char text[VIP_TEXT_LEN];

    add_host(names, config->restapi.connect_address);
    if (!config->witness)
        add_host(names, config->postgresql.connect_address);
    if (!config->witness && vip != NULL)
        json_array_append_new(names, json_stringn(vip, strcspn(vip, "/")));
    if (current && used.family != 0 && memcmp(used.bytes, config->vip.parsed.bytes, sizeof(used.bytes)) != 0)
        json_array_append_new(names, json_string(vip_address_text(&used, text)));
    return names;
}

/* Removes obsolete secrets from the store, and returns the names of the files to delete. These are the earlier secrets
 * of a part that has reached STAGE_DROP, and installed certificates that were replaced. */
static json_t *take_obsolete(struct secret_store *store, const json_t *stages, const json_t *installed)
{
    const json_t *loaded = installed_state(agent_config(store->agent));
    json_t *ids = json_array(), *secret;
    const char *id;
    void *next;

    json_object_foreach_safe(store->saved, next, id, secret)
    {
        const json_t *wanted = json_object_get(stages, member_text(secret, "name"));

        if ((member_count(wanted, "stage") == STAGE_DROP && strcmp(member_text(wanted, "id"), id) != 0) ||
            (member_is(loaded, "trusts", id) && !member_is(installed, "trusts", id))) {
            json_array_append_new(ids, json_string(id));
            json_object_del(store->saved, id);
        }
    }
    return ids;
}

static void task_run(struct work *work)
{
    managed_task_run(&((struct rotation_driver *)work)->task);
    OPENSSL_thread_stop();
}

static void task_done(struct work *work)
{
    struct rotation_driver *k = (struct rotation_driver *)work;
    struct managed_task *m = &k->task;

    k->working = false;
    k->idle_ms = 0;
    k->settled = m->job.err == 0 && !m->reload && k->task_ms != 0;
    k->unfit = m->unfit;
    k->wanted = m->wanted;
    k->foreign = m->foreign;
    json_replace(&k->authority, json_incref(m->authority));
    if (m->job.err != 0) {
        log_error(k->store->log, "cannot update the managed secrets, trying again: %s", m->job.errmsg);
        k->task_ms = uv_now(k->roles.loop) + TASK_AGAIN_MS;
    } else if (m->reload) {
        log_info(k->store->log, "the managed secrets or certificates have changed: reloading the configuration");
        k->reload(k->ctx);
    } else if (m->unfit && !m->witness) {
        log_error(k->store->log, "cannot reissue this member's certificate: the CA's key is missing or wrong");
    }
    managed_task_close(m);
}

static enum lasting_setting lasting_setting(const struct agent *agent, bool current)
{
    if (!current || !agent_dynconf_is_stored(agent))
        return LASTING_UNKNOWN;
    return agent_dynconf(agent)->lasting_certificates ? LASTING_ON : LASTING_OFF;
}

static void run_task(struct rotation_driver *k, bool current, bool rotating, uint64_t now_ms)
{
    const struct config *config = agent_config(k->store->agent);
    json_auto_t *stages = wanted_stages(k, true), *pem = NULL, *names = own_names(k->store->agent, current);
    json_auto_t *installed = installed_plan(k->store, &k->binding, current, &pem);
    bool staged = json_object_size(stages) > 0 || (installed && !json_equal(installed, installed_state(config)));
    /* Without a majority, the last task could not know the installed certificate, and so has not checked its file. */
    bool pem_unchecked = pem != NULL && !k->had_pem;
    bool renamed = current && !json_equal(names, k->names);
    enum lasting_setting lasting = lasting_setting(k->store->agent, current);
    int64_t wall_s = time(NULL);
    bool redated = (current && lasting != k->lasting) || llabs(wall_s - k->task_wall_s) > CLOCK_LEAP_S;

    if (k->working || (now_ms < k->task_ms && !(k->settled && (staged || pem_unchecked || renamed || redated))))
        return;
    k->lasting = lasting;
    k->task_wall_s = wall_s;
    json_replace(&k->names, json_deep_copy(names));
    k->had_pem = pem != NULL;
    k->task_ms = now_ms + TASK_EVERY_MS;
    k->settled = !rotating && !staged && installed == NULL && managed_authority_path(config->document, NULL) == NULL;
    if (k->settled) /* needs no thread */
        return;
    k->task = (struct managed_task){.state_dir = k->store->state_dir,
                                    .witness = config->witness,
                                    .lasting = lasting,
                                    .now_s = wall_s,
                                    .document = managed_without_installed(config),
                                    .written = json_deep_copy(config->written),
                                    .loaded = json_deep_copy(config->managed),
                                    .stages = json_incref(stages),
                                    .obsolete = take_obsolete(k->store, stages, installed),
                                    .installed = json_incref(installed),
                                    .pem = json_incref(pem),
                                    .names = json_incref(names),
                                    .delivery = k->delivery};
    k->delivery = NULL;
    k->working = true;
    k->work = (struct work){.run = task_run, .done = task_done};
    k->store->port->submit(k->store->port->ctx, &k->work);
}

void rotation_driver_reloaded(struct rotation_driver *k)
{
    k->settled = false;
    k->task_ms = k->idle_ms = 0;
}

/* ---- witnesses ---- */

static uint64_t trust_checksum(const json_t *authority)
{
    const char *used = member_text(authority, "ca_cert"), *accepted = member_text(authority, "accepted");

    return (uint64_t)crc32c(crc32c(0, used, strlen(used)), accepted, strlen(accepted)) + 1;
}

/* The dates that a witness has asked for in its report, if any. */
static struct validity witness_validity(const json_t *report)
{
    struct validity asked = {.from_s = (int64_t)member_count(report, "from"),
                             .until_s = (int64_t)member_count(report, "until")};

    if (asked.from_s >= 0 && asked.from_s < asked.until_s && asked.until_s < VALIDITY_LASTING.until_s)
        return asked;
    return validity_renewed((struct validity){0}, time(NULL));
}

static void serve_witnesses(struct rotation_driver *k, uint64_t now_ms)
{
    if (k->authority == NULL || !k->settled || now_ms < k->issued_ms + ISSUE_EVERY_MS ||
        strcmp(agent_state(k->store->agent)->lock.holder, agent_config(k->store->agent)->name) != 0 ||
        !agent_quorum(k->store->agent))
        return;
    k->issued_ms = now_ms;
    EACH_AGENT_MEMBER(k->store->agent, m) {
        json_auto_t *own = !m->absent && m->record->role == MEMBER_WITNESS ? json_from_text(m->status->rotation) : NULL;
        json_auto_t *delivery = NULL;

        if (json_given(own, "trust") != NULL &&
            (json_given(own, "unfit") != NULL || member_count(own, "trust") != trust_checksum(k->authority)))
            delivery = managed_issue(k->authority, json_object_get(own, "names"), m->name, witness_validity(own));
        if (delivery != NULL) {
            json_object_set(delivery, "ca_cert", json_object_get(k->authority, "ca_cert"));
            json_object_set(delivery, "accepted", json_object_get(k->authority, "accepted"));
            (void)confide(k->store->agent, m->record, CONFIDED_CERTIFICATE, delivery);
        }
    }
}

void rotation_driver_deliver(struct rotation_driver *k, uint64_t from, const char *text)
{
    const struct state *s = agent_state(k->store->agent);
    const struct state_member *leader = state_find_member(s, s->lock.holder);

    if (!agent_config(k->store->agent)->witness || !k->settled || leader == NULL || leader->node_id != from)
        return;
    k->delivery = json_from_text(text);
    rotation_driver_reloaded(k);
}

/* ---- observing a stage ---- */

static void revoked(void *ctx, int err, uint64_t index, const char *reason)
{
    /* tokens_revoked() reads the outcome from the replicated state. */
    (void)err;
    (void)index;
    (void)reason;
    ((struct rotation_driver *)ctx)->revoking = false;
}

static bool tokens_revoked(struct rotation_driver *k)
{
    struct dcs *dcs = agent_dcs(k->store->agent);
    const struct state_tokens *tokens = &dcs_state(dcs)->tokens;

    for (const struct token_record *token = tokens->records; token < tokens->records + tokens->records_nr; token++) {
        struct command c = {.type = COMMAND_TOKEN_REVOKE, .token.id = token->id};

        if (token->revoked)
            continue;
        if (!k->revoking && engine_state(dcs_engine(dcs)) == ENGINE_LEADER)
            k->revoking = dcs_propose(dcs, &c, REVOKE_MS, revoked, k) == 0;
        return false;
    }
    return true;
}

static const char *postgres_lack(struct rotation_driver *k, uint64_t now_ms)
{
    const struct member_status *self = agent_self(k->store->agent);

    /* The server of a parked restore's keeper stays down. An undo gives its data the roles of that moment. */
    if (transition_sets_aside(&agent_state(k->store->agent)->transition, self->name))
        return NULL;
    if (self->postmaster_start_us != k->server_us || self->state != PG_RUNNING) /* it may have been rewound */
        role_check_reset(&k->roles);
    k->server_us = self->postmaster_start_us;
    if (k->roles.passed)
        return NULL;
    if (self->state != PG_RUNNING || self->settings_loading)
        return "its PostgreSQL has not loaded the configuration";
    if (k->roles.sql == NULL && now_ms >= k->checked_ms + CHECK_EVERY_MS) {
        json_t *stages = wanted_stages(k, false);

        if (stages != NULL) {
            k->checked_ms = now_ms;
            role_check_begin(&k->roles, stages);
        }
    }
    return k->roles.lack != NULL ? k->roles.lack : "it is trying the logins";
}

/* Call once the old Raft secret is no longer accepted. A handshake that began before can still succeed with it, so the
 * connections are replaced only after the last of those. */
static bool connections_renewed(struct rotation_driver *k, uint64_t now_ms)
{
    if (k->renewed_ms == 0) {
        if (net_uv_has_former_handshake(k->net))
            return false;
        k->renewed_ms = now_ms;
    }
    return now_ms > k->renewed_ms && dcs_renew_connections(agent_dcs(k->store->agent), k->renewed_ms);
}

/* Why this member has not finished the rotation's step, as a literal; NULL once it has. */
static const char *lack(struct rotation_driver *k, const struct state_procedure *p, uint64_t now_ms)
{
    json_auto_t *due = wanted_stages(k, true);

    if (due == NULL)
        return "it has not received the new secrets; the other members must reach it at its raft.self_addr";
    if (json_object_size(due) > 0 || !k->settled)
        return "it has not stored and loaded its secrets; see its log";
    if (procedure_at(p) == ROTATE_REVOKE)
        return tokens_revoked(k) ? NULL : "a join token is not revoked yet";
    if (stage_in(k->want, PART_RAFT) == STAGE_DROP && !connections_renewed(k, now_ms))
        return "it still has connections by the old Raft secret";
    if (k->roles.pg != NULL && (json_given(k->want, "database") != NULL || json_given(k->want, "authority") != NULL))
        return postgres_lack(k, now_ms);
    return NULL;
}

static bool server_is_loading(const struct rotation_driver *k)
{
    return k->roles.pg != NULL && agent_facts(k->store->agent)->run == PG_RUN_UP && !settings_loaded(k->roles.pg);
}

static void publish(struct rotation_driver *k, const struct state_procedure *p, uint64_t now_ms)
{
    const struct config *config = agent_config(k->store->agent);
    const char *why = p != NULL ? lack(k, p, now_ms) : NULL;
    json_auto_t *report = json_object();

    for (unsigned part = 0; p != NULL && part < ROTATION_PARTS; part++) {
        const json_t *own = json_object_get(config->managed, rotation_parts[part]);

        if (secret_replaced_by_hand(config, rotation_parts[part], member_text(own, "id"))) {
            json_add(report, rotation_parts[part], json_pack("{s:b}", "by_hand", true));
        } else {
            json_add(report, rotation_parts[part],
                     json_pack("{s:O, s:O}", "id", json_object_get(own, "id"), "stage", json_object_get(own, "stage")));
        }
    }
    if (p != NULL && procedure_at(p) == FIRST_STEP) {
        json_object_set_new(report, "foreign", json_deep_copy(config->foreign));
        json_add_text(json_object_get(report, "foreign"), "authority",
                      k->foreign ? "it has certificates or CAs that pgquorum did not issue" : NULL);
        json_add_true(report, "knows_postgres",
                      same_text(document_text(config->written, SUPERUSER_KEY("username")), "postgres"));
    }
    if (p != NULL) {
        json_add(report, why != NULL ? "lack" : "version",
                 why != NULL ? json_string(why) : json_integer((json_int_t)k->version));
    }
    json_add_true(report, "failing", why != NULL && why == k->roles.lack && k->roles.failing);
    if (k->authority != NULL && !k->foreign && (p != NULL || config->witness))
        json_add(report, "trust", json_integer((json_int_t)trust_checksum(k->authority)));
    if (k->authority != NULL && config->witness) {
        json_add(report, "names", own_names(k->store->agent, false));
        json_add_true(report, "unfit", k->unfit);
    }
    if (config->witness && k->unfit) {
        json_add(report, "from", json_integer(k->wanted.from_s));
        json_add(report, "until", json_integer(k->wanted.until_s));
    }
    json_add(report, INSTALLED, installed_report(k->store->agent, server_is_loading(k)));
    agent_publish_rotation(k->store->agent, report);
}

/* Whether this node may act on the rotation's record. A node that has joined later, or is still reading its log, may
 * see the record of a rotation that has long ended. */
static bool is_current(const struct dcs *dcs, const struct state_procedure *p)
{
    return dcs_quorum(dcs) && dcs_caught_up(dcs) && (p == NULL || state_admission(dcs_identity(dcs)->id) < p->id);
}

void rotation_driver_run(struct rotation_driver *k, uint64_t now_ms)
{
    const struct state *s = agent_state(k->store->agent);
    bool current = is_current(agent_dcs(k->store->agent), rotation_running(s));
    const struct state_procedure *p = current ? rotation_running(s) : NULL;
    uint64_t version = current ? s->procedures.version : 0;

    if (version != k->version) {
        json_auto_t *data = p != NULL ? json_from_text(p->data) : NULL;

        json_decref(k->want);
        k->want = current && p == NULL ? rotation_standing(&s->procedures) : json_incref(rotate_data_of(data).want);
        k->version = version;
        k->renewed_ms = 0;
        k->roles.lack = NULL;
        role_check_reset(&k->roles);
        if (!k->settled) /* a reload may have been refused */
            k->task_ms = 0;
    } else if (p == NULL && now_ms < k->idle_ms && !installed_is_behind(k->store->agent)) {
        return;
    }
    k->idle_ms = now_ms + IDLE_MS;
    if (json_given(agent_dynconf(k->store->agent)->document, INSTALLED) == NULL)
        binding_check_reset(&k->binding);
    else if (current)
        binding_check_run(&k->binding);
    run_task(k, current, p != NULL, now_ms);
    serve_witnesses(k, now_ms);
    publish(k, p, now_ms);
}

void rotation_driver_close(struct rotation_driver *k)
{
    json_decref(k->authority);
    json_decref(k->names);
    json_decref(k->delivery);
    json_decref(k->want);
}
