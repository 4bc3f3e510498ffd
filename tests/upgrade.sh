#!/usr/bin/env bash
# Rolling upgrade of three nodes under load, and the way back:
#
#     tests/upgrade.sh OLD_PROGRAMS NEW_PROGRAMS
#
# Each argument is a directory with `kvnode` and `kvadmin`. Needs jq and curl. UPGRADE_PORT is the first of three ports.
#
# Nodes 1 and 2 get the new programs, then the old ones again. Then all three nodes get the new programs. While a
# node is replaced, clients of both versions write. No call may fail, and no acknowledged write may be missing.
# After each replacement, every node leads once, and the cluster elects a leader after one was killed. While the versions
# differ, a leader of each hands over to the other. A node of each loses its disk, later misses purged entries, and both
# times gets the data from a leader of the other. At the end, one more node loses its disk.
#
# A new leader stores a value in short chunks, and a node of each version serves it from its files. If the old programs
# repair damage, a bit of this value flips on both nodes, and each must repair it.
#
# If the old programs keep versions, the clients also overwrite an object in such a bucket, and change the metadata of a
# long one. Its versions share their parts.
#
# If the old programs lack feeds, `feed add` must fail while a node runs them. After the upgrade, a feed gets each put, although
# a node loses its disk, and the old `kvadmin` can still watch.
set -euo pipefail

