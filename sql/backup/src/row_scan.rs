//! Reads a source's rows of one table, or of one tenant in it.

use std::sync::Arc;

use sql_catalog::descriptor::TableDescriptor;
use sql_rows::large::{Chunks, Loader};
use sql_rows::{Row, Spans, row};
use sql_statement::context::tenant_rows::{Keys, Owner, TenantTable};
use sql_values::error::SqlResult;
use txn::rows::Rows;

use crate::errors::refused;
use crate::source::{Scan, Source};
use crate::spans;

pub(crate) struct RowScan<'s> {
    source: &'s Source<'s>,
    table: &'s TableDescriptor,
    only: Option<&'s TenantTable>,
    scan: Scan,
    /// The rest of the last page.
    rest: Rows,
}

impl<'s> RowScan<'s> {
    pub(crate) async fn new(
        source: &'s Source<'s>,
        table: &'s TableDescriptor,
        only: Option<&'s TenantTable>,
    ) -> SqlResult<Self> {
        let mut rows = Spans::of_rows(table);
        // The table may not have been converted yet.
        if let Some(only) = only.filter(|it| table.tenant() == Some(table.columns[it.column].id))
            && let Owner::Tenant(tenant) = &only.owner
            && let Some(slot) = row::slot_of_tenant(table, tenant)?
        {
            rows = Spans::in_slots(&row::index_span(table.place(), table.primary_id()), &[slot]);
        }
        if !rows.iter().all(|span| source.covers(span)) {
            return Err(refused(format!("the backup has no rows of table \"{}\"", table.name)));
        }
        let scan = source.scan(spans::merged(rows.to_vec())).await?;
        Ok(RowScan { source, table, only, scan, rest: Rows::default() })
    }

    /// Returns the next rows with their large values, possibly none, or `None` at the end.
    pub(crate) async fn next(&mut self) -> SqlResult<Option<Vec<Row>>> {
        if self.rest.is_empty() {
            let Some(page) = self.scan.next_page().await? else { return Ok(None) };
            self.rest = page;
        }
        let table = self.table;
        let loader = Loader::new(table, None);
        let count = loader.group(self.rest.iter().map(|(_, stored)| stored))?;
        let group = self.rest.take(count);
        let mut wanted = Vec::new();
        let mut ranges = Vec::new();
        for (_, stored) in group.iter() {
            if let Some(only) = self.only
                && !is_of_tenant(only, stored)?
            {
                continue;
            }
            if row::is_partial(stored) {
                ranges
                    .extend(loader.keys(stored)?.into_iter().map(|it| it.clone()..row::after(&it)));
            }
            wanted.push(stored);
        }
        let mut chunks = Chunks::new();
        if !ranges.is_empty() {
            let mut scan = self.source.scan(spans::merged(ranges)).await?;
            while let Some(page) = scan.next_page().await? {
                chunks.extend(page.to_vec().into_iter().map(|it| (it.key, it.value)));
            }
        }
        self.source.engine.env.pace().await;
        let decode = |stored: &[u8]| match row::is_partial(stored) {
            true => row::decode_row(table, &loader.assemble(stored, &chunks)?),
            false => row::decode_row(table, stored),
        };
        wanted.into_iter().map(decode).collect::<SqlResult<_>>().map(Some)
    }
}

/// Returns the values that a source's rows of a tenant have at this position.
pub(crate) async fn keys_of(
    source: &Source<'_>,
    part: &TenantTable,
    key: usize,
) -> SqlResult<Arc<Keys>> {
    let mut memory = source.engine.memory.statement(usize::MAX).reserve();
    let mut keys = Vec::new();
    let mut scan = RowScan::new(source, &part.table, Some(part)).await?;
    while let Some(rows) = scan.next().await? {
        for row in rows {
            memory.grow_row(&row[key..=key])?;
            keys.push(row[key..=key].to_vec());
        }
    }
    Ok(Keys::new(keys, part.table.columns[key].ty, memory))
}

/// True if a stored row of the table belongs to the tenant.
pub(crate) fn is_of_tenant(part: &TenantTable, stored: &[u8]) -> SqlResult<bool> {
    let id = part.table.columns[part.column].id;
    Ok(row::decode_wanted(&part.table, &[id], stored)?.iter().any(|value| part.matches(value)))
}
