/* join TOKEN: ask a member, check this host, use the token, write the files, start the agent and follow it.
 *
 * Two files make it safe to repeat. The attempt file is written before the token is used: its random value lets this
 * host, and no other, get the secrets again. Once the configuration file exists, the token is no longer needed. */
#include "joiner.h"

#include "cli/client/connection.h"
#include "cli/client/outdated.h"
#include "cli/internal.h"
#include "cli/reset/reset.h"
#include "cli/setup/private.h"
#include "cli/setup/setup.h"
#include "os/tcp.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/config/config.h"
#include "pgquorum/join/join_protocol.h"

#include <errno.h>
#include <inttypes.h>
#include <netdb.h>
#include <stdio.h>
#include <string.h>
#include <sys/random.h>
#include <sys/socket.h>
#include <unistd.h>

enum { ATTEMPT_PATH_LEN = SETUP_PATH_LEN + 16, PASTED_MAX = 1 << 16 };

/* ---- the token ---- */

/* Reads no further than the token, since standard input may stay open. On a terminal an empty line gives up. */
static int read_token_file(struct joiner *joiner, const char *path, struct buf *text)
{
    bool is_input = strcmp(path, "-") == 0;
    FILE *file = is_input ? joiner->setup.cli->io.in : fopen(path, "re");
    char line[JOIN_TOKEN_LEN];

    if (file == NULL)
        return setup_fail(&joiner->setup, SETUP_USAGE, "cannot read the token from %s: %s", path, strerror(errno));
    while (!text->failed && !join_token_find(buf_cstr(text), &joiner->token) &&
           fgets(line, sizeof(line), file) != NULL && !(line[0] == '\n' && isatty(fileno(file))))
        buf_append(text, line, strlen(line));
    if (!is_input)
        fclose(file);
    return 0;
}

static int read_token(struct joiner *joiner)
{
    struct setup *setup = &joiner->setup;
    const struct cli_args *args = &setup->cli->args;
    const char *path = cli_text(setup->cli, "token-file");
    unsigned used = 0;
    buf_auto text = {.max = PASTED_MAX};
    int rv = 0;

    if ((args->texts_nr > 0) == (path != NULL))
        return setup_fail(setup, SETUP_USAGE, "expected one token: as an argument, or with --token-file");
    while (used < args->texts_nr && !join_token_find(buf_cstr(&text), &joiner->token))
        buf_printf(&text, "%s ", args->texts[used++]);
    if (used < args->texts_nr || (used > 1 && !join_token_find(buf_cstr(&text), &joiner->token)))
        rv = setup_fail(setup, SETUP_USAGE, "Got unexpected extra argument (%s)", args->texts[args->texts_nr - 1]);
    else if (path != NULL || strcmp(buf_cstr(&text), "- ") == 0)
        rv = read_token_file(joiner, path != NULL ? path : "-", &text);
    if (rv == 0 && !join_token_find(buf_cstr(&text), &joiner->token)) {
        rv = setup_fail(setup, JOIN_REFUSED,
                        "this is not a join token, or it was not copied exactly (beware of UTF-16 and invisible "
                        "characters); `pgquorum token create` on a member prints one");
    }
    if (rv != 0)
        return rv;
    return join_token_keys(&joiner->token, &joiner->keys) ? 0 : setup_fail(setup, SETUP_FAILED, "out of memory");
}

/* ---- the attempt file ---- */

static void attempt_path(const struct setup *setup, char ret[ATTEMPT_PATH_LEN])
{
    snprintf(ret, ATTEMPT_PATH_LEN, "%s.joining", setup->file);
}

