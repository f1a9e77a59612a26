#!/usr/bin/env bash
# Meridian beside PostgreSQL, by pgbench, in turn, so that a drift of the machine meets both: `SELECT 1`, prepared point
# reads, updates of one row and pgbench's own transactions (like TPC-B), on one and on many connections; on one node, and on
# three processes of this machine (which PostgreSQL's one is a hard comparison for: every byte is written three times).
#
# Needs a release build of meridian and PostgreSQL's server and pgbench (Debian: postgresql, postgresql-contrib).
#     cargo build --release -p meridian && cli/benches/side_by_side.sh [ROUNDS] [SECONDS]
# The machine is quiet if PostgreSQL's SELECT 1 runs above 12,000 a second: below that, ratios flatter.
set -euo pipefail
rounds=${1:-3}
seconds=${2:-4}
. "$(dirname "$0")/servers.sh"

echo 'SELECT 1;' >"$work/select_1"
printf '\\set id random(1, 100000)\nSELECT abalance FROM pgbench_accounts WHERE aid = :id;\n' >"$work/point_read"
printf '\\set id random(1, 100000)\nUPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid = :id;\n' >"$work/update"

# Transactions a second, and Meridian's microseconds of CPU for each.
run() {
    local server=$1 what=$2 clients=$3 file=(-f "$work/$2") before after done_ tps
    [ "$what" = tpcb ] && file=(-b tpcb-like)
    before=$(cpu)
    pgbench -n -c "$clients" -j 1 -T "$seconds" -M prepared "${file[@]}" "$(url "$server")" >"$work/out" 2>/dev/null
    after=$(cpu)
    done_=$(awk '/actually processed/ { print $NF + 0 }' "$work/out")
    tps=$(awk '/^tps/ { printf "%.0f", $3 }' "$work/out")
    echo "$tps" >>"$work/$server.tps"
    [ "$server" = meridian ] && echo $(((after - before) / (done_ > 0 ? done_ : 1))) >>"$work/cpu"
    return 0
}

compare() {
    local what clients
    for pair in "$@"; do
        read -r what clients <<<"$pair"
        rm -f "$work"/{postgres,meridian}.tps "$work/cpu"
        for _ in $(seq "$rounds"); do
            for server in postgres meridian; do run $server "$what" "$clients"; done
        done
        local pg ours
        pg=$(median <"$work/postgres.tps")
        ours=$(median <"$work/meridian.tps")
        printf '%-12s %4s %12s %12s %8s %8s\n' "$what" "$clients" "$pg" "$ours" \
            "$(awk -v a="$ours" -v b="$pg" 'BEGIN { printf "%.2f", a / b }')" "$(median <"$work/cpu")"
    done
}

load postgres
printf '%-12s %4s %12s %12s %8s %8s\n' 'a second' conn PostgreSQL Meridian ratio 'CPU us'

start_one
load meridian
echo "one node"
compare 'select_1 1' 'point_read 1' 'point_read 8' 'update 1' 'update 16' 'update 64' 'tpcb 1' 'tpcb 16'
stop_nodes

start_three
load meridian
echo "three processes"
compare 'point_read 1' 'update 1' 'update 16' 'update 64' 'tpcb 1' 'tpcb 16'
