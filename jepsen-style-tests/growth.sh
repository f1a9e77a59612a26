#!/usr/bin/env bash
# A cluster's life under pgbench, in real processes: one node grows to three, its range of more than 128 MiB splits, it grows to five; one
# is lost for good and replaced, and then the one that has the leases; another one is decommissioned. The clients are at the first node, and try
# nothing again. While the lease holder dies their transaction is one statement, which the server can run again: a block that is open then may get 40001.
#
# Needs a release build of meridian, psql and pgbench 15 or later.
#     cargo build --release -p meridian && jepsen-style-tests/growth.sh
# Prints the longest transaction of each step. Exits with 0 if that is below ten seconds, no transaction has failed, and exactly
# those are there that were acknowledged. Takes five minutes.
set -euo pipefail
. "$(dirname "$0")/nodes.sh"
. jepsen-style-tests/steps.sh

has_replicas() { ask 'SHOW CLUSTER' | awk -F'|' -v node="$1" '$1 == node && $4 > 0 { found = 1 } END { exit !found }'; }
is_large() {
    mib=$(ask 'SHOW RANGES FROM TABLE pgbench_accounts' | awk -F'|' '{ print int($4 / 1048576) }')
    [ "$mib" -gt 128 ]
}
are_split() { [ "$(ask 'SHOW RANGES FROM TABLE pgbench_accounts' | wc -l)" -ge "$1" ]; }

cat >"$work/statement" <<'SQL'
\set aid random(1, 1300000)
\set delta random(-5000, 5000)
WITH updated AS (UPDATE pgbench_accounts SET abalance = abalance + :delta WHERE aid = :aid RETURNING aid)
INSERT INTO pgbench_history (aid, delta, mtime) SELECT aid, :delta, CURRENT_TIMESTAMP FROM updated;
SQL
to_three() { start 2 && start 3 && await has_replicas 3 && await are_whole_without 0; }
split() { ask 'ALTER RANGE default CONFIGURE ZONE USING range_max_bytes = 134217728' && await are_split 2; }
# The clients' tables are to be served by this node.
prefer() {
    for table in accounts history; do
        ask "ALTER TABLE pgbench_$table CONFIGURE ZONE USING constraints = '{\"+zone=z$1\": 1}', lease_preferences = '[[+zone=z$1]]'"
    done
}
serves_all() { for table in accounts history; do ask "SHOW RANGES FROM TABLE pgbench_$table" | awk -F'|' -v node="$1" '$5 != node { exit 1 }' || return; done; }
to_five() {
    ask "ALTER TABLE pgbench_accounts SPLIT AT VALUES $(seq -f '(%.0f)' -s , 200000 200000 1200000)"
    prefer 1
    start 4 && start 5 && await has_replicas 4 && await has_replicas 5 && await are_whole_without 0
}
# A node is lost, and another one comes in its place.
replace() {
    await has_replicas "$1"
    kill -9 "${pids[$1]}"
    wait "${pids[$1]}" 2>/dev/null || true
    rm -rf "${work:?}/$1"
    start "$2" && await are_whole_without "$1" && await has_replicas "$2"
}
lose() { await serves_all 1 && replace 2 6; }
lose_holder() { prefer 4 && await serves_all 4 && replace 4 7; }
decommission() { "$meridian" node decommission 3 --insecure --rpc-addr "$first" 2>/dev/null && await are_whole_without 3; }

start 1
ask 'ALTER RANGE default CONFIGURE ZONE USING range_max_bytes = 1073741824'
pgbench -i -I dtpG -s 13 -q >"$work/out" 2>&1 || fail "$(cat "$work/out")"
# Rows count when their intents are resolved.
await is_large
heading
step "one node to three: $mib MiB are installed" to_three
step "the range of $mib MiB splits" split
step "to five nodes" to_five
step "a node is lost, and replaced" lose
step "the lease holder is lost, and replaced" lose_holder -f "$work/statement"
step "a node is decommissioned" decommission

audit
