//! Estimates from a sample what statistics objects ask for: the number of combinations of each
//! subset of their columns, and the functional dependencies among them.

use std::collections::BTreeMap;

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::statistics::ColumnGroup;
use sql_values::error::SqlResult;
use sql_values::interrupt::Interrupt;
use sql_values::types::{Datum, SqlType};

use super::distribution::{estimate_distinct, stored_distinct};

/// The most groups of one table. A statistics object with eight columns has 255.
const MAX_GROUPS: usize = 1_024;

/// A group to compute. Columns are identified by their positions.
#[derive(Default)]
struct Request {
    counts: bool,
    dependents: Vec<usize>,
}

/// The groups that a table's statistics objects ask for.
#[derive(Default)]
pub(super) struct Requests(BTreeMap<Vec<usize>, Request>);

impl Requests {
    /// Adds the subsets of an object's columns. `kinds` has the letters of `stxkind`.
    pub(super) fn add(&mut self, positions: &[usize], kinds: &str) {
        for subset in 1..1usize << positions.len().min(8) {
            let chosen = positions.iter().enumerate().filter(|(bit, _)| subset >> bit & 1 == 1);
            let chosen: Vec<usize> = chosen.map(|(_, at)| *at).collect();
            let counts = kinds.contains('d') && chosen.len() > 1;
            let others = positions.iter().filter(|at| kinds.contains('f') && !chosen.contains(at));
            let others: Vec<usize> = others.copied().collect();
            let fits = self.0.len() < MAX_GROUPS || self.0.contains_key(&chosen);
            if fits && (counts || !others.is_empty()) {
                let request = self.0.entry(chosen).or_default();
                request.counts |= counts;
                request.dependents.extend(others);
                request.dependents.sort_unstable();
                request.dependents.dedup();
            }
        }
    }

    /// Returns the positions of the columns involved.
    pub(super) fn positions(&self) -> Vec<usize> {
        let all = self.0.iter().flat_map(|(own, request)| own.iter().chain(&request.dependents));
        let mut all: Vec<usize> = all.copied().collect();
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Computes the groups from the [`ranks`] of a sample of a table with `rows` rows.
    pub(super) async fn compute(
        &self,
        table: &TableDescriptor,
        ranks: &BTreeMap<usize, Vec<u32>>,
        rows: u64,
        interrupt: &Interrupt,
    ) -> SqlResult<Vec<ColumnGroup>> {
        let mut groups = Vec::new();
        for (positions, request) in &self.0 {
            let sampled = ranks[&positions[0]].len();
            interrupt.spend((sampled * positions.len()) as u32)?;
            groups.push(summarize(table, positions, request, ranks, rows as f64));
            interrupt.give_way().await?;
        }
        Ok(groups)
    }
}

/// Numbers a column's sampled values, so that equal ones have the same number. `None` stands for a
/// value that was too wide to keep, which is assumed to be distinct.
pub(super) fn ranks(ty: SqlType, values: &[Option<&Datum>]) -> Vec<u32> {
    let mut ranks: Vec<u32> = (0..values.len() as u32).collect();
    let known = values.iter().enumerate().filter_map(|(at, value)| Some((at, (*value)?)));
    let mut known: Vec<(usize, &Datum)> = known.collect();
    let order = |a: &(usize, &Datum), b: &(usize, &Datum)| match (a.1.is_null(), b.1.is_null()) {
        (false, false) => ty.compare(a.1, b.1),
        (a, b) => a.cmp(&b),
    };
    known.sort_by(order);
    for equal in known.chunk_by(|a, b| order(a, b).is_eq()) {
        for (at, _) in equal {
            ranks[*at] = equal[0].0 as u32;
        }
    }
    ranks
}

fn summarize(
    table: &TableDescriptor,
    positions: &[usize],
    request: &Request,
    ranks: &BTreeMap<usize, Vec<u32>>,
    rows: f64,
) -> ColumnGroup {
    let columns: Vec<&[u32]> = positions.iter().map(|at| ranks[at].as_slice()).collect();
    let key = |row: usize| columns.iter().map(move |column| column[row]);
    let sampled = columns[0].len();
    let mut order: Vec<usize> = (0..sampled).collect();
    order.sort_unstable_by(|a, b| key(*a).cmp(key(*b)));
    let runs: Vec<&[usize]> = order.chunk_by(|a, b| key(*a).eq(key(*b))).collect();
    let singles = runs.iter().filter(|run| run.len() == 1).count();
    let distinct = stored_distinct(estimate_distinct(sampled, runs.len(), singles, rows), rows);
    let degree = |at: &usize| {
        let values = &ranks[at];
        let agree = runs.iter().filter(|run| run.iter().all(|row| values[*row] == values[run[0]]));
        let agreeing: usize = agree.map(|run| run.len()).sum();
        (agreeing > 0).then(|| (table.columns[*at].id, agreeing as f64 / sampled as f64))
    };
    ColumnGroup {
        columns: positions.iter().map(|at| table.columns[*at].id).collect(),
        distinct: if request.counts { distinct } else { 0.0 },
        determines: request.dependents.iter().filter_map(degree).collect(),
    }
}
