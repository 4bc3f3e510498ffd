#!/usr/bin/env bash
# Cold values with an S3 server on this machine: a node stores ten times its disk, and a cluster meets faults of the
# store. Prints measurements. Needs root for mounts, two cores, python3, `minio`, and the programs:
#   cargo build --release -p kvnode -p kvadmin
#
# usage: tests/s3-cold.sh [measure] [fill] [join] [faults] [bulk]      (default: all)
#   KV_PROGRAMS  folder with kvnode and kvadmin (target/release)    MINIO     the server (minio)
#   DISK_MIB     disk of the node (2048)                            DATA_MIB  data that it stores (20480)
#   VALUE_KIB    length of the values of `fill` (1024)              TMPDIR    a disk with 5 x DISK_MIB + DATA_MIB
#   BULK_MIB     cold values of `bulk` (4096); TMPDIR needs 2.5 times as much
#   BULK_MIB_PER_SECOND_MIN   rate at which the member of `bulk` must join (40)
set -euo pipefail
cd "$(dirname "$0")/.."

export KV_PROGRAMS=${KV_PROGRAMS:-${CARGO_TARGET_DIR:-target}/release}
export DISK_MIB=${DISK_MIB:-2048} DATA_MIB=${DATA_MIB:-20480} VALUE_KIB=${VALUE_KIB:-1024}
export BULK_MIB=${BULK_MIB:-4096} BULK_MIB_PER_SECOND_MIN=${BULK_MIB_PER_SECOND_MIN:-40}
port=${S3_PORT:-9420}
dir=$(mktemp -d)
mkdir "$dir/disk" "$dir/s3"
server=
remove_store() {
    if [ -n "$server" ]; then kill "$server" && wait "$server" || true; fi
    server=
    if mountpoint -q "$dir/s3"; then umount --lazy "$dir/s3"; else find "$dir/s3" -mindepth 1 -delete; fi
}
end() {
    remove_store
    if mountpoint -q "$dir/disk"; then umount --lazy "$dir/disk"; fi
    rm -rf "$dir"
}
trap end EXIT

[ $# -gt 0 ] || set -- measure fill join faults bulk
if [[ " $* " =~ " fill "|" join " ]]; then
    truncate --size="${DISK_MIB}M" "$dir/image"
    mkfs.ext4 -q -F -m 0 "$dir/image"
    mount -o loop "$dir/image" "$dir/disk"
fi

# Keys are always set, so that no other source of credentials is asked.
export AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=testtest AWS_REGION=us-east-1
export AWS_ENDPOINT=http://127.0.0.1:$port AWS_ALLOW_HTTP=true NO_PROXY=127.0.0.1
export MINIO_BROWSER=off MINIO_UPDATE=off

for step; do
    for_store=() for_node=()
    # A real store has processors and disks of its own. So this one gets a core and memory while latencies are measured.
    if [ "$step" = measure ]; then
        mount -t tmpfs tmpfs "$dir/s3"
        for_store=(taskset -c 0) for_node=(taskset -c "1-$(($(nproc) - 1))")
    fi
    mkdir "$dir/s3/bucket"
    MINIO_ROOT_USER=test MINIO_ROOT_PASSWORD=testtest \
        "${for_store[@]}" "${MINIO:-minio}" server --quiet --certs-dir "$dir/certs" --address "127.0.0.1:$port" "$dir/s3" \
        >"$dir/s3.log" 2>&1 &
    server=$!
    until curl -sf "$AWS_ENDPOINT/minio/health/cluster"; do
        kill -0 "$server" || { cat "$dir/s3.log"; exit 1; }
        sleep 0.1
    done
    STORE_PID=$server "${for_node[@]}" python3 -B tests/s3-cold/steps.py "$dir" "$step"
    remove_store
done
echo "all steps passed"
