//! What a schema change may touch.
//!
//! A [`CatalogEditor`] resolves names, checks privileges, takes schema locks, binds definitions and
//! writes descriptors. It can neither run a statement nor yield anything that can. A change that may
//! come to process rows holds a [`DataEditor`], which adds the steps of backfills and of validation.
//! They take expressions or the clauses of a SELECT. Only a statement that contains a query or fires
//! triggers holds a [`QueryEditor`]. The statement context behind them is private to this crate.

pub mod backfill;
mod fill;
pub mod past_rows;
pub(super) mod table_locks;

use std::sync::Arc;

use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::foreign_key::ForeignKeyDescriptor;
use sql_catalog::descriptor::roles::Roles;
use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_catalog::descriptor::trigger::{Event, Timing};
use sql_catalog::descriptor::{Descriptor, IndexDescriptor, Object, TableDescriptor, TableId};
use sql_catalog_store::store::SchemaLocks;
use sql_catalog_store::temporary::TemporarySchema;
use sql_exec::large_object::LargeObject;
use sql_parse::{Expression, Maintained, Name, Query};
use sql_plan::{Expr, OutputColumn, Plan, RequiredPrivilege};
use sql_planner::bind::{Arguments, Environment};
use sql_rows::Row;
use sql_settings::settings::Settings;
use sql_values::error::{SqlError, SqlResult};
use sql_values::interrupt::Interrupt;
use sql_values::memory::Pool;
use sql_values::types::{Datum, SqlType};
use txn::db::TxnHandle;

use super::privileges::usage;
use super::roles::authority::{CurrentRole, Definer, SessionIdentity};
use super::roles::exemption::{Exemption, exempt};
use super::roles::restricted::{self, Restriction};
use super::routines::schema_change;
use super::routines::{self, Depth};
use super::transaction::{HistoricalRead, OpenTxn};
use super::{
    SessionContext, SessionResources, StatementContext, large_objects, loads, monitoring,
    set_config, statistics,
};
use crate::engine::SqlEngine;
use crate::sinks::Collected;
use backfill::TableScan;
use past_rows::PastQuery;

/// The right to process rows.
#[derive(Default)]
pub struct WithRows;
/// The right to run what a statement contains.
#[derive(Default)]
pub struct WithQuery;
/// No right beyond the catalog, for an editor that is held by value.
#[derive(Default)]
pub struct NoRight;
/// A right that the receiver cannot use. A reference to any editor coerces to a `&mut CatalogEditor`,
/// and nothing converts it back.
pub type CatalogOnly = dyn Hidden;
/// An editor that cannot run statements.
pub type CatalogEditor<'a> = Editor<'a, CatalogOnly>;
/// An editor that can also process rows.
pub type DataEditor<'a> = Editor<'a, WithRows>;
/// An editor that can run statements.
pub type QueryEditor<'a> = Editor<'a, WithQuery>;

/// See [`CatalogOnly`].
pub trait Hidden: Send + Sync {}

impl<T: Send + Sync> Hidden for T {}

/// What an editor may do.
pub trait Right {
    /// The same right for an editor that is held by value.
    type Owned: Default;
}

impl Right for dyn Hidden + '_ {
    type Owned = NoRight;
}

impl<T: Default> Right for T {
    type Owned = T;
}

/// The fields of [`SessionContext`] that a schema change may use. They cannot make a new context.
#[derive(Clone, Copy)]
#[allow(missing_docs, reason = "see `SessionContext`")]
pub struct EditorSession<'a> {
    pub engine: &'a Arc<SqlEngine>,
    pub settings: &'a Settings,
    pub identity: SessionIdentity<'a>,
    pub database: &'a str,
    pub connection_id: i32,
    pub statement_time: i64,
    pub interrupt: &'a Interrupt,
    pub resources: &'a SessionResources,
    pub temporary: Option<&'a TemporarySchema>,
    whole: SessionContext<'a>,
}

impl<'a> EditorSession<'a> {
    fn whole(&self) -> SessionContext<'a> {
        let EditorSession { settings, identity, statement_time, whole, .. } = *self;
        SessionContext { settings, identity, statement_time, ..whole }
    }
}

/// A [`CatalogEditor`], a [`DataEditor`] or a [`QueryEditor`].
pub struct Editor<'a, Rights: ?Sized> {
    /// The session that makes the change.
    pub session: EditorSession<'a>,
    /// The open transaction.
    pub open: &'a mut OpenTxn,
    /// The schema locks that the session holds.
    pub schema_locks: &'a mut SchemaLocks,
    /// The role that makes the change.
    pub current_role: CurrentRole,
    /// Parameter names, for binding a function's body.
    pub arguments: Option<Arc<Arguments>>,
    calls: Depth,
    _rights: Rights,
}

