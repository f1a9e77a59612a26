//! Schema changes: CREATE, DROP, ALTER and TRUNCATE. Each statement listed in
//! [`sql_parse::changes`] must implement `Run`, or the crate does not compile.
//!
//! Changes are transactional: immediately visible to their transaction and undone on rollback.
//! Dropped data is deleted in the background after the commit (`catalog::debris`). Adding a column
//! with a constant default or widening an integer touches no row. A standalone statement on a large
//! table processes rows online, in a job (`backfill`, `transition`). In a transaction block, the
//! block does that work and fails with 54000 beyond the transaction write limit.
//!
//! - D1. A transaction changes a table only while holding its gate (`catalog::lease`), unless it
//!   created the table.
//! - D2. Rows are read after the gate shuts, so no write under the old descriptor is missed.
//! - D3. Every expression stored in a descriptor has been bound against its table.

mod action_order;
mod aggregate;
mod alter;
mod alter_table;
mod backfill;
mod bodies;
mod collation;
mod column_type;
mod comment;
mod composite;
mod counterpart;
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
mod index_marks;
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

/// Maximum columns per table.
const MAX_COLUMNS: usize = 1_600;
/// Longest name, in bytes.
const MAX_NAME: usize = 63;

/// A command tag and notices.
pub(crate) type Done = (String, Vec<Notice>);

/// A change of the schema.
trait Run {
    /// The statement's name in errors and command tags.
    const NAME: &str;

    /// Whether undefined-relation errors keep their position, as in queries and table definitions.
    const SHOWS_PLACES: bool = false;

    /// Runs the statement. The caller has checked that the session may write.
    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done>;

    /// Returns the name for errors if the statement cannot run in a transaction block.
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
                    // Box the future in a separate frame, or this one would reserve space for every
                    // statement type.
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

/// Returns whether the statement changes the set of schemas.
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
    /// Resolves the current role, which will own new objects.
    async fn enter(&mut self) -> SqlResult<()> {
        self.acting = self.acting().await?;
        let roles = self.roles().await?;
        self.open.catalog.make_for(self.acting.role, roles);
        Ok(())
    }

    /// Writes a table's next version in this transaction.
    fn put_table(&mut self, old: &TableDescriptor, new: TableDescriptor) -> SqlResult<()> {
        transition::check_none_is_under_way(old, &new)?;
        self.open.catalog.update(&mut self.open.txn, old, new)
    }

    /// Verifies that defaults and checks bind (D3).
    async fn check_expressions(&mut self, table: &TableDescriptor) -> SqlResult<()> {
        let is_closed = |view: &ViewDescriptor| view.written.is_empty();
        if table.view.as_ref().is_some_and(is_closed) && !table.has_instead(Event::Insert) {
            return Ok(());
        }
        let target = quoted(table);
        self.bind_only(&format!("insert into {target} default values")).await
    }

    /// Generates an unused name of the form `table_column_suffix`, numbered if necessary.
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

/// Returns an existing column's name.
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

/// Returns error 42809 for an operation that only tables support.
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

/// Returns the duplicate constraint error (42710).
fn duplicate_constraint(table: &TableDescriptor, name: &str) -> SqlError {
    let text = format!("constraint \"{name}\" for relation \"{}\" already exists", table.name);
    SqlError::new(SqlState::DUPLICATE_OBJECT, text)
}

/// Returns the undefined constraint error (42704).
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

/// Returns whether `ty` is a pseudo-type, which columns cannot have.
fn is_pseudo(ty: SqlType) -> bool {
    matches!(ty, SqlType::Unknown | SqlType::Record | SqlType::Void | SqlType::Trigger)
        || ty.element().unwrap_or(ty) == SqlType::CString
}

/// A table's present descriptor, which a change builds upon.
type Table = Arc<TableDescriptor>;
