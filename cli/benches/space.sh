#!/usr/bin/env bash
# space.sh [ROWS] [AGE]: runs `cargo xtask bench space`. Old versions are kept for AGE, as in 10s.
set -euo pipefail
xtask=$("$(dirname "$0")/../../xtask/locate.sh")
age=${2:-10s}
scale=$(awk -v rows="${1:-300000}" 'BEGIN { print rows / 300000 }')
exec "$xtask" bench space --scale "$scale" --gc-seconds "${age%s}"
