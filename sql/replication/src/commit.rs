//! Turns the keys that were committed at one timestamp into a [`Transaction`].
//!
//! A feed returns them in key order: descriptors, the tables' marks (`sql_catalog_store::store::commit_mark`),
//! schema notes, logical messages, each table's row notes and rows, and then the rows of distributed
//! tables by slot. The commit therefore knows how to treat a row when it arrives, even if it comes in
//! many batches.
//!
//! - DECODED-COMMIT-1. The feed covers the tables that were followed just before a commit. If the commit
//!   makes a table followed, marks it or replaces its primary index, the reader ignores the feed's
//!   rows of that table and reads the table's part of the commit separately.
//!
//! A new table or a load becomes inserts, and a rewrite or backfill sends nothing. Unlike
//! PostgreSQL, the decoder never omits a value as unchanged TOAST data, and streams nothing before
//! its commit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use sql_catalog::descriptor::{IndexId, TableDescriptor, TableId};
use sql_catalog_store::store::commit_mark::{self, Reading};
use sql_catalog_store::store::schema_notes::SchemaNote;
use sql_rows::large::{self, Chunks, Loader};
use sql_rows::notes::{self, CommitNote, MessageNote, Place, Stamp};
use sql_rows::pages::{Pages, snapshot};
use sql_rows::{OrSql, Spans, row};
use sql_statement::engine::SqlEngine;
use sql_values::error::{SqlError, SqlResult};
use sql_values::memory::Pool;
use sql_values::types::TextFormat;
use txn::feed::{Change, FeedOptions, History};
use txn::{Mutant, Timestamp};

use crate::catalog::{Catalog, Earlier};
use crate::options::Format;
use crate::source::{Context, Source};
use crate::steps::{Replay, Steps};
use crate::timeline::{SortedChange, StoredChange, Timeline};
use crate::transaction::Transaction;

/// The changes that are decoded without yielding.
pub(crate) const SLICE: usize = 512;

/// The parts of a stream that decode its commits.
pub(crate) struct Decoding {
    pub(crate) engine: Arc<SqlEngine>,
    pub(crate) format: Format,
    pub(crate) text: TextFormat,
    pub(crate) pool: Pool,
    /// The catalog at the last commit whose descriptors have been applied.
    pub(crate) catalog: Catalog,
}

impl Decoding {
    pub(crate) fn context<'c>(&'c self, catalog: &'c Catalog) -> Context<'c> {
        Context { catalog, format: &self.text, pool: &self.pool }
    }
}

/// A commit whose keys are arriving.
pub(crate) struct Commit {
    pub(crate) ts: Timestamp,
    /// The changes of the catalog that have not been applied.
    descriptors: Vec<Change>,
    /// The tables that the applied ones may affect.
    pub(crate) earlier: BTreeMap<TableId, Earlier>,
    marks: BTreeMap<TableId, Bytes>,
    steps: Steps,
    /// The key prefix of the last primary index, and its table unless its rows are ignored.
    index: Option<(Vec<u8>, Option<TableId>)>,
    timeline: Timeline,
    /// The tables whose notes do not describe the commit (COMMIT-MARK-5).
    unrecorded: BTreeSet<TableId>,
    pub(crate) transaction: Transaction,
}

impl Commit {
    pub(crate) fn new(ts: Timestamp, cx: &Decoding) -> Commit {
        Commit {
            ts,
            descriptors: Vec::new(),
            earlier: BTreeMap::new(),
            marks: BTreeMap::new(),
            steps: Steps::default(),
            index: None,
            timeline: Timeline::new(&cx.pool),
            unrecorded: BTreeSet::new(),
            transaction: Transaction::new(&cx.pool, &cx.engine.env),
        }
    }

