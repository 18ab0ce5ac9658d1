#include "http_rig.h"
#include "pgquorum/config/dynconf_stored.h"

#include <arpa/inet.h>
#include <assert.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <time.h>
#include <unistd.h>

enum { RIG_PATIENCE_S = 20 };

/* ---- clock ---- */

static uint64_t rig_now_ms(void *ctx)
{
    return ((struct rig *)ctx)->now_ms;
}

static uint64_t rig_wall_us(void *ctx)
{
    return ((struct rig *)ctx)->wall_us;
}

static void rig_random(void *ctx, void *bytes, size_t len)
{
    struct rig *rig = ctx;

    for (size_t i = 0; i < len; i++) {
        rig->random = rig->random * UINT64_C(6364136223846793005) + 1;
        ((uint8_t *)bytes)[i] = (uint8_t)(rig->random >> 56);
    }
}

static void rig_reload(void *ctx)
{
    struct rig *rig = ctx;
    uint64_t end_ns = uv_hrtime() + (uint64_t)rig->reload_ms * 1000000;

    rig->reloads++;
    while (uv_hrtime() < end_ns)
        continue;
}

/* ---- cluster ---- */

static void apply(struct rig *rig, struct command command)
{
    int rv = fake_apply(&rig->agent, &command);

    assert(rv == 0);
}

static void add_member(struct rig *rig, unsigned i)
{
    struct command c = {.type = COMMAND_MEMBER};
    struct agent_member *m = &rig->agent.members[i];

    snprintf(c.member.name, NAME_LEN, "n%u", i);
    c.member.node_id = 7 + i;
    c.member.incarnation = 70 + i;
    snprintf(c.member.raft_addr, ADDR_LEN, "127.0.0.1:%u", 7008 + i);
    snprintf(c.member.api_url, URL_LEN, "http://127.0.0.1:%u/patroni", 8008 + i);
    snprintf(c.member.conn_url, URL_LEN, "postgres://10.0.0.%u:5432/postgres", i + 1);
    snprintf(c.member.version, NAME_LEN, "0.1.0");
    c.member.format_max = COMMAND_FORMAT;
    c.member.tags = i == 2 ? (char[]){"{\"dc\": \"west\"}"} : (char[]){"{}"};
    apply(rig, c);

    member_status_init(&rig->statuses[i]);
    rig->statuses[i].state = PG_RUNNING;
    rig->statuses[i].role = i == 0 ? ROLE_PRIMARY : ROLE_REPLICA;
    rig->statuses[i].epoch = i == 0 ? 1 : 0;
    rig->statuses[i].timeline = 4;
    rig->statuses[i].streaming = i != 0;
    rig->statuses[i].flush_lsn = i == 0 ? 0x5000060 : 0;
    rig->statuses[i].received_lsn = i == 0 ? 0 : 0x5000060;
    rig->statuses[i].replayed_lsn = i == 0 ? 0 : 0x5000000;
    *m = (struct agent_member){.status = &rig->statuses[i], .self = i == 0, .leader = i == 0};
    snprintf(m->name, NAME_LEN, "n%u", i);
    m->state = i == 0 ? API_RUNNING : API_STREAMING;
    m->role = i == 0 ? API_LEADER : API_REPLICA;
    snprintf(m->host, ADDR_LEN, "10.0.0.%u", i + 1);
    m->port = 5432;
    m->age_ms = i == 0 ? 0 : 100;
    rig->agent.members_nr = i + 1;
}

static void grant(struct rig *rig, const char *holder, uint64_t request_id)
{
    struct command c = {.type = COMMAND_GRANT};

    snprintf(c.grant.name, NAME_LEN, "%s", holder);
    c.grant.incarnation = 70;
    c.grant.epoch = rig->agent.state.lock.epoch + 1;
    c.grant.ttl_ms = 3000;
    c.grant.request_id = request_id;
    apply(rig, c);
}

void rig_switch(struct rig *rig, const char *holder, uint64_t request_id)
{
    struct command c = {.type = COMMAND_RELEASE};

    c.release.epoch = rig->agent.state.lock.epoch;
    c.release.incarnation = rig->agent.state.lock.incarnation;
    if (rig->agent.state.lock.phase != LOCK_FREE)
        apply(rig, c);
    if (holder != NULL)
        grant(rig, holder, request_id);
}

