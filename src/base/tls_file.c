/* Reads the certificates of a PEM file without using them. */
#include "pgquorum/buf.h"
#include "pgquorum/file_head.h"
#include "pgquorum/tls.h"

#include <fcntl.h>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <time.h>

/* A longer file is a bundle of public authorities, of which some have always expired. */
enum { PRIVATE_BUNDLE_MAX = 16 };

static void add_certificate(const X509 *certificate, struct tls_file_facts *facts)
{
    unsigned char digest[EVP_MAX_MD_SIZE];
    unsigned len = 0;
    struct tm end;

    if (X509_digest(certificate, EVP_sha256(), digest, &len) == 1)
        facts->checksum = crc32c(facts->checksum, digest, len);
    if (ASN1_TIME_to_tm(X509_get0_notAfter(certificate), &end) == 1 &&
        (facts->expires_s == 0 || timegm(&end) < facts->expires_s))
        facts->expires_s = timegm(&end);
}

struct tls_file_facts tls_file_read(const char *path)
{
    struct tls_file_facts facts = {0};
    fd_auto fd = open(path, O_RDONLY | O_CLOEXEC | O_NONBLOCK); /* a FIFO must not block the thread */
    BIO *bio = fd >= 0 ? BIO_new_fd(fd, BIO_NOCLOSE) : NULL;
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
        facts.expires_s = 0;
    BIO_free(bio);
    ERR_clear_error();
    return facts;
}