    /// Adds the feed's next change.
    pub(crate) fn add(&mut self, cx: &mut Decoding, change: &Change) -> SqlResult<()> {
        let key = &change.key;
        if let Some((prefix, table)) = &self.index
            && row::after_prefix(key, prefix).is_some()
        {
            let table = *table;
            return table.map_or(Ok(()), |id| self.add_version(cx, id, change, false));
        }
        if cx.catalog.has_key(key) {
            self.descriptors.push(change.clone());
            return Ok(());
        }
        if let Some(id) = cx.catalog.marked_by(key) {
            // Only dropping the table deletes its mark.
            self.marks.extend(change.value.clone().map(|mark| (id, mark)));
            return Ok(());
        }
        if let Some(suffix) = key.strip_prefix(&cx.catalog.schema_notes.start[..]) {
            // The deletion of a note means nothing (NOTES-4).
            if let (Some((_, place)), Some(value)) = (notes::parse_key(suffix), &change.value) {
                self.steps.add(place, SchemaNote::of(value)?);
            }
            return Ok(());
        }
        if let Some(suffix) = key.strip_prefix(&cx.catalog.messages.start[..]) {
            let Some(value) = &change.value else { return Ok(()) };
            if let Some(note) = CommitNote::of(suffix, value)? {
                self.transaction.members().add_note(note);
            } else if let Some((_, place)) = notes::parse_key(suffix) {
                self.transaction.add_message(place, &MessageNote::of(value)?, &cx.format)?;
            }
            return Ok(());
        }
        self.add_of_table(cx, change)
    }

    /// Adds the first row of an index, or a row note.
    fn add_of_table(&mut self, cx: &mut Decoding, change: &Change) -> SqlResult<()> {
        let place = row::table_of_key(&change.key);
        let place = place.ok_or_else(|| SqlError::internal("a feed returned a key of no table"))?;
        self.apply_descriptors(cx)?;
        let is_read = self.was_followed(cx, place.id)
            && !self.marks.contains_key(&place.id)
            && !cx.catalog.has_new_rows(&self.earlier, place.id);
        let Some(index) = row::index_of_key(&change.key) else {
            return if is_read { self.add_notes(cx, place.id, change) } else { Ok(()) };
        };
        // The feed may also cover the table's earlier and later primary indexes (READER-1).
        let before = cx.catalog.table_before(&self.earlier, place.id);
        let is_read = is_read && before.is_some_and(|table| table.primary_id() == index);
        self.index = Some((row::index_prefix(place, index), is_read.then_some(place.id)));
        if is_read { self.add_version(cx, place.id, change, false) } else { Ok(()) }
    }

    fn apply_descriptors(&mut self, cx: &mut Decoding) -> SqlResult<()> {
        if !self.descriptors.is_empty() {
            self.earlier = cx.catalog.apply(&cx.engine, &self.descriptors)?;
            self.descriptors = Vec::new();
            let created = self.earlier.iter().filter(|(_, earlier)| earlier.table.is_none());
            self.transaction.members().created = created.map(|(id, _)| *id).collect();
        }
        Ok(())
    }

    fn was_followed(&self, cx: &Decoding, id: TableId) -> bool {
        self.earlier.get(&id).map_or_else(|| cx.catalog.follows(id), |it| it.was_followed)
    }

    /// Returns a table's source at the end of the commit, or just before it if it drops the table.
    fn source(&self, cx: &mut Decoding, id: TableId) -> SqlResult<Option<Arc<Source>>> {
        let dropped = self.earlier.get(&id).and_then(|earlier| earlier.dropped.clone());
        dropped.unwrap_or_else(|| cx.catalog.source(id))
    }

    fn add_notes(&mut self, cx: &Decoding, id: TableId, change: &Change) -> SqlResult<()> {
        let table = cx.engine.database.place(id);
        let suffix = change.key.strip_prefix(&row::notes_prefix(table)[..]);
        match (suffix.and_then(notes::parse_key), &change.value) {
            (Some((writer, _)), Some(value)) => self.timeline.add_notes((table, writer), value),
            _ => Ok(()),
        }
    }

    fn add_version(
        &mut self,
        cx: &mut Decoding,
        id: TableId,
        version: &Change,
        is_cleared: bool,
    ) -> SqlResult<()> {
        let changes = self.timeline.add_version(version, is_cleared)?;
        changes.into_iter().flatten().try_for_each(|change| self.add_change(cx, id, change))
    }