void rig_set_config(struct rig *rig, const char *json)
{
    struct command c = {.type = COMMAND_CONFIG};
    char *text = strdup(json), errmsg[ERRMSG_LEN];
    int rv;

    c.config.expected_version = rig->agent.state.config.version;
    snprintf(c.config.author, NAME_LEN, "test");
    c.config.wall_us = rig->wall_us;
    c.config.json = text;
    apply(rig, c);
    dynconf_close(&rig->agent.dynconf);
    rv = dynconf_parse_stored(text, NULL, &rig->agent.dynconf, NULL, errmsg);
    assert(rv == 0);
    free(text);
}

static void rig_facts(struct rig *rig)
{
    struct pg_facts *f = &rig->agent.facts;
    struct member_status *s = &rig->agent.self;

    s->state = PG_RUNNING;
    s->role = ROLE_PRIMARY;
    f->data = PG_DATA_USED;
    f->system_id = 7012345678901234567u;
    f->run = PG_RUN_UP;
    f->query_ms = rig->now_ms;
    f->timeline = 4;
    f->flush_lsn = 0x5000060;
    f->server_version = s->server_version = 150006;
    f->postmaster_start_us = s->postmaster_start_us = UINT64_C(1700000000123456);
    f->senders_nr = 1;
    snprintf(f->senders[0].application_name, NAME_LEN, "n1");
    snprintf(f->senders[0].usename, NAME_LEN, "replicator");
    snprintf(f->senders[0].client_addr, NAME_LEN, "10.0.0.2");
    snprintf(f->senders[0].state, 32, "streaming");
    snprintf(f->senders[0].sync_state, 32, "async");
    rig->agent.leader = true;
    rig->agent.lease_left_ms = 2900;
    rig->agent.leader_lsn = 0x5000060;
    rig->agent.planned_ms = rig->now_ms + 1000;
}

void rig_become_replica(struct rig *rig)
{
    struct pg_facts *f = &rig->agent.facts;

    rig_switch(rig, "n1", 0);
    rig->agent.leader = false;
    rig->agent.lease_left_ms = 0;
    rig->agent.self.role = ROLE_REPLICA;
    rig->agent.self.received_lsn = 0x5000060;
    rig->agent.self.replayed_lsn = 0x5000000;
    rig->agent.members[0].leader = false;
    rig->agent.members[1].leader = true;
    f->recovery = true;
    f->flush_lsn = 0;
    f->received_lsn = 0x5000060;
    f->replayed_lsn = 0x5000000;
    f->receiver_streaming = true;
    f->replayed_us = UINT64_C(1700000001000000);
    f->senders_nr = 0;
}

/* ---- life ---- */

void rig_open(struct rig *rig)
{
    struct command c;
    int rv;

    memset(rig, 0, sizeof *rig);
    rv = uv_loop_init(&rig->loop);
    assert(rv == 0);
    rig->now_ms = 1000000;
    rig->wall_us = UINT64_C(1700000100000000);
    rig->clock = (struct port_clock){
        .ctx = rig, .now_ms = rig_now_ms, .wall_us = rig_wall_us, .random = rig_random};
    rig->config.scope = strdup("batman");
    rig->config.name = strdup("n0");
    rig->config.tags.failover_priority = 1;
    rig->config.tags.published = json_pack("{s:s, s:b, s:f}", "dc", "east", "ssd", 1, "w", 1.4);
    fake_agent_init(&rig->agent, &rig->config);
    c = (struct command){.type = COMMAND_CLUSTER};
    c.cluster.cluster_id[0] = 1;
    c.cluster.generation = 1;
    apply(rig, c);
    c = (struct command){.type = COMMAND_SYSTEM_ID};
    c.system_id.system_id = 7012345678901234567u;
    apply(rig, c);
    for (unsigned i = 0; i < 3; i++)
        add_member(rig, i);
    for (unsigned i = 0; i < 3; i++)
        rig->agent.members[i].record = &rig->agent.state.members[i];
    rig_set_config(rig, "{\"ttl\": 3, \"loop_wait\": 1, \"retry_timeout\": 1, \"postgresql\": "
                        "{\"parameters\": {\"max_connections\": 100}}}");
    grant(rig, "n0", 0);
    rig_facts(rig);
}

