#!/usr/bin/env bash
# Times bulk work on one node and on PostgreSQL 15, and compares their disk use.
# Usage: bulk.sh [ROWS] [load]. With "load", only COPY and CREATE INDEX run. Needs a release build.
# shellcheck disable=SC2317,SC2329 # The steps are called by name.
set -euo pipefail
rows=${1:-1000000}
mode=${2:-all}
if ! [[ $rows =~ ^[1-9][0-9]*$ && $mode =~ ^(all|load)$ ]]; then
    echo "usage: bulk.sh [ROWS] [load]" >&2
    exit 2
fi
# shellcheck source=cli/benches/servers.sh
LC_ALL=C.UTF-8 source "$(dirname "$0")/servers.sh"
export LC_ALL=C
status=0

# Each step takes the server's name as its first argument.
bench_url() { echo "$(url "$1") dbname=bulk"; }
admin() { psql -XqAt -v ON_ERROR_STOP=1 "$(url "$1")" -c "$2"; }
sql() { psql -XqAt -v ON_ERROR_STOP=1 "$(bench_url "$1")" -c "$2"; }
init_pgbench() { pgbench -i -q -s "$2" "$(url "$1")"; }
dump() { "$bin/pg_dump" "$(bench_url "$1")" >"$work/dump.sql"; }
backup() {
    case $1 in
        postgres) "$bin/pg_dump" -Fc -f "$work/archive" "$(bench_url "$1")" ;;
        meridian) admin "$1" "BACKUP DATABASE bulk INTO '$work/backup'" ;;
    esac
}
restore() {
    case $1 in
        postgres) "$bin/pg_restore" --create -d "$(url "$1")" "$work/archive" ;;
        meridian) admin "$1" "RESTORE DATABASE bulk FROM '$work/backup'" ;;
    esac
}

both() { "$1" postgres "${@:2}" && "$1" meridian "${@:2}"; }

# Prints a name and two amounts, which it divides by a unit.
report() {
    awk -v name="$1" -v pg="$2" -v own="$3" -v unit="$4" \
        'BEGIN { printf "%-36s %10.2f %10.2f %6.2f\n", name, pg / unit, own / unit, own / pg }'
}

# Times a step on each server. The node finishes its background work first.
measure() {
    local server start times=()
    rest || true
    for server in postgres meridian; do
        start=${EPOCHREALTIME/./}
        if ! "$2" "$server" "${@:3}" >"$work/step.log" 2>&1; then
            echo "$1 failed on $server: $(tail -3 "$work/step.log")"
            status=1
            return
        fi
        times+=($((${EPOCHREALTIME/./} - start)))
    done
    report "$1, s" "${times[@]}" 1000000
}

# Checks that both servers hold the same rows.
agree() {
    local query="SELECT count(*), sum(id), sum(amount), (SELECT count(*) FROM t WHERE k < 99) FROM t"
    local expected found
    expected=$(sql postgres "$query")
    found=$(sql meridian "$query") || true
    [ "$found" = "$expected" ] || { echo "found $found instead of $expected" && status=1; }
}

kib() { du -sk "$1" | cut -f1; }

start_one
awk -v rows="$rows" 'BEGIN {
    srand(1)
    for (id = 1; id <= rows; id++)
        printf "%d\t%d\tcustomer %08x%08x\t%.2f\t2024-%02d-%02d %02d:%02d:00\n", id, rand() * rows,
            rand() * 2^31, rand() * 2^31, rand() * 1000, id % 12 + 1, id % 28 + 1, id % 24, id % 60
}' >"$work/rows.tsv"
both admin "CREATE DATABASE bulk"
both sql "CREATE TABLE t (id bigint PRIMARY KEY, k int, name text, amount numeric(10, 2), at timestamp)"

printf '%-36s %10s %10s %6s\n' "$rows rows" PostgreSQL Meridian ratio
measure "COPY into a new table" sql "\\copy t FROM '$work/rows.tsv'"
measure "CREATE INDEX" sql "CREATE INDEX t_k ON t (k)"
if [ "$mode" = all ]; then
    measure "pg_dump" dump
    measure "BACKUP beside pg_dump -Fc" backup
    admin postgres CHECKPOINT
    # Idle ranges truncate their logs.
    sleep "${SETTLE_SECONDS:-30}"
    report "Disk at rest with logs, MiB" "$(kib "$work/pg/data")" "$(kib "$work/one")" 1024
    measure "DELETE of 30%, with the index" sql "DELETE FROM t WHERE id % 10 < 3"
    agree
    both admin "ALTER DATABASE bulk RENAME TO original"
    measure "RESTORE beside pg_restore" restore
    agree
    both sql "DROP INDEX t_k"
    measure "DELETE of 30%, primary key only" sql "DELETE FROM t WHERE id % 10 < 3"
    scale=$(((rows + 99999) / 100000))
    measure "pgbench -i -s $scale" init_pgbench "$scale"
fi
awk '/^VmHWM/ { printf "peak memory of the node: %d MiB\n", $2 / 1024 }' "/proc/${pids[0]}/status"
agree
exit "$status"
