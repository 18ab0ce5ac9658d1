/* `pgquorum vip` shows, sets and removes the virtual IP of the cluster or of one site (cluster_vip.h). After a change
 * it asks each member for the result. An address that a member cannot use is withdrawn again, because it would fail at
 * the next failover. */

#include "cli/internal.h"
#include "cli/wait.h"
#include "pgquorum/agent/vip.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/vip_address.h"
#include "pgquorum/config/cluster_vip.h"

#include <stdio.h>
#include <string.h>

enum { POLL_MS = 100, MEMBER_WAIT_MS = 15000 };

#define CLIENTS_LOSE "Clients of %.*s will lose their connections, and need a new connection string."
#define NOT_CONFIRMED "%s has not confirmed the change. It gets it when it is back; check with `pgquorum vip`"

struct request {
    const char *site; /* NULL: all members */
    bool force;
    struct vip_address parsed;
    char host[VIP_TEXT_LEN];    /* the address without its prefix length; "" to remove it */
    char wanted[VIP_TEXT_LEN];  /* with it, as the members report it; likewise */
    struct api_cluster cluster; /* a copy of it before the change */
    struct selection members;   /* its database hosts that are concerned, the leader first */
    json_t *before, *after;     /* the section of the dynamic configuration */
};

static void request_close(struct request *r)
{
    json_document_close(&r->cluster);
    json_decref(r->before);
    json_decref(r->after);
}

static void record_member(const struct cli *cli, const struct api_member *member, bool answers)
{
    json_t *row = json_pack("{s:s, s:b}", "name", member->name, "answers", answers);

    if (answers) {
        json_add(row, "held", json_boolean(member->vip.held));
        json_add_text(row, "address", member->vip.address);
        json_add_text(row, "interface", member->vip.interface);
        json_add_text(row, "error", member->vip.error);
    }
    json_array_append_new(result_list(cli, "members"), row);
}

static void print_member(const struct cli *cli, const struct api_member *member)
{
    const char *name = member->name, *address = member->vip.address;

    record_member(cli, member, member->state != API_UNREACHABLE);
    if (member->state == API_UNREACHABLE)
        cli_say(cli, "  %s does not answer", name);
    else if (address[0] == '\0')
        cli_say(cli, "  %s has no virtual IP", name);
    else if (member->vip.error[0] != '\0')
        cli_say(cli, "  %s cannot use the virtual IP: %s", name, member->vip.error);
    else
        cli_say(cli, "  %s %s %s on %s", name, member->vip.held ? "has" : "is ready to take", address,
                member->vip.interface);
}

static int show(struct cli *cli)
{
    cluster_auto c = {0};
    int rv = cluster_find(cli, NULL, &c);

    if (rv != 0)
        return rv;
    cluster_say_quorum(cli, &c);
    EACH_OF(c.api.members, c.api.members_nr, member) {
        if (member->role != API_WITNESS)
            print_member(cli, member);
    }
    return 0;
}

/* ---- before the change ---- */

static int choose_members(const struct cli *cli, const struct cluster *c, struct request *r)
{
    r->cluster = api_cluster_take(api_cluster_json(&c->api));
    EACH_OF(r->cluster.members, r->cluster.members_nr, member) {
        const char *name = member->name, *site = member->site;
        const struct api_member *other = r->members.nr > 0 ? r->members.members[0] : NULL;

        if (member->role == API_WITNESS || (r->site != NULL && !same_text(site, r->site)))
            continue;
        if (other != NULL && r->host[0] != '\0' && !same_text(other->site, site)) {
            return cli_usage_error(cli,
                                   "%s and %s are in different sites, and each site has its own virtual IP; add "
                                   "--site NAME",
                                   other->name, name);
        }
        selection_insert(&r->members, member_is_leader(member) ? 0 : r->members.nr, member);
    }
    return 0;
}

