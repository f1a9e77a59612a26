//! The context of a schema change, and the interface of DDL statements.

use std::sync::Arc;

use sql_catalog::descriptor::trigger::Event;
use sql_catalog::descriptor::view::ViewDescriptor;
use sql_catalog::descriptor::{TableDescriptor, TableId};
use sql_exec::sink::Notice;
use sql_statement::context::authority::Definer;
use sql_statement::context::{StatementContext, quoted};
use sql_statement::dry_run::DryRun;
use sql_system::settings::Settings;
use sql_values::error::{SqlError, SqlResult, SqlState};

/// A command tag and notices.
pub(crate) type Done = (String, Vec<Notice>);

/// A change of the schema.
pub(crate) trait Run {
    /// The statement's name in errors and command tags.
    const NAME: &str;

    /// Whether undefined-relation errors keep their position, as in queries and table definitions.
    const SHOWS_PLACES: bool = false;

    /// Runs the statement. The caller has checked that the session may write.
    async fn run(&self, changer: &mut SchemaChanger<'_>) -> SqlResult<Done>;

    /// Returns the name for errors if the statement cannot run in a transaction block.
    fn runs_alone(&self) -> Option<&'static str> {
        None
    }
}

/// Changes the schema in a statement's transaction.
///
/// Its methods are the services that all statements share, and the few entry points through which
/// statements recurse, such as a cascading drop. All other steps are functions that take it.
pub struct SchemaChanger<'a> {
    pub(crate) cx: StatementContext<'a>,
}

impl<'a> SchemaChanger<'a> {
    /// Borrows a statement's context.
    pub fn new(cx: &'a mut StatementContext<'_>) -> Self {
        SchemaChanger { cx: cx.with_settings(cx.session.settings) }
    }

    /// Borrows the changer with other settings.
    pub(crate) fn with_settings<'w>(&'w mut self, settings: &'w Settings) -> SchemaChanger<'w> {
        SchemaChanger { cx: self.cx.with_settings(settings) }
    }

    /// Borrows the changer to act as `role`, or as the current role if none is given.
    pub(crate) fn as_role<'w>(&'w mut self, role: Option<&'w Definer>) -> SchemaChanger<'w> {
        SchemaChanger { cx: self.cx.as_role(role) }
    }

    /// Resolves the current role, which will own new objects.
    pub(crate) async fn enter(&mut self) -> SqlResult<()> {
        self.cx.current_role = self.cx.current_role().await?;
        let roles = self.cx.roles().await?;
        self.cx.open.catalog.make_for(self.cx.current_role.role, roles);
        self.cx.open.catalog.name_role(self.cx.current_role.role);
        Ok(())
    }

    /// Keeps the roles that a statement has named from being dropped until the transaction ends.
    pub(crate) async fn keep_named_roles(&mut self) -> SqlResult<()> {
        let open = &mut *self.cx.open;
        Box::pin(open.catalog.keep_named_roles(&mut open.txn)).await?;
        self.stop_replicating_locks();
        Ok(())
    }

    /// Returns to the transaction's own kind of row lock, after locks on roles.
    pub(crate) fn stop_replicating_locks(&mut self) {
        self.cx.open.note_whole(self.cx.open.alone);
    }

    /// Writes a table's next version in this transaction.
    pub(crate) fn put_table(
        &mut self,
        old: &TableDescriptor,
        new: TableDescriptor,
    ) -> SqlResult<()> {
        check_none_is_under_way(old, &new)?;
        crate::virtual_column::check_uses(&new)?;
        self.cx.open.catalog.update(&mut self.cx.open.txn, old, new)
    }

    /// Verifies that defaults and checks bind (D3).
    pub(crate) async fn check_expressions(&mut self, table: &TableDescriptor) -> SqlResult<()> {
        let is_closed = |view: &ViewDescriptor| view.written.is_empty();
        if table.view().is_some_and(is_closed) && !table.has_instead(Event::Insert) {
            return Ok(());
        }
        let target = quoted(table);
        self.cx.bind_only(&format!("insert into {target} default values")).await
    }

    /// Returns the dry run in progress for `table`, if any.
    pub(crate) fn dry_run(&mut self, table: TableId) -> Option<&mut DryRun> {
        self.cx.open.dry_run.as_deref_mut().filter(|dry_run| dry_run.table == table)
    }

    /// Allocates `count` consecutive object IDs.
    pub(crate) async fn allocate(&mut self, count: u32) -> SqlResult<u32> {
        self.cx.open.catalog.allocate(count).await
    }
}

/// A table's present descriptor, which a change builds upon.
pub(crate) type Table = Arc<TableDescriptor>;

/// Fails with 55006 for any change during a transition, except ending it
/// (F1 of `jobs::transition`).
fn check_none_is_under_way(old: &TableDescriptor, new: &TableDescriptor) -> SqlResult<()> {
    if old.layout.transition.is_none() || new.layout.transition.is_none() {
        return Ok(());
    }
    let text = format!("table \"{}\" is being altered", old.name);
    Err(SqlError::new(SqlState::OBJECT_IN_USE, text).hint("Wait for its job, or use CANCEL JOB."))
}
