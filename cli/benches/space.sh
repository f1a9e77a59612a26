#!/usr/bin/env bash
# Whether space comes back, on one node: the store's size on disk after ROWS rows of a kilobyte were loaded, after most of them were
# deleted and collected, and after the table was filled again and dropped; with what a client beside it gets done meanwhile.
#
# Needs a release build of meridian, and PostgreSQL's psql and pgbench (Debian: postgresql-contrib).
#     cargo build --release -p meridian && cli/benches/space.sh [ROWS] [AGE]
# AGE (10s) is how long old versions are kept. MERIDIAN is the binary, if it is not the release build of this tree.
set -euo pipefail
rows=${1:-300000}
age=${2:-10s}
cd "$(dirname "$0")/../.."
meridian=${MERIDIAN:-${CARGO_TARGET_DIR:-target}/release/meridian}
port=${PORT:-25437}
url="host=127.0.0.1 port=$port user=root dbname=defaultdb"

work=$(mktemp -d)
trap 'kill "${pid:-}" 2>/dev/null; wait 2>/dev/null; rm -rf "$work"' EXIT
"$meridian" start-single-node --insecure --store "$work/store" --sql-addr "127.0.0.1:$port" \
    --gc-age "$age" 2>"$work/log" &
pid=$!
for _ in $(seq 200); do
    psql -qAtX "$url" -c 'SELECT 1' >/dev/null 2>&1 && break
    sleep 0.1
done

megabytes() { du -scm "$@" 2>/dev/null | tail -1 | cut -f1; }
# Journals and the Raft log have bounds of their own, whatever the store holds.
size() {
    local store=$work/store
    echo "$(megabytes "$store/data/keyspaces") MB of tables, $(megabytes "$store"/data/*.jnl) of journals, $(megabytes "$store/log") of log"
}
line() { printf '%-58s %s\n' "$@"; }
# Values that no compression makes smaller.
load() {
    for ((from = 0; from < rows; from += 10000)); do
        echo "INSERT INTO big SELECT g, gen_random_bytes(1000) FROM generate_series($((from + 1)), $((from + 10000))) g ON CONFLICT DO NOTHING;"
    done | psql -qX -v ON_ERROR_STOP=1 "$url"
}
# Transactions a second of a client that updates single rows.
beside() { pgbench -n -M prepared -T "$1" -f "$work/update.sql" "$url" 2>/dev/null | awk '/^tps/ { printf "%d", $3 }'; }

psql -qX -v ON_ERROR_STOP=1 "$url" <<'SQL'
CREATE TABLE big (id int PRIMARY KEY, v bytea NOT NULL);
CREATE TABLE small (id int PRIMARY KEY, n int NOT NULL);
INSERT INTO small SELECT g, 0 FROM generate_series(1, 1000) g;
SQL
printf '\\set id random(1, 1000)\nUPDATE small SET n = n + 1 WHERE id = :id;\n' >"$work/update.sql"
line "the store, empty" "$(size)"
load
line "with $rows rows of a kilobyte" "$(size)"
line "a client that updates rows, by itself" "$(beside 10) /s"
psql -qX -v ON_ERROR_STOP=1 "$url" -c "DELETE FROM big WHERE id % 10 > 0"
line "nine of ten deleted" "$(size)"
# An age, the pauses between the looks for garbage and for space, and what both take.
line "the client, while they go" "$(beside $((${age%s} + 40))) /s"
line "$((${age%s} + 40)) seconds later" "$(size)"
load
line "filled again" "$(size)"
psql -qX -v ON_ERROR_STOP=1 "$url" -c "DROP TABLE big"
sleep $((${age%s} + 40))
line "the table dropped, $((${age%s} + 40)) seconds later" "$(size)"
grep -E 'given back' "$work/log" | sed 's/.*INFO//' | tail -12
