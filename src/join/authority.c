#include "pgquorum/join/authority.h"

#include "pgquorum/base/address.h"
#include "pgquorum/base/buf.h"
#include "pgquorum/base/json.h"
#include "pgquorum/base/scoped.h"
#include "pgquorum/base/text.h"

#include <arpa/inet.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <string.h>
#include <time.h>

enum {
    SERIAL_BITS = 127,
    COMMON_NAME_MAX = 64,
};

struct identity {
    X509 *cert;
    EVP_PKEY *key;
};

static void identity_close(struct identity *id)
{
    X509_free(id->cert);
    EVP_PKEY_free(id->key);
}
#define identity_auto __attribute__((cleanup(identity_close))) struct identity

static bool set_serial_and_dates(X509 *cert, struct validity validity)
{
    BIGNUM *serial = BN_new();
    bool ok = serial != NULL && BN_rand(serial, SERIAL_BITS, BN_RAND_TOP_ONE, BN_RAND_BOTTOM_ANY) &&
              BN_to_ASN1_INTEGER(serial, X509_get_serialNumber(cert)) != NULL &&
              ASN1_TIME_set(X509_getm_notBefore(cert), validity.from_s) != NULL &&
              ASN1_TIME_set(X509_getm_notAfter(cert), validity.until_s) != NULL;

    BN_free(serial);
    return ok;
}

/* A certificate, not yet signed, for the key in `id` or a new one. */
static bool identity_new(struct identity *id, const char *organisation, const char *common_name,
                         struct validity validity)
{
    X509_NAME *subject;

    id->key = id->key != NULL ? id->key : EVP_EC_gen("P-256");
    id->cert = X509_new();
    subject = id->cert != NULL ? X509_get_subject_name(id->cert) : NULL;
    return id->key != NULL && subject != NULL && X509_set_version(id->cert, X509_VERSION_3) &&
           set_serial_and_dates(id->cert, validity) &&
           X509_NAME_add_entry_by_txt(subject, "O", MBSTRING_UTF8, (const unsigned char *)organisation, -1, -1, 0) &&
           X509_NAME_add_entry_by_txt(subject, "CN", MBSTRING_UTF8, (const unsigned char *)common_name,
                                      (int)strnlen(common_name, COMMON_NAME_MAX), -1, 0) &&
           X509_set_pubkey(id->cert, id->key);
}

static bool extend(X509 *cert, X509 *issuer, int nid, const char *value)
{
    X509_EXTENSION *extension;
    X509V3_CTX context;
    bool ok;

    X509V3_set_ctx(&context, issuer, cert, NULL, NULL, 0);
    extension = X509V3_EXT_conf_nid(NULL, &context, nid, value);
    ok = extension != NULL && X509_add_ext(cert, extension, -1);
    X509_EXTENSION_free(extension);
    return ok;
}

static bool sign(struct identity *id, const struct identity *issuer)
{
    return X509_set_issuer_name(id->cert, X509_get_subject_name(issuer->cert)) &&
           extend(id->cert, issuer->cert, NID_subject_key_identifier, "hash") &&
           (id == issuer || extend(id->cert, issuer->cert, NID_authority_key_identifier, "keyid")) &&
           X509_sign(id->cert, issuer->key, EVP_sha256()) > 0;
}

static json_t *text_of(BIO *bio)
{
    char *bytes;
    long len = BIO_get_mem_data(bio, &bytes);

    return json_stringn(bytes, (size_t)len);
}

static json_t *identity_export(const struct identity *id, const char *cert_field, const char *key_field)
{
    BIO *cert = BIO_new(BIO_s_mem()), *key = BIO_new(BIO_s_secmem());
    json_t *pair = NULL;

    if (cert != NULL && key != NULL && PEM_write_bio_X509(cert, id->cert) &&
        PEM_write_bio_PrivateKey(key, id->key, NULL, NULL, 0, NULL, NULL))
        pair = json_pack("{s:o, s:o}", cert_field, text_of(cert), key_field, text_of(key));
    BIO_free(cert);
    BIO_free(key);
    return pair;
}

static X509 *read_certificate(const char *pem)
{
    BIO *bio = pem != NULL ? BIO_new_mem_buf(pem, -1) : NULL;
    X509 *cert = bio != NULL ? PEM_read_bio_X509(bio, NULL, NULL, (char[]){""}) : NULL;

    BIO_free(bio);
    return cert;
}

static bool authority_import(struct identity *id, const json_t *authority)
{
    BIO *key = BIO_new_mem_buf(member_text(authority, "ca_key"), -1);

    id->cert = read_certificate(member_text(authority, "ca_cert"));
    id->key = key != NULL ? PEM_read_bio_PrivateKey(key, NULL, NULL, (char[]){""}) : NULL; /* asks for no password */
    BIO_free(key);
    return id->cert != NULL && id->key != NULL && X509_check_private_key(id->cert, id->key);
}

