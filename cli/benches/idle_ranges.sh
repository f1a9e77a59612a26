#!/usr/bin/env bash
# idle_ranges.sh [RANGES]: runs `cargo xtask bench idle-ranges`.
set -euo pipefail
xtask=$("$(dirname "$0")/../../xtask/locate.sh")
exec "$xtask" bench idle-ranges --scale "${1:-10000}e-4"
