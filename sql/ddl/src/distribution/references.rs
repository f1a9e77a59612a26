//! Chooses the reference tables of a distributed database.
//!
//! A write of such a table waits for all nodes. A doubtful table therefore stays shared.

use std::collections::BTreeSet;

use sql_catalog::descriptor::distribution::{Choice, Distribution, Kind};
use sql_catalog::descriptor::locality::TableLocality;
use sql_rows::Spans;
use sql_statement::engine::SqlEngine;
use sql_values::error::SqlResult;
use sql_values::types::Form;
use txn::db::{Access, TxnOptions};

use crate::change::Table;

/// A reference table has fewer rows than this.
const ROWS: usize = 10_000;
/// It has had this many reads for each updated or deleted row.
const READS_PER_CHANGE: u64 = 10_000;
/// Fewer reads than this show nothing about how a table is used.
const TELLING_READS: u64 = 1_000;

/// Returns the tables without a choice that should be reference tables.
pub(super) async fn candidates(
    engine: &SqlEngine,
    distribution: &Distribution,
    tables: &[Table],
) -> SqlResult<Vec<Table>> {
    let is_shared = |table: &Table| matches!(distribution.classify(table).0, Kind::Shared);
    let spread = tables.iter().filter(|table| distribution.classify(table).0.is_spread());
    let referred: BTreeSet<_> =
        spread.flat_map(|it| &it.foreign_keys).map(|it| it.target).collect();
    let open: Vec<&Table> = tables
        .iter()
        .filter(|table| referred.contains(&table.id) && is_shared(table))
        .filter(|table| table.choice().is_none() && table.locality() == TableLocality::Primary)
        .filter(|table| !table.has_family() && !distribution.zoned.contains(&table.id))
        .collect();
    if open.is_empty() {
        return Ok(Vec::new());
    }
    let places: Vec<_> = open.iter().map(|table| table.place()).collect();
    let uses = engine.monitor.reads_and_changes(&places).await;
    let mut found = Vec::new();
    for (table, (reads, changes)) in open.into_iter().zip(uses) {
        // A table that records times, like that of the users, probably expects its rows to change.
        let mut forms = table.columns.iter().map(|column| column.ty.form());
        let has_times = forms.any(|form| matches!(form, Form::Timestamp | Form::TimestampTz));
        if changes.saturating_mul(READS_PER_CHANGE) > reads || has_times && reads < TELLING_READS {
            continue;
        }
        let mut txn = Box::new(engine.db.begin(TxnOptions::default()));
        let rows = Spans::of_rows(table).read(&mut txn, ROWS, Access::Plain).await?;
        found.extend((1..ROWS).contains(&rows.len()).then(|| table.clone()));
    }
    Ok(found)
}

/// Returns the tables whose automatic choice must change, each with the action of ALTER TABLE that does it.
pub(super) async fn changes(
    engine: &SqlEngine,
    distribution: Option<Distribution>,
    mut tables: Vec<Table>,
) -> SqlResult<Vec<(Table, &'static str)>> {
    let action = match distribution {
        Some(distribution) => {
            tables = candidates(engine, &distribution, &tables).await?;
            "SET DISTRIBUTION REFERENCE AUTOMATIC"
        }
        None => {
            tables.retain(|table| table.choice() == Some(Choice::AutomaticReference));
            "SET DISTRIBUTION DEFAULT"
        }
    };
    Ok(tables.into_iter().map(|table| (table, action)).collect())
}
