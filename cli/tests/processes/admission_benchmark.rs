//! Measures admission control and the cost of monitoring: `cargo xtask admission`.
//!
//! `MERIDIAN` selects the binary, `ROWS` the table size, and `PARTS` some of `mixed`, `overload`,
//! `statistics` and `cluster`. The clients do little besides system calls, so the figures do not
//! depend on how this test was compiled. Linux only.
//!
//! Metrics cannot be switched off. To measure their cost, set `BASELINE` to a binary without them.

use std::collections::BTreeMap;
use std::io::{self, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use crate::harness::{Node, eventually, free};

const POINT_READ: &str = "SELECT v FROM t WHERE k = #";
/// Point reads choose among this many rows.
const HOT_ROWS: u32 = 20_000;
const SCAN: &str = "SELECT count(*), sum(v) FROM t WHERE pad > '8'";
const SORT: &str = "SELECT k FROM t ORDER BY pad OFFSET 100000000";
const SMALL_SORT: &str = "SELECT k FROM t WHERE k <= 100000 ORDER BY pad OFFSET 100000";
/// Clients during overload. A tenth of them saturates a small machine.
const CROWD: usize = 400;
const SQL_MEMORY_MIB: u64 = 512;

struct Client(BufReader<TcpStream>);

impl Client {
    fn connect(node: &Node) -> Client {
        let stream = TcpStream::connect(&node.sql).unwrap();
        stream.set_nodelay(true).unwrap();
        let mut client = Client(BufReader::new(stream));
        let error = client.call(b"", b"\0\x03\0\0user\0root\0database\0defaultdb\0").unwrap();
        assert_eq!(error, None);
        client
    }

    /// Sends a message and reads up to ReadyForQuery. Returns the SQLSTATE of an error.
    fn call(&mut self, tag: &[u8], body: &[u8]) -> io::Result<Option<String>> {
        let length = (body.len() as u32 + 5).to_be_bytes();
        self.0.get_mut().write_all(&[tag, &length, body, b"\0"].concat())?;
        let (mut head, mut error) = ([0; 5], None);
        while head[0] != b'Z' {
            self.0.read_exact(&mut head)?;
            let [tag, length @ ..] = head;
            let mut body = vec![0; u32::from_be_bytes(length) as usize - 4];
            self.0.read_exact(&mut body)?;
            if tag == b'E' {
                let state = body.split(|byte| *byte == 0).find_map(|it| it.strip_prefix(b"C"));
                error = state.map(|state| String::from_utf8_lossy(state).into_owned());
            }
        }
        Ok(error)
    }
}

struct Measured {
    /// Successful statements per second.
    rate: f64,
    p99: Duration,
    errors: BTreeMap<String, u64>,
}

/// Lets clients repeat a statement while `during` runs. A final `#` stands for a random key.
fn load<T>(node: &Node, clients: usize, sql: &str, during: impl FnOnce() -> T) -> (Measured, T) {
    /// Ends the clients, also after a panic.
    struct HangUp(TcpStream);
    impl Drop for HangUp {
        fn drop(&mut self) {
            let _ = self.0.shutdown(Shutdown::Both);
        }
    }
    let repeat = |mut client: Client| {
        let mut results = Vec::new();
        loop {
            let text = match sql.strip_suffix('#') {
                Some(start) => format!("{start}{}", fastrand::u32(1..=HOT_ROWS)),
                None => sql.to_owned(),
            };
            let sent = Instant::now();
            let Ok(error) = client.call(b"Q", text.as_bytes()) else { return results };
            results.push((sent, Instant::now(), error));
        }
    };
    let clients: Vec<_> = (0..clients).map(|_| Client::connect(node)).collect();
    scope(|threads| {
        let sockets: Vec<_> =
            clients.iter().map(|it| HangUp(it.0.get_ref().try_clone().unwrap())).collect();
        let running: Vec<_> =
            clients.into_iter().map(|client| threads.spawn(move || repeat(client))).collect();
        let (start, result, end) = (Instant::now(), during(), Instant::now());
        drop(sockets);
        let (mut latencies, mut errors) = (Vec::new(), BTreeMap::new());
        for (sent, answered, error) in running.into_iter().flat_map(|it| it.join().unwrap()) {
            match error {
                Some(state) => *errors.entry(state).or_default() += 1,
                None if (start..end).contains(&answered) => latencies.push(answered - sent),
                None => {}
            }
        }
        let count = latencies.len();
        let p99 = match count {
            0 => end - start,
            _ => *latencies.select_nth_unstable(count * 99 / 100).1,
        };
        (Measured { rate: count as f64 / (end - start).as_secs_f64(), p99, errors }, result)
    })
}

fn load_for(node: &Node, clients: usize, sql: &str, millis: u64) -> Measured {
    load(node, clients, sql, || sleep(Duration::from_millis(millis))).0
}

fn print(name: &str, Measured { rate, p99, errors }: &Measured, base: f64) {
    let errors = if errors.is_empty() { String::new() } else { format!("  errors {errors:?}") };
    eprintln!("{name:<46}{rate:>10.1}/s {:>5.0}%  p99 {p99:>7.1?}{errors}", 100.0 * rate / base);
}

fn timed(node: &Node, sql: &str) -> Duration {
    let start = Instant::now();
    node.sql(sql);
    start.elapsed()
}

/// The share of a core that nodes use in the next `time`.
fn cpu(nodes: &[&Node], time: Duration) -> f64 {
    let ticks = |node: &&Node| -> f64 {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", node.id())).unwrap();
        stat.split(' ').skip(13).take(2).map(|field| field.parse::<f64>().unwrap()).sum()
    };
    let before: f64 = nodes.iter().map(ticks).sum();
    sleep(time);
    (nodes.iter().map(ticks).sum::<f64>() - before) / 100.0 / time.as_secs_f64()
}

fn wait_until_idle(node: &Node) {
    eventually("the node rests", || {
        (cpu(&[node], Duration::from_millis(300)) < 0.12).then_some(())
    });
}

fn resident_mib(node: &Node) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.id())).unwrap();
    let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.strip_suffix("kB"));
    kib.unwrap().trim().parse::<u64>().unwrap() >> 10
}