/* Takes the attempt value of an earlier run, or else a new one: 128 random bits in hexadecimal. */
static int attempt_choose(struct joiner *joiner, bool *ret_repeated)
{
    char path[ATTEMPT_PATH_LEN], text[TOKEN_HASH_LEN + 1];
    uint64_t random[2];
    buf_auto stored = {0};

    if (getrandom(random, sizeof(random), 0) != sizeof(random))
        return setup_fail(&joiner->setup, SETUP_FAILED, "cannot get random bytes: %s", strerror(errno));
    snprintf(text, sizeof(text), "%016" PRIx64 "%016" PRIx64, random[0], random[1]);
    attempt_path(&joiner->setup, path);
    *ret_repeated = file_load_as_account(&joiner->setup, path, &stored) && stored.len == TOKEN_HASH_LEN;
    memcpy(joiner->request.attempt, *ret_repeated ? buf_cstr(&stored) : text, TOKEN_HASH_LEN);
    return 0;
}

static void attempt_remove(const struct setup *setup)
{
    char path[ATTEMPT_PATH_LEN];

    attempt_path(setup, path);
    (void)file_remove(setup, path);
}

static int attempt_write(struct joiner *joiner)
{
    char path[ATTEMPT_PATH_LEN], text[TOKEN_HASH_LEN + 1] = "";

    attempt_path(&joiner->setup, path);
    memcpy(text, joiner->request.attempt, TOKEN_HASH_LEN);
    return write_outcome(&joiner->setup, path, file_store(&joiner->setup, path, text, 0600));
}

/* ---- asking ---- */

/* This host's address on the route to the first member that accepts a connection. */
static int find_route(struct joiner *joiner, unsigned *ret_first, char ret_host[JOIN_HOST_LEN])
{
    char errmsg[ERRMSG_LEN] = "";
    buf_auto advice = {.max = 1 << 16};

    for (unsigned i = 0; i < joiner->token.addresses_nr; i++) {
        fd_auto fd = tcp_connect(joiner->token.addresses[i], i == 0 ? errmsg : (char[ERRMSG_LEN]){0});
        struct sockaddr_storage local;
        socklen_t len = sizeof(local);

        if (fd < 0)
            continue;
        if (getsockname(fd, (struct sockaddr *)&local, &len) != 0 ||
            getnameinfo((struct sockaddr *)&local, len, ret_host, JOIN_HOST_LEN, NULL, 0, NI_NUMERICHOST) != 0)
            ret_host[0] = 0;
        *ret_first = i;
        return 0;
    }
    join_firewall_advice(joiner, &advice);
    return setup_fail(&joiner->setup, JOIN_CHECK_FAILED,
                      "this host cannot reach the Raft port of the member at %s%s: %s. Check that pgquorum runs there, "
                      "and that its Raft, REST API and PostgreSQL ports are open.%s",
                      joiner->token.addresses[0], joiner->token.addresses_nr > 1 ? " or of another" : "", errmsg,
                      buf_cstr(&advice));
}

static int fill_request(struct joiner *joiner)
{
    struct setup *setup = &joiner->setup;
    struct join_request *request = &joiner->request;
    const char *replaces = cli_text(setup->cli, "replace");

    if (replaces != NULL && (replaces[0] == 0 || !config_name_valid(replaces)))
        return setup_fail(setup, SETUP_USAGE, "--replace expects the name of a member");
    memcpy(request->proof, joiner->keys.proof, sizeof(request->proof));
    snprintf(request->release, sizeof(request->release), "%s", PGQUORUM_VERSION);
    snprintf(request->name, sizeof(request->name), "%s", setup->name);
    snprintf(request->replaces, sizeof(request->replaces), "%s", replaces != NULL ? replaces : "");
    snprintf(request->host, sizeof(request->host), "%.*s", JOIN_HOST_LEN - 1, setup->address);
    request->ports[JOIN_PORT_RAFT] = (uint16_t)setup->raft_port;
    request->ports[JOIN_PORT_API] = (uint16_t)setup->api_port;
    request->ports[JOIN_PORT_POSTGRES] = setup->witness ? 0 : (uint16_t)setup->port;
    return 0;
}

