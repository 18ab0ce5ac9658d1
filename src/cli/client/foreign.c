#include "foreign.h"

#include "cli/internal.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/http/http_client.h"
#include "request.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

enum {
    ADDRESSES_MAX = 4 * MEMBERS_MAX,
    PROBE_MS = 250, /* every command waits this long while a member's host is down */
};

enum verdict { VERDICT_NONE, VERDICT_SUSPECT, VERDICT_OURS, VERDICT_FOREIGN };

struct address {
    char base[URL_LEN];
    enum verdict verdict;
    bool reported;
};

struct foreign {
    struct cluster_ids ours;
    struct address addresses[ADDRESSES_MAX];
    size_t nr;
};

/* ---- asking ---- */

struct probe {
    char urls[2][URL_LEN + 16];
};

static void probe_prepare(struct probe *probe, const char *base, struct http_call calls[2])
{
    snprintf(probe->urls[0], sizeof(probe->urls[0]), "%s/cluster", base);
    snprintf(probe->urls[1], sizeof(probe->urls[1]), "%s/state", base);
    calls[0] = (struct http_call){.url = probe->urls[0]};
    calls[1] = (struct http_call){.url = probe->urls[1]};
}

/* From the answers to /cluster and /state. */
static struct cluster_ids ids_of(json_t *const answers[2])
{
    document_auto struct api_cluster cluster = api_cluster_take(json_incref(answers[0]));

    return cluster_ids_of_answers(&cluster, answers[1]);
}

bool foreign_identify(const struct cli *cli, struct http_call calls[2], unsigned timeout_ms)
{
    struct http_client *anonymous; /* plain HTTP must not get the password */
    struct cluster_ids ours, theirs;
    struct http_call plain[2];
    char errmsg[ERRMSG_LEN];
    struct probe probe;
    json_t *answers[2];
    bool other;

    if (calls[0].err != ERR_AUTH || http_client_new(&(struct http_client_config){0}, &anonymous, errmsg) != 0)
        return false;
    for (int i = 0; i < 2; i++) {
        snprintf(probe.urls[i], sizeof(probe.urls[i]), "http%s", strstr(calls[i].url, "://"));
        plain[i] = (struct http_call){.url = probe.urls[i]};
    }
    http_client_run(anonymous, plain, 2, timeout_ms, NULL, NULL);
    http_client_free(anonymous);
    for (int i = 0; i < 2; i++)
        answers[i] = plain[i].err == 0 ? json_loads(buf_cstr(&plain[i].answer), 0, NULL) : NULL;
    ours = cluster_ids_of_host(cli);
    theirs = ids_of(answers);
    other = cluster_ids_compare(&ours, &theirs) == CLUSTER_OTHER;
    for (int i = 0; i < 2; i++) {
        json_decref(answers[i]);
        plain[i].url = calls[i].url;
        http_call_close(other ? &calls[i] : &plain[i]);
        if (other)
            calls[i] = plain[i];
    }
    return other;
}

/* Closes the calls. False if the node did not answer; then `failure`, unless NULL, gets the cause. */
static bool probe_finish(struct http_call calls[2], struct cluster_ids *ret, struct http_call *failure)
{
    const struct http_call *worst = calls[0].err != 0 ? &calls[0] : &calls[1];
    bool answered = worst->err == 0;
    json_t *answers[2];

    if (!answered && failure != NULL) {
        failure->err = worst->err;
        failure->connected = worst->connected;
        memcpy(failure->errmsg, worst->errmsg, sizeof(failure->errmsg));
    }
    for (int i = 0; i < 2; i++) {
        answers[i] = answered && calls[i].status == 200 ? json_loads(buf_cstr(&calls[i].answer), 0, NULL) : NULL;
        http_call_close(&calls[i]);
    }
    *ret = ids_of(answers);
    json_decref(answers[0]);
    json_decref(answers[1]);
    return answered;
}

static bool probe_one(const struct cli *cli, const char *base, unsigned timeout_ms, struct cluster_ids *ret,
                      struct http_call *failure)
{
    struct http_call calls[2];
    struct probe probe;

    probe_prepare(&probe, base, calls);
    request_run(cli, calls, 2, timeout_ms, NULL, NULL);
    (void)foreign_identify(cli, calls, timeout_ms);
    return probe_finish(calls, ret, failure);
}

