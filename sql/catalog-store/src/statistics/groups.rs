//! Estimates from a sample what statistics objects ask for: the number of combinations of each
//! subset of their columns, the functional dependencies among them, and their most common
//! combinations. An expression counts as a column.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use sql_catalog::descriptor::ColumnId;
use sql_catalog::statistics::{ColumnGroup, Combination};
use sql_values::error::SqlResult;
use sql_values::interrupt::Interrupt;
use sql_values::memory::row_bytes;
use sql_values::types::{Datum, SqlType};

use super::distribution::{estimate_distinct, stored_distinct};

/// The most groups of one table. A statistics object with eight columns has 255.
const MAX_GROUPS: usize = 1_024;
/// The approximate limit on the common combinations of all groups of a table.
const MAX_COMMON_BYTES: usize = 512 << 10;

/// The sampled values of one column.
pub(super) struct Ranked<'a> {
    id: ColumnId,
    /// `None` stands for a value that was too wide to keep, which is assumed to be distinct.
    values: Vec<Option<&'a Datum>>,
    /// Equal values have the same number, which is the row of one of them.
    ranks: Vec<u32>,
}

impl<'a> Ranked<'a> {
    pub(super) fn new((id, ty): (ColumnId, SqlType), values: Vec<Option<&'a Datum>>) -> Self {
        Ranked { id, ranks: ranks(ty, &values), values }
    }
}

/// A group to compute. Columns are identified by their positions.
#[derive(Default)]
struct Request {
    counts: bool,
    /// The number of common combinations to list.
    common: usize,
    dependents: Vec<usize>,
}

/// The groups that a table's statistics objects ask for.
#[derive(Default)]
pub(super) struct Requests(BTreeMap<Vec<usize>, Request>);

impl Requests {
    /// Adds the subsets of an object's columns. `kinds` has the letters of `stxkind`.
    pub(super) fn add(&mut self, positions: &[usize], kinds: &str, target: usize) {
        for subset in 1..1usize << positions.len().min(8) {
            let chosen = positions.iter().enumerate().filter(|(bit, _)| subset >> bit & 1 == 1);
            let chosen: Vec<usize> = chosen.map(|(_, at)| *at).collect();
            let counts = kinds.contains('d') && chosen.len() > 1;
            let lists = kinds.contains('m') && chosen.len() == positions.len();
            let others = positions.iter().filter(|at| kinds.contains('f') && !chosen.contains(at));
            let others: Vec<usize> = others.copied().collect();
            let fits = self.0.len() < MAX_GROUPS || self.0.contains_key(&chosen);
            if fits && (counts || lists || !others.is_empty()) {
                let request = self.0.entry(chosen).or_default();
                request.counts |= counts;
                request.common = request.common.max(if lists { target } else { 0 });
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

    /// Computes the groups from a sample of a table with `rows` rows.
    pub(super) async fn compute(
        &self,
        ranked: &BTreeMap<usize, Ranked<'_>>,
        rows: u64,
        interrupt: &Interrupt,
    ) -> SqlResult<Vec<ColumnGroup>> {
        let mut groups = Vec::new();
        let lists = self.0.values().filter(|request| request.common > 0).count();
        let bytes = MAX_COMMON_BYTES / lists.max(1);
        for (positions, request) in &self.0 {
            let sampled = ranked[&positions[0]].ranks.len();
            interrupt.spend((sampled * positions.len()) as u32)?;
            groups.push(summarize(positions, request, ranked, rows as f64, bytes));
            interrupt.give_way().await?;
        }
        Ok(groups)
    }
}

fn ranks(ty: SqlType, values: &[Option<&Datum>]) -> Vec<u32> {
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
    positions: &[usize],
    request: &Request,
    ranked: &BTreeMap<usize, Ranked<'_>>,
    rows: f64,
    common_bytes: usize,
) -> ColumnGroup {
    let columns: Vec<&Ranked<'_>> = positions.iter().map(|at| &ranked[at]).collect();
    let key = |row: usize| columns.iter().map(move |column| column.ranks[row]);
    let sampled = columns[0].ranks.len();
    let mut order: Vec<usize> = (0..sampled).collect();
    order.sort_unstable_by(|a, b| key(*a).cmp(key(*b)));
    let runs: Vec<&[usize]> = order.chunk_by(|a, b| key(*a).eq(key(*b))).collect();
    let singles = runs.iter().filter(|run| run.len() == 1).count();
    let distinct = stored_distinct(estimate_distinct(sampled, runs.len(), singles, rows), rows);
    let degree = |at: &usize| {
        let Ranked { id, ranks, .. } = &ranked[at];
        let agree = runs.iter().filter(|run| run.iter().all(|row| ranks[*row] == ranks[run[0]]));
        let agreeing: usize = agree.map(|run| run.len()).sum();
        (agreeing > 0).then(|| (*id, agreeing as f64 / sampled as f64))
    };
    ColumnGroup {
        columns: columns.iter().map(|column| column.id).collect(),
        distinct: if request.counts { distinct } else { 0.0 },
        determines: request.dependents.iter().filter_map(degree).collect(),
        common: most_common(&columns, runs, rows, request.common, common_bytes),
    }
}

/// Lists up to `count` of the longest runs of equal combinations, within `bytes`.
fn most_common(
    columns: &[&Ranked<'_>],
    mut runs: Vec<&[usize]>,
    rows: f64,
    count: usize,
    bytes: usize,
) -> Vec<Combination> {
    /// A combination that a partial sample has less often may be noise.
    const MIN_OCCURRENCES: usize = 5;
    if count == 0 {
        return Vec::new();
    }
    let sampled = columns[0].ranks.len();
    runs.retain(|run| run.len() >= MIN_OCCURRENCES || sampled as f64 >= rows);
    runs.sort_by_key(|run| Reverse(run.len()));
    let mut occurrences = vec![vec![0_usize; sampled]; columns.len()];
    for (column, own) in columns.iter().zip(&mut occurrences) {
        column.ranks.iter().for_each(|rank| own[*rank as usize] += 1);
    }
    let share = |count: usize| count as f64 / sampled as f64;
    let combination = |run: &[usize]| {
        let values = columns.iter().map(|column| column.values[run[0]].cloned());
        let alone = columns.iter().zip(&occurrences);
        let alone = alone.map(|(column, own)| share(own[column.ranks[run[0]] as usize]));
        Some(Combination {
            values: values.collect::<Option<_>>()?,
            frequency: share(run.len()),
            base_frequency: alone.product(),
        })
    };
    let mut used = 0;
    let fits = |next: &Combination| {
        used += row_bytes(&next.values);
        used <= bytes
    };
    runs.into_iter().filter_map(combination).take(count).take_while(fits).collect()
}
