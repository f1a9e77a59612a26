#!/usr/bin/env bash
# A real disk fills up under a node: rows are refused with 53100 while there is still room, reads and deletions go on, also after a kill -9,
# and rows are taken again when there is room.
#
# Needs root, a loop device and mkfs.ext4, a release build of meridian, and psql.
#     cargo build --release -p meridian && jepsen-style-tests/full_disk.sh
# Exits with 0 if all of that is so. Takes half a minute.
set -euo pipefail
. "$(dirname "$0")/nodes.sh"

mount_disk "$work/disk" 2G
mkdir "$work/disk/store"
ln -s disk/store "$work/1"
# What somebody else keeps there.
fallocate -l 1100M "$work/disk/others"

ask() { psql -qAtX -v VERBOSITY=verbose -v ON_ERROR_STOP=1 -c "$1"; }
# A thousand rows of 2 KB that do not compress.
insert() {
    ask "INSERT INTO t SELECT $1 * 1000 + g, gen_random_bytes(1000), gen_random_bytes(1000) FROM generate_series(1, 1000) g"
}

start 1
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
kill -9 "${pids[1]}" || fail "the node has ended"
wait "${pids[1]}" 2>/dev/null || true
start 1
[ "$(ask 'SELECT count(*) FROM t')" = $((done * 1000)) ] || fail "rows are missing after a restart"
ask 'DELETE FROM t WHERE id <= 10' || fail "rows cannot be deleted"
echo "it starts again, has all its rows, and deletes some"
rm "$work/disk/others"
sleep 1
insert "$done" || fail "there is room, and rows are refused"
echo "with room on the disk it takes rows again"