old=$(realpath "$1")
new=$(realpath "$2")
port=${UPGRADE_PORT:-7510}
dir=$(mktemp -d)
declare -A process programs
writers=()
chunked_bytes=$((3 * 1024 * 1024 + 1234))
end() {
    code=$?
    touch "$dir/stop"
    for started in "${writers[@]}" "${process[@]}"; do
        if kill "$started" 2>/dev/null; then wait "$started" || true; fi
    done
    [ "$code" = 0 ] || tail -n 20 "$dir"/*.log
    rm -rf "$dir"
}
trap end EXIT
fail() { echo "FAILED: $*" >&2; exit 1; }

address() { echo "127.0.0.1:$((port + $1 - 1))"; }
members="1=$(address 1),2=$(address 2),3=$(address 3)"
KVADMIN_ENDPOINTS=$(address 1),$(address 2),$(address 3)
export KVADMIN_ENDPOINTS

# Runs a command until it succeeds, for at most 60 s.
wait_for() {
    for _ in {1..300}; do
        "$@" >"$dir/waited" 2>&1 && return
        sleep 0.2
    done
    cat "$dir/waited"
    fail "timeout: $*"
}

# start NODE PROGRAMS. The log is short, so that an emptied node needs a snapshot or a transfer.
start() {
    KVNODE_RAFT_RETAINED_LOG_BYTES=64KiB KVNODE_ENGINE_LOG_FLUSH_BYTES=1MiB \
        "$2/kvnode" --data-dir "$dir/node$1" --node-id "$1" --listen "$(address "$1")" --http 127.0.0.1:0 \
        --initial-cluster "$members" --insecure-plaintext >"$dir/$1.out" 2>>"$dir/$1.log" &
    process[$1]=$!
    programs[$1]=$2
}

leader() { "$new/kvadmin" -o json cluster status | jq .leader_id; }
is_leader() { [ "$(leader)" = "$1" ]; }
is_healthy() { "$new/kvadmin" cluster health && "$old/kvadmin" cluster health; }

# Makes NODE the leader.
transfer() {
    is_leader "$1" || wait_for "$new/kvadmin" cluster transfer-leader "$1"
    wait_for is_leader "$1"
}

# status NODE FIELD: prints a field of the status of NODE.
status() { "$new/kvadmin" -o json cluster status | jq -e ".nodes[] | select(.id == $1) | .$2"; }
is_at_least() { [ "$(status "$1" "$2")" -ge "$3" ]; }

# hand_over LEADER SUCCESSOR: the first attempt must succeed, with its first election.
hand_over() {
    transfer "$1"
    local term
    term=$(status "$1" term)
    "$new/kvadmin" cluster transfer-leader "$2" >/dev/null || fail "node $1 has not handed over to node $2"
    [ "$(status "$2" term)" = $((term + 1)) ] || fail "node $2 needed several elections to take over from node $1"
}

stop() {
    kill "${process[$1]}"
    local code=0
    wait "${process[$1]}" || code=$?
    [ "$code" = 0 ] || fail "node $1 exited with $code after SIGTERM"
}

# Replaces the programs of NODE, as docs/upgrade.md describes it.
replace() {
    if is_leader "$1"; then transfer $(($1 % 3 + 1)); fi
    stop "$1"
    start "$1" "$2"
    wait_for is_healthy
}

# Puts NAME/0, NAME/1, ... with a number as the value, until the file `stop` exists. Continues where the last call
# of this function ended. The file `NAME` has the number of acknowledged puts.
put_numbers() {
    local count
    count=$(cat "$dir/$1" 2>/dev/null || echo 0)
    until [ -e "$dir/stop" ]; do
        "$2/kvadmin" put "$1/$count" "$count" >/dev/null || { echo "put $1/$count failed"; return 1; }
        count=$((count + 1))
        echo "$count" >"$dir/$1"
    done
}

# s3 ADDRESS PATH CURL_ARGUMENT...: a node without tokens accepts the key `anonymous`.
s3() {
    curl --silent --show-error --fail --max-time 60 --noproxy '*' --aws-sigv4 aws:amz:us-east-1:s3 --user anonymous:anonymous \
        --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "${@:3}" "http://$1/$2"
}

# put_version NAME CURL_ARGUMENT...: makes a version of kept/NAME with the next number as its metadata. The file
# `NAME.ids` gets a line with the id of each acknowledged version.
put_version() {
    local id
    id=$(s3 "${KVADMIN_ENDPOINTS%%,*}" "kept/$1" --request PUT --header "x-amz-meta-number: $(wc -l <"$dir/$1.ids")" \
        --output /dev/null --write-out '%header{x-amz-version-id}' "${@:2}") || return
    [ -n "$id" ] || { echo "kept/$1 got no version id"; return 1; }
    echo "$id" >>"$dir/$1.ids"
}

# Changes the metadata of the long object once, and overwrites the short one until the file `stop` exists.
put_versions() {
    put_version long --header 'x-amz-copy-source: /kept/long' --header 'x-amz-metadata-directive: REPLACE' || return
    until [ -e "$dir/stop" ]; do
        put_version short --data-binary "@$dir/short" || return
        sleep 0.5
    done
}

# check_versions NODE NAME: each acknowledged version of kept/NAME has its metadata and its content.
check_versions() {
    local id found number=0
    while read -r id; do
        found=$(s3 "$(address "$1")" "kept/$2?versionId=$id" --output "$dir/read" --write-out '%header{x-amz-meta-number}') ||
            fail "node $1 lacks version $id of kept/$2"
        [ "$found" = "$number" ] || fail "version $id of kept/$2 has the number $found on node $1, and not $number"
        cmp "$dir/read" "$dir/$2" || fail "version $id of kept/$2 has another content on node $1"
        number=$((number + 1))
    done <"$dir/$2.ids"
}

# Overwrites random keys until the file `stop` exists.
bench() {
    until [ -e "$dir/stop" ]; do
        "$1/kvadmin" -o json bench --workload overwrite --keys 500 --clients 4 --seconds 2 >"$dir/bench" || return 1
        jq -e '.errors == 0' "$dir/bench" >/dev/null || { cat "$dir/bench"; return 1; }
    done
}

# True if the file `new` has another number than this one.
have_written() { [ "$(cat "$dir/new")" != "$1" ]; }

# lose_disk NODE LEADER: empties the data directory of NODE, and lets it get the data from LEADER.
lose_disk() {
    transfer "$2"
    kill -KILL "${process[$1]}"
    wait "${process[$1]}" 2>/dev/null || true
    rm -r "$dir/node$1"
    wait_for "$new/kvadmin" cluster replace-node "$1" "$1" "$(address "$1")"
    start "$1" "${programs[$1]}"
    wait_for is_healthy
    "$new/kvadmin" manifest history --data-dir "$dir/node$1" >"$dir/manifest"
    grep -q install "$dir/manifest" || fail "node $1 got the log, and no snapshot"
}

# stay_away NODE LEADER: stops NODE until LEADER has purged entries that it lacks, and lets it catch up.
stay_away() {
    transfer "$2"
    stop "$1"
    local lacking
    lacking=$(($(status "$2" last_log) + 1))
    wait_for is_at_least "$2" first_log $((lacking + 1))
    start "$1" "${programs[$1]}"
    wait_for is_at_least "$1" applied "$lacking"
    wait_for is_healthy
}

# admin NODE ARGUMENT...: runs the `kvadmin` of the version of NODE, with only this node as its endpoint.
admin() { "${programs[$1]}/kvadmin" --endpoints "$(address "$1")" "${@:2}"; }

# Stores the key `chunked` through the leader NODE. The value does not compress, and ends within a chunk.
put_chunked() {
    transfer "$1"
    head -c "$chunked_bytes" /dev/urandom >"$dir/chunked"
    admin "$1" put chunked --file "$dir/chunked" >/dev/null
}

# check_chunked NODE: reads the value whole, and in ranges at the borders of chunks of 16 KiB and of 256 KiB.
check_chunked() {
    admin "$1" get chunked --out "$dir/read" >/dev/null || fail "node $1 does not return the value in chunks"
    cmp "$dir/read" "$dir/chunked" || fail "the value in chunks has another content on node $1"
    local range offset length
    for range in 0:1 16383:2 16384:16384 100000:65536 262143:2 1000000:1100000 $((chunked_bytes - 5000)):5000; do
        IFS=: read -r offset length <<<"$range"
        admin "$1" get chunked --offset "$offset" --length "$length" --out "$dir/read" >/dev/null ||
            fail "node $1 does not return $length bytes at offset $offset"
        dd if="$dir/chunked" iflag=skip_bytes,count_bytes skip="$offset" count="$length" status=none | cmp "$dir/read" - ||
            fail "node $1 returns other bytes at offset $offset"
    done
}

# Restarts NODE so that it reads the value from its segment, and writes its location to the file `location`.
# GC is off until the next start, because it could move the value.
restart_uncached() {
    stop "$1"
    "$new/kvadmin" -o json find chunked "$dir/node$1" >"$dir/location"
    KVNODE_ENGINE_TAIL_CACHE_BYTES=0 KVNODE_ENGINE_GC=false start "$1" "${programs[$1]}"
    wait_for is_healthy
}

# serve_chunked NODE LEADER: the follower NODE has the value in short chunks, and serves it.
serve_chunked() {
    transfer "$2"
    wait_for is_at_least "$1" applied "$(status "$2" applied)"
    admin "$1" flush >/dev/null
    restart_uncached "$1"
    # The table of chunks has 8 bytes for each one.
    jq -e '.stored_bytes - .value_bytes > .value_bytes / 16384 * 8' "$dir/location" >/dev/null ||
        fail "node $1 does not store the value in short chunks: $(cat "$dir/location")"
    check_chunked "$1"
}

# flip_bit FILE OFFSET
flip_bit() {
    local byte
    byte=$(od --address-radix=n --format=u1 --skip-bytes="$2" --read-bytes=1 "$1")
    printf '%b' "\\x$(printf %02x $((byte ^ 1)))" | dd of="$1" bs=1 seek="$2" conv=notrunc status=none
}

# True if NODE has replaced a damaged value by a copy since its start.
has_repaired_value() {
    local http
    http=$(sed -n 's/^ready .* http=\([^ ]*\).*/\1/p' "$dir/$1.out")
    curl --silent --show-error --fail --max-time 60 --noproxy '*' "http://$http/metrics" |
        grep '^kvnode_repairs_total{of="value"} [1-9]'
}

