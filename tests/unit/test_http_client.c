#include "pgquorum/http/http_client.h"

#include "http_stub.h"

#include <openssl/evp.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

enum { PLENTY_MS = 60000 };

static const struct stub_route routes[] = {
    {"GET", "/cluster", 200, "{\"members\": []}",
     "X-Pgquorum-Quorum: true\r\nX-Pgquorum-Age: 17\r\n"},
    {"GET", "/config", 200, "{\"ttl\": 3}", "ETag: \"42\"\r\nX-Pgquorum-Code: busy\r\n"},
    {"GET", "/silent", STUB_SILENT, "", NULL},
    {"GET", "/closed", STUB_CLOSE, "", NULL},
    {"GET", "/old", STUB_RAW, "HTTP/1.0 200 OK\r\nServer: x\r\n\r\nuntil the end", NULL},
    {"GET", "/chunked", STUB_RAW,
     "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n", NULL},
    {"GET", "/short", STUB_RAW, "HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\nabc", NULL},
    {"GET", "/garbage", STUB_RAW, "SSH-2.0-OpenSSH\r\n", NULL},
    {"GET", "/continue", STUB_RAW,
     "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 202 Accepted\r\nContent-Length: 2\r\n\r\nok", NULL},
    {"GET", "/", 200, "root", NULL},
    {"PATCH", "/config", 412, "no", NULL},
    {"POST", "/reload", 401, "who?", NULL},
};

static struct http_client *client_new(const struct http_client_config *cfg)
{
    char errmsg[ERRMSG_LEN] = "";
    struct http_client *c = NULL;

    assert_int_equal(http_client_new(cfg, &c, errmsg), 0);
    return c;
}

struct fixture {
    struct stub stub;
    struct http_client *client;
    char url[128];
};

static int setup(void **state)
{
    struct fixture *f = calloc(1, sizeof(*f));

    assert_non_null(f);
    signal(SIGPIPE, SIG_IGN);
    stub_start(&f->stub, routes, sizeof(routes) / sizeof(routes[0]), NULL);
    f->client =
        client_new(&(struct http_client_config){.username = "admin", .password = "pass word"});
    *state = f;
    return 0;
}

static int teardown(void **state)
{
    struct fixture *f = *state;

    stub_stop(&f->stub);
    http_client_free(f->client);
    free(f);
    return 0;
}

static void run_one(struct fixture *f, struct http_call *req, const char *path, unsigned timeout_ms)
{
    snprintf(f->url, sizeof(f->url), "http://127.0.0.1:%d%s", f->stub.port, path);
    req->url = f->url;
    http_client_run(f->client, req, 1, timeout_ms, NULL, NULL);
    assert_true(req->done);
}

static void assert_answer(struct fixture *f, const char *path, int status, const char *body)
{
    struct http_call req = {0};

    run_one(f, &req, path, PLENTY_MS);
    assert_int_equal(req.err, 0);
    assert_int_equal(req.status, status);
    assert_string_equal(buf_cstr(&req.answer), body);
    http_call_close(&req);
}

static void assert_failure(struct fixture *f, const char *path, int err, unsigned timeout_ms)
{
    struct http_call req = {0};

    run_one(f, &req, path, timeout_ms);
    assert_int_equal(req.err, err);
    assert_int_not_equal(strlen(req.errmsg), 0);
    http_call_close(&req);
}

static void answers_are_read(void **state)
{
    struct fixture *f = *state;

    assert_answer(f, "/cluster", 200, "{\"members\": []}");
    assert_answer(f, "/old", 200, "until the end");
    assert_answer(f, "/chunked", 200, "abcde");
    assert_answer(f, "/continue", 202, "ok");
    assert_answer(f, "", 200, "root");
    assert_failure(f, "/short", ERR_CONN, PLENTY_MS);
    assert_failure(f, "/garbage", ERR_MALFORMED, PLENTY_MS);
    assert_failure(f, "/closed", ERR_CONN, PLENTY_MS);
    assert_failure(f, "/silent", ERR_TIMEOUT, 50);
}

static void password_waits_for_a_challenge(void **state)
{
    struct fixture *f = *state;
    struct http_call req = {.method = "POST", .body = "{}"};

    assert_answer(f, "/cluster", 200, "{\"members\": []}");
    run_one(f, &req, "/reload", PLENTY_MS);
    assert_int_equal(req.status, 401);
    assert_string_equal(buf_cstr(&req.answer), "who?");
    assert_null(strstr(f->stub.board->requests[0], "Authorization"));
    assert_null(strstr(f->stub.board->requests[1], "Authorization"));
    assert_non_null(strstr(f->stub.board->requests[2], "\r\nAuthorization: Basic YWRtaW46cGFzcyB3b3Jk\r\n"));
    assert_non_null(strstr(f->stub.board->requests[2], "\r\n\r\n{}"));
    assert_string_equal(f->stub.board->requests[3], "");
    http_call_close(&req);
}

