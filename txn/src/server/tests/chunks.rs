//! The column cache under writes: a comparison with ordinary scans, and the work that a scan does.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use kv::env::Rng;
use kv::mutant::Mutant;

use super::*;
use crate::db::{Config, Db, Txn, TxnOptions, bulk};
use crate::ingest::IngestOptions;
use crate::processor::{Column, Run, ScanOutput, ScanProcessor, ScanProgram, ScanTask};
use crate::rows::Rows;
use crate::testing::{ProposalFault, TestRng};

/// A program is a list of one-letter column names. A cell has that name, the key and the value.
#[derive(Clone, Default)]
struct Letters {
    keys: Vec<Bytes>,
    work: Arc<Work>,
}

#[derive(Default)]
struct Work {
    decoded_cells: AtomicUsize,
    splices: AtomicUsize,
    folds: AtomicUsize,
}

fn cell(name: u8, (key, value): (&[u8], &[u8])) -> Bytes {
    [&[name][..], key, b"=", value, b" "].concat().into()
}

fn column(cells: Vec<Bytes>) -> Column {
    Column { bytes: cells.len(), unpacked_bytes: cells.len(), values: Arc::new(cells) }
}

fn cells(column: &Column) -> &[Bytes] {
    column.values.downcast_ref::<Vec<Bytes>>().unwrap()
}

fn join(base: Option<&Column>, patches: Option<&Column>, runs: &[Run]) -> Option<Column> {
    let mut joined = Vec::new();
    for run in runs {
        let source = if run.is_patch { patches } else { base };
        joined.extend_from_slice(cells(source?).get(run.rows.clone())?);
    }
    Some(column(joined))
}

impl Letters {
    fn column(&self, key: &Bytes, rows: &Rows) -> Column {
        self.work.decoded_cells.fetch_add(rows.len(), Relaxed);
        column(rows.iter().map(|row| cell(key[0], row)).collect())
    }
}

impl ScanProcessor for Letters {
    fn prepare(&self, program: &Bytes) -> Option<Arc<dyn ScanProgram>> {
        let keys = program.chunks(1).map(Bytes::copy_from_slice).collect();
        Some(Arc::new(Letters { keys, work: self.work.clone() }))
    }

    fn fold(
        &self,
        key: &Bytes,
        base: Option<&Column>,
        rows: &Rows,
        runs: &[Run],
    ) -> Option<Column> {
        self.work.folds.fetch_add(1, Relaxed);
        join(base, Some(&self.column(key, rows)), runs)
    }
}

impl ScanProgram for Letters {
    fn column_keys(&self) -> &[Bytes] {
        &self.keys
    }

    fn decode(&self, rows: &Rows, positions: &[usize]) -> Option<Vec<Column>> {
        Some(positions.iter().map(|at| self.column(&self.keys[*at], rows)).collect())
    }

    fn splice(
        &self,
        _: usize,
        base: Option<&Column>,
        patches: Option<&Column>,
        runs: &[Run],
    ) -> Option<Column> {
        self.work.splices.fetch_add(1, Relaxed);
        join(base, patches, runs)
    }

    fn start(&self) -> Option<Box<dyn ScanTask + '_>> {
        Some(Box::new(Text::default()))
    }
}

#[derive(Default)]
struct Text(Vec<u8>);

impl ScanTask for Text {
    fn push(&mut self, rows: usize, columns: &[Column]) -> Option<()> {
        for row in 0..rows {
            for column in columns {
                self.0
                    .extend_from_slice(cells(column).get(row).map_or(&b"?"[..], |cell| &cell[..]));
            }
        }
        Some(())
    }

    fn finish(self: Box<Self>) -> Option<Arc<dyn ScanOutput>> {
        Some(Arc::new(*self))
    }
}

impl ScanOutput for Text {
    fn matched_rows(&self) -> usize {
        0
    }

    fn bytes(&self) -> usize {
        self.0.len()
    }

