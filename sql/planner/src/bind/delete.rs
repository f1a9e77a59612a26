//! DELETE.

use std::sync::Arc;

use sql_catalog::descriptor::rights::Privileges;
use sql_catalog::descriptor::trigger::Event;
use sql_plan::{Node, OutputColumn, node};
use sql_values::error::{SqlError, SqlResult};
use sqlparser::ast::{self, FromTable};

use super::Binder;
use super::level::{Clause, Level};
use super::target::Write;
use super::trigger::WriteEvents;

impl Binder<'_> {
    /// Binds a DELETE.
    pub(crate) fn delete(&mut self, delete: &ast::Delete) -> SqlResult<(Node, Vec<OutputColumn>)> {
        let (FromTable::WithFromKeyword(from) | FromTable::WithoutKeyword(from)) = &delete.from;
        let [target] = from.as_slice() else {
            return Err(SqlError::unsupported("DELETE from several tables"));
        };
        if !target.joins.is_empty() || !delete.order_by.is_empty() || delete.limit.is_some() {
            return Err(SqlError::unsupported("DELETE with JOIN, ORDER BY or LIMIT"));
        }
        let (source, written) = self.written_source(&target.relation, Write::Delete)?;
        self.need_written(&written, Privileges::DELETE, &[]);
        let source = self.written_with(source, delete.using.as_deref().unwrap_or(&[]))?;
        let mut node = source.node;
        let level = Level::new(source.scope, Clause::Where);
        let (filter, level) =
            self.within(level, |binder| binder.written_where(&written, delete.selection.as_ref()))?;
        if let Some(predicate) = filter {
            node = Node::Filter(node::Filter { input: Box::new(node), predicate });
        }
        let (returning, columns) = self.returning(delete.returning.as_deref(), level.scope)?;
        let deeds = WriteEvents::of(Event::Delete);
        let rules = self.rules_of(&written, &deeds)?;
        let leaves = match written.family() {
            Some(family) => Some(Arc::new(self.leaves(family, None, false, &deeds)?)),
            None => None,
        };
        let (table, input) = (written.into_table(), Box::new(node));
        Ok((Node::Delete(node::Delete { table, input, rules, leaves, returning }), columns))
    }
}
