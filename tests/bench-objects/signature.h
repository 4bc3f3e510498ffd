// Signature version 4 of S3.
#pragma once
#include <stddef.h>

struct signed_request {
    const char *method, *target, *query;
    int port;
    // Digests of the body, in hexadecimal and in Base64. Without the first one, the body is not signed.
    const char *sha256, *crc32;
    // Set if the request begins an upload whose parts have a CRC32.
    int announces_crc32;
};

// Takes the arguments `access`, `signing_key`, `date` and `region`. Without the first one, nothing is signed.
void signature_configure(char **arguments);
// Writes the signed headers except Host, and the signature. Returns their length.
int signature_write(char *out, struct signed_request request);
void sha256_hex(char out[65], const void *bytes, size_t n);
