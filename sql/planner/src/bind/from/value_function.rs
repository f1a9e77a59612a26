//! Functions without parentheses in FROM, such as `current_user`.

use sql_plan::{Node, node};
use sql_values::error::SqlResult;
use sqlparser::ast;

use crate::bind::Binder;
use crate::bind::join::Source;
use crate::bind::level::{Clause, Level};
use crate::bind::scope::{Item, Scope};

const NAMES: [&str; 10] = [
    "current_catalog",
    "current_date",
    "current_role",
    "current_schema",
    "current_time",
    "current_timestamp",
    "current_user",
    "localtime",
    "localtimestamp",
    "session_user",
];

impl Binder<'_> {
    /// Binds the single row of such a function, or returns `None` for any other name. Earlier
    /// releases accepted these words as names, so a table or WITH query comes first.
    pub(super) fn bind_value_function_item(
        &mut self,
        name: &ast::ObjectName,
        alias: Option<&ast::TableAlias>,
    ) -> SqlResult<Option<Source>> {
        let [ast::ObjectNamePart::Identifier(word)] = name.0.as_slice() else { return Ok(None) };
        let is_it =
            |name: &&str| word.quote_style.is_none() && word.value.eq_ignore_ascii_case(name);
        let Some(name) = NAMES.into_iter().find(is_it) else { return Ok(None) };
        if self.subplans.withs.iter().any(|with| with.name == name)
            || self.resolver.catalog.table(None, name)?.is_some()
        {
            return Ok(None);
        }
        let call = sql_parse::parse_expression(name)?;
        let level = Level::new(Scope::default(), Clause::Function);
        let (value, _) = self.within(level, |binder| binder.expr(&call.ast))?;
        let name = alias.map_or(name.to_owned(), |alias| sql_parse::name::fold(&alias.name));
        let (mut scope, ty) = (Scope::default(), value.ty());
        scope.add(
            Item { is_scalar: true, ..Item::derived(name.clone()) },
            [(name, ty, None, false)],
        );
        let node = Node::Values(node::Values { rows: vec![vec![value]], types: vec![ty] });
        Ok(Some(Source { node, scope, lateral: false }))
    }
}
