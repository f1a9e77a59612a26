#!/usr/bin/env bash
# Compares random migration histories with a temporary PostgreSQL 15 server.
# Arguments go to `jepsen-style-tests migrations`, which must lie beside the Meridian binary.
set -euo pipefail
# shellcheck source=cli/benches/servers.sh
LC_ALL=C.UTF-8 source "$(dirname "$0")/../benches/servers.sh"
"$(dirname "$meridian")/jepsen-style-tests" migrations --postgres "$(url postgres)" --pg-bin "$bin" "$@"
