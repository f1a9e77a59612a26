//! Keeps restored sequences ahead of the restored rows.
//!
//! A sequence advances in a transaction of its own, whose timestamp can be later than that of the
//! row that uses the value. Its position at the restored time would therefore issue values again.
//!
//! - BACKUP-SEQUENCES-1. A value is allocated before its row is written. Once all rows at a
//!   timestamp have been read, the sequence's history up to the present includes every value in
//!   them.
//! - BACKUP-SEQUENCES-2. A restored sequence stands at the furthest position in that history.
//!
//! No other counter needs this: hidden row IDs and large object OIDs are random, and objects get
//! new IDs.

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::database::{DatabaseId, QualifiedTableId};
use sql_catalog::descriptor::sequence::SequenceState;
use sql_catalog_store::image::{self, Image};
use sql_catalog_store::{salvage, sequence};
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::Mutant;
use txn::db::{Access, TxnHandle, TxnOptions};
use txn::feed::FeedOptions;

use crate::manifest::Record;
use crate::selection;
use crate::source::{Source, snapshot_time};
use crate::spans::{self, Span};
use crate::state::RestorePlan;

/// Returns the furthest positions of the cluster's sequences that have moved on since the source's
/// time. `spans` hold their states. The caller must have read the rows (BACKUP-SEQUENCES-1).
async fn later_positions(source: &Source<'_>, spans: Vec<Span>) -> SqlResult<Vec<Record>> {
    if spans.is_empty() {
        return Ok(Vec::new());
    }
    let db = &source.engine.db;
    let present = snapshot_time(source.engine, None).await?;
    let mut past = db.begin(TxnOptions::default());
    past.look_back(source.at).or_sql()?;
    let mut image = Image::default();
    let mut seen = BTreeSet::new();
    let mut moved = BTreeSet::new();
    let ranges = spans.iter().map(Span::range).collect();
    let mut resolved = source.at;
    let mut feed = db.subscribe_spans(ranges, resolved, FeedOptions::default());
    while resolved < present {
        let batch = feed.catch_up(present).await.or_sql()?;
        resolved = batch.resolved;
        for change in batch.changes {
            let (Some(id), Some(value)) = (image::sequence_of(&change.key), change.value) else {
                continue;
            };
            if seen.insert(id) {
                let [descriptor, state, state_with_data] = image::sequence_keys(id);
                let mut keys = vec![descriptor, state];
                // The job protects no other data from garbage collection.
                keys.extend(Some(state_with_data).filter(|key| spans::overlap(&spans, key, key)));
                let found = past.read_many(&keys, Access::Plain).await.or_sql()?;
                let records = keys.into_iter().zip(found);
                image.0.extend(records.filter_map(|(key, value)| Some((key, value?))));
            }
            if image.advance_sequence(&change.key, &value)? {
                moved.insert(change.key);
            }
        }
        source.engine.env.pace().await;
    }
    let records = image.0.into_iter().filter(|(key, _)| moved.contains(key));
    Ok(records.map(|(key, value)| Record { key, value }).collect())
}

/// Returns the positions for the manifest of a backup of `spans`, whose rows have been read.
pub(crate) async fn for_manifest(source: &Source<'_>, spans: &[Span]) -> SqlResult<Vec<Record>> {
    if source.engine.env.mutation(Mutant::BackupCutsSequences) {
        return Ok(Vec::new());
    }
    let databases = source.image(Vec::new()).await?.databases()?;
    let mut states = Vec::new();
    for database in databases {
        let catalog = image::descriptor_span(database.id);
        if spans::cover(spans, &catalog) {
            states.push(image::sequence_span(database.id));
            states.extend(source.image(vec![catalog]).await?.state_spans(database.id)?);
        }
    }
    let states = states.iter().flat_map(|all| spans::within(spans, all)).map(|span| span.range());
    later_positions(source, spans::merged(states.collect())).await
}

/// Returns the spans of the states among the data that a plan needs. Each may cost a file.
fn needed_states(image: &Image, plan: &RestorePlan) -> SqlResult<Vec<Range<Bytes>>> {
    let mut states = Vec::new();
    for database in plan.databases.iter().map(|database| DatabaseId(database.source)) {
        let mut own = image.state_spans(database)?;
        if !plan.tables.is_empty() {
            let all = &mut image.contents(database)?.descriptors;
            selection::revert_schema_changes(all);
            let chosen = selection::with_parts(all, &plan.tables);
            selection::isolate(all, &chosen, &[]);
            let needed = selection::with_dependencies(all, &chosen, |_| true)?;
            own.retain(|span| {
                image::sequence_of(&span.start).is_some_and(|it| needed.contains(&it.id))
            });
        }
        states.append(&mut own);
    }
    Ok(states)
}

/// Adds the states that lie among the data to an image, and moves all sequences of the plan's
/// databases to their furthest positions (BACKUP-SEQUENCES-2). For a copy, the caller must have
/// read the rows.
pub(crate) async fn advance(
    source: &Source<'_>,
    image: &mut Image,
    plan: &RestorePlan,
) -> SqlResult<()> {
    let mut states = needed_states(image, plan)?;
    if !states.is_empty() {
        image.0.append(&mut source.image(states.clone()).await?.0);
    }
    states.extend(plan.databases.iter().map(|it| image::sequence_span(DatabaseId(it.source))));
    states.retain(|span| image.0.range(span.clone()).next().is_some());
    let spans = spans::merged(states);
    if spans.is_empty() || source.engine.env.mutation(Mutant::RestoreCutsSequences) {
        return Ok(());
    }
    if source.is_cluster() {
        let positions = later_positions(source, spans).await?;
        image.0.extend(positions.into_iter().map(|Record { key, value }| (key, value)));
        return Ok(());
    }
    source.visit_later(&spans, |key, value| image.advance_sequence(key, value).map(drop)).await
}

/// Moves an existing sequence, which a restored table will use, up to the backup's position.
pub(crate) async fn catch_up(
    txn: &mut TxnHandle,
    id: QualifiedTableId,
    position: SequenceState,
) -> SqlResult<()> {
    let Some(stored) = sequence::lock(txn, id).await.or_sql()?? else { return Ok(()) };
    let Some(definition) = stored.table.sequence() else { return Ok(()) };
    let state = stored.state.unwrap_or_else(|| definition.beginning());
    let next = salvage::furthest(definition, state, &[position]);
    if next == state {
        return Ok(());
    }
    // As after `setval`, the new stamp voids the values that nodes have reserved ahead.
    let place = sequence::Place::new(id, definition);
    sequence::put(txn, place, SequenceState { stamp: state.stamp + 1, ..next }).or_sql()
}
