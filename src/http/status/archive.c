/* Reports in GET /cluster the WAL that a member has not archived yet, and why archiving fails. */

#include "http/internal.h"
#include "pgquorum/base/json.h"

void archive_document(json_t *member, const struct archive_status *status)
{
    json_t *archive;

    if (status->pending_files + status->kept_files == 0 && status->error[0] == 0 && status->given_up[0] == 0)
        return;
    archive = json_object();
    json_add(archive, "pending_files", json_integer(status->pending_files));
    json_add(archive, "pending_bytes", json_integer((json_int_t)status->pending_bytes));
    json_add(archive, "kept_files", json_integer(status->kept_files));
    json_add(archive, "kept_bytes", json_integer((json_int_t)status->kept_bytes));
    json_add_text(archive, "kept_directory", status->kept_dir);
    json_add(archive, "age_seconds", json_integer((json_int_t)status->age_s));
    json_add_text(archive, "error", status->error);
    json_add_text(archive, "given_up", status->given_up);
    json_add(member, "archive", archive);
}
