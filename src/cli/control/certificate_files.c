#include "certificate_files.h"

#include "os/fs.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/secrets.h"
#include "pgquorum/config/managed.h"
#include "pgquorum/join/authority.h"
#include "pgquorum/join/installed_chain.h"

#include <errno.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <string.h>
#include <time.h>

enum { SECURITY_LEVEL = 2 }; /* Debian's default, below which PostgreSQL would not load a certificate */

json_t *certificates_installed(const struct cli *cli, const json_t *state)
{
    const char *state_dir = cli->config->raft.data_dir, *id = member_text(json_object_get(state, "config"), INSTALLED);
    text_auto *text = state_dir != NULL && id[0] != '\0' ? secret_read(state_dir, id) : NULL;

    return json_from_text(text);
}

json_t *certificate_describe(X509 *cert)
{
    BIO *pem = BIO_new(BIO_s_mem()), *issuer = BIO_new(BIO_s_mem());
    json_t *names = certificate_names_of(cert);
    struct tm end = {0};

    (void)PEM_write_bio_X509(pem, cert);
    (void)X509_NAME_print_ex(issuer, X509_get_issuer_name(cert), 0, XN_FLAG_RFC2253);
    (void)ASN1_TIME_to_tm(X509_get0_notAfter(cert), &end);
    return json_pack("{s:o, s:o, s:o, s:I}", "pem", bio_take_text(pem), "names", names, "issuer", bio_take_text(issuer),
                     "expires", (json_int_t)timegm(&end));
}

static bool has_issued_one_of(X509 *issuer, STACK_OF(X509) * served)
{
    bool issued = false;

    for (int i = 0; i < sk_X509_num(served); i++) {
        if (X509_cmp(issuer, sk_X509_value(served, i)) == 0)
            return false;
        issued |= X509_check_issued(issuer, sk_X509_value(served, i)) == X509_V_OK;
    }
    return issued;
}

/* Returns a given intermediate certificate that has issued a served one, or NULL. Expired ones are skipped, because
 * they only make older clients fail. */
static X509 *next_link(STACK_OF(X509) * served, STACK_OF(X509) * given)
{
    for (int i = 0; i < sk_X509_num(given); i++) {
        X509 *cert = sk_X509_value(given, i);

        if (X509_self_signed(cert, 0) != 1 && X509_cmp_current_time(X509_get0_notAfter(cert)) > 0 &&
            has_issued_one_of(cert, served))
            return cert;
    }
    return NULL;
}

/* Servers leave out the root, which clients must have. The verified chain ends at the first root that this host knows.
 * A client may know only an older one, to which a given cross-signature leads. */
static void write_served(BIO *pem, STACK_OF(X509) * verified, STACK_OF(X509) * given)
{
    STACK_OF(X509) *served = sk_X509_dup(verified);
    X509 *link;

    if (sk_X509_num(served) > 1)
        (void)sk_X509_pop(served);
    do {
        link = next_link(served, given);
    } while (link != NULL && sk_X509_push(served, link) > 0);
    for (int i = 0; i < sk_X509_num(served); i++)
        (void)PEM_write_bio_X509(pem, sk_X509_value(served, i));
    sk_X509_free(served);
}

/* The verified chain expires with the first of its certificates. */
static json_t *describe_chain(STACK_OF(X509) * chain, STACK_OF(X509) * given, EVP_PKEY *key)
{
    json_t *entry = certificate_describe(sk_X509_value(chain, 0));
    BIO *pem = BIO_new(BIO_s_mem());

    for (int i = 0; i < sk_X509_num(chain); i++) {
        json_auto_t *link = certificate_describe(sk_X509_value(chain, i));

        if (member_count(link, "expires") < member_count(entry, "expires"))
            json_object_set(entry, "expires", json_object_get(link, "expires"));
        json_object_set(entry, "root", json_object_get(link, "pem"));
    }
    write_served(pem, chain, given);
    (void)PEM_write_bio_PrivateKey(pem, key, NULL, NULL, 0, NULL, NULL);
    json_object_set_new(entry, "pem", bio_take_text(pem));
    return entry;
}

/* Verifies a certificate as the members will, and appends it to `list`. Returns why it is unusable, or NULL. Its root
 * may be among the given certificates, or be one of this host's. */
