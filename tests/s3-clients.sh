#!/usr/bin/env bash
# Real S3 clients with a follower of three nodes on this machine: first without TLS and tokens, then with both.
#
#     tests/s3-clients.sh [plain] [secure]
#
# Needs aws, rclone, restic, s3cmd, sccache (Debian's lacks S3), cc, curl, jq, and python3 with boto3 and pyarrow.
#
#   S3_PROGRAMS     directory with kvnode and kvadmin; default: cargo build --release -p kvnode -p kvadmin
#   S3_LARGE_BYTES  size of the large file; default 20 MiB. TMPDIR needs up to 30 times as much space
#   S3_CLIENTS      clients to run, such as "aws boto3"; default: all
#   S3_PORT         first of four ports; default 9420
set -euo pipefail
cd "$(dirname "$0")/.."

programs=$(realpath -m "${S3_PROGRAMS:-${CARGO_TARGET_DIR:-target}/release}")
python_clients=$PWD/tests/s3-clients.py
large_bytes=${S3_LARGE_BYTES:-$((20 << 20))}
read -ra clients <<<"${S3_CLIENTS:-aws boto3 rclone restic s3cmd pyarrow sccache}"
port=${S3_PORT:-9420}
[ $# -gt 0 ] || set -- plain secure

fail() { echo "FAILED: $*" >&2; exit 1; }
need() { command -v "$1" >/dev/null || fail "$1 is missing"; }
for program in "$programs/kvnode" "$programs/kvadmin" curl jq; do need "$program"; done
for client in "${clients[@]}"; do
    case $client in
    aws | rclone | restic | s3cmd) need "$client" ;;
    sccache)
        need sccache
        need cc
        [[ $(sccache --help) =~ S3:\ +true ]] || fail "this sccache was built without S3"
        ;;
    boto3 | pyarrow) python3 -c "import $client" 2>/dev/null || fail "$client is missing in python3" ;;
    *) fail "S3_CLIENTS names the unknown client $client" ;;
    esac
done