# heal_chunked NODE: flips a bit of the value on NODE. A read must find the damage, and return the right bytes.
# The node runs meanwhile, because damage in its last segment would keep it from starting.
heal_chunked() {
    restart_uncached "$1"
    flip_bit "$dir/node$1/$(jq -r .file "$dir/location")" $(($(jq .offset "$dir/location") + chunked_bytes / 2))
    check_chunked "$1"
    wait_for has_repaired_value "$1"
    admin "$1" scrub run >/dev/null || fail "node $1 has not repaired its segment"
    admin "$1" verify >/dev/null || fail "damage remains on node $1"
    check_chunked "$1"
}

# check_no_feed LEADER: a cluster with an old node accepts no feed, and says why.
check_no_feed() {
    transfer "$1"
    if "$new/kvadmin" feed add early --prefix new/ 2>"$dir/refusal"; then fail "leader $1 has added a feed beside an old node"; fi
    grep -qiE 'upgrade|older version' "$dir/refusal" || fail "leader $1 refuses a feed without the reason: $(cat "$dir/refusal")"
}

# check_feed FIRST REVISION: the feed has each put of new/FIRST and later keys, and so has the old watch after REVISION.
check_feed() {
    seq "$1" $(($(cat "$dir/new") - 1)) >"$dir/expected"
    touch "$dir/fed"
    "$new/kvadmin" feed run numbers --keys -- sh -c 'cat >>"$0"' "$dir/fed" 2>>"$dir/load.log" &
    writers=($!)
    wait_for has_fed_all
    kill "${writers[0]}"
    wait "${writers[0]}" || true
    writers=()
    if "$old/kvadmin" watch --help >/dev/null 2>&1; then
        timeout 60 "$old/kvadmin" watch new/ --after "$2" --limit "$(wc -l <"$dir/expected")" | cut -f 3 | cut -d / -f 2 |
            cmp - "$dir/expected" || fail "the old kvadmin has not watched each put"
    fi
    echo "a feed has all $(wc -l <"$dir/expected") puts: done after $SECONDS s"
}
has_fed_all() { sort -nu "$dir/fed" | cmp - "$dir/expected"; }

