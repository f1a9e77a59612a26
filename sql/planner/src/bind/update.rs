//! UPDATE.

use std::sync::Arc;

use sql_catalog::descriptor::policy::PolicyCommand;
use sql_parse::syntax::{self, JoinTree};
use sql_plan::{Node, OutputColumn, RowLock, node};
use sql_values::error::SqlResult;

use super::Binder;
use super::join::Source;
use super::level::{Clause, Level};
use super::returning::Returning;
use super::target::{Target, Write};
use super::trigger::WriteEvents;

impl Binder<'_> {
    /// Binds the target as a FROM item whose rows are read under lock.
    pub(super) fn target_source(
        &mut self,
        written: &syntax::Target,
        write: Write,
    ) -> SqlResult<(Source, Target)> {
        let target = self.bind_target(written, write)?;
        let item = target.written_item(written);
        let node = target.rows(Some(RowLock::UPDATE));
        let scope = target.scope(item);
        Ok((Source { node, scope, lateral: false }, target))
    }

    /// Cross joins the target with the FROM or USING tables.
    pub(super) fn join_target(&mut self, source: Source, others: &[JoinTree]) -> SqlResult<Source> {
        let mut source = source;
        for other in others {
            let next = self.table_with_joins(other, Some(&source.scope))?;
            source = self.cross(source, next)?;
        }
        Ok(source)
    }

    /// Binds an UPDATE.
    pub(super) fn bind_update(
        &mut self,
        update: &syntax::Update,
    ) -> SqlResult<(Node, Vec<OutputColumn>)> {
        let (mut source, target) = self.target_source(&update.target, Write::Update)?;
        source.node = target.rows(Some(RowLock::NO_KEY_UPDATE));
        let source = self.join_target(source, &update.from)?;
        let mut node = source.node;
        let level = Level::new(source.scope, Clause::Set);
        let ((assignments, filter), level) = self.within(level, |binder| {
            let assignments = binder.bind_assignments(&target, &update.assignments)?;
            let filter = binder.bind_dml_where(&target, update.filter.as_ref())?;
            Ok((assignments, filter))
        })?;
        let writes = WriteEvents::update(&assignments);
        let mut rules = self.bind_write_rules(&target, &writes)?;
        let leaves = match target.family() {
            Some(family) => {
                let assigned: Vec<usize> = assignments.iter().map(|(at, _)| *at).collect();
                let moves = family.has_changing_triggers() || self.moves_rows(family, &assigned)?;
                Some(Arc::new(self.bind_leaves(family, None, moves, &writes)?))
            }
            None => None,
        };
        let Returning { exprs: returning, columns, reads_versions } =
            self.bind_returning(&target, update.returning.as_ref(), level.scope)?;
        rules.returns_versions = reads_versions;
        let values = assignments.iter().map(|(_, value)| value);
        let exprs = &mut values.chain(&filter).chain(returning.iter().flatten());
        rules.policies = self.protect_modified(&target, PolicyCommand::Update, &mut node, exprs)?;
        if let Some(predicate) = filter {
            node = Node::Filter(node::Filter { input: Box::new(node), predicate });
        }
        let table = target.into_table();
        let input = Box::new(node);
        let update = node::Update { table, input, assignments, rules, leaves, returning };
        Ok((Node::Update(update), columns))
    }
}
