#!/usr/bin/env bash
# Rolling upgrade of three nodes under load, and the way back:
#
#     tests/upgrade.sh OLD_PROGRAMS NEW_PROGRAMS
#
# Each argument is a directory with `kvnode` and `kvadmin`. Needs jq. UPGRADE_PORT is the first of three ports.
#
# Nodes 1 and 2 get the new programs, then the old ones again. Then all three nodes get the new programs. While a
# node is replaced, clients of both versions write. No call may fail, and no acknowledged write may be missing.
# After each replacement, every node leads once, and the cluster elects a leader after one was killed. While the versions
# differ, a node of each loses its disk, and gets the data from a leader of the other. At the end, one more does.
set -euo pipefail

old=$(realpath "$1")
new=$(realpath "$2")
port=${UPGRADE_PORT:-7510}
dir=$(mktemp -d)
declare -A process programs
writers=()
end() {
    code=$?
    touch "$dir/stop"
    for started in "${writers[@]}" "${process[@]}"; do kill "$started" 2>/dev/null && wait "$started" || true; done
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

# Replaces the programs of NODE, as docs/upgrade.md describes it.
replace() {
    if is_leader "$1"; then transfer $(($1 % 3 + 1)); fi
    kill "${process[$1]}"
    local code=0
    wait "${process[$1]}" || code=$?
    [ "$code" = 0 ] || fail "node $1 exited with $code after SIGTERM"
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
    local count
    count=$(cat "$dir/new" 2>/dev/null || echo 0)
    wait_for have_written "$count"
    "$command" "$@"
    touch "$dir/stop"
    for writer in "${writers[@]}"; do wait "$writer" || fail "a call failed while node $1 was replaced"; done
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
for step in "1 $new" "2 $new" "2 $old" "1 $old" "3 $new" "1 $new" "2 $new"; do
    read -r node to <<<"$step"
    under_load replace "$node" "$to"
    check_members "node $node with $to"
    if [ "$node" = 3 ]; then
        under_load lose_disk 3 1
        under_load lose_disk 2 3
        check_members "disks replaced between the versions"
    fi
done
under_load lose_disk 1 2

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
echo "$(($(cat "$dir/old") + $(cat "$dir/new"))) puts were acknowledged, and none is missing"