/* A port that is free now: port 0 is no valid configuration. Not one of those that the system gives by itself: thousands
 * of runs of a fuzzer leave them all in TIME_WAIT. */
static int free_port(void)
{
    struct sockaddr_in sa = {.sin_family = AF_INET};
    int fd = socket(AF_INET, SOCK_STREAM, 0), on = 1, rv;

    assert(fd >= 0);
    rv = setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on);
    assert(rv == 0);
    sa.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    do {
        sa.sin_port = htons((uint16_t)(10000 + arc4random_uniform(20000)));
        rv = bind(fd, (struct sockaddr *)&sa, sizeof sa);
    } while (rv != 0 && errno == EADDRINUSE);
    assert(rv == 0);
    close(fd);
    return ntohs(sa.sin_port);
}

void rig_listen(struct rig *rig, const char *host)
{
    char address[ADDR_LEN];

    snprintf(address, sizeof address, "%s:%d", host, free_port());
    free(rig->config.restapi.listen);
    rig->config.restapi.listen = strdup(address);
}

void rig_start(struct rig *rig)
{
    struct http_config cfg = {
        .loop = &rig->loop,
        .clock = &rig->clock,
        .config = &rig->config,
        .agent = &rig->agent,
        .reload = rig_reload,
        .socket_dir = rig->socket_dir,
        .ctx = rig,
    };
    char errmsg[ERRMSG_LEN] = "";
    int rv = ERR_CONN;

    for (int i = 0; i < 20 && rv != 0; i++) {
        rig_listen(rig, "127.0.0.1");
        rv = http_new(&cfg, &rig->http, errmsg);
    }
    if (rv != 0)
        fprintf(stderr, "http_new: %s\n", errmsg);
    assert(rv == 0);
}

static void rig_closed_cb(void *ctx)
{
    ((struct rig *)ctx)->closed = true;
}

void rig_close(struct rig *rig)
{
    int rv;

    if (rig->http != NULL) {
        http_close(rig->http, rig_closed_cb, rig);
        while (fake_deliver(&rig->agent))
            ;
        rig_until(rig, &rig->closed);
    }
    rv = uv_loop_close(&rig->loop);
    assert(rv == 0);
    fake_agent_close(&rig->agent);
    for (unsigned i = 0; i < 3; i++)
        member_status_close(&rig->statuses[i]);
    free(rig->config.scope);
    free(rig->config.name);
    free(rig->config.restapi.listen);
    json_decref(rig->config.tags.published);
}

void rig_turn(struct rig *rig)
{
    uv_run(&rig->loop, UV_RUN_NOWAIT);
    if (!rig->hold && fake_deliver(&rig->agent) && rig->http != NULL && !rig->closed)
        uv_run(&rig->loop, UV_RUN_NOWAIT);
}

static time_t patience(void)
{
    return time(NULL) + RIG_PATIENCE_S;
}

void rig_until(struct rig *rig, const bool *done)
{
    time_t end = patience();

    while (!*done) {
        assert(time(NULL) < end);
        rig_turn(rig);
    }
}

/* ---- clients ---- */

void client_open(struct rig *rig, struct client *c)
{
    struct sockaddr_in sa = {.sin_family = AF_INET};
    int rv;

    *c = (struct client){.fd = socket(AF_INET, SOCK_STREAM, 0)};
    assert(c->fd >= 0);
    buf_init(&c->in, 64 << 20);
    sa.sin_port = htons((uint16_t)http_port(rig->http));
    sa.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    rv = connect(c->fd, (struct sockaddr *)&sa, sizeof sa);
    if (rv != 0 && errno == EINTR) { /* by the clock of the fuzzer; the system goes on with it */
        struct pollfd connected = {.fd = c->fd, .events = POLLOUT};

        while (poll(&connected, 1, -1) < 0)
            assert(errno == EINTR);
        rv = 0;
    }
    assert(rv == 0);
    rv = fcntl(c->fd, F_SETFL, O_NONBLOCK);
    assert(rv == 0);
}

void client_close(struct client *c)
{
    close(c->fd);
    buf_close(&c->in);
}

void client_send(struct rig *rig, struct client *c, const void *bytes, size_t len)
{
    const char *at = bytes;
    time_t end = patience();

    while (len > 0) {
        ssize_t n = send(c->fd, at, len, MSG_NOSIGNAL);

        assert(time(NULL) < end);
        if (n < 0 && errno != EAGAIN)
            return; /* the server closed: the test will see it */
        if (n > 0) {
            at += n;
            len -= (size_t)n;
        }
        rig_turn(rig);
    }
}

