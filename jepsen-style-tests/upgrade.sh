#!/usr/bin/env bash
# Rolls three nodes to this build, back and forward again under pgbench, then finalizes the upgrade.
# The clients use a node that stays up, and never retry.
#
#     cargo build --release -p meridian && jepsen-style-tests/upgrade.sh [EARLIER_BINARY]
#
# Without an argument, this build acts as the earlier one. Needs psql and pgbench 15 or later. Fails
# if a transaction fails, is lost or takes 2 s, or if nodes read stored definitions differently.
set -euo pipefail
earlier=${1:+$(realpath "$1")}
. "$(dirname "$0")/nodes.sh"
. jepsen-style-tests/steps.sh
this=$meridian
stall_max=2
printf '#!/usr/bin/env bash\nexec %q "$@" --max-cluster-version 3\n' "$this" >"$work/capped"
chmod +x "$work/capped"
earlier=${earlier:-$work/capped}
! cmp -s "$earlier" "$this" || fail "the two builds are the same"

serves() { PGPORT=$((port + $1)) ask 'SELECT FROM pgbench_branches' >/dev/null; }
admin() { "$this" node "$@" --insecure --rpc-addr "$first" >"$work/admin.log" 2>&1 || fail "node $*"; }
finalize() { admin finalize-upgrade; }
restart() {
    admin drain "$node"
    kill -TERM "${pids[$node]}"
    wait "${pids[$node]}"
    start "$node" && await serves "$node"
}
kept() {
    PGPORT=$((port + $1)) ask "BEGIN; INSERT INTO kept (a) VALUES (3); SELECT * FROM shown WHERE twice(a) = 6; ROLLBACK"
    PGPORT=$((port + $1)) ask 'INSERT INTO kept (a) VALUES (-1)' 2>&1 | grep -c kept_a_check || true
}
# Every node in turn becomes this binary.
roll() {
    meridian=$2
    for node in 1 2 3; do
        PGPORT=$((port + node % 3 + 1))
        step "node $node to the $1 build" restart
        for asked in 1 2 3; do
            [ "$(kept "$asked")" = "$meant" ] || fail "node $asked says $(kept "$asked") instead of $meant"
        done
    done
}

meridian=$earlier
start 1 && start 2 && start 3 && await are_whole_without 0
pgbench -i -I dtpG -q >"$work/out" 2>&1 || fail "$(cat "$work/out")"
ask "CREATE FUNCTION twice(n int) RETURNS int LANGUAGE sql IMMUTABLE AS 'SELECT 2 * n'"
ask "CREATE TABLE kept (a int CHECK (twice(a) > 0), b int DEFAULT twice(2), c int GENERATED ALWAYS AS (twice(a)) STORED); CREATE INDEX ON kept (twice(a))"
ask "CREATE VIEW shown AS SELECT *, twice(b), 'kept'::regclass AS own FROM kept; INSERT INTO kept (a) SELECT generate_series(1, 200)"
ask 'ALTER TABLE kept ADD COLUMN d serial'
meant=$'3|4|6|8|kept\n3|4|6|8|kept\n1'
heading
roll later "$this"
roll earlier "$earlier"
roll later "$this"
step finalization finalize
cat "$work/admin.log"
audit
