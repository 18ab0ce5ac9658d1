/* Asks this host's agent for the setup commands, and waits for its progress. */
#include "account.h"
#include "cli/internal.h"
#include "cli/setup/setup.h"
#include "cli/wait.h"

#include <string.h>

enum { POLL_MS = 200 };

json_t *setup_get(const struct setup *s, const char *path)
{
    account_auto scope = {0};
    char base[URL_LEN];

    return account_enter(s, &scope) && cluster_own_base(s->cli, base) ? cli_get_json(s->cli, base, path) : NULL;
}

/* Only a new message is progress: an attempt that keeps failing repeats the same few. */
static int poll_until_done(struct setup *s, setup_check check, void *ctx)
{
    json_auto_t *seen = json_object();
    char shown[CLI_TEXT_LEN] = "";
    struct wait wait = wait_begin(s->cli, s->quiet ? NULL : "the agent", s->timeout_s * UINT64_C(1000), POLL_MS);

    do {
        char progress[CLI_TEXT_LEN] = "";
        int rv = check(s, ctx, progress);

        if (rv != SETUP_WAITING)
            return rv;
        if (progress[0] != '\0' && json_object_get(seen, progress) == NULL) {
            json_object_set_new_nocheck(seen, progress, json_true());
            memcpy(shown, progress, sizeof(shown));
            setup_say(s, "  %s", shown);
            wait_renew(&wait);
        }
    } while (wait_again(&wait));
    return setup_fail(s, SETUP_TIMEOUT,
                      "no progress for %u s: %s. The agent keeps trying; see its log (journalctl -u pgquorum), "
                      "and repeat this command to go on waiting",
                      s->timeout_s, shown[0] != '\0' ? shown : "the agent does not answer");
}

int setup_wait(struct setup *s, setup_check check, void *ctx)
{
    account_auto scope = {0};
    int rv = account_require(s, &scope);

    return rv != 0 ? rv : poll_until_done(s, check, ctx);
}