    fn to_bytes(&self) -> Bytes {
        self.0.clone().into()
    }
}

fn row(number: u64) -> Bytes {
    key(&format!("k{number:05}"))
}

/// What the processed scans of a span did.
#[derive(Debug, Default, PartialEq)]
struct Scanned {
    engine_rows: usize,
    cached_rows: usize,
    declines: usize,
}

struct Table {
    cluster: Arc<LocalCluster>,
    db: Db,
    work: Arc<Work>,
    chunk_rows: u32,
}

impl Table {
    async fn new(
        cluster: Arc<LocalCluster>,
        rows: impl Iterator<Item = u64>,
        chunk_rows: u32,
    ) -> Table {
        let (processor, config) = (Letters::default(), Config::default());
        cluster.server().set_scan_processor(Arc::new(processor.clone()));
        let db = Db::new(cluster.env.clone(), cluster.clone(), config);
        let table = Table { cluster, db, work: processor.work, chunk_rows };
        table.write(rows.map(|number| (number, true))).await;
        table
    }

    /// Sets or deletes rows in one transaction.
    async fn write(&self, rows: impl IntoIterator<Item = (u64, bool)>) {
        let mut txn = self.db.begin(TxnOptions::default());
        for (number, is_put) in rows {
            match is_put {
                true => txn.put(row(number), self.value()).unwrap(),
                false => txn.delete(row(number)).unwrap(),
            }
        }
        txn.commit().await.unwrap();
    }

    fn value(&self) -> Bytes {
        self.cluster.env.clock.now().raw().to_string().into()
    }

    async fn pause(&self, millis: u64) {
        self.cluster.env.clock.sleep(Duration::from_millis(millis)).await;
    }

    fn reader(&self) -> TestTxn {
        TestTxn::new(&self.cluster, 1)
    }

    /// Scans every row with the columns `ab`.
    async fn scan_all(&self) -> Scanned {
        self.compare(&self.reader(), (0, 99_999), "ab").await.unwrap()
    }

    /// Checks that processed scans return what an ordinary scan does, which must meet neither a
    /// conflict nor an uncertain version. It skips a few rows after each decline.
    async fn compare(
        &self,
        reader: &TestTxn,
        (start, end): (u64, u64),
        names: &'static str,
    ) -> Result<Scanned, String> {
        let (mut next, mut scanned) = (row(start), Scanned::default());
        let send = async |at: &Bytes, kind| {
            let request = BatchRequest { observed: Vec::new(), ..reader.request(vec![kind]) };
            let mut response = self.cluster.try_send(at, request).await.unwrap();
            response.responses.pop().ok_or_else(|| format!("{:?}", response.error))
        };
        while next < row(end) {
            let span =
                Span { start: next.clone(), end: row(end).min(self.cluster.range_of(&next).end) };
            let (program, chunk_rows) = (names.into(), self.chunk_rows);
            let scan = ProcessScan { span, program, chunk_rows, max_chunks: 40, limit: None };
            let processed = send(&next, RequestKind::ProcessScan(Box::new(scan))).await?.processed;
            let processed = processed.unwrap();
            for piece in &processed.pieces {
                let span = Span { start: next.clone(), end: piece.end.clone() };
                let rows =
                    send(&next, RequestKind::Scan(Scan { span, ..Scan::default() })).await?.rows();
                let of_row = |row: &Row| -> Vec<u8> {
                    names.bytes().flat_map(|name| cell(name, (&row.key, &row.value))).collect()
                };
                let expected = (rows.len(), &rows.iter().flat_map(of_row).collect::<Bytes>());
                let found = (piece.rows as usize, piece.output.encoded());
                if found != expected {
                    return Err(format!("from {next:?}: {found:?} instead of {expected:?}"));
                }
                scanned.engine_rows += (piece.rows - piece.cached_rows) as usize;
                scanned.cached_rows += piece.cached_rows as usize;
                next = piece.end.clone();
            }
            if processed.is_declined {
                scanned.declines += 1;
                next = (start..end).map(row).filter(|key| *key > next).nth(3).unwrap_or(row(end));
            }
        }
        Ok(scanned)
    }

