#!/usr/bin/env bash
# One transaction of many rows, beside PostgreSQL: how long its COPY takes, how long a count right behind its commit, while its intents are
# still being resolved, and the most memory that a node has had by then.
#
# Needs a release build of meridian and PostgreSQL's server (Debian: postgresql).
#     cargo build --release -p meridian && cli/benches/large_transaction.sh [ROWS] [one|three]
set -euo pipefail
rows=${1:-10000000}
. "$(dirname "$0")/servers.sh"

"start_${2:-one}"
await meridian
printf '%-10s %10s %10s %10s\n' '' 'COPY ms' rows 'count ms'
for server in postgres meridian; do
    # The table gets its first row beforehand, or the COPY would ingest instead of writing intents.
    seq 2 "$rows" | sed 's/.*/&\t&/' |
        psql -qAtX -v ON_ERROR_STOP=1 "$(url $server)" -c 'CREATE TABLE large (id int PRIMARY KEY, v int); INSERT INTO large VALUES (1, 1)' -c '\timing on' \
            -c 'COPY large FROM STDIN' -c 'SELECT count(*) FROM large' |
        awk -v server=$server 'BEGIN { printf "%-10s", server } { printf " %10.0f", /^Time/ ? $2 : $1 } END { print "" }'
done
for pid in "${pids[@]}"; do awk '/VmHWM/ { printf "a node had %.0f MB at most\n", $2 / 1024 }' "/proc/$pid/status"; done
