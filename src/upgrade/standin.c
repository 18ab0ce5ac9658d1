/* Until settings.c has these functions. */

#include "pgquorum/json.h"
#include "prepare.h"

const char *upgrade_new_bin_dir(const struct backup_job *job)
{
    return member_text(job->arguments, "bin_dir");
}

const char *upgrade_old_bin_dir(const struct backup_job *job)
{
    return job->bin_dir;
}

bool upgrade_carry_settings(struct backup_job *job, const char *new_dir)
{
    return job != NULL && new_dir != NULL;
}
