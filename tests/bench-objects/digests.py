"""SHA-256 and CRC32 of the bodies of a load, computed before it, so that the client stays cheap."""

import base64
import hashlib
import subprocess
import zlib
from dataclasses import replace
from pathlib import Path

from system import Failure, Requests, System, die_with_parent


def digests_of(system: System, puts: Requests) -> Path:
    """Returns the file for `Requests.digests`. All systems of a run get the same values, and so share it."""
    file = system.folders.root / f"{puts.name}-{puts.ops_max}.digests"
    if file.exists():
        return file
    command, lines = system.load_command(replace(puts, op="print")), []
    with subprocess.Popen(command, stdout=subprocess.PIPE, preexec_fn=die_with_parent) as printer:
        while printer.stdout and (body := printer.stdout.read(puts.part or puts.size)):
            crc32 = base64.b64encode(zlib.crc32(body).to_bytes(4)).decode()
            lines.append(f"{hashlib.sha256(body).hexdigest()} {crc32}\n")
    if printer.returncode:
        raise Failure("load.c has not printed the values")
    file.write_text("".join(lines))
    return file
