/* Reports in GET /cluster the WAL that a member has not archived yet, and why archiving fails. */

#include "http/internal.h"
#include "pgquorum/api/cluster.h"

struct api_archive archive_document(const struct archive_status *status)
{
    bool has_files = status->pending_files + status->kept_files != 0;

    return (struct api_archive){.present = has_files || status->error[0] != '\0' || status->given_up[0] != '\0',
                                .pending_files = status->pending_files,
                                .pending_bytes = status->pending_bytes,
                                .kept_files = status->kept_files,
                                .kept_bytes = status->kept_bytes,
                                .kept_directory = status->kept_dir,
                                .age_seconds = status->age_s,
                                .error = status->error,
                                .given_up = status->given_up};
}
