#define OPENSSL_SUPPRESS_DEPRECATED
#include "signature.h"

#include <openssl/sha.h>

#include "common.h"

static const char *access_id, *date, *region;
static unsigned char signing_key[32];

void signature_configure(char **arguments) {
    access_id = argument(arguments, "access", NULL);
    date = argument(arguments, "date", "");
    region = argument(arguments, "region", "");
    const char *key = argument(arguments, "signing_key", "");
    if (access_id && strlen(key) != 64) fail("signing_key", "it needs 64 hexadecimal digits");
    for (int i = 0; access_id && i < 32; i++) sscanf(key + 2 * i, "%2hhx", signing_key + i);
}

static void hex(char *out, const unsigned char digest[32]) {
    for (int i = 0; i < 64; i++) out[i] = "0123456789abcdef"[digest[i / 2] >> (i % 2 ? 0 : 4) & 15];
    out[64] = 0;
}

static void sha256(unsigned char out[32], int pad, const void *bytes, size_t n) {
    SHA256_CTX context;
    SHA256_Init(&context);
    if (pad) {  // one half of an HMAC
        unsigned char block[64];
        for (int i = 0; i < 64; i++) block[i] = (i < 32 ? signing_key[i] : 0) ^ pad;
        SHA256_Update(&context, block, 64);
    }
    SHA256_Update(&context, bytes, n);
    SHA256_Final(out, &context);
}

void sha256_hex(char out[65], const void *bytes, size_t n) {
    unsigned char digest[32];
    sha256(digest, 0, bytes, n), hex(out, digest);
}

int signature_write(char *out, struct signed_request r) {
    if (!access_id) return 0;
    const char *payload = r.sha256 ? r.sha256 : "UNSIGNED-PAYLOAD";
    // In the order of their names. Those without a value are left out.
    const char *headers[][2] = {
        {"x-amz-checksum-algorithm", r.announces_crc32 ? "CRC32" : NULL},
        {"x-amz-checksum-crc32", r.crc32},
        {"x-amz-content-sha256", payload},
        {"x-amz-date", date},
        {"x-amz-sdk-checksum-algorithm", r.crc32 ? "CRC32" : NULL},
    };
    char text[2048], names[256], digits[65], *names_end = stpcpy(names, "host");
    int n = sprintf(text, "%s\n%s\n%s\nhost:127.0.0.1:%d\n", r.method, r.target, r.query, r.port), written = 0;
    for (size_t i = 0; i < sizeof headers / sizeof *headers; i++) {
        const char *name = headers[i][0], *value = headers[i][1];
        if (!value) continue;
        n += sprintf(text + n, "%s:%s\n", name, value);
        written += sprintf(out + written, "%s: %s\r\n", name, value);
        names_end = stpcpy(stpcpy(names_end, ";"), name);
    }
    n += sprintf(text + n, "\n%s\n%s", names, payload);
    sha256_hex(digits, text, n);
    n = sprintf(text, "AWS4-HMAC-SHA256\n%s\n%.8s/%s/s3/aws4_request\n%s", date, date, region, digits);
    unsigned char digest[32];
    sha256(digest, 0x36, text, n), sha256(digest, 0x5c, digest, 32), hex(digits, digest);
    return written + sprintf(out + written, "Authorization: AWS4-HMAC-SHA256 Credential=%s/%.8s/%s/s3/aws4_request, "
                             "SignedHeaders=%s, Signature=%s\r\n", access_id, date, region, names, digits);
}
