//! Corrects estimates for columns that are not independent, as far as statistics objects have
//! described them.

use std::sync::Arc;

use sql_catalog::descriptor::ColumnId;
use sql_catalog::statistics::TableStatistics;

use super::statistics::{Column, probability};

/// Columns of one table, each with a number.
type Members<'a> = (&'a Arc<TableStatistics>, Vec<(ColumnId, f64)>);

/// Sorts the columns that may be in groups by table. A column that appears twice counts once.
fn by_table<'a>(columns: impl Iterator<Item = (&'a Column, f64)>) -> Vec<Members<'a>> {
    let mut tables: Vec<Members<'a>> = Vec::new();
    for (column, number) in columns {
        let Some((table, id)) = &column.grouped else { continue };
        match tables.iter_mut().find(|(known, _)| Arc::ptr_eq(known, table)) {
            Some((_, members)) if members.iter().any(|(known, _)| known == id) => {}
            Some((_, members)) => members.push((*id, number)),
            None => tables.push((table, vec![(*id, number)])),
        }
    }
    tables
}

/// Returns the product of the numbers of `ids`, if all are members.
fn product(members: &[(ColumnId, f64)], ids: &[ColumnId]) -> Option<f64> {
    ids.iter().map(|id| members.iter().find(|(known, _)| known == id).map(|it| it.1)).product()
}

/// Returns how many times more rows satisfy the equalities on `columns` than if the columns were
/// independent.
pub(super) fn of_equalities<'a>(columns: impl Iterator<Item = &'a Column>) -> f64 {
    let restricted = columns.filter_map(|column| Some((column, column.equality?)));
    let mut factor = 1.0;
    for (table, mut shares) in by_table(restricted.filter(|(_, share)| *share > 0.0)) {
        // Take the strongest dependency, and set its dependent column aside, until none applies.
        let (mut open, mut chosen) = (shares.clone(), Vec::new());
        loop {
            let groups = table.groups.iter().filter(|it| product(&open, &it.columns).is_some());
            let all = groups.flat_map(|group| {
                group.determines.iter().map(move |(id, degree)| (&group.columns, *id, *degree))
            });
            let best = all
                .filter(|(_, id, _)| product(&open, &[*id]).is_some())
                .max_by(|a, b| a.2.total_cmp(&b.2).then(b.0.len().cmp(&a.0.len())));
            let Some(best) = best else { break };
            open.retain(|(id, _)| *id != best.1);
            chosen.push(best);
        }
        for (columns, dependent, degree) in chosen.into_iter().rev() {
            let given = product(&shares, columns).unwrap_or(1.0);
            for (_, share) in shares.iter_mut().filter(|(id, _)| *id == dependent) {
                // Where the dependency holds, the rarer of the two conditions implies the other.
                let degree = probability(degree);
                let conditional = degree * probability(*share / given) + (1.0 - degree) * *share;
                factor *= conditional / *share;
                *share = conditional;
            }
        }
    }
    factor
}

/// Returns the fraction of all combinations of the keys' values that occur.
pub(super) fn of_keys<'a>(keys: impl Iterator<Item = &'a Column>) -> f64 {
    let mut fraction = 1.0;
    for (table, mut counts) in by_table(keys.map(|key| (key, key.distinct))) {
        loop {
            let known = table.groups.iter().filter_map(|group| {
                let share = group.combinations(table.rows)? / product(&counts, &group.columns)?;
                Some((&group.columns, share))
            });
            let known = known.filter(|(columns, _)| columns.len() > 1);
            let Some((columns, share)) = known.max_by_key(|(columns, _)| columns.len()) else {
                break;
            };
            // Conditions may already have left fewer combinations than the table has.
            fraction *= share.min(1.0);
            counts.retain(|(id, _)| !columns.contains(id));
        }
    }
    fraction
}
