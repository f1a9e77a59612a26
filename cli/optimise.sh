#!/usr/bin/env bash
# Builds target/optimised/meridian: a release that the compiler has laid out by a profile of its own work (profile-guided optimisation).
# A statement runs through hundreds of functions once each, so that much of its time goes into fetching code; with a profile what runs
# lies together, and what only errors need lies elsewhere. See docs/reference/performance.md.
#
# Takes two release builds. Needs what cli/benches needs, and llvm-profdata of the compiler's LLVM (`rustup component add llvm-tools`, or
# say where it is by LLVM_PROFDATA).
#     cli/optimise.sh && MERIDIAN=target/optimised/meridian cli/benches/side_by_side.sh
set -euo pipefail
cd "$(dirname "$0")/.."
host=$(rustc --print host-tuple)
profdata=${LLVM_PROFDATA:-$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata}
"$profdata" --version >/dev/null
out=$(realpath -m "${CARGO_TARGET_DIR:-target}/optimised")

# With a target that is named, the flags are not for build scripts and macros.
build() {
    RUSTFLAGS="${RUSTFLAGS:-} $1" cargo build --release --locked -p meridian --target "$host" --target-dir "$out"
    cp "$out/$host/release/meridian" "$out/$2"
}

rm -rf "$out/counts"
build "-Cprofile-generate=$out/counts" counting

# What does not run here is compiled for size: so joins, scans, loads and contention too, and not only points.
export MERIDIAN=$out/counting
cli/benches/side_by_side.sh 1 1
CLIENTS=8 WORKLOADS='transfer counter read_write lists' cli/benches/standby_side_by_side.sh 1 1
cli/benches/shapes_side_by_side.sh 1 1000
cli/benches/large_transaction.sh 200000
"$profdata" merge --output "$out/profile" "$out/counts"

build "-Cprofile-use=$out/profile" meridian