impl StatementContext<'_> {
    /// Borrows the context for a step of a schema change.
    pub fn editor(&mut self) -> DataEditor<'_> {
        self.editor_with()
    }

    /// Like [`Self::editor`], with the rights that the receiver asks for.
    pub fn editor_with<Rights: Default>(&mut self) -> Editor<'_, Rights> {
        let whole = self.session;
        let session = EditorSession {
            engine: whole.engine,
            settings: whole.settings,
            identity: whole.identity,
            database: whole.database,
            connection_id: whole.connection_id,
            statement_time: whole.statement_time,
            interrupt: whole.interrupt,
            resources: whole.resources,
            temporary: whole.temporary,
            whole,
        };
        Editor {
            session,
            open: self.open,
            schema_locks: self.schema_locks,
            current_role: self.current_role.clone(),
            arguments: self.arguments.clone(),
            calls: self.calls,
            _rights: Rights::default(),
        }
    }
}

/// Offers functions of the statement context as methods of an editor.
macro_rules! operations {
    ($($of:ident::$name:ident$(<$generic:ident>)?($($argument:ident: $ty:ty),*) -> $result:ty;)*) => {$(
        #[doc = concat!("See `", stringify!($of), "::", stringify!($name), "`.")]
        pub async fn $name$(<$generic>)?(&mut self, $($argument: $ty),*) -> SqlResult<$result> {
            $of::$name(&mut self.context(), $($argument),*).await
        }
    )*};
}

impl DataEditor<'_> {
    operations! {
        // Backfills.
        backfill::next_rows(scan: &mut TableScan, max: usize) -> Vec<Row>;
        backfill::project(table: &TableDescriptor, rows: &[Row], exprs: Vec<Expr>) -> Vec<Row>;
        backfill::fill_column(table: &TableDescriptor, name: &str) -> u64;
        StatementContext::values_of(arguments: &[Expression], types: &[SqlType]) -> Vec<Datum>;
        statistics::analyze(names: &[Maintained]) -> Vec<SqlError>;
        StatementContext::value_of(expr: Expr, ty: SqlType) -> Datum;

        // Validation.
        StatementContext::first_row(columns: &str, from: &str) -> Option<Row>;
        backfill::filter(table: &TableDescriptor, rows: &[Row], predicate: Expr) -> Vec<Row>;
        StatementContext::check_referring(
            table: &Arc<TableDescriptor>, key: &ForeignKeyDescriptor, rows: &[Row], holds: bool
        ) -> ();
        StatementContext::check_exclusion(
            table: &TableDescriptor, index: &IndexDescriptor, keys: &[&[Datum]], is_new: bool
        ) -> ();
    }
}

impl QueryEditor<'_> {
    operations! {
        fill::fill(table: TableId, text: &str, parameters: (&[SqlType], &[Datum])) -> u64;
        past_rows::plan_in_past(query: (&Query, &str), types: &[SqlType], time: HistoricalRead) -> PastQuery;
        past_rows::present_columns(rows: &PastQuery) -> Vec<OutputColumn>;
        past_rows::fill_from_past(table: &TableDescriptor, rows: &mut PastQuery) -> u64;
        StatementContext::run_block(text: &str) -> ();
        StatementContext::fire_statement(table: &TableDescriptor, event: Event, when: Timing) -> ();
    }

    /// Runs the plan that fills a view or deletes expired rows. Returns their number.
    pub async fn write_rows(&mut self, plan: &Plan, exemption: Exemption) -> SqlResult<u64> {
        exempt(&mut self.context(), exemption).run(plan, &[], &mut Collected::default()).await
    }

    /// Borrows the editor with fewer rights.
    pub fn narrow<New: Right + ?Sized>(&mut self) -> Editor<'_, New::Owned> {
        self.derive(None, self.session.settings)
    }
}

impl<Rights: Right + ?Sized> Editor<'_, Rights> {
    /// Borrows the editor as another role, if one is given.
    pub fn as_role<'w>(&'w mut self, role: Option<&'w Definer>) -> Editor<'w, Rights::Owned> {
        self.derive(role, self.session.settings)
    }

    /// Borrows the editor with other settings.
    pub fn with_settings<'w>(&'w mut self, settings: &'w Settings) -> Editor<'w, Rights::Owned> {
        self.derive(None, settings)
    }
}

