//! DELETE.

use std::sync::Arc;

use sql_catalog::descriptor::policy::PolicyCommand;
use sql_catalog::descriptor::rights::Privileges;
use sql_catalog::descriptor::trigger::Event;
use sql_parse::syntax;
use sql_plan::{Node, OutputColumn, node};
use sql_values::error::SqlResult;

use super::Binder;
use super::level::{Clause, Level};
use super::returning::Returning;
use super::target::Write;
use super::trigger::WriteEvents;

impl Binder<'_> {
    /// Binds a DELETE.
    pub(super) fn bind_delete(
        &mut self,
        delete: &syntax::Delete,
    ) -> SqlResult<(Node, Vec<OutputColumn>)> {
        let (source, written) = self.target_source(&delete.target, Write::Delete)?;
        self.require_written(&written, Privileges::DELETE, &[]);
        let source = self.join_target(source, &delete.using)?;
        let mut node = source.node;
        let level = Level::new(source.scope, Clause::Where);
        let (filter, level) =
            self.within(level, |binder| binder.bind_dml_where(&written, delete.filter.as_ref()))?;
        let Returning { exprs: returning, columns, reads_versions } =
            self.bind_returning(&written, delete.returning.as_ref(), level.scope)?;
        let exprs = &mut returning.iter().flatten().chain(&filter);
        self.protect_modified(&written, PolicyCommand::Delete, &mut node, exprs)?;
        if let Some(predicate) = filter {
            node = Node::Filter(node::Filter { input: Box::new(node), predicate });
        }
        let writes = WriteEvents::of(Event::Delete);
        let mut rules = self.bind_write_rules(&written, &writes)?;
        rules.returns_versions = reads_versions;
        let leaves = match written.family() {
            Some(family) => Some(Arc::new(self.bind_leaves(family, None, false, &writes)?)),
            None => None,
        };
        let table = written.into_table();
        let input = Box::new(node);
        Ok((Node::Delete(node::Delete { table, input, rules, leaves, returning }), columns))
    }
}