static const char *add_checked(const char *name, X509 *cert, EVP_PKEY *key, STACK_OF(X509) * given, json_t *list)
{
    X509_STORE_CTX *check = X509_STORE_CTX_new();
    X509_STORE *roots = X509_STORE_new();
    const char *flaw = NULL;
    int digest = NID_undef;

    (void)X509_STORE_set_default_paths(roots);
    for (int i = 0; i < sk_X509_num(given); i++) {
        if (X509_self_signed(sk_X509_value(given, i), 0) == 1)
            (void)X509_STORE_add_cert(roots, sk_X509_value(given, i));
    }
    (void)X509_STORE_set_purpose(roots, X509_PURPOSE_SSL_SERVER);
    X509_VERIFY_PARAM_set_auth_level(X509_STORE_get0_param(roots), SECURITY_LEVEL);
    if (!X509_STORE_CTX_init(check, roots, cert, given) || X509_verify_cert(check) != 1) {
        flaw = X509_STORE_CTX_get_error(check) == X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY
                   ? "its chain is incomplete; also give the intermediate certificates and the root"
                   : X509_verify_cert_error_string(X509_STORE_CTX_get_error(check));
    } else if (!X509_get_signature_info(cert, &digest, NULL, NULL, NULL) || digest == NID_undef) {
        flaw = "its signature has no digest, which logins by SCRAM need; have it signed with RSA or ECDSA";
    } else if (name != NULL && X509_check_ip_asc(cert, name, 0) != 1 &&
               X509_check_host(cert, name, 0, X509_CHECK_FLAG_NEVER_CHECK_SUBJECT, NULL) != 1) {
        flaw = "the name of --name is not among its subject alternative names";
    } else if (json_array_append_new(list, describe_chain(X509_STORE_CTX_get0_chain(check), given, key)) == 0) {
        json_t *entry = json_array_get(list, json_array_size(list) - 1);

        json_add_true(entry, "shared", name != NULL);
        json_add_text(entry, "name", name);
    }
    X509_STORE_CTX_free(check);
    X509_STORE_free(roots);
    return flaw;
}

static EVP_PKEY *find_key(const char *pem, X509 *cert)
{
    BIO *bio = BIO_new_mem_buf(pem, -1);
    EVP_PKEY *key;

    for (;;) {
        key = PEM_read_bio_PrivateKey(bio, NULL, NULL, (char[]){""});
        if (key == NULL || X509_check_private_key(cert, key))
            break;
        EVP_PKEY_free(key);
    }
    BIO_free(bio);
    return key;
}

static int add_all(const struct cli *cli, const char *pem, json_t *list)
{
    chain_auto *given = chain_read(pem);
    char subject[ADDR_LEN];
    int rv = 0;

    for (int i = 0; i < sk_X509_num(given) && rv == 0; i++) {
        X509 *cert = sk_X509_value(given, i);
        EVP_PKEY *key = find_key(pem, cert);
        const char *flaw = X509_check_ca(cert) == 0 ? "its key is not among the files" : NULL;

        if (key != NULL)
            flaw = add_checked(cli_text(cli, "name"), cert, key, given, list);
        if (flaw != NULL) {
            rv = cli_error(cli, "nothing was changed: the certificate %s cannot be used: %s",
                           X509_NAME_oneline(X509_get_subject_name(cert), subject, sizeof(subject)), flaw);
        }
        EVP_PKEY_free(key);
    }
    return rv != 0 || json_array_size(list) > 0 ? rv : cli_error(cli, "expected a certificate and its key");
}

int certificates_read(const struct cli *cli, json_t *list)
{
    buf_auto pem = {.max = (size_t)CLI_ARGS_MAX * FILE_LEN_MAX};

    for (const char *const *path = cli->args.texts + 1; path < cli->args.texts + cli->args.texts_nr; path++) {
        text_auto *text = file_read(*path, NULL);

        if (text == NULL)
            return cli_error(cli, "cannot read %s: %s", *path, strerror(errno));
        if (strstr(text, "-----BEGIN ") == NULL || strstr(text, "ENCRYPTED") != NULL)
            return cli_error(cli, "%s is not in PEM format, or has a passphrase; convert it with openssl", *path);
        buf_printf(&pem, "%s\n", text);
    }
    return add_all(cli, buf_cstr(&pem), list);
}
