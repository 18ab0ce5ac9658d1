/* The rules for join tokens. Invariant: a token admits at most uses_max hosts, and none after its revocation or expiry.
 * A rejected use changes nothing. */
#include "state_private.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/err.h"
#include "pgquorum/raft/state.h"

#include <assert.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

const struct token_record *state_find_token(const struct state *state, uint64_t id)
{
    return FIND_BY(state->tokens.records, state->tokens.records_nr, id, id);
}

static struct token_record *token_to_change(struct state *state, uint64_t id)
{
    const struct token_record *token = state_find_token(state, id);

    return token == NULL ? NULL : &state->tokens.records[token - state->tokens.records];
}

static bool token_valid(const struct token_record *token, uint64_t wall_us)
{
    return !token->revoked && wall_us < token->expires_us && token->uses < token->uses_max;
}

const char *token_condition(const struct token_record *token, uint64_t wall_us)
{
    if (token_valid(token, wall_us))
        return "valid";
    if (token->revoked)
        return "revoked";
    return wall_us >= token->expires_us ? "expired" : "used up";
}

/* ---- the hosts that have used a token ---- */

static const struct token_joiner *find_joiner(const struct state *state, const char *name)
{
    return FIND_NAMED(state->tokens.joiners, state->tokens.joiners_nr, name);
}

bool state_joined_by_token(const struct state *state, const char *name)
{
    return find_joiner(state, name) != NULL;
}

void state_forget_joiner(struct state *state, const char *name)
{
    struct state_tokens *tokens = &state->tokens;
    const struct token_joiner *joiner = find_joiner(state, name);
    size_t at;

    if (joiner == NULL)
        return;
    at = (size_t)(joiner - tokens->joiners);
    tokens->joiners_nr--;
    memmove(tokens->joiners + at, tokens->joiners + at + 1, (tokens->joiners_nr - at) * sizeof(*joiner));
}

static void add_joiner(struct state *state, const struct token_use *use)
{
    struct state_tokens *tokens = &state->tokens;
    struct token_joiner *joiner;

    state_forget_joiner(state, use->name);
    for (unsigned i = 0; tokens->joiners_nr == JOINERS_MAX; i++) { /* at most half of them are members */
        if (i == JOINERS_MAX - 1 || state_find_member(state, tokens->joiners[i].name) == NULL)
            state_forget_joiner(state, tokens->joiners[i].name);
    }
    joiner = &tokens->joiners[tokens->joiners_nr++];
    joiner->token_id = use->id;
    memcpy(joiner->name, use->name, sizeof(joiner->name));
    memcpy(joiner->attempt, use->attempt, sizeof(joiner->attempt));
}

bool state_token_use_is_repeat(const struct state *state, const struct token_use *use)
{
    const struct token_joiner *joiner = find_joiner(state, use->name);

    return joiner != NULL && joiner->token_id == use->id && memcmp(joiner->attempt, use->attempt, TOKEN_HASH_LEN) == 0;
}

/* ---- using a token ---- */

/* Predicts what ADMIT will say, so that a host that it would refuse does not use up the token. */
static bool place_allowed(const struct state *state, const struct token_use *use, bool witness,
                          char why_not[REASON_LEN])
{
    const struct state_member *namesake = state_find_member(state, use->name);
    const struct state_member *neighbour = state_find_member_address(state, use->raft_addr);
    const struct state_member *old = state_find_member(state, use->replaces);

    if (use->replaces[0] == 0 && namesake == neighbour)
        old = namesake;
    if (use->name[0] == 0 || use->raft_addr[0] == 0) {
        snprintf(why_not, REASON_LEN, "a host needs a name and an address");
    } else if (use->replaces[0] != 0 && old == NULL) {
        snprintf(why_not, REASON_LEN, "there is no member %s to replace", use->replaces);
    } else if (namesake != NULL && namesake != old) {
        snprintf(why_not, REASON_LEN,
                 "the name %s belongs to the member at %.60s: choose another with --name, "
                 "or use --replace if that host is lost",
                 use->name, namesake->raft_addr);
    } else if (neighbour != NULL && neighbour != old) {
        snprintf(why_not, REASON_LEN, "the address %.60s belongs to the member %s: use --replace if that host is lost",
                 use->raft_addr, neighbour->name);
    } else if (old != NULL && witness && (old->role == MEMBER_VOTER || old->role == MEMBER_NONVOTER)) {
        snprintf(why_not, REASON_LEN, "a witness cannot replace %s, which has data: remove that member first",
                 old->name);
    } else if (namesake == NULL && state->members_nr == MEMBERS_MAX) {
        snprintf(why_not, REASON_LEN, "the cluster has %d members already", MEMBERS_MAX);
    } else {
        return true;
    }
    return false;
}