    /// Encodes a change at once, unless it needs an earlier catalog or its large values.
    fn add_change(
        &mut self,
        cx: &mut Decoding,
        id: TableId,
        change: StoredChange<'_>,
    ) -> SqlResult<()> {
        let StoredChange { place, old, new, .. } = change;
        if !self.steps.are_absent() || old.into_iter().chain(new).any(row::is_partial) {
            return self.timeline.defer(change);
        }
        let Some(source) = self.source(cx, id)? else { return Ok(()) };
        let part = self.transaction.part_at(&source, place);
        self.transaction.add((part, place), (old, new), &cx.format, &cx.context(&cx.catalog))
    }

    /// Reads what the feed has not shown, and adds all remaining changes to the transaction.
    pub(crate) async fn complete(&mut self, cx: &mut Decoding) -> SqlResult<()> {
        self.apply_descriptors(cx)?;
        let mut replay = None;
        let mut passing = BTreeSet::new();
        if !self.steps.are_absent() {
            let (first, followed) = self.steps.rewind(&cx.catalog);
            replay = Some(first);
            passing = followed;
        }
        let new = self.earlier.keys().filter(|id| cx.catalog.has_new_rows(&self.earlier, **id));
        let mut unread: BTreeSet<TableId> = new.chain(self.marks.keys()).copied().collect();
        unread.extend(passing.iter().filter(|id| !self.was_followed(cx, **id)));
        for id in unread {
            if !self.is_recorded(cx, id)? {
                self.unrecorded.insert(id);
                Box::pin(self.read_net_changes(cx, id)).await?;
            } else if cx.catalog.follows(id) || self.was_followed(cx, id) || passing.contains(&id) {
                Box::pin(self.read_table(cx, id)).await?;
            }
        }
        self.replay(cx, replay).await
    }

    /// Returns whether a table's stamps and notes describe its part of the commit.
    fn is_recorded(&self, cx: &Decoding, id: TableId) -> SqlResult<bool> {
        if self.steps.of_table(id).is_some_and(|steps| steps.is_rewritten) {
            return Ok(false);
        }
        if let Some(mark) = self.marks.get(&id) {
            return commit_mark::is_recorded(mark);
        }
        Ok(match (cx.catalog.table_before(&self.earlier, id), cx.catalog.stored_table(id)) {
            (None, Some(created)) => created.layout.is_recorded,
            // A job replaces the index without a mark.
            (Some(before), Some(after)) => before.primary_id() == after.primary_id(),
            (_, None) => true,
        })
    }

    /// Reads a table's notes, and the rows of each primary index that it has had (DECODED-COMMIT-1).
    async fn read_table(&mut self, cx: &mut Decoding, id: TableId) -> SqlResult<()> {
        let table = cx.engine.database.place(id);
        let env = cx.engine.env.clone();
        let steps = self.steps.of_table(id).cloned().unwrap_or_default();
        let before = cx.catalog.table_before(&self.earlier, id);
        let versions = before.into_iter().chain(&steps.versions).chain(cx.catalog.stored_table(id));
        // RESTORE ingests rows before their table exists. Their stamps are those of the source.
        let restored = versions.clone().next().filter(|_| before.is_none());
        let restored = restored.map(|it| it.primary_id());
        // The timeline needs the versions in key order, where the slot precedes the index.
        let mut used = BTreeMap::new();
        for version in versions {
            let spans = Spans::of_rows(version).into_iter();
            used.extend(spans.map(|span| (span.start, (span.end, version.primary_id()))));
        }
        let mut history = self.history(cx, row::prefix_span(&row::notes_prefix(table)));
        while let Some(page) = history.next_page().await.or_sql()? {
            page.iter().try_for_each(|change| self.add_notes(cx, id, change))?;
        }
        for (start, (end, index)) in used {
            let span = start..end;
            let is_loaded = steps.loaded.contains(&index);
            if (is_loaded || restored == Some(index)) && !env.mutation(Mutant::LoadNotDecoded) {
                let mut txn = snapshot(&cx.engine.db, self.ts.prev().unwrap_or_default());
                let mut pages = Pages::new(span.clone());
                while let Some(page) = pages.next(&mut txn).await? {
                    for (key, stored) in page.iter() {
                        let stamp = if is_loaded { Stamp::of(stored)? } else { None };
                        let place = stamp.map_or(Place::FIRST, |stamp| stamp.place);
                        let insert = StoredChange { place, key, old: None, new: Some(stored) };
                        self.add_change(cx, id, insert)?;
                    }
                    env.tasks.give_way().await;
                }
            }
            let mut history = self.history(cx, span);
            let is_cleared = steps.cleared.contains(&index);
            while let Some(page) = history.next_page().await.or_sql()? {
                for versions in page.chunks(SLICE) {
                    versions.iter().try_for_each(|it| self.add_version(cx, id, it, is_cleared))?;
                    env.tasks.give_way().await;
                }
            }
        }
        Ok(())
    }