# under_load COMMAND NODE ...: runs the command while clients of both versions write. The clients name this node last:
# nodes of commit 9768bfed drop requests that arrive while they stop, and a client begins with the first address.
under_load() {
    local command=$1
    shift
    rm -f "$dir/stop"
    local KVADMIN_ENDPOINTS
    KVADMIN_ENDPOINTS=$(address $(($1 % 3 + 1))),$(address $((($1 + 1) % 3 + 1))),$(address "$1")
    put_numbers old "$old" 2>>"$dir/load.log" >&2 & writers=($!)
    put_numbers new "$new" 2>>"$dir/load.log" >&2 & writers+=($!)
    bench "$old" 2>>"$dir/load.log" >&2 & writers+=($!)
    if $has_versions; then put_versions 2>>"$dir/load.log" >&2 & writers+=($!); fi
    local count
    count=$(cat "$dir/new" 2>/dev/null || echo 0)
    wait_for have_written "$count"
    "$command" "$@"
    touch "$dir/stop"
    for writer in "${writers[@]}"; do wait "$writer" || fail "a call failed during: $command $*"; done
    writers=()
}

# Lets each node lead once, and checks that all nodes answer. Then kills the leader.
check_members() {
    local node
    for node in 1 2 3; do
        transfer "$node"
        "$old/kvadmin" put "leader/$node" "$1" >/dev/null
        for reader in 1 2 3; do
            [ "$("$new/kvadmin" --endpoints "$(address $reader)" get "leader/$node")" = "$1" ] ||
                fail "node $reader does not return what was written through leader $node"
        done
    done
    local killed
    killed=$(leader)
    kill -KILL "${process[$killed]}"
    wait "${process[$killed]}" 2>/dev/null || true
    "$new/kvadmin" put leader/killed "$1" >/dev/null
    start "$killed" "${programs[$killed]}"
    wait_for is_healthy
    echo "$1: done after $SECONDS s"
}