bool foreign_to(const struct cli *cli, const char *base, const struct cluster_ids *ours)
{
    struct cluster_ids theirs;

    return probe_one(cli, base, CLI_PATIENT_MS, &theirs, NULL) && cluster_ids_compare(ours, &theirs) == CLUSTER_OTHER &&
           (ours->system_id[0] == '\0' || strcmp(ours->system_id, theirs.system_id) != 0);
}

/* ---- verdicts ---- */

static struct address *address_find(const struct cli *cli, const char *base)
{
    struct foreign *f = cli->foreign;

    return f != NULL ? FIRST_OF(f->addresses, f->nr, address, strcasecmp(address->base, base) == 0) : NULL;
}

/* Finds or adds the entry for an address. One search for the cluster cannot fill the table, so an entry of an earlier
 * search can always be reused. */
static struct address *address_add(const struct cli *cli, const char *base)
{
    struct address *address = address_find(cli, base);
    struct foreign *foreign = cli->foreign;
    size_t at = 0;

    if (address != NULL)
        return address;
    if (foreign->nr < ADDRESSES_MAX)
        at = foreign->nr++;
    while (at < foreign->nr && foreign->addresses[at].verdict != VERDICT_NONE)
        at++;
    assert(at < foreign->nr);
    address = &foreign->addresses[at];
    *address = (struct address){0};
    snprintf(address->base, sizeof(address->base), "%s", base);
    return address;
}

bool foreign_begin(struct cli *cli, const struct cluster_ids *ours)
{
    if (cli->foreign == NULL)
        cli->foreign = calloc(1, sizeof(*cli->foreign));
    if (cli->foreign == NULL)
        return false;
    cli->foreign->ours = *ours;
    for (size_t i = 0; i < cli->foreign->nr; i++)
        cli->foreign->addresses[i].verdict = VERDICT_NONE;
    return true;
}

void foreign_judge(const struct cli *cli, const char *base, const struct cluster_ids *theirs)
{
    struct address *address = address_add(cli, base);
    bool other = cluster_ids_compare(&cli->foreign->ours, theirs) == CLUSTER_OTHER;

    address->verdict = other ? VERDICT_FOREIGN : VERDICT_OURS;
    if (!other || address->reported)
        return;
    address->reported = true;
    cli_warn(cli,
             "ignoring %s: it belongs to another cluster, named %s. If that cluster was created by mistake, run "
             "`pgquorum reset` on that host",
             base, theirs->scope);
}

void foreign_probe_members(const struct cli *cli, const struct api_cluster *cluster)
{
    struct http_call calls[2 * MEMBERS_MAX];
    struct address *suspects[MEMBERS_MAX];
    struct probe probes[MEMBERS_MAX];
    char base[URL_LEN];
    size_t n = 0;

    EACH_OF(cluster->members, cluster->members_nr, member) {
        if (n == MEMBERS_MAX || member->state != API_UNREACHABLE || !member_base(member, base))
            continue;
        suspects[n] = address_add(cli, base);
        if (suspects[n]->verdict != VERDICT_NONE)
            continue;
        suspects[n]->verdict = VERDICT_SUSPECT;
        probe_prepare(&probes[n], base, &calls[2 * n]);
        n++;
    }
    if (n > 0)
        request_run(cli, calls, 2 * n, PROBE_MS, NULL, NULL);
    for (size_t i = 0; i < n; i++) {
        struct cluster_ids theirs;

        (void)foreign_identify(cli, &calls[2 * i], PROBE_MS);
        if (probe_finish(&calls[2 * i], &theirs, NULL))
            foreign_judge(cli, suspects[i]->base, &theirs);
    }
}

bool foreign_allows(const struct cli *cli, const char *base, unsigned timeout_ms, struct http_call *call)
{
    const struct address *address = address_find(cli, base);
    struct cluster_ids theirs;

    if (address != NULL && address->verdict == VERDICT_SUSPECT) {
        if (!probe_one(cli, base, timeout_ms < CLI_CALL_MS ? timeout_ms : CLI_CALL_MS, &theirs, call))
            return false;
        foreign_judge(cli, base, &theirs);
    }
    if (address == NULL || address->verdict != VERDICT_FOREIGN)
        return true;
    call->err = ERR_NOTFOUND;
    return errmsg_fail(false, call->errmsg, "another cluster answers at %s, so the request was not sent", base);
}

bool foreign_at_member(const struct cli *cli, const struct api_member *member)
{
    struct http_call failure = {0};
    char base[URL_LEN];

    return member_base(member, base) && !foreign_allows(cli, base, CLI_FIND_MS, &failure) &&
           address_find(cli, base)->verdict == VERDICT_FOREIGN;
}
