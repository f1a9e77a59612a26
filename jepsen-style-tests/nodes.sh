# What the scripts share that put a cluster of real processes through something; they source it. Everything ends with the script.
# Clients are at the first node. MERIDIAN is the binary, if it is not the release build of this tree.
cd "$(dirname "$0")/.."
meridian=${MERIDIAN:-${CARGO_TARGET_DIR:-target}/release/meridian}
xtask=$(xtask/locate.sh)
port=${PORT:-25460}
export PGHOST=127.0.0.1 PGPORT=$((port + 1)) PGUSER=root PGDATABASE=defaultdb PGOPTIONS='-c client_min_messages=warning'
first=127.0.0.1:$((port + 11))

work=$(mktemp -d)
declare -A pids
mounts=()
clean_up() {
    set +e
    for disk in "${mounts[@]}"; do fsfreeze -u "$disk"; done 2>/dev/null
    kill -9 "${pids[@]}" 2>/dev/null
    wait 2>/dev/null
    for disk in "${mounts[@]}"; do umount "$disk"; done
    rm -rf "$work"
}
trap clean_up EXIT
# mount_disk DIRECTORY SIZE: mounts an empty file system. Needs root.
mount_disk() {
    local image=$work/${#mounts[@]}.img
    mkdir -p "$1" && truncate -s "$2" "$image" && mkfs.ext4 -q -m 0 "$image"
    mount -o loop "$image" "$1"
    mounts+=("$1")
    rmdir "$1/lost+found"
}

fail() {
    echo "FAILED: $*"
    tail -n 5 "$work"/*.log
    exit 1
}
ask() { psql -qAtX -v ON_ERROR_STOP=1 -c "$1"; }
patience=120
# Waits until a command succeeds, for so many seconds at most.
await() {
    for _ in $(seq $((patience * 2))); do
        "$@" 2>/dev/null && return
        sleep 0.5
    done
    fail "it never came to: $*"
}
is_known() { ask 'SHOW CLUSTER' | grep -q "^$1|"; }
flags=(--dead-after 10s)
# The regions of the nodes that have one.
regions=()
start() {
    local join=$first
    [ "$1" = 1 ] && join=first
    "$xtask" node "$meridian" "$work/$1" "127.0.0.1:$((port + $1))" "127.0.0.1:$((port + 10 + $1))" "$join" \
        --locality "${regions[$1]:+region=${regions[$1]},}zone=z$1" "${flags[@]}" 2>"$work/$1.log" &
    pids[$1]=$!
    await is_known "$1"
}
# Every range has three voters, and none on this node.
are_whole_without() { ask 'SHOW RANGES' | awk -F'|' -v gone="$1" 'split($7, on, /[{,}]/) != 5 || index($6, gone) { exit 1 }'; }
