/* The report of `database import --finish --check` (import.h): what --finish would do, and how long that would take.
 *
 * The rehearsal has itself made the checks, built the new indexes and tried the handover, so their time is known. The
 * time for rows comes from two samples: reading a table of the source, and writing one here. */

#include "import.h"

#include "cli/setup/db.h"
#include "cli/setup/setup.h"
#include "os/blocking_sql.h"
#include "os/clock.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"

enum {
    MEGABYTE = 1 << 20,
    SAMPLE_MS = 1000,
    CHECKS_FACTOR = 2, /* --finish repeats most checks, and runs the handover after it has tried it */
};

struct work {
    uint64_t compared, copied, refreshed; /* bytes */
    const json_t *largest;                /* of follow.tables */
};

static double seconds_since(uint64_t begun_ms)
{
    return (double)(monotonic_ms() - begun_ms + 1) / 1000;
}

/* Bytes a second. A COPY cannot be limited without planning a query, so its session is closed. */
static double measure_reading(struct import *im, const json_t *table)
{
    db_auto db = {.setup = im->setup, .purpose = "read a sample at the source"};
    buf_auto sql = {.max = STATEMENT_MAX};
    result_auto *begun = NULL;
    uint64_t bytes = 0, begun_ms;
    char *row;

    db_attach(&db, source_log_in_again(im, NULL));
    DB_RUN(&db, "SET client_encoding = 'SQL_ASCII'");
    buf_printf(&sql, "COPY %s TO STDOUT", member_text(table, "columns"));
    begun_ms = monotonic_ms();
    begun = DB_TRY(&db, buf_cstr(&sql));
    if (PQresultStatus(begun) != PGRES_COPY_OUT)
        db_report(&db);
    while (!db_failed(im->setup) && monotonic_ms() < begun_ms + SAMPLE_MS) {
        int len = PQgetCopyData(db.conn, &row, 0);

        if (len <= 0) /* the whole table, which may take more room than its text */
            return (double)member_count(table, "bytes") / seconds_since(begun_ms);
        bytes += (uint64_t)len;
        PQfreemem(row);
    }
    return (double)(bytes + 1) / seconds_since(begun_ms);
}

/* Bytes a second, into a table with a primary key. */
static double measure_writing(struct import *im)
{
    uint64_t begun_ms = monotonic_ms();
    struct db *db = &im->superuser;
    result_auto *size = NULL;

    DB_RUN(db, "BEGIN");
    DB_RUN(db, "CREATE TABLE " FOLLOW_SCHEMA ".sample (id bigint PRIMARY KEY, body text)");
    DB_RUN(db, "INSERT INTO " FOLLOW_SCHEMA ".sample SELECT n, repeat('x', 64) FROM generate_series(1, 50000) n");
    size = DB_ROWS(db, "SELECT pg_table_size('" FOLLOW_SCHEMA ".sample')");
    DB_RUN(db, "ROLLBACK");
    return (double)(result_number(size, 0, 0) + 1) / seconds_since(begun_ms);
}

static void list_table(struct import *im, const json_t *table, json_t *list)
{
    const char *action = member_flag(table, "copy") ? "copy" : "compare";
    json_t *item = json_pack("{s:s, s:O, s:O}", "action", action, "bytes", json_object_get(table, "bytes"), "reason",
                             json_object_get(table, "reason"));

    setup_say(im->setup, "    %s %s (%.1f MB): %s", action, member_text(table, "name"),
              (double)member_count(table, "bytes") / MEGABYTE, member_text(table, "reason"));
    json_add_text(item, "name", member_text(table, "name"));
    json_array_append_new(list, item);
}

static void list_definitions(struct import *im)
{
    const struct differences *d = &im->follow.differences;

    EACH_ITEM(d->drops, sql)
        setup_say(im->setup, "    run here: %s", json_string_value(sql));
    EACH_KEY(d->additions, sql)
        setup_say(im->setup, "    run here: %.*s", statement_shown_len(sql), sql);
}

static struct work list_work(struct import *im)
{
    struct omitted_sizes omitted = omitted_sizes(im);
    struct work work = {.copied = omitted.copied, .refreshed = omitted.refreshed};
    json_t *list = json_array();

    setup_say(im->setup, "While the application is stopped, --finish will:");
    list_definitions(im);
    EACH_ITEM(im->follow.tables, table) {
        uint64_t bytes = member_count(table, "bytes");

        list_table(im, table, list);
        if (member_flag(table, "copy"))
            work.copied += bytes;
        else
            work.compared += bytes;
        if (bytes > member_count(work.largest, "bytes"))
            work.largest = table;
    }
    if (omitted.copied > 0)
        setup_say(im->setup, "    copy large objects and extensions' tables (%.1f MB)",
                  (double)omitted.copied / MEGABYTE);
    if (omitted.refreshed > 0)
        setup_say(im->setup, "    refresh materialized views (%.1f MB)", (double)omitted.refreshed / MEGABYTE);
    setup_say(im->setup, "    set the sequences, owners and privileges");
    json_add(im->setup->result, "tables", list);
    json_add(im->setup->result, "finish_copies_bytes", json_integer((json_int_t)work.copied));
    json_add(im->setup->result, "finish_refreshes_bytes", json_integer((json_int_t)work.refreshed));
    json_add(im->setup->result, "finish_compares_bytes", json_integer((json_int_t)work.compared));
    return work;
}

/* A compared table is read on both sides. If anything else happens on the source's server, all is read there again. */
static void estimate(struct import *im, const struct work *work, double seconds)
{
    double compared = (double)work->compared, copied = (double)work->copied, longest = seconds;

    if (work->compared + work->copied + work->refreshed > MEGABYTE) {
        double writing = measure_writing(im);
        double reading = member_count(work->largest, "bytes") > MEGABYTE ? measure_reading(im, work->largest) : writing;

        seconds += (3 * compared + 2 * copied) / reading + (copied + (double)work->refreshed) / writing;
        longest = seconds + compared / reading + compared / writing;
        setup_say(im->setup, "Samples were read at %.0f MB/s, and written at %.0f MB/s.", reading / MEGABYTE,
                  writing / MEGABYTE);
    }
    json_add(im->setup->result, "pause_seconds", json_integer((json_int_t)seconds + 1));
    setup_say(im->setup, "That takes about %lld second(s).", (long long)seconds + 1);
    if ((long long)longest > (long long)seconds)
        setup_say(im->setup, "If the compared tables differ, they are copied too: %lld seconds.",
                  (long long)longest + 1);
}

void rehearsal_report(struct import *im)
{
    double own_seconds = seconds_since(im->follow.begun_ms + im->follow.waited_ms);
    struct work work;

    clients_list(im); /* before our own sample could be among them */
    work = list_work(im);
    estimate(im, &work, CHECKS_FACTOR * own_seconds);
    if (!db_failed(im->setup))
        follow_say_command(im, "The rehearsal has passed. Stop the application, and run:", SQL_WORDS("--finish"));
}
