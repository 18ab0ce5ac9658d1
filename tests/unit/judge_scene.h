#ifndef PGQUORUM_TEST_JUDGE_SCENE_H
#define PGQUORUM_TEST_JUDGE_SCENE_H

#include "pgquorum/agent/findings/judge.h"
#include "scene.h"

#include <assert.h>
#include <stdlib.h>

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

/* A healthy cluster for tests of the rules of judge(): n0 leads, n1 and n2 are its quorum standbys, and the witness n3
 * judges. A test changes what it is about, and then calls expect() or expect_none(). */

enum {
    JUDGE_MEMBERS = 4,
    JUDGE_WALL_S = 1800000000,
};

struct judge_scene {
    struct scene scene; /* its pg and dynconf are those of the view */
    struct forecast f;
    struct state state;
    struct member_status s[JUDGE_MEMBERS];
    struct ha_peer *p; /* the members in the view, for their eligibility */
    struct peer_info links[JUDGE_MEMBERS - 1];
    struct dcs_peer peers[JUDGE_MEMBERS - 1];
    struct local_status local;
    struct judge_input in;
    struct judge_memory memory;
    struct judgement j; /* of the last judged() */
};

static inline void judge_scene_member(struct judge_scene *t, unsigned i)
{
    static const enum api_role roles[] = {API_LEADER, API_QUORUM_STANDBY, API_QUORUM_STANDBY, API_WITNESS};
    struct agent_member *m = &t->f.members[i].shown;
    struct state_member *record = &t->state.members[t->state.members_nr++];

    snprintf(m->name, NAME_LEN, "n%u", i);
    m->role = roles[i];
    memcpy(record->name, m->name, NAME_LEN);
    m->record = record;
    m->status = &t->s[i];
    m->leader = i == 0;
    m->self = i == 3;
    member_status_init(&t->s[i]);
    if (m->self)
        return;
    t->s[i].state = PG_RUNNING;
    t->s[i].role = i == 0 ? ROLE_PRIMARY : ROLE_REPLICA;
    t->s[i].epoch = i == 0 ? t->scene.v.lock.epoch : 0;
    t->s[i].streaming = i != 0;
    t->s[i].replayed_lsn = i != 0 ? 1000 : 0;
    scene_peer(&t->scene, m->name)->primary = i == 0;
    t->links[i].connected = true;
    t->peers[i].info = &t->links[i];
}

static inline int judge_setup(void **state)
{
    struct judge_scene *t = calloc(1, sizeof(*t));

    assert_non_null(t);
    scene_init(&t->scene);
    t->scene.dynconf.sync_mode = SYNC_QUORUM;
    t->scene.dynconf.document = json_pack("{s:s}", "synchronous_mode", "quorum");
    t->f = (struct forecast){
        .voters = 3, .voters_reachable = 3, .voters_needed = 2, .leader_lsn = 1000, .members_nr = JUDGE_MEMBERS};
    for (unsigned i = 0; i < JUDGE_MEMBERS; i++)
        judge_scene_member(t, i);
    t->f.view = t->scene.v;
    t->f.view.wall_us = JUDGE_WALL_S * UINT64_C(1000000);
    t->f.view.config.witness = true;
    t->f.view.lock.phase = LOCK_HELD;
    strcpy(t->f.view.lock.holder, "n0");
    strcpy(t->f.view.name, "n3");
    t->p = t->f.view.peers;
    t->in = (struct judge_input){.forecast = &t->f, .state = &t->state, .local = &t->local, .leader_ready = true};
    t->in.leader_text = "the summary";
    t->in.peers = t->peers;
    t->in.peers_nr = JUDGE_MEMBERS - 1;
    *state = t;
    return 0;
}

static inline int judge_teardown(void **state)
{
    struct judge_scene *t = *state;

    for (unsigned i = 0; i < JUDGE_MEMBERS; i++)
        member_status_close(&t->s[i]);
    judgement_close(&t->j);
    json_decref(t->scene.dynconf.document);
    free(t);
    return 0;
}

#define JUDGE_TEST(name) cmocka_unit_test_setup_teardown(name, judge_setup, judge_teardown)

static inline const struct judgement *judged(struct judge_scene *t)
{
    for (unsigned i = 0; i < JUDGE_MEMBERS; i++)
        candidate_named(&t->f.view, t->f.members[i].shown.name, &t->f.members[i].candidate);
    judgement_close(&t->j);
    judge(&t->in, &t->memory, &t->j);
    return &t->j;
}

/* The present state goes on for so long. */
static inline void lasts(struct judge_scene *t, unsigned seconds)
{
    judged(t);
    t->f.view.now_ms += seconds * UINT64_C(1000);
}

/* `member`: "" for a finding about the cluster. `words` must occur in what happened. */
static inline const struct finding *expect(struct judge_scene *t, const char *code, const char *member,
                                           enum finding_level level, const char *words)
{
    const struct finding *f = judgement_find(judged(t), code, member);

    if (f == NULL)
        fail_msg("no finding %s about '%s'", code, member);
    else if (f->level != level || strstr(f->what, words) == NULL)
        fail_msg("%s is %s: %s", code, finding_level_name(f->level), f->what);
    assert(f != NULL);
    return f;
}

static inline void expect_none(struct judge_scene *t, const char *code)
{
    if (judgement_find(judged(t), code, NULL) != NULL)
        fail_msg("unexpected finding %s", code);
}

#endif