static int ask(struct joiner *joiner, unsigned first)
{
    char errmsg[ERRMSG_LEN], failure[ADDR_LEN + ERRMSG_LEN + 8] = "";
    bool unknown = false;

    for (unsigned i = first; i < joiner->token.addresses_nr; i++) {
        const char *address = joiner->token.addresses[i];
        enum exchange_result result = join_exchange(joiner, JOIN_ASK, address, &joiner->facts, errmsg);

        if (result == EXCHANGE_ANSWERED) {
            json_document_close(&joiner->roster);
            joiner->roster = join_roster_take(json_incref(joiner->facts));
            return 0;
        }
        if (result == EXCHANGE_REFUSED)
            return setup_fail(&joiner->setup, JOIN_REFUSED, "%s", errmsg);
        unknown = unknown || result == EXCHANGE_UNKNOWN_TOKEN;
        if (result == EXCHANGE_FAILED || (result == EXCHANGE_UNREACHABLE && i == first))
            snprintf(failure, sizeof(failure), "%s: %s", address, errmsg);
    }
    if (unknown && failure[0] == 0) {
        return setup_fail(&joiner->setup, JOIN_REFUSED,
                          "the cluster at %s does not know this token; run `pgquorum token create` on a member for a "
                          "new one",
                          joiner->token.addresses[first]);
    }
    return setup_fail(&joiner->setup, SETUP_FAILED, "no member can admit this host now. %s", failure);
}

static int find_postgres(struct joiner *joiner)
{
    struct setup *setup = &joiner->setup;
    unsigned major = (unsigned)json_integer_value(json_object_get(joiner->facts, "major"));

    if (setup->witness)
        return 0;
    if (major == 0)
        return setup_fail(setup, SETUP_FAILED, "PostgreSQL runs on no member yet; see `pgquorum list` on a member");
    return setup_find_postgres(setup, major) == 0 ? 0 : JOIN_CHECK_FAILED;
}

/* ---- using the token ---- */

/* Tries the running members until one answers or refuses for good. */
static int claim(struct joiner *joiner, bool repeated, json_t **ret_answer)
{
    char errmsg[ERRMSG_LEN] = "no member is running";

    EACH_OF(joiner->roster.members, joiner->roster.members_nr, member) {
        enum exchange_result result;

        if (!member->running || (member->witness && !joiner->setup.witness))
            continue;
        result = join_exchange(joiner, JOIN_CLAIM, member->raft, ret_answer, errmsg);
        if (result == EXCHANGE_ANSWERED)
            return 0;
        if (result == EXCHANGE_REFUSED && !repeated)
            attempt_remove(&joiner->setup);
        if (result == EXCHANGE_REFUSED)
            return setup_fail(&joiner->setup, JOIN_REFUSED, "%s", errmsg);
        repeated = true;
    }
    return setup_fail(&joiner->setup, SETUP_FAILED, "%s. Repeat the command with the same token", errmsg);
}

static bool add_partners(const struct joiner *joiner, json_t *config)
{
    json_auto_t *partners = json_array();
    char own[ADDR_LEN];

    setup_endpoint(&joiner->setup, joiner->setup.raft_port, own);
    EACH_OF(joiner->roster.members, joiner->roster.members_nr, member) {
        if (json_array_size(partners) < VOTERS_MAX - 1 && !same_text(member->raft, own) &&
            !same_text(member->name, joiner->request.replaces))
            json_array_append_new(partners, json_string(member->raft));
    }
    return json_array_size(partners) > 0 && /* else the agent would bootstrap a cluster of its own */
           json_object_set(json_object_get(config, "raft"), "partner_addrs", partners) == 0;
}