static EVP_PKEY *key_of(const unsigned char seed[AUTHORITY_SEED_LEN])
{
    /* RFC 5915 in DER: version 1, the private key, and the name of P-256. OpenSSL computes the public key. */
    enum { KEY_AT = 7 };
    unsigned char der[] = {0x30, 0x31, 0x02, 0x01, 0x01, 0x04, 0x20, [KEY_AT + AUTHORITY_SEED_LEN] = 0xa0,
                           0x0a, 0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d,
                           0x03, 0x01, 0x07};

    memcpy(der + KEY_AT, seed, AUTHORITY_SEED_LEN);
    return d2i_PrivateKey(EVP_PKEY_EC, NULL, &(const unsigned char *){der}, sizeof(der));
}

json_t *certificate_authority(const char *scope, const unsigned char *seed, struct validity validity)
{
    identity_auto ca = {.key = seed != NULL ? key_of(seed) : EVP_EC_gen("P-256")};

    if (ca.key != NULL && identity_new(&ca, AUTHORITY_ORGANISATION, scope, validity) &&
        extend(ca.cert, ca.cert, NID_basic_constraints, "critical,CA:TRUE,pathlen:0") &&
        extend(ca.cert, ca.cert, NID_key_usage, "critical,keyCertSign,cRLSign") && sign(&ca, &ca))
        return identity_export(&ca, "ca_cert", "ca_key");
    return NULL;
}

json_t *certificate_authority_lasting(const json_t *authority)
{
    identity_auto ca = {0};

    if (authority_import(&ca, authority) && set_serial_and_dates(ca.cert, VALIDITY_LASTING) &&
        X509_sign(ca.cert, ca.key, EVP_sha256()) > 0)
        return identity_export(&ca, "ca_cert", "ca_key");
    return NULL;
}

/* An IPv4 address is also listed as a DNS name, because libpq before 15 compares only those. So does pgBackRest before
 * 2.53, hence a peer's IPv6 address is too; other clients may refuse such a name. */
