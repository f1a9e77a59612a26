#!/usr/bin/env bash
# Runs `cargo xtask migrations` with the installed PostgreSQL.
set -euo pipefail
xtask=$("$(dirname "$0")/../../xtask/locate.sh")
export PG_BINDIR=${PG_BINDIR:-$(pg_config --bindir 2>/dev/null || echo /usr/lib/postgresql/15/bin)}
exec "$xtask" migrations "$@"
