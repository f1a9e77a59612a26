#!/usr/bin/env bash
# The schema of a large table changes under eight writers, in three real processes: an index is built by a node that is killed half-way, a column is
# added and dropped, one gets another type, a foreign key is added while what it refers to is deleted, and the rows get another primary key. The writers try nothing again.
#
# Needs a release build of meridian, psql and pgbench 15 or later.
#     cargo build --release -p meridian && jepsen-style-tests/online_schema.sh [ROWS]
# Prints how long each change took, and the longest transaction meanwhile. Exits with 0 if the index has what the table has, no row refers to
# nothing, and every update that was acknowledged is there. A million rows take ten to twenty minutes.
set -euo pipefail
rows=${1:-1000000}
. "$(dirname "$0")/nodes.sh"
patience=900

start 1 && start 2 && start 3 && await are_whole_without 0
# Otherwise the leases follow the builder, and its death leaves the commits in flight unknown (40003).
ask "ALTER RANGE default CONFIGURE ZONE USING lease_preferences = '[[+zone=z1]]'"
ask 'CREATE TABLE rack (id int PRIMARY KEY); INSERT INTO rack SELECT generate_series(0, 1999)'
ask 'CREATE TABLE crate (id int PRIMARY KEY, rack int NOT NULL, weight int NOT NULL, size int NOT NULL DEFAULT 7); CREATE INDEX ON crate (rack)'
for ((from = 1; from <= rows; from += 50000)); do
    ask "INSERT INTO crate SELECT g, g % 1000, 0 FROM generate_series($from, least($from + 49999, $rows)) g"
done

cat >"$work/update" <<SQL
\set id random(1, $rows)
UPDATE crate SET weight = weight + 1 WHERE id IN (:id, -(:id::int));
SQL
# To where a job has been, and back.
cat >"$work/move" <<SQL
\set id random(1, $rows)
UPDATE crate SET id = -id WHERE id IN (:id, -(:id::int));
SQL
# No crate is on these.
cat >"$work/delete" <<'SQL'
\set id random(1000, 1999)
DELETE FROM rack WHERE id = :id;
INSERT INTO rack VALUES (:id) ON CONFLICT DO NOTHING;
SQL

acknowledged=0
# Runs a change while the writers do.
step() {
    rm -f "$work"/commits.*
    pgbench -n -f "$work/update@8" -f "$work/move@1" -f "$work/delete@1" -c 8 -R 200 -M prepared -T 3600 --verbose-errors \
        -l --log-prefix "$work/commits" >"$work/out" 2>&1 &
    pids[pgbench]=$!
    sleep 1
    local began=$SECONDS commits updates failed stall
    "${@:2}"
    kill -ALRM "${pids[pgbench]}"
    wait "${pids[pgbench]}" || fail "$(cat "$work/out")"
    # What a transaction has waited for its turn is in its time, and in the last column.
    read -r commits updates failed stall < <(awk '$3 == "failed" { failed++; next } { commits++; updates += $4 == 0; if ($3 - $7 > us) us = $3 - $7 }
        END { printf "%d %d %d %.2f\n", commits, updates, failed, us / 1e6 }' "$work"/commits.*)
    printf '%-52s %8s %8s %7s %8s\n' "$1" $((SECONDS - began)) "$commits" "$failed" "$stall"
    acknowledged=$((acknowledged + updates))
}

job() { psql -qAX -P footer=off -c 'SHOW JOBS' | awk -F'|' -v name="$1" 'NR == 1 { for (at = 1; at <= NF; at++) if ($at == name) of = at } NR == 2 { print $of }'; }
is_half_done() { [ "$(job rows_done)" -ge $((rows / 2)) ]; }
has_succeeded() { [ "$(job status)" = succeeded ]; }
build() {
    PGPORT=$((port + 2)) ask 'CREATE INDEX by_weight ON crate (weight)' 2>/dev/null &
    await is_half_done
    [ "$(job status)" = running ] || fail "the job was over before its node was killed"
    kill -9 "${pids[2]}"
    wait "${pids[2]}" $! 2>/dev/null || true
    await has_succeeded
}

printf '%-52s %8s %8s %7s %8s\n' "$rows rows" seconds commits failed 'stall, s'
step 'an index, whose builder is killed' build
start 2
step 'a column with a value for each row' ask 'ALTER TABLE crate ADD COLUMN label serial'
[ "$(ask "SET work_mem = '1GB'; SELECT count(DISTINCT label) FROM crate")" = "$rows" ] || fail 'labels are missing, or there twice'
step 'it is dropped' ask 'ALTER TABLE crate DROP COLUMN label'
step 'another type' ask 'ALTER TABLE crate ALTER COLUMN size TYPE text'
step 'a foreign key' ask 'ALTER TABLE crate ADD FOREIGN KEY (rack) REFERENCES rack'
step 'another primary key' ask 'ALTER TABLE crate DROP CONSTRAINT crate_pkey, ADD PRIMARY KEY (id, rack)'

whole='count(*), sum(weight), sum(id::bigint * (weight + 1))'
by_index="SELECT $whole FROM crate WHERE weight BETWEEN 0 AND 1000000"
# The condition matches every row, so with statistics the planner would scan the table.
use_index='SET debug_plan_without = statistics;'
ask "$use_index EXPLAIN $by_index" | grep -q by_weight || fail 'the index is not used'
table=$(ask "SELECT $whole FROM crate WHERE size = '7'") index=$(ask "$use_index $by_index")
echo "$acknowledged updates acknowledged; rows, updates and a checksum: $table in the table, $index in the index"
[ "$table" = "$index" ] && [ "${table%|*}" = "$rows|$acknowledged" ] || fail 'they differ'
[ "$(ask 'SELECT count(*) FROM crate WHERE rack NOT IN (SELECT id FROM rack)')" = 0 ] || fail 'rows refer to nothing'
