#!/usr/bin/env bash
# Three processes of Meridian beside PostgreSQL with synchronous standbys, all on this machine and at SERIALIZABLE, by pgbench, in turn: an
# update of one row, a transfer between two ranges, and one counter for all clients, by one statement and by a read and a write.
# Clients try again after 40001 and 40P01; latencies include that.
#
# Needs a release build of meridian and PostgreSQL's server and pgbench (Debian: postgresql, postgresql-contrib).
#     cargo build --release -p meridian && cli/benches/standby_side_by_side.sh [ROUNDS] [SECONDS] [STANDBYS]
# A commit waits for one of the STANDBYS (1). With two, PostgreSQL keeps as many copies as Meridian does.
# WORKLOADS='lists paced_lists' CLIENTS='1 8 16' has transactions that append to two of six lists and read one, in any order: one behind the
# other, and with the pauses of the harness's clients between them.
set -euo pipefail
rounds=${1:-3}
seconds=${2:-3}
standbys=${3:-1}
. "$(dirname "$0")/servers.sh"

for standby in $(seq "$standbys"); do
    (
        cd "$work/pg"
        "${as_postgres[@]}" "$bin/pg_basebackup" -d "$(url postgres)" -D "standby$standby" -R -c fast
        "${as_postgres[@]}" "$bin/pg_ctl" -D "standby$standby" -l "standby$standby.log" -w \
            -o "-p $((pg_port - standby)) -c listen_addresses=127.0.0.1 -c unix_socket_directories=$work/pg" start >/dev/null
    )
done
psql -qX -o /dev/null "$(url postgres)" -c "ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (*)'" \
    -c "ALTER SYSTEM SET default_transaction_isolation = serializable" -c 'SELECT pg_reload_conf()'
load postgres
start_three
load meridian
psql -qX "$(url meridian)" -c 'ALTER TABLE pgbench_accounts SPLIT AT VALUES (50001)'

cat >"$work/update" <<'SQL'
\set id random(1, 100000)
UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid = :id;
SQL
cat >"$work/transfer" <<'SQL'
\set from random(1, 50000)
\set to random(50001, 100000)
BEGIN;
UPDATE pgbench_accounts SET abalance = abalance - 1 WHERE aid = :from;
UPDATE pgbench_accounts SET abalance = abalance + 1 WHERE aid = :to;
COMMIT;
SQL
echo 'UPDATE pgbench_branches SET bbalance = bbalance + 1 WHERE bid = 1;' >"$work/counter"
cat >"$work/read_write" <<'SQL'
BEGIN;
SELECT bbalance FROM pgbench_branches WHERE bid = 1 FOR UPDATE \gset
UPDATE pgbench_branches SET bbalance = :bbalance + 1 WHERE bid = 1;
COMMIT;
SQL
cat >"$work/lists" <<'SQL'
\set first random(1, 6)
\set read random(1, 6)
\set second random(1, 6)
BEGIN;
UPDATE list SET v = right(v, 100) || ',1' WHERE k = :first;
SELECT v FROM list WHERE k = :read;
UPDATE list SET v = right(v, 100) || ',2' WHERE k = :second;
COMMIT;
SQL
printf '\\set pause random(0, 60)\n\\sleep :pause ms\n' | cat "$work/lists" - >"$work/paced_lists"
for server in postgres meridian; do
    psql -qX "$(url $server)" -c "CREATE TABLE list (k int PRIMARY KEY, v text); INSERT INTO list SELECT generate_series(1, 6), ''"
done

# Transactions a second, median and 99th percentile in milliseconds, and attempts that had to be repeated for 1,000 transactions.
run() {
    rm -f "$work"/latencies.*
    pgbench -n -c "$3" -j 1 -T "$seconds" -M prepared -f "$work/$2" --max-tries 0 -l --log-prefix "$work/latencies" \
        "$(url "$1")" >/dev/null 2>&1
    sort -n -k3 "$work"/latencies.* | awk -v seconds="$seconds" '
        { retries += $7 }
        $3 != "failed" { us[++n] = $3 }
        END { printf "%.0f %.2f %.2f %.0f\n", n / seconds, us[int((n + 1) / 2)] / 1000, us[int(n * 0.99) + 1] / 1000, retries * 1000 / n }'
}

row='%-11s %4s | %7s %7s %8s %7s | %7s %7s %8s %7s | %5s\n'
printf '%-16s | %-32s | %-32s |\n' '' "PostgreSQL, standbys: $standbys" 'Meridian, three processes'
printf "$row" '' conn 'a sec' 'p50 ms' 'p99 ms' 40001 'a sec' 'p50 ms' 'p99 ms' 40001 ratio
for what in ${WORKLOADS:-update transfer counter read_write}; do
    for clients in ${CLIENTS:-1 16 64}; do
        rm -f "$work"/*.runs
        for _ in $(seq "$rounds"); do
            for server in postgres meridian; do run $server "$what" "$clients" >>"$work/$server.runs"; done
        done
        # The round whose rate is the median.
        read -ra pg < <(sort -n "$work/postgres.runs" | sed -n "$(((rounds + 1) / 2))p")
        read -ra ours < <(sort -n "$work/meridian.runs" | sed -n "$(((rounds + 1) / 2))p")
        printf "$row" "$what" "$clients" "${pg[@]}" "${ours[@]}" "$(awk -v a="${ours[0]}" -v b="${pg[0]}" 'BEGIN { printf "%.2f", a / b }')"
    done
done
