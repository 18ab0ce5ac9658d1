/* Replaces libpq's function in the lab's copy of the program (shortcuts.py). The verifier is that of RFC 5802, with one
 * iteration instead of 4,096, so logins still check the password. */

#include <dlfcn.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <openssl/rand.h>
#include <openssl/sha.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>

enum { SALT_BYTES = 16, KEY_BYTES = SHA256_DIGEST_LENGTH, BASE64_BYTES = 2 * KEY_BYTES };

typedef char *encrypt_function(void *conn, const char *password, const char *role, const char *algorithm);
encrypt_function encrypt_password __asm__("PQencryptPasswordConn");

static bool is_ascii(const char *text)
{
    for (; *text != '\0'; text++) {
        if ((unsigned char)*text > 127)
            return false;
    }
    return true;
}

static bool derive(const unsigned char *salted, const char *name, unsigned char *key)
{
    return HMAC(EVP_sha256(), salted, KEY_BYTES, (const unsigned char *)name, strlen(name), key, NULL) != NULL;
}

static char *cheap_verifier(const char *password)
{
    unsigned char salt[SALT_BYTES], salted[KEY_BYTES], client[KEY_BYTES], stored[KEY_BYTES], server[KEY_BYTES];
    unsigned char salt_text[BASE64_BYTES], stored_text[BASE64_BYTES], server_text[BASE64_BYTES];
    char *verifier;

    if (RAND_bytes(salt, SALT_BYTES) != 1 ||
        PKCS5_PBKDF2_HMAC(password, (int)strlen(password), salt, SALT_BYTES, 1, EVP_sha256(), KEY_BYTES, salted) != 1 ||
        !derive(salted, "Client Key", client) || !derive(salted, "Server Key", server))
        return NULL;
    SHA256(client, KEY_BYTES, stored);
    EVP_EncodeBlock(salt_text, salt, SALT_BYTES);
    EVP_EncodeBlock(stored_text, stored, KEY_BYTES);
    EVP_EncodeBlock(server_text, server, KEY_BYTES);
    if (asprintf(&verifier, "SCRAM-SHA-256$1:%s$%s:%s", salt_text, stored_text, server_text) < 0)
        return NULL;
    return verifier;
}

/* Drivers log in as `app`, and may demand 4,096 iterations. A password that is not ASCII needs SASLprep. */
char *encrypt_password(void *conn, const char *password, const char *role, const char *algorithm)
{
    encrypt_function *of_libpq;

    if (algorithm != NULL && strcmp(algorithm, "scram-sha-256") == 0 && strcmp(role, "app") != 0 && is_ascii(password))
        return cheap_verifier(password);
    *(void **)&of_libpq = dlsym(RTLD_NEXT, "PQencryptPasswordConn");
    return of_libpq(conn, password, role, algorithm);
}
