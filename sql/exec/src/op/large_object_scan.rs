//! Reads `pg_largeobject_metadata` and `pg_largeobject` from storage, one page at a time.

use std::ops::Range;

use bytes::Bytes;
use sql_catalog::descriptor::rights::AclDisplay;
use sql_catalog::descriptor::roles::name_of_role;
use sql_catalog::system::{LARGE_OBJECT_HEADERS, LARGE_OBJECT_PAGES};
use sql_plan::node::VirtualScan;
use sql_rows::Row;
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use crate::context::Run;
use crate::large_object::{self, CHUNK_BYTES, Header, ROW_BYTES, last_number, payload};

/// Returns the keys that a scan reads, or `None` if it is of another table.
pub(super) async fn span(node: &VirtualScan, run: &mut Run<'_>) -> Option<Range<Bytes>> {
    if ![LARGE_OBJECT_HEADERS, LARGE_OBJECT_PAGES].contains(&node.table.id) {
        return None;
    }
    let mut only = None;
    for (slot, expr) in node.equalities() {
        // The filter reports an error, if a row gets that far.
        if node.columns[slot] == node.table.columns[0].id
            && let Ok(Datum::Oid(oid)) = run.eval(expr, &[]).await
        {
            only = Some(oid);
        }
    }
    Some(large_object::span(run.ctx.eval.catalog.database_id(), node.table.id, only))
}

/// Returns the next rows with all the table's columns, and removes their keys from `rest`.
pub(super) async fn next_rows(
    node: &VirtualScan,
    rest: &mut Range<Bytes>,
    run: &mut Run<'_>,
) -> SqlResult<Vec<Row>> {
    let mut rows = Vec::new();
    let catalog = run.ctx.eval.catalog;
    for stored in large_object::next_page(run.txn, rest).await? {
        let (prefix, number) = last_number(&stored.key)?;
        if node.table.id == LARGE_OBJECT_PAGES {
            let oid = last_number(prefix)?.1;
            let first = number * (CHUNK_BYTES / ROW_BYTES) as u32;
            for (data, page) in payload(&stored.value)?.chunks(ROW_BYTES as usize).zip(first..) {
                let data = Datum::Bytea(Bytes::copy_from_slice(data));
                rows.push(vec![Datum::Oid(oid), Datum::Int4(page as i32), data]);
            }
            continue;
        }
        let name = |role: u32| {
            let name = name_of_role(catalog.roles(), catalog.bootstrap_name(), role);
            name.unwrap_or_else(|| role.to_string())
        };
        let rights = Header::decode(&stored.value)?.rights;
        let acl = rights.grants.map_or(Datum::Null, |grants| {
            let items = grants.iter().map(|grant| AclDisplay { grant, name }.to_string());
            Datum::Array(items.map(Datum::text).collect())
        });
        rows.push(vec![Datum::Oid(number), Datum::Oid(rights.owner), acl]);
    }
    Ok(rows)
}
