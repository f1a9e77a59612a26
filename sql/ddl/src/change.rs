//! The interface of DDL statements, and the steps that all of them share.

use std::sync::Arc;

use sql_catalog::descriptor::trigger::Event;
use sql_catalog::descriptor::view::ViewDescriptor;
use sql_catalog::descriptor::{Descriptor, TableDescriptor, TableId};
use sql_exec::sink::Notice;
use sql_parse::{AlterAction, ConstraintKind, Ddl};
use sql_statement::context::editor::{CatalogEditor, CatalogOnly, Editor};
use sql_statement::context::quoted;
use sql_statement::context::transaction::OpenTxn;
use sql_statement::dry_run::DryRun;
use sql_values::error::{SqlError, SqlResult};
use sql_values::shares::Tenant;

/// A command tag and notices.
pub(crate) type Done = (String, Vec<Notice>);

/// A change of the schema. `Rights` selects its editor (DDL-4).
pub(crate) trait Run<Rights: ?Sized = CatalogOnly> {
    /// The statement's name in errors and command tags.
    const NAME: &str;

    /// Whether undefined-relation errors keep their position, as in queries and table definitions.
    const KEEPS_POSITION: bool = false;

    /// Runs the statement. The caller has checked that the session may write.
    async fn run(&self, cx: &mut Editor<'_, Rights>) -> SqlResult<Done>;

    /// Returns the name for errors if the statement cannot run in a transaction block.
    fn runs_alone(&self) -> Option<&'static str> {
        None
    }
}

/// Resolves the current role, which will own new objects.
pub(crate) async fn enter(cx: &mut CatalogEditor<'_>) -> SqlResult<()> {
    cx.current_role = cx.current_role().await?;
    let roles = cx.roles().await?;
    cx.open.catalog.set_creator(cx.current_role.role, roles);
    cx.open.catalog.name_role(cx.current_role.role);
    Ok(())
}

/// Fails with 53400 if the change may add index entries or values above a `size_limit`. One that
/// runs a query is checked like an INSERT.
pub(crate) async fn check_size(cx: &mut CatalogEditor<'_>, change: &Ddl) -> SqlResult<()> {
    let engine = cx.session.engine;
    if !engine.limits.checks_sizes() {
        return Ok(());
    }
    let grows = |action: &AlterAction| match action {
        AlterAction::AddConstraint(added) => {
            !matches!(added.kind, ConstraintKind::ForeignKey { .. } | ConstraintKind::Check { .. })
        }
        AlterAction::AddColumn { .. }
        | AlterAction::SetType { .. }
        | AlterAction::SetExpression { .. } => true,
        _ => false,
    };
    let name = match change {
        Ddl::CreateIndex(create) => &create.table,
        Ddl::AlterTable(alter) if alter.actions.iter().any(grows) => &alter.name,
        _ => return Ok(()),
    };
    let Some(table) = cx.find_table(name).await? else { return Ok(()) };
    let tenants = [Tenant::Database(engine.database.0), Tenant::Role(table.rights.own.owner)];
    engine.limits.check_size(&tenants, false).await
}

/// Keeps the roles that a statement has named from being dropped until the transaction ends.
pub(crate) async fn keep_named_roles(open: &mut OpenTxn) -> SqlResult<()> {
    Box::pin(open.catalog.keep_named_roles(&mut open.txn)).await
}

/// Verifies that defaults and checks bind (DDL-3).
pub(crate) async fn check_expressions(
    cx: &mut CatalogEditor<'_>,
    table: &TableDescriptor,
) -> SqlResult<()> {
    let is_closed = |view: &ViewDescriptor| view.written.is_empty();
    if table.view().is_some_and(is_closed) && !table.has_instead(Event::Insert) {
        return Ok(());
    }
    let target = quoted(table);
    cx.bind_text(&format!("insert into {target} default values")).await.map(|_| ())
}

/// Returns the dry run in progress for `table`, if any.
pub(crate) fn dry_run(open: &mut OpenTxn, table: TableId) -> Option<&mut DryRun> {
    open.dry_run.get_mut(&table)
}

/// A table's present descriptor, which a change builds upon.
pub(crate) type Table = Arc<TableDescriptor>;

/// Returns the relation that a descriptor is known to be.
pub(crate) fn as_relation(descriptor: &Descriptor) -> SqlResult<&Table> {
    descriptor.relation().ok_or_else(|| SqlError::internal("expected a relation"))
}
