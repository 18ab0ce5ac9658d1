/* pgBackRest's TLS server, by which other members reach this one's data directory or repository. Backups have a
 * certificate authority of their own, so that these certificates open neither PostgreSQL nor the REST API. */

#include "jobs/common/job.h"

#include "jobs/common/pgbackrest.h"
#include "os/fs.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/text.h"
#include "pgquorum/config/config.h"
#include "pgquorum/join/authority.h"

#include <errno.h>
#include <netdb.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <unistd.h>

enum { POLL_MS = 20, REPEAT_MS = 60000 };

json_t *job_endpoint(const struct backup_job *job, const char *name)
{
    const json_t *member = json_find_named(json_object_get(job->host, "members"), name);
    char host[ADDR_LEN];
    int port;

    if (config_split_address(member_text(member, "address"), 0, host, sizeof(host), &port) != 0)
        return NULL;
    return json_pack("{s:s, s:o}", "host", host, "port", json_sprintf("%d", pgbackrest_port(port)));
}

/* The file's first line names the host for which the certificate was issued. PEM allows text there. Only members see
 * these certificates, so they are always lasting, also under an authority that an earlier release has made. */
bool job_certify(struct backup_job *job, const json_t *authority, const char *host)
{
    char path[PG_PATH_LEN], title[2 * ADDR_LEN], found[sizeof(title)] = "";
    json_t *lasting, *pair, *text;
    struct job io = {0};

    snprintf(title, sizeof(title), "# For %s, lasting\n", host);
    snprintf(path, sizeof(path), "%s/%s" PGBACKREST_CERTIFICATE, job->directory, job->settings.authority);
    if (file_head(path, found, sizeof(found)) && starts_with(found, title))
        return true;
    lasting = certificate_authority_lasting(authority);
    pair = certificate_issue_peer(authority, (const char *[]){PGBACKREST_PEER, host, NULL});
    text = json_sprintf("%s%s%s%s", title, member_text(pair, "key"), member_text(pair, "cert"),
                        member_text(lasting, "ca_cert"));
    if (lasting == NULL || pair == NULL || text == NULL)
        job_fail(job, "cannot issue a certificate for %s", host);
    else if (write_atomically(&io, path, json_string_value(text), 0600 | FILE_SECRET, true) != 0)
        job_fail(job, "%s", io.errmsg);
    return lasting != NULL && pair != NULL && text != NULL && io.err == 0;
}

static bool listens(const json_t *endpoint)
{
    struct addrinfo *to = NULL;
    bool connected;
    fd_auto fd = -1;

    if (getaddrinfo(member_text(endpoint, "host"), member_text(endpoint, "port"),
                    &(struct addrinfo){.ai_socktype = SOCK_STREAM}, &to) != 0)
        return false;
    fd = socket(to->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    connected = connect(fd, to->ai_addr, to->ai_addrlen) == 0;
    freeaddrinfo(to);
    return connected;
}

/* An empty path would mean that the server does not listen yet, so a witness names another directory. */
static _Noreturn void announce(struct backup_job *job, const json_t *endpoint)
{
    const char *path = job->data_dir[0] != '\0' ? job->data_dir : job->directory;

    while (!listens(endpoint))
        poll(NULL, 0, POLL_MS);
    job_print("serves", json_string(path));
    for (;;) {
        job_progress("serving %s", path);
        poll(NULL, 0, REPEAT_MS);
    }
}

/* This job runs until it is canceled. On the member that holds the repository, a procedure finds the server running. */
json_t *job_serve(struct backup_job *job)
{
    json_t *endpoint = job_endpoint(job, job->name);
    pid_t announcer;

    if (job->arguments != NULL && listens(endpoint))
        announce(job, endpoint);
    /* Clients name the configuration file without its directory, which they do not know. */
    announcer = chdir(job->directory) == 0 ? fork() : -1;
    if (announcer < 0)
        return job_fail(job, "cannot start pgBackRest's server: %s", strerror(errno));
    if (announcer == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        signal(SIGTERM, SIG_DFL);
        announce(job, endpoint);
    }
    if (pgbackrest_run(&job->repository, (const char *[]){"server", NULL}, NULL))
        job_fail(job, "pgBackRest's server has stopped");
    kill(announcer, SIGKILL);
    return NULL;
}