static void headers_go_both_ways(void **state)
{
    struct fixture *f = *state;
    struct http_call req = {.method = "PATCH", .body = "{\"a\": 1}", .if_match = "\"41\""};
    const char *seen = f->stub.board->requests[0];

    run_one(f, &req, "/config", PLENTY_MS);
    assert_int_equal(req.status, 412);
    assert_non_null(strstr(seen, "\r\nIf-Match: \"41\"\r\n"));
    assert_non_null(strstr(seen, "\r\nContent-Type: application/json\r\n"));
    assert_non_null(strstr(seen, "\r\nContent-Length: 8\r\n"));
    assert_non_null(strstr(seen, "\r\nHost: 127.0.0.1:"));
    assert_non_null(strstr(seen, "\r\n\r\n{\"a\": 1}"));
    http_call_close(&req);

    req = (struct http_call){0};
    run_one(f, &req, "/config", PLENTY_MS);
    assert_string_equal(req.etag, "\"42\"");
    assert_int_equal(http_call_code(&req), CODE_BUSY);
    http_call_close(&req);
    req = (struct http_call){0};
    run_one(f, &req, "/cluster", PLENTY_MS);
    http_call_close(&req);
}

static void bad_addresses_fail(void **state)
{
    static const struct {
        const char *url;
        int err;
    } cases[] = {
        {"ftp://127.0.0.1/", ERR_INVALID},     {"http://", ERR_INVALID},
        {"http://:80/", ERR_INVALID},          {"http://127.0.0.1:/", ERR_INVALID},
        {"http://127.0.0.1:8x/", ERR_INVALID}, {"http://127.0.0.1:123456/", ERR_INVALID},
        {"http://[::1/", ERR_INVALID},         {"http://[::1]x/", ERR_INVALID},
        {"http://127.0.0.1:1/", ERR_CONN},     {"http://[::1]:1/", ERR_CONN},
    };
    struct fixture *f = *state;

    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        struct http_call req = {.url = cases[i].url};

        http_client_run(f->client, &req, 1, PLENTY_MS, NULL, NULL);
        assert_int_equal(req.err, cases[i].err);
        assert_int_not_equal(strlen(req.errmsg), 0);
        http_call_close(&req);
    }
}

static void names_are_looked_up(void **state)
{
    struct fixture *f = *state;
    struct http_call req = {0};

    snprintf(f->url, sizeof(f->url), "http://localhost:%d/cluster", f->stub.port);
    req.url = f->url;
    http_client_run(f->client, &req, 1, PLENTY_MS, NULL, NULL);
    assert_int_equal(req.err, 0);
    http_call_close(&req);
}

static bool first_good(void *ctx, struct http_call *req)
{
    (*(int *)ctx)++;
    return req->err == 0;
}

static void many_at_once(void **state)
{
    struct fixture *f = *state;
    struct http_call reqs[20] = {0};
    char urls[20][128];
    int called = 0;

    for (int i = 0; i < 20; i++) {
        snprintf(urls[i], sizeof(urls[i]), "http://127.0.0.1:%d%s", f->stub.port,
                 i % 2 == 0 ? "/cluster" : "/config");
        reqs[i].url = urls[i];
    }
    http_client_run(f->client, reqs, 20, PLENTY_MS, NULL, NULL);
    for (int i = 0; i < 20; i++) {
        assert_int_equal(reqs[i].err, 0);
        assert_string_equal(buf_cstr(&reqs[i].answer),
                            i % 2 == 0 ? "{\"members\": []}" : "{\"ttl\": 3}");
        http_call_close(&reqs[i]);
    }

    /* Silent ones do not hold up the one that answers, and are given up then. */
    for (int i = 0; i < 3; i++) {
        snprintf(urls[i], sizeof(urls[i]), "http://127.0.0.1:%d%s", f->stub.port,
                 i < 2 ? "/silent" : "/cluster");
        reqs[i] = (struct http_call){.url = urls[i]};
    }
    http_client_run(f->client, reqs, 3, PLENTY_MS, first_good, &called);
    assert_int_equal(called, 1);
    assert_int_equal(reqs[0].err, ERR_CANCELED);
    assert_int_equal(reqs[1].err, ERR_CANCELED);
    assert_int_equal(reqs[2].err, 0);
    for (int i = 0; i < 3; i++)
        http_call_close(&reqs[i]);
    http_client_run(f->client, NULL, 0, PLENTY_MS, NULL, NULL);
}

/* ---- TLS ---- */

