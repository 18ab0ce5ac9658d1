/* The procedure that replaces the cluster's secrets without an outage (rotation.h). Every member first accepts the new
 * secrets, then uses them, and finally drops the old ones. The members do that work themselves
 * (services/secrets/rotation_driver.c); this file announces each stage, and waits until all have completed it.
 *
 * A "part" is one kind of secret, such as the Raft secret or the certificate authority. A rotation that ends early can
 * leave members using different secrets, so the next one first completes that switch. Begin at rotate_next(). */

#include "kind.h"
#include "pgquorum/agent/procedures/procedure.h"
#include "pgquorum/agent/procedures/rotation.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/secrets.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/backup.h"
#include "pgquorum/raft/state_rotation.h"
#include "pgquorum/raft/status.h"

#include <stdio.h>
#include <string.h>

/* The witnesses have secrets too. */
#define EACH_NODE(c, m) EACH_OF((c)->view->members, (c)->view->members_nr + (c)->view->witnesses_nr, m)

enum { BACKUP_SERVER_MS = 2000 }; /* for the member that holds the repository to end the server of the old authority */

/* The procedure's step for each value of enum rotation_stage. */
static const enum step_id steps[] = {ROTATE_SETTLE, ROTATE_ACCEPT, ROTATE_USE, ROTATE_DROP};

bool rotation_is_due(const json_t *own, const json_t *wanted)
{
    return wanted != NULL && (!member_is(own, "id", member_text(wanted, "id")) ||
                              member_count(own, "stage") < member_count(wanted, "stage"));
}

void rotation_apply(enum rotation_stage stage, const char *fresh, const char **used, const char **accepted)
{
    bool in_use = strcmp(*used, fresh) == 0;

    if (stage == STAGE_DROP)
        *accepted = NULL;
    else if (!in_use)
        *accepted = stage == STAGE_ACCEPT ? fresh : *used;
    if (stage != STAGE_ACCEPT)
        *used = fresh;
}

/* Returns, for each part, the ID of the procedure that made the secret in use. The key "offered" describes a new
 * certificate authority that the members trust, but do not use yet. */
static json_t *history(const struct state_procedures *all)
{
    const struct state_procedure *last = procedure_newest(all, PROCEDURE_ROTATE, true);
    json_auto_t *data = last != NULL ? json_from_text(last->data) : NULL;
    json_t *rotated = json_incref(rotate_data_of(data).rotated);

    return rotated != NULL ? rotated : json_object();
}

bool rotation_covers(const struct state_procedures *all, uint64_t index)
{
    json_auto_t *rotated = history(all);
    bool covered = true;

    for (unsigned part = 0; part < ROTATION_PARTS; part++) {
        bool shared = part != PART_POSTGRES || json_object_get(rotated, "postgres") != NULL; /* with all members */

        covered = covered && (!shared || member_count(rotated, rotation_parts[part]) > index);
    }
    return covered;
}

/* Returns the secret and stage that were last requested for each part whose rotation has not succeeded. The entry for
 * the role postgres stays after a success too, marked "done". */
static json_t *left_over(const struct state_procedures *all)
{
    json_t *left = json_object();

    for (const struct state_procedure *p = all->list; p < all->list + all->nr; p++) {
        json_auto_t *data = same_text(p->kind, PROCEDURE_ROTATE) ? json_from_text(p->data) : NULL;
        json_auto_t *named = data != NULL && p->state == PROCEDURE_SUCCEEDED ? json_from_text(p->arguments) : NULL;
        struct rotate_data stored = rotate_data_of(data);

        if (stored.earlier != NULL) /* 0.3.0 does not write it */
            json_object_clear(left);
        json_object_update(left, stored.earlier);
        json_object_update(left, stored.want);
        for (unsigned part = 0; part < ROTATION_PARTS; part++) {
            if (part == PART_POSTGRES && member_text(named, "postgres")[0] != '\0')
                json_add_true(json_object_get(left, "postgres"), "done", true);
            else if (json_object_get(named, rotation_parts[part]) != NULL)
                json_object_del(left, rotation_parts[part]);
        }
    }
    return left;
}

json_t *rotation_standing(const struct state_procedures *all)
{
    json_t *left = left_over(all);

    for (unsigned part = 0; part < ROTATION_PARTS; part++) {
        if (stage_in(left, part) != (part == PART_POSTGRES ? STAGE_DROP : STAGE_USE))
            json_object_del(left, rotation_parts[part]);
    }
    return left;
}

