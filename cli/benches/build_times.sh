#!/usr/bin/env bash
# What the README's two commands take to build in a checkout that has never been built, and what the tests and `cargo check` take again
# after one function is added to each FILE: seconds by the wall and of the processor. Downloads are not counted. See docs/reference/performance.md.
#     git clone . /tmp/fresh && cli/benches/build_times.sh /tmp/fresh sql/exec/src/op/limit.rs txn/src/lib.rs
set -euo pipefail
cd "${1:?usage: build_times.sh CHECKOUT [FILE...]}"
shift
unset CARGO_TARGET_DIR
if [ -e target ] || ! git diff --quiet; then
    echo "$PWD has been built or edited: give a fresh clone" >&2
    exit 2
fi
cargo fetch --quiet --locked
trap 'git checkout --quiet -- .' EXIT

timed() {
    local TIMEFORMAT="%0R s, %0U+%0S of the processor: $1, cargo ${*:2}"
    time cargo "${@:2}" --quiet --locked
}

echo "$(git rev-parse --short HEAD): $(git ls-files -z '*.rs' | xargs -0 cat | wc -l) lines of Rust, $(grep -c '^name = ' Cargo.lock) packages"
# The demo, and what `cargo xtask test` then builds. The later builds must not reuse these.
timed clean build
timed 'after the demo' test --workspace --tests --profile dev --no-run
rm -rf target
timed clean build --release -p meridian
echo "the binary: $(($(wc -c <target/release/meridian) / 1000000)) MB"
timed clean test --workspace --no-run
timed clean check --workspace
for file in "$@"; do
    git ls-files --error-unmatch "$file" >/dev/null
    printf '\n#[used]\nstatic EDITED: fn(u64) -> u64 = |n| n.rotate_left(7);\n' >>"$file"
    timed "after $file" check --workspace
    timed "after $file" test --workspace --no-run
done