static void append_name(struct buf *out, const char *name, bool peer)
{
    static const char dns_bytes[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-.";

    if (is_ip(name))
        buf_printf(out, "%sIP:%s", out->len > 0 ? "," : "", name);
    if ((name[0] != '\0' && name[strspn(name, dns_bytes)] == '\0') || (peer && is_ip(name)))
        buf_printf(out, "%sDNS:%s", out->len > 0 ? "," : "", name);
}

static json_t *issue(const json_t *authority, const char *const *names, struct validity validity, bool peer)
{
    identity_auto ca = {0}, server = {0};
    buf_auto alternatives = {.max = 1 << 16};

    if (names[0] == NULL)
        return NULL;
    for (const char *const *name = names; *name != NULL; name++)
        append_name(&alternatives, *name, peer);
    if ((authority == NULL || authority_import(&ca, authority)) &&
        identity_new(&server, "pgquorum", names[0], validity) &&
        extend(server.cert, server.cert, NID_basic_constraints, "critical,CA:FALSE") &&
        extend(server.cert, server.cert, NID_ext_key_usage, peer ? "serverAuth,clientAuth" : "serverAuth") &&
        extend(server.cert, server.cert, NID_subject_alt_name, buf_cstr(&alternatives)) &&
        sign(&server, authority != NULL ? &ca : &server))
        return identity_export(&server, "cert", "key");
    return NULL;
}

json_t *certificate_issue(const json_t *authority, const char *const *names, struct validity validity)
{
    return issue(authority, names, validity, false);
}

json_t *certificate_issue_peer(const json_t *authority, const char *const *names)
{
    return issue(authority, names, VALIDITY_LASTING, true);
}

struct validity certificate_validity(const char *pem)
{
    X509 *cert = read_certificate(pem);
    struct validity validity = {0};
    struct tm from, until;

    if (cert != NULL && ASN1_TIME_to_tm(X509_get0_notBefore(cert), &from) == 1 &&
        ASN1_TIME_to_tm(X509_get0_notAfter(cert), &until) == 1)
        validity = (struct validity){.from_s = timegm(&from), .until_s = timegm(&until)};
    X509_free(cert);
    ERR_clear_error();
    return validity;
}

json_t *certificate_names_of(const X509 *cert)
{
    GENERAL_NAMES *all = X509_get_ext_d2i(cert, NID_subject_alt_name, NULL, NULL);
    char address[INET6_ADDRSTRLEN];
    json_t *names = json_array();

    for (int i = 0; i < sk_GENERAL_NAME_num(all); i++) {
        int type;
        const ASN1_STRING *name = GENERAL_NAME_get0_value(sk_GENERAL_NAME_value(all, i), &type);

        if (type == GEN_DNS)
            json_array_append_new(names, json_stringn((const char *)name->data, (size_t)name->length));
        if (type == GEN_IPADD && (name->length == 4 || name->length == 16)) {
            json_array_append_new(names, json_string(inet_ntop(name->length == 4 ? AF_INET : AF_INET6, name->data,
                                                               address, sizeof(address))));
        }
    }
    GENERAL_NAMES_free(all);
    return names;
}

json_t *certificate_names(const char *pem)
{
    X509 *cert = read_certificate(pem);
    json_t *names = cert != NULL ? certificate_names_of(cert) : json_array();

    X509_free(cert);
    ERR_clear_error();
    return names;
}

/* Also true for a name that no certificate of ours can list. */
static bool lists_name(X509 *cert, const char *name)
{
    buf_auto entry = {.max = 1 << 16};

    append_name(&entry, name, false);
    return entry.len == 0 || X509_check_ip_asc(cert, name, 0) == 1 || X509_check_host(cert, name, 0, 0, NULL) == 1;
}

enum certificate_verdict certificate_judge(const char *pem, const json_t *authority, const json_t *names)
{
    X509 *cert = read_certificate(pem), *ca = read_certificate(member_text(authority, "ca_cert"));
    char issuer[sizeof(AUTHORITY_ORGANISATION) + 1] = "";
    bool ours, fit;

    if (cert != NULL && ca != NULL)
        X509_NAME_get_text_by_NID(X509_get_issuer_name(cert), NID_organizationName, issuer, sizeof(issuer));
    ours = strcmp(issuer, AUTHORITY_ORGANISATION) == 0;
    fit = ours && X509_verify(cert, X509_get0_pubkey(ca)) == 1;
    for (size_t i = 0; fit && i < json_array_size(names); i++)
        fit = lists_name(cert, json_string_value(json_array_get(names, i)));
    X509_free(cert);
    X509_free(ca);
    ERR_clear_error();
    return fit ? CERTIFICATE_FIT : ours ? CERTIFICATE_UNFIT : CERTIFICATE_FOREIGN;
}

/* A host without a domain matches in any domain. */
static bool name_covers(const char *listed, const char *host)
{
    const char *domain = strchr(host, '.');

    if (strcasecmp(listed, host) == 0 || is_ip(host))
        return strcasecmp(listed, host) == 0;
    if (starts_with(listed, "*."))
        return domain == NULL || strcasecmp(listed + 1, domain) == 0;
    return domain == NULL && strcspn(listed, ".") == strlen(host) && strncasecmp(listed, host, strlen(host)) == 0;
}

json_t *installed_for(const json_t *list, const char *member, const char *host)
{
    EACH_ITEM(list, entry) {
        EACH_ITEM(json_object_get(entry, "names"), name) {
            if (member_flag(entry, "shared") || name_covers(json_string_value(name), host) ||
                name_covers(json_string_value(name), member))
                return entry;
        }
    }
    return NULL;
}

/* Gives `host` the domain under which the entry lists it. False if it does not. */
static bool complete_name(const json_t *entry, const char *host, char ret[ADDR_LEN])
{
    EACH_ITEM(json_object_get(entry, "names"), name) {
        const char *listed = json_string_value(name);

        if (!name_covers(listed, host))
            continue;
        if (!starts_with(listed, "*."))
            snprintf(ret, ADDR_LEN, "%s", listed);
        else
            snprintf(ret, ADDR_LEN, "%s%s", host, strchr(host, '.') == NULL ? listed + 1 : "");
        return true;
    }
    return false;
}

/* Releases before 0.6.0 have not stored --name, so we take the first name that it can have been. */
static const char *shared_name(const json_t *entry)
{
    if (json_given(entry, "name") != NULL)
        return member_text(entry, "name");
    EACH_ITEM(json_object_get(entry, "names"), name) {
        if (!starts_with(json_string_value(name), "*."))
            return json_string_value(name);
    }
    return NULL;
}

void installed_name(const json_t *entry, const char *member, const char *host, char ret[ADDR_LEN])
{
    if (member_flag(entry, "shared"))
        snprintf(ret, ADDR_LEN, "%s", shared_name(entry) != NULL ? shared_name(entry) : host);
    else if (!complete_name(entry, host, ret) && !complete_name(entry, member, ret))
        snprintf(ret, ADDR_LEN, "%s", host);
}
