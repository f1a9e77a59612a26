//! Functions without parentheses in FROM, such as `current_user`.

use sql_parse::syntax;
use sql_plan::{Node, node};
use sql_values::error::SqlResult;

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
        written: &syntax::Table,
    ) -> SqlResult<Option<Source>> {
        let name = written.name.name.as_str();
        if !written.is_bare || !NAMES.contains(&name) {
            return Ok(None);
        }
        if self.subplans.withs.iter().any(|with| with.name == name)
            || self.resolver.catalog.table(None, name)?.is_some()
        {
            return Ok(None);
        }

        let level = Level::new(Scope::default(), Clause::Function);
        let (value, _) = self.within(level, |binder| binder.special(name, None))?;
        let name = written.visible_name().to_owned();
        let mut scope = Scope::default();
        let ty = value.ty();
        scope.add(
            Item { is_scalar: true, ..Item::derived(name.clone()) },
            [(name, ty, None, false)],
        );
        let node = Node::Values(node::Values { rows: vec![vec![value]], types: vec![ty] });
        Ok(Some(Source { node, scope, lateral: false }))
    }
}
