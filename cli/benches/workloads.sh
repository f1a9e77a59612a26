#!/usr/bin/env bash
# Loads workloads into one node and into PostgreSQL 15, and runs them in alternation.
# Usage: workloads.sh [WORKLOAD:SCALE...]. Needs a release build.
set -euo pipefail
[ $# -gt 0 ] || set -- orm:1 tpch:0.1 large:1 tpcc:1
# shellcheck source=cli/benches/servers.sh
LC_ALL=C.UTF-8 source "$(dirname "$0")/servers.sh"

start_one
servers=(--url "$(url meridian)" --compare "$(url postgres)")
status=0
for choice in "$@"; do
    "$meridian" workload init "${choice%:*}" --scale "${choice#*:}" --drop "${servers[@]}"
    rest
    "$meridian" workload run "${choice%:*}" --seconds 10 --statement-timeout 120 "${servers[@]}" ||
        status=1
    awk '/^VmHWM/ { printf "peak memory of the node: %d MiB\n", $2 / 1024 }' "/proc/${pids[0]}/status"
done
exit "$status"
