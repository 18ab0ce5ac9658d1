/* GET /may-stop tells whether the cluster can spare a member now, as for maintenance. agent/may_stop.c judges the
 * members; this file also says no while a member has been given its turn to reboot. */

#include "http/internal.h"

#include "pgquorum/agent/forecast.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum stop_verdict may_stop(const struct forecast *f, char ret[EXPLAIN_LEN])
{
    enum stop_verdict verdict = forecast_stop(f, ret);
    bool yes = verdict == STOP_SAFE;
    char cause[EXPLAIN_LEN];

    if (!f->view.raft.quorum || !forecast_leader_ready(f))
        explain_leader(f, ret);
    if (f->reboot == NULL)
        return verdict;
    memcpy(cause, ret, sizeof(cause));
    snprintf(ret, EXPLAIN_LEN, "%s has the turn to reboot%s%.500s",
             f->reboot->member[0] != '\0' ? f->reboot->member : "a member", yes ? "" : "; ", yes ? "" : cause);
    return STOP_NOT_NOW;
}

/* A readiness probe both paces a rolling update and routes clients. So a member waits for may_stop() only once, and
 * stays ready when another one stops. A leader does not wait, nor does a cluster that can never spare a voter. */
bool has_settled(struct http *h, bool leader, char ret[EXPLAIN_LEN])
{
    struct forecast *f = h->settled || leader ? NULL : forecast_new(h->agent);

    h->settled |= leader || (f != NULL && (f->voters <= f->voters_needed || may_stop(f, ret) == STOP_SAFE));
    free(f);
    return h->settled;
}

void api_may_stop(struct http_request *r)
{
    struct forecast *f = forecast_new(r->http->agent);
    char text[EXPLAIN_LEN] = "out of memory";
    enum stop_verdict verdict = f != NULL ? may_stop(f, text) : STOP_NOT_NOW;

    free(f);
    r->answer_code = verdict == STOP_NEVER_SAFE ? CODE_NO_SPARE : CODE_NONE;
    reply_verdict(r, verdict == STOP_SAFE, text);
}