bool rotation_unfinished(const struct state_procedures *all, char ret[NAME_LEN])
{
    json_auto_t *left = left_over(all), *rotated = history(all);
    const char *authority = member_text(json_object_get(left, "authority"), "id");
    int len = snprintf(ret, NAME_LEN, "%s", stage_in(left, PART_AUTHORITY) >= STAGE_USE ? " --now" : "");

    for (unsigned part = 0; part < ROTATION_PARTS; part++) {
        if (stage_in(left, part) != STAGE_NONE && !member_flag(json_object_get(left, rotation_parts[part]), "done")) {
            len += snprintf(ret + len, NAME_LEN - (size_t)len, " %s%s", part == PART_POSTGRES ? "--" : "",
                            rotation_parts[part]);
        }
    }
    if (authority[0] != '\0' && member_is(json_object_get(rotated, "offered"), "id", authority))
        snprintf(ret, NAME_LEN, " --finish");
    return len > 0 && procedure_newest(all, PROCEDURE_ROTATE, false)->state != PROCEDURE_RUNNING;
}

const char *rotate_refusal(const struct state *s, json_t *arguments)
{
    json_auto_t *rotated = history(&s->procedures);
    bool offered = json_object_get(rotated, "offered") != NULL, any = false;

    for (unsigned part = 0; part <= ROTATION_PARTS; part++) {
        const char *name = part < ROTATION_PARTS ? rotation_parts[part] : "backups", *id = member_text(arguments, name);
        const json_t *value = json_object_get(arguments, name);
        bool finish = part == PART_AUTHORITY && strcmp(id, ROTATION_FINISH) == 0;

        if (finish && !offered)
            return "no new CA is waiting to be used; `pgquorum rotate authority` makes one";
        if (value != NULL && !finish && !json_is_true(value) &&
            (strlen(id) != SECRET_ID_LEN - 1 || strspn(id, "0123456789abcdef") != strlen(id)))
            return "expected the IDs of new secrets; run `pgquorum rotate` on a member";
        any = any || value != NULL;
    }
    if (member_text(arguments, "postgres")[0] != '\0' && member_text(arguments, "database")[0] == '\0')
        return "the agent may still log in as postgres, so rotate `database` with it";
    return any ? NULL : "nothing to rotate was named";
}

/* ---- the steps ---- */

static const json_t *report(struct procedure_call *c, const struct procedure_member *m)
{
    return m->status != NULL ? procedure_own(c, json_from_text(m->status->rotation)) : NULL;
}

static bool is_witness(const struct procedure_call *c, const struct procedure_member *m)
{
    return m >= c->view->members + c->view->members_nr;
}

/* The ID of the part's new secret, "" none. */
static const char *new_secret(const struct procedure_call *c, enum rotation_part part)
{
    const char *id = member_text(c->arguments, rotation_parts[part]);

    return strcmp(id, ROTATION_FINISH) != 0 ? id : member_text(json_object_get(c->rotate.rotated, "offered"), "id");
}

/* Whether every node has done what the record asks. When the authority is replaced, a witness must also report the
 * leader's "trust", a checksum of the trusted authorities. Witnesses come after the leader in the list. */
static bool all_done(struct procedure_call *c)
{
    uint64_t trust = 0;

    EACH_NODE(c, m)
    {
        c->failing = m->status == NULL;
        if (c->failing)
            return procedure_wait(c, m, "it does not answer");
    }
    EACH_NODE(c, m)
    {
        const json_t *own = report(c, m);

        c->failing = member_flag(own, "failing");
        if (member_count(own, "version") != c->view->version)
            return procedure_wait(c, m, json_given(own, "lack") ? member_text(own, "lack") : "it has not begun");
        trust = m->leader ? member_count(own, "trust") : trust;
        if (is_witness(c, m) && new_secret(c, PART_AUTHORITY)[0] != '\0' && json_given(own, "trust") != NULL &&
            (member_count(own, "trust") != trust || member_flag(own, "unfit")))
            return procedure_wait(c, m, "it has not got its certificate from the leader");
    }
    return true;
}

static void want(struct procedure_call *c, enum rotation_part part, const char *id, enum rotation_stage stage)
{
    json_object_set_new(c->rotate.want, rotation_parts[part], json_pack("{s:s, s:i}", "id", id, "stage", stage));
}

/* If `positions` shows an unfinished switch to an earlier secret, asks all members to complete it. A member accepts
 * only two secrets, so the oldest must be out of use before a third arrives. */
