#!/usr/bin/env bash
# What the catalog costs when it is large, beside PostgreSQL in the same run: CREATE TABLE and psql's \d with ten tables, and with TABLES.
#
# Needs a release build of meridian, and PostgreSQL 15 with its psql (Debian: postgresql).
#     cargo build --release -p meridian && cli/benches/many_tables.sh [TABLES]
set -euo pipefail
tables=${1:-10000}
. "$(dirname "$0")/servers.sh"
start_one

creations() { seq -f "CREATE TABLE $1%.0f (id serial PRIMARY KEY, name text NOT NULL UNIQUE, at timestamptz DEFAULT now());" "$2" "$3"; }
# The median of the milliseconds that each of 21 tables takes.
create() { (echo '\timing' && creations "$2" 1 21) | psql -qX -v ON_ERROR_STOP=1 "$(url "$1")" | awk '/^Time/ { print $2 }' | median; }
# Of a whole psql, each time after a change of the schema.
describe() {
    for round in 1 2 3; do
        psql -qX "$(url "$1")" -c "CREATE TABLE passing$round (); DROP TABLE passing$round"
        local began=$EPOCHREALTIME
        psql -qX -v ON_ERROR_STOP=1 "$(url "$1")" -c "$2" >/dev/null
        awk "BEGIN { print int(($EPOCHREALTIME - $began) * 1000) }"
    done | median
}
line() { printf '%-36s %10s %10s\n' "$@"; }
both() { line "$1" "$("$2" meridian "$3")" "$("$2" postgres "$3")"; }
fill() { for server in meridian postgres; do creations t "$1" "$2" | psql -qX -v ON_ERROR_STOP=1 "$(url $server)"; done; }
measure() {
    rest
    line "$1 tables, ms" Meridian PostgreSQL
    both '  \d' describe '\d'
    both '  \dt' describe '\dt'
    both '  \d t7' describe '\d t7'
    both '  CREATE TABLE' create "after_$1_"
}

fill 1 10
measure 10
fill 11 "$tables"
measure "$tables"
