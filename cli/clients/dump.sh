#!/bin/bash
# dump.sh SOURCE TARGET...: what pg_dump (version 15) makes of a database comes back from it. Each is the URL of a database, on a server
# that speaks PostgreSQL's protocol. The schemas `shop` and `stock` of all of them are dropped first. SOURCE gets them from
# dump/schema.sql, each TARGET from SOURCE's dump; then all rows must be the same, and between servers of one kind all definitions.
#
#   dump.sh postgresql://root@HOST:26257/defaultdb postgresql://root@HOST:26258/defaultdb postgresql:///restored
#
# With --whole first, SOURCE is a database that has something already, a published sample say. All of it goes into the targets, which are empty.
set -euo pipefail
cd "$(dirname "$0")"
schemas=(-n shop -n stock)
if [ "$1" = --whole ]; then
  schemas=()
  shift
fi
source=$1
shift
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

run() { PGOPTIONS='-c client_min_messages=warning' psql -X -q -v ON_ERROR_STOP=1 -d "$1" -f "$2" > /dev/null; }
dump() { pg_dump --no-owner "${schemas[@]}" "$@" | sed -e '/^--/d' -e '/^\\\(un\)\?restrict /d' -e '/^$/d'; }
# Its warning of tables that refer to each other is for whoever would restore these.
rows() { dump -a "$1" 2> >(grep -v '^pg_dump: \(warning\|detail\|hint\):' >&2) | sort; }
own() { [ ${#schemas[@]} = 0 ] || run "$@"; }
kind() { psql -X -A -t -d "$1" -c "select version() like '%Meridian%'"; }

own "$source" dump/empty.sql
own "$source" dump/schema.sql
dump "$source" > "$scratch/all.sql"
dump -s "$source" > "$scratch/definitions"
rows "$source" > "$scratch/rows"
for target in "$@"; do
  own "$target" dump/empty.sql
  run "$target" "$scratch/all.sql"
  diff "$scratch/rows" <(rows "$target")
  if [ "$(kind "$target")" = "$(kind "$source")" ]; then
    diff "$scratch/definitions" <(dump -s "$target")
  fi
  echo "$target has what $source has"
done
