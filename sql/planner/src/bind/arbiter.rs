//! Arbiter index inference for ON CONFLICT.

use std::sync::Arc;

use sql_catalog::descriptor::{
    ColumnId, Deferral, IndexDescriptor, IndexId, TableDescriptor, TableId,
};
use sql_parse::Expression;
use sql_parse::source_map::SourceMap;
use sql_parse::syntax::{ConflictKey, ConflictTarget, Ident};
use sql_plan::Expr;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::implication::implies;
use super::leaves::none_matches;
use super::level::{Clause, Level};
use super::scope::Item;
use super::target::Target;
use super::{Binder, Environment};

/// The `index` and the `candidates` of a [`sql_plan::OnConflict`].
type Arbiter = (Option<IndexId>, Vec<(IndexId, Expr)>);

impl Binder<'_> {
    /// Infers the arbiter; `None` means any unique index. `item` gives the target's name or alias.
    pub(super) fn infer_arbiter(
        &mut self,
        target: &Target,
        item: &Item,
        conflict: Option<&ConflictTarget>,
    ) -> SqlResult<Arbiter> {
        let table: &Arc<TableDescriptor> = target;
        let index = match conflict {
            None if table.indexes.iter().any(|index| index.deferral != Deferral::Never) => {
                Err(no_arbiter())
            }
            None => Ok(None),
            Some(ConflictTarget::Columns(columns)) => index_on_columns(target, columns).map(Some),
            Some(ConflictTarget::Key(key)) => return self.index_on_expressions(target, item, key),
            Some(ConflictTarget::Constraint(name)) => {
                let found = table.indexes.iter().find(|i| i.constraint && i.name == *name);
                if found.is_some_and(|index| index.deferral != Deferral::Never) {
                    return Err(no_arbiter());
                }
                found.map(|index| Some(index.id)).ok_or_else(|| {
                    let table = &table.name;
                    let text =
                        format!("constraint \"{name}\" for table \"{table}\" does not exist");
                    SqlError::new(SqlState::UNDEFINED_OBJECT, text)
                })
            }
        };
        Ok((index?, Vec::new()))
    }

    /// Finds the unique index on exactly these columns and expressions whose predicate the given
    /// condition implies.
    fn index_on_expressions(
        &mut self,
        target: &Target,
        item: &Item,
        key: &ConflictKey,
    ) -> SqlResult<Arbiter> {
        let parse = match self.origin.is_in_bound_sql() {
            true => sql_parse::parse_expression,
            false => sql_parse::parse_written_expression,
        };
        let mut bind = |text: &String| self.bind_over_target(target, item, &parse(text)?);
        let parts = key.parts.iter().map(&mut bind).collect::<SqlResult<Vec<_>>>()?;
        let given = key.condition.as_ref().map(bind);
        let given = given.transpose()?.unwrap_or(Expr::And(Vec::new()));
        let table: &Arc<TableDescriptor> = target;
        let mut fitting = Vec::new();
        let mut candidates = Vec::new();
        for index in table.indexes.iter().filter(|it| it.demands_unique() && !it.name.is_empty()) {
            let mut columns = Vec::with_capacity(index.key.len());
            for (id, _) in &index.key {
                columns.push(self.bind_index_column(table, *id)?);
            }
            let condition = if index.partial { columns.pop().and_then(condition_of) } else { None };
            if !columns.iter().all(|column| parts.contains(column))
                || !parts.iter().all(|part| columns.contains(part))
            {
                continue;
            }
            match condition.map(|wanted| {
                implies(&given, &wanted, self.resolver.functions, self.resolver.catalog)
            }) {
                None | Some(Expr::Const(Datum::Bool(true), _)) => fitting.push(index),
                Some(Expr::Const(..)) => {}
                Some(test) => candidates.push((index.id, test)),
            }
        }
        match (fitting.is_empty(), candidates.as_slice()) {
            (true, [_, _, ..]) if table.is_partitioned() => Err(SqlError::unsupported(
                "choosing among the partial indexes of a partitioned table by a parameter",
            )),
            (true, [(first, _), ..]) => Ok((Some(*first), candidates)),
            _ => Ok((Some(one_of(fitting.into_iter())?), Vec::new())),
        }
    }

    /// An expression that a statement writes over its target's columns.
    fn bind_over_target(
        &mut self,
        target: &Target,
        item: &Item,
        expression: &Expression,
    ) -> SqlResult<Expr> {
        let level = Level::new(target.scope(item.clone()), Clause::Index);
        let source_map =
            std::mem::replace(&mut self.origin.source_map, expression.source_map.clone());
        let bound = self.within(level, |binder| binder.expr(&expression.ast));
        self.origin.source_map = source_map;
        Ok(super::implication::with_implicit_casts(&bound?.0))
    }

    /// Binds an index column as an expression over the table's columns.
    fn bind_index_column(&mut self, table: &Arc<TableDescriptor>, id: ColumnId) -> SqlResult<Expr> {
        let at =
            table.position(id).ok_or_else(|| SqlError::internal("index key column not found"))?;
        let column = &table.columns[at];
        match column.generated.as_ref().filter(|_| column.hidden) {
            None => Ok(Expr::Slot(at, column.ty)),
            Some(text) => {
                let plain = Target::of(table.clone());
                self.bind_over_target(&plain, &plain.item(), &sql_parse::parse_expression(text)?)
            }
        }
    }
}