    /// Returns and resets the numbers of decoded cells, splices and folded columns.
    fn take_work(&self) -> [usize; 3] {
        let Work { decoded_cells, splices, folds } = &*self.work;
        [decoded_cells, splices, folds].map(|count| count.swap(0, Relaxed))
    }
}

const KEYS: u64 = 120;

/// Random writes of every kind, between scans of random spans at random timestamps.
struct Model {
    table: Table,
    rng: TestRng,
    /// Timestamps above the GC threshold.
    times: Vec<Timestamp>,
    /// A transaction with intents on these rows.
    open: Option<(Txn, Vec<u64>)>,
}

impl Model {
    /// Returns a few neighbouring rows that are not locked, and one from anywhere.
    fn rows(&self) -> Vec<u64> {
        let near = [self.rng.below(KEYS), 30, KEYS - 8][self.rng.below(3) as usize];
        let rows = (0..self.rng.below(5)).map(|_| near + self.rng.below(8));
        let is_free = |row: &u64| self.open.as_ref().is_none_or(|(_, rows)| !rows.contains(row));
        rows.chain([self.rng.below(KEYS)]).filter(is_free).collect()
    }

    async fn write_intents(&mut self) {
        let rows = self.rows();
        let begin = || (self.table.db.begin(TxnOptions::default()), Vec::new());
        let (mut txn, mut locked) = self.open.take().unwrap_or_else(begin);
        locked.extend(rows);
        let savepoint = txn.savepoint().unwrap();
        for number in &locked {
            let value = (self.rng.below(4) > 0).then(|| self.table.value());
            bulk::write_through(&mut txn, [(row(*number), value)]).await.unwrap();
        }
        if self.rng.below(4) == 0 {
            txn.rollback_to(savepoint).unwrap();
        }
        self.open = Some((txn, locked));
    }

    /// The intents are resolved in the background, so the next scan may still find them.
    async fn end_open(&mut self) {
        if let Some((mut txn, _)) = self.open.take() {
            match self.rng.below(3) {
                0 => txn.rollback(),
                // A lease change may have aborted it.
                _ => drop(txn.commit().await),
            }
        }
    }

    async fn change_span(&mut self) {
        self.end_open().await;
        let (db, start) = (&self.table.db, self.rng.below(KEYS));
        db.clear_span(row(start)..row(start + 9)).await.unwrap();
        if self.rng.below(2) == 0 {
            let mut ingester = db.ingester(IngestOptions::default());
            (start..start + 5).for_each(|number| ingester.push(&row(number), b"loaded").unwrap());
            ingester.finish().await.unwrap();
        }
    }

    /// Proposes a write that fails or has an unknown outcome, and is not sent again.
    async fn fail_write(&mut self, step: u64) {
        self.end_open().await;
        self.table.pause(1_000).await;
        let (cluster, at) = (&self.table.cluster, format!("k{:05}", self.rng.below(KEYS)));
        let faults =
            [ProposalFault::Rejected, ProposalFault::UnknownLost, ProposalFault::UnknownApplied];
        cluster.next_proposal(faults[self.rng.below(3) as usize]);
        let mut txn = TestTxn::new(cluster, 2);
        (txn.meta.id, txn.can_forward) = (u128::from(step).to_be_bytes().to_vec().into(), true);
        let request = txn.one_phase(&[(&at, "doubtful")]);
        assert!(cluster.try_send(at.as_bytes(), request).await.is_err());
        // The quarantine of its latches ends.
        self.table.pause(61_000).await;
    }

