#!/usr/bin/env bash
# Prints the path of the task runner for scripts that use it. Builds it, unless XTASK names it.
set -euo pipefail
if [ -z "${XTASK:-}" ]; then
    cd "$(dirname "$0")/.."
    target=${CARGO_TARGET_DIR:-target}
    cargo=(cargo)
    # Under sudo, only the calling user may have a toolchain.
    if [ -n "${SUDO_USER:-}" ] && ! command -v cargo >/dev/null; then
        cargo=(sudo -iu "$SUDO_USER" env -C "$PWD" cargo)
    fi
    "${cargo[@]}" build --quiet --locked --package xtask --target-dir "$target" >&2
    XTASK=$target/debug/xtask
fi
realpath "$XTASK"
