/* The certificates of `pgquorum certificate install`: whom the members trust, what can serve, and when to warn. */
#include "os/fs.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/tls.h"
#include "pgquorum/config/member_login.h"
#include "pgquorum/join/authority.h"
#include "pgquorum/join/installed_chain.h"
#include "services/secrets/managed_task.h"
#include "test_certs.h"

#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdint.h>
/* after the above */
#include <cmocka.h>

enum { DAY_S = 86400 };

static EVP_PKEY *root_key;

/* Signed by the root. With `key` it has that key, which follows in the text. */
static json_t *issue(const char *subject, int nid, const char *extension, EVP_PKEY *key)
{
    X509_EXTENSION *parsed = X509V3_EXT_conf_nid(NULL, NULL, nid, extension);
    BIO *pem = BIO_new(BIO_s_mem());
    X509 *cert = X509_new();

    X509_set_version(cert, X509_VERSION_3);
    X509_NAME_add_entry_by_txt(X509_get_subject_name(cert), "CN", MBSTRING_ASC, (const uint8_t *)subject, -1, -1, 0);
    X509_NAME_add_entry_by_txt(X509_get_issuer_name(cert), "CN", MBSTRING_ASC, (const uint8_t *)"root", -1, -1, 0);
    X509_gmtime_adj(X509_getm_notBefore(cert), -DAY_S);
    X509_gmtime_adj(X509_getm_notAfter(cert), DAY_S);
    X509_set_pubkey(cert, key != NULL ? key : root_key);
    assert_true(X509_add_ext(cert, parsed, -1));
    assert_true(X509_sign(cert, root_key, EVP_sha256()));
    PEM_write_bio_X509(pem, cert);
    if (key != NULL)
        PEM_write_bio_PrivateKey(pem, key, NULL, NULL, 0, NULL, NULL);
    X509_EXTENSION_free(parsed);
    X509_free(cert);
    EVP_PKEY_free(key);
    return bio_take_text(pem);
}

static json_t *server(const char *names, EVP_PKEY *key)
{
    return issue("common.example.org", NID_subject_alt_name, names, key);
}

/* As libpq does with sslmode=verify-ca. */
static bool verifies(const json_t *root, const json_t *pem)
{
    chain_auto *roots = chain_read(json_string_value(root)), *chain = chain_read(json_string_value(pem));
    X509_STORE_CTX *check = X509_STORE_CTX_new();
    X509_STORE *store = X509_STORE_new();
    bool ok;

    assert_true(X509_STORE_add_cert(store, sk_X509_value(roots, 0)));
    assert_true(X509_STORE_CTX_init(check, store, sk_X509_value(chain, 0), NULL));
    X509_STORE_CTX_set_default(check, "ssl_server");
    ok = X509_verify_cert(check) == 1;
    X509_STORE_CTX_free(check);
    X509_STORE_free(store);
    return ok;
}

static void a_root_is_limited_to_the_installed_names(void **state)
{
    static const char *const cases[][2] = {
        {"DNS:db.example.com", "DNS:other.example.net"},
        {"DNS:db.example.com", "DNS:mydb.example.com"},
        {"DNS:db.example.com", "DNS:below.db.example.com"},
        {"DNS:db.example.com", "DNS:*.example.com"},
        {"DNS:common.example.org", "IP:192.0.2.1"},
        {"DNS:common.example.org", "IP:2001:db8::1"},
        {"DNS:*.example.com", "DNS:www.example.com"},
        {"DNS:example.com,DNS:*.EXAMPLE.com", "DNS:example.net"},
        {"DNS:app", "DNS:other.app"},
        {"IP:192.0.2.1,IP:2001:db8::1", "IP:192.0.2.2"},
        {"IP:192.0.2.1", "DNS:other.example.net"},
    };
    json_auto_t *root = issue("root", NID_basic_constraints, "CA:TRUE", NULL);

    (void)state;
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        json_auto_t *own = server(cases[i][0], EVP_EC_gen("P-256")), *other = server(cases[i][1], EVP_EC_gen("P-256"));
        json_auto_t *chains = json_pack("{s:b}", json_string_value(own), true);
        json_auto_t *limited = root_limited_to(json_string_value(root), chains), *for_both = NULL;

        assert_non_null(limited);
        assert_true(verifies(limited, own) && verifies(root, other));
        assert_false(verifies(limited, other));

        json_add_true(chains, json_string_value(other), true); /* a renewal for other names */
        for_both = root_limited_to(json_string_value(root), chains);
        assert_true(verifies(for_both, own) && verifies(for_both, other));
    }
}

static void limits_never_refuse_a_member(void **state)
{
    json_auto_t *root = issue("root", NID_basic_constraints, "CA:TRUE", NULL);
    json_auto_t *namesake = issue("root", NID_basic_constraints, "CA:TRUE", EVP_EC_gen("P-256"));
    json_auto_t *own = server("DNS:db.example.com", EVP_EC_gen("P-256"));
    json_auto_t *chains = json_pack("{s:b}", json_string_value(own), true);

    (void)state;
    assert_null(root_limited_to(json_string_value(namesake), chains));
    assert_null(root_limited_to(json_string_value(root), json_true()));
    assert_null(root_limited_to("", chains));
    assert_true(root_is_among(json_string_value(root), json_string_value(root)));
    assert_false(root_is_among(json_string_value(root), json_string_value(namesake)));
}

