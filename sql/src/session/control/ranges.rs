//! SHOW RANGES: the ranges and leaseholders of a table, index or database.

use std::collections::BTreeMap;

use sql_catalog::descriptor::distribution::SLOTS_PER_SHARD;
use sql_catalog::descriptor::{Descriptor, IndexDescriptor, TableDescriptor};
use sql_catalog_store::store::descriptors_of;
use sql_ddl::zone;
use sql_exec::sink::ResultSink;
use sql_parse::{ShowRanges, ZoneTarget};
use sql_plan::OutputColumn;
use sql_rows::{Spans, row};
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType, TextFormat};
use txn::db::RangeInfo;

use super::{Run, Tag, number, output};
use crate::session::Session;

const COLUMNS: [(&str, SqlType); 7] = [
    ("start_key", SqlType::Text),
    ("end_key", SqlType::Text),
    ("range_id", SqlType::Int8),
    ("size", SqlType::Int8),
    ("lease_holder", SqlType::Int8),
    ("replicas", SqlType::Text),
    ("voters", SqlType::Text),
];

impl Run for ShowRanges {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        let mut cx = session.statement_context()?;
        cx.current_role = cx.current_role().await?;
        cx.current_role.check_superuser("see ranges")?;
        let database = ZoneTarget::Database(cx.session.database.to_owned());
        let zone = zone::resolve(&mut cx.editor(), self.of.as_ref().unwrap_or(&database)).await?;
        // The meta range, which precedes the system range, is not listed.
        let start = zone.span.start.clone().max(bytes::Bytes::from_static(&[row::SYSTEM_PREFIX]));
        let mut spans = vec![start..zone.span.end.clone()];
        if let Some(table) = zone.table.as_ref().filter(|table| table.shards().is_some()) {
            let is_inside = |index: &&IndexDescriptor| {
                zone.span.contains(&row::index_span(table.place(), index.id).start)
            };
            let indexes = table.maintained().filter(is_inside);
            spans = indexes.flat_map(|index| Spans::of_index(table, index.id)).collect();
            spans.sort_by(|a, b| a.start.cmp(&b.start));
        }
        let mut ranges: Vec<RangeInfo> = Vec::new();
        for span in &spans {
            let start = ranges.last().map_or(&span.start, |last| (&span.start).max(&last.end));
            let rest = start.clone()..span.end.clone();
            ranges.extend(cx.session.engine.db.ranges(rest).await.map_err(sql_rows::from_txn)?);
        }
        let ends = spans.first().zip(spans.last());
        let cover = ends.map(|(first, last)| first.start.clone()..last.end.clone());
        let is_spread = zone.table.as_ref().is_some_and(|table| table.shards().is_some());
        let cover = cover.filter(|_| is_spread).unwrap_or_else(|| zone.span.clone());
        let mut all = Vec::new();
        if zone.table.is_none() {
            for database in sql_ddl::all_databases(&mut cx.editor()).await? {
                if zone.span.contains(&bytes::Bytes::from(row::database_prefix(database.id))) {
                    // An old transaction protects only its own catalog from garbage collection.
                    let mut present = Box::new(cx.session.engine.db.begin(Default::default()));
                    let is_own = database.id == cx.session.engine.database;
                    let txn = if is_own { &mut cx.open.txn } else { &mut *present };
                    all.extend(descriptors_of(txn, database.id).await?);
                }
            }
        }
        let mut tables = Tables::default();
        all.extend(zone.table.as_ref().map(Descriptor::from));
        all.iter().for_each(|table| tables.add(table));
        sink.columns(&output(&COLUMNS))?;
        for range in ranges {
            // Show boundaries outside the span as NULL.
            let text = |key: &[u8]| {
                let is_within = cover.start[..] < *key && *key < cover.end[..];
                if is_within { Datum::text(tables.boundary(key)) } else { Datum::Null }
            };
            sink.row(&[
                text(&range.start),
                text(&range.end),
                number(range.id),
                number(range.bytes),
                number(range.lease_holder),
                list(&range.nodes),
                list(&range.voters),
            ])?;
        }
        Ok("SHOW".into())
    }

    fn columns(&self) -> Option<Vec<OutputColumn>> {
        Some(output(&COLUMNS))
    }
}

/// Formats node IDs as an array.
fn list(nodes: &[u64]) -> Datum {
    let nodes: Vec<String> = nodes.iter().map(u64::to_string).collect();
    Datum::text(format!("{{{}}}", nodes.join(",")))
}

/// Tables by key prefix.
#[derive(Default)]
struct Tables<'t>(BTreeMap<Vec<u8>, &'t Descriptor>);

impl<'t> Tables<'t> {
    fn add(&mut self, table: &'t Descriptor) {
        self.0.insert(row::table_prefix(table.place()), table);
    }

    /// Formats a boundary as `t`, `t_pkey (10, x)` or `t (end)`, after its shard if it has one. It
    /// need not be a row's key.
    fn boundary(&self, key: &[u8]) -> String {
        if let Some(shard) = shard_name(key) {
            return match row::table_of_key(key) {
                Some(_) => format!("{shard}: {}", self.boundary(&row::without_slot(key))),
                None => shard,
            };
        }
        let named = || {
            let (prefix, table) = self.0.range(..=key.to_vec()).next_back()?;
            match key.strip_prefix(&prefix[..]) {
                Some([]) => Some(table.name.clone()),
                Some(_) => within(table.relation()?, key),
                None => {
                    let is_end = row::table_span(table.place()).end == key;
                    is_end.then(|| format!("{} (end)", table.name))
                }
            }
        };
        // Other boundaries belong to dropped tables.
        named().unwrap_or_else(|| key.escape_ascii().to_string())
    }
}

/// Names the slot that a key lies in, if any.
pub(super) fn shard_name(key: &[u8]) -> Option<String> {
    let slot = row::slot_of_key(key)?;
    Some(match slot.0 % SLOTS_PER_SHARD {
        0 => format!("shard {}", slot.shard()),
        own => format!("shard {}.{own}", slot.shard()),
    })
}

/// Formats a boundary inside a table.
pub(super) fn within(table: &TableDescriptor, key: &[u8]) -> Option<String> {
    let of_index = table.maintained().find_map(|index| {
        Some((index, key.strip_prefix(&row::index_prefix(table.place(), index.id)[..])?))
    });
    let Some((index, mut rest)) = of_index else {
        let ends = |index: &&IndexDescriptor| row::index_span(table.place(), index.id).end == key;
        return Some(format!("{} (end)", table.maintained().find(ends)?.name));
    };
    let mut values = Vec::new();
    if let Some((bucket, columns)) = rest.split_first().filter(|_| index.bucket_count() > 0) {
        values.push(format!("bucket {bucket}"));
        rest = columns;
    }
    for at in 0..index.key.len() {
        let Ok((ty, descending)) = row::key_column(table, index, at) else { break };
        let Ok(value) = row::decode_key_datum(&mut rest, ty, descending) else { break };
        values.push(value.to_text(ty, &TextFormat::UTC));
    }
    Some(match values.is_empty() {
        true => index.name.clone(),
        false => format!("{} ({})", index.name, values.join(", ")),
    })
}
