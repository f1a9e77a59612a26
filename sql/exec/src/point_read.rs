//! Queries that fetch columns of one row by a unique key. They evaluate no expression, so they run
//! without an execution context, which costs more to build and drop than the read itself.

use bytes::Bytes;
use sql_catalog::descriptor::IndexDescriptor;
use sql_plan::{Expr, Node, node};
use sql_rows::{OrSql, Row, of_table, row};
use sql_values::error::{SqlError, SqlResult};
use sql_values::interrupt::Interrupt;
use sql_values::types::Datum;
use txn::db::Txn;

use crate::access::AccessKey;
use crate::authorized::Authorized;
use crate::spans::simple_point_key;
use crate::store;

/// A non-locking read of one row.
pub struct PointRead<'p> {
    scan: &'p node::Scan,
    index: &'p IndexDescriptor,
    key: Bytes,
    /// Slots of the scan, if the result rearranges them.
    projection: Option<&'p [Expr]>,
}

impl<'p> PointRead<'p> {
    /// Recognises a plan that is a point read with these parameters.
    pub fn of(Authorized(plan): Authorized<'p>, params: &[Datum]) -> Option<Self> {
        let (source, projection) = match &plan.root {
            Node::Project(project) => (&*project.input, Some(&project.exprs[..])),
            root => (root, None),
        };
        let Node::Scan(scan @ node::Scan { filter: None, lock: None, looks: None, .. }) = source
        else {
            return None;
        };
        if plan.writes
            || plan.in_batches
            || !plan.ctes.is_empty()
            || scan.limit == Some(0)
            || projection.unwrap_or_default().iter().any(|expr| !matches!(expr, Expr::Slot(..)))
            || plan.columns.iter().any(|column| column.ty.may_show_names())
        {
            return None;
        }
        let index = scan.table.index(scan.index)?;
        let key = simple_point_key(&scan.table, index, &scan.spans, params)?;
        Some(PointRead { scan, index, key, projection })
    }

    /// Returns the index that it reads.
    pub fn access_key(&self) -> AccessKey {
        AccessKey::of(self.scan)
    }

    /// Reads the row, if it exists.
    pub async fn row(self, txn: &mut Txn, interrupt: &Interrupt) -> SqlResult<Option<Row>> {
        let PointRead { scan: node::Scan { table, columns, .. }, index, key, projection } = self;
        interrupt.spend(2 + columns.len() as u32)?;
        if interrupt.is_due() {
            interrupt.give_way().await?;
        }
        let named = |error| of_table(error, &table.name);
        let entry_key = (!table.holds_rows(index)).then(|| key.clone());
        let Some(mut stored) = txn.get(key).await.or_sql().map_err(named)? else { return Ok(None) };
        if let Some(entry_key) = entry_key {
            let key = row::primary_key_of_entry(table, index, &entry_key, &stored)?;
            let found = txn.get(key).await.or_sql().map_err(named)?;
            stored = found.ok_or_else(|| store::missing_row(table, index))?;
        }
        let row = row::decode_wanted(table, columns, &stored)?;
        let Some(exprs) = projection else { return Ok(Some(row)) };
        let value = |expr: &Expr| match expr {
            Expr::Slot(slot, _) if *slot < row.len() => Ok(row[*slot].clone()),
            _ => Err(SqlError::internal("a point read projects a missing slot")),
        };
        exprs.iter().map(value).collect::<SqlResult<_>>().map(Some)
    }
}
