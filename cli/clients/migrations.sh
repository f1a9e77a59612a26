#!/usr/bin/env bash
# Compares random migration histories with a temporary PostgreSQL 15 server.
# Arguments go to `jepsen-style-tests migrations`, which must lie beside the Meridian binary.
set -euo pipefail
cd "$(dirname "$0")/../.."
meridian=${MERIDIAN:-${CARGO_TARGET_DIR:-target}/release/meridian}
bin=${PG_BINDIR:-$(pg_config --bindir 2>/dev/null || echo /usr/lib/postgresql/15/bin)}
port=${PORT:-25432}

work=$(mktemp -d)
as_postgres=(env -C "$work" LC_ALL=C.UTF-8)
# PostgreSQL does not run as root.
if [ "$(id -u)" = 0 ]; then
    chown postgres "$work"
    as_postgres+=(setpriv --reuid=postgres --regid=postgres --clear-groups)
fi
trap '"${as_postgres[@]}" "$bin/pg_ctl" -D data -m immediate stop >/dev/null 2>&1 || true; rm -rf "$work"' EXIT
"${as_postgres[@]}" "$bin/initdb" -D data -U root --auth=trust --no-sync >/dev/null
"${as_postgres[@]}" "$bin/pg_ctl" -D data -l log -w start \
    -o "-p $port -c listen_addresses=127.0.0.1 -c unix_socket_directories=$work -c fsync=off" >/dev/null

"$(dirname "$meridian")/jepsen-style-tests" migrations \
    --postgres "host=127.0.0.1 port=$port user=root dbname=postgres" --pg-bin "$bin" "$@"
