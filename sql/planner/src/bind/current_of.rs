//! WHERE CURRENT OF, and the row keys that it needs from the cursor's query.

use std::sync::Arc;

use sql_catalog::descriptor::TableDescriptor;
use sql_plan::{Expr, MORE_SLOTS};
use sql_values::error::{SqlError, SqlResult};
use sqlparser::ast;

use super::Binder;
use super::level::Clause;
use super::scope::Scope;
use super::target::Target;

impl Binder<'_> {
    /// Binds a DML WHERE clause. CURRENT OF becomes a primary key match.
    pub(super) fn bind_dml_where(
        &mut self,
        target: &Target,
        condition: Option<&ast::Expr>,
    ) -> SqlResult<Option<Expr>> {
        let clause =
            condition.and_then(|condition| self.origin.source_map.current_of_at(condition));
        let Some(first) = clause.map(|current_of| current_of.parameters) else {
            return self.bind_where(condition);
        };
        // In a function, the key follows the variables.
        let first =
            first.max(self.parameters.arguments.map_or(0, |arguments| arguments.names.len()));
        let primary =
            target.primary().ok_or_else(|| SqlError::internal("table has no primary index"))?;
        let mut parts = Vec::new();
        for ((id, _), index) in primary.key.iter().zip(first..) {
            let at = target.position(*id).unwrap_or_default();
            let ty = target.columns[at].ty;
            self.parameters.parameter(index, None)?;
            self.parameters.set_parameter(index, ty, None)?;
            let sides = vec![(Expr::Slot(at, ty), None), (Expr::Param(index, ty), None)];
            parts.push(self.operator("=", sides, None)?);
        }
        Ok(Some(if parts.len() == 1 { parts.remove(0) } else { Expr::And(parts) }))
    }

    /// Binds WHERE in the current scope.
    fn bind_where(&mut self, condition: Option<&ast::Expr>) -> SqlResult<Option<Expr>> {
        self.clause(Clause::Where);
        let Some(condition) = condition else { return Ok(None) };
        let (condition, place) = self.located(condition)?;
        Ok(Some(self.boolean(condition, "WHERE", place)?))
    }
}

/// Returns the primary key slots if FROM is a single table.
pub(crate) fn key_of(scope: &Scope) -> Vec<Expr> {
    let [item] = scope.items.as_slice() else { return Vec::new() };
    // Keys are not unique across an inheritance hierarchy.
    let more = if item.oid.is_some() { MORE_SLOTS } else { 0 };
    let is_one = |table: &&Arc<TableDescriptor>| {
        scope.width == table.columns.len() + more && (more == 0 || table.is_partitioned())
    };
    let Some(table) = item.table.as_ref().filter(is_one) else { return Vec::new() };
    let key = table.primary().map(|primary| primary.key.as_slice()).unwrap_or_default();
    let slot = |at: usize| Expr::Slot(at, table.columns[at].ty);
    key.iter().filter_map(|(id, _)| table.position(*id)).map(slot).collect()
}