fn create_table(node: &Node, rows: u32) {
    node.sql("CREATE TABLE t (k int PRIMARY KEY, v int, pad text)");
    node.sql(&format!("INSERT INTO t SELECT g, g, md5(g::text) FROM generate_series(1, {rows}) g"));
    node.sql("ANALYZE t");
    load_for(node, 8, POINT_READ, 1_500);
    wait_until_idle(node);
}

fn mixed(node: &Node, backups: &std::path::Path) {
    node.sql(SCAN);
    let scans_alone = load_for(node, 6, SCAN, 2_000);
    print("six scans alone", &scans_alone, scans_alone.rate);
    eprintln!("index build alone: {:.1?}", timed(node, "CREATE INDEX ON t (pad)"));
    for clients in [1, 8] {
        node.sql("DROP INDEX t_pad_idx");
        wait_until_idle(node);
        // An index build may split the range, which empties the column cache. `scans_alone` had it.
        node.sql(SCAN);
        let reads = || load_for(node, clients, POINT_READ, 3_000);
        let alone = reads();
        print(&format!("point reads, {clients} client(s)"), &alone, alone.rate);
        let (scans, beside) = load(node, 6, SCAN, reads);
        print("  beside six scans", &beside, alone.rate);
        print("    the scans", &scans, scans_alone.rate);
        print("  beside two sorts", &load(node, 2, SORT, reads).1, alone.rate);
        let backup = format!("BACKUP TABLE t INTO '{}/{clients}'", backups.display());
        for (name, sql) in [("a backup", &*backup), ("an index build", "CREATE INDEX ON t (pad)")] {
            wait_until_idle(node);
            let (beside, took) = load(node, clients, POINT_READ, || timed(node, sql));
            print(&format!("  beside {name} of {took:.1?}"), &beside, alone.rate);
        }
    }
    node.sql("DROP INDEX t_pad_idx");
}

/// Alternates the numbers of clients, because the speed of a shared machine drifts within seconds.
fn point_read_goodput(node: &Node) {
    let clients = [4, CROWD / 10, CROWD];
    let rounds = [(); 9].map(|()| {
        wait_until_idle(node);
        clients.map(|clients| load_for(node, clients, POINT_READ, 700).rate)
    });
    let rates = [0, 1, 2].map(|at| {
        let mut rates = rounds.map(|round| round[at]);
        rates.sort_by(f64::total_cmp);
        rates[rates.len() / 2]
    });
    let percent = 100.0 * rates[2] / rates[0].max(rates[1]);
    eprintln!("median point reads by {clients:?} clients: {rates:.0?}/s, goodput {percent:.0}%");
}