bool state_token_use_allowed(const struct state *state, const struct token_use *use, char why_not[REASON_LEN])
{
    const struct token_record *token = state_find_token(state, use->id);
    const char *problem;

    why_not[0] = 0;
    if (token == NULL)
        problem = "is not known";
    else if (token->revoked)
        problem = "was revoked";
    else if (use->wall_us >= token->expires_us)
        problem = "has expired";
    else if (state_token_use_is_repeat(state, use))
        return true;
    else if (token->uses >= token->uses_max)
        problem = "is used up";
    else
        return place_allowed(state, use, token->witness, why_not);
    snprintf(why_not, REASON_LEN, "the token %s; run `pgquorum token create` on a member for a new one", problem);
    return false;
}

/* Removes the member that the joining host replaces, or begins its replacement. A host with the name and address of the
 * lost member needs nothing here: ADMIT replaces the record. */
static void vacate_place(struct state *state, const struct token_use *use, struct state_result *ret)
{
    const struct state_member *old = state_find_member(state, use->replaces);
    struct command step = {0};

    if (old == NULL)
        return;
    if (strcmp(old->name, use->name) == 0) {
        memcpy(step.member_remove.name, old->name, NAME_LEN);
        if (strcmp(old->raft_addr, use->raft_addr) != 0)
            state_rule_member_remove(state, &step, ret);
    } else if (strcmp(state->replace.old_name, old->name) != 0 || strcmp(state->replace.new_name, use->name) != 0) {
        step.replace.expected_version = state->replace.version;
        memcpy(step.replace.old_name, old->name, NAME_LEN);
        memcpy(step.replace.new_name, use->name, NAME_LEN);
        state_rule_replace(state, &step, ret);
    }
}

unsigned state_rule_token_use(struct state *state, struct command *command, struct state_result *ret)
{
    const struct token_use *use = &command->token_use;
    struct token_record *token = token_to_change(state, use->id);
    char why_not[REASON_LEN];

    if (!state_token_use_allowed(state, use, why_not))
        return state_reject(ret, "%s", why_not);
    if (state_token_use_is_repeat(state, use))
        return 0;
    vacate_place(state, use, ret);
    if (ret->err != 0)
        return 0;
    assert(token != NULL && token_valid(token, use->wall_us));
    token->uses++;
    add_joiner(state, use);
    return STATE_MEMBERS;
}

/* ---- creating and revoking ---- */

/* Invalid tokens stay until their place is needed, so that a host is told why its token does not work. */
static bool make_room(struct state_tokens *tokens, uint64_t wall_us)
{
    unsigned at = 0;

    if (tokens->records_nr < TOKENS_MAX)
        return true;
    while (at < TOKENS_MAX && token_valid(&tokens->records[at], wall_us))
        at++;
    if (at == TOKENS_MAX)
        return false;
    tokens->records_nr--;
    memmove(tokens->records + at, tokens->records + at + 1, (tokens->records_nr - at) * sizeof(tokens->records[0]));
    return true;
}

unsigned state_rule_token(struct state *state, struct command *command, struct state_result *ret)
{
    if (state_find_token(state, command->token.id) != NULL)
        return state_reject(ret, "token %016" PRIx64 " exists already", command->token.id);
    if (!make_room(&state->tokens, command->token.created_us))
        return state_reject(ret, "there are %d valid tokens already; revoke one", TOKENS_MAX);
    state->tokens.records[state->tokens.records_nr++] = command->token;
    return 0;
}

unsigned state_rule_token_revoke(struct state *state, struct command *command, struct state_result *ret)
{
    struct token_record *token = token_to_change(state, command->token.id);

    if (token == NULL)
        return state_reject(ret, "there is no token %016" PRIx64, command->token.id);
    token->revoked = true;
    return 0;
}