static int claim_and_write(struct joiner *joiner, bool repeated)
{
    struct setup *setup = &joiner->setup;
    json_auto_t *answer = NULL;
    json_t *description;
    int rv = setup_lock(setup);

    if (rv == 0 && !repeated)
        rv = attempt_write(joiner);
    if (rv == 0)
        rv = claim(joiner, repeated, &answer);
    if (rv != 0)
        return rv;
    setup->changed = true;
    description = json_object_get(answer, "description");
    if (!add_partners(joiner, json_object_get(description, "config")))
        return setup_fail(setup, SETUP_FAILED, "the member's answer is incomplete");
    bucket_ca_write(joiner);
    return setup_write(setup, description);
}

static int check_and_claim(struct joiner *joiner, bool repeated)
{
    struct setup *setup = &joiner->setup;
    int rv;

    setup_say(setup, "Joining the cluster %s as %s (%s), a %s.", member_text(joiner->facts, "scope"), setup->name,
              setup->address, setup->witness ? "witness" : "database host");
    rv = find_postgres(joiner);
    if (rv == 0)
        rv = setup_check_host(setup);
    if (rv == 0)
        rv = join_check(joiner);
    if (rv != 0)
        return rv;
    setup_say(setup, "Checked: ports in both directions, %sdisk space.",
              setup->witness ? "" : "PostgreSQL's major version, architecture, collation libraries, memory, ");
    return claim_and_write(joiner, repeated);
}

/* A member has accepted the token by now, so a wrong token cannot cause a reset. */
static int reset_removed_host(struct joiner *joiner, bool was_witness)
{
    struct setup *setup = &joiner->setup;
    int rv;

    setup_say(setup, "%s was removed from its cluster, so this host is reset first.", setup->name);
    setup->witness = was_witness;
    rv = reset_for_join(setup);
    setup->witness = joiner->token.witness;
    return rv;
}

static void choose_read_replica(struct setup *setup)
{
    if (!cli_flag(setup->cli, "read-replica"))
        return;
    if (setup->own == NULL)
        setup->own = json_object();
    json_object_update_new(setup->own, json_pack("{s:{s:b}, s:{s:b, s:b}}", "raft", "voter", false, "tags",
                                                 "nofailover", true, "nosync", true));
}

/* Runs all steps up to writing the configuration file. If the host has such a file already (setup->resumed), it was
 * removed from its cluster. It is then reset, but keeps its name, address, ports and directories. */
static int configure(struct joiner *joiner)
{
    struct setup *setup = &joiner->setup;
    char route[JOIN_HOST_LEN] = "";
    unsigned first = 0;
    bool repeated = false, was_witness = setup->witness;
    int rv;

    setup->witness = joiner->token.witness;
    rv = find_route(joiner, &first, route);
    if (setup->resumed)
        snprintf(route, sizeof(route), "%.*s", JOIN_HOST_LEN - 1, setup->address);
    if (rv == 0)
        rv = setup_choose_address(setup, route[0] != 0 ? route : NULL);
    if (rv == 0)
        rv = fill_request(joiner);
    if (rv == 0)
        rv = attempt_choose(joiner, &repeated);
    if (rv == 0)
        rv = ask(joiner, first);
    if (rv == 0)
        rv = join_check_releases(joiner);
    if (rv == 0)
        rv = join_choose_for_site(joiner);
    if (rv == 0 && setup->resumed)
        rv = reset_removed_host(joiner, was_witness);
    if (rv != 0)
        return rv;
    choose_read_replica(setup);
    rv = check_and_claim(joiner, repeated);
    if (rv != 0 && setup->resumed && access(setup->file, F_OK) != 0)
        setup_warn_of_options(setup);
    return rv;
}

static bool is_read_replica(const struct config *config)
{
    return !config->raft.voter && config->tags.nofailover && config->tags.nosync;
}

/* When `join` is repeated, checks that the token is for the cluster that this host has joined. The token may have
 * expired since, so the members are not asked. */
