//! Changes of the schema: CREATE, DROP, ALTER, TRUNCATE. Each is an `impl Run`, in a file; which there are,
//! [`sql_parse::changes`] lists: one that nobody runs does not compile.
//!
//! A change is part of its transaction: it is visible there at once, and gone if that is rolled back. What is dropped is
//! deleted behind the commit, in the background (`catalog::debris`); a column that is added with a constant default
//! touches no row, nor does an integer that gets wider; where a table has many rows, a job goes through them while others write (`backfill`,
//! `transition`), if the change is a statement by itself. In a block that is done in the block's transaction, and bounded by what a
//! transaction may write: beyond, 54000.
//!
//! - D1. A table that this transaction did not create is changed only behind its closed gate (`catalog::lease`).
//! - D2. Rows are read after the gate, so none that was written by the old descriptor is missed.
//! - D3. Every expression that goes into a descriptor has been bound against the table that it is for.

mod action_order;
mod aggregate;
mod alter;
mod alter_table;
mod backfill;
mod collation;
mod column_type;
mod comment;
mod composite;
mod create;
mod database;
pub(crate) mod definition;
mod depend;
mod do_block;
mod domain;
mod drop;
mod drop_operator;
mod enumeration;
mod extension;
mod foreign_key;
mod generated;
mod grant;
mod index;
mod inherit;
mod job;
mod key;
mod level;
mod like;
mod next_form;
mod owner;
mod partition;
mod parts;
mod range;
mod role;
mod routine;
mod rows;
mod schema;
mod sequence;
mod split_at;
mod stored_settings;
mod temporary;
mod transition;
mod trigger;
mod types;
mod view;
mod zone;

use std::sync::Arc;

use futures::future::BoxFuture;
use sql_catalog::descriptor::trigger::Event;
use sql_catalog::descriptor::view::ViewDescriptor;
use sql_catalog::descriptor::{ColumnDescriptor, ColumnId, TableDescriptor};
use sql_exec::sink::Notice;
use sql_parse::Change;
use sql_values::error::{ErrorObject, SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType, TextFormat, cut_bytes};

use crate::work::{Work, quote, quoted};

/// Columns of a table.
const MAX_COLUMNS: usize = 1_600;
/// Longest name, in bytes.
const MAX_NAME: usize = 63;

/// What a change reports: the tag and the notices.
pub(crate) type Done = (String, Vec<Notice>);

/// A change of the schema.
trait Run {
    /// What it is called: in errors, and what a client is told when it is done.
    const NAME: &str;

    /// A relation that is not there has its place in the text: where it belongs to a query, or to a table's definition.
    const SHOWS_PLACES: bool = false;

    /// Runs it. The session may write.
    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done>;

    /// It is no part of a transaction of several statements: then by what name.
    fn runs_alone(&self) -> Option<&'static str> {
        None
    }
}

macro_rules! dispatch {
    ($($statement:ident: $word:literal;)*) => {
        /// Runs a change of the schema.
        pub(crate) async fn run(mut work: Work<'_>, change: &Change) -> SqlResult<Done> {
            work.open.catalog.set_change_level(level::of(change));
            match change {
                $(Change::$statement(statement) => {
                    // The statements of a DO block are checked one by one.
                    if !matches!(change, Change::DoBlock(_)) {
                        work.check_not_read_only(name_of(statement))?;
                        work.enter().await?;
                    }
                    // Made in a frame of its own, which ends: that of all changes would have room for each of them.
                    fn boxed<'w>(
                        statement: &'w sql_parse::$statement,
                        work: &'w mut Work<'_>,
                    ) -> BoxFuture<'w, SqlResult<Done>> {
                        Box::pin(statement.run(work))
                    }
                    let done = boxed(statement, &mut work).await;
                    done.map_err(|error| unplaced(statement, error))
                })*
            }
        }

        /// See [`Run::runs_alone`].
        pub(crate) fn runs_alone(change: &Change) -> Option<&'static str> {
            match change { $(Change::$statement(statement) => statement.runs_alone(),)* }
        }
    };
}

sql_parse::changes!(dispatch);

/// True iff other schemas exist after it.
pub(crate) fn changes_schemas(change: &Change) -> bool {
    matches!(change, Change::CreateSchema(_) | Change::DropSchema(_) | Change::AlterSchema(_))
}

fn unplaced<R: Run>(_: &R, error: SqlError) -> SqlError {
    let is_named = error.state == SqlState::UNDEFINED_TABLE && !R::SHOWS_PLACES;
    SqlError { position: error.position.filter(|_| !is_named), ..error }
}

fn name_of<R: Run>(_: &R) -> &'static str {
    R::NAME
}

