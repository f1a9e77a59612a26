//! JSON_TABLE and the other SQL/JSON functions in FROM. Like all functions, they are LATERAL.

use sql_parse::sql_json::Call;
use sql_parse::syntax;
use sql_plan::{Expr, Node, node};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, SqlType};

use super::rename;
use crate::bind::Binder;
use crate::bind::join::Source;
use crate::bind::level::{Clause, Level};
use crate::bind::scope::{Item, Scope};

/// The call of a FROM item.
pub(super) struct Written<'a> {
    pub(super) name: &'a str,
    pub(super) call: Call<'a>,
    pub(super) ordinality: bool,
    pub(super) position: Option<u32>,
}

impl Binder<'_> {
    pub(super) fn bind_sql_json_item(
        &mut self,
        written: &Written<'_>,
        alias: Option<&syntax::Alias>,
        left: Option<&Scope>,
    ) -> SqlResult<Source> {
        let Written { name, ref call, ordinality, position } = *written;
        let level = Level::new(left.cloned().unwrap_or_default(), Clause::Function);
        let is_scalar = name != "json_table";
        if ordinality && !is_scalar {
            return Err(SqlError::unsupported("WITH ORDINALITY after JSON_TABLE"));
        }
        let (node, columns, lateral) = if is_scalar {
            let value =
                self.laterally(level, |binder| binder.bind_json_scalar(name, call, position))?;
            let column = alias.map_or_else(|| name.to_owned(), |alias| alias.name.name.clone());
            let mut columns = vec![(column, value.ty())];
            let mut row = vec![value];
            let lateral = lift(&mut row);
            if ordinality {
                row.push(Expr::Const(Datum::Int8(1), SqlType::Int8));
                columns.push(("ordinality".to_owned(), SqlType::Int8));
            }
            let types = row.iter().map(Expr::ty).collect();
            (Node::Values(node::Values { rows: vec![row], types }), columns, lateral)
        } else {
            let (mut rows, columns) =
                self.laterally(level, |binder| binder.bind_json_table(call, position))?;
            let lateral = lift(&mut rows.args);
            let types: Vec<_> = columns.iter().map(|(_, it)| it.yielded()).collect();
            let mut exprs = Vec::with_capacity(columns.len());
            for (slot, (_, result)) in columns.iter().enumerate() {
                exprs.push(self.json_result(Expr::Slot(slot, types[slot]), result.clone())?);
            }
            let columns = columns.into_iter().map(|(name, result)| (name, result.ty)).collect();
            let scan = node::TableFunction { calls: vec![rows], types, ordinality };
            let input = Box::new(Node::TableFunction(scan));
            (Node::Project(node::Project { input, exprs }), columns, lateral)
        };
        let mut scope = Scope::default();
        let columns = columns.into_iter().map(|(name, ty)| (name, ty, None, false));
        let is_scalar = is_scalar && !ordinality;
        scope.add(Item { is_scalar, ..Item::derived(name.to_owned()) }, columns);
        rename(&mut scope, alias)?;
        Ok(Source { node, scope, lateral })
    }
}

/// Makes the preceding row an outer row of the arguments. Returns false if they do not read it.
fn lift(args: &mut [Expr]) -> bool {
    let lateral = args.iter().any(|arg| !arg.slots().is_empty());
    args.iter_mut().filter(|_| lateral).for_each(|arg| arg.lift(1));
    lateral
}
