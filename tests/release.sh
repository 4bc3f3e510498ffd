#!/usr/bin/env bash
# Runs the files of deploy/release as their users would, in a network that has only loopback.
#
#     tests/release.sh FOLDER [archive] [package] [image] [volume] [kubernetes] [compose] [secret]
#
# Needs root, aws, curl, ip, jq, umoci, and python3 with PyYAML. It needs no container engine: a container is a chroot
# into the read-only files of the image, with the image's user, entry point and variables.
#
#   OLD_PROGRAMS  folder with the kvnode and kvadmin that write the existing volumes; default: those of the release
set -euo pipefail

fail() { echo "FAILED: $*" >&2; exit 1; }
all_parts=(archive package image volume kubernetes compose secret)

# The script runs itself in new namespaces for each part. Their end stops all nodes, and removes all mounts.
if [ $$ != 1 ] || [ "${1:-}" != --inside ]; then
    release=$(realpath -e "${1:?usage: $0 FOLDER [PART...]}")
    shift
    [ $# -gt 0 ] || set -- "${all_parts[@]}"
    for part; do [[ " ${all_parts[*]} " == *" $part "* ]] || fail "$part is none of: ${all_parts[*]}"; done
    for tool in aws curl ip jq python3 umoci; do command -v "$tool" >/dev/null || fail "$tool is missing"; done
    (cd "$release" && sha256sum --check --quiet SHA256SUMS)
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    mkdir "$work/oci"
    tar -xf "$release"/*.oci.tar -C "$work/oci"
    umoci unpack --image "$work/oci:$(umoci list --layout "$work/oci")" "$work/bundle"
    jq .config "$work/oci/$(jq -r '.[0].Config' "$work/oci/manifest.json")" >"$work/image.json"
    status=0
    for part; do
        mkdir "$work/$part"
        if env -i PATH="$PATH" HOME="$work/$part" OLD_PROGRAMS="${OLD_PROGRAMS:+$(realpath "$OLD_PROGRAMS")}" \
            unshare --net --mount-proc --pid --kill-child "$0" --inside "$release" "$work" "$part"; then
            echo "ok: $part"
        else
            find "$work/$part" -maxdepth 1 -name '*.log' -exec tail -v -n 8 {} +
            echo "failed: $part"
            status=1
        fi
    done
    exit "$status"
fi

release=$2 work=$3 part=$4
repository=$(realpath "$(dirname "$0")/..")
secret='a test/password'
declare -A pids
export AWS_ACCESS_KEY_ID=anonymous AWS_SECRET_ACCESS_KEY=anonymous AWS_DEFAULT_REGION=us-east-1
export AWS_EC2_METADATA_DISABLED=true AWS_ENDPOINT_URL=http://127.0.0.1:7400 AWS_PAGER=''

image_config() { jq -r "$1" "$work/image.json"; }
expect() { [ "$2" = "$3" ] || fail "$1: expected '$2', found '$3'"; }
s3() { aws --endpoint-url "$AWS_ENDPOINT_URL" s3 "$@"; }

# Applies the jq filter $2 to each document of the file $1 in deploy/.
query() {
    python3 -c 'import json, sys, yaml; print(*map(json.dumps, yaml.safe_load_all(sys.stdin)))' \
        <"$repository/deploy/$1" | jq -r "${@:2}"
}
pod_spec() { query kubernetes.yaml "select(.kind == \"StatefulSet\").spec.template.spec | $1" "${@:2}"; }

eventually() {
    local deadline=$((SECONDS + 60))
    until "$@" >wait.log 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || fail "no success within a minute: $*"
        sleep 0.2
    done
}

# Containers. The container NAME consists of NAME.root, NAME.volume, NAME.env and NAME.log.

create() {
    mkdir "$1.root"
    mount --bind -o ro "$work/bundle/rootfs" "$1.root"
    mount --rbind /dev "$1.root/dev"
    mount --bind /proc "$1.root/proc"
    mount --bind hosts "$1.root/etc/hosts"
    # As in Docker, a new volume gets owner and mode from the image.
    [ -d "$1.volume" ] || cp -a "$1.root/var/lib/kvnode" "$1.volume"
    mount --bind "$1.volume" "$1.root/var/lib/kvnode"
    image_config '.Env[]' >"$1.env"
}

use_old_programs() {
    [ -z "$OLD_PROGRAMS" ] || for program in kvnode kvadmin; do
        mount --bind "$OLD_PROGRAMS/$program" "$1.root/usr/bin/$program"
    done
}
use_new_programs() { [ -z "$OLD_PROGRAMS" ] || umount "$1.root"/usr/bin/{kvnode,kvadmin}; }

enter() {
    local variables
    mapfile -t variables <"$1.env"
    exec env -i "${variables[@]}" chroot --userspec="$(image_config .User)" --groups= "$1.root" "${@:2}"
}
inside() { (enter "$@"); }

start() {
    local entry_point
    mapfile -t entry_point < <(image_config '.Entrypoint[]')
    enter "$1" "${entry_point[@]}" "${@:2}" >>"$1.log" 2>&1 &
    pids[$1]=$!
}

stop() {
    kill "${pids[$1]}"
    wait "${pids[$1]}" || fail "$1 stopped with the exit code $?"
}

is_healthy() { inside "$1" sh -c "$(image_config '.Healthcheck.Test[1]')"; }
wait_for_node() { eventually curl -fsS "http://${1:-127.0.0.1}:7480/readyz"; }

# Pods of kubernetes.yaml. They share one network, so pod N listens at 127.0.0.N.

# Expands the variables of pod $1, as Kubernetes does.
for_pod() { sed "s/[$](POD)/kvnode-$1/g; s/[$](NAMESPACE)/test/g"; }

# Sets the variables of pod $1, with the JSON object $2 as the Secret, and runs its init container.
prepare_pod() {
    local command
    # shellcheck disable=SC2016 # $secret is a variable of jq.
    pod_spec '.containers[0].env[] | "\(.name)=\(.value // $secret[.valueFrom.secretKeyRef.key // ""] // empty)"' \
        --argjson secret "$2" | for_pod "$1" >>"pod$1.env"
    command=$(pod_spec '.initContainers[0].command | @sh')
    inside "pod$1" sh -c "$command"
    # The root is read-only, so the Secret is mounted elsewhere than in a pod.
    mountpoint -q "pod$1.root/srv" || mount -t tmpfs -o mode=755 secret "pod$1.root/srv"
    printf '%064d\n' 1 >"pod$1.root/srv/cluster-secret"
    echo KVNODE_SECRET_FILE=/srv/cluster-secret >>"pod$1.env"
}

start_pods() {
    local n arguments
    arguments=$(pod_spec '.containers[0].args[]')
    for n in 1 2 3; do
        echo "KVNODE_NODE_ID=$n" >>"pod$n.env"
        # shellcheck disable=SC2046 # Each line is an argument.
        start "pod$n" --listen="127.0.0.$n:7400" --http="127.0.0.$n:7480" $(for_pod "$n" <<<"$arguments")
    done
    for n in 1 2 3; do wait_for_node "127.0.0.$n"; done
}
stop_pods() { for n in 1 2 3; do stop "pod$n"; done; }

# Checks.

# Checks the version and the documents below the prefix $1.
check_files() {
    local file version
    for file in man/man1/{kvnode,kvadmin}.1.gz doc/kvnode/LICENSE-THIRD-PARTY; do
        [ -s "$1/share/$file" ] || fail "share/$file is missing"
    done
    version=$(image_config '.Labels
        | "\(."org.opencontainers.image.version") (commit \(."org.opencontainers.image.revision"[:12]))"')
    for file in kvnode kvadmin; do expect "version" "$file $version" "$("$1/bin/$file" --version)"; done
}

# Runs the sessions of README's quick start, and compares their output, except for revisions and the width of columns.
first_steps() {
    local line
    wait_for_node
    # shellcheck disable=SC2016 # The backticks are Markdown.
    sed -n '/^## Quick start/,/^## /p' "$repository/README.md" | sed -n '/^```console/,/^```$/p' |
        sed '/^```/d; s|/tmp/|./|g' >expected
    grep -q '^\$ kvadmin put' expected || fail "README has no quick start"
    sed -n 's/^\$ //p' expected | while IFS= read -r line; do
        echo "\$ $line"
        eval "$line" </dev/null >output 2>&1 || fail "$line: $(cat output)"
        awk 1 output
    done >found
    sed -Ei 's/[0-9]{5,}/<revision>/g' expected found
    diff --ignore-all-space expected found
}

sync_photos() {
    mkdir photos
    echo small >'photos/a cat.jpg'
    head -c 10000000 /dev/urandom >photos/large.jpg
    s3 sync --only-show-errors photos s3://shop/photos
}

check_photos() {
    rm -rf copy
    s3 sync --only-show-errors s3://shop/photos copy
    diff -r photos copy
}

check_refusals() {
    local key answer
    for key in anonymous:anonymous app:wrong-secret; do
        answer=$(AWS_ACCESS_KEY_ID=${key%:*} AWS_SECRET_ACCESS_KEY=${key#*:} s3 cp s3://shop/photos/large.jpg . 2>&1) || true
        [[ $answer == *"(403)"* ]] || fail "$key did not get 403: $answer"
    done
    if grep -F "$secret" ./*.log; then fail "a log shows the secret"; fi
}

# Prints what a restart of the container $1 must not change.
access_state() {
    inside "$1" kvadmin user list -o json
    find "$1.volume" -name node-admin.token -exec sha256sum {} +
    s3 ls
    s3 ls --recursive s3://shop
}

# Parts.

test_archive() {
    tar -xf "$release"/*.tar.gz --strip-components=1
    PATH=$PWD/bin:$PATH
    kvnode >node.log 2>&1 &
    first_steps
    check_files .
}

# Installs the package on the base of the image, and runs the command of its service as the user of its service.
test_package() {
    local unit
    mkdir root
    tar -xf "$work/oci/$(jq -r '.[0].Layers[0]' "$work/oci/manifest.json")" -C root
    mount --rbind /dev root/dev
    mount --bind /proc root/proc
    cp "$release"/*.deb root/kvnode.deb
    chroot root dpkg --install /kvnode.deb >dpkg.log 2>&1
    unit=root/lib/systemd/system/kvnode.service
    chroot --userspec="$(sed -n 's/^User=//p' "$unit")" root sh -c "$(sed -n 's/^ExecStart=//p' "$unit")" >node.log 2>&1 &
    # shellcheck disable=SC2317 # README calls it.
    kvadmin() { chroot root /usr/bin/kvadmin "$@"; }
    first_steps
    check_files root/usr
    unit=root/lib/systemd/system/kvnode-backup.service
    [ -s "${unit%.service}.timer" ] || fail "the timer of the backup is missing"
    chroot root install -d -o kvnode /var/backups/kvnode
    KVADMIN_BACKUP_PLAIN=true KVADMIN_BACKUP_TARGET=/var/backups/kvnode chroot --userspec="$(sed -n 's/^User=//p' "$unit")" root \
        sh -c "$(sed -n 's/^ExecStart=//p' "$unit")" >backup.log 2>&1
}

test_image() {
    create node
    echo KVNODE_REQUIRE_TOKENS=false >>node.env
    start node --listen 0.0.0.0:7400 --insecure-plaintext
    # shellcheck disable=SC2317 # README calls it.
    kvadmin() { inside node kvadmin "$@"; }
    first_steps
    is_healthy node >/dev/null
    expect "owner of the data" 740:740 "$(stat -c %u:%g node.volume/CURRENT)"
    stop node
    if is_healthy node >/dev/null 2>&1; then fail "a stopped node is healthy"; fi
    check_files node.root/usr
}

test_volume() {
    create node
    use_old_programs node
    start node --data-dir /var/lib/kvnode
    wait_for_node
    inside node kvadmin put greeting hello >/dev/null
    stop node
    use_new_programs node
    start node
    wait_for_node
    expect "value of the old volume" hello "$(inside node kvadmin get greeting)"
}

# Three pods have their data at the roots of their volumes, and then get the layout of kubernetes.yaml.
test_kubernetes() {
    local n host
    for n in 1 2 3; do
        create "pod$n"
        use_old_programs "pod$n"
    done
    start_pods
    s3 mb s3://shop >/dev/null
    sync_photos
    stop_pods
    for n in 1 2 3; do
        use_new_programs "pod$n"
        prepare_pod "$n" '{}'
    done
    start_pods
    for host in kvnode kvnode-client{,.test,.test.svc,.test.svc.cluster.local}; do
        expect "value at $host" small "$(curl -sS "http://$host:7400/shop/photos/a%20cat.jpg")"
    done
    AWS_ENDPOINT_URL=http://kvnode-client:7400 check_photos
    mount -t tmpfs backup pod1.root/mnt
    inside pod1 sh -ec 'kvadmin backup create /mnt/backup --plain; kvadmin backup verify /mnt/backup' >backup.log 2>&1
    stop_pods
    prepare_pod 1 '{}'
    inside pod1 kvadmin check /var/lib/kvnode/data >check.log 2>&1
}

test_compose() {
    create node
    # Only the secret is set, so the other variables have their defaults.
    query compose.yaml '.services.kvnode.environment | to_entries[] | "\(.key)=\(.value)"' |
        sed -E "s|[$]\{\w+:-(.*)\}|\1|; s|[$]\{KVNODE_S3_SECRET_KEY:.*|$secret|" >>node.env
    AWS_ACCESS_KEY_ID=app AWS_SECRET_ACCESS_KEY=$secret AWS_ENDPOINT_URL=http://kvnode:7400
    start node
    # Services that depend on this one wait only for the health check.
    eventually is_healthy node
    sync_photos
    check_refusals
    expect "mode of the token" 600 "$(stat -c %a node.volume/node-admin.token)"
    expect "value for kvadmin" small "$(inside node kvadmin get 'shop/photos/a cat.jpg')"
    access_state node >before
    stop node
    start node
    eventually is_healthy node
    access_state node | diff before -
    check_photos
    check_refusals
}

# Three pods start together with the Secret, on new volumes as kind and k3s create them.
test_secret() {
    local n
    for n in 1 2 3; do
        mkdir -m 0777 "pod$n.volume"
        create "pod$n"
        prepare_pod "$n" "{\"access-key\": \"app\", \"secret-key\": \"$secret\", \"buckets\": \"shop\"}"
    done
    AWS_ACCESS_KEY_ID=app AWS_SECRET_ACCESS_KEY=$secret AWS_ENDPOINT_URL=http://kvnode-client:7400
    start_pods
    sync_photos
    for n in 1 2 3; do
        expect "users named app at pod $n" 1 "$(inside "pod$n" kvadmin --endpoints "127.0.0.$n:7400" user list | grep -c '^app ')"
    done
    access_state pod1 >before
    stop_pods
    start_pods
    access_state pod1 | diff before -
    check_photos
    check_refusals
}

cd "$work/$part"
ip link set lo up
echo 127.0.0.1 localhost kvnode kvnode-client{,.test,.test.svc,.test.svc.cluster.local} >hosts
for n in 1 2 3; do echo "127.0.0.$n kvnode-$n.kvnode.test.svc"; done >>hosts
mount --bind hosts /etc/hosts
"test_$part"