fn overload(node: &Node) {
    point_read_goodput(node);
    for (name, sql, seconds) in [("point reads", POINT_READ, 3), ("sorts", SMALL_SORT, 14)] {
        wait_until_idle(node);
        let before = resident_mib(node);
        let rates = [4, CROWD / 10].map(|clients| load_for(node, clients, sql, 2_500).rate);
        eprintln!("{name} by 4 and {} clients: {rates:.1?}/s", CROWD / 10);
        let sample = |_| {
            sleep(Duration::from_millis(100));
            resident_mib(node)
        };
        let (crowd, peak) = load(node, CROWD, sql, || (0..10 * seconds).map(sample).max().unwrap());
        print(&format!("  goodput of {CROWD} clients"), &crowd, rates[0].max(rates[1]));
        eprintln!("  resident: {before} MiB idle, {peak} MiB peak; SQL limit {SQL_MEMORY_MIB} MiB");
    }
}

/// Prints the median loss in many brief comparisons, each of which returns a ratio of rates.
fn print_cost(name: &str, ratio: impl Fn() -> f64) {
    let mut costs = [(); 21].map(|()| 100.0 * (1.0 - ratio()));
    costs.sort_by(f64::total_cmp);
    let (low, median, high) = (costs[5], costs[10], costs[15]);
    eprintln!("{name}: {median:.1}% (quartiles {low:.1}% and {high:.1}%)");
}

fn statistics(node: &Node, store: &std::path::Path, rows: u32) {
    let rate = |node: &Node| load_for(node, 8, POINT_READ, 250).rate;
    if let Some(binary) = std::env::var_os("BASELINE") {
        let ([sql], mut command) = (free(), std::process::Command::new(binary));
        command.args(["start-single-node", "--insecure", "--sql-addr", &sql, "--store"]).arg(store);
        let baseline = Node::spawn(command, &sql, store);
        create_table(&baseline, rows);
        print_cost("loss of point reads against BASELINE", || rate(node) / rate(&baseline));
    }
    let tracking = |what: &str| {
        node.sql(&format!("SET CLUSTER SETTING pg_stat_statements.track = '{what}'"));
        rate(node)
    };
    print_cost("cost of statement statistics", || tracking("top") / tracking("none"));
    node.sql("RESET CLUSTER SETTING pg_stat_statements.track");
}

fn lease_changes(http: &str) -> u64 {
    let (mut stream, mut metrics) = (TcpStream::connect(http).unwrap(), String::new());
    stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
    stream.read_to_string(&mut metrics).unwrap();
    let count = metrics.lines().find_map(|line| line.strip_prefix("meridian_lease_changes_total "));
    count.unwrap().parse().unwrap()
}

fn cluster(directory: &std::path::Path) {
    let (sql, rpc, http) = (free::<3>(), free::<3>(), free::<3>());
    let nodes = [0, 1, 2].map(|at| {
        let (store, join) = (directory.join(format!("n{at}")), (at > 0).then_some(&*rpc[0]));
        let flags = ["--http-addr", &http[at]];
        let node = Node::start_or_join(&store, &sql[at], &rpc[at], join, &flags);
        node.sql("SELECT 1");
        node
    });
    create_table(&nodes[0], 100_000);
    // The ranges gain their replicas.
    sleep(Duration::from_secs(10));
    let idle = cpu(&nodes.each_ref(), Duration::from_secs(12));
    eprintln!("three idle nodes: {:.1}% of a core", 100.0 * idle);
    let writes = || load_for(&nodes[0], 1, "UPDATE t SET v = 0 WHERE k = #", 4_000);
    let alone = writes();
    print("updates on three nodes", &alone, alone.rate);
    let leases = lease_changes(&http[0]);
    let (sorts, beside) = load(&nodes[0], CROWD, SMALL_SORT, writes);
    print(&format!("  beside {CROWD} sorting clients"), &beside, alone.rate);
    eprintln!("    the sorts: {:.1}/s, errors {:?}", sorts.rate, sorts.errors);
    eprintln!("    lease changes, including planned ones: {}", lease_changes(&http[0]) - leases);
}

#[test]
#[ignore = "a benchmark of three minutes"]
fn admission_benchmark() {
    let wants = |part| std::env::var("PARTS").map_or(true, |parts: String| parts.contains(part));
    let rows = std::env::var("ROWS").map_or(1_000_000, |rows| rows.parse().unwrap());
    let directory = tempfile::tempdir().unwrap();
    let limit = format!(r#"set -- "$@" --sql-memory {SQL_MEMORY_MIB}MiB"#);
    let node = Node::start_after(&limit, directory.path(), &free());
    create_table(&node, rows);
    if wants("statistics") {
        statistics(&node, &directory.path().join("baseline"), rows);
    }
    if wants("mixed") {
        mixed(&node, &directory.path().join("backups"));
    }
    if wants("overload") {
        overload(&node);
    }
    drop(node);
    if wants("cluster") {
        cluster(directory.path());
    }
}
