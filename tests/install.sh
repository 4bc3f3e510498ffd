#!/usr/bin/env bash
# Installs the clients as their manuals say, outside of the checkout, and stores a file with each.
#
#     tests/install.sh WHEEL | pip-git | cargo-git ...
#
# The last two install the commit HEAD through a `file://` URL, and compile it.
set -euo pipefail
root=$(realpath "$(dirname "$0")/..")
[ $# -gt 0 ] || { echo "usage: $0 WHEEL | pip-git | cargo-git ..." >&2; exit 2; }
(cd "$root" && cargo build --workspace --locked --example client --bins)
programs=$(cd "$root" && realpath "${CARGO_TARGET_DIR:-target}/debug")

work=$(mktemp -d)
coproc NODE { KVNODE_LOG_LEVEL=error exec "$programs/kvnode" --data-dir "$work/data" --listen 127.0.0.1:0 --http 127.0.0.1:0; }
trap 'kill "$NODE_PID"; wait; rm -rf "$work"' EXIT
read -r _ _ listen _ <&"${NODE[0]}"
export KVCLIENT_ENDPOINTS=${listen#listen=} KVADMIN_ENDPOINTS=${listen#listen=}
head -c 9000000 /dev/urandom >"$work/file"

# Prints the first block of code in a page that contains a text.
block_with() {
    awk -v text="$2" '/^```/ { if (index(block, text)) { printf "%s", block; exit } block = ""; inside = !inside; next }
        inside { block = block $0 "\n" }' "$root/docs/$1"
}

with_pip() {
    python3 -m venv --clear "$work/venv"
    "$work/venv/bin/pip" install --quiet "$1"
    env --chdir="$work" --unset=PYTHONPATH venv/bin/python -c 'import pathlib, kvnode
kv = kvnode.Client.from_env()
kv.delete("file")
kv.put("file", pathlib.Path("file"))
assert kv.get("file") == pathlib.Path("file").read_bytes()'
}

with_cargo() {
    cargo init --quiet --vcs none --name publish "$work"
    sed -i '/^\[dependencies\]/d' "$work/Cargo.toml"
    block_with client.md '[dependencies]' | sed "s|URL|file://$root|" >>"$work/Cargo.toml"
    block_with client.md begin_upload >"$work/src/main.rs"
    [ "$(cd "$work" && cargo run --quiet -- file)" = "published: true" ]
    [ "$(cd "$work" && cargo run --quiet -- file)" = "published: false" ]
    "$programs/kvadmin" get models/bert/7/file | cmp - "$work/file"
}

for source; do
    case $source in
        pip-git) with_pip "git+file://$root#subdirectory=node/python" ;;
        cargo-git) with_cargo ;;
        *) with_pip "$source" ;;
    esac
    echo "$source works"
done
