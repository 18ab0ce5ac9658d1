#include "http/internal.h"
#include "pgquorum/config/config.h"

#include <stdio.h>
#include <string.h>

/* POST /replace {"old": NAME, "new": NAME}, DELETE /replace: the order that one member takes the place of
 * another, and its end (docs/operate/membership.md). Answered when the order is recorded; the Raft leader carries it
 * out, /cluster shows how far it is. */

struct replace_op {
    struct http_op op; /* first */
    char old_name[NAME_LEN], new_name[NAME_LEN]; /* "" the order is taken back */
};

#define RECORDED "%s replaces %s: it joins, catches up and gets its vote, then %s is removed; list shows the progress"

static void replace_cb(void *ctx, int err, uint64_t index, const char *reason)
{
    struct replace_op *p = ctx;

    (void)index;
    if (!op_committed(&p->op, err, reason))
        return;
    if (p->old_name[0] == 0)
        op_reply(&p->op, 200, "the replacement was canceled; a member that has already joined stays");
    else
        op_reply(&p->op, 202, RECORDED, p->new_name, p->old_name, p->old_name);
}

static void replace_propose(struct http_request *r, const char *old_name, const char *new_name)
{
    struct command c = {.type = COMMAND_REPLACE};
    struct replace_op *p = pending_new(r, sizeof *p, NULL);

    if (p == NULL)
        return;
    snprintf(p->old_name, sizeof p->old_name, "%s", old_name);
    snprintf(p->new_name, sizeof p->new_name, "%s", new_name);
    memcpy(c.replace.old_name, p->old_name, sizeof c.replace.old_name);
    memcpy(c.replace.new_name, p->new_name, sizeof c.replace.new_name);
    c.replace.expected_version = agent_state(r->http->agent)->replace.version;
    op_propose(&p->op, &c, "no member is being replaced", replace_cb);
}

static const char *name_of(const json_t *body, const char *key)
{
    const char *text = json_string_value(json_object_get(body, key));

    return text != NULL && text[0] != 0 && config_name_valid(text) ? text : NULL;
}

void api_replace(struct http_request *r)
{
    const struct state_replace *now = &agent_state(r->http->agent)->replace;
    json_auto_t *body = json_body(r, false);
    const char *old_name = name_of(body, "old"), *new_name = name_of(body, "new");

    if (body == NULL)
        return;
    if (old_name == NULL || new_name == NULL)
        reply_text(r, 400, "name both members, as their configuration does: {\"old\": \"n1\", \"new\": \"n4\"}");
    else if (strcmp(old_name, now->old_name) == 0 && strcmp(new_name, now->new_name) == 0)
        reply_textf(r, 202, RECORDED, new_name, old_name, old_name); /* asked again */
    else
        replace_propose(r, old_name, new_name);
}

void api_delete_replace(struct http_request *r)
{
    replace_propose(r, "", "");
}
