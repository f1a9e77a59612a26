#!/usr/bin/env bash
# A real disk fills up under a node: rows are refused with 53100 while there is still room, reads and deletions go on, also after a kill -9,
# and rows are taken again when there is room.
#
# Needs root, a loop device and mkfs.ext4, a release build of meridian, and psql.
#     cargo build --release -p meridian && jepsen-style-tests/full_disk.sh
# Exits with 0 if all of that is so. Takes half a minute.
set -euo pipefail
cd "$(dirname "$0")/.."
meridian=${MERIDIAN:-${CARGO_TARGET_DIR:-target}/release/meridian}
export PGHOST=127.0.0.1 PGPORT=${PORT:-25480} PGUSER=root PGDATABASE=defaultdb

work=$(mktemp -d)
trap 'kill -9 "${pid:-}" 2>/dev/null; wait 2>/dev/null; umount "$work/disk"; rm -rf "$work"' EXIT
mkdir "$work/disk"
truncate -s 2G "$work/image"
mkfs.ext4 -q -m 0 "$work/image"
mount -o loop "$work/image" "$work/disk"
# What somebody else keeps there.
fallocate -l 1100M "$work/disk/others"

fail() {
    echo "FAILED: $*"
    tail -n 5 "$work/log"
    exit 1
}
ask() { psql -qAtX -v VERBOSITY=verbose -v ON_ERROR_STOP=1 -c "$1"; }
start() {
    "$meridian" start-single-node --insecure --store "$work/disk/store" --sql-addr "$PGHOST:$PGPORT" 2>>"$work/log" &
    pid=$!
    for _ in $(seq 300); do
        ask 'SELECT 1' >/dev/null 2>&1 && return
        sleep 0.1
    done
    fail "the node does not start"
}
# A thousand rows of 2 KB that do not compress.
insert() {
    ask "INSERT INTO t SELECT $1 * 1000 + g, gen_random_bytes(1000), gen_random_bytes(1000) FROM generate_series(1, 1000) g"
}

start
ask 'CREATE TABLE t (id int PRIMARY KEY, a bytea, b bytea)'
done=0
# A compaction that ends gives space back, so the disk counts as full only after three refusals in a row.
refusals=0
while [ "$refusals" -lt 3 ]; do
    # Space can come back after the last refusal too, so read the status before it.
    [ "$refusals" != 2 ] || cluster=$(ask 'SHOW CLUSTER')
    if insert "$done" 2>"$work/error"; then
        done=$((done + 1)) refusals=0
    else
        grep -q 53100 "$work/error" || fail "$(cat "$work/error")"
        refusals=$((refusals + 1))
        sleep 2
    fi
done
echo "after $((done * 1000)) rows, with $(df -m --output=avail "$work/disk" | tail -1 | tr -d ' ') MiB free: $(head -1 "$work/error")"
grep -q 'disk full' <<<"$cluster" || fail "SHOW CLUSTER does not tell of it"
kill -9 "$pid" || fail "the node has ended"
wait "$pid" 2>/dev/null || true
start
[ "$(ask 'SELECT count(*) FROM t')" = $((done * 1000)) ] || fail "rows are missing after a restart"
ask 'DELETE FROM t WHERE id <= 10' || fail "rows cannot be deleted"
echo "it starts again, has all its rows, and deletes some"
rm "$work/disk/others"
sleep 1
insert "$done" || fail "there is room, and rows are refused"
echo "with room on the disk it takes rows again"
