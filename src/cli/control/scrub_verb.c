/* `pgquorum scrub` starts and follows the procedure that reads every member's data to find damaged pages
 * (agent/procedures/scrub.c). */

#include "cli/client/move_losses.h"
#include "cli/internal.h"
#include "pgquorum/agent/procedures/procedure.h"

int scrub_verb(struct cli *cli)
{
    json_auto_t *arguments = scrub_arguments_json((struct scrub_arguments){cli_flag(cli, "fast")});
    cluster_auto c = {0};
    int rv;

    if (cli->args.texts_nr != 0)
        return cli_usage_error(cli, "A scrub reads all members, and takes no argument.");
    rv = cluster_find(cli, NULL, &c);
    if (rv != 0)
        return rv;
    move_losses_warn_of_slots(cli, &c); /* a damaged primary is replaced */
    return procedure_run(cli, &c, PROCEDURE_SCRUB, arguments, "not every member is known to be clean");
}
