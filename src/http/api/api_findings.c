/* Serves the findings, which are the problems and remarks that `doctor` reports: as GET /findings, as a verdict of 200
 * or 503, and as a metric. The rules that produce them are behind judge.h. */

#include "http/internal.h"
#include "pgquorum/agent/agent.h"
#include "pgquorum/agent/findings/findings.h"
#include "pgquorum/agent/findings/judge.h"
#include "pgquorum/agent/forecast.h"
#include "pgquorum/agent/remedy.h"
#include "pgquorum/api/findings.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/raft/dcs.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { WATCH_EVERY_MS = 1000 };

struct headlines {
    char summary[EXPLAIN_LEN];
    struct banner banner;
};

/* Computes the current findings and their headlines. Only the periodic call sets `regular`, which also passes the
 * findings to h->judged. Returns false when out of memory. Close *ret in any case. */
static bool judge_now(struct http *h, bool regular, struct judgement *ret, struct headlines *ret_head)
{
    struct forecast *f = forecast_new(h->agent); /* a snapshot of the cluster as this node sees it */
    struct local_status local = local_status_now(h);
    struct dcs_peer peers[MEMBERS_MAX];
    char remedies[EXPLAIN_LEN], leader_text[EXPLAIN_LEN];
    struct judge_input in = {.forecast = f,
                             .state = agent_state(h->agent),
                             .local = &local,
                             .leader_text = leader_text, /* explain_leader() fills it in below */
                             .procedure_wait = agent_procedure_wait(h->agent),
                             .removed = agent_removed(h->agent),
                             .peers = peers,
                             .peers_nr = dcs_peers(agent_dcs(h->agent), peers, MEMBERS_MAX),
                             .stranger = dcs_stranger(agent_dcs(h->agent))}; /* a refused Raft peer */

    *ret = (struct judgement){.failed = f == NULL};
    if (f == NULL)
        return false;
    f->view.now_ms = http_now(h);
    f->view.wall_us = h->clock->wall_us(h->clock->ctx);
    in.leader_ready = forecast_leader_ready(f);
    in.commits_wait = remedy_commits_wait(f);
    in.remedies = remedies_text(f, remedies);
    explain_leader(f, leader_text);
    judge(&in, &h->judge_memory, ret);
    if (regular && !ret->failed && h->judged != NULL) {
        /* The callback sends notifications, including the test messages requested since the last call. */
        h->judged(h->ctx, &in, ret, h->notify_tests);
        memset(h->notify_tests, 0, sizeof(h->notify_tests));
    }
    ret_head->banner = judge_banner(&in, ret);
    free(f);
    if (judgement_level(ret) > FINDING_NOTE)
        snprintf(ret_head->summary, EXPLAIN_LEN, "%s", ret->list[0].what); /* the most severe finding is first */
    else if (in.leader_ready)
        snprintf(ret_head->summary, EXPLAIN_LEN, "%.*s, and nothing is wrong", REASON_LEN, leader_text);
    else
        snprintf(ret_head->summary, EXPLAIN_LEN, "%s", ret_head->banner.text);
    return !ret->failed;
}

static json_t *findings_json(const struct http *h, const struct judgement *j, const struct headlines *head)
{
    const struct banner *banner = &head->banner;
    document_auto struct api_findings answer = {
        .present = true,
        .verdict = judgement_level(j) > FINDING_NOTE ? finding_level_name(judgement_level(j)) : "ok",
        .summary = head->summary,
        .banner = {.present = true,
                   .level = banner->level,
                   .title = banner->title,
                   .outage = banner->outage,
                   .text = banner->text},
        .node = h->config->name};
    struct api_finding *list = json_pool_array(&answer.pool, j->nr, sizeof(*list));
    const json_t *passed = j->passed != NULL ? j->passed : json_pool_keep(&answer.pool, json_array());

    if (list == NULL)
        return NULL;
    answer.findings = list;
    EACH_OF(j->list, j->nr, f)
        list[answer.findings_nr++] = finding_document(f);
    answer.passed = api_passed_list(&answer.pool, passed, &answer.passed_nr);
    return api_findings_json(&answer);
}

void api_findings(struct http_request *r)
{
    struct headlines head;
    judgement_auto j = {0};

    reply_json(r, 200, NULL, judge_now(r->http, false, &j, &head) ? findings_json(r->http, &j, &head) : NULL);
}

void api_verdict(struct http_request *r)
{
    struct headlines head = {.summary = "out of memory"};
    judgement_auto j = {0};
    bool well = judge_now(r->http, false, &j, &head) && judgement_level(&j) < FINDING_WRONG;

    if (r->method == HTTP_METHOD_HEAD)
        reply_status(r, well ? 200 : 503);
    else
        reply_verdict(r, well, head.summary);
}

void http_watch(struct http *h)
{
    struct headlines head;
    judgement_auto j = {0};

    if (http_now(h) < h->watch_due_ms)
        return;
    h->watch_due_ms = http_now(h) + WATCH_EVERY_MS;
    if (judge_now(h, true, &j, &head)) {
        agent_publish_findings(h->agent, judge_own_text(&j));
        activity_note(h, &j);
    }
}

void http_watch_soon(struct http *h)
{
    h->watch_due_ms = 0;
}

/* Prometheus refuses two samples with the same labels. */
static bool repeats(const struct judgement *j, const struct finding *f)
{
    return ANY_OF(j->list, f - j->list, e,
                  e->level == f->level && strcmp(e->code, f->code) == 0 && strcmp(e->member, f->member) == 0);
}

void findings_metrics(struct http *h, const char *labels, struct buf *out)
{
    static const char *const metric[] = {
        "pgquorum_finding", "1 for each finding that this node shows, with the labels code, level and member."};
    struct headlines head;
    char code[2 * NAME_LEN], member[2 * NAME_LEN];
    judgement_auto j = {0};

    if (!judge_now(h, false, &j, &head))
        out->failed = true;
    metric_head(out, metric[0], "gauge", metric[1]);
    for (unsigned i = 0; i < j.nr; i++) {
        label_escape(j.list[i].code, code, sizeof(code));
        label_escape(j.list[i].member, member, sizeof(member));
        if (!repeats(&j, &j.list[i])) {
            /* `labels` is a complete {...}. Its closing brace is dropped so that more labels can follow. */
            buf_printf(out, "%s%.*s,code=\"%s\",level=\"%s\",member=\"%s\"} 1\n", metric[0], (int)strlen(labels) - 1,
                       labels, code, finding_level_name(j.list[i].level), member);
        }
    }
}
