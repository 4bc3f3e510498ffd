#!/usr/bin/env bash
# Writes the data directories of this folder anew, with the programs of a commit:
#
#     tests/tests/compatibility/directories/record.sh 2e300d3 /tmp/recorded
#
# Builds in a new worktree and removes it afterwards. KV_RECORD_TREE names an existing worktree to use and
# keep instead.
set -euo pipefail
commit=$1
out=$(realpath -m "$2")
here=$(dirname "$(realpath "$0")")

if [ -n "${KV_RECORD_TREE:-}" ]; then
    tree=$KV_RECORD_TREE
else
    tree=$(mktemp -d)
    trap 'git -C "$here" worktree remove --force "$tree"' EXIT
    git -C "$here" worktree add --detach "$tree" "$commit"
fi

# In the worktree, these files become a separate test target.
mkdir -p "$tree/tests/tests/directories"
cp "$here"/{list,record,stores}.rs "$tree/tests/tests/directories/"
cat >"$tree/tests/tests/directories/main.rs" <<'END'
#![allow(dead_code, clippy::unwrap_used, clippy::panic, reason = "as in the tests of this version")]
mod list;
mod record;
mod stores;
END
if ! git -C "$here" merge-base --is-ancestor 9768bfed "$commit"; then
    sed -i 's/put_with_ttl/put_for/; s/kv_lsm::WriteOutcome/kv_lsm::Applied/' "$tree/tests/tests/directories/record.rs"
fi
if git -C "$here" merge-base --is-ancestor 2bea7820 "$commit"; then
    cp "$here/record_features.rs" "$tree/tests/tests/directories/"
    echo 'mod record_features;' >>"$tree/tests/tests/directories/main.rs"
fi
if git -C "$here" merge-base --is-ancestor 7dcde7b8 "$commit"; then
    cp "$here"/{record_objects,../s3_facts}.rs "$tree/tests/tests/directories/"
    cp "$here/../../../src/http.rs" "$tree/tests/tests/directories/"
    cp "$here/../../../src/s3.rs" "$tree/tests/tests/directories/s3_client.rs"
    printf 'mod %s;\n' http record_objects s3_client s3_facts >>"$tree/tests/tests/directories/main.rs"
fi
if git -C "$here" merge-base --is-ancestor fe6043cd "$commit"; then
    cp "$here"/{record_buckets,../bucket_settings}.rs "$tree/tests/tests/directories/"
    printf 'mod %s;\n' bucket_settings record_buckets >>"$tree/tests/tests/directories/main.rs"
fi
if git -C "$here" merge-base --is-ancestor 77e30fb1 "$commit"; then
    cp "$here"/record_{interrupted,tiers}.rs "$tree/tests/tests/directories/"
    printf 'mod %s;\n' record_interrupted record_tiers >>"$tree/tests/tests/directories/main.rs"
fi
cd "$tree"
# One at a time, because the recordings use the same addresses.
KV_RECORD=$out cargo test -p kv-tests --test directories --locked -- --ignored --test-threads=1 ::record
ls -l "$out"