impl<'a, Rights: ?Sized> Editor<'a, Rights> {
    // None of these may read a table's rows or run a user's code.
    operations! {
        StatementContext::find_table(name: &Name) -> Option<Arc<TableDescriptor>>;
        StatementContext::find_object(name: &Name) -> Option<Object>;
        StatementContext::stored_table(name: &Name) -> Arc<TableDescriptor>;
        StatementContext::schemas_for(name: &Name) -> Vec<String>;
        StatementContext::current_schema() -> Option<String>;

        StatementContext::roles() -> Option<Descriptor>;
        StatementContext::change_roles<T>(change: impl FnOnce(&mut Roles) -> SqlResult<T>) -> T;
        StatementContext::current_role() -> CurrentRole;
        StatementContext::definer(role: u32) -> Definer;
        StatementContext::owner_of(table: &TableDescriptor) -> Option<Definer>;
        StatementContext::check_may_create(schema: &str) -> ();
        StatementContext::check_needs(plan: &Plan) -> ();
        StatementContext::check_definition(needs: &[RequiredPrivilege], is_evaluated: bool) -> ();
        usage::check_type(ty: SqlType) -> ();
        usage::check_language(name: &str) -> ();
        set_config::check_may_set(name: &str) -> ();
        statistics::tables_to_vacuum(names: &[Maintained]) -> (Vec<Maintained>, Vec<SqlError>);

        StatementContext::before_lock(id: TableId) -> Option<Descriptor>;
        StatementContext::begin_change(id: TableId) -> Arc<TableDescriptor>;
        StatementContext::follow_change(id: TableId) -> Arc<TableDescriptor>;
        StatementContext::begin_object_change(id: TableId) -> Descriptor;
        StatementContext::follow_object_change(id: TableId) -> Descriptor;
        StatementContext::begin_checked_change(
            id: TableId, check: impl Fn(&CurrentRole, &Descriptor) -> SqlResult<()>
        ) -> Descriptor;
        schema_change::check_unused(command: &str, table: &TableDescriptor) -> ();
        monitoring::prepare_eviction(id: DatabaseId) -> bool;
        loads::apply_loads() -> ();
        large_objects::peek_large_object(oid: u32) -> Option<LargeObject>;
        large_objects::lock_large_object(oid: u32) -> LargeObject;
        large_objects::lock_own_large_object(oid: u32) -> LargeObject;
        large_objects::unlink_large_object(object: LargeObject) -> ();

        StatementContext::plan(query: &Query, text: &str, parameters: &[SqlType]) -> Arc<Plan>;
        StatementContext::bind_text(text: &str) -> Plan;
        StatementContext::bind_condition(text: &str, table: &Arc<TableDescriptor>) -> Expr;
        StatementContext::bind_with<T>(
            parameters: &[SqlType], bind: impl Fn(&Environment<'_>) -> SqlResult<T>
        ) -> T;
    }

    pub(crate) fn context(&mut self) -> StatementContext<'_> {
        let current_role = self.current_role.clone();
        let arguments = self.arguments.clone();
        let top = StatementContext::new(self.session.whole(), self.open, self.schema_locks);
        StatementContext { current_role, arguments, calls: self.calls, ..top }
    }

    fn derive<'w, New: Default>(
        &'w mut self,
        role: Option<&'w Definer>,
        settings: &'w Settings,
    ) -> Editor<'w, New> {
        let mut session = EditorSession { settings, ..self.session };
        session.identity.definer = role.or(session.identity.definer);
        Editor {
            session,
            open: self.open,
            schema_locks: self.schema_locks,
            current_role: self.current_role.clone(),
            arguments: None,
            calls: self.calls,
            _rights: New::default(),
        }
    }

    /// Begins a restricted operation on behalf of `role`.
    pub async fn restrict(&mut self, role: u32) -> SqlResult<Box<Restriction<'a>>> {
        let role = self.definer(role).await?;
        let resources = self.session.resources;
        Ok(Restriction::of(role, &resources.advisory, &self.context()))
    }

    /// See [`Restriction::finish`].
    pub fn end_restriction(&mut self, restriction: Box<Restriction<'_>>) -> SqlResult<()> {
        restriction.finish(&mut self.context())
    }

    /// See [`restricted::forbid`].
    pub fn forbid_if_restricted(&self, action: &str) -> SqlResult<()> {
        restricted::forbid(&self.session.whole(), action)
    }

    /// See [`StatementContext::check_not_read_only`].
    pub fn check_not_read_only(&mut self, what: &str) -> SqlResult<()> {
        self.context().check_not_read_only(what)
    }

    /// See [`routines::check_quotes`].
    pub fn check_quotes(&mut self, routine: &RoutineDescriptor) -> SqlResult<()> {
        routines::check_quotes(&self.context(), &routine.text)
    }

    /// See [`loads::threshold`].
    pub fn ingest_threshold(&mut self) -> Option<usize> {
        loads::threshold(&self.context())
    }

    /// See [`SessionContext::role_named`].
    pub fn role_named(&self, roles: &Roles, name: &str) -> SqlResult<u32> {
        self.session.whole().role_named(roles, name)
    }

    /// See [`SessionContext::name_of_role`].
    pub fn name_of_role(&self, roles: &Roles, oid: u32) -> String {
        self.session.whole().name_of_role(roles, oid)
    }

    /// Creates a memory pool for one step of the change.
    pub fn memory(&self) -> Pool {
        self.session.engine.memory.statement(self.session.settings.present().work_mem)
    }
}

impl<Rights: ?Sized> AsMut<TxnHandle> for Editor<'_, Rights> {
    fn as_mut(&mut self) -> &mut TxnHandle {
        &mut self.open.txn
    }
}