    /// Encodes the waiting changes and the truncations, each under the catalog of its place.
    async fn replay(&mut self, cx: &mut Decoding, mut replay: Option<Replay>) -> SqlResult<()> {
        let mut changes = self.timeline.take_sorted()?;
        for step in 1usize.. {
            let change = changes.next_change()?;
            if let Some(replay) = &mut replay {
                self.advance(cx, replay, change.as_ref().map_or(Place(u64::MAX), |it| it.place))?;
            }
            let Some(SortedChange { place, key, mut old, mut new }) = change else { break };
            let (table, index) = (row::table_of_key(&key).zip(row::index_of_key(&key)))
                .ok_or_else(|| SqlError::internal("a change has a key of no index"))?;
            let source = match &mut replay {
                Some(Replay { catalog, .. }) if catalog.stored_table(table.id).is_some() => {
                    catalog.source(table.id)?
                }
                _ => self.source(cx, table.id)?,
            };
            if let Some(source) = source {
                self.load(cx, (&*source.table, index), [&mut old, &mut new]).await?;
                let context = cx.context(replay.as_ref().map_or(&cx.catalog, |it| &it.catalog));
                let part = self.transaction.part_at(&source, place);
                let stored = (old.as_deref(), new.as_deref());
                self.transaction.add((part, place), stored, &cx.format, &context)?;
            }
            if step.is_multiple_of(SLICE) {
                cx.engine.env.tasks.give_way().await;
            }
        }
        Ok(())
    }

    /// Takes the steps before a place.
    fn advance(&mut self, cx: &Decoding, replay: &mut Replay, to: Place) -> SqlResult<()> {
        while let Some((place, truncation, ids)) = replay.advance(to) {
            let mut sources = Vec::new();
            for id in ids.into_iter().filter(|id| !self.unrecorded.contains(id)) {
                sources.extend(replay.catalog.source(id)?);
            }
            self.transaction.truncate_at((place, truncation), sources, &cx.format)?;
        }
        Ok(())
    }

