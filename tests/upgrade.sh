#!/usr/bin/env bash
# Upgrade of three nodes from commit 77e30fb1, under writes:
#
#     tests/upgrade.sh OLD_PROGRAMS NEW_PROGRAMS
#
# Each argument is a directory with `kvnode` and `kvadmin`. Needs jq and curl. UPGRADE_PORT is the first of three ports.
#
# Clients write plain keys, long values and versions of two objects, add to a counter, and consume a feed. Each trial has
# a cluster of its own:
#
# - `stop_all` follows CHANGELOG.md. All nodes stop under these writes, the leader by SIGKILL, and start with the new
#   programs. The old `kvadmin` is then refused. A node loses its disk, and gets a transfer.
# - `mix` replaces one node at a time, as an operator may do by mistake. The side with the majority goes on writing.
#
# After each trial, every node has each acknowledged write, and the feed has had each put. All nodes have the same
# contents, and the old `kvnode` refuses their directories.
set -euo pipefail

old=$(realpath "$1")
new=$(realpath "$2")
port=${UPGRADE_PORT:-7510}
root=$(mktemp -d)
dir=$root
declare -A process
writers=()
consumer=
end() {
    code=$?
    touch "$dir/stop" "$dir/outage"
    for started in ${consumer:+"$consumer"} "${process[@]}"; do kill "$started" 2>/dev/null || true; done
    wait
    [ "$code" = 0 ] || tail -n 20 "$dir"/*.log
    rm -rf "$root"
}
trap end EXIT
fail() { echo "FAILED: $*" >&2; exit 1; }

address() { echo "127.0.0.1:$((port + $1 - 1))"; }
members="1=$(address 1),2=$(address 2),3=$(address 3)"

# use PROGRAMS NODE...: from now on, clients are these programs, and call these nodes.
use() {
    clients=$1
    KVADMIN_ENDPOINTS=$(for node in "${@:2}"; do address "$node"; done | paste -sd ,)
    export KVADMIN_ENDPOINTS
}
admin() { "$clients/kvadmin" "$@"; }

# s3 ADDRESS PATH CURL_ARGUMENT...: a node without tokens accepts the key `anonymous`.
s3() {
    curl --silent --show-error --fail --max-time 60 --noproxy '*' --aws-sigv4 aws:amz:us-east-1:s3 --user anonymous:anonymous \
        --header 'x-amz-content-sha256: UNSIGNED-PAYLOAD' "${@:3}" "http://$1/$2"
}

# Runs a command until it succeeds, for about 120 s.
wait_for() {
    local deadline=$((SECONDS + 120))
    until "$@" >"$dir/waited" 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || fail "timeout: $*: $(cat "$dir/waited")"
        sleep 0.2
    done
}

# Nodes

# run_node NODE COMMAND...: becomes this node. Its log is short, so that an emptied node needs a transfer.
run_node() {
    KVNODE_RAFT_RETAINED_LOG_BYTES=64KiB KVNODE_ENGINE_LOG_FLUSH_BYTES=1MiB \
        exec "${@:2}" --data-dir "$dir/node$1" --node-id "$1" --listen "$(address "$1")" --http 127.0.0.1:0 \
        --initial-cluster "$members" --insecure-plaintext
}

# start PROGRAMS NODE...
start() {
    local node
    for node in "${@:2}"; do
        run_node "$node" "$1/kvnode" >/dev/null 2>>"$dir/$node.log" &
        process[$node]=$!
    done
}

# stop NODE...: stops the nodes at the same time, with SIGTERM.
stop() {
    local node
    for node in "$@"; do kill "${process[$node]}"; done
    for node in "$@"; do
        wait "${process[$node]}" || fail "node $node exited with $? after SIGTERM"
        unset "process[$node]"
    done
}

kill_node() {
    kill -KILL "${process[$1]}"
    wait "${process[$1]}" 2>/dev/null || true
    unset "process[$1]"
}

status_is() { admin -o json cluster status | jq -e "$1"; }

make_leader() {
    status_is ".leader_id == $1" >/dev/null || wait_for admin cluster transfer-leader "$1"
    wait_for status_is ".leader_id == $1"
}

# Writers. Each makes its write with the given number. The file with its name has a line for each acknowledged one.

kinds=(plain long counter version metadata)
count() { wc -l <"$dir/$1"; }

write_plain() { admin put "plain/$1" "$1" >/dev/null; }
write_long() { admin put "long/$1" --file "$root/long" >/dev/null; }
write_counter() { admin add counter 1 >/dev/null; }
write_version() { put_version short "$1" --data-binary "@$root/short"; }
# These versions share their parts.
write_metadata() { put_version long "$1" --header 'x-amz-copy-source: /kept/long' --header 'x-amz-metadata-directive: REPLACE'; }

# put_version NAME NUMBER CURL_ARGUMENT...: makes a version of kept/NAME with the number as its metadata, and prints its id.
put_version() {
    s3 "${KVADMIN_ENDPOINTS%%,*}" "kept/$1" --request PUT --header "x-amz-meta-number: $2" \
        --output /dev/null --write-out '%header{x-amz-version-id}' "${@:3}"
}

# Writes until the file `stop` exists, or a write fails. That may happen only while the file `outage` exists.
keep_writing() {
    local answer
    until [ -e "$dir/stop" ]; do
        if ! answer=$("write_$1" "$(count "$1")"); then
            echo >>"$dir/$1.failed"
            [ -e "$dir/outage" ]
            return
        fi
        echo "$answer" >>"$dir/$1"
        # Limits the data that the checks must read.
        case $1 in long | metadata) sleep 1 ;; esac
    done
}

has_count() { [ "$(count "$1")" -ge "$2" ]; }

# Starts the writers and the consumer of the feed. Returns after each writer has had three more writes acknowledged.
begin_load() {
    local kind
    local -A before
    rm -f "$dir/stop" "$dir/outage"
    for kind in "${kinds[@]}"; do
        before[$kind]=$(count "$kind")
        keep_writing "$kind" 2>>"$dir/load.log" &
        writers+=($!)
    done
    # shellcheck disable=SC2016 # The inner shell expands it.
    "$clients/kvadmin" feed run numbers --keys -- sh -c 'cat >>"$0"' "$dir/fed" 2>>"$dir/load.log" &
    consumer=$!
    for kind in "${kinds[@]}"; do wait_for has_count "$kind" $((before[$kind] + 3)); done
}

end_writers() {
    local writer
    touch "$dir/stop"
    for writer in "${writers[@]}"; do wait "$writer" || fail "a write failed while a majority was running"; done
    writers=()
}

end_consumer() {
    [ -n "$consumer" ] || return 0
    kill "$consumer" 2>/dev/null || true
    wait "$consumer" || true
    consumer=
}

# interrupt_load COMMAND...: runs a command that takes the majority away from the writers.
interrupt_load() {
    touch "$dir/outage"
    "$@"
    end_consumer
    end_writers
}

# Checks

has_fed_all() { ! seq 0 $(($(count plain) - 1)) | grep -vxFf "$dir/fed"; }

# check_versions NODE KIND NAME: each acknowledged version of kept/NAME has its metadata and its content.
check_versions() {
    local id found number=0
    while read -r id; do
        [ -n "$id" ] || fail "a put of kept/$3 got no version id"
        found=$(s3 "$(address "$1")" "kept/$3?versionId=$id" --output "$dir/read" --write-out '%header{x-amz-meta-number}') ||
            fail "node $1 lacks version $id of kept/$3"
        [ "$found" = "$number" ] || fail "version $id of kept/$3 has the number $found on node $1, and not $number"
        cmp "$dir/read" "$root/$3" || fail "version $id of kept/$3 has another content on node $1"
        number=$((number + 1))
    done <"$dir/$2"
}

# check_writes NODE: the node returns each acknowledged write.
check_writes() {
    local number sum
    use "$new" "$1"
    rm -rf "$dir/exported"
    admin export --prefix plain/ "$dir/exported/plain" >/dev/null
    admin export --prefix long/ "$dir/exported/long" >/dev/null
    for number in $(seq 0 $(($(count plain) - 1))); do
        [ "$(<"$dir/exported/plain/$number")" = "$number" ] || fail "node $1 lacks plain/$number"
    done
    for number in $(seq 0 $(($(count long) - 1))); do
        cmp "$dir/exported/long/$number" "$root/long" || fail "node $1 lacks long/$number"
    done
    # An addition that has failed may have happened.
    sum=$(admin get counter)
    ((sum >= $(count counter) && sum <= $(count counter) + $(count counter.failed))) ||
        fail "node $1 has the sum $sum after $(count counter) additions"
    check_versions "$1" version short
    check_versions "$1" metadata long
}

content_hash() { "$new/kvadmin" -o json check --data-dir "$dir/node$1" | jq -er .content_hash; }

# check_no_way_back NODE: the old `kvnode` refuses the directory.
check_no_way_back() {
    local code=0
    (run_node "$1" timeout 60 "$old/kvnode") >"$dir/refusal" 2>&1 || code=$?
    if [[ $code == @(0|124) ]] || ! grep -q cluster-version "$dir/refusal"; then
        fail "the old kvnode has not refused the directory of node $1, and exited with $code: $(cat "$dir/refusal")"
    fi
}

# The old `kvadmin` gets the version mismatch, and changes nothing. The node logs what to do.
check_old_client() {
    local command logged
    logged=$(count 1.log)
    for command in "put refused 1" "delete plain/0" "feed remove numbers"; do
        # shellcheck disable=SC2086 # The command has several words.
        if "$old/kvadmin" --endpoints "$(address 1)" $command 2>"$dir/refusal"; then fail "the old kvadmin ran $command"; fi
        grep -q 'speaks protocol version' "$dir/refusal" || fail "$command failed for another reason: $(cat "$dir/refusal")"
    done
    [ "$(admin scan --count --prefix refused)" = 0 ] || fail "the old kvadmin has put a key"
    wait_for has_logged_advice 1 "$logged"
}

# has_logged_advice NODE LINES: after so many lines, the log says what to do about a program with the old protocol.
has_logged_advice() { tail -n +$(($2 + 1)) "$dir/$1.log" | grep -i protocol | grep -iE 'rebuild|upgrade'; }

# Trials

# Starts a cluster of the old programs, and its load.
begin_trial() {
    dir=$root/$1
    mkdir "$dir"
    (cd "$dir" && touch "${kinds[@]}" counter.failed fed)
    start "$old" 1 2 3
    use "$old" 1 2 3
    wait_for admin cluster health
    wait_for s3 "$(address 1)" kept --request PUT
    wait_for admin bucket set kept --keep-versions 30d
    wait_for admin feed add numbers --prefix plain/
    put_version long first --data-binary "@$root/long" >/dev/null
}

# Ends the load on three new nodes, and checks the result.
end_trial() {
    local node hash
    end_writers
    wait_for has_fed_all
    end_consumer
    for node in 1 2 3; do check_writes "$node"; done
    wait_for status_is '[.nodes[].applied] | unique | length == 1'
    stop 1 2 3
    hash=$(content_hash 1)
    for node in 1 2 3; do
        check_no_way_back "$node"
        [ "$(content_hash "$node")" = "$hash" ] || fail "the contents of the nodes 1 and $node differ"
    done
    echo "${dir##*/}: $(cd "$dir" && cat "${kinds[@]}" | wc -l) writes were acknowledged, and none is missing: done after $SECONDS s"
}

