//! WHERE CURRENT OF, and the row keys that it needs from the cursor's query.

use sql_catalog::descriptor::TableDescriptor;
use sql_parse::syntax::{self, Where};
use sql_plan::{CursorSource, Expr, MORE_SLOTS};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::SqlType;

use super::Binder;
use super::level::Clause;
use super::scope::Scope;
use super::target::Target;

impl Binder<'_> {
    /// Binds a DML WHERE clause. CURRENT OF becomes a primary key match.
    pub(super) fn bind_dml_where(
        &mut self,
        target: &Target,
        filter: Option<&Where>,
    ) -> SqlResult<Option<Expr>> {
        let first = match filter {
            None => return self.bind_where(None),
            Some(Where::Condition(condition)) => return self.bind_where(Some(condition)),
            Some(Where::CurrentOf(current_of)) => current_of.parameters,
        };
        // In a function, the key follows the variables.
        let first =
            first.max(self.parameters.arguments.map_or(0, |arguments| arguments.names.len()));
        let primary =
            target.primary().ok_or_else(|| SqlError::internal("table has no primary index"))?;
        let key = primary.identity().iter().map(|(id, _)| target.position(*id).unwrap_or_default());
        let mut slots: Vec<_> = key.map(|at| (at, target.columns[at].ty)).collect();
        // Another table of the hierarchy may have a row with the same key.
        slots.extend(target.family().map(|_| (target.columns.len(), SqlType::Oid)));
        let mut parts = Vec::new();
        for ((at, ty), index) in slots.into_iter().zip(first..) {
            self.parameters.parameter(index, None)?;
            self.parameters.set_parameter(index, ty, None)?;
            let sides = vec![(Expr::Slot(at, ty), None), (Expr::Param(index, ty), None)];
            parts.push(self.operator("=", sides, None)?);
        }
        Ok(Some(if parts.len() == 1 { parts.remove(0) } else { Expr::And(parts) }))
    }

    /// Returns the slots that identify a row if FROM is a single table, and notes that table.
    pub(super) fn cursor_key(&mut self, scope: &Scope) -> SqlResult<Vec<Expr>> {
        let [item] = scope.items.as_slice() else { return Ok(Vec::new()) };
        let more = if item.oid.is_some() { MORE_SLOTS } else { 0 };
        let Some(table) = item.table.as_ref().filter(|it| scope.width == it.columns.len() + more)
        else {
            return Ok(Vec::new());
        };
        let slot = |at: usize| Expr::Slot(at, table.columns[at].ty);
        let mut key: Vec<Expr> = key_positions(table).map(slot).collect();
        if key.is_empty() {
            return Ok(key);
        }
        let mut tables = vec![table.id];
        if let Some(oid) = item.oid {
            let leaves = self.expand_hierarchy(table)?.map(|it| it.leaves()).unwrap_or_default();
            if !leaves.iter().all(|leaf| has_key_of(leaf, table)) {
                return Ok(Vec::new());
            }
            tables.extend(leaves.iter().map(|leaf| leaf.id));
            key.push(Expr::Slot(oid, SqlType::Oid));
        }
        self.mode.cursor_source = Some(CursorSource { tables, width: key.len() });
        Ok(key)
    }

    /// Binds WHERE in the current scope.
    fn bind_where(&mut self, condition: Option<&syntax::Expr>) -> SqlResult<Option<Expr>> {
        self.clause(Clause::Where);
        let Some(condition) = condition else { return Ok(None) };
        let (condition, place) = self.located(condition)?;
        Ok(Some(self.boolean(condition, "WHERE", place)?))
    }
}

/// True if a leaf's primary key consists of the same columns as its ancestor's.
fn has_key_of(leaf: &TableDescriptor, ancestor: &TableDescriptor) -> bool {
    let inherited = key_positions(ancestor).map(|at| leaf.counterpart(&ancestor.columns[at]));
    inherited.eq(key_positions(leaf).map(Some))
}

fn key_positions(table: &TableDescriptor) -> impl Iterator<Item = usize> {
    let key = table.primary().into_iter().flat_map(|primary| primary.identity());
    key.filter_map(|(id, _)| table.position(*id))
}
