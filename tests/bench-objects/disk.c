// The plain program that shows the disk's own limit, and the removal of files from the page cache.
//
// Arguments are NAME=VALUE:
//   drop=FOLDER     removes the clean pages of all its files from the page cache
//   read=FILE  mode=direct|buffered  order=shuffled|keys  size=BYTES  clients=N  batch=N  seconds=S
//                   drops the file, and reads `batch` blocks of `size`, each once; again until the time is over.
//                   Prints one line of JSON
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <ftw.h>
#include <pthread.h>
#include <stdatomic.h>

#include "common.h"

enum { MIB = 1 << 20, CLIENTS_MAX = 256, ALIGNMENT = 4096 };
// Direct reads gain from long calls, which the kernel splits and runs in parallel. Buffered reads have read-ahead.
enum { BUFFERED_CALL_MAX = MIB, DIRECT_CALL_MAX = 16 * MIB, BUFFERS_MAX = 256 * MIB };

static int fd;
static uint64_t size, call_bytes, blocks, *order, first, batch;
static double end;
static atomic_ulong begun, done;

static int drop(const char *path, const struct stat *, int kind, struct FTW *) {
    // A server may delete the file meanwhile.
    int file = kind == FTW_F ? open(path, O_RDONLY | O_NONBLOCK | O_NOATIME) : -1;
    if (file >= 0) {
        posix_fadvise(file, 0, 0, POSIX_FADV_DONTNEED);
        close(file);
    }
    return 0;
}

static void *run(void *buffer) {
    for (uint64_t number; (number = begun++) < batch && (!number || now() < end); done++) {
        uint64_t offset = order[(first + number) % blocks] * size;
        for (uint64_t at = 0; at < size; at += call_bytes) {
            ssize_t n = min(call_bytes, size - at);
            if (pread(fd, buffer, n, offset + at) != n) fail("read", strerror(errno));
        }
    }
    return NULL;
}

// Returns the seconds that the reads took.
static double read_batch(void **buffers, int clients, double seconds_max) {
    pthread_t threads[CLIENTS_MAX];
    posix_fadvise(fd, 0, 0, POSIX_FADV_DONTNEED);
    double start = now();
    begun = 0;
    end = start + seconds_max;
    for (int i = 0; i < clients; i++) pthread_create(threads + i, NULL, run, buffers[i]);
    for (int i = 0; i < clients; i++) pthread_join(threads[i], NULL);
    first += batch;
    return now() - start;
}

int main(int, char **argv) {
    const char *folder = argument(argv, "drop", NULL);
    if (folder) return nftw(folder, drop, 64, FTW_PHYS) && errno != ENOENT;

    int is_direct = !strcmp(argument(argv, "mode", ""), "direct");
    int is_shuffled = !strcmp(argument(argv, "order", ""), "shuffled");
    int clients = atoi(argument(argv, "clients", "1"));
    double seconds = atof(argument(argv, "seconds", "1"));
    size = atoll(argument(argv, "size", "4096"));
    batch = atoll(argument(argv, "batch", "1"));
    fd = open(argument(argv, "read", ""), O_RDONLY | (is_direct ? O_DIRECT : 0));
    if (fd < 0) fail("open", strerror(errno));
    blocks = size ? lseek(fd, 0, SEEK_END) / size : 0;
    if (!batch || batch > blocks || clients < 1 || clients > CLIENTS_MAX) fail("usage", "see the head of disk.c");
    order = order_of(blocks, is_shuffled);
    call_bytes = min(size, is_direct ? min(DIRECT_CALL_MAX, BUFFERS_MAX / MIB / clients * MIB) : BUFFERED_CALL_MAX);
    // Read-ahead would only fetch bytes of other blocks.
    if (is_shuffled && call_bytes == size) posix_fadvise(fd, 0, 0, POSIX_FADV_RANDOM);

    void *buffers[CLIENTS_MAX];
    for (int i = 0; i < clients; i++) buffers[i] = memset(aligned_alloc(ALIGNMENT, call_bytes), 1, call_bytes);
    double took = 0;
    while (took < seconds) took += read_batch(buffers, clients, seconds - took);
    printf("{\"ops\":%lu,\"seconds\":%.4f}\n", (uint64_t)done, took);
}