kill_leader_and_stop_others() {
    kill_node 1
    stop 2 3
}

stop_all() {
    begin_trial stop_all
    make_leader 1
    begin_load
    # The feed goes on from a position that the old programs have stored.
    wait_for test -s "$dir/fed"
    # These puts wait in the feed during the upgrade.
    end_consumer
    wait_for has_count plain $(($(count plain) + 3))
    interrupt_load kill_leader_and_stop_others

    start "$new" 1 2 3
    use "$new" 1 2 3
    wait_for admin cluster health
    check_old_client

    make_leader 1
    use "$new" 1 2
    begin_load
    wait_for status_is '.nodes[] | select(.id == 1) | .first_log > 1'
    kill_node 3
    rm -r "$dir/node3"
    wait_for admin cluster replace-node 3 3 "$(address 3)"
    start "$new" 3
    wait_for admin cluster health
    admin manifest history --data-dir "$dir/node3" >"$dir/manifest"
    grep -q install "$dir/manifest" || fail "node 3 got the log, and no transfer"
    end_trial
}

mix() {
    local logged
    begin_trial mix
    make_leader 2
    use "$old" 2 3
    begin_load
    stop 1
    logged=$(count 1.log)
    start "$new" 1
    wait_for has_logged_advice 1 "$logged"
    if "$new/kvadmin" --endpoints "$(address 1)" --timeout 2s put alone 1 2>/dev/null; then
        fail "one new node of three has acknowledged a write"
    fi
    wait_for has_count plain $(($(count plain) + 3))

    # Of the new majority, only node 2 has the last writes.
    interrupt_load stop 2
    start "$new" 2
    use "$new" 1 2
    wait_for admin put majority 1
    begin_load
    if "$old/kvadmin" --endpoints "$(address 3)" --timeout 2s put alone 3 2>/dev/null; then
        fail "one old node of three has acknowledged a write"
    fi

    stop 3
    start "$new" 3
    wait_for admin cluster health
    end_trial
}

head -c 2KiB /dev/urandom >"$root/short"
head -c 5MiB /dev/urandom >"$root/long"
stop_all
mix
