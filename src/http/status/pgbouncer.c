/* The poolers of a member, in the API's documents and as metrics. */

#include "http/internal.h"
#include "pgquorum/api/cluster.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"

#include <string.h>

const struct api_pooler *pgbouncer_document(struct json_pool *pool, const struct member_status *status, size_t *ret_nr)
{
    const json_t *report = json_pool_keep(pool, json_from_text(status->pgbouncer));
    const struct api_pooler *poolers = api_pooler_list(pool, json_object_get(report, "poolers"), ret_nr);

    return *ret_nr > 0 ? poolers : NULL;
}

static bool is_failing(const struct api_pooler *pooler)
{
    return pooler->error[0] != '\0';
}

static void gauge_each(struct buf *out, const char *labels, const char *name, const char *help,
                       const struct api_member *member, bool (*value)(const struct api_pooler *pooler))
{
    metric_head(out, name, "gauge", help);
    EACH_OF(member->pgbouncer, member->pgbouncer_nr, pooler) {
        /* An address has no control characters, so JSON's quoting is also Prometheus's. */
        json_auto_t *text = json_string(pooler->address);
        text_auto *address = json_dumps(text, JSON_ENCODE_ANY);

        if (address != NULL)
            buf_printf(out, "%s%.*s,address=%s} %d\n", name, (int)strlen(labels) - 1, labels, address, value(pooler));
    }
}

void pgbouncer_metrics(const struct member_status *self, const char *labels, struct buf *out)
{
    document_auto struct api_member member = {0};

    member.pgbouncer = pgbouncer_document(&member.pool, self, &member.pgbouncer_nr);
    gauge_each(out, labels, "pgquorum_pgbouncer_failing",
               "1 if this node cannot reach or repoint the PgBouncer, 0 otherwise.", &member, is_failing);
    gauge_each(out, labels, "pgquorum_pgbouncer_paused", "1 if the PgBouncer is paused, 0 otherwise.", &member,
               pooler_is_paused);
}
