//! DDL, LOCK TABLE and maintenance statements in functions.
//!
//! They run as in a transaction block, never as a job. They must not change the rows' layout or
//! rules under a calling statement, whose plan was built for the old ones.

use std::cell::RefCell;
use std::sync::Arc;

use futures::future::BoxFuture;
use sql_catalog::descriptor::{TableDescriptor, TableId};
use sql_catalog_store::temporary::TemporarySchema;
use sql_parse::{Control, Discard, Parsed, Statement};
use sql_plan::{Node, Plan, node};
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType};
use txn::db::{LockTimeout, OuterReads, Validate, WithPolicy};

use crate::context::{StatementContext, loads, set_config};

/// The session's part in a function's schema changes, which higher crates implement.
pub trait DdlRunner: Sync {
    /// Runs a statement, and returns its row count and notices.
    fn run<'f>(
        &'f self,
        cx: &'f mut StatementContext<'_>,
        statement: &'f Parsed,
        parameters: (&'f [SqlType], &'f [Datum]),
    ) -> BoxFuture<'f, SqlResult<(u64, Vec<SqlError>)>>;

    /// Holds a temporary schema that a function has created, until the session adopts it.
    fn new_temporary(&self) -> &std::sync::OnceLock<TemporarySchema>;
}

/// True for the statements that a [`DdlRunner`] runs, and for DO.
pub fn applies_to(statement: &Parsed) -> bool {
    matches!(
        statement.statement,
        Statement::Ddl(_)
            | Statement::Control(
                Control::LockTable(_)
                    | Control::Analyze(_)
                    | Control::Vacuum(_)
                    | Control::Discard(Discard::Temp)
            )
    )
}

/// Returns the tables whose rows a plan reads or writes.
pub(super) fn tables_of(plan: &Plan) -> Vec<TableId> {
    let tables = RefCell::new(Vec::new());
    let note = |node: &Node| {
        if let Node::Scan(node::Scan { table, .. })
        | Node::Insert(node::Insert { table, .. })
        | Node::Update(node::Update { table, .. })
        | Node::Delete(node::Delete { table, .. })
        | Node::Merge(node::Merge { table, .. }) = node
        {
            tables.borrow_mut().push(table.id);
        }
        false
    };
    for root in plan.ctes.iter().chain([&plan.root]) {
        root.contains(&note);
    }
    tables.into_inner()
}

/// Runs a statement and returns its row count.
pub(in crate::context) async fn run(
    cx: &mut StatementContext<'_>,
    statement: &Parsed,
    parameters: (&[SqlType], &[Datum]),
) -> SqlResult<u64> {
    let changed = cx.open.assignments.current()?;
    if let Statement::Ddl(change) = &statement.statement
        && (change.makes_temporary()
            || changed.as_deref().unwrap_or(cx.session.settings).creates_temporary())
    {
        ensure_temporary(cx).await?;
    }
    let session = cx.session;
    let settings = set_config::current(cx).await?;
    let cx = &mut set_config::using(cx, settings.as_deref());
    cx.session.temporary = session.ddl.new_temporary().get().or(session.temporary);
    let open = &mut *cx.open;
    open.catalog
        .set_temporary_schema(cx.session.temporary.map(|own| (own.name().clone(), own.oid())));
    if let Some(unwritten) = &mut open.unwritten {
        unwritten.give(&mut open.txn)?;
    }
    open.set_alone(false);
    open.change = None;
    let mut outer_reads = None;
    if open.is_read_committed() {
        outer_reads = Some(OuterReads::begin_nested(&mut open.txn).await.or_sql()?);
        open.catalog.advance_statement();
    }
    let active = active_tables(cx).await?;

    let is_ddl =
        matches!(statement.statement, Statement::Ddl(_) | Statement::Control(Control::Discard(_)));
    let was_ddl = cx.open.catalog.set_nested_change(is_ddl);
    let validate = if is_ddl { Validate::AtCommit } else { Validate::ByLevel };
    let limit = cx.session.settings.present().lock_timeout;
    cx.open.catalog.set_lock_timeout(limit);
    let policy = (validate, LockTimeout(limit));
    let result = run_beside(&mut cx.with_policy(policy), &active, statement, parameters).await;
    cx.open.catalog.set_lock_timeout(session.settings.present().lock_timeout);
    cx.open.catalog.set_nested_change(was_ddl);
    if let Some(reads) = outer_reads {
        reads.restore(&mut cx.open.txn);
    }

    // No plan is cached while the catalog is changing, so the session may reuse these counts.
    let may_shadow = cx.session.temporary.is_some() && cx.open.catalog.is_changing();
    cx.open.assignments.note_schema_change(session.settings, |settings| {
        if may_shadow {
            settings.note_shadows();
        }
    });
    let count = result?;
    if !cx.calls.is_nested() {
        loads::after_statement(cx).await?;
    }
    Ok(count)
}

