/* A site is a place with hosts, such as a data centre. Before `join` uses the token, this file chooses the virtual IP
 * for this host's site, and the cluster's site_mode if it has none yet. */
#include "joiner.h"

#include "cli/internal.h"
#include "cli/setup/init.h"
#include "cli/setup/setup.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/cluster_vip.h"
#include "pgquorum/config/dynconf.h"

#include <string.h>

#define MODES                                                                         \
    "    --site-mode standby       commits and failover stay in the primary's site\n" \
    "    --site-mode synchronous   every commit is in two sites\n"                    \
    "    --site-mode labels        neither: sites are only shown"

static int request_mode(struct joiner *joiner, const char *name)
{
    for (enum site_mode mode = SITES_LABELS; mode <= SITES_SYNCHRONOUS; mode++) {
        joiner->request.site_mode = (uint8_t)(mode + 1); /* 0 would request no mode */
        if (strcmp(name, site_mode_names[mode]) == 0)
            return 0;
    }
    return setup_fail(&joiner->setup, SETUP_USAGE, "--site-mode: expected standby, synchronous or labels");
}

/* The members that have no site, or else those that a standby site would take a vote or the synchronous state from. */
static const char *list_members(const struct joiner *joiner, bool without_site, struct buf *ret)
{
    EACH_OF(joiner->roster.members, joiner->roster.members_nr, member) {
        bool unset = member->site[0] == '\0' && !member->witness;
        bool loses = member->loses_to_standby_site || /* a witness here was a third place until now */
                     (member->voter && same_text(member->site, joiner->setup.site));

        if ((without_site ? unset : loses) && !same_text(member->name, joiner->request.replaces) &&
            !same_text(member->name, joiner->setup.name))
            buf_printf(ret, "%s%s", ret->len > 0 ? ", " : "", member->name);
    }
    return buf_cstr(ret);
}

/* Chooses site_mode for a cluster that has none. `mode` is that of --site-mode, or NULL. Another site becomes a standby
 * site by default, but the operator must decide if a member would lose its vote or synchronous state. */
static int choose_mode(struct joiner *joiner, const char *mode)
{
    struct setup *s = &joiner->setup;
    buf_auto names = {.max = (size_t)MEMBERS_MAX * (NAME_LEN + 2)};
    char answer[NAME_LEN];

    if (mode != NULL && request_mode(joiner, mode) != 0)
        return SETUP_USAGE;
    if (!same_text(mode, "labels") && list_members(joiner, true, &names)[0] != '\0') {
        return setup_fail(s, SETUP_UNDECIDED,
                          "nothing was changed, because these members have no site: %s. Run this on each, with the "
                          "name of its site, and repeat the command:\n    echo 'site: NAME' | sudo tee -a %s && "
                          "sudo systemctl reload pgquorum\nOr repeat it with --site-mode labels",
                          buf_cstr(&names), CLI_NODE_FILE);
    }
    if (mode != NULL || member_is(joiner->facts, "home", s->site))
        return 0;
    if (list_members(joiner, false, &names)[0] == '\0')
        return request_mode(joiner, "standby");
    if (!s->interactive) {
        return setup_fail(s, SETUP_UNDECIDED,
                          "a standby site would take the vote or the synchronous state from %s. Nothing was changed. "
                          "Repeat the command with one of:\n" MODES,
                          buf_cstr(&names));
    }
    setup_say(s, "A standby site would take the vote or the synchronous state from %s.\n" MODES, buf_cstr(&names));
    return prompt_text(s->cli, "Site mode", "labels", answer, sizeof(answer)) != 0 ? 1 : request_mode(joiner, answer);
}

/* Checks --site-mode and --site against the cluster, and chooses a mode if none is set. The facts have "home", the
 * primary's site, only if the cluster supports site modes. */
