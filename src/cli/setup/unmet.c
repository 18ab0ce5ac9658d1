#include "unmet.h"

#include "cli/setup/account.h"
#include "cli/setup/private.h"
#include "cli/setup/setup.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/join/needs.h"

#include <limits.h>
#include <stdio.h>

json_t *setup_unmet_needs(const struct setup *setup, json_t *needs)
{
    char program[PATH_MAX];
    buf_auto libdir = {0};

    json_object_del(needs, "libdir");
    snprintf(program, sizeof(program), "%s/pg_config", setup->bin_dir);
    if (setup_run_as_account(setup, (const char *[]){program, "--pkglibdir", NULL}, &libdir))
        json_add_text(needs, "libdir", buf_cstr(&libdir));
    snprintf(program, sizeof(program), "%s/postgres", setup->bin_dir);
    return needs_unmet(&(struct needs_host){program, setup_run_as_account, setup}, needs);
}
