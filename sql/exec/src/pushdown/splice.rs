//! Puts a column together from the rows of a cached chunk and the rows that patch it.

use arrow_array::{Array, ArrayRef, make_array, new_null_array};
use arrow_data::transform::MutableArrayData;
use sql_values::types::SqlType;
use txn::processor::Run;

use crate::batch::column::concat;

/// Returns the values of the runs, or `None` if a run refers to a source that is missing.
pub(super) fn splice(
    ty: SqlType,
    base: Option<ArrayRef>,
    mut patches: Option<ArrayRef>,
    runs: &[Run],
) -> Option<ArrayRef> {
    if let (Some(base), Some(values)) = (&base, &mut patches) {
        // NULLs have no scale, so they take the Arrow type of the other numerics.
        if values.null_count() == values.len() {
            *values = new_null_array(base.data_type(), values.len());
        }
        if base.data_type() == values.data_type() && runs.len() > 1 {
            let base = base.to_data();
            let values = values.to_data();
            let len = runs.iter().map(|run| run.rows.len()).sum();
            let mut merged = MutableArrayData::new(vec![&base, &values], false, len);
            for Run { is_patch, rows } in runs {
                merged.try_extend(usize::from(*is_patch), rows.start, rows.end).ok()?;
            }
            return Some(make_array(merged.freeze()));
        }
    }
    let part = |Run { is_patch, rows }: &Run| {
        let source = if *is_patch { &patches } else { &base };
        Some(source.as_ref()?.slice(rows.start, rows.len()))
    };
    concat(ty, &runs.iter().map(part).collect::<Option<Vec<_>>>()?).ok()
}