void client_say(struct rig *rig, struct client *c, const char *text)
{
    client_send(rig, c, text, strlen(text));
}

bool client_poll(struct client *c)
{
    char bytes[65536];
    ssize_t n = recv(c->fd, bytes, sizeof bytes, 0);

    if (n == 0 || (n < 0 && errno != EAGAIN))
        c->eof = true;
    if (n <= 0)
        return false;
    buf_append(&c->in, bytes, (size_t)n);
    return true;
}

const char *reply_header(const struct reply *r, const char *name, char ret[256])
{
    size_t len = strlen(name);

    for (const char *at = strstr(r->head, "\r\n"); at != NULL; at = strstr(at, "\r\n")) {
        at += 2;
        if (strncasecmp(at, name, len) == 0 && at[len] == ':') {
            at += len + 1;
            at += strspn(at, " ");
            snprintf(ret, 256, "%.*s", (int)strcspn(at, "\r"), at);
            return ret;
        }
    }
    return NULL;
}

const char *reply_body_text(struct reply *r)
{
    return buf_cstr(&r->body);
}

void reply_close(struct reply *r)
{
    buf_close(&r->body);
}

/* Cut one reply from what has arrived. */
static bool reply_take(struct client *c, struct reply *r)
{
    const char *text = buf_cstr(&c->in), *end = strstr(text, "\r\n\r\n");
    char value[256];
    size_t head_len, body_len = 0;

    if (end == NULL)
        return false;
    head_len = (size_t)(end - text) + 2;
    assert(head_len < sizeof r->head);
    memset(r, 0, sizeof *r);
    memcpy(r->head, text, head_len);
    if (reply_header(r, "Content-Length", value) != NULL)
        body_len = strtoul(value, NULL, 10);
    if (c->in.len < head_len + 2 + body_len)
        return false;
    assert(sscanf(r->head, "HTTP/1.1 %d ", &r->code) == 1);
    buf_init(&r->body, 64 << 20);
    buf_append(&r->body, text + head_len + 2, body_len);
    buf_consume(&c->in, head_len + 2 + body_len);
    return true;
}

bool client_reply(struct rig *rig, struct client *c, struct reply *r)
{
    time_t end = patience();

    while (!reply_take(c, r)) {
        assert(time(NULL) < end);
        if (c->eof) {
            memset(r, 0, sizeof *r);
            return false;
        }
        rig_turn(rig);
        client_poll(c);
    }
    return true;
}

void client_wait_eof(struct rig *rig, struct client *c)
{
    time_t end = patience();

    while (!c->eof) {
        assert(time(NULL) < end);
        rig_turn(rig);
        client_poll(c);
    }
}

static void send_request(struct rig *rig, struct client *c, const char *method, const char *path,
                         const char *headers, const char *body)
{
    struct buf text;

    buf_init(&text, 4 << 20);
    buf_printf(&text, "%s %s HTTP/1.1\r\nHost: n0\r\n%s", method, path,
               headers != NULL ? headers : "");
    if (body != NULL)
        buf_printf(&text, "Content-Length: %zu\r\n", strlen(body));
    buf_printf(&text, "\r\n%s", body != NULL ? body : "");
    assert(!text.failed);
    client_send(rig, c, text.bytes, text.len);
    buf_close(&text);
}

void rig_ask(struct rig *rig, const char *method, const char *path, const char *headers,
             const char *body, struct reply *ret)
{
    struct client c;
    bool replied;

    client_open(rig, &c);
    send_request(rig, &c, method, path, headers, body);
    replied = client_reply(rig, &c, ret);
    assert(replied);
    client_close(&c);
}

void rig_begin(struct rig *rig, struct client *c, const char *method, const char *path,
               const char *body)
{
    client_open(rig, c);
    send_request(rig, c, method, path, NULL, body);
    for (int i = 0; i < 20; i++)
        rig_turn(rig);
}

int rig_code(struct rig *rig, const char *method, const char *path)
{
    struct reply r;
    int code;

    rig_ask(rig, method, path, NULL, NULL, &r);
    code = r.code;
    reply_close(&r);
    return code;
}
