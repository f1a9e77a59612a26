//! Loads the large values for one batch of a scan.

use bytes::Bytes;
use sql_catalog::descriptor::{ColumnId, TableDescriptor};
use sql_plan::Expr;
use sql_rows::large::Loader;
use sql_rows::row;
use sql_values::error::SqlResult;
use sql_values::types::Datum;
use txn::rows::Rows;

use crate::batch::FULL_BYTES;
use crate::context::Run;
use crate::eval::Evaluator;

/// Removes up to `most` rows, and returns them with the large values of `columns`. Those are NULL in
/// a row that fails `filter` by its other values.
pub(super) async fn take(
    rows: &mut Rows,
    most: usize,
    (table, columns): (&TableDescriptor, &[ColumnId]),
    filter: Option<&Expr>,
    run: &mut Run<'_>,
) -> SqlResult<Vec<Bytes>> {
    let loader = run.loader(table, Some(columns));
    // The caller evaluates the filter again.
    let filter = filter.filter(|it| !it.waits() && !it.is_volatile()).map(|filter| {
        let tested: Vec<ColumnId> = filter.slots().into_iter().map(|slot| columns[slot]).collect();
        (filter, Loader::new(table, Some(&tested)))
    });
    let mut taken = Vec::new();
    let mut bytes = 0;
    for (_, stored) in rows.iter().take(most) {
        run.step().await?;
        let stored = run.stored_row(table, Bytes::copy_from_slice(stored)).await?;
        let mut stored = run.defer(table, columns, stored)?;
        if let Some((filter, tested)) = &filter
            && loader.bytes(&stored)? > 0
            && tested.bytes(&stored)? == 0
        {
            let small = row::without_large(&stored)?.into_owned();
            let values = row::decode_wanted(table, columns, &small)?;
            let verdict = Evaluator::new(run.ctx, &run.outer).value(filter, &values);
            if matches!(verdict, Ok(Datum::Bool(false) | Datum::Null)) {
                stored = small.into();
            }
        }
        bytes += stored.len() + loader.bytes(&stored)?;
        taken.push(stored);
        if bytes >= FULL_BYTES {
            break;
        }
    }
    rows.take(taken.len());
    run.load(&loader, &mut taken).await?;
    Ok(taken)
}
