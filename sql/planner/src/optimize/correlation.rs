//! Corrects estimates for columns that are not independent, as far as statistics objects have
//! described them.

use std::sync::Arc;

use sql_catalog::descriptor::ColumnId;
use sql_catalog::statistics::{ColumnGroup, TableStatistics};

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

/// Returns how many times more rows satisfy the conditions on `columns` than if the columns were
/// independent.
pub(super) fn of_conditions<'a>(columns: impl Iterator<Item = &'a Column>) -> f64 {
    let is_restricted = |column: &&Column| column.equality.is_some() || !column.tests.is_empty();
    let mut open: Vec<&Column> =
        columns.filter(|column| column.grouped.is_some()).filter(is_restricted).collect();
    let mut factor = 1.0;
    // Common combinations say more than dependencies, so they come first.
    while let Some((table, group, members)) = widest_list(&open) {
        factor *= of_combinations(table, group, &members).unwrap_or(1.0);
        open.retain(|column| members.iter().all(|(_, member)| !std::ptr::eq(*member, *column)));
    }
    factor * of_equalities(open.into_iter())
}

/// Columns with tests, each with its position in a group.
type Tested<'a> = Vec<(usize, &'a Column)>;

/// Finds the list of common combinations that covers the most columns with tests, at least two.
fn widest_list<'a>(
    columns: &[&'a Column],
) -> Option<(&'a TableStatistics, &'a ColumnGroup, Tested<'a>)> {
    let mut best: Option<(&TableStatistics, &ColumnGroup, Tested<'a>)> = None;
    for (table, _) in columns.iter().copied().filter_map(|column| column.grouped.as_ref()) {
        for group in table.groups.iter().filter(|group| !group.common.is_empty()) {
            let members = group.columns.iter().enumerate().filter_map(|(at, id)| {
                let is_member = |column: &&Column| {
                    let own = column.grouped.as_ref().filter(|_| !column.tests.is_empty());
                    own.is_some_and(|(own, own_id)| Arc::ptr_eq(own, table) && own_id == id)
                };
                Some((at, columns.iter().copied().find(is_member)?))
            });
            let members: Tested<'a> = members.collect();
            if members.len() > best.as_ref().map_or(1, |(.., known)| known.len()) {
                best = Some((&**table, group, members));
            }
        }
    }
    best
}

/// Returns the correction from a group's common combinations. Among the other rows, the columns are
/// taken to be independent.
fn of_combinations(
    table: &TableStatistics,
    group: &ColumnGroup,
    members: &[(usize, &Column)],
) -> Option<f64> {
    let shares = members.iter().flat_map(|(_, column)| &column.tests).map(|(_, share)| share);
    let independent: f64 = shares.product();
    let mut listed = 0.0;
    let mut matching = 0.0;
    let mut expected = 0.0;
    for common in &group.common {
        let mut is_match = true;
        for (at, column) in members {
            for (test, _) in &column.tests {
                is_match &= test.accepts(column.ty, common.values.get(*at)?)?;
            }
        }
        listed += common.frequency;
        if is_match {
            matching += common.frequency;
            expected += common.base_frequency;
        }
    }
    let others = probability(independent - expected).min(probability(1.0 - listed));
    // A later condition divides by this correction, so it must not be zero.
    let least = independent.min(1.0 / table.rows.max(1.0));
    (independent > 0.0).then(|| (matching + others).max(least) / independent)
}

/// Returns the correction from the functional dependencies among columns with equalities.
fn of_equalities<'a>(columns: impl Iterator<Item = &'a Column>) -> f64 {
    let restricted = columns.filter_map(|column| Some((column, column.equality?)));
    let mut factor = 1.0;
    for (table, mut shares) in by_table(restricted.filter(|(_, share)| *share > 0.0)) {
        // Take the strongest dependency, and set its dependent column aside, until none applies.
        let mut open = shares.clone();
        let mut chosen = Vec::new();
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
