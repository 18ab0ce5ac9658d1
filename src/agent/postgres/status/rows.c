#include "rows.h"

#include "agent/postgres/pg.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/utf8.h"
#include "pgquorum/pgdata/pgparse.h"

#include <string.h>
#include <strings.h>

/* RELEVANCE_LIKELY covers the time after the agent's start, when members are not known yet. */
enum relevance { RELEVANCE_NONE, RELEVANCE_LIKELY, RELEVANCE_NEEDED };

json_t *rows_parse(const char *text)
{
    text_auto *copy = text != NULL ? strdup(text) : NULL;

    if (copy == NULL)
        return NULL;
    utf8_sanitize(copy, strlen(copy));
    return json_loads(copy, 0, NULL);
}

static enum relevance sender_relevance(const struct pg *pg, const json_t *row)
{
    if (ANY_OF(pg->members, pg->members_nr, member, strcasecmp(*member, member_text(row, "name")) == 0))
        return RELEVANCE_NEEDED;
    return json_integer_value(json_object_get(row, "prio")) > 0 ? RELEVANCE_LIKELY : RELEVANCE_NONE;
}

static enum relevance slot_relevance(const struct pg *pg, const json_t *row)
{
    const char *name = member_text(row, "name");
    char member_slot[NAME_LEN];

    if (member_text(row, "generation")[0] != '\0')
        return RELEVANCE_NEEDED;
    if (ANY_OF(pg->slots.wanted, pg->slots.wanted_nr, want, strcmp(want->name, name) == 0))
        return RELEVANCE_NEEDED;
    for (unsigned i = 0; i < pg->members_nr; i++) {
        slot_name(pg->members[i], member_slot);
        if (strcmp(member_slot, name) == 0)
            return RELEVANCE_NEEDED;
    }
    return member_is(row, "type", "physical") ? RELEVANCE_LIKELY : RELEVANCE_NONE;
}

static void trim(const struct pg *pg, json_t *rows, size_t max,
                 enum relevance (*relevance)(const struct pg *pg, const json_t *row))
{
    for (enum relevance level = RELEVANCE_NONE; level < RELEVANCE_NEEDED; level++) {
        for (size_t i = json_array_size(rows); i > 0 && json_array_size(rows) > max; i--) {
            if (relevance(pg, json_array_get(rows, i - 1)) == level)
                (void)json_array_remove(rows, i - 1);
        }
    }
}

void rows_trim_senders(const struct pg *pg, json_t *rows)
{
    trim(pg, rows, MEMBERS_MAX, sender_relevance);
}

void rows_trim_slots(const struct pg *pg, json_t *rows)
{
    trim(pg, rows, SERVER_SLOTS_MAX, slot_relevance);
}
