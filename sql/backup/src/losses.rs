//! Finds the dropped and truncated tables of a database in the history of its catalog.

use std::collections::BTreeMap;
use std::time::Duration;

use sql_catalog::descriptor::{Descriptor, ObjectKind, TableId};
use sql_catalog_store::codec;
use sql_catalog_store::image::{self, Contents};
use sql_catalog_store::store::commit_mark;
use sql_rows::{OrSql, Spans, row};
use sql_statement::context::StatementContext;
use sql_statement::engine::SqlEngine;
use sql_values::error::{SqlResult, SqlState};
use txn::Timestamp;
use txn::db::TxnOptions;
use txn::feed::{FeedOptions, History};
use txn::garbage::GarbageConfig;

use crate::source::snapshot_time;

/// The search gives up if not even this much of the history is readable.
const SHORTEST_HISTORY: Duration = Duration::from_secs(1);

/// A commit that dropped or truncated a table.
pub(crate) struct Loss {
    pub(crate) table: Identity,
    pub(crate) is_drop: bool,
    /// The last timestamp before the commit.
    pub(crate) before: Timestamp,
    /// From then on, garbage collection may remove the table's rows or its definition.
    pub(crate) expiry: Timestamp,
}

/// What names a table at one time.
#[derive(Clone)]
pub(crate) struct Identity {
    id: TableId,
    pub(crate) schema: String,
    pub(crate) name: String,
    pub(crate) owner: u32,
    /// The shortest GC age of its rows.
    age: Duration,
}

impl Identity {
    fn of(engine: &SqlEngine, object: &Descriptor) -> Option<Identity> {
        let is_table = object.object_kind() == ObjectKind::Table;
        let table = object.relation().filter(|table| is_table && !table.is_temporary())?;
        let schema = table.schema.clone();
        let name = table.name.clone();
        let spans = match table.shards() {
            Some(_) => Spans::of_rows(table),
            None => row::table_span(table.place()).into(),
        };
        let age = spans.iter().map(|span| garbage_age(engine, &span.start)).min()?;
        Some(Identity { id: table.id, schema, name, owner: table.rights.own.owner, age })
    }
}

fn garbage_age(engine: &SqlEngine, key: &[u8]) -> Duration {
    engine.db.zone_config_at(key).garbage_age.unwrap_or(GarbageConfig::default().age)
}

/// Returns the losses that can still be undone, the newest first.
pub(crate) async fn all(cx: &StatementContext<'_>) -> SqlResult<Vec<Loss>> {
    let engine = cx.session.engine;
    let now = snapshot_time(engine, None).await?;
    engine.env.clock.reach(now).await;
    let mut length = garbage_age(engine, &image::descriptor_span(engine.database).start);
    let mut losses = loop {
        match Box::pin(between(cx, now.saturating_sub(length), now)).await {
            // The GC age has been raised, and the history is still shorter.
            Err(error)
                if error.state == SqlState::SNAPSHOT_TOO_OLD && length > SHORTEST_HISTORY =>
            {
                length = length * 7 / 8;
            }
            losses => break losses?,
        }
    };
    losses.retain(|loss| loss.expiry > now);
    losses.sort_by(|a, b| b.before.cmp(&a.before).then(a.table.id.cmp(&b.table.id)));
    Ok(losses)
}

async fn between(
    cx: &StatementContext<'_>,
    from: Timestamp,
    to: Timestamp,
) -> SqlResult<Vec<Loss>> {
    let engine = cx.session.engine;
    let descriptors = image::descriptor_span(engine.database);
    let marks = commit_mark::span(engine.database);
    let catalog_age = garbage_age(engine, &descriptors.start);
    let loss = |table: Identity, is_drop, commit: Timestamp| {
        let before = commit.prev().unwrap_or_default();
        let expiry = before.saturating_add(catalog_age.min(table.age));
        Loss { table, is_drop, before, expiry }
    };
    let mut txn = engine.db.begin(TxnOptions { as_of: Some(to), ..TxnOptions::default() });
    let present = Contents::read(&mut txn, engine.database).await?.descriptors;
    let spans = vec![descriptors.clone(), marks];
    let feed = engine.db.subscribe_spans(spans, from, FeedOptions::default());
    let mut history = History::new(feed.with_old_values(), to);
    // Each table's identity before each change of its descriptor. These precede all marks.
    let mut earlier = BTreeMap::new();
    let mut losses = Vec::new();
    let mut held = cx.memory().reserve();
    while let Some(page) = history.next_page().await.or_sql()? {
        for change in page {
            let commit = Timestamp::from_raw(change.ts);
            if descriptors.contains(&change.key) {
                let old = change.old.as_deref().map(codec::decode_table).transpose()?;
                let Some(table) = old.as_ref().and_then(|old| Identity::of(engine, old)) else {
                    continue;
                };
                held.grow(2 * (size_of::<Loss>() + table.schema.len() + table.name.len()))?;
                if change.value.is_none() {
                    losses.push(loss(table.clone(), true, commit));
                }
                earlier.insert((table.id, commit), table);
            } else if let (Some(id), Some(mark)) =
                (commit_mark::table_of(&change.key), &change.value)
                && commit_mark::has_truncation(mark)?
            {
                let next = earlier.range((id, commit)..=(id, Timestamp::MAX)).next();
                let table = next.map(|(_, table)| table.clone());
                let Some(table) = table.or_else(|| Identity::of(engine, present.get(&id)?)) else {
                    continue;
                };
                held.grow(size_of::<Loss>() + table.schema.len() + table.name.len())?;
                losses.push(loss(table, false, commit));
            }
        }
        cx.session.interrupt.give_way().await?;
    }
    Ok(losses)
}
