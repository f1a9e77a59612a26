//! Computes generated columns and index expressions again after a restore has changed their inputs.

use sql_catalog::descriptor::{ColumnDescriptor, TableDescriptor};
use sql_statement::context::editor::DataEditor;
use sql_statement::context::roles::authority::denied;
use sql_values::error::SqlResult;

use super::{column_type, reindex};
use crate::catalog::Catalog;
use crate::change::Table;

/// Recomputes the columns with these IDs, as the table's owner. The caller has locked the table.
pub(crate) async fn recompute(cx: &mut DataEditor<'_>, old: &Table, ids: &[u32]) -> SqlResult<()> {
    let mut new = TableDescriptor::clone(old);
    new.layout.stale.clear();
    Catalog::of(cx).update(old, new)?;
    let old = &cx.follow_change(old.id).await?;
    let is_chosen = |column: &&ColumnDescriptor| ids.contains(&u32::from(column.id.0));
    let chosen = Vec::from_iter(old.columns.iter().filter(is_chosen));
    // Release 0.3.0 also creates this job for a copy of other roles' tables.
    let role = cx.session.identity.connected.role();
    let roles = cx.roles().await?;
    let role = cx.open.catalog.roles_of(roles.as_ref()).authority(role);
    if !role.may_become(old.rights.own.owner) {
        return Err(denied(format!("must be owner of table {}", old.name)));
    }
    let restriction = cx.restrict(old.rights.own.owner).await?;
    let mut as_owner = cx.as_role(Some(restriction.role()));
    let mut indexes = Vec::new();
    let mut generated = Vec::new();
    for column in chosen {
        match old.index_computing(column.id) {
            Some(index) => indexes.push(index.oid),
            None => generated.push(column),
        }
    }
    if !generated.is_empty() {
        Box::pin(column_type::regenerate(&mut as_owner, old, &generated)).await?;
    }
    if !indexes.is_empty() {
        let table = as_owner.follow_change(old.id).await?;
        Box::pin(reindex::reindex(&mut as_owner, &table, &indexes, true)).await?;
    }
    cx.end_restriction(restriction)
}
