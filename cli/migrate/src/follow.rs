//! Applies the source's stream to the target.
//!
//! One transaction of the target holds many whole transactions of the source, and the position after
//! them. The source learns of a position only once the target has stored it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use cli_client::pgoutput::{self, Cell, Change, Lsn, Message, Relation, Tuple};

use crate::batch::{BATCH_BYTES, Batch};
use crate::connection::{Connection, Interruption};
use crate::definitions::SchemaChange;
use crate::migration::Migration;
use crate::refused::Refused;
use crate::state::copies;
use crate::tables::{Key, Table};
use crate::text::list;
use crate::{history, slot};

/// How long changes are collected for one commit. A slow target gets larger batches, since it would
/// otherwise spend all its time on the fixed cost of each.
const MIN_BATCH_TIME: Duration = Duration::from_millis(250);
const MAX_BATCH_TIME: Duration = Duration::from_secs(5);
/// What an unchanged value counts, since it has to be fetched.
const UNCHANGED_BYTES: usize = 64 << 10;
/// After this much silence, a follower with a goal asks the source for its position.
const POLL: Duration = Duration::from_millis(10);
/// How much log without changes passes before the position is stored. Storing it takes a mark, which is
/// itself logged, so an idle source would otherwise never come to rest.
const IDLE_BYTES: u64 = 16 << 10;
/// The shortest time between two comparisons of the schema.
const SCHEMA_INTERVAL: Duration = Duration::from_secs(1);
/// How many changed keys are remembered in total.
const MAX_TOUCHED_KEYS: usize = 200_000;

/// For each changed table, by its index, the changed keys. `None` stands for all its rows.
pub(crate) type Touched = BTreeMap<usize, Option<BTreeSet<Key>>>;

/// How the stream sends a table.
struct Layout {
    /// The index of the table.
    table: usize,
    /// For each column that is sent, whether it can be written.
    is_stored: Vec<bool>,
}

pub(crate) struct Follower {
    stream: Connection,
    /// The position of each table's copy, by its OID.
    copied_at: BTreeMap<u32, Lsn>,
    /// The error says how the table differs. That matters only for a change that is applied.
    layouts: BTreeMap<u32, Result<Layout, String>>,
    /// The commit position of the transaction that is arriving.
    transaction: Option<Lsn>,
    /// All transactions that committed before this have arrived.
    received: Lsn,
    /// The source has a [mark](history) at or beyond this position.
    marked: Lsn,
    batches: BTreeMap<usize, Batch>,
    batch_bytes: usize,
    /// Whether the target's transaction is open.
    has_begun: bool,
    /// How long the last batch took to write and commit.
    apply_time: Duration,
    next_schema_check: Instant,
    /// The changes that have arrived for each table, by its index.
    pub changes: BTreeMap<usize, u64>,
    /// What has changed, if that is being recorded.
    pub touched: Option<Touched>,
}

impl Follower {
    pub(crate) async fn start(migration: &mut Migration<'_>) -> anyhow::Result<Follower> {
        let name = migration.state.name();
        let position = migration.state.position;
        slot::release(&mut migration.source, &name).await?;
        slot::ensure_intact(&mut migration.source, &name, position).await?;
        let copies = copies(&mut migration.target).await?;
        // Skipping what all copies have also gets past a change that the source cannot send.
        let oldest = copies.values().map(|(position, _)| *position).min();
        let position = position.max(oldest.unwrap_or_default());
        let mut stream = migration.job.source.connect_for_replication().await?;
        let options = format!("proto_version '1', publication_names '{name}'");
        let sql = format!("START_REPLICATION SLOT {name} LOGICAL {position} ({options})");
        stream.open_stream(&sql).await?;
        Ok(Follower {
            stream,
            copied_at: copies.into_iter().map(|(oid, (position, _))| (oid, position)).collect(),
            layouts: BTreeMap::new(),
            transaction: None,
            received: position,
            marked: position,
            batches: BTreeMap::new(),
            batch_bytes: 0,
            has_begun: false,
            apply_time: Duration::ZERO,
            next_schema_check: Instant::now() + SCHEMA_INTERVAL,
            changes: BTreeMap::new(),
            touched: None,
        })
    }

