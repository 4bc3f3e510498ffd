#!/usr/bin/env bash
# Counts the instructions of the engine's hot paths with callgrind, and compares them with tests/instructions.txt. The
# counts do not depend on the speed of the machine. KV_BLESS=1 records them.
set -euo pipefail
cd "$(dirname "$0")/.."
if ! command -v valgrind >/dev/null; then
    echo "skipped: valgrind is not installed" >&2
    exit 0
fi
expected=tests/instructions.txt
out=$(mktemp -d)
trap 'rm -rf "$out"' EXIT

cargo build --profile dist --locked -p kv-lsm --example hot_paths
valgrind --tool=callgrind --toggle-collect='hot_paths::path::*' --callgrind-out-file="$out/calls" \
    --log-file="$out/log" "${CARGO_TARGET_DIR:-target}/dist/examples/hot_paths" >"$out/operations" ||
    { cat "$out/log" >&2; exit 1; }
callgrind_annotate --inclusive=yes --threshold=100 "$out/calls" >"$out/functions" 2>"$out/warnings"

# Instructions per operation. The first line of each function has the count of all that it calls.
awk 'FILENAME == ARGV[1] { operations[$1] = $2; names[++count] = $1; next }
    match($0, /hot_paths::path::[a-z_]+/) {
        name = substr($0, RSTART + 17, RLENGTH - 17)
        gsub(",", "", $1)
        if (!(name in total)) total[name] = $1
    }
    END {
        for (i = 1; i <= count; i++) {
            if (!total[names[i]]) { print "no count for " names[i] > "/dev/stderr"; exit 1 }
            printf "%s %.0f\n", names[i], total[names[i]] / operations[names[i]]
        }
    }' "$out/operations" "$out/functions" >"$out/counts"

if [ -n "${KV_BLESS:-}" ]; then
    cp "$out/counts" "$expected"
    cat "$expected"
    exit
fi
awk 'FILENAME == ARGV[1] { expected[$1] = $2; next }
    {
        change = expected[$1] ? ($2 / expected[$1] - 1) * 100 : 100
        is_wrong = change > 10 || change < -10
        wrong += is_wrong
        printf "%-20s %9d instructions, expected %9d: %+.0f %%%s\n", $1, $2, expected[$1], change, is_wrong ? "  <--" : ""
    }
    END { exit wrong > 0 }' "$expected" "$out/counts" || {
    cat >&2 <<'HELP'

A path needs at least 10 % more or fewer instructions than recorded.
- More, and not intended: find the cause with `callgrind_annotate`, or compare with the last commit.
- Fewer, or intended: record the new counts with `KV_BLESS=1 tests/instructions.sh`, and commit tests/instructions.txt.
HELP
    exit 1
}
