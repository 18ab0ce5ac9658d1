#include "cli/internal.h"

#include <stdint.h>
#include <stdlib.h>
#include <string.h>

/* Unified diff of two short texts, three lines of context, without names. */

enum { CONTEXT = 3 };

struct lines {
    const char **at; /* each ends with its newline, or with the text */
    size_t n;
};

struct edit {             /* one line of the result */
    char kind;            /* ' ', '-', '+' */
    size_t before, after; /* lines of each side that come before it */
};

static bool lines_split(const char *text, struct lines *ret)
{
    ret->at = calloc(strlen(text) + 1, sizeof(*ret->at));
    for (; ret->at != NULL && *text != '\0'; text += *text == '\n') {
        ret->at[ret->n++] = text;
        text += strcspn(text, "\n");
    }
    return ret->at != NULL;
}

static bool lines_equal(const struct lines *a, size_t i, const struct lines *b, size_t j)
{
    size_t len = strcspn(a->at[i], "\n");

    return strncmp(a->at[i], b->at[j], len) == 0 && strchr("\n", b->at[j][len]) != NULL;
}

/* table[i][j]: length of the longest common subsequence of the rests from line i and line j on. */
static uint32_t *common_table(const struct lines *a, const struct lines *b)
{
    size_t width = b->n + 1;
    uint32_t *table = calloc((a->n + 1) * width, sizeof(*table));

    for (size_t i = a->n; table != NULL && i-- > 0;) {
        for (size_t j = b->n; j-- > 0;) {
            uint32_t down = table[(i + 1) * width + j], right = table[i * width + j + 1];

            if (lines_equal(a, i, b, j))
                table[i * width + j] = table[(i + 1) * width + j + 1] + 1;
            else
                table[i * width + j] = down >= right ? down : right;
        }
    }
    return table;
}

static size_t edits_make(const struct lines *a, const struct lines *b, const uint32_t *table,
                         struct edit *ret)
{
    size_t i = 0, j = 0, n = 0, width = b->n + 1;

    while (i < a->n || j < b->n) {
        struct edit edit = {' ', i, j};

        if (i < a->n && j < b->n && lines_equal(a, i, b, j))
            i++, j++;
        else if (i < a->n && (j == b->n || table[(i + 1) * width + j] >= table[i * width + j + 1]))
            edit.kind = '-', i++;
        else
            edit.kind = '+', j++;
        ret[n++] = edit;
    }
    ret[n] = (struct edit){' ', i, j};
    return n;
}

static void range_print(FILE *out, char sign, size_t start, size_t len)
{
    if (len == 1)
        fprintf(out, " %c%zu", sign, start + 1);
    else
        fprintf(out, " %c%zu,%zu", sign, len > 0 ? start + 1 : start, len);
}

static void hunk_print(FILE *out, const struct lines *a, const struct lines *b,
                       const struct edit *edits, size_t from, size_t to)
{
    fputs("@@", out);
    range_print(out, '-', edits[from].before, edits[to].before - edits[from].before);
    range_print(out, '+', edits[from].after, edits[to].after - edits[from].after);
    fputs(" @@\n", out);
    for (size_t k = from; k < to; k++) {
        const char *line = edits[k].kind == '+' ? b->at[edits[k].after] : a->at[edits[k].before];

        fprintf(out, "%c%.*s\n", edits[k].kind, (int)strcspn(line, "\n"), line);
    }
}

static void hunks_print(FILE *out, const struct lines *a, const struct lines *b,
                        const struct edit *edits, size_t n)
{
    size_t k = 0;

    while (k < n) {
        size_t from, last;

        while (k < n && edits[k].kind == ' ')
            k++;
        if (k == n)
            return;
        from = k > CONTEXT ? k - CONTEXT : 0;
        last = k;
        for (; k < n && k - last <= (size_t)2 * CONTEXT + 1; k++)
            if (edits[k].kind != ' ')
                last = k;
        k = last + 1 + CONTEXT < n ? last + 1 + CONTEXT : n;
        hunk_print(out, a, b, edits, from, k);
    }
}

void diff_print(FILE *out, const char *before, const char *after)
{
    struct lines a = {0}, b = {0};
    struct edit *edits = NULL;
    uint32_t *table = NULL;

    if (lines_split(before, &a) && lines_split(after, &b)) {
        table = common_table(&a, &b);
        edits = calloc(a.n + b.n + 1, sizeof(*edits));
    }
    if (table != NULL && edits != NULL) {
        fputs("--- \n+++ \n", out);
        hunks_print(out, &a, &b, edits, edits_make(&a, &b, table, edits));
    }
    free(edits);
    free(table);
    free(a.at);
    free(b.at);
}