static void settle(struct procedure_call *c, enum rotation_part part, const json_t *positions)
{
    if (stage_in(positions, part) == STAGE_USE)
        want(c, part, member_text(json_object_get(positions, rotation_parts[part]), "id"), STAGE_USE);
}

static bool may_begin(struct procedure_call *c, const struct procedure_member *m, enum rotation_part part)
{
    const char *why = member_text(json_object_get(report(c, m), "foreign"), rotation_parts[part]);
    bool needs_server = !rotation_for_witness(part) && !is_witness(c, m) && !m->set_aside;

    if (is_witness(c, m) && (part == PART_DATABASE || part == PART_POSTGRES))
        return true;
    if (needs_server && m->status->replay_delayed)
        why = "recovery_min_apply_delay holds back its WAL replay; set that to 0 for the rotation";
    if (needs_server && m->status->replay_paused)
        why = "its WAL replay is paused; run pg_catalog.pg_wal_replay_resume() there";
    if (part == PART_DATABASE && m->status->role == ROLE_STANDBY_LEADER)
        why = "the roles of a standby cluster are those of its primary cluster";
    if (why[0] == '\0')
        return !needs_server || procedure_ready(c, m, NEED_WAL);
    procedure_say(c,
                  "Failed: `%s` cannot be rotated on member %s: %s. Nothing was changed; see "
                  "docs/secure/leaked-secrets.md#rotating-by-hand",
                  rotation_parts[part], m->name, why);
    return procedure_end(c, PROCEDURE_FAILED, m->name);
}

/* The old roles and authority stay until every standby that streamed does so with the new ones. */
static bool stream_again(struct procedure_call *c)
{
    EACH_NODE(c, m)
    {
        if (member_flag(c->rotate.streamed, m->name) && !procedure_ready(c, m, NEED_STREAMING))
            return false;
    }
    return true;
}

/* The first step: notes which standbys stream, checks that every member can rotate the named parts, and asks them to
 * complete any switch that an earlier rotation left unfinished. */
static void check(struct procedure_call *c)
{
    c->rotate.streamed = procedure_own(c, json_object());
    EACH_NODE(c, m)
    {
        json_add_true(c->rotate.streamed, m->name, m->status->streaming);
        /* The ID 0 tells rotation_covers() that members know this password, and that it was never rotated. */
        if (member_flag(report(c, m), "knows_postgres"))
            json_object_update_missing_new(c->rotate.rotated, json_pack("{s:i}", "postgres", 0));
    }
    for (unsigned part = 0; part < ROTATION_PARTS; part++) {
        if (new_secret(c, part)[0] == '\0')
            continue;
        EACH_NODE(c, m)
        {
            if (!may_begin(c, m, part))
                return;
            if (member_flag(json_object_get(report(c, m), rotation_parts[part]), "by_hand"))
                json_object_del(c->rotate.earlier, rotation_parts[part]);
        }
        settle(c, part, c->rotate.earlier);
        EACH_NODE(c, m)
        {
            settle(c, part, report(c, m)); /* `recover` may have lost that step's record */
        }
    }
    if (json_object_size(c->rotate.want) > 0)
        procedure_say(c, "Catching up with an earlier rotation that did not finish");
    procedure_go(c, steps[STAGE_NONE], "");
}

static void begin_stage(struct procedure_call *c, enum rotation_stage stage)
{
    static const char *const texts[] = {
        [STAGE_ACCEPT] = "Sending the new secrets to every member, which accepts them beside the old ones",
        [STAGE_USE] = "Switching every member to the new secrets",
        [STAGE_DROP] = "Withdrawing the old secrets, and ending their connections",
    };

    for (unsigned part = 0; part < ROTATION_PARTS; part++) {
        bool stays = part == PART_AUTHORITY && c->given.rotate.trust_only;

        if (new_secret(c, part)[0] == '\0')
            continue;
        /* The new secret displaces an accepted one, which no member may still use (S39). */
        INVARIANT(c, stage_in(c->rotate.earlier, part) != STAGE_USE || stage_in(c->rotate.want, part) != STAGE_NONE);
        want(c, part, new_secret(c, part), stays ? STAGE_ACCEPT : stage);
    }
    procedure_say(c, "%s", texts[stage]);
    procedure_go(c, steps[stage], "");
}

/* The authority of backups changes by one entry in the log, once every member that needs it has stored it. No backup
 * runs beside a rotation, and PostgreSQL repeats an archive command that meets the other authority (S39). */
