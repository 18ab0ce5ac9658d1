#include "http/internal.h"

#include "pgquorum/base/buf.h"
#include "pgquorum/base/err.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <string.h>

/* GET /docs/PATH: the manual, so that a runbook opens on any host and without the internet. PAGE.html is for a browser
 * and PAGE.md is its source. cmake/render-manual has rendered the pages at build time. */

extern const char *const manual_files[];  /* path, text, ..., NULL */
extern const unsigned char manual_html[]; /* made from manual.html: how each page begins */
extern const unsigned long manual_html_len;

static const char headers[] =
    "X-Content-Type-Options: nosniff\r\n"
    "Content-Security-Policy: default-src 'none'; style-src 'unsafe-inline'; img-src 'self'\r\n";

static const char *find_file(const char *path)
{
    for (const char *const *file = manual_files; *file != NULL; file += 2) {
        if (strcmp(file[0], path) == 0)
            return file[1];
    }
    return NULL;
}

/* A page begins with its heading, which is also the title. */
static void append_title(struct buf *out, const char *fragment)
{
    bool in_tag = false;

    buf_printf(out, "<title>");
    for (const char *c = fragment; *c != '\0' && *c != '\n'; c++) {
        if (*c == '<' || *c == '>')
            in_tag = *c == '<';
        else if (!in_tag)
            buf_append(out, c, 1);
    }
    buf_printf(out, " - pgquorum</title>\n");
}

static void reply_page(struct http_request *r, const char *fragment)
{
    buf_auto page = {.max = HTTP_OUT_MAX};

    buf_append(&page, manual_html, manual_html_len);
    append_title(&page, fragment);
    buf_printf(&page,
               "<nav><a href=\"/dashboard\">Dashboard</a><a href=\"/docs/index.html\">Manual</a>"
               "<a href=\"/docs/runbooks/index.html\">Runbooks</a></nav>\n<article>\n%s</article>\n",
               fragment);
    if (page.failed)
        reply_error(r, 500, err_text(ERR_NOMEM));
    else
        reply_body(r, 200, "text/html; charset=utf-8", headers, page.bytes, page.len);
}

/* Answers a request for a directory, with or without its last slash. Returns false if the path is none. */
static bool redirect_to_index(struct http_request *r)
{
    size_t len = strlen(r->path);
    char index[REASON_LEN] = "", location[2 * REASON_LEN] = "";

    text_append(index, sizeof(index), "%s%sindex.html", r->path, len > 0 && r->path[len - 1] == '/' ? "" : "/");
    if (find_file(index) == NULL)
        return false;
    text_append(location, sizeof(location), "Location: %s\r\n", index);
    reply_body(r, 302, "text/plain", location, "", 0);
    return true;
}

void api_docs(struct http_request *r)
{
    const char *text = find_file(r->path);
    const char *suffix = strrchr(r->path, '.');

    if (redirect_to_index(r))
        return;
    if (text == NULL || suffix == NULL)
        reply_text(r, 404, "The manual has no such page; see /docs/index.html.");
    else if (strcmp(suffix, ".html") == 0)
        reply_page(r, text);
    else if (strcmp(suffix, ".svg") == 0)
        reply_body(r, 200, "image/svg+xml", headers, text, strlen(text));
    else
        reply_body(r, 200, "text/plain; charset=utf-8", headers, text, strlen(text));
}
