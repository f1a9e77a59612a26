//! SHOW RANGES: the ranges and leaseholders of a table, index or database.

use std::collections::BTreeMap;

use sql_catalog::descriptor::{Descriptor, IndexDescriptor, TableDescriptor};
use sql_catalog_store::store::descriptors_of;
use sql_ddl::zone;
use sql_exec::sink::ResultSink;
use sql_parse::{ShowRanges, ZoneTarget};
use sql_plan::OutputColumn;
use sql_rows::row;
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType, TextFormat};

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
        let ranges = cx
            .session
            .engine
            .db
            .ranges(start..zone.span.end.clone())
            .await
            .map_err(sql_rows::from_txn)?;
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
                let is_within = zone.span.start[..] < *key && *key < zone.span.end[..];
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

    /// Formats a boundary as `t`, `t_pkey (10, x)` or `t (end)`. It need not be a row's key.
    fn boundary(&self, key: &[u8]) -> String {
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