dir=$(mktemp -d)
started=()
stop_all() {
    for process in "${started[@]}"; do kill "$process" 2>/dev/null || true; done
    for process in "${started[@]}"; do wait "$process" || true; done
    started=()
}
end() {
    local code=$?
    [ "$code" = 0 ] || { echo "FAILED: ${step:-start}"; tail -n 10 "$dir"/run/*.log || true; } >&2
    stop_all
    rm -rf "$dir"
}
trap end EXIT
cd "$dir"

# No client sees the settings of the caller, and keys are always set, so that no other source of credentials is asked.
unset "${!AWS_@}" "${!RCLONE_@}" "${!RESTIC_@}" "${!SCCACHE_@}" "${!KVADMIN_@}" "${!KVNODE_@}"
unset CARGO_INCREMENTAL http_proxy https_proxy all_proxy HTTP_PROXY HTTPS_PROXY ALL_PROXY
export AWS_EC2_METADATA_DISABLED=true AWS_DEFAULT_REGION=us-east-1 AWS_REGION=us-east-1
export AWS_CONFIG_FILE=$dir/run/aws.conf AWS_SHARED_CREDENTIALS_FILE=/dev/null
# A retry would hide a fault. restic and s3cmd retry nevertheless.
export AWS_MAX_ATTEMPTS=1

kvadmin() { "$programs/kvadmin" "$@"; }
address() { echo "127.0.0.1:$((port + $1 - 1))"; }
# has KEY FILE: the native client reads the bytes of FILE.
has() { kvadmin get "$1" | cmp - "$2" || fail "the key $1 differs from $2"; }
# has_tree PREFIX: the keys with PREFIX are the files of `tree`.
has_tree() {
    rm -rf run/exported
    kvadmin export --prefix "$1" run/exported >/dev/null
    diff -r tree run/exported
}
count_keys() { kvadmin -o json ls "$1" --keys-only | jq length; }
has_no() { [ "$(count_keys "$1")" = 0 ] || fail "keys with the prefix $1 remain"; }
# is_copy PATH ORIGINAL: compares files or directories, and deletes the copy.
is_copy() { diff -r "$1" "$2"; rm -rf "$1"; }

# Runs a command until it succeeds, for at most 60 s.
wait_for() {
    for _ in {1..300}; do
        "$@" >run/waited 2>&1 && return
        sleep 0.2
    done
    cat run/waited
    fail "timeout: $*"
}

# start_cluster plain|secure: sets the endpoint, which is a follower, and the credentials.
start_cluster() {
    local node flags scheme=http members
    members="1=$(address 1),2=$(address 2),3=$(address 3)"
    KVADMIN_ENDPOINTS=$(address 1),$(address 2),$(address 3)
    export KVADMIN_ENDPOINTS AWS_ACCESS_KEY_ID=anonymous AWS_SECRET_ACCESS_KEY=anonymous
    unset KVADMIN_TLS_CA KVADMIN_TLS_CERT KVADMIN_TLS_KEY KVADMIN_TOKEN_FILE AWS_CA_BUNDLE
    ca=
    touch run/node.toml
    if [ "$1" = secure ]; then
        kvadmin certs create run/certs --node 1=127.0.0.1 --node 2=127.0.0.1 --node 3=127.0.0.1 >/dev/null
        scheme=https ca=$dir/run/certs/ca.crt
        export KVADMIN_TLS_CA=$ca KVADMIN_TLS_CERT=run/certs/node1.crt KVADMIN_TLS_KEY=run/certs/node1.key
        echo "require_tokens = true" >run/node.toml
    fi
    for node in 1 2 3; do
        flags=()
        [ -z "$ca" ] || flags=(--tls-ca "$ca" --tls-cert "run/certs/node$node.crt" --tls-key "run/certs/node$node.key")
        "$programs/kvnode" --config run/node.toml --data-dir "run/node$node" --node-id "$node" --http 127.0.0.1:0 \
            --listen "$(address "$node")" --initial-cluster "$members" "${flags[@]}" >"run/node$node.log" 2>&1 &
        started+=($!)
    done
    wait_for kvadmin cluster health
    if [ "$1" = secure ]; then
        kvadmin user add root --role admin --out run/root.token >/dev/null
        unset KVADMIN_TLS_CERT KVADMIN_TLS_KEY
        export KVADMIN_TOKEN_FILE=run/root.token
        wait_for kvadmin user add shop --s3 --role write --prefix shop/ --out run/shop.token
        export AWS_ACCESS_KEY_ID=shop AWS_CA_BUNDLE=$ca
        AWS_SECRET_ACCESS_KEY=$(cat run/shop.token)
    fi
    host=$(address $(($(kvadmin -o json cluster status | jq .leader_id) % 3 + 1)))
    export AWS_ENDPOINT_URL=$scheme://$host
    # The marker of the bucket, so that each client can run alone.
    kvadmin bucket create shop >/dev/null
}

s3() { aws --endpoint-url "$AWS_ENDPOINT_URL" s3 "$@"; }
fetch() { curl --disable --silent --show-error --fail ${ca:+--cacert "$ca"} "$@"; }

try_aws() {
    kvadmin delete shop/ >/dev/null
    s3 mb s3://shop >/dev/null
    s3 cp --only-show-errors large s3://shop/aws/large
    has shop/aws/large large
    s3 mv --only-show-errors s3://shop/aws/large s3://shop/aws/moved
    has_no shop/aws/large
    s3 cp --only-show-errors s3://shop/aws/moved run/copy
    is_copy run/copy large

    # Catches: a put that hangs, because the empty put before it on its connection got no "100 Continue".
    printf '[default]\ns3 =\n  max_concurrent_requests = 1\n' >run/serial.conf
    AWS_CONFIG_FILE=run/serial.conf s3 cp --only-show-errors --recursive tree s3://shop/aws/serial
    has_tree shop/aws/serial/

    kvadmin put shop/aws/tree/stale x >/dev/null
    s3 sync --only-show-errors --delete tree s3://shop/aws/tree
    has_tree shop/aws/tree/
    s3 sync --dryrun tree s3://shop/aws/tree >run/again
    [ ! -s run/again ] || fail "a second sync would write again: $(cat run/again)"
    s3 sync --only-show-errors s3://shop/aws/tree run/copy
    is_copy run/copy tree

    fetch "$(s3 presign "s3://shop/aws/tree/$odd_name")" | cmp - "tree/$odd_name"
    if [ -n "$ca" ]; then
        ! AWS_ACCESS_KEY_ID=anonymous AWS_SECRET_ACCESS_KEY=anonymous s3 ls s3://shop 2>run/refused ||
            fail "anonymous may list"
        grep -q AccessDenied run/refused
    fi
    s3 rm --only-show-errors --recursive s3://shop/aws/
    has_no shop/aws/
}

try_boto3() {
    kvadmin put --file tree/medium shop/boto3/native >/dev/null
    python3 "$python_clients" boto3
    has shop/boto3/large large
    has shop/boto3/copy tree/medium
    has shop/boto3/stock <(printf 4)
    has shop/boto3/presigned-s3 tree/medium
    has shop/boto3/presigned-s3v4 tree/medium
}

try_rclone() {
    export RCLONE_CONFIG_KV_TYPE=s3 RCLONE_CONFIG_KV_PROVIDER=Other RCLONE_CONFIG_KV_ENV_AUTH=true
    export RCLONE_CONFIG_KV_ENDPOINT=$AWS_ENDPOINT_URL
    # rclone 1.60 does not start if AWS_CA_BUNDLE is set.
    local rclone=(env -u AWS_CA_BUNDLE rclone --config "" --quiet --retries 1 --low-level-retries 1)
    [ -z "$ca" ] || rclone+=(--ca-cert "$ca")
    kvadmin put shop/rclone/tree/stale x >/dev/null
    "${rclone[@]}" sync tree kv:shop/rclone/tree
    has_tree shop/rclone/tree/
    "${rclone[@]}" check tree kv:shop/rclone/tree
    "${rclone[@]}" sync kv:shop/rclone/tree run/copy
    [ "$(stat -c %Y run/copy/medium)" = "$(stat -c %Y tree/medium)" ] || fail "the time of a file is lost"
    is_copy run/copy tree
    "${rclone[@]}" copyto --s3-upload-cutoff 5M large kv:shop/rclone/large
    has shop/rclone/large large
}

try_restic() {
    export RESTIC_REPOSITORY=s3:$AWS_ENDPOINT_URL/shop/restic RESTIC_PASSWORD=secret
    local restic=(restic --quiet --cache-dir run/restic ${ca:+--cacert "$ca"}) packs
    "${restic[@]}" init >/dev/null
    "${restic[@]}" backup tree large
    "${restic[@]}" restore latest --target run/copy
    is_copy run/copy/large large
    is_copy run/copy/tree tree
    "${restic[@]}" backup tree
    packs=$(kvadmin ls shop/restic/data/)
    "${restic[@]}" forget --group-by "" --keep-last 1 >/dev/null
    "${restic[@]}" prune --max-unused 0
    [ "$(kvadmin ls shop/restic/data/)" != "$packs" ] || fail "prune has deleted nothing"
    "${restic[@]}" check --read-data
    "${restic[@]}" restore latest --target run/copy
    is_copy run/copy/tree tree
}

try_s3cmd() {
    local s3cmd=(s3cmd --config /dev/null --quiet --stop-on-error --host "$host" --host-bucket "$host")
    if [ -n "$ca" ]; then s3cmd+=(--ssl --ca-certs "$ca"); else s3cmd+=(--no-ssl); fi
    "${s3cmd[@]}" put large s3://shop/s3cmd/large
    has shop/s3cmd/large large
    "${s3cmd[@]}" get s3://shop/s3cmd/large run/large
    is_copy run/large large
    "${s3cmd[@]}" sync tree/ s3://shop/s3cmd/tree/
    has_tree shop/s3cmd/tree/
    "${s3cmd[@]}" mv s3://shop/s3cmd/tree/medium s3://shop/s3cmd/moved
    has shop/s3cmd/moved tree/medium
    "${s3cmd[@]}" del --recursive s3://shop/s3cmd/
    has_no shop/s3cmd/
}

try_pyarrow() {
    python3 "$python_clients" pyarrow
    has shop/pyarrow/year=2021/part-0.parquet run/pyarrow/year=2021/part-0.parquet
}

try_sccache() {
    export SCCACHE_BUCKET=shop SCCACHE_S3_KEY_PREFIX=sccache SCCACHE_REGION=us-east-1 SCCACHE_ENDPOINT=$AWS_ENDPOINT_URL
    export SCCACHE_SERVER_PORT=$((port + 3)) SCCACHE_CONF=/dev/null SCCACHE_DIR=$dir/run/sccache
    env ${ca:+SSL_CERT_FILE="$ca"} SCCACHE_START_SERVER=1 SCCACHE_NO_DAEMON=1 sccache >run/sccache.log 2>&1 &
    started+=($!)
    # Not with sccache itself, which would start another server.
    wait_for bash -c ": <>/dev/tcp/127.0.0.1/$SCCACHE_SERVER_PORT"
    echo 'int answer(void) { return 42; }' >run/answer.c
    sccache cc -c run/answer.c -o run/answer.o
    mv run/answer.o run/first.o
    wait_for sccache_reports '.cache_writes == 1'
    [ "$(count_keys shop/sccache/)" -gt 0 ] || fail "sccache has stored nothing"
    sccache cc -c run/answer.c -o run/answer.o
    wait_for sccache_reports '.cache_hits.counts["C/C++"] == 1'
    cmp run/first.o run/answer.o
}
sccache_reports() { sccache --show-stats --stats-format json | jq -e ".stats | $1"; }

odd_name='a b+c&d=é%41.txt'
mkdir -p tree/deep/er
head -c "$large_bytes" /dev/urandom >large
head -c 300000 /dev/urandom >tree/medium
touch -d 2020-02-02 tree/medium tree/empty
echo odd >"tree/$odd_name"
for number in {1..10}; do echo "$number" >"tree/deep/er/$number"; done

for mode in "$@"; do
    [[ $mode =~ ^(plain|secure)$ ]] || fail "the mode must be plain or secure, not $mode"
    step="$mode: start"
    mkdir run
    start_cluster "$mode"
    for client in "${clients[@]}"; do
        step="$mode: $client"
        "try_$client"
        kvadmin -o json uploads | jq -e '. == []' >/dev/null || fail "an upload is unfinished"
        kvadmin delete --prefix "shop/$client/" --yes >/dev/null
        echo "$step passed after $SECONDS s"
    done
    stop_all
    rm -rf run
done
echo "all steps passed"
