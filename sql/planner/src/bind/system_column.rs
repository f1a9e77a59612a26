//! The system columns `ctid`, `xmin` and `xmax`. `xmin` is stored in updated rows, and computed from
//! the whole row in the others. `ctid` is computed from it and the primary key.

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::descriptor::layout::XMIN;
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, SqlType, tid};

use super::Binder;
use super::scope::Scope;

/// True for the system columns other than `tableoid`.
pub(super) fn is_system_column(name: &str) -> bool {
    matches!(name, "ctid" | "xmin" | "xmax" | "cmin" | "cmax")
}

fn xid(number: u32) -> Expr {
    Expr::Const(Datum::xid(number), SqlType::Xid)
}

impl Binder<'_> {
    /// Binds a system column of a FROM item, over the row of the query that is `level` levels out.
    pub(super) fn bind_system_column(
        &mut self,
        (level, item): (usize, usize),
        name: &str,
    ) -> SqlResult<Expr> {
        let refusal =
            |place: &str| SqlError::unsupported(format!("the system column {name}{place}"));
        if self.levels.is_in_stored_clause() {
            return Err(refusal(" in a table's definition"));
        }
        let scope = &self.levels[self.levels.len() - 1 - level].scope;
        let (table, first) = scope.table_of(item).ok_or_else(|| refusal(" of this relation"))?;
        let has_children = scope.items[item].oid.is_some();
        let visible = || (0..table.columns.len()).filter(|at| !table.columns[*at].hidden);
        let slot = |at: usize| Expr::Slot(first + at, table.columns[at].ty);
        let stored = table.position(XMIN).map(slot);
        let (oid, ty, version, places) = match name {
            "xmax" => return Ok(scope.upsert_xmax.clone().unwrap_or_else(|| xid(0))),
            "xmin" => match stored {
                Some(stored) => (tid::ROW_VERSION_FUNCTION, SqlType::Xid, stored, Vec::new()),
                None => {
                    // The type tells `xmin_guard` a materialized view from a system table.
                    let kind = if table.is_stored() { SqlType::Xid } else { SqlType::Oid };
                    let none = Expr::Const(Datum::Null, kind);
                    (tid::ROW_VERSION_FUNCTION, SqlType::Xid, none, visible().collect())
                }
            },
            "ctid" if table.is_virtual() || table.sequence().is_some() => {
                return Err(refusal(" of this relation"));
            }
            "ctid" => {
                let family = if has_children { self.expand_hierarchy(&table)? } else { None };
                let leaves = family.map_or_else(Vec::new, |family| family.leaves());
                let key = key_in(leaves.first().unwrap_or(&table), &table);
                let key = key.filter(|key| {
                    leaves.iter().all(|leaf| key_in(leaf, &table).as_ref() == Some(key))
                });
                let key =
                    key.ok_or_else(|| refusal(" of a table whose children have other keys"))?;
                (
                    tid::OF_ROW_FUNCTION,
                    SqlType::Tid,
                    stored.unwrap_or(Expr::Const(Datum::Oid(0), SqlType::Oid)),
                    key,
                )
            }
            _ => return Err(refusal("")),
        };
        // The version of an inserted row is a hash of all its columns.
        for at in visible().chain(places.iter().copied()) {
            self.require_column(Some((table.id, table.columns[at].id)));
        }
        self.hidden_columns.needs_xmin = true;
        let is_internal = !self.origin.source_map.is_written
            && self.origin.view.is_none()
            && self.parameters.arguments.is_none();
        self.hidden_columns.reads_ctid |= name == "ctid" && !is_internal;
        let args = [version].into_iter().chain(places.into_iter().map(slot)).collect();
        let function = self.resolver.functions.function(oid).ok_or_else(|| refusal(""))?;
        Ok(Expr::Call { function: function.into(), args, ty })
    }
}

/// Returns the positions in `parent` of the primary key of `leaf`.
pub(super) fn key_in(leaf: &TableDescriptor, parent: &TableDescriptor) -> Option<Vec<usize>> {
    let place = |id| match leaf.position(id)? {
        at if leaf.id == parent.id => Some(at),
        at => parent.counterpart(&leaf.columns[at]),
    };
    leaf.primary()?.identity().iter().map(|(id, _)| place(*id)).collect()
}

/// Defines `xmax` for the RETURNING list of an upsert: zero for a new row. The executor appends a
/// slot that is true for an updated row.
pub(super) fn add_upsert_xmax(scope: &mut Scope) {
    let branches = vec![(Expr::Slot(scope.width, SqlType::Bool), xid(i32::MAX as u32))];
    let expr = Expr::Case { branches, otherwise: Some(Box::new(xid(0))), ty: SqlType::Xid };
    scope.upsert_xmax = Some(expr);
    scope.width += 1;
}
