#!/usr/bin/env bash
# Three processes go from an earlier build to this one, node by node under pgbench, and back again. The clients are at a node that
# stays, and try nothing again. The two builds must speak one version of the protocol (docs/storage-format.md).
#
# Needs a release build of meridian, one of an earlier commit, psql and pgbench 15 or later.
#     cargo build --release -p meridian && jepsen-style-tests/upgrade.sh EARLIER_BINARY
# Prints the longest transaction of each step. Exits with 0 if that is below ten seconds, no transaction has failed, and exactly
# those are there that were acknowledged. Takes a minute.
set -euo pipefail
earlier=$(realpath "${1:?the binary of an earlier build}")
. "$(dirname "$0")/nodes.sh"
. jepsen-style-tests/steps.sh
this=$meridian
! cmp -s "$earlier" "$this" || fail "the two builds are the same"

serves() { PGPORT=$((port + $1)) ask 'SELECT FROM pgbench_branches' >/dev/null; }
restart() {
    kill -TERM "${pids[$node]}"
    wait "${pids[$node]}"
    start "$node" && await serves "$node"
}
# Every node in turn becomes this binary.
roll() {
    meridian=$2
    for node in 1 2 3; do
        PGPORT=$((port + node % 3 + 1))
        step "node $node to the $1 build" restart
    done
}

meridian=$earlier
start 1 && start 2 && start 3 && await are_whole_without 0
pgbench -i -I dtpG -q >"$work/out" 2>&1 || fail "$(cat "$work/out")"
heading
roll later "$this"
roll earlier "$earlier"
audit