    /// Reads a table's part of the commit by its mark, as one change for each row (DECODED-COMMIT-1).
    async fn read_net_changes(&mut self, cx: &mut Decoding, id: TableId) -> SqlResult<()> {
        let ts = self.ts;
        let mark = self.marks.get(&id).cloned();
        // Writes from before the table left a publication are sent by the catalog of their time.
        let unpublished = mark.as_deref().map(commit_mark::before_unpublishing).transpose()?;
        let mut then = unpublished.and_then(|earlier| cx.catalog.with_earlier(id, earlier));
        let catalog = then.as_ref().unwrap_or(&cx.catalog);
        let before = cx.catalog.table_before(&self.earlier, id);
        let done = commit_mark::interpret(before, catalog.stored_table(id), mark.as_deref())?;
        let is_dropped = self.earlier.get(&id).is_some_and(|it| it.dropped.is_some());
        let is_sent = catalog.follows(id) || is_dropped;
        if !done.truncations.is_empty()
            && let Some(source) = match &mut then {
                Some(then) => then.source(id)?,
                None => self.source(cx, id)?,
            }
        {
            done.truncations.into_iter().for_each(|it| self.transaction.truncate(it, &source));
        }
        let cx = &*cx;
        let catalog = then.as_ref().unwrap_or(&cx.catalog);
        let env = &cx.engine.env;
        for (stage, part) in (0..).zip(done.parts).filter(|_| is_sent) {
            let index = part.table.primary_id();
            let spans = Spans::of_rows(&part.table);
            // The source is built only for a row, because building it may fail.
            let mut number = None;
            let mut add = |to: &mut Transaction, stored: (Option<&[u8]>, Option<&[u8]>)| {
                if number.is_none() {
                    let source = catalog.source_of(&part.table)?;
                    number = Some(source.map(|it| to.begin_part(it, stage)));
                }
                let Some(Some(number)) = number else { return Ok(()) };
                to.add((number, Place::FIRST), stored, &cx.format, &cx.context(&cx.catalog))
            };
            match part.reading {
                Reading::Nothing => {}
                Reading::AllRows if env.mutation(Mutant::LoadNotDecoded) => {}
                Reading::AllRows => {
                    let mut txn = snapshot(&cx.engine.db, ts);
                    let mut pages = Pages::new(spans).loading(Loader::new(&part.table, None));
                    while let Some(page) = pages.next(&mut txn).await? {
                        for (_, row) in page.iter() {
                            add(&mut self.transaction, (None, Some(row)))?;
                        }
                        env.tasks.give_way().await;
                    }
                }
                Reading::Changes => {
                    let mut history = self.history(cx, spans);
                    while let Some(page) = history.next_page().await.or_sql()? {
                        for (at, Change { mut old, mut value, .. }) in page.into_iter().enumerate()
                        {
                            self.load(cx, (&*part.table, index), [&mut old, &mut value]).await?;
                            add(&mut self.transaction, (old.as_deref(), value.as_deref()))?;
                            if at % SLICE == 0 {
                                env.tasks.give_way().await;
                            }
                        }
                    }
                }
            }
        }
        Ok(())
    }

    /// Gives the rows of a change their large values.
    async fn load(
        &mut self,
        cx: &Decoding,
        (table, index): (&TableDescriptor, IndexId),
        rows: [&mut Option<Bytes>; 2],
    ) -> SqlResult<()> {
        let db = &cx.engine.db;
        let mut chunks = Chunks::new();
        for stored in rows {
            let Some(stored) = stored else { continue };
            if !row::is_partial(stored) {
                continue;
            }
            let loader = Loader::new(table, None).in_index(table, index);
            let mut keys = loader.keys(stored)?;
            // Any version of a chunk is the right one (LARGE-1).
            for ts in [self.ts, self.ts.prev().unwrap_or_default()] {
                keys.retain(|key| !chunks.contains_key(key));
                large::fetch(&mut snapshot(db, ts), keys.clone(), &mut chunks).await?;
            }
            // A chunk without a version was both written and deleted by the commit.
            for writer in self.timeline.writers.clone() {
                keys.retain(|key| !chunks.contains_key(key));
                for key in &keys {
                    let copy = notes::copy_key(table.place(), &writer, key);
                    let found = snapshot(db, self.ts).get(copy).await.or_sql()?;
                    chunks.extend(found.map(|chunk| (key.clone(), chunk)));
                }
            }
            *stored = loader.assemble(stored, &chunks)?;
        }
        Ok(())
    }

    /// Returns the changes of some spans in this commit.
    fn history(&self, cx: &Decoding, spans: impl Into<Spans>) -> History {
        let from = self.ts.prev().unwrap_or_default();
        let feed =
            cx.engine.db.subscribe_spans(spans.into().to_vec(), from, FeedOptions::default());
        History::new(feed.with_old_values(), self.ts)
    }
}
