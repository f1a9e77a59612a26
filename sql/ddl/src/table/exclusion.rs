//! Adds exclusion constraints.

use sql_catalog::descriptor::TableId;
use sql_parse::{ConstraintSpec, CreateIndex, ExclusionSpec, Name};
use sql_statement::context::editor::DataEditor;
use sql_values::error::{SqlError, SqlResult};

use super::foreign_key::deferral_of;
use super::{index, index_method};
use crate::catalog::Catalog;
use crate::errors::{duplicate_constraint, not_supported};

/// Builds the constraint's index and checks the existing rows, within the transaction.
pub(super) async fn add_exclusion(
    cx: &mut DataEditor<'_>,
    table: TableId,
    constraint: &ConstraintSpec,
    spec: &ExclusionSpec,
) -> SqlResult<()> {
    let table = cx.begin_change(table).await?;
    if table.is_partitioned() {
        return Err(not_supported("exclusion constraints are not supported on partitioned tables"));
    }
    if constraint.buckets > 0 {
        return Err(SqlError::unsupported("hash sharding of an exclusion constraint"));
    }
    if let Some(name) = &constraint.name {
        Catalog::of(cx).check_free(&table.schema, name).await?;
        if table.constraint_names().any(|known| known == name) {
            return Err(duplicate_constraint(&table, name));
        }
    }
    let schema = Some(table.schema.clone());
    let name = table.name.clone();
    let create = CreateIndex {
        name: constraint.name.clone(),
        table: Name { database: None, schema, name, position: None },
        unique: false,
        nulls_equal: false,
        buckets: 0,
        method: spec.method.clone(),
        options: constraint.options.clone(),
        only: false,
        if_not_exists: false,
        concurrently: false,
        parts: spec.parts.clone(),
        include: constraint.include.clone(),
        predicate: spec.predicate.clone(),
    };
    let operators = spec.operators.iter().map(|name| index_method::operator(name));
    let exclusion = (operators.collect::<SqlResult<_>>()?, deferral_of(constraint.deferrable));
    Box::pin(index::create_on(cx, table.id, &create, exclusion)).await
}
