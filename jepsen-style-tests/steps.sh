# Steps under pgbench, of which none may fail a transaction or lose one; for scripts that have sourced nodes.sh.

acknowledged=0
stall_max=10
heading() { printf '%-44s %8s %7s %8s\n' '' commits failed 'stall, s'; }
# Runs a step while pgbench does, and two seconds longer. What follows its name and its command says what pgbench runs.
step() {
    local script=("${@:3}")
    [ $# = 2 ] && script=(-b simple-update)
    rm -f "$work"/commits.*
    # It ends in good order, with its log written, at the alarm by which it counts its own time.
    pgbench -n "${script[@]}" -c 4 -M prepared -T 600 --verbose-errors -l --log-prefix "$work/commits" >"$work/out" 2>&1 &
    pids[pgbench]=$!
    sleep 1
    "$2"
    sleep 2
    kill -ALRM "${pids[pgbench]}"
    wait "${pids[pgbench]}" || fail "$(cat "$work/out")"
    local commits failed stall
    read -r commits failed stall < <(awk '$3 == "failed" { failed++; next } { commits++; if ($3 > us) us = $3 }
        END { printf "%d %d %.2f\n", commits, failed, us / 1e6 }' "$work"/commits.*)
    printf '%-44s %8s %7s %8s\n' "$1" "$commits" "$failed" "$stall"
    acknowledged=$((acknowledged + commits))
    [ "$failed" = 0 ] || fail "$(grep -A1 ERROR "$work/out")"
    [ "${stall%.*}" -lt "$stall_max" ] || fail "a client has waited for too long"
}

# Exactly what was acknowledged is there.
audit() {
    local there
    there=$(ask 'SELECT count(*) FROM pgbench_history')
    echo "$acknowledged transactions acknowledged, $there there"
    [ "$there" = "$acknowledged" ] || fail "they differ"
    [ "$(ask 'SELECT (SELECT sum(abalance) FROM pgbench_accounts) = sum(delta) FROM pgbench_history')" = t ] || fail "the balances do not add up"
}
