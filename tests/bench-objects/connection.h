// A connection to 127.0.0.1, with or without TLS. Each failure ends the program.
#pragma once
#include <openssl/ssl.h>
#include <sys/types.h>

struct connection {
    int port, fd;
    SSL *tls;
    SSL_SESSION *ticket;  // of the previous connection; the next handshake offers it
    unsigned long resumed;
};

// Makes all later connections use TLS. They do not check the certificate.
void use_tls(void);
void connection_open(struct connection *c);
void connection_close(struct connection *c);
void connection_send(struct connection *c, const void *bytes, size_t n, int flags);
// Sends `n` bytes at `offset` of a file, which is also mapped at `mapped`.
void connection_send_file(struct connection *c, int file, const unsigned char *mapped, off_t offset, size_t n);
// Receives at most `n` bytes, and returns their number. Drops them if `into` is NULL.
size_t connection_receive(struct connection *c, void *into, size_t n, int flags);