static int check_mode(struct joiner *joiner)
{
    struct setup *s = &joiner->setup;
    const char *given = cli_text(s->cli, "site-mode"), *mode = member_text(joiner->facts, "site_mode");
    const char *wanted = given != NULL ? given : mode;
    bool supported = json_object_get(joiner->facts, "home") != NULL;

    if (given != NULL && !same_text(given, mode) && (mode[0] != '\0' || !supported)) {
        return setup_fail(s, SETUP_USAGE, "--site-mode: %s",
                          supported ? "the cluster has another; `pgquorum edit-config` changes site_mode"
                                    : "not in a standby cluster");
    }
    if (s->site[0] == '\0' && !s->witness && !same_text(wanted, "labels") && wanted[0] != '\0')
        return setup_fail(s, SETUP_UNDECIDED, "nothing was changed: site_mode %s needs --site NAME", wanted);
    if (!supported && s->site[0] != '\0')
        setup_warn(s, "sites are only labels in a standby cluster");
    if (!supported || mode[0] != '\0')
        return 0;
    if (given != NULL || (s->site[0] != '\0' && !s->witness))
        return choose_mode(joiner, given);
    return 0;
}

/* The cluster's setting overrides this host's file. That gets a copy, for the first certificate and the command that
 * starts the agent. `address` may be CLUSTER_VIP_NONE. */
static int follow_cluster_vip(struct joiner *joiner, const char *address)
{
    struct setup *s = &joiner->setup;
    const json_t *sites = json_object_get(json_object_get(joiner->facts, CLUSTER_VIP_KEY), "sites");
    const char *given = cli_text(s->cli, "vip"), *option = s->site[0] != '\0' ? " --site " : "";
    bool none = same_text(address, CLUSTER_VIP_NONE), first_in_site = true;

    if (given != NULL && !same_text(given, address)) {
        return setup_fail(s, SETUP_UNDECIDED,
                          "nothing was changed, because the cluster's setting would override --vip. Run this on a "
                          "member, and repeat the command:\n    pgquorum vip set %s%s%s",
                          given, option, s->site);
    }
    EACH_OF(joiner->roster.members, joiner->roster.members_nr, member)
        first_in_site = first_in_site && (member->witness || !same_text(member->site, s->site));
    if (first_in_site && !none && json_given(sites, s->site) == NULL) {
        setup_warn(s,
                   "this site gets the cluster's virtual IP %s. If it is in another network, run `pgquorum vip set "
                   "ADDRESS/PREFIX%s%s`, or `pgquorum vip remove%s%s`",
                   address, option, s->site, option, s->site);
    }
    s->own = json_pack("{s:o?}", "vip", none ? NULL : json_pack("{s:s}", "address", address));
    return 0;
}

/* Takes the cluster's setting, or --vip, or else the virtual IP of a member in this site. The member that sends its
 * file may be in another site, whose address would not work here. */
static int choose_vip(struct joiner *joiner)
{
    struct setup *s = &joiner->setup;
    const char *vip = cli_text(s->cli, "vip");
    const char *of_cluster = cluster_vip_of_site(json_object_get(joiner->facts, CLUSTER_VIP_KEY), s->site);
    bool elsewhere = false, known = false;

    EACH_OF(joiner->roster.members, joiner->roster.members_nr, member) {
        const char *address = member->vip[0] != '\0' ? member->vip : NULL;
        bool here = same_text(member->site, s->site);

        vip = vip == NULL && here ? address : vip;
        elsewhere = elsewhere || (address != NULL && !here);
        known = known || (address != NULL && same_text(address, vip));
    }
    if (s->witness)
        return cli_flag(s->cli, "vip") ? setup_fail(s, SETUP_USAGE, "--vip: a witness has no virtual IP") : 0;
    if (of_cluster != NULL)
        return follow_cluster_vip(joiner, of_cluster);
    if (vip == NULL && elsewhere)
        setup_warn(s, "this site has no virtual IP; `pgquorum vip set ADDRESS/PREFIX --site '%s'` gives it one",
                   s->site);
    /* Without an address this yields "vip": null, which overrides the other site's section. */
    if (vip != NULL || elsewhere)
        s->own = json_pack("{s:o?}", "vip", json_pack("{s:s}", "address", vip));
    /* The check refuses an address in use, so it is skipped for one that the cluster already has. */
    return known ? 0 : setup_check_vip(s);
}

int join_choose_for_site(struct joiner *joiner)
{
    int rv = choose_vip(joiner);

    return rv != 0 ? rv : check_mode(joiner);
}