/// The unique index over exactly these columns.
fn index_on_columns(target: &Target, columns: &[Ident]) -> SqlResult<IndexId> {
    let mut wanted = Vec::new();
    for Ident { name, position, .. } in columns {
        let at = target.find(name).ok_or_else(|| {
            let text = format!("column \"{name}\" does not exist");
            SqlError::new(SqlState::UNDEFINED_COLUMN, text).at_if(*position)
        })?;
        wanted.push(target.columns[at].id);
    }
    wanted.sort_unstable();
    wanted.dedup();
    let fits = |index: &&IndexDescriptor| {
        let mut key: Vec<_> = index.key.iter().map(|(column, _)| *column).collect();
        key.sort_unstable();
        index.demands_unique() && key == wanted && !index.name.is_empty()
    };
    one_of(target.indexes.iter().filter(fits))
}

/// Binds an index column over the table's columns, if possible. Also returns whether it uses a
/// user's function or text search object.
pub(crate) fn indexed(
    table: &Arc<TableDescriptor>,
    id: ColumnId,
    environment: &Environment<'_>,
) -> Option<(Expr, bool)> {
    let mut binder = Binder::new(environment, Arc::new(SourceMap::none()));
    let expr = binder.bind_index_column(table, id).ok()?;
    let is_replaceable = |(id, _): &(TableId, u64)| {
        let found = environment.catalog.descriptor_by_id(*id);
        found.is_ok_and(|found| {
            found.is_some_and(|found| found.is_routine_group() || found.search_object().is_some())
        })
    };
    Some((expr, binder.resolver.tables.iter().any(is_replaceable)))
}

/// Extracts a partial index's predicate from its last column.
fn condition_of(column: Expr) -> Option<Expr> {
    match column {
        Expr::Case { mut branches, .. } => branches.pop().map(|(condition, _)| condition),
        _ => None,
    }
}

/// Returns the first non-deferrable index. Fails with 55000 if all are deferrable, or 42P10 if
/// there is none.
fn one_of<'i>(fitting: impl Iterator<Item = &'i IndexDescriptor> + Clone) -> SqlResult<IndexId> {
    match fitting.clone().find(|index| index.unique) {
        Some(index) => Ok(index.id),
        None if fitting.clone().next().is_some() => Err(no_arbiter()),
        None => Err(none_matches()),
    }
}

/// Returns error 55000: a deferrable index allows temporary duplicates, so it cannot be an arbiter.
fn no_arbiter() -> SqlError {
    let text = "ON CONFLICT does not support deferrable unique constraints/exclusion constraints as arbiters";
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)
}