    async fn change(&mut self, step: u64) {
        let cluster = self.table.cluster.clone();
        match self.rng.below(100) {
            0..70 => {
                let is_put = |number| (number, self.rng.below(4) > 0);
                self.table.write(self.rows().into_iter().map(is_put)).await;
            }
            70..80 => self.write_intents().await,
            80..92 => self.end_open().await,
            92 | 93 => self.change_span().await,
            94 | 95 => self.fail_write(step).await,
            96 => {
                self.end_open().await;
                cluster.change_lease(&row(self.rng.below(KEYS)));
            }
            97 | 98 if cluster.range_of(&row(90)).start == row(90) => {
                self.end_open().await;
                cluster.merge(&row(90));
            }
            97 | 98 => cluster.split("k00090"),
            _ if self.times.len() > 2 => {
                self.end_open().await;
                let kept = self.times.split_off(self.times.len() / 2);
                cluster.keep_since(std::mem::replace(&mut self.times, kept).pop().unwrap());
                cluster.server().collect(&cluster.range_of(&row(0))).await.unwrap();
            }
            _ => {}
        }
    }

    async fn scan(&mut self) -> Result<Scanned, String> {
        let rng = &self.rng;
        let age = [0, 0, 0, rng.below(4), rng.below(30)][rng.below(5) as usize];
        let ts = self.times[self.times.len().saturating_sub(1 + age as usize)];
        let mut reader = TestTxn::at(&self.table.cluster, 1, ts);
        if rng.below(3) > 0 {
            reader.meta.global_limit = ts.raw();
        }
        let start = rng.below(KEYS);
        let span = if rng.below(3) > 0 { (0, 200) } else { (start, start + 1 + rng.below(40)) };
        let names = ["", "a", "a", "ab", "ab", "cb"][rng.below(6) as usize];
        self.table.compare(&reader, span, names).await
    }
}

/// Returns the numbers of rows from the engine and the cache, and of declines and folded columns.
async fn run_model(seed: u64, mutant: Option<Mutant>) -> Result<[usize; 4], String> {
    let cluster = mutant.map_or_else(LocalCluster::new, LocalCluster::with_mutant);
    cluster.split("k00050");
    let chunk_rows = [3, 8, 40][seed as usize % 3];
    let table = Table::new(cluster, (0..KEYS - 20).step_by(2), chunk_rows).await;
    let mut model = Model { table, rng: TestRng::new(seed), times: Vec::new(), open: None };
    let mut totals = [0; 4];
    for step in 1..=400 {
        model.change(step).await;
        if model.rng.below(2) == 0 {
            model.table.pause(model.rng.below(600)).await;
        }
        model.times.push(model.table.cluster.env.clock.now());
        for _ in 0..model.rng.below(3) {
            let scanned = model.scan().await.map_err(|why| format!("step {step}: {why}"))?;
            totals[0] += scanned.engine_rows;
            totals[1] += scanned.cached_rows;
            totals[2] += scanned.declines;
        }
    }
    totals[3] = model.table.take_work()[2];
    Ok(totals)
}