static void certificate_write(const char *certfile, const char *keyfile)
{
    EVP_PKEY *key = EVP_EC_gen("P-256");
    X509 *cert = X509_new();
    X509_NAME *name;
    X509_EXTENSION *ext;
    FILE *file;

    assert_non_null(key);
    assert_non_null(cert);
    X509_set_version(cert, 2);
    ASN1_INTEGER_set(X509_get_serialNumber(cert), 1);
    X509_gmtime_adj(X509_getm_notBefore(cert), -3600);
    X509_gmtime_adj(X509_getm_notAfter(cert), 3600 * 24);
    X509_set_pubkey(cert, key);
    name = X509_get_subject_name(cert);
    X509_NAME_add_entry_by_txt(name, "CN", MBSTRING_ASC, (const unsigned char *)"test", -1, -1, 0);
    X509_set_issuer_name(cert, name);
    ext = X509V3_EXT_conf_nid(NULL, NULL, NID_subject_alt_name, "IP:127.0.0.1");
    X509_add_ext(cert, ext, -1);
    X509_EXTENSION_free(ext);
    assert_true(X509_sign(cert, key, EVP_sha256()) > 0);
    file = fopen(certfile, "w");
    assert_non_null(file);
    PEM_write_X509(file, cert);
    fclose(file);
    file = fopen(keyfile, "w");
    assert_non_null(file);
    PEM_write_PrivateKey(file, key, EVP_aes_128_cbc(), (const unsigned char *)"secret", 6, NULL,
                         NULL);
    fclose(file);
    X509_free(cert);
    EVP_PKEY_free(key);
}

static int secret_cb(char *ret, int len, int writing, void *ctx)
{
    (void)len;
    (void)writing;
    (void)ctx;
    memcpy(ret, "secret", 6);
    return 6;
}

static void tls_is_verified(void **state)
{
    char dir[] = "/tmp/test_http_client_XXXXXX", certfile[64], keyfile[64], errmsg[ERRMSG_LEN];
    struct fixture f = {0};
    SSL_CTX *server = SSL_CTX_new(TLS_server_method());
    struct http_call req = {0};

    (void)state;
    signal(SIGPIPE, SIG_IGN);
    assert_non_null(mkdtemp(dir));
    snprintf(certfile, sizeof(certfile), "%s/cert", dir);
    snprintf(keyfile, sizeof(keyfile), "%s/key", dir);
    certificate_write(certfile, keyfile);
    SSL_CTX_set_default_passwd_cb(server, secret_cb);
    assert_int_equal(SSL_CTX_use_certificate_chain_file(server, certfile), 1);
    assert_int_equal(SSL_CTX_use_PrivateKey_file(server, keyfile, SSL_FILETYPE_PEM), 1);
    assert_int_equal(SSL_CTX_load_verify_locations(server, certfile, NULL), 1);
    SSL_CTX_set_verify(server, SSL_VERIFY_PEER | SSL_VERIFY_FAIL_IF_NO_PEER_CERT, NULL);
    stub_start(&f.stub, routes, sizeof(routes) / sizeof(routes[0]), server);
    snprintf(f.url, sizeof(f.url), "https://127.0.0.1:%d/cluster", f.stub.port);
    req.url = f.url;

    /* its certificate is no system authority's */
    f.client = client_new(&(struct http_client_config){0});
    http_client_run(f.client, &req, 1, PLENTY_MS, NULL, NULL);
    assert_int_equal(req.err, ERR_AUTH);
    http_call_close(&req);
    http_client_free(f.client);

    /* named, and with a client certificate */
    f.client = client_new(&(struct http_client_config){.cacert = certfile,
                                                       .certfile = certfile,
                                                       .keyfile = keyfile,
                                                       .keyfile_password = "secret"});
    http_client_run(f.client, &req, 1, PLENTY_MS, NULL, NULL);
    assert_int_equal(req.err, 0);
    assert_string_equal(buf_cstr(&req.answer), "{\"members\": []}");
    http_call_close(&req);

    /* the name must be right too */
    snprintf(f.url, sizeof(f.url), "https://localhost:%d/cluster", f.stub.port);
    http_client_run(f.client, &req, 1, PLENTY_MS, NULL, NULL);
    assert_int_equal(req.err, ERR_AUTH);
    http_call_close(&req);
    http_client_free(f.client);

    /* not verified, but without a client certificate */
    f.client = client_new(&(struct http_client_config){.insecure = true});
    http_client_run(f.client, &req, 1, PLENTY_MS, NULL, NULL);
    assert_int_equal(req.err, ERR_CONN);
    http_call_close(&req);
    http_client_free(f.client);

    /* not verified, with one */
    f.client = client_new(&(struct http_client_config){
        .insecure = true, .certfile = certfile, .keyfile = keyfile, .keyfile_password = "secret"});
    http_client_run(f.client, &req, 1, PLENTY_MS, NULL, NULL);
    assert_int_equal(req.err, 0);
    http_call_close(&req);
    http_client_free(f.client);

    assert_int_equal(http_client_new(&(struct http_client_config){.certfile = certfile,
                                                                  .keyfile = keyfile,
                                                                  .keyfile_password = "wrong"},
                                     &f.client, errmsg),
                     ERR_INVALID);
    assert_int_equal(
        http_client_new(&(struct http_client_config){.cacert = "/nonexistent"}, &f.client, errmsg),
        ERR_INVALID);
    stub_stop(&f.stub);
    SSL_CTX_free(server);
    unlink(certfile);
    unlink(keyfile);
    rmdir(dir);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(answers_are_read),    TEST(headers_go_both_ways), TEST(bad_addresses_fail),
        TEST(names_are_looked_up), TEST(many_at_once),         cmocka_unit_test(tls_is_verified),
        TEST(password_waits_for_a_challenge),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