static int check_address(const struct cli *cli, const struct cluster *c, const struct request *r)
{
    char owner[VIP_TEXT_LEN] = "";
    bool ours = false;
    uint64_t port = 0;

    EACH_OF(c->api.members, c->api.members_nr, member) {
        const char *name = member->name, *address = member->vip.address;

        if (same_text(member->host, r->host))
            return cli_error(cli, "%s is the address of %s; choose an unused one", r->host, name);
        ours = ours || (starts_with(address, r->host) && address[strlen(r->host)] == '/');
    }
    EACH_SELECTED(&r->members, member) {
        uint64_t own = member->port;

        if (own != 0 && port != 0 && own != port)
            return cli_error(cli, "a virtual IP needs the same PostgreSQL port on every host; see `pgquorum list`");
        port = own != 0 ? own : port;
    }
    /* Only root can probe, and only in this host's subnets. The leader does so too before it takes the address. */
    if (!ours)
        (void)vip_probe(&r->parsed, owner);
    if (owner[0] != '\0')
        return cli_error(cli, "another machine (%s) has %s; choose an unused address", owner, r->host);
    return 0;
}

/* Asks before an address that clients may be using goes away. */
static int confirm_loss(const struct cli *cli, const struct request *r)
{
    bool sure = r->force;
    int rv = 0;

    EACH_SELECTED(&r->members, member) {
        const char *address = member->vip.address;

        if (address[0] == '\0' || same_text(address, r->wanted))
            continue;
        cli_say(cli, CLIENTS_LOSE, (int)strcspn(address, "/"), address);
        result_warn(cli, CLIENTS_LOSE, (int)strcspn(address, "/"), address);
        if (!sure)
            rv = prompt_confirm(cli, &sure, "%s the virtual IP?", r->host[0] != '\0' ? "Change" : "Remove");
        if (rv != 0)
            return rv;
        return sure ? 0 : cli_error(cli, "nothing was changed");
    }
    return 0;
}

/* A removal is stored too, because the members' files may name an address, as they do after `init --vip`. */
static json_t *new_section(const struct request *r)
{
    const char *entry = r->wanted[0] != '\0' ? r->wanted : CLUSTER_VIP_NONE;
    json_t *section = r->before != NULL ? json_deep_copy(r->before) : json_object();
    json_auto_t *sites = json_object();

    json_object_update(sites, json_object_get(section, "sites"));
    if (r->site != NULL) {
        json_object_set_new(sites, r->site, json_string(entry));
    } else {
        json_object_set_new(section, "address", json_string(entry));
        EACH_SELECTED(&r->members, member)
            json_object_del(sites, member->site);
    }
    if (json_object_size(sites) > 0)
        json_object_set(section, "sites", sites);
    else
        json_object_del(section, "sites");
    return section;
}

static int store(const struct cli *cli, const struct cluster *c, json_t *config, void *ctx)
{
    struct request *r = ctx;
    int rv = choose_members(cli, c, r);

    if (rv == 0 && r->host[0] != '\0')
        rv = check_address(cli, c, r);
    if (rv == 0)
        rv = confirm_loss(cli, r);
    if (rv != 0)
        return rv;
    r->before = json_deep_copy(json_given(config, CLUSTER_VIP_KEY));
    r->after = new_section(r);
    json_object_set(config, CLUSTER_VIP_KEY, r->after);
    return 0;
}

/* ---- after the change ---- */

static int withdraw(const struct cli *cli, const struct cluster *c, json_t *config, void *ctx)
{
    const struct request *r = ctx;

    (void)c;
    if (!json_equal(json_object_get(config, CLUSTER_VIP_KEY), r->after))
        return cli_error(cli, "somebody else has changed the virtual IP meanwhile; see `pgquorum vip`");
    if (r->before != NULL)
        json_object_set(config, CLUSTER_VIP_KEY, r->before);
    else
        json_object_del(config, CLUSTER_VIP_KEY);
    return 0;
}

