#define _GNU_SOURCE
#include "upload.h"

#include <ctype.h>

#include "common.h"

void upload_take_id(struct upload *upload, const char *body) {
    const char *id = strstr(body, "<UploadId>");
    size_t n = id ? strcspn(id += strlen("<UploadId>"), "<") : 0;
    if (!n || n > UPLOAD_ID_MAX) fail("no id of an upload", body);
    char *out = upload->id;
    for (size_t i = 0; i < n; i++) {
        unsigned char letter = id[i];
        out += sprintf(out, isalnum(letter) || strchr("-._~", letter) ? "%c" : "%%%02X", letter);
    }
}

void upload_take_part(struct upload *upload, uint64_t part, const char *head, const char *crc32) {
    const char *etag = strcasestr(head, "\r\netag: ");
    size_t n = etag ? strcspn(etag += strlen("\r\netag: "), "\r") : 0;
    if (!n || n > ETAG_MAX) fail("no ETag of a part", head);
    memcpy(upload->parts[part].etag, etag, n);
    upload->parts[part].crc32 = crc32;
}

int upload_write_completion(const struct upload *upload, char out[COMPLETION_BYTES_MAX]) {
    int n = sprintf(out, "<CompleteMultipartUpload xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">");
    for (uint64_t part = 0; part < upload->parts_done; part++)
        n += sprintf(out + n, "<Part><ETag>%s</ETag><PartNumber>%lu</PartNumber><ChecksumCRC32>%s</ChecksumCRC32></Part>",
                     upload->parts[part].etag, part + 1, upload->parts[part].crc32);
    return n + sprintf(out + n, "</CompleteMultipartUpload>");
}
