#include "selection.h"

#include <assert.h>

void selection_insert(struct selection *s, size_t at, const struct api_member *member)
{
    assert(at <= s->nr);
    if (s->nr == MEMBERS_MAX)
        return;
    for (size_t i = s->nr; i > at; i--)
        s->members[i] = s->members[i - 1];
    s->members[at] = member;
    s->nr++;
}

void selection_add(struct selection *s, const struct api_member *member)
{
    selection_insert(s, s->nr, member);
}

void selection_remove(struct selection *s, size_t at)
{
    assert(at < s->nr);
    s->nr--;
    for (size_t i = at; i < s->nr; i++)
        s->members[i] = s->members[i + 1];
}