/* Releases before 0.6.0 have stored a shared certificate without its "name". */
static void a_stored_certificate_has_its_first_plain_name(void **state)
{
    json_auto_t *entry = json_from_text("{\"shared\": true, \"names\": [\"*.example.com\", \"db.example.com\"]}");
    char name[ADDR_LEN];

    (void)state;
    installed_name(entry, "n1", "192.0.2.1", name);
    assert_string_equal(name, "db.example.com");
}

static void a_key_is_tried_in_a_handshake(void **state)
{
    json_auto_t *usual = server("DNS:db", EVP_EC_gen("P-384"));
    json_auto_t *edwards = server("DNS:db", EVP_PKEY_Q_keygen(NULL, NULL, "ED25519"));
    json_auto_t *not_for_tls = server("DNS:db", EVP_EC_gen("secp256k1")), *keyless = server("DNS:db", NULL);

    (void)state;
    assert_null(chain_handshake_error(json_string_value(usual)));
    assert_null(chain_handshake_error(json_string_value(edwards)));
    assert_non_null(chain_handshake_error(json_string_value(not_for_tls)));
    assert_non_null(chain_handshake_error(json_string_value(keyless)));
    assert_non_null(chain_handshake_error(""));
}

static void a_role_requires_the_binding_that_has_worked(void **state)
{
    json_auto_t *managed = json_pack("{s:{s:{s:{s:b}}}}", "installed", "state", "binds", "replication", true);
    char roots[] = "roots.crt", prefer[] = "prefer";
    struct config config = {.managed = managed};
    struct config_role *replication = &config.postgresql.replication;

    (void)state;
    assert_null(member_channel_binding(&config, replication));
    replication->sslrootcert = roots;
    config.postgresql.superuser.sslrootcert = roots;
    assert_string_equal(member_channel_binding(&config, replication), "require");
    assert_null(member_channel_binding(&config, &config.postgresql.superuser));
    replication->channel_binding = prefer;
    assert_string_equal(member_channel_binding(&config, replication), "prefer");
}

static void the_warning_follows_the_lifetime(void **state)
{
    static const int lifetime_and_notice[][2] = {{11, 3}, {45, 11}, {90, 21}, {800, 21}};
    char dir[64], path[128];
    struct test_ca *ca;

    (void)state;
    test_dir_new(dir);
    ca = test_ca_new(dir, "ca");
    snprintf(path, sizeof(path), "%s/db.pem", dir);
    for (size_t i = 0; i < sizeof(lifetime_and_notice) / sizeof(lifetime_and_notice[0]); i++) {
        struct tls_expiry expiry;

        test_cert(ca, dir, "db", "db", NULL, lifetime_and_notice[i][0] - 10); /* it is ten days old */
        expiry = tls_file_read(path).expiry;
        assert_int_equal((expiry.end_s - expiry.warn_s) / DAY_S, lifetime_and_notice[i][1]);
    }
    test_ca_free(ca);
    test_dir_remove(dir);
}

/* Runs the task of an agent that has loaded `loaded`. Returns whether the certificate's file exists afterwards. */
static bool has_pem_after_task(const char *dir, json_t *loaded, json_t *presented)
{
    struct managed_task task = {.state_dir = dir, .loaded = json_incref(loaded), .pem = json_incref(presented)};

    task.installed = json_pack("{s:s, s:s, s:b}", "trusts", "a", "uses", "a", "presents", presented != NULL);
    managed_task_run(&task);
    assert_int_equal(task.job.err, 0);
    managed_task_close(&task);
    return has_file(dir, SECRETS_DIR "/" INSTALLED_PEM);
}

static void the_key_stays_while_a_configuration_names_it(void **state)
{
    json_auto_t *pem = server("DNS:db", EVP_EC_gen("P-256")), *loaded = json_object();
    char dir[64], secrets[PG_PATH_LEN];

    (void)state;
    test_dir_new(dir);
    assert_true(has_pem_after_task(dir, loaded, pem));
    assert_true(has_pem_after_task(dir, loaded, NULL)); /* the majority is lost before the reload has ended */
    json_replace(&loaded, managed_read(dir));
    assert_true(has_pem_after_task(dir, loaded, NULL)); /* it is withdrawn, but the agent has yet to load that */
    json_replace(&loaded, managed_read(dir));
    assert_false(has_pem_after_task(dir, loaded, NULL));
    test_dir_remove(path_join(secrets, dir, SECRETS_DIR));
    test_dir_remove(dir);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_root_is_limited_to_the_installed_names),
        cmocka_unit_test(limits_never_refuse_a_member),
        cmocka_unit_test(a_stored_certificate_has_its_first_plain_name),
        cmocka_unit_test(a_key_is_tried_in_a_handshake),
        cmocka_unit_test(a_role_requires_the_binding_that_has_worked),
        cmocka_unit_test(the_key_stays_while_a_configuration_names_it),
        cmocka_unit_test(the_warning_follows_the_lifetime),
    };
    int failed;

    root_key = EVP_EC_gen("P-256");
    failed = cmocka_run_group_tests(tests, NULL, NULL);
    EVP_PKEY_free(root_key);
    return failed;
}