    /// Applies exactly the transactions that committed before `goal`.
    pub(crate) async fn reach(
        &mut self,
        migration: &mut Migration<'_>,
        goal: Lsn,
    ) -> anyhow::Result<()> {
        let mut reported = Instant::now();
        while migration.state.position < goal {
            self.advance(migration, Some(goal)).await?;
            self.report(migration, &mut reported).await?;
        }
        Ok(())
    }

    /// Prints the lag and each table's changes, if that is due.
    pub(crate) async fn report(
        &mut self,
        migration: &mut Migration<'_>,
        reported: &mut Instant,
    ) -> anyhow::Result<()> {
        if reported.elapsed() < crate::progress::REPORT_INTERVAL || self.changes.is_empty() {
            return Ok(());
        }
        let lag = slot::lag(&mut migration.source, migration.state.position).await?;
        let changes = std::mem::take(&mut self.changes).into_iter();
        let changes =
            changes.map(|(at, count)| format!("{} {count}", migration.tables[at].shown()));
        eprintln!("Following, {lag} of WAL behind. Changes applied: {}", list(changes));
        *reported = Instant::now();
        Ok(())
    }

    /// Applies and commits what arrives within a short time.
    pub(crate) async fn advance(
        &mut self,
        migration: &mut Migration<'_>,
        goal: Option<Lsn>,
    ) -> anyhow::Result<()> {
        let time = if goal.is_some() { MAX_BATCH_TIME } else { self.apply_time };
        let deadline = Instant::now() + time.clamp(MIN_BATCH_TIME, MAX_BATCH_TIME);
        loop {
            match (self.transaction, goal) {
                // Only the transaction's Begin has been read. Its changes wait for the next call.
                (Some(commit), Some(goal)) if commit >= goal => {
                    self.received = self.received.max(goal);
                    break;
                }
                (Some(_), _) => {}
                (None, Some(goal)) if self.received >= goal => break,
                (None, _) if self.has_begun || Instant::now() >= deadline => break,
                (None, _) => {}
            }
            let patience = if goal.is_some() { POLL } else { MIN_BATCH_TIME };
            match tokio::time::timeout(patience, self.stream.read_stream()).await {
                Ok(data) => {
                    let ended = || Interruption("the source has ended the stream".to_owned());
                    self.receive(&data?.ok_or_else(ended)?, &migration.tables)?;
                }
                Err(_) => self.confirm(migration.state.position, goal.is_some()).await?,
            }
            if self.batch_bytes >= BATCH_BYTES {
                self.write(migration).await?;
            }
        }
        let is_idle = goal.is_none() && !self.has_begun && self.batches.is_empty();
        if self.received.0 > migration.state.position.0 + if is_idle { IDLE_BYTES } else { 0 } {
            let start = Instant::now();
            if self.received > self.marked {
                self.marked = history::mark(&mut migration.source, &migration.state).await?;
            }
            self.write(migration).await?;
            migration.state.position = self.received;
            migration.state.commit(&mut migration.target).await?;
            self.has_begun = false;
            self.apply_time = start.elapsed();
            migration.note_progress();
        }
        self.confirm(migration.state.position, false).await?;
        if Instant::now() >= self.next_schema_check {
            let start = Instant::now();
            migration.ensure_same_schema().await?;
            // A large catalog gets at most a twentieth of the time.
            self.next_schema_check = Instant::now() + SCHEMA_INTERVAL.max(start.elapsed() * 20);
        }
        Ok(())
    }

    async fn confirm(&mut self, stored: Lsn, wants_keepalive: bool) -> anyhow::Result<()> {
        self.stream.write_stream(&pgoutput::status(self.received, stored, wants_keepalive)).await
    }

    fn receive(&mut self, data: &[u8], tables: &[Table]) -> anyhow::Result<()> {
        match pgoutput::parse(data)? {
            // Within a transaction, the position says nothing about what has arrived.
            Message::Keepalive(_) if self.transaction.is_some() => {}
            Message::Keepalive(end) | Message::Commit(end) => {
                self.transaction = None;
                self.received = self.received.max(end);
            }
            Message::Begin(commit) => self.transaction = Some(commit),
            Message::Relation(relation) => {
                self.layouts.insert(relation.oid, layout(&relation, tables));
            }
            Message::Change(oid, mut change) => {
                let Some(layout) = self.layout_if_new(oid)? else { return Ok(()) };
                let at = layout.table;
                let unchanged = keep_stored(&mut change, layout);
                self.batch_bytes += data.len() + unchanged * UNCHANGED_BYTES;
                *self.changes.entry(at).or_default() += 1;
                let outcome = self.batches.entry(at).or_default().add(&tables[at], change);
                outcome.with_context(|| format!("cannot follow {}", tables[at].shown()))?;
            }
            Message::Truncate(oids) => {
                for oid in oids {
                    if let Some(at) = self.layout_if_new(oid)?.map(|layout| layout.table) {
                        self.batches.insert(at, Batch::truncated());
                        *self.changes.entry(at).or_default() += 1;
                    }
                }
            }
            Message::Other => {}
        }
        Ok(())
    }

