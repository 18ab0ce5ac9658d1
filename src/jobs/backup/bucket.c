/* The requests are made by curl, because pgBackRest has no command that writes a single file. */

#include "bucket.h"

#include "jobs/common/pgbackrest.h"
#include "os/curl_config.h"
#include "os/fs.h"
#include "os/program.h"
#include "pgquorum/base/array.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/percent.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define SUSPECTED "bucket-suspected" /* a marker file */

/* S3 wants the SHA-256 of each request's body, and with object lock also the MD5 of an upload. */
#define CONTENT "pgquorum checks that it can write, read and delete here\n"
#define CONTENT_MD5 "WzHtHf7yRGuWdqe0ZK6a6g=="
#define CONTENT_SHA256 "f4443de82587c97ad693b65083c7b283de03eaeab1327d38e8416775e9f4da27"
#define EMPTY_SHA256 "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"

enum { STATUS_DIGITS = 3 };

struct request {
    const char *method, *action;
    bool sends, receives; /* the content */
};

/* The object lies in the stanza, since a key may be limited to that. pgBackRest ignores its name. */
static void object_url(const struct backup_settings *s, const char *caller, struct buf *out)
{
    const char *endpoint = s->s3_endpoint + (starts_with(s->s3_endpoint, "https://") ? strlen("https://") : 0);
    int endpoint_len = (int)strcspn(endpoint, "/");
    bool ends_in_slash = same_text(strrchr(s->path, '/'), "/");

    if (strcmp(s->s3_uri_style, "host") == 0)
        buf_printf(out, "https://%s.%.*s", s->place, endpoint_len, endpoint);
    else
        buf_printf(out, "https://%.*s/%s", endpoint_len, endpoint, s->place);
    percent_encode(out, s->path, "-._~/");
    buf_printf(out, "%sbackup/%s/pgquorum-probe-%08x", ends_in_slash ? "" : "/", s->stanza,
               crc32c(0, caller, strlen(caller)));
}

/* Like pgBackRest, it uses no proxy. curl prints the status behind the body. */
static void request_options(const struct backup_job *job, const char *url, const struct request *r, struct buf *out)
{
    buf_auto login = {.max = FILE_LEN_MAX};
    buf_auto scope = {.max = FILE_LEN_MAX};

    buf_printf(&login, "%s:%s", member_text(job->secret, "s3_key"), member_text(job->secret, "s3_secret"));
    buf_printf(&scope, "aws:amz:%s:s3", s3_region(&job->settings));
    buf_printf(out, "silent\ngloboff\nhttp1.1\nmax-time = 15\n");
    curl_option(out, "noproxy", "", "*");
    curl_option(out, "write-out", "", "%{response_code}");
    curl_option(out, "url", "", url);
    curl_option(out, "request", "", r->method);
    curl_option(out, "user", "", buf_cstr(&login));
    curl_option(out, "aws-sigv4", "", buf_cstr(&scope));
    curl_option(out, "header", "x-amz-content-sha256: ", r->sends ? CONTENT_SHA256 : EMPTY_SHA256);
    if (job->settings.s3_ca_file[0] != '\0')
        curl_option(out, "cacert", "", job->settings.s3_ca_file);
    if (r->sends) {
        curl_option(out, "header", "Content-Type: ", "text/plain");
        curl_option(out, "header", "Content-MD5: ", CONTENT_MD5);
        curl_option(out, "data-raw", "", CONTENT);
    }
}

static enum bucket_answer ask(struct backup_job *job, const char *url, const struct request *r)
{
    struct program curl = {.argv = (const char *[]){"curl", "-q", "--config", "-", NULL}, .capture = CAPTURE_STDOUT};
    buf_auto options = {.max = FILE_LEN_MAX};
    buf_auto output = {.max = FILE_LEN_MAX};
    buf_auto reason = {.max = FILE_LEN_MAX};
    const char *body;
    long status;

    request_options(job, url, r, &options);
    curl.input = buf_cstr(&options);
    if (program_run(&curl, &output) != 0 || output.failed || output.len < STATUS_DIGITS)
        return BUCKET_UNTESTED;
    body = buf_cstr(&output);
    status = strtol(body + output.len - STATUS_DIGITS, NULL, 10);
    if (strstr(body, "<Code>SignatureDoesNotMatch<") != NULL) /* if the key is at fault, pgBackRest says so too */
        return BUCKET_UNTESTED;
    if (status / 100 != 2) {
        s3_append_reason(&reason, body);
        job_fail(job, "cannot %s an object in the bucket: HTTP status %ld%s", r->action, status, buf_cstr(&reason));
        return BUCKET_REFUSES;
    }
    if (r->receives && !starts_with(body, CONTENT)) {
        job_fail(job, "the bucket has returned other bytes than were written to %s", url);
        return BUCKET_REFUSES;
    }
    return BUCKET_ALLOWS;
}

enum bucket_answer bucket_probe(struct backup_job *job, const char *caller)
{
    static const struct request requests[] = {
        {.method = "PUT", .action = "write", .sends = true},
        {.method = "GET", .action = "read", .receives = true},
        {.method = "DELETE", .action = "delete"},
    };
    enum bucket_answer answer = BUCKET_ALLOWS;
    buf_auto url = {.max = FILE_LEN_MAX};

    if (job->settings.type != REPOSITORY_S3)
        return BUCKET_ALLOWS;
    object_url(&job->settings, caller, &url);
    for (size_t i = 0; i < LENGTH_OF(requests) && answer == BUCKET_ALLOWS; i++)
        answer = ask(job, buf_cstr(&url), &requests[i]);
    return answer;
}

void bucket_suspect(const struct backup_job *job)
{
    char path[PG_PATH_LEN];

    if (job->settings.type == REPOSITORY_S3)
        (void)write_synced(path_join(path, job->directory, SUSPECTED), "", 0);
}

bool bucket_recheck(struct backup_job *job)
{
    enum bucket_answer answer;
    char path[PG_PATH_LEN];

    if (access(path_join(path, job->directory, SUSPECTED), F_OK) != 0)
        return true;
    answer = bucket_probe(job, job->name);
    if (answer == BUCKET_ALLOWS)
        (void)unlink(path);
    return answer != BUCKET_REFUSES;
}
