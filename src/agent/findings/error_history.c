#include "pgquorum/agent/findings/error_history.h"

#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"

#include <sys/param.h>

enum { KEPT_DAYS = 4 }; /* longer than a weekend */

/* A day in the future comes from a wrong clock, and would never expire. */
static bool has_expired(const struct error_history *history, uint32_t day)
{
    return history->today != 0 && (day + KEPT_DAYS < history->today || day > history->today + 1);
}

void error_history_advance(struct error_history *history, uint32_t today)
{
    unsigned kept = 0;

    history->today = today;
    for (unsigned i = 0; i < history->nr; i++) {
        if (!has_expired(history, history->list[i].day))
            history->list[kept++] = history->list[i];
    }
    history->nr = kept;
}

uint32_t error_history_streaks(const struct error_history *history, uint32_t id)
{
    const struct past_error *past = FIRST_OF(history->list, history->nr, e, e->id == id);

    return past != NULL ? past->streaks : 0;
}

/* In a full list, an error replaces only one of an earlier day. */
static void add(struct error_history *history, struct past_error added)
{
    struct past_error *past = FIRST_OF(history->list, history->nr, e, e->id == added.id);

    if (past != NULL) {
        past->streaks = MAX(past->streaks, added.streaks);
        past->day = MAX(past->day, added.day);
    } else if (history->nr < PAST_ERRORS_MAX) {
        history->list[history->nr++] = added;
    } else {
        past = history->list;
        for (unsigned i = 1; i < history->nr; i++)
            past = history->list[i].day < past->day ? &history->list[i] : past;
        if (past->day < added.day)
            *past = added;
    }
}

void error_history_note(struct error_history *history, uint32_t id, uint32_t streaks)
{
    add(history, (struct past_error){id, MIN(streaks, STREAKS_FAMILIAR), history->today});
}

json_t *error_history_json(const struct error_history *history)
{
    json_t *list = history->begun ? json_array() : NULL;

    EACH_OF(history->list, history->nr, e) {
        json_array_append_new(list, json_pack("[III]", (json_int_t)e->id, (json_int_t)e->streaks, (json_int_t)e->day));
    }
    return list;
}

static uint32_t number_at(const json_t *row, size_t index)
{
    return (uint32_t)json_integer_value(json_array_get(row, index));
}

void error_history_merge(struct error_history *history, const json_t *other)
{
    history->begun |= json_is_array(other);
    EACH_ITEM(other, row) {
        struct past_error past = {number_at(row, 0), MIN(number_at(row, 1), STREAKS_FAMILIAR), number_at(row, 2)};

        if (!has_expired(history, past.day))
            add(history, past);
    }
}