/* A leader that finds the new address in use keeps the former one, and reports the new one as "taken". */
static bool has_failed(const struct request *r, const struct api_member *member)
{
    const char *error = member->vip.error, *taken = member->vip.taken;

    if (taken[0] != '\0' && same_text(taken, r->host))
        return true;
    return error[0] != '\0' && same_text(member->vip.address, r->wanted);
}

static bool has_succeeded(const struct request *r, const struct api_member *member)
{
    bool serves = member_is_leader(member) && member->state == API_RUNNING;

    if (!same_text(member->vip.address, r->wanted))
        return false;
    return r->wanted[0] == '\0' || (member->vip.interface[0] != '\0' && member->vip.held == serves);
}

/* Returns the member's own row of /cluster once that shows a result, or NULL. The row belongs to *seen. */
static const struct api_member *await_result(const struct cli *cli, const struct request *r,
                                             const struct api_member *member, struct api_cluster *seen)
{
    struct wait wait = wait_begin(cli, member->name, MEMBER_WAIT_MS, POLL_MS);

    if (member->state == API_UNREACHABLE)
        return NULL;
    do {
        const struct api_member *own;

        json_document_close(seen);
        *seen = api_cluster_take(member_get_json(cli, member, "/cluster"));
        own = members_named(seen, member->name);
        if (own == NULL || has_failed(r, own) || has_succeeded(r, own))
            return own;
    } while (wait_again(&wait));
    return NULL;
}

/* Prints the members' results. Returns false at the first that cannot use the address. */
static bool follow_members(const struct cli *cli, const struct request *r)
{
    EACH_SELECTED(&r->members, member) {
        document_auto struct api_cluster seen = {0};
        const struct api_member *result = await_result(cli, r, member, &seen);

        if (result == NULL) {
            cli_say(cli, "  " NOT_CONFIRMED, member->name);
            result_warn(cli, NOT_CONFIRMED, member->name);
            record_member(cli, member, false);
            continue;
        }
        print_member(cli, result);
        if (has_failed(r, result)) {
            result_fail(cli, "%s cannot use the virtual IP: %s", member->name, result->vip.error);
            return false;
        }
    }
    return true;
}

static int change(struct cli *cli, struct request *r)
{
    int rv = config_change(cli, store, r);

    if (rv != 0)
        return rv;
    if (follow_members(cli, r)) {
        if (r->members.nr == 0)
            cli_say(cli, "The site %s has no database host yet. The setting applies to those that join it.", r->site);
        else if (r->host[0] != '\0')
            cli_say(cli, "For a connection string, run: pgquorum dsn -f uri --via vip");
        return 0;
    }
    if (json_equal(r->before, r->after))
        return cli_error(cli, "the virtual IP is set, but does not work on every member");
    rv = config_change(cli, withdraw, r);
    if (rv != 0)
        return rv;
    result_set_changed(cli, false);
    return cli_error(cli, "the change was undone. Remove that cause, and repeat the command");
}

int vip_verb(struct cli *cli)
{
    __attribute__((cleanup(request_close))) struct request r = {.site = cli_text(cli, "site"),
                                                                .force = cli_flag(cli, "force")};
    const struct cli_args *args = &cli->args;
    json_auto_t *quoted = json_string(r.site); /* NULL unless it is UTF-8 */
    const char *expected;

    if (args->texts_nr == 0)
        return show(cli);
    if (r.site != NULL && (strlen(r.site) >= NAME_LEN || quoted == NULL))
        return cli_usage_error(cli, "--site: expected the name of a site");
    if (same_text(cli->subcommand->name, "remove"))
        return change(cli, &r);
    expected = vip_address_parse(args->texts[1], &r.parsed);
    if (expected != NULL)
        return cli_usage_error(cli, "expected %s, not '%s'", expected, args->texts[1]);
    vip_address_text(&r.parsed, r.host);
    vip_address_with_prefix(&r.parsed, r.wanted);
    return change(cli, &r);
}