impl Work<'_> {
    /// Finds out who makes the change, and whose what it makes will be.
    async fn enter(&mut self) -> SqlResult<()> {
        self.acting = self.acting().await?;
        let roles = self.roles().await?;
        self.open.catalog.make_for(self.acting.role, roles);
        Ok(())
    }

    /// The next version of a table becomes what this transaction sees.
    fn put_table(&mut self, old: &TableDescriptor, new: TableDescriptor) -> SqlResult<()> {
        transition::check_none_is_under_way(old, &new)?;
        self.open.catalog.update(&mut self.open.txn, old, new)
    }

    /// Defaults and checks mean something (D3).
    async fn check_expressions(&mut self, table: &TableDescriptor) -> SqlResult<()> {
        let is_closed = |view: &ViewDescriptor| view.written.is_empty();
        if table.view.as_ref().is_some_and(is_closed) && !table.has_instead(Event::Insert) {
            return Ok(());
        }
        let target = quoted(table);
        self.bind_only(&format!("insert into {target} default values")).await
    }

    /// A name for an index or constraint that nothing has yet: `table_column_suffix`, then with numbers.
    async fn free_name(
        &mut self,
        table: &TableDescriptor,
        columns: &[&str],
        suffix: &str,
        taken: &[String],
    ) -> SqlResult<String> {
        let mut parts: Vec<String> = Vec::new();
        for column in columns {
            let mut numbered =
                [column.to_string()].into_iter().chain((1..).map(|n| format!("{column}{n}")));
            let free = numbered.find(|part| !parts.contains(part));
            parts.extend(free);
        }
        for number in 0..1_000 {
            let suffix = match number {
                0 => suffix.to_owned(),
                number => format!("{suffix}{number}"),
            };
            let name = generated_name(&table.name, &parts.join("_"), &suffix);
            if !taken.contains(&name) && !self.is_named(&table.schema, &name).await? {
                return Ok(name);
            }
        }
        Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "no name is left for an index"))
    }

    async fn is_named(&mut self, schema: &str, name: &str) -> SqlResult<bool> {
        self.open.catalog.is_taken(&mut self.open.txn, schema, name).await
    }

    /// 42P07 if a table or index has this name.
    async fn check_free(&mut self, schema: &str, name: &str) -> SqlResult<()> {
        if self.is_named(schema, name).await? { Err(taken(name)) } else { Ok(()) }
    }
}

/// Joins the parts of a generated name. As in PostgreSQL, the longer part is shortened to fit.
fn generated_name(table: &str, columns: &str, suffix: &str) -> String {
    let separator = if columns.is_empty() { "" } else { "_" };
    let room = MAX_NAME - suffix.len() - 1 - separator.len();
    let for_columns = columns.len().min(room.saturating_sub(table.len()).max(room / 2));
    let (table, columns) = (cut_bytes(table, room - for_columns), cut_bytes(columns, for_columns));
    format!("{table}{separator}{columns}_{suffix}")
}

fn taken(name: &str) -> SqlError {
    let text = format!("relation \"{name}\" already exists");
    SqlError::new(SqlState::DUPLICATE_TABLE, text)
}

fn notice(text: String) -> Notice {
    SqlError::new(SqlState::SUCCESSFUL_COMPLETION, text)
}

fn about(table: &TableDescriptor, column: Option<&str>, constraint: Option<&str>) -> ErrorObject {
    ErrorObject {
        schema: Some(table.schema.clone()),
        table: Some(table.name.clone()),
        column: column.map(str::to_owned),
        constraint: constraint.map(str::to_owned),
        ..ErrorObject::default()
    }
}

/// The visible column of this name, or 42703.
fn column<'t>(table: &'t TableDescriptor, name: &str) -> SqlResult<&'t ColumnDescriptor> {
    let found = table.columns.iter().find(|column| column.name == name && !column.hidden);
    found.ok_or_else(|| {
        let text = format!("column \"{name}\" of relation \"{}\" does not exist", table.name);
        SqlError::new(SqlState::UNDEFINED_COLUMN, text)
    })
}

/// The name of a column that is there.
fn column_name(table: &TableDescriptor, id: ColumnId) -> &str {
    table.position(id).map_or("", |at| table.columns[at].name.as_str())
}

/// `Key (a, b)=(1, 2)`, with the values of these columns.
fn shown_key(
    table: &TableDescriptor,
    columns: impl Iterator<Item = ColumnId>,
    values: &[Datum],
) -> String {
    let (mut names, mut shown) = (Vec::new(), Vec::new());
    for (at, value) in columns.filter_map(|id| table.position(id)).zip(values) {
        names.push(table.shown_name(&table.columns[at]));
        shown.push(value.to_text(table.columns[at].ty, &TextFormat::UTC));
    }
    format!("Key ({})=({})", names.join(", "), shown.join(", "))
}

/// 42809 for what is done to tables alone.
fn not_supported_for(relation: &TableDescriptor, text: String) -> SqlError {
    let kind = relation.object_kind().keyword().to_lowercase();
    let detail = format!("This operation is not supported for {kind}s.");
    SqlError::new(SqlState::WRONG_OBJECT_TYPE, text).detail(detail)
}

/// The error for a new check that cannot be merged with an existing one of the given kind.
fn check_conflict(table: &Table, name: &str, kind: &str) -> SqlError {
    let text = format!(
        "constraint \"{name}\" conflicts with {kind} constraint on relation \"{}\"",
        table.name
    );
    SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, text)
}

/// 42710.
fn duplicate_constraint(table: &TableDescriptor, name: &str) -> SqlError {
    let text = format!("constraint \"{name}\" for relation \"{}\" already exists", table.name);
    SqlError::new(SqlState::DUPLICATE_OBJECT, text)
}

/// 42704.
fn no_constraint(table: &TableDescriptor, name: &str) -> SqlError {
    let name_of_table = &table.name;
    undefined_object(format!(
        "constraint \"{name}\" of relation \"{name_of_table}\" does not exist"
    ))
}

fn undefined_object(text: String) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_OBJECT, text)
}

fn wrong_type(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::WRONG_OBJECT_TYPE, text)
}

/// No table has a column of it.
fn is_pseudo(ty: SqlType) -> bool {
    matches!(ty, SqlType::Unknown | SqlType::Record | SqlType::Void | SqlType::Trigger)
        || ty.element().unwrap_or(ty) == SqlType::CString
}

/// A table's present descriptor, which a change builds upon.
type Table = Arc<TableDescriptor>;
