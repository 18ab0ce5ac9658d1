/* The dynamic configuration of a cluster that bootstrap.method has restored from a backup. Until the data is there,
 * bootstrap.dcs stands in; the backup's patroni.dynamic.json then replaces it, before PostgreSQL starts. */

#include "agent/config_proposal.h"
#include "agent/dynamic_config.h"
#include "agent_private.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/log.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/config/config.h"
#include "pgquorum/config/dynconf.h"
#include "pgquorum/config/dynconf_copy.h"
#include "pgquorum/config/dynconf_stored.h"
#include "pgquorum/raft/dcs.h"
#include "pgquorum/raft/released.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

bool agent_awaits_restored_config(const struct agent *a)
{
    const struct state *s = dcs_state(a->cfg.dcs);
    bool stored = s->config.source == CONFIG_FROM_RESTORE ||
                  ANY_OF(s->config_old, s->config_old_nr, old, old->source == CONFIG_FROM_RESTORE);

    return s->cluster.system_id == 0 && !stored && config_bootstrap_method(a->config) != NULL;
}

/* Appends the keys in which `document` differs from the backup's, so that the operator can restore them. */
static void name_changes(json_t *backup, const json_t *document, const char *prefix, struct buf *out)
{
    char path[REASON_LEN];

    EACH_PAIR(backup, key, value) {
        const json_t *used = json_object_get(document, key);

        snprintf(path, sizeof(path), "%s%s.", prefix, key);
        if (json_is_object(value) && json_is_object(used))
            name_changes(value, used, path, out);
        else if (!json_equal(value, used))
            buf_printf(out, "%s%s%s", out->len > 0 ? ", " : "", prefix, key);
    }
}

/* Returns the backup's configuration, overridden by what an operator has written for this cluster. A bootstrap.dcs that
 * `init` has generated is only an older state of the same configuration, so it overrides nothing. */
static json_t *from_backup(struct agent *a, json_t *backup, const json_t *stored, struct buf *message)
{
    bool overrides = a->config->raft.auto_bootstrap || dcs_state(a->cfg.dcs)->config_old_nr > 0;
    buf_auto changes = {.max = ERRMSG_LEN};
    json_auto_t *left_out = dynconf_leave_out(backup, (struct data_origin){.restored = true});
    json_t *document = json_deep_copy(backup);
    text_auto *text = NULL;

    if (overrides && document != NULL)
        (void)dynconf_merge(document, stored);
    text = json_dumps(document, JSON_COMPACT);
    json_replace(&document, dynconf_usable_document(text, NULL, NULL, NULL));
    if (document == NULL) /* together they are too large */
        document = json_deep_copy(stored);
    name_changes(backup, document, "", &changes);
    buf_printf(message,
               "the dynamic configuration is restored as it was at the time of the backup%s%s; repeat later changes "
               "with `pgquorum edit-config`",
               changes.len > 0 ? ", but bootstrap.dcs overrides " : "", buf_cstr(&changes));
    if (json_object_size(left_out) > 0)
        buf_printf(message, ". These keys are not taken from the backup:");
    EACH_KEY(left_out, path)
        buf_printf(message, " %s", path);
    return document;
}

static json_t *without_backup(const struct agent *a, const json_t *stored, const char *why, struct buf *message)
{
    json_t *document = json_deep_copy(stored);

    buf_printf(message,
               "the dynamic configuration is not restored: patroni.dynamic.json of the backup: %s. Using %s; set the "
               "rest with `pgquorum edit-config`",
               why[0] != '\0' ? why : "no such file", json_object_size(stored) == 0 ? "the defaults" : "bootstrap.dcs");
    agent_name_new_mode(a, document);
    return document;
}

void agent_store_restored_config(struct agent *a, const struct ha_view *v)
{
    json_auto_t *stored = json_loads(dcs_state(a->cfg.dcs)->config.json, 0, NULL), *backup = NULL, *document = NULL;
    char errmsg[ERRMSG_LEN];
    buf_auto message = {.max = (size_t)4 * ERRMSG_LEN}, warnings = {.max = CONFIG_LEN_MAX};

    errmsg_set(errmsg, "%s", v->pg->dynamic_errmsg);
    backup = dynconf_usable_document(v->pg->dynamic_json, NULL, &warnings, errmsg);
    document = backup != NULL ? from_backup(a, backup, stored, &message) : without_backup(a, stored, errmsg, &message);
    add_scope_to_application_name(document);
    if (agent_propose_config(a, v, COMMAND_CONFIG, document, released_author_prefix(CONFIG_FROM_RESTORE))) {
        if (warnings.len > 0)
            log_warning(a->cfg.log, "the backup's dynamic configuration: %s", dynconf_warnings_line(&warnings));
        log_warning(a->cfg.log, "%s", buf_cstr(&message));
    }
}
