//! Derives the indexes of a distributed table from those of the undistributed one, and back.

use std::sync::Arc;

use sql_catalog::descriptor::distribution::{Distribution, Kind, Shards};
use sql_catalog::descriptor::layout::TENANT_COPY;
use sql_catalog::descriptor::{
    ColumnDescriptor, ColumnId, IndexDescriptor, IndexId, TableDescriptor,
};
use sql_rows::row;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, SqlType};

/// A table's tenant column and its shards, whose position of the tenant is yet to be set.
pub(crate) type Placement = (ColumnId, Shards);

/// Makes a descriptor that of an undistributed table. Returns how it was distributed, and the ID of the
/// locator whose entries are no longer needed. The caller must rewrite the rows.
pub(crate) fn gather(table: &mut TableDescriptor) -> (Option<Placement>, Option<IndexId>) {
    let placement = table.tenant().zip(table.shards().map(|shards| Shards::clone(shards)));
    let locator = table.locator().map(|locator| locator.id);
    if locator.is_some() {
        let hidden = table.indexes.remove(0);
        table.indexes[0].id = hidden.id;
    } else if let Some(primary) = table.indexes.first_mut().filter(|_| placement.is_some()) {
        primary.key.truncate(primary.identity().len());
        primary.nulls_equal = false;
        primary.shards = None;
    }
    (placement, locator)
}

/// Undoes [`gather`]. A hidden primary index, if one is needed, gets the OID `spare`.
pub(crate) fn spread(table: &mut TableDescriptor, (tenant, shards): Placement, spare: u32) {
    let declared = table.indexes[0].clone();
    let position = declared.key.iter().position(|(id, _)| *id == tenant);
    let shards = Arc::new(Shards { tenant: position.unwrap_or(declared.key.len()), ..shards });
    if position.is_none() {
        let key = declared.key.iter().copied().chain([(tenant, false)]).collect();
        let oid = if declared.name.is_empty() { declared.oid } else { spare };
        table.indexes[0] = IndexDescriptor {
            unique: true,
            // NULL is one more tenant.
            nulls_equal: true,
            canonical_keys: declared.canonical_keys,
            ..IndexDescriptor::new(declared.id, oid, "", key)
        };
        if !declared.name.is_empty() {
            table.indexes.insert(1, IndexDescriptor { id: IndexId(table.next_index), ..declared });
            table.next_index += 1;
        }
    }
    table.indexes[0].shards = Some(shards);
}

/// Gives `new` the hidden copy of a tenant if its kind needs one, and removes any other. Returns the tenant
/// column, and the column that it is copied through.
fn tenant_for(
    new: &mut TableDescriptor,
    old: &TableDescriptor,
    kind: Kind,
) -> Option<(ColumnId, Option<ColumnId>)> {
    let serves = |copy: &ColumnDescriptor| {
        old.source_of_copy(copy.id).is_some_and(|source| kind == Kind::Through(source, copy.ty))
    };
    new.columns.retain(|column| !column.is_tenant_copy() || serves(column));
    match kind {
        Kind::Tenant(column) => Some((column, None)),
        Kind::Through(source, ty) => {
            let kept = new.columns.iter().find(|column| column.is_tenant_copy()).map(|it| it.id);
            let id = kept.unwrap_or_else(|| {
                let id = new.take_hidden_id();
                // A transition computes a new column that has a default once for each row.
                let default = Some("NULL".to_owned());
                let column = ColumnDescriptor::new(id, TENANT_COPY, ty);
                new.columns.push(ColumnDescriptor { hidden: true, default, ..column });
                id
            });
            Some((id, Some(source)))
        }
        Kind::Reference | Kind::Shared => None,
    }
}

/// Returns the descriptor with which a table would lie as it should, unless it does. Also returns the ID
/// of a locator that it loses. A hidden primary index gets the OID `spare`.
pub(crate) fn relaid(
    table: &TableDescriptor,
    distribution: Option<&Distribution>,
    spare: u32,
) -> SqlResult<Option<(TableDescriptor, Option<IndexId>)>> {
    // A partitioned table has no rows.
    let distribution = distribution.filter(|_| table.is_stored() && !table.is_partitioned());
    let kind = distribution.map_or(Kind::Shared, |it| it.classify(table).0);
    if !kind.is_spread() && table.shards().is_none() {
        return Ok(None);
    }
    let mut new = table.clone();
    let (_, locator) = gather(&mut new);
    if let Some((distribution, (column, through))) =
        distribution.zip(tenant_for(&mut new, table, kind))
    {
        let generation = table.shards().map_or(0, |shards| shards.generation);
        let shards =
            Shards { through, generation, ..Shards::new(distribution.shards, distribution.ids) };
        spread(&mut new, (column, shards), spare);
        let mut isolated = Vec::new();
        for (tenant, slot) in &distribution.isolated {
            // No row of this table can have a tenant that its column cannot hold.
            if let Some(tenant) = tenant_in(&new, tenant) {
                isolated.push((row::encode_tenant(&new, &tenant)?, *slot));
            }
        }
        let shards = new.indexes[0].shards.as_mut();
        Arc::make_mut(shards.ok_or_else(|| SqlError::internal("no shards"))?).isolated = isolated;
    }
    let is_same = (new.tenant(), new.shards()) == (table.tenant(), table.shards());
    if is_same || !keeps_rows(table, &new) {
        return Ok((!is_same).then_some((new, locator)));
    }
    let mut same_indexes = table.clone();
    same_indexes.indexes[0].shards = new.shards().cloned();
    Ok(Some((same_indexes, None)))
}

/// True if two descriptors of a distributed table place its rows alike.
pub(crate) fn keeps_rows(old: &TableDescriptor, new: &TableDescriptor) -> bool {
    old.tenant() == new.tenant()
        && old.shards().zip(new.shards()).is_some_and(|(old, new)| old.places_as(new))
}

/// Converts a tenant's text to a value of a distributed table's tenant column, if it is one.
pub(crate) fn tenant_in(table: &TableDescriptor, text: &str) -> Option<Datum> {
    let ty: SqlType = table.columns[table.position(table.tenant()?)?].ty.underlying();
    Datum::parse_text(ty, text, &sql_values::types::TextFormat::UTC).ok()
}
