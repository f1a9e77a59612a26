#!/usr/bin/env bash
# Builds the simulator at each COMMIT in turn and prints the hash of the traces of seeds 1 to 20, and how many of them differ from those of
# the commit named before: none, if code was only moved. Each build is of what has changed since the last. See docs/testing.md.
#     jepsen-style-tests/traces.sh HEAD^ HEAD
set -euo pipefail
cd "$(dirname "$0")/.."
work=$(realpath -m "${CARGO_TARGET_DIR:-target}/traces")
[ -d "$work/source" ] || git clone --quiet --shared . "$work/source"
export CARGO_TARGET_DIR=$work/target CARGO_PROFILE_DEV_OPT_LEVEL=1 CARGO_PROFILE_DEV_DEBUG=false

before=
for name in "$@"; do
    commit=$(git rev-parse --short "$name^{commit}")
    git -C "$work/source" checkout --quiet --force --detach "$commit"
    # Seeds that find a violation have traces too. A build that fails has none, which ends the script.
    verdict=
    (cd "$work/source" && cargo run --profile test --quiet -p jepsen-style-tests -- sim --seeds 20 --hashes) >"$work/$commit" ||
        verdict=" (FAILED: see $work/$commit)"
    all=$(grep '^traces of all' "$work/$commit")
    differ=
    [ -z "$before" ] || differ="$(grep '^trace of seed' "$work/$commit" | grep -cvxFf "$work/$before" || true) differ"
    printf '%s %9s  %s%s\n' "${all##* }" "$differ" "$(git log -1 --format='%h %s' "$commit")" "$verdict"
    before=$commit
done