    /// Returns the table's layout, or `None` if its copy has the arriving transaction, or will have it.
    fn layout_if_new(&self, oid: u32) -> anyhow::Result<Option<&Layout>> {
        let commit = self.transaction.context("the source sent a change outside a transaction")?;
        if self.copied_at.get(&oid).is_none_or(|copied_at| commit < *copied_at) {
            return Ok(None);
        }
        match self.layouts.get(&oid).context("the source sent a change of an unknown table")? {
            Ok(layout) => Ok(Some(layout)),
            Err(difference) => bail!(SchemaChange(difference.clone())),
        }
    }

    /// Writes the collected changes, without committing.
    async fn write(&mut self, migration: &mut Migration<'_>) -> anyhow::Result<()> {
        if !self.has_begun {
            migration.state.begin(&mut migration.target).await?;
            self.has_begun = true;
        }
        self.batch_bytes = 0;
        for (at, batch) in std::mem::take(&mut self.batches) {
            let table = &migration.tables[at];
            self.touched.iter_mut().for_each(|touched| touch(touched, at, table, &batch));
            let outcome = batch.apply(table, &mut migration.target).await;
            outcome.with_context(|| Refused::in_stream(table))?;
        }
        Ok(())
    }
}

fn touch(touched: &mut Touched, at: usize, table: &Table, batch: &Batch) {
    let total: usize = touched.values().flatten().map(BTreeSet::len).sum();
    // The source would not find the operators of other types without a search path.
    let has_plain_key =
        !table.key.is_empty() && table.key.iter().all(|at| table.columns[*at].is_built_in());
    match touched.entry(at).or_insert_with(|| Some(BTreeSet::new())) {
        Some(keys) if has_plain_key && !batch.is_truncated && total < MAX_TOUCHED_KEYS => {
            keys.extend(batch.keys().cloned());
        }
        keys => *keys = None,
    }
}

fn layout(relation: &Relation, tables: &[Table]) -> Result<Layout, String> {
    let differs = || format!("table {}.{} was altered", relation.schema, relation.name);
    let at = tables.iter().position(|table| table.oid == relation.oid).ok_or_else(differs)?;
    let table = &tables[at];
    // PostgreSQL 18 sends generated columns too.
    let is_stored = |name: &str| table.generated.iter().all(|column| column.name != name);
    let sent: Vec<_> = relation.columns.iter().filter(|column| is_stored(&column.name)).collect();
    let known = table.columns.iter().map(|it| (&it.name, it.type_oid, it.modifier));
    let is_identity = |at: usize| sent[at].is_identity;
    let is_same = (&relation.schema, &relation.name) == (&table.schema, &table.relation)
        && known.eq(sent.iter().map(|it| (&it.name, it.type_oid, it.modifier)))
        && table.key.iter().copied().all(is_identity)
        && (!table.key.is_empty() || (0..sent.len()).all(is_identity));
    let is_stored = relation.columns.iter().map(|column| is_stored(&column.name)).collect();
    if is_same { Ok(Layout { table: at, is_stored }) } else { Err(differs()) }
}

/// Removes the values of generated columns, and returns how many others are unchanged.
fn keep_stored(change: &mut Change, layout: &Layout) -> usize {
    let keep = |row: &mut Tuple| {
        let mut is_stored = layout.is_stored.iter();
        row.retain(|_| is_stored.next() == Some(&true));
        row.iter().filter(|cell| **cell == Cell::Unchanged).count()
    };
    match change {
        Change::Insert(row) | Change::Delete(row) => keep(row),
        Change::Update(old, new) => old.as_mut().map_or(0, keep) + keep(new),
    }
}
