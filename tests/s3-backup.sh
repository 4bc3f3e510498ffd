#!/usr/bin/env bash
# Backup, verification, prune and restore with an S3 server on this machine. Needs `s3s-fs`:
#   cargo install s3s-fs --version 0.14.1 --locked --features binary
# and the programs: cargo build --release -p kvnode -p kvadmin
set -euo pipefail
cd "$(dirname "$0")/.."

programs=${CARGO_TARGET_DIR:-target}/release
port=${S3_PORT:-9410}
dir=$(mktemp -d)
started=()
end() {
    for process in "${started[@]}"; do kill "$process" 2>/dev/null && wait "$process" || true; done
    rm -rf "$dir"
}
trap end EXIT

# Keys are always set, so that no other source of credentials is asked.
export AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=testtest AWS_REGION=us-east-1
export AWS_ENDPOINT=http://127.0.0.1:$port AWS_ALLOW_HTTP=true NO_PROXY=127.0.0.1
url=s3://bucket/some/path

mkdir -p "$dir/s3/bucket"
s3s-fs --host 127.0.0.1 --port "$port" --access-key test --secret-key testtest "$dir/s3" >"$dir/s3.log" 2>&1 &
started+=($!)
until (exec 3<>"/dev/tcp/127.0.0.1/$port") 2>/dev/null; do
    kill -0 "${started[0]}" || { cat "$dir/s3.log"; exit 1; }
    sleep 0.1
done

# Starts a node on a data directory, and sets KVADMIN_ENDPOINTS to its address.
start() {
    "$programs/kvnode" --data-dir "$1" --listen 127.0.0.1:0 --http 127.0.0.1:0 >"$1.out" 2>"$1.log" &
    started+=($!)
    until grep -q '^ready ' "$1.out"; do
        kill -0 "${started[-1]}" || { cat "$1.log"; exit 1; }
        sleep 0.1
    done
    KVADMIN_ENDPOINTS=$(sed -n 's/.* listen=\([^ ]*\).*/\1/p' "$1.out")
    export KVADMIN_ENDPOINTS
}
kvadmin() { "$programs/kvadmin" "$@"; }

head -c 40000000 /dev/urandom >"$dir/value"
start "$dir/data"
kvadmin put --file "$dir/value" large
kvadmin put small first
kvadmin backup create "$url" --init --plain
kvadmin put small second
kvadmin backup create "$url"
kvadmin backup list "$url"
kvadmin backup verify "$url"
kvadmin backup prune "$url" --keep 1
kvadmin backup verify "$url"
kvadmin restore "$url" --data-dir "$dir/restored"
kvadmin check --data-dir "$dir/restored"
start "$dir/restored"
[ "$(kvadmin get small)" = second ]
kvadmin get large --out "$dir/copy"
cmp "$dir/value" "$dir/copy"

# A flipped bit is found. The server stores each object as a file.
object=$(find "$dir/s3/bucket/some/path/files" -type f -size +1000k -print -quit)
printf 'X' | dd of="$object" bs=1 seek=5000 conv=notrunc status=none
code=0
kvadmin backup verify "$url" || code=$?
[ "$code" = 6 ]
echo "all steps passed"
