// State of a multipart upload, whose parts several clients send.
#pragma once
#include <pthread.h>
#include <stdatomic.h>
#include <stdint.h>

enum { PARTS_MAX = 128, UPLOAD_ID_MAX = 256, ETAG_MAX = 80, COMPLETION_BYTES_MAX = 256 * PARTS_MAX };

struct upload {
    // The client that creates the upload holds this, so that the others wait for the id.
    pthread_mutex_t creation;
    // Encoded for a query. Empty until the upload exists.
    char id[3 * UPLOAD_ID_MAX + 1];
    double started;
    struct {
        char etag[ETAG_MAX + 1];
        const char *crc32;
    } parts[PARTS_MAX];
    atomic_ulong parts_done;
};

// Takes the id from the body of the answer to CreateMultipartUpload.
void upload_take_id(struct upload *upload, const char *body);
// Takes the ETag from the head of the answer to UploadPart. Parts count from 0.
void upload_take_part(struct upload *upload, uint64_t part, const char *head, const char *crc32);
// Writes the body of CompleteMultipartUpload, and returns its length.
int upload_write_completion(const struct upload *upload, char out[COMPLETION_BYTES_MAX]);
