//! DELETE.

use std::sync::Arc;

use sql_catalog::descriptor::policy::PolicyCommand;
use sql_catalog::descriptor::rights::Privileges;
use sql_catalog::descriptor::trigger::Event;
use sql_plan::{Node, OutputColumn, node};
use sql_values::error::{SqlError, SqlResult};
use sqlparser::ast::{self, FromTable};

use super::Binder;
use super::current_of::bind_dml_where;
use super::leaves::bind_leaves;
use super::level::{Clause, Level};
use super::returning::{Returning, bind_returning};
use super::target::Write;
use super::trigger::WriteEvents;
use super::update::{join_target, target_source};
use super::write_policy::protect_modified;
use super::write_rules::bind_write_rules;

/// Binds a DELETE.
pub(super) fn bind_delete(
    binder: &mut Binder<'_>,
    delete: &ast::Delete,
) -> SqlResult<(Node, Vec<OutputColumn>)> {
    let (FromTable::WithFromKeyword(from) | FromTable::WithoutKeyword(from)) = &delete.from;
    let [target] = from.as_slice() else {
        return Err(SqlError::unsupported("DELETE from several tables"));
    };
    if !target.joins.is_empty() || !delete.order_by.is_empty() || delete.limit.is_some() {
        return Err(SqlError::unsupported("DELETE with JOIN, ORDER BY or LIMIT"));
    }
    let (source, written) = target_source(binder, &target.relation, Write::Delete)?;
    binder.require_written(&written, Privileges::DELETE, &[]);
    let source = join_target(binder, source, delete.using.as_deref().unwrap_or(&[]))?;
    let mut node = source.node;
    let level = Level::new(source.scope, Clause::Where);
    let (filter, level) = binder
        .within(level, |binder| bind_dml_where(binder, &written, delete.selection.as_ref()))?;
    let Returning { exprs: returning, columns, reads_versions } =
        bind_returning(binder, &written, delete.returning.as_deref(), level.scope)?;
    let exprs = &mut returning.iter().flatten().chain(&filter);
    protect_modified(binder, &written, PolicyCommand::Delete, &mut node, exprs)?;
    if let Some(predicate) = filter {
        node = Node::Filter(node::Filter { input: Box::new(node), predicate });
    }
    let writes = WriteEvents::of(Event::Delete);
    let mut rules = bind_write_rules(binder, &written, &writes)?;
    rules.returns_versions = reads_versions;
    let leaves = match written.family() {
        Some(family) => Some(Arc::new(bind_leaves(binder, family, None, false, &writes)?)),
        None => None,
    };
    let (table, input) = (written.into_table(), Box::new(node));
    Ok((Node::Delete(node::Delete { table, input, rules, leaves, returning }), columns))
}