#[tokio::test(start_paused = true)]
async fn cached_scans_equal_ordinary_ones_under_random_writes() {
    for seed in 1..=12 {
        let totals = run_model(seed, None).await.unwrap_or_else(|why| panic!("seed {seed}, {why}"));
        let [engine_rows, cached_rows, declines, folds] = totals;
        assert!(cached_rows > engine_rows && declines > 0 && folds > 0, "seed {seed}: {totals:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_random_writes_find_each_mutant_of_the_patches() {
    for mutant in [
        Mutant::StaleChunkCached,
        Mutant::ChunkSurvivesWrite,
        Mutant::PatchVisibleEarly,
        Mutant::PatchedIntentIgnored,
        Mutant::FoldServesOlderRead,
        Mutant::FoldDropsNewerPatches,
    ] {
        assert!(run_model(1, Some(mutant)).await.is_err(), "{mutant:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn scans_read_nothing_and_decode_little_while_a_hundredth_changes_each_second() {
    const ROWS: usize = 4_096;
    let table = Table::new(LocalCluster::new(), (0..2 * ROWS as u64).step_by(2), 1_024).await;
    assert_eq!(table.scan_all().await.engine_rows, ROWS);
    assert_eq!(table.take_work(), [2 * ROWS, 0, 0]);
    let (rng, mut folds) = (TestRng::new(1), 0);
    for round in 0..50 {
        // A tenth are inserts, and a tenth are deletions.
        let change = |_| {
            let kind = rng.below(10);
            (2 * rng.below(ROWS as u64 - 1) + u64::from(kind == 0), kind != 1)
        };
        table.write((0..8).map(change)).await;
        table.pause(200).await;
        let scanned = table.scan_all().await;
        let work = table.take_work();
        assert_eq!((scanned.engine_rows, scanned.declines), (0, 0), "round {round}");
        assert!(work[0] < 2 * ROWS / 12, "round {round}: {work:?}");
        folds += work[2];
    }
    assert!((2 * 4..=2 * 400 / 32).contains(&folds), "{folds}");
    table.scan_all().await;
    table.take_work();
    table.scan_all().await;
    assert_eq!(table.take_work()[0], 0, "scans share the decoded patches");
    table.pause(1_100).await;
    for _ in 0..16 {
        assert_eq!(table.scan_all().await.engine_rows, 0);
    }
    table.take_work();
    table.scan_all().await;
    assert_eq!(table.take_work(), [0; 3], "the writes have left no cost behind");
}

#[tokio::test(start_paused = true)]
async fn later_writes_new_columns_and_splits_keep_the_cache() {
    let table = Table::new(LocalCluster::new(), (0..640).step_by(2), 32).await;
    let mut older = table.reader();
    older.meta.global_limit = older.meta.read_ts;
    table.write((1..620).step_by(30).map(|number| (number, true))).await;
    let mut open = table.db.begin(TxnOptions::default());
    bulk::write_through(&mut open, [(row(100), None)]).await.unwrap();
    let engine_rows = async |reader: &TestTxn, span, names| {
        let scanned = table.compare(reader, span, names).await.unwrap();
        assert_eq!(scanned.declines, 0);
        scanned.engine_rows
    };
    assert_eq!(engine_rows(&older, (0, 99_999), "a").await, 320);
    assert_eq!(engine_rows(&older, (0, 99_999), "a").await, 0, "built in spite of later writes");
    assert_eq!(table.compare(&table.reader(), (100, 101), "a").await.unwrap().declines, 1);
    open.rollback();
    table.pause(1_000).await;
    assert_eq!(engine_rows(&table.reader(), (77, 333), "a").await, 0, "parts of chunks");
    assert_eq!(engine_rows(&table.reader(), (0, 99_999), "b").await, 341);
    assert_eq!(table.scan_all().await.engine_rows, 0, "the first column is still there");
    table.cluster.split("k00300");
    assert!((32..40).contains(&table.scan_all().await.engine_rows), "only the divided chunk");
}

#[tokio::test(start_paused = true)]
async fn a_queue_leaves_no_trail_of_chunks_and_reads_each_row_a_few_times() {
    let table = Table::new(LocalCluster::new(), 0..100, 32).await;
    let mut engine_rows = 0;
    for first in (0..1_000).step_by(2) {
        table
            .write([(first, false), (first + 1, false), (first + 100, true), (first + 101, true)])
            .await;
        table.pause(100).await;
        engine_rows += table.scan_all().await.engine_rows;
    }
    assert!(engine_rows < 4 * 1_100, "{engine_rows}");
    let (span, program) = (Span { start: row(0), end: row(99_999) }, Bytes::new());
    let scan = ProcessScan { span, program, chunk_rows: 32, max_chunks: 10, limit: None };
    let answer = table.reader().send("k", vec![RequestKind::ProcessScan(Box::new(scan))]).await;
    assert_eq!(answer.unwrap().remove(0).processed.unwrap().pieces[0].rows, 100);
}
