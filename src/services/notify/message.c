#include "message.h"

#include "http/internal.h"
#include "pgquorum/agent/conceal.h"
#include "pgquorum/agent/findings/clients_query.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"
#include "pgquorum/base/utf8.h"

#include <ctype.h>
#include <string.h>

#define FENCE "```"
#define ELLIPSIS "..."

/* ---- text for a chat ---- */

/* The chats' markups differ, so this lists what is plain text in all of them. */
static bool is_plain_at(const char *text, const char *at)
{
    unsigned char c = (unsigned char)at[0], next = (unsigned char)at[1];
    bool within_word = at > text && isalnum((unsigned char)at[-1]) && isalnum(next);

    if (c == '_' || c == '#')
        return within_word;
    if (c == ':') /* not a URL or an emoji */
        return next == ' ' || next == '\0' || (within_word && isdigit(next));
    if (c == ']')
        return next != '(';
    return isalnum(c) || c > '~' || strchr(" \n.,;'\"()[=%/+-?!", c) != NULL;
}

static bool is_plain(const char *text)
{
    for (const char *at = text; *at != '\0'; at++) {
        if (!is_plain_at(text, at))
            return false;
    }
    return true;
}

/* Returns a look-alike for a character that could end a code block, or make a link or a mention even within one, and
 * NULL for any other. No escape works in every chat. */
static const char *substitute(const char *text, const char *at)
{
    switch (*at) {
    case '`':
        return at[1] == '`' || (at > text && at[-1] == '`') ? "'" : NULL;
    case '<':
        return "\uff1c";
    case '@':
        return "\uff20";
    default:
        return NULL;
    }
}

/* Appends a paragraph, as a code block if a chat might find markup in it. False if it was cut at the limit. */
static bool append_paragraph(struct buf *out, enum channel_kind kind, const char *text)
{
    const char *at = text;
    bool block = kind == CHANNEL_URL && !is_plain(text);
    size_t limit = (kind == CHANNEL_URL ? MESSAGE_CHAT_MAX : MESSAGE_TEXT_MAX) - strlen(ELLIPSIS "\n" FENCE);

    buf_printf(out, "%s%s", out->len > 0 ? "\n" : "", block ? FENCE "\n" : "");
    for (; *at != '\0'; at++) {
        const char *other = block ? substitute(text, at) : NULL;
        size_t len = other != NULL ? strlen(other) : 1;

        if (out->len + len > limit)
            break;
        buf_append(out, other != NULL ? other : at, len);
    }
    buf_printf(out, "%s%s", *at != '\0' ? ELLIPSIS : "", block ? "\n" FENCE : "");
    return *at == '\0';
}

/* The number of bytes before the first SQL statement; all if there is none. */
static size_t before_statement(const char *advice)
{
    static const char *const keywords[] = {"SELECT ", "ALTER ", "BEGIN ", "GRANT ", "COMMIT PREPARED "};
    size_t len = strlen(advice);

    EACH_OF(keywords, LENGTH_OF(keywords), keyword) {
        const char *found = strstr(advice, *keyword);

        if (found != NULL && found < advice + len)
            len = (size_t)(found - advice);
    }
    return len;
}

/* Advice gets pasted, and one changed character could turn a name in it into a command. So a chat gets it unchanged or
 * not at all. It never gets SQL, whose names the clients choose: chats and their bridges replace characters too. */
static void append_chat_advice(struct buf *out, const char *advice, const char *member)
{
    size_t len = before_statement(advice);

    for (size_t i = 0; i < len; i++) {
        if (substitute(advice, advice + i) != NULL) {
            buf_printf(out, "see sudo pgquorum doctor");
            return;
        }
    }
    buf_append(out, advice, len);
    if (starts_with(advice + len, CLIENTS_TERMINATE))
        buf_printf(out, "the statement from `sudo pgquorum activity --member %s`", member);
    else if (advice[len] != '\0')
        buf_printf(out, "the statement from `sudo pgquorum doctor`");
}

/* ---- the message ---- */

static void describe(const json_t *event, bool whole, struct buf *out)
{
    const char *kind = member_text(event, "event"), *member = member_text(event, "member");
    bool began = strcmp(kind, "began") == 0, partly = strcmp(kind, "partly_ended") == 0;
    bool about_finding = began || partly || strcmp(kind, "ended") == 0;

    buf_printf(out, "%s", began ? member_text(event, "level") : kind);
    if (about_finding)
        buf_printf(out, ": %s%s%s", member_text(event, "code"), member[0] != 0 ? " on " : "", member);
    if (partly && whole)
        buf_printf(out, ": it is over for %s, but not for all", member_text(event, "subject"));
    if (json_given(event, "what") != NULL && (whole || !about_finding))
        buf_printf(out, ": %s", member_text(event, "what"));
    if (json_given(event, "details") != NULL && whole)
        buf_printf(out, ". %s", member_text(event, "details"));
}

