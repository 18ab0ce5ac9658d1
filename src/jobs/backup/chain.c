#include "chain.h"

#include "pgquorum/agent/job_results.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <string.h>

static json_t *find_backup(json_t *backups, const char *label)
{
    EACH_ITEM(backups, backup) {
        if (same_text(backup_row_of(backup).label, label))
            return backup;
    }
    return NULL;
}

/* The backup's {"from_primary", "delta", "prior"}. A manifest that cannot be read proves none of them. */
static const json_t *options_of(const struct pgbackrest *b, json_t *backup)
{
    static const char prior_key[] = "\nbackup-prior=\"";
    struct pgbackrest reader = *b; /* the caller's error message stays */
    json_t *options = json_object_get(backup, "options");
    buf_auto manifest = {0};
    const char *text, *prior;

    if (options != NULL)
        return options;
    options = json_object();
    if (pgbackrest_manifest(&reader, backup_row_of(backup).label, &manifest)) {
        text = buf_cstr(&manifest);
        json_add_true(options, "from_primary", strstr(text, "\noption-backup-standby=false\n") != NULL);
        json_add_true(options, "delta", strstr(text, "\noption-delta=true\n") != NULL);
        prior = strstr(text, prior_key);
        if (prior != NULL) {
            prior += strlen(prior_key);
            json_add(options, "prior", json_stringn(prior, strcspn(prior, "\"")));
        }
    }
    json_add(backup, "options", options);
    return json_object_get(backup, "options");
}

/* Whether the backup has read every file from its server, and so owes nothing to a modification time. */
static bool has_read_all(const struct pgbackrest *b, json_t *backup)
{
    return same_text(backup_row_of(backup).type, "full") || member_flag(options_of(b, backup), "delta");
}

/* The backup that this one builds on, or NULL. Labels increase along a chain, so a walk always ends. */
static json_t *prior_of(const struct pgbackrest *b, json_t *backups, json_t *backup)
{
    const char *label = member_text(options_of(b, backup), "prior");

    return strcmp(label, backup_row_of(backup).label) < 0 ? find_backup(backups, label) : NULL;
}

bool backup_is_doubtful(const struct pgbackrest *b, json_t *backups, const char *label)
{
    json_t *backup = find_backup(backups, label);

    while (backup != NULL && !has_read_all(b, backup)) {
        backup = prior_of(b, backups, backup);
        if (backup == NULL || !member_flag(options_of(b, backup), "from_primary"))
            return true;
    }
    return false;
}

bool chain_is_doubtful(struct pgbackrest *b)
{
    json_auto_t *info = pgbackrest_info(b);
    json_t *backups = json_object_get(info, "backups");
    json_t *backup = json_array_get(backups, json_array_size(backups) - 1);

    while (backup != NULL && !same_text(backup_row_of(backup).type, "full")) {
        if (backup_is_doubtful(b, backups, backup_row_of(backup).label))
            return true;
        backup = prior_of(b, backups, backup);
    }
    return false;
}