static bool backups_switched(struct procedure_call *c, const char *id)
{
    struct backup_settings s;

    if (id[0] == '\0' || !backup_configured(c->view->config, &s) || strcmp(s.authority, id) == 0)
        return true;
    EACH_NODE(c, m)
    {
        bool needs = !is_witness(c, m) || (s.type == REPOSITORY_MEMBER && strcmp(s.place, m->name) == 0);

        if (needs && !member_status_has_secret(m->status, id))
            return procedure_wait(c, m, "it has not received the new CA of the backups");
    }
    c->step->config = json_pack("{s:{s:s}}", "backup", "authority", id);
    return procedure_wait(c, NULL, "it has not stored the new CA of the backups");
}

/* Records which procedure made each secret, and ends. An authority that was offered earlier keeps the ID of that
 * earlier procedure, because the members of that time know it. */
static void succeed(struct procedure_call *c)
{
    json_t *rotated = c->rotate.rotated;
    const char *authority = c->given.rotate.authority;
    json_int_t id = (json_int_t)c->record->id;

    for (unsigned part = 0; part < PART_AUTHORITY; part++) {
        if (json_object_get(c->arguments, rotation_parts[part]) != NULL)
            json_object_set_new(rotated, rotation_parts[part], json_integer(id));
    }
    if (strcmp(authority, ROTATION_FINISH) == 0) {
        id = (json_int_t)member_count(json_object_get(rotated, "offered"), "since");
        authority = new_secret(c, PART_AUTHORITY);
    }
    if (authority[0] != '\0' && c->given.rotate.trust_only) {
        json_object_set_new(rotated, "offered", json_pack("{s:s, s:I}", "id", authority, "since", id));
    } else if (json_object_get(c->arguments, "authority") != NULL) {
        json_object_set_new(rotated, "authority", json_integer(id));
        json_object_del(rotated, "offered");
    }
    procedure_end(c, PROCEDURE_SUCCEEDED, "");
}

/* Whether every member has taken this stage, and all else that the next one needs has happened. If not, it waits. */
static bool stage_complete(struct procedure_call *c, unsigned stage)
{
    if (!all_done(c))
        return false;
    if (stage == STAGE_USE)
        return stream_again(c);
    if (stage == STAGE_DROP)
        return backups_switched(c, c->given.rotate.backups);
    return true;
}

void rotate_next(struct procedure_call *c)
{
    const char *backups = c->given.rotate.backups;
    unsigned stage = 0;
    bool any = backups[0] != '\0';

    if (c->at == FIRST_STEP) {
        c->rotate.rotated = procedure_own(c, history(c->view->procedures));
        c->rotate.want = procedure_own(c, json_object());
    }
    if (c->at == FIRST_STEP && c->rotate.earlier == NULL) {
        c->rotate.earlier = procedure_own(c, left_over(c->view->procedures));
        if (json_object_size(c->rotate.earlier) > 0) {
            /* Store this before any wait, because `pgquorum recover` would end the procedure without it. */
            procedure_go(c, FIRST_STEP, "");
            return;
        }
    }
    /* The first step and ROTATE_REVOKE have no stage, and get STAGE_DROP + 1. */
    while (stage <= STAGE_DROP && steps[stage] != c->at)
        stage++;
    for (unsigned part = 0; part < ROTATION_PARTS; part++)
        any = any || new_secret(c, part)[0] != '\0';
    if (procedure_stopping(c)) {
        procedure_say(c, "Canceled%s", c->view->pause ? ": the cluster is paused" : "");
        procedure_end(c, PROCEDURE_CANCELED, "");
    } else if (any && !stage_complete(c, stage)) {
        return;
    } else if (any && c->at == FIRST_STEP) {
        check(c);
    } else if (stage < STAGE_DROP) {
        begin_stage(c, stage + 1);
    } else if (stage == STAGE_DROP) {
        procedure_say(c, "Revoking all join tokens");
        procedure_go(c, ROTATE_REVOKE, "");
    } else if (backups[0] != '\0' && c->waited_ms < BACKUP_SERVER_MS) {
        procedure_wait(c, NULL, "its members load the new CA of the backups");
    } else {
        succeed(c);
    }
    /* A stage begins only once every member has taken the one before it (S39). */
    INVARIANT(c, !any || !c->step->changed || c->step->record.state != PROCEDURE_RUNNING || all_done(c));
}