static void advise(const json_t *event, enum channel_kind kind, struct buf *out)
{
    if (json_given(event, "advice") == NULL)
        return;
    buf_printf(out, "\n  What to do: ");
    if (kind == CHANNEL_URL)
        append_chat_advice(out, member_text(event, "advice"), member_text(event, "member"));
    else
        buf_printf(out, "%s", member_text(event, "advice"));
    buf_printf(out, " (%s)", member_text(event, "runbook"));
}

/* Stores the text as one line, so that a line break in a name cannot pass for another event. */
static void set_line(json_t *event, const char *key, struct buf *text)
{
    for (size_t i = 0; i < text->len; i++) {
        if (text->bytes[i] < ' ')
            text->bytes[i] = ' ';
    }
    json_add_text(event, key, buf_cstr(text));
}

/* Returns a copy of the event that hides values from local files, because the message goes to a third party. */
static json_t *public_event(const json_t *event)
{
    buf_auto what = {.max = MESSAGE_TEXT_MAX}, advice = {.max = MESSAGE_TEXT_MAX};
    buf_auto details = {.max = MESSAGE_TEXT_MAX};
    json_t *copy = json_deep_copy(event);

    conceal_text(member_text(event, "what"), FOR_ANYBODY, &what);
    set_line(copy, "what", &what);
    buf_printf(&details, "%s", member_text(event, "details"));
    set_line(copy, "details", &details);
    buf_printf(&advice, "%s", member_text(event, "advice"));
    set_line(copy, "advice", &advice);
    return copy;
}

static void write_subject(const json_t *events, const char *scope, struct buf *out)
{
    buf_printf(out, "pgquorum %s: ", scope);
    describe(json_array_get(events, 0), false, out);
    if (json_array_size(events) > 1)
        buf_printf(out, " (and %zu more)", json_array_size(events) - 1);
    for (size_t i = 0; i < out->len; i++) { /* it becomes a mail header */
        if (out->bytes[i] < ' ' || out->bytes[i] > '~')
            out->bytes[i] = '?';
    }
}

/* Returns the events that fit. */
static json_t *write_text(const struct channel *c, const char *scope, const char *node, struct buf *out)
{
    buf_auto paragraph = {.max = MESSAGE_TEXT_MAX};
    json_t *events = json_array();

    buf_printf(&paragraph, "pgquorum %s, as seen by %s:", scope, node);
    (void)append_paragraph(out, c->kind, buf_cstr(&paragraph));
    EACH_ITEM_AT(c->sending, i, waiting) {
        json_auto_t *event = public_event(waiting);
        size_t before = out->len;

        buf_clear(&paragraph);
        describe(event, true, &paragraph);
        advise(event, c->kind, &paragraph);
        if (!append_paragraph(out, c->kind, buf_cstr(&paragraph)) && i > 0) {
            out->len = before;
            break;
        }
        json_array_append(events, event);
    }
    utf8_sanitize(out->bytes, out->len); /* a cut may have split a character */
    return events;
}

json_t *message_new(struct channel *c, const char *scope, const char *node, uint64_t wall_us)
{
    buf_auto text = {.max = (size_t)2 * MESSAGE_TEXT_MAX}, subject = {.max = MESSAGE_TEXT_MAX};
    json_auto_t *events = write_text(c, scope, node, &text);

    if (events == NULL || text.failed)
        return NULL;
    while (json_array_size(c->sending) > json_array_size(events))
        json_array_remove(c->sending, json_array_size(c->sending) - 1);
    write_subject(events, scope, &subject);
    if (c->subject_only) {
        buf_clear(&text);
        (void)append_paragraph(&text, c->kind, buf_cstr(&subject));
        json_string_set(json_object_get(json_array_get(events, 0), "what"), "");
        json_string_set(json_object_get(json_array_get(events, 0), "advice"), "");
        json_object_del(json_array_get(events, 0), "subject");
        json_object_del(json_array_get(events, 0), "details");
    }
    return json_pack("{s:s, s:s, s:s, s:s, s:o, s:O}", "text", buf_cstr(&text), "subject", buf_cstr(&subject),
                     "cluster", scope, "node", node, "time", json_time(wall_us, 'T'), "events", events);
}