async fn ensure_temporary(cx: &mut StatementContext<'_>) -> SqlResult<()> {
    let engine = cx.session.engine;
    let place = cx.session.ddl.new_temporary();
    if place.get().is_some() || cx.session.temporary.is_some_and(TemporarySchema::is_alive) {
        return Ok(());
    }
    let oid = cx.open.catalog.allocate(1).await?;
    let schema = cx.session.resources.create_temporary(engine, oid).await?;
    let name = place.get_or_init(|| schema).name().clone();
    cx.open
        .assignments
        .note_schema_change(cx.session.settings, |settings| settings.set_temporary(Some(name)));
    Ok(())
}

/// Returns the tables that the calling statements use, with their partitions.
async fn active_tables(cx: &mut StatementContext<'_>) -> SqlResult<Vec<Arc<TableDescriptor>>> {
    let mut pending = cx.open.active_tables.clone();
    let mut tables = Vec::new();
    while let Some(id) = pending.pop() {
        let Some(table) = cx.open.catalog.table_by_id(&mut cx.open.txn, id).await? else {
            continue;
        };
        if table.is_partitioned() {
            pending.extend(table.family.children.iter().map(|child| child.table));
        }
        tables.push(table);
    }
    Ok(tables)
}

/// Fails with 55006 if a calling statement uses a table whose rows `command` is about to replace.
#[txn::boxed]
pub async fn check_unused(
    cx: &mut StatementContext<'_>,
    command: &str,
    table: &TableDescriptor,
) -> SqlResult<()> {
    if active_tables(cx).await?.iter().any(|used| used.id == table.id) {
        return Err(in_use(command, table));
    }
    Ok(())
}

/// Runs a statement, and fails with 55006 if it disturbs the `active` tables.
async fn run_beside(
    cx: &mut StatementContext<'_>,
    active: &[Arc<TableDescriptor>],
    statement: &Parsed,
    parameters: (&[SqlType], &[Datum]),
) -> SqlResult<u64> {
    let session = cx.session;
    let (count, notices) = session.ddl.run(cx, statement, parameters).await?;
    for notice in notices.into_iter().filter(|notice| session.settings.wants(notice)) {
        session.resources.advisory.raise(notice)?;
    }
    for old in active {
        if !cx.open.catalog.is_changed(old.id) {
            continue;
        }
        match cx.open.catalog.table_by_id(&mut cx.open.txn, old.id).await? {
            Some(new) if stores_alike(old, &new) => {}
            Some(_) => return Err(in_use("ALTER TABLE", old)),
            None => return Err(in_use("DROP TABLE", old)),
        }
    }
    Ok(count)
}

/// True if a plan for `old` reads and writes the rows of `new` correctly.
fn stores_alike(old: &TableDescriptor, new: &TableDescriptor) -> bool {
    // An inheritance parent may gain children, as trigger-based partitioning requires.
    let mut family = new.family.clone();
    if !old.is_partitioned() {
        family.children.clone_from(&old.family.children);
    }
    old.columns == new.columns
        && old.indexes == new.indexes
        && old.checks == new.checks
        && old.foreign_keys == new.foreign_keys
        && old.family == family
}

fn in_use(command: &str, table: &TableDescriptor) -> SqlError {
    let reason = "it is being used by active queries in this session";
    SqlError::new(
        SqlState::OBJECT_IN_USE,
        format!("cannot {command} \"{}\" because {reason}", table.name),
    )
}
