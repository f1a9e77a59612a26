//! Soak test of the storage engines: `cargo bench -p meridian --bench soak -- --duration 15m`.
//!
//! One node receives single-row transactions with random keys and incompressible values at a fixed
//! rate, 3.4 GiB by default. The test fails as soon as a resource or a write exceeds its bound. It
//! then kills the node, restarts it and counts the rows. The store is created under `TMPDIR`.
//! `MERIDIAN` selects another binary. Linux only.

#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]
#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the test watches a real process"
)]

#[expect(dead_code, reason = "shared with the process tests")]
#[path = "../tests/processes/harness.rs"]
mod harness;

use std::cell::Cell;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use clap::Parser;
use harness::{Node, connect, free};
use tokio::time::{MissedTickBehavior, interval, timeout};

const CLIENTS: u32 = 8;
const VALUE_BYTES: usize = 4 << 10;
/// A third of the time after which the disk watch stops a node.
const MAX_WRITE: Duration = Duration::from_secs(5);
/// The default sizes depend on the machine.
const CACHES: &str = r#"set -- "$@" --block-cache 192MiB --row-cache 64MiB"#;
/// The bound of each figure that [`measure`] returns.
const BOUNDS: [(&str, u64); 4] = [
    // Caches of 256 MiB and five memtables of 64 MiB, plus Raft's buffers and allocator slack.
    ("memory MiB", 1_536),
    // Twice the five memtables: a journal is deleted only when all of it has been flushed.
    ("journal MiB", 640),
    // The largest purge threshold and rewritten entries.
    ("Raft log MiB", 2_048),
    ("open files", 512),
];

#[derive(Parser)]
struct Args {
    /// How long to write, such as 30s, 15m or 2h.
    #[arg(long, default_value = "15m", value_parser = duration)]
    duration: Duration,
    /// Writes per second, of 4 KiB each.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..1_000_000))]
    rate: u32,
    /// Passed by `cargo bench`.
    #[arg(long, hide = true)]
    bench: bool,
}

fn duration(text: &str) -> Result<Duration, String> {
    let parse = |(unit, seconds): (&str, u64)| {
        let number: u32 = text.strip_suffix(unit)?.parse().ok()?;
        (number > 0).then(|| Duration::from_secs(seconds) * number)
    };
    let parsed = [("s", 1), ("m", 60), ("h", 3_600), ("", 1)].into_iter().find_map(parse);
    parsed.ok_or_else(|| "expected a positive duration such as 30s, 15m or 2h".to_owned())
}

#[derive(Default)]
struct Progress {
    rows: Cell<u64>,
    longest: Cell<Duration>,
    peaks: Cell<[u64; 4]>,
}

impl Progress {
    fn print(&self) {
        let (rows, longest) = (self.rows.get(), self.longest.get());
        eprint!(
            "{rows} rows, {} MiB, longest write {longest:.0?}",
            (rows * VALUE_BYTES as u64) >> 20
        );
        for ((name, bound), peak) in BOUNDS.iter().zip(self.peaks.get()) {
            eprint!(", {name} {peak}/{bound}");
        }
        eprintln!();
    }
}

async fn write(node: &Node, args: &Args, progress: &Progress) {
    let client = connect(&node.sql).await.unwrap();
    let insert = client.prepare("INSERT INTO soak VALUES ($1, $2)").await.unwrap();
    let rng = node::real::os_rng().unwrap();
    let mut pace = interval(Duration::from_secs(1) * CLIENTS / args.rate);
    pace.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let end = Instant::now() + args.duration;
    while Instant::now() < end {
        pace.tick().await;
        let value: Vec<u8> =
            (0..VALUE_BYTES / 8).flat_map(|_| rng.next_u64().to_le_bytes()).collect();
        let began = Instant::now();
        let written = timeout(MAX_WRITE, client.execute(&insert, &[&&value[..16], &value])).await;
        written.unwrap_or_else(|_| panic!("a write took more than {MAX_WRITE:?}")).unwrap();
        progress.longest.update(|longest| longest.max(began.elapsed()));
        progress.rows.update(|rows| rows + 1);
    }
}

fn measure(node: &Node, store: &Path) -> [u64; 4] {
    let process = Path::new("/proc").join(node.id());
    let peak_kib = node.memory_kib("VmHWM");
    let mib = |dir: &str, suffix: &str| {
        let files = fs::read_dir(store.join(dir)).unwrap().flatten();
        let files = files.filter(|file| file.file_name().to_string_lossy().ends_with(suffix));
        let bytes: u64 = files.flat_map(|file| file.metadata()).map(|file| file.len()).sum();
        assert!(bytes > 0, "no files to measure in {dir}");
        bytes >> 20
    };
    let open_files = fs::read_dir(process.join("fd")).unwrap().count() as u64;
    [peak_kib >> 10, mib("data", ".jnl"), mib("log", ""), open_files]
}

/// Checks the bounds every second. Never returns.
async fn watch(node: &Node, store: &Path, progress: &Progress) {
    let (mut pace, mut peaks) = (interval(Duration::from_secs(1)), [0; 4]);
    for second in 1_u64.. {
        pace.tick().await;
        for ((peak, now), (name, bound)) in peaks.iter_mut().zip(measure(node, store)).zip(BOUNDS) {
            assert!(now <= bound, "{name}: {now} exceeds {bound} after {second} s");
            *peak = now.max(*peak);
        }
        progress.peaks.set(peaks);
        if second.is_multiple_of(30) {
            progress.print();
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    // `cargo test --all-targets` runs this program too, without the flag.
    if !std::env::args().any(|argument| argument == "--bench") {
        return eprintln!("soak test skipped: run it with cargo bench");
    }
    let args = Args::parse();
    let (directory, addresses) = (tempfile::tempdir().unwrap(), free());
    let node = Node::start_after(CACHES, directory.path(), &addresses);
    node.sql("CREATE TABLE soak (key bytea PRIMARY KEY, value bytea)");
    let (store, progress) = (directory.path().join("alone"), Progress::default());
    let writers = (0..CLIENTS).map(|_| write(&node, &args, &progress));
    tokio::select! {
        biased;
        () = watch(&node, &store, &progress) => {}
        _ = futures::future::join_all(writers) => {}
    }
    progress.print();
    let (rows, planned) = (progress.rows.get(), args.duration.as_secs() * u64::from(args.rate));
    assert!(rows >= planned / 2, "only {rows} of {planned} writes were made: lower --rate");
    drop(node);
    let node = Node::start_alone(directory.path(), &addresses);
    let found = node.sql("SELECT count(*) FROM soak WHERE key = substring(value FROM 1 FOR 16)");
    assert_eq!(found.trim(), rows.to_string(), "rows after a kill and a restart");
    eprintln!("soak test passed");
}