static int check_same_cluster(struct joiner *joiner)
{
    const struct config *config = joiner->setup.cli->config;

    if (joiner->setup.founder)
        return setup_already_configured(&joiner->setup);
    if (joiner->token.witness != joiner->setup.witness ||
        (cli_flag(joiner->setup.cli, "read-replica") && !is_read_replica(config))) {
        return setup_fail(&joiner->setup, JOIN_REFUSED, "this host has already joined in the other role; see %s",
                          joiner->setup.file);
    }
    for (unsigned i = 0; i < joiner->token.addresses_nr; i++) {
        bool known = strcmp(joiner->token.addresses[i], config->raft.self_addr) == 0;

        for (size_t k = 0; k < config->raft.partner_addrs.n; k++)
            known = known || strcmp(joiner->token.addresses[i], config->raft.partner_addrs.items[k]) == 0;
        if (known)
            return 0;
    }
    return setup_fail(&joiner->setup, JOIN_REFUSED,
                      "this host has already joined the cluster %s, and the token names none of the members in %s",
                      config->scope, joiner->setup.file);
}

static void say_outdated(const struct setup *setup)
{
    cluster_auto c = {.api = api_cluster_take(setup->running ? setup_get(setup, "/cluster") : NULL)};
    const char *replaced = cli_text(setup->cli, "replace");
    char removed[CLI_TEXT_LEN];

    if (replaced != NULL)
        snprintf(removed, sizeof(removed), "the former address of %s", replaced);
    outdated_say(setup->cli->io.err, &c, setup->witness ? NULL : setup->address, replaced != NULL ? removed : NULL);
}

static void show_connection(struct setup *setup)
{
    cluster_auto c = {.api = api_cluster_take(setup_get(setup, "/cluster"))};

    application_show_one(setup, NULL, NULL);
    if (cluster_vips_nr(&c) == 1) {
        setup_say(setup, "Earlier strings with the virtual IP stay valid. Add this host to those that list the hosts.");
    } else {
        setup_say(setup, "Replace earlier strings and HAProxy files: they stop working when this host is the primary.");
        setup_say(setup, OUTDATED_HAPROXY);
    }
}

/* The agent expects its PgBouncer from the start, and the base backup may take hours. PgBouncer needs only the primary
 * and its route, which the agent knows once the members have admitted it. */
static int follow(struct setup *setup)
{
    int rv = join_await_admission(setup);

    if (rv == 0)
        rv = pgbouncer_launch(setup);
    if (rv == 0)
        rv = join_follow(setup);
    return rv == 0 ? pgbouncer_try_login(setup) : rv;
}

int join_by_token(struct cli *cli)
{
    struct joiner joiner = {0};
    struct setup *setup = &joiner.setup;
    int rv = setup_open(setup, cli, "join");
    bool configured, joined;

    if (rv == 0)
        rv = setup_check_names(setup, "");
    if (rv == 0)
        rv = read_token(&joiner);
    if (rv == 0 && joiner.token.witness && cli_flag(cli, "read-replica"))
        rv = setup_fail(setup, SETUP_USAGE, "--read-replica: this token is for a witness, which has no data");
    if (rv == 0) {
        rv = setup->resumed && reset_standing(setup) != STANDING_REMOVED ? check_same_cluster(&joiner)
                                                                         : configure(&joiner);
    }
    configured = rv == 0;
    if (configured) {
        attempt_remove(setup);
        rv = setup_start(setup);
    }
    if (rv == 0 && setup->running)
        rv = follow(setup);
    joined = rv == 0 && setup->running;
    if (joined && is_read_replica(cli->config) && !setup->witness)
        setup_say(setup, "\nFor readers, this prints a string that prefers it: pgquorum dsn -f uri --role replica");
    else if (joined && !setup->witness)
        show_connection(setup);
    /* The agent goes on joining, also if this command has stopped waiting. */
    if (configured && (!joined || cli_flag(cli, "replace")))
        say_outdated(setup);
    if (joined && member_count(setup->result, "voters") >= 3)
        join_say_next_steps(setup);
    json_document_close(&joiner.roster);
    json_decref(joiner.facts);
    json_decref(joiner.bucket_ca);
    return setup_close(setup, rv);
}
