//! Matches the columns and indexes of one table with those of another.

use sql_catalog::descriptor::{ColumnId, IndexDescriptor, TableDescriptor};

/// Maps column IDs to their counterparts in another table.
pub(super) fn there(
    from: &TableDescriptor,
    ids: &[ColumnId],
    to: &TableDescriptor,
) -> Option<Vec<ColumnId>> {
    let one = |id: &ColumnId| {
        let at = to.counterpart(&from.columns[from.position(*id)?])?;
        Some(to.columns[at].id)
    };
    ids.iter().map(one).collect()
}

/// Returns whether a table's index matches an index of its parent or LIKE source.
pub(super) fn is_like(
    above: &TableDescriptor,
    whole: &IndexDescriptor,
    below: &TableDescriptor,
    part: &IndexDescriptor,
) -> bool {
    // Indexes on the same expression have separate, equivalent hidden columns.
    let same_key =
        |((of_whole, way), (of_part, own_way)): (&(ColumnId, bool), &(ColumnId, bool))| {
            let places = above.position(*of_whole).zip(below.position(*of_part));
            way == own_way
                && places.is_some_and(|(whole, part)| {
                    below.columns[part].is_counterpart(&above.columns[whole])
                })
        };
    whole.key.len() == part.key.len()
        && whole.key.iter().zip(&part.key).all(same_key)
        && whole.demands_unique() == part.demands_unique()
        && whole.other_nulls == part.other_nulls
        && whole.deferral == part.deferral
        && whole.nulls_equal == part.nulls_equal
        && whole.partial == part.partial
        && whole.method == part.method
        && whole.exclusion == part.exclusion
        && whole.classes == part.classes
        && there(above, &whole.include, below).as_ref() == Some(&part.include)
        && whole.buckets == part.buckets
        && (!whole.constraint || part.constraint && whole.primary == part.primary)
}
