#include "pgquorum/agent/policy/damage.h"

#include "pgquorum/agent/policy/comparison.h"
#include "pgquorum/agent/policy/wall_clock.h"

#include <assert.h>
#include <string.h>

static void take_report(struct damage_record *d, const char *what, uint64_t wall_us)
{
    d->reported_us = wall_us > d->reported_us ? wall_us : d->reported_us + 1;
    if (d->state == DAMAGE_NONE || d->state == DAMAGE_SUSPECTED) {
        d->state = DAMAGE_SUSPECTED;
        d->what = what;
    }
}

static void set_completeness(struct damage_record *d, enum completeness completeness)
{
    d->completeness = completeness;
    d->holder = "";
    d->lacks = "";
    d->disputes = false;
}

/* Equal file sizes do not prove that missing pages are back: replay fills a short file with zeroes, and a primary fills
 * it with other rows. So only a comparison of pages ends DATA_INCOMPLETE here (S95). */
static void take_comparison(struct damage_record *d, struct comparison found, bool of_pages)
{
    if (found.ended_us == 0)
        return;
    if (found.holder[0] != '\0') {
        /* A dispute outlasts the member that has agreed, whose loss must not make the holder right (S146). */
        if (found.thirds != THIRDS_UNKNOWN || strcmp(found.holder, d->holder) != 0)
            d->disputes = found.thirds == THIRDS_LACK;
        d->completeness = DATA_INCOMPLETE;
        d->holder = found.holder;
        d->lacks = found.lacks;
    } else if (found.error[0] != '\0' && d->completeness != DATA_INCOMPLETE) {
        d->completeness = DATA_UNCOMPARED;
        d->lacks = found.error;
    } else if (found.failed || found.error[0] != '\0') {
        return;
    } else if (d->completeness != DATA_INCOMPLETE || (of_pages && !comparison_left_out(&found, d->holder))) {
        set_completeness(d, found.alone ? DATA_UNCOMPARED : DATA_COMPLETE);
    }
}

static void take_scrub(struct damage_record *d, const struct scrub_result *scrub)
{
    bool lately = clock_recent(d->healed_us, DAMAGE_RETURN_DAYS * UINT64_C(86400000000), scrub->ended_us);

    d->scrubbed_us = scrub->ended_us;
    if (scrub->pages != 0) {
        d->state =
            lately || d->state == DAMAGE_REPLACED || d->state == DAMAGE_RETURNED ? DAMAGE_RETURNED : DAMAGE_CONFIRMED;
        d->what = scrub->what;
        return;
    }
    if (d->state != DAMAGE_NONE && d->state != DAMAGE_SUSPECTED)
        d->healed_us = scrub->ended_us;
    /* Damage that was reported during the scrub stays suspected, because the scrub may have read that page before it
     * was damaged. */
    d->state = d->reported_us != scrub->reported_us && d->state != DAMAGE_NONE ? DAMAGE_SUSPECTED : DAMAGE_NONE;
}

struct damage_record damage_advance(struct damage_record known, const struct damage_news *news)
{
    bool scrubbed = news->scrub.ended_us != 0 && news->scrub.ended_us != known.scrubbed_us;
    struct comparison pages = comparison_of(news->scrub.comparison); /* also without data checksums */
    bool compared = pages.ended_us != 0 && pages.ended_us != known.compared_us;
    struct damage_record d = known;

    if (d.scrubbed_us == 0) /* the schedule counts from here */
        d.scrubbed_us = news->wall_us;
    if (d.reported)
        take_report(&d, d.what, news->wall_us);
    d.reported = false;
    if (news->failure[0] != '\0' && strcmp(news->failure, d.failure) != 0) {
        d.failure = news->failure;
        take_report(&d, news->failure, news->wall_us);
    }
    if (news->read_error != NULL)
        take_report(&d, news->read_error, news->wall_us);
    if (news->backup != 0 && news->backup != d.backup) {
        d.backup = news->backup;
        take_report(&d, "a backup found wrong checksums", news->wall_us);
    }
    if (news->clone != 0 && news->clone != d.clone) {
        d.clone = news->clone;
        take_report(&d, "a base backup for another member found a wrong checksum", news->wall_us);
    }
    take_comparison(&d, news->files, false);
    if (compared) {
        d.compared_us = pages.ended_us;
        take_comparison(&d, pages, true);
    }
    if (scrubbed)
        take_scrub(&d, &news->scrub);
    if (news->replacing)
        set_completeness(&d, DATA_UNCOMPARED);
    if (news->replacing && d.state != DAMAGE_NONE)
        d.state = DAMAGE_REPLACED;
    /* Only a clean scrub ends known damage (S73). */
    assert(d.state != DAMAGE_NONE || known.state == DAMAGE_NONE || (scrubbed && news->scrub.pages == 0));
    assert(d.completeness == DATA_INCOMPLETE || known.completeness != DATA_INCOMPLETE || compared || news->replacing);
    return d;
}