for node in 1 2 3; do start "$node" "$old"; done
wait_for is_healthy
can_heal=false
if "$old/kvadmin" scrub --help >/dev/null 2>&1; then can_heal=true; fi
adds_feeds=true
if "$old/kvadmin" feed --help >/dev/null 2>&1; then adds_feeds=false; fi
has_versions=false
if [[ $("$old/kvadmin" bucket set --help 2>&1) == *--keep-versions* ]]; then
    has_versions=true
    wait_for s3 "$(address 1)" kept --request PUT
    wait_for "$old/kvadmin" bucket set kept --keep-versions 30d
    head -c 2KiB /dev/urandom >"$dir/short"
    head -c 5MiB /dev/urandom >"$dir/long"
    touch "$dir/short.ids" "$dir/long.ids"
    put_version long --data-binary "@$dir/long" || fail "kept/long was not stored"
fi
for step in "1 $new" "2 $new" "2 $old" "1 $old" "3 $new" "1 $new" "2 $new"; do
    read -r node to <<<"$step"
    under_load replace "$node" "$to"
    check_members "node $node with $to"
    if [ "$node" = 3 ]; then
        if $adds_feeds; then
            check_no_feed 1
            check_no_feed 3
        fi
        put_chunked 3
        serve_chunked 1 3
        if $can_heal; then heal_chunked 1; fi
        serve_chunked 3 1
        if $can_heal; then heal_chunked 3; fi
        echo "short chunks on both versions: done after $SECONDS s"
        under_load hand_over 1 3
        under_load hand_over 3 2
        under_load lose_disk 3 1
        under_load lose_disk 2 3
        under_load stay_away 3 2
        under_load stay_away 1 3
        check_members "hand-overs and transfers between the versions"
    fi
done
wait_for "$new/kvadmin" feed add numbers --prefix new/
first_fed=$(cat "$dir/new")
revision=$("$new/kvadmin" -o json put before-feed yes | jq -r .revision)
under_load lose_disk 1 2
check_feed "$first_fed" "$revision"

# Each acknowledged write is there, on each node.
for node in 1 2 3; do
    for name in old new; do
        count=$(cat "$dir/$name")
        rm -rf "$dir/exported"
        "$new/kvadmin" --endpoints "$(address $node)" export --prefix "$name/" "$dir/exported" >/dev/null
        for ((number = 0; number < count; number++)); do
            [ "$(cat "$dir/exported/$number")" = "$number" ] || fail "node $node lacks $name/$number"
        done
    done
    check_chunked "$node"
    if $has_versions; then
        check_versions "$node" short
        check_versions "$node" long
    fi
done

# All nodes have the same data.
have_applied_all() {
    "$new/kvadmin" -o json cluster status | jq -e '[.nodes[].applied] | unique | length == 1'
}
wait_for have_applied_all
kill "${process[@]}"
wait "${process[@]}"
process=()
for node in 1 2 3; do
    "$new/kvadmin" -o json check --data-dir "$dir/node$node" | jq -r .content_hash
done | sort | uniq -c | tee "$dir/hashes"
grep -q '^ *3 ' "$dir/hashes" || fail "the data of the nodes differ"
if $has_versions; then echo "$(cat "$dir"/*.ids | wc -l) versions were acknowledged, and none is missing"; fi
echo "$(($(cat "$dir/old") + $(cat "$dir/new"))) puts were acknowledged, and none is missing"
