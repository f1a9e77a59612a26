//! Records a column's STORAGE, COMPRESSION, STATISTICS and options for `pg_attribute`.
//!
//! Until the upgrade is finalized they are validated and ignored, as in the previous release.

use sql_catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use sql_parse::{ColumnSpec, TuningChange};
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::{SqlResult, SqlState};
use txn::db::Txn;
use txn::version::Gate;

use super::index::change_options;
use super::storage_parameters;
use crate::catalog::Catalog;
use crate::change::Table;
use crate::columns::column;

/// PostgreSQL lowers a greater statistics target to this one.
const MAX_STATISTICS_TARGET: i32 = 10_000;

fn apply(column: &mut ColumnDescriptor, change: &TuningChange) {
    // PostgreSQL could not restore a dump that sets these for a type of fixed length.
    let is_variable = column.ty.underlying().typlen() < 0;
    let tuning = &mut column.tuning;
    match change {
        TuningChange::Statistics(target) => {
            tuning.statistics = target.map(|target| target.min(MAX_STATISTICS_TARGET));
        }
        TuningChange::Storage(letter) => tuning.storage = letter.filter(|_| is_variable),
        TuningChange::Compression(letter) => tuning.compression = letter.filter(|_| is_variable),
        TuningChange::Set(options) => change_options(&mut tuning.options, options, false),
        TuningChange::Reset(options) => change_options(&mut tuning.options, options, true),
    }
}

/// Applies a change to a column of one table.
pub(super) fn tune_column(
    cx: &mut CatalogEditor<'_>,
    old: &Table,
    name: &str,
    change: &TuningChange,
) -> SqlResult<()> {
    let checked = column(old, name).and_then(|found| match change {
        TuningChange::Set(options) => storage_parameters::check_column(options).map(|()| found),
        _ => Ok(found),
    });
    let tolerated = [SqlState::UNDEFINED_COLUMN, SqlState::INVALID_PARAMETER_VALUE];
    let Some(found) = cx.tolerating(&tolerated, checked)? else { return Ok(()) };
    let mut changed = found.clone();
    apply(&mut changed, change);
    if changed.tuning == found.tuning || !cx.open.txn.version().is_active(Gate::NewerSql) {
        return Ok(());
    }
    let mut table = (**old).clone();
    if let Some(at) = table.position(found.id) {
        table.columns[at] = changed;
    }
    Catalog::of(cx).update(old, table)
}

/// Gives the column that was just added the settings in its definition.
pub(super) fn declare(txn: &Txn, table: &mut TableDescriptor, spec: &ColumnSpec) {
    if txn.version().is_active(Gate::NewerSql)
        && let Some(added) = table.columns.last_mut()
    {
        for change in &spec.tuning {
            apply(added, change);
        }
    }
}

/// Returns the settings that a child table or a LIKE clause takes from a column.
pub(super) fn copied(
    column: &ColumnDescriptor,
    with_storage: bool,
    with_compression: bool,
) -> Vec<TuningChange> {
    let storage = with_storage.then_some(TuningChange::Storage(column.tuning.storage));
    let compression =
        with_compression.then_some(TuningChange::Compression(column.tuning.compression));
    storage.into_iter().chain(compression).collect()
}
