//! Records a column's STORAGE, COMPRESSION, STATISTICS and options for `pg_attribute`.
//!
//! Until the upgrade is finalized they are validated and ignored, as in the previous release.

use sql_catalog::descriptor::TableDescriptor;
use sql_parse::{LikePart, TuningChange};
use sql_statement::context::StatementContext;
use sql_values::error::SqlResult;
use txn::db::Txn;
use txn::version::Gate;

use super::index::change_options;
use super::like::LikeSource;
use super::storage_parameters;
use crate::catalog::Catalog;
use crate::change::Table;
use crate::columns::column;

/// PostgreSQL lowers a greater statistics target to this one.
const MAX_STATISTICS_TARGET: i32 = 10_000;

/// Applies a change to a column of one table.
pub(super) fn alter(
    cx: &mut StatementContext<'_>,
    old: &Table,
    name: &str,
    change: &TuningChange,
) -> SqlResult<()> {
    let found = column(old, name)?;
    let mut tuning = found.tuning.clone();
    // PostgreSQL could not restore a dump that sets these for a type of fixed length.
    let is_variable = found.ty.underlying().typlen() < 0;
    match change {
        TuningChange::Statistics(target) => {
            tuning.statistics = target.map(|target| target.min(MAX_STATISTICS_TARGET));
        }
        TuningChange::Storage(letter) => tuning.storage = letter.filter(|_| is_variable),
        TuningChange::Compression(letter) => tuning.compression = letter.filter(|_| is_variable),
        TuningChange::Set(options) => {
            storage_parameters::check_column(options)?;
            change_options(&mut tuning.options, options, false);
        }
        TuningChange::Reset(options) => change_options(&mut tuning.options, options, true),
    }
    if tuning == found.tuning || !cx.open.txn.version().is_active(Gate::NewerSql) {
        return Ok(());
    }
    let mut table = (**old).clone();
    if let Some(at) = table.position(found.id) {
        table.columns[at].tuning = tuning;
    }
    Catalog::of(cx).update(old, table)
}

/// Gives a new table's columns the storage and compression of its parents and LIKE sources.
/// `sources` holds both kinds, and `models` the latter.
pub(super) fn copy(
    txn: &Txn,
    table: &mut TableDescriptor,
    sources: &[Table],
    models: &[LikeSource<'_>],
) {
    if !txn.version().is_active(Gate::NewerSql) {
        return;
    }
    for source in sources {
        let model = models.iter().find(|(model, _)| model.id == source.id);
        let includes =
            |part: LikePart| model.is_none_or(|(_, like)| like.including.contains(&part));
        for from in source.columns.iter().filter(|column| !column.hidden) {
            let storage = from.tuning.storage.filter(|_| includes(LikePart::Storage));
            let compression = from.tuning.compression.filter(|_| includes(LikePart::Compression));
            if (storage.is_some() || compression.is_some())
                && let Some(own) = table.columns.iter_mut().find(|own| own.name == from.name)
            {
                own.tuning.storage = own.tuning.storage.or(storage);
                own.tuning.compression = own.tuning.compression.or(compression);
            }
        }
    }
}
