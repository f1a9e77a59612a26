# What the benchmarks beside PostgreSQL share; they source it. PostgreSQL runs from here on, and everything ends with the script.
# MERIDIAN is the binary, if it is not the release build of this tree; PG_BINDIR is where PostgreSQL's programs are.
cd "$(dirname "$0")/../.."
meridian=${MERIDIAN:-${CARGO_TARGET_DIR:-target}/release/meridian}
bin=${PG_BINDIR:-$(pg_config --bindir 2>/dev/null || ls -d /usr/lib/postgresql/*/bin | tail -1)}
pg_port=25432
# One node's SQL, then those of three, then their rpc ports.
port=25433

work=$(mktemp -d)
# PostgreSQL does not run as root.
as_postgres=()
if [ "$(id -u)" = 0 ]; then
    chmod 755 "$work"
    as_postgres=(setpriv --reuid=postgres --regid=postgres --clear-groups)
fi
mkdir "$work/pg"
[ "$(id -u)" = 0 ] && chown postgres "$work/pg"

pids=()
stop_nodes() {
    for pid in "${pids[@]}"; do kill "$pid" 2>/dev/null || true; done
    for pid in "${pids[@]}"; do wait "$pid" 2>/dev/null || true; done
    pids=()
}
cleanup() {
    stop_nodes
    for data in "$work"/pg/*/; do
        "${as_postgres[@]}" "$bin/pg_ctl" -D "$data" -m immediate stop >/dev/null 2>&1 || true
    done
    rm -rf "$work"
}
trap cleanup EXIT

(
    cd "$work/pg"
    "${as_postgres[@]}" "$bin/initdb" -D "$work/pg/data" -U root --auth=trust >/dev/null
    "${as_postgres[@]}" "$bin/pg_ctl" -D "$work/pg/data" -l "$work/pg/log" -w \
        -o "-p $pg_port -c listen_addresses=127.0.0.1 -c unix_socket_directories=$work/pg" start >/dev/null
)

url() {
    case $1 in
        postgres) echo "host=127.0.0.1 port=$pg_port user=root dbname=postgres" ;;
        meridian) echo "host=127.0.0.1 port=$port user=root dbname=defaultdb" ;;
    esac
}

# Waits until a server answers.
await() {
    for _ in $(seq 400); do
        psql -qAt "$(url "$1")" -c 'SELECT 1' >/dev/null 2>&1 && break
        sleep 0.1
    done
}

# Waits for a server and loads pgbench's tables, at scale 1.
load() {
    await "$1"
    pgbench -i -s 1 -q "$(url "$1")" >/dev/null 2>&1
    rest
}

# Waits until the nodes have cleaned up behind the load: for some seconds that takes a tenth of what they do. 20 s at most.
rest() {
    local before
    for _ in $(seq 40); do
        before=$(cpu)
        sleep 0.5
        [ $(($(cpu) - before)) -le 60000 ] && return
    done
}

# Microseconds of CPU that the nodes have taken.
cpu() {
    local pid sum=0
    for pid in "${pids[@]}"; do sum=$((sum + $(awk '{ print ($14 + $15) * 10000 }' "/proc/$pid/stat"))); done
    echo "$sum"
}

median() { sort -n | awk '{ v[NR] = $1 } END { print v[int((NR + 1) / 2)] }'; }

# Starts one node, and waits until it answers.
start_one() {
    "$meridian" start-single-node --insecure --store "$work/one" --sql-addr "127.0.0.1:$port" 2>"$work/one.log" &
    pids+=($!)
    await meridian
}

# Starts a cluster of three processes.
start_three() {
    local node peers="127.0.0.1:$((port + 11)),127.0.0.1:$((port + 12)),127.0.0.1:$((port + 13))"
    for node in 1 2 3; do
        "$meridian" start --insecure --store "$work/three$node" --sql-addr "127.0.0.1:$((port + node - 1))" \
            --rpc-addr "127.0.0.1:$((port + 10 + node))" --join "$peers" 2>"$work/three$node.log" &
        pids+=($!)
    done
    for _ in $(seq 100); do
        "$meridian" init --insecure --rpc-addr "127.0.0.1:$((port + 11))" >/dev/null 2>&1 && break
        sleep 0.1
    done
}
