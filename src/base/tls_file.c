/* Reads a checksum and the earliest expiry of the certificates in a PEM file, to notice a change and to warn in
 * time. */
#include "pgquorum/base/buf.h"
#include "pgquorum/base/file_head.h"
#include "pgquorum/base/tls.h"

#include <fcntl.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <time.h>

/* A longer file is a bundle of public authorities, of which some have always expired. */
enum { PRIVATE_BUNDLE_MAX = 16 };

enum { NOTICE_MIN_S = 3 * 24 * 3600 };
enum { NOTICE_MAX_S = 21 * 24 * 3600 };

/* ACME clients renew a certificate when a third of its lifetime is left, so we warn at a quarter. */
static int64_t notice_s(int64_t lifetime_s)
{
    int64_t quarter_s = lifetime_s / 4;

    if (quarter_s < NOTICE_MIN_S)
        return NOTICE_MIN_S;
    return quarter_s < NOTICE_MAX_S ? quarter_s : NOTICE_MAX_S;
}

static void keep_earliest(int64_t *earliest_s, int64_t time_s)
{
    if (*earliest_s == 0 || time_s < *earliest_s)
        *earliest_s = time_s;
}

static void add_certificate(const X509 *certificate, struct tls_file_facts *facts)
{
    unsigned char digest[EVP_MAX_MD_SIZE];
    unsigned len = 0;
    struct tm begin, end;

    if (X509_digest(certificate, EVP_sha256(), digest, &len) == 1)
        facts->checksum = crc32c(facts->checksum, digest, len);
    if (ASN1_TIME_to_tm(X509_get0_notBefore(certificate), &begin) != 1 ||
        ASN1_TIME_to_tm(X509_get0_notAfter(certificate), &end) != 1)
        return;
    keep_earliest(&facts->expiry.end_s, timegm(&end));
    keep_earliest(&facts->expiry.warn_s, timegm(&end) - notice_s(timegm(&end) - timegm(&begin)));
}

struct tls_file_facts tls_file_read(const char *path)
{
    struct tls_file_facts facts = {0};
    fd_auto fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK); /* a FIFO must not block the thread */
    BIO *file = fd >= 0 ? BIO_new_fd(fd, BIO_NOCLOSE) : NULL;
    BIO *bio = file != NULL ? BIO_push(BIO_new(BIO_f_buffer()), file) : NULL; /* else each byte takes a system call */
    unsigned count = 0;

    while (bio != NULL) {
        X509 *certificate = PEM_read_bio_X509_AUX(bio, NULL, NULL, ""); /* never asks for a password */

        if (certificate == NULL)
            break;
        add_certificate(certificate, &facts);
        X509_free(certificate);
        count++;
    }
    if (count > PRIVATE_BUNDLE_MAX)
        facts.expiry = (struct tls_expiry){0};
    BIO_free_all(bio);
    ERR_clear_error();
    return facts;
}
