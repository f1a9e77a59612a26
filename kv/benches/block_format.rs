//! Compares block sizes and compression: `cargo bench -p kv --bench block_format -- [ROWS]`.
//!
//! The rows resemble an order table: integers, a timestamp, a status and a few words. The block
//! cache is far smaller than the data, so each read decodes its block from the page cache.

#![expect(clippy::print_stdout, reason = "the benchmark prints its results")]
#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed benchmark")]
#![expect(clippy::disallowed_methods, reason = "this measures real time and files")]

use std::ops::ControlFlow;
use std::path::Path;
use std::time::Instant;

use bytes::Bytes;
use kv::engine::fjall::{FjallEngine, FjallOptions};
use kv::engine::{BulkOp, Engine, EngineBatch, RunBuilder};
use kv::keys::{self, Space};
use xxhash_rust::xxh3::xxh3_64_with_seed;

const READS: u64 = 50_000;
const WORDS: &str = "parcel left with neighbour customer asked for refund gift wrap express \
    delivery call before noon fragile second attempt invoice sent address changed back door";

fn random(row: u64, column: u64) -> u64 {
    xxh3_64_with_seed(&row.to_le_bytes(), column)
}

fn key(row: u64) -> Bytes {
    keys::engine_key(Space::Data, &row.to_be_bytes(), &[])
}

fn batch(rows: u64) -> EngineBatch {
    let (words, mut run) = (WORDS.split(' ').collect::<Vec<_>>(), RunBuilder::default());
    for row in 0..rows {
        let numbers = [row, random(row, 0) % 100_000, random(row, 1) % 9_999, row * 977_123];
        let mut value = numbers.map(u64::to_le_bytes).concat();
        value.extend(["open", "paid", "shipped"][random(row, 2) as usize % 3].bytes());
        for column in 3..11 {
            value.push(b' ');
            value.extend(words[random(row, column) as usize % words.len()].bytes());
        }
        run.push(&row.to_be_bytes(), &value);
    }
    let (mut batch, value_prefix) = (EngineBatch::default(), Bytes::from_static(b"0123456789"));
    batch.push_bulk(BulkOp::Ingest { run: run.finish().unwrap(), value_prefix });
    batch
}

fn bytes_in(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_in(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.len()),
    }
}

fn nanos_each(count: u64, work: impl FnOnce()) -> u128 {
    let began = Instant::now();
    work();
    began.elapsed().as_nanos() / u128::from(count)
}

fn main() {
    // `cargo test --all-targets` runs this program too, without the flag.
    if !std::env::args().any(|argument| argument == "--bench") {
        return;
    }
    let rows = std::env::args().find_map(|argument| argument.parse().ok()).unwrap_or(1_000_000);
    let batch = batch(rows);
    println!("| Blocks | Bytes per row | Write, ns per row | Scan, ns per row | Point read, ns |");
    println!("|---|---|---|---|---|");
    for (kib, is_compressed) in [(4, false), (4, true), (8, true), (16, true), (64, true)] {
        let options = FjallOptions {
            block_bytes: kib << 10,
            is_compressed,
            cache_bytes: 16 << 20,
            row_cache_bytes: 1 << 16,
            ingest_bytes_min: 0,
            ..FjallOptions::default()
        };
        let dir = tempfile::tempdir().unwrap();
        let engine = FjallEngine::open_with(dir.path(), &options).unwrap();
        let write = nanos_each(rows, || engine.apply(batch.clone()).unwrap());
        let size = bytes_in(&dir.path().join("keyspaces")) as f64 / rows as f64;
        let view = engine.snapshot();
        let scan = nanos_each(rows, || {
            view.visit(key(0)..key(rows), false, &mut |_, _| Ok(ControlFlow::Continue(())))
                .unwrap();
        });
        let reads = READS.min(rows / 20).max(1);
        let read = nanos_each(reads, || {
            (0..reads)
                .for_each(|n| assert!(view.get(&key(random(n, 99) % rows)).unwrap().is_some()));
        });
        let codec = if is_compressed { "LZ4" } else { "uncompressed" };
        println!("| {kib} KiB, {codec} | {size:.1} | {write} | {scan} | {read} |");
    }
}
