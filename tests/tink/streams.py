#!/usr/bin/env python3
"""Reads and writes the streams of docs/dev/format/encryption.md with Tink (PyPI: tink), and without kvnode.

streams.py decrypt KEY_FILE CONTEXT <STREAM >PLAIN    uses the first key of the file
streams.py record                                     writes the test data in this folder again
"""

import hmac
import io
import sys
from pathlib import Path

from tink import cleartext_keyset_handle, streaming_aead
from tink.proto import aes_gcm_hkdf_streaming_pb2 as formats
from tink.proto import common_pb2, tink_pb2

# Empty; one byte; a full first piece; one byte more; three pieces.
LENGTHS = [0, 1, 16_328, 16_329, 33_000]


def cipher(key_file: str | Path) -> streaming_aead.StreamingAead:
    lines = (line.strip() for line in Path(key_file).read_text("utf-8-sig").splitlines())
    secret = bytes.fromhex(next(line for line in lines if line and not line.startswith("#")))
    # HKDF-SHA256 without a salt.
    for_streams = hmac.digest(hmac.digest(b"", secret, "sha256"), b"kvnode streams\x01", "sha256")
    params = formats.AesGcmHkdfStreamingParams(
        ciphertext_segment_size=16 << 10, derived_key_size=32, hkdf_hash_type=common_pb2.SHA256
    )
    data = tink_pb2.KeyData(
        type_url="type.googleapis.com/google.crypto.tink.AesGcmHkdfStreamingKey",
        key_material_type=tink_pb2.KeyData.SYMMETRIC,
        value=formats.AesGcmHkdfStreamingKey(params=params, key_value=for_streams).SerializeToString(),
    )
    key = tink_pb2.Keyset.Key(key_data=data, status=tink_pb2.ENABLED, key_id=1, output_prefix_type=tink_pb2.RAW)
    streaming_aead.register()
    keyset = cleartext_keyset_handle.from_keyset(tink_pb2.Keyset(primary_key_id=1, key=[key]))
    return keyset.primitive(streaming_aead.StreamingAead)


def record() -> None:
    folder = Path(__file__).parent
    for length in LENGTHS:
        name = f"{length}.stream"
        with cipher(folder / "test.key").new_encrypting_stream((folder / name).open("wb"), name.encode()) as stream:
            stream.write(bytes(offset % 251 for offset in range(length)))


match sys.argv[1:]:
    case ["decrypt", key_file, context]:
        stream = io.BytesIO(sys.stdin.buffer.read())
        sys.stdout.buffer.write(cipher(key_file).new_decrypting_stream(stream, context.encode()).read())
    case ["record"]:
        record()
    case _:
        sys.exit(__doc__)
