#!/usr/bin/env bash
# Compares two three-process clusters in alternation, with pgbench: two binaries, or plaintext and
# TLS. Takes about two minutes. Prefix a binary with "tls:" to run it without --insecure.
#
#     cli/benches/two_clusters.sh [tls:]BINARY_A [tls:]BINARY_B [ROUNDS] [SECONDS]
#
# Node 1 holds the table's lease. "local" clients connect to it, and "remote" clients to node 2.
set -euo pipefail
configurations=("${1:?the first binary}" "${2:?the second binary}")
rounds=${3:-3}
seconds=${4:-2}
rows=${ROWS:-20000}
port=${PORT:-25000}
work=$(mktemp -d)
pids=()
trap 'kill -9 "${pids[@]}" 2>/dev/null || true; wait 2>/dev/null; rm -rf "$work"' EXIT
PGPASSWORD=$(od -An -N24 -tx1 /dev/urandom | tr -d ' \n')
export PGPASSWORD
echo "$PGPASSWORD" >"$work/secret"

# url CLUSTER NODE
url() {
    local mode=disable
    [[ ${configurations[$1]} == tls:* ]] && mode=require
    echo "host=127.0.0.1 port=$((port + 10 * $1 + $2)) user=root dbname=defaultdb sslmode=$mode"
}

retry() {
    for _ in $(seq 300); do
        "$@" >"$work/error" 2>&1 && return
        sleep 0.2
    done
    echo "failed: $*" >&2
    tail -n 5 "$work/error" "$work"/*.log >&2
    exit 1
}

start() {
    local binary=${configurations[$1]#tls:} base=$((port + 10 * $1)) node
    local security=(--insecure) password=()
    if [[ ${configurations[$1]} == tls:* ]]; then
        security=(--token-file "$work/secret")
        password=(--root-password-file "$work/secret")
    fi
    for node in 1 2 3; do
        "$binary" start "${security[@]}" "${password[@]}" --store "$work/$1-$node" \
            --sql-addr "127.0.0.1:$((base + node))" --rpc-addr "127.0.0.1:$((base + 4 + node))" \
            --join "127.0.0.1:$((base + 5)),127.0.0.1:$((base + 6)),127.0.0.1:$((base + 7))" \
            --locality "zone=z$node" 2>"$work/$1-$node.log" &
        pids+=($!)
    done
    retry "$binary" init "${security[@]}" --rpc-addr "127.0.0.1:$((base + 5))"
    retry psql -X "$(url "$1" 1)" -c 'CREATE TABLE IF NOT EXISTS t (k int PRIMARY KEY, v int)'
    retry psql -X "$(url "$1" 1)" \
        -c "ALTER TABLE t CONFIGURE ZONE USING lease_preferences = '[[+zone=z1]]'"
    psql -qX "$(url "$1" 1)" -c "INSERT INTO t SELECT generate_series(1, $rows), 0"
}

lease_is_on_node_1() {
    psql -XAtx "$(url "$1" 1)" -c 'SHOW RANGES FROM TABLE t' | grep -E '^lease_holder\|1$'
}

for cluster in 0 1; do start "$cluster"; done
for cluster in 0 1; do retry lease_is_on_node_1 "$cluster"; done
printf '\\set k random(1, %s)\nUPDATE t SET v = v + 1 WHERE k = :k;\n' "$rows" >"$work/update"
printf '\\set k random(1, %s)\nSELECT v FROM t WHERE k = :k;\n' "$rows" >"$work/read"

median() { sort -n "$1" | sed -n "$(((rounds + 1) / 2))p"; }

# compare WORKLOAD local|remote CONNECTIONS
compare() {
    local node=1 round cluster login=()
    [ "$2" = remote ] && node=2
    rm -f "$work"/rates.*
    # pgbench's duration includes the logins, which are slow with SCRAM. Add their seconds.
    for cluster in 0 1; do
        login[cluster]=$(pgbench -n -c "$3" -t 1 -f "$work/read" "$(url "$cluster" "$node")" |
            awk '/^initial connection time/ { print int($5 / 1000 + 0.5) }')
    done
    for round in $(seq "$rounds"); do
        for cluster in $((round % 2)) $((1 - round % 2)); do
            pgbench -n -c "$3" -T $((seconds + login[cluster])) -M prepared --max-tries 0 \
                -f "$work/$1" "$(url "$cluster" "$node")" >"$work/report"
            if ! grep -oP '^tps = \K\d+' "$work/report" >>"$work/rates.$cluster"; then
                echo "$*: no transaction completed; raise SECONDS" >&2
                exit 1
            fi
        done
    done
    echo "$* $(median "$work/rates.0") $(median "$work/rates.1")" |
        awk '{ printf "%-8s %-7s %5d %8d %8d %5.2f", $1, $2, $3, $4, $5, $5 / $4 }'
    echo "   A: $(xargs <"$work/rates.0")  B: $(xargs <"$work/rates.1")"
}

printf '%-8s %-7s %5s %8s %8s %5s   %s\n' workload gateway conns 'A tps' 'B tps' B/A rounds
for connections in 1 16 64; do compare update local "$connections"; done
compare update remote 16
for gateway in local remote; do
    for connections in 1 16; do compare read "$gateway" "$connections"; done
done
