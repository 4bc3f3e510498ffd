#include "connection.h"

#include <arpa/inet.h>
#include <errno.h>
#include <netinet/tcp.h>
#include <sys/sendfile.h>

#include "common.h"

enum { SILENCE_SECONDS = 30, TLS_RECORD = 16 << 10 };

static SSL_CTX *context;

void use_tls(void) {
    context = SSL_CTX_new(TLS_client_method());
    // By default, OpenSSL makes two system calls for each record, and the client would be the bottleneck.
    SSL_CTX_set_read_ahead(context, 1);
    SSL_CTX_set_default_read_buffer_len(context, 8 * TLS_RECORD);
}

static void shake_hands(struct connection *c) {
    c->tls = SSL_new(context);
    SSL_set_fd(c->tls, c->fd);
    SSL_set_session(c->tls, c->ticket);
    if (SSL_connect(c->tls) != 1) fail("connect", "the TLS handshake has failed");
    c->resumed += SSL_session_reused(c->tls);
}

void connection_open(struct connection *c) {
    struct timeval silence = {SILENCE_SECONDS, 0};
    struct sockaddr_in address = {AF_INET, htons(c->port), {htonl(INADDR_LOOPBACK)}, {0}};
    c->fd = socket(AF_INET, SOCK_STREAM, 0);
    setsockopt(c->fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    setsockopt(c->fd, SOL_SOCKET, SO_RCVTIMEO, &silence, sizeof silence);
    setsockopt(c->fd, SOL_SOCKET, SO_SNDTIMEO, &silence, sizeof silence);
    if (connect(c->fd, (struct sockaddr *)&address, sizeof address)) fail("connect", strerror(errno));
    if (context) shake_hands(c);
}

void connection_close(struct connection *c) {
    if (c->tls) {
        // Without a shutdown, OpenSSL would not resume the session.
        SSL_shutdown(c->tls);
        SSL_SESSION_free(c->ticket);
        c->ticket = SSL_get1_session(c->tls);
        SSL_free(c->tls);
    }
    close(c->fd);
}

void connection_send(struct connection *c, const void *bytes, size_t n, int flags) {
    for (size_t at = 0; at < n;) {
        const char *rest = (const char *)bytes + at;
        ssize_t sent = c->tls ? SSL_write(c->tls, rest, n - at) : send(c->fd, rest, n - at, flags);
        // After SIGSTOP and SIGCONT, a call with a timeout is not restarted.
        if (sent < 0 && errno == EINTR) continue;
        if (sent <= 0) fail("send", strerror(errno));
        at += sent;
    }
}

void connection_send_file(struct connection *c, int file, const unsigned char *mapped, off_t offset, size_t n) {
    if (c->tls) {
        connection_send(c, mapped + offset, n, 0);
        return;
    }
    for (ssize_t sent; n; n -= sent)
        if ((sent = sendfile(c->fd, file, &offset, n)) <= 0) fail("sendfile", strerror(errno));
}

size_t connection_receive(struct connection *c, void *into, size_t n, int flags) {
    char dropped[TLS_RECORD];
    ssize_t got;
    if (c->tls)
        got = SSL_read(c->tls, into ? into : dropped, min(n, sizeof dropped));
    else
        while ((got = recv(c->fd, into, n, into ? flags : MSG_TRUNC)) < 0 && errno == EINTR) continue;
    if (got <= 0) fail("receive", got ? strerror(errno) : "the connection has ended");
    return got;
}
