#!/usr/bin/env bash
# Runs stock sysbench (100,000 rows; 1 and 8 threads) on one node, alternating with PostgreSQL.
# Then runs it on three processes, and checks that a dump of that database restores to equal rows.
# Usage: sysbench.sh [ROUNDS] [SECONDS]. Needs a release build, sysbench and PostgreSQL 15.
set -euo pipefail
rounds=${1:-3}
seconds=${2:-10}
# shellcheck source=cli/benches/servers.sh
source "$(dirname "$0")/servers.sh"

# Runs sysbench against a server: postgres or meridian.
bench() {
    local target=(--pgsql-port="$port" --pgsql-db=defaultdb)
    [ "$1" = meridian ] || target=(--pgsql-port="$pg_port" --pgsql-db=postgres)
    sysbench --db-driver=pgsql --pgsql-host=127.0.0.1 --pgsql-user=root --table-size=100000 \
        "${target[@]}" "${@:2}"
}

# Prints transactions per second.
rate() {
    bench "$1" "$2" --threads="${3:-1}" --time="$seconds" run |
        awk -F'[( ]+' '/transactions:/ { print $4 }'
}

checksum() { psql -X "$1" -c 'COPY (SELECT * FROM sbtest1 ORDER BY id) TO STDOUT' | cksum; }

start_one
for server in postgres meridian; do bench "$server" oltp_read_write prepare >/dev/null; done
rest
for test in oltp_read_only oltp_read_write; do
    for threads in 1 8; do
        rates=$work/$test.$threads
        for _ in $(seq "$rounds"); do
            for server in postgres meridian; do rate "$server" "$test" "$threads" >>"$rates.$server"; done
        done
        echo "$test $threads $(median <"$rates.meridian") $(median <"$rates.postgres")" |
            awk '{ printf "%s, %s threads: %s tps, PostgreSQL %s tps, ratio %.2f\n", $1, $2, $3, $4, $3 / $4 }'
    done
done
stop_nodes

start_three
await meridian
bench meridian oltp_read_write prepare >/dev/null
rest
for test in oltp_read_only oltp_read_write; do
    tps=$(rate meridian "$test")
    echo "$test, three processes: $tps tps"
done
copy="$(url meridian) dbname=restored"
psql -Xq "$(url meridian)" -c 'CREATE DATABASE restored'
pg_dump "$(url meridian)" | psql -Xq -v ON_ERROR_STOP=1 "$copy" >/dev/null
original=$(checksum "$(url meridian)")
restored=$(checksum "$copy")
echo "checksum of the rows: $original; after dump and restore: $restored"
[ "$original" = "$restored" ]
