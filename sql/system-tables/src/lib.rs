//! `pg_catalog` and `information_schema`, generated on each read from the catalog and the built-in
//! types, functions and operators.

/// Like `Builder::add`, for distinct names. It evaluates only the values that the scan reads.
macro_rules! add_row {
    ($rows:ident, [$(($name:literal, $value:expr $(,)?)),* $(,)?]) => {{
        static NAMES: &[&str] = &[$($name),*];
        let slots = $rows.slots_of(NAMES);
let mut slots = slots.iter();
let mut row = $rows.blank.clone();
        $(if let Some(Some(slot)) = slots.next() {
            row[*slot] = $value;
        })*
        $rows.push(row);
    }};
}

mod activity;
mod column_statistics;
mod dependencies;
mod distribution_labels;
mod event_triggers;
mod extensions;
mod information_schema;
mod locks;
mod lookup;
mod objects;
mod operator_classes;
mod policies;
mod relations;
mod replication;
mod roles;
mod routines;
mod security;
mod sequences;
mod session_objects;
mod statements;
mod statistics;
mod statistics_objects;
mod tenants;
mod text_search;
mod user_casts;
mod user_operators;
mod version_18;
mod view_rules;

use std::collections::BTreeMap;
use std::ops::Deref;
use std::rc::Rc;
use std::sync::{Arc, LazyLock};

use sql_catalog::descriptor::roles::READ_ALL_STATS;
use sql_catalog::descriptor::{
    ColumnDescriptor, ColumnId, Descriptor, Header, TableDescriptor, TableId,
};
use sql_catalog::function::EvalContext;
use sql_catalog::system::{PostgresVersion, is_virtual_schema};
use sql_catalog_store::statistics::{Record, Summary};
use sql_exec::ScanHints;
use sql_rows::Row;
use sql_statement::context::system_tables::SystemData;
use sql_values::error::SqlResult;
use sql_values::types::{Datum, Form, Numeric, UserType};

/// Makes the rows of system tables from the data that a statement has loaded.
struct SystemTables<'a>(&'a SystemData<'a>);

impl<'a> Deref for SystemTables<'a> {
    type Target = SystemData<'a>;

    fn deref(&self) -> &SystemData<'a> {
        self.0
    }
}

impl SystemTables<'_> {
    /// True if the current role may see the sessions and statements of `role`.
    fn may_see(&self, role: u32) -> bool {
        self.bound.as_ref().is_none_or(|own| own.has_role(role) || own.has_role(READ_ALL_STATS))
    }
}

/// Replaces a statement that the current role may not see.
const HIDDEN: &str = "<insufficient privilege>";

/// Converts the time of a reset, which is zero if there has been none.
fn reset_time(micros: i64) -> Datum {
    if micros == 0 { Datum::Null } else { Datum::TimestampTz(micros) }
}

/// OIDs of built-in objects.
mod oids {
    pub(super) const PG_TYPE: u32 = 1_247;
    pub(super) const PG_PROC: u32 = 1_255;
    pub(super) const PG_CLASS: u32 = 1_259;
    pub(super) const PG_ATTRDEF: u32 = 2_604;
    pub(super) const PG_CONSTRAINT: u32 = 2_606;
    pub(super) const PG_NAMESPACE: u32 = 2_615;
    pub(super) const PG_REWRITE: u32 = 2_618;
    pub(super) const OWNER: u32 = 10;
    pub(super) const PG_CATALOG: u32 = 11;
    pub(super) const HEAP: u32 = 2;
    pub(super) const INTERNAL: u32 = 12;
    pub(super) const SQL: u32 = 14;
    pub(super) const PROCEDURAL: u32 = 13_541;
    pub(super) const TABLESPACE: u32 = 1_663;
}

/// Returns the user-defined objects of all schemas.
fn user_objects(ctx: &EvalContext<'_>) -> SqlResult<Vec<Descriptor>> {
    let mut all = Vec::new();
    for (schema, _) in ctx.catalog.schemas() {
        if !is_virtual_schema(&schema) {
            all.extend(ctx.catalog.descriptors(&schema)?);
        }
    }
    Ok(all)
}

/// Returns all relations, including system tables.
fn all_tables(ctx: &EvalContext<'_>) -> SqlResult<Vec<Arc<TableDescriptor>>> {
    let version = ctx.catalog.postgres_version();
    let mut all = version.tables("pg_catalog");
    all.extend(version.tables("information_schema"));
    all.extend(user_objects(ctx)?.into_iter().filter_map(Descriptor::into_relation));
    Ok(all)
}

/// Removes the temporary relations of other sessions.
fn without_others_temporary(
    mut all: Vec<Arc<TableDescriptor>>,
    ctx: &EvalContext<'_>,
) -> Vec<Arc<TableDescriptor>> {
    if all.iter().any(|table| table.is_temporary()) {
        let path = ctx.catalog.search_path();
        all.retain(|table| !table.is_temporary() || path.contains(&table.schema));
    }
    all
}

/// Returns all user-defined types.
fn all_types(ctx: &EvalContext<'_>) -> SqlResult<Vec<UserType>> {
    Ok(user_objects(ctx)?.iter().filter_map(Descriptor::user_type).collect())
}

/// For each name of a list, its slot in the rows if the scan reads that column.
type Slots = Rc<[Option<usize>]>;

/// Builds rows from named values in any order. The first value per name wins; omitted columns get
/// `default_of`.
struct Builder<'t> {
    table: &'t TableDescriptor,
    /// The version of the table's columns, which in a view may differ from the session's.
    version: PostgresVersion,
    wanted: &'t ScanHints,
    analyses: &'t BTreeMap<TableId, Record>,
    rows: Vec<Row>,
    /// The values of omitted columns.
    blank: Row,
    /// The slots in which the scan asks for one OID.
    oids: Vec<(usize, u32)>,
    /// The results of `slots_of`.
    layouts: Vec<(&'static [&'static str], Slots)>,
    /// The schemas with their oids.
    schemas: &'t BTreeMap<String, u32>,
    /// Tables with parents or children.
    families: BTreeMap<TableId, Arc<TableDescriptor>>,
    /// The roles.
    known: roles::RoleView<'t>,
}

impl<'t> Builder<'t> {
    /// Returns a zero for each counter column, for the work that only PostgreSQL does.
    fn zeros(&self) -> Vec<(&'t str, Datum)> {
        let zero = |column: &'t ColumnDescriptor| {
            let value = match column.ty.form() {
                Form::Int8 => Datum::Int8(0),
                Form::Float8 => Datum::Float8(0.0),
                Form::Numeric => Datum::Numeric(Numeric::ZERO),
                _ => return None,
            };
            Some((column.name.as_str(), value))
        };
        self.table.columns.iter().filter_map(zero).collect()
    }

    /// The oid of the schema that an object is in.
    fn schema_of(&self, object: &Header) -> Datum {
        Datum::Oid(self.schemas.get(&object.schema).copied().unwrap_or_default())
    }

    /// Returns a table's size, as far as it is known.
    fn summary(&self, table: &TableDescriptor) -> Summary {
        self.analyses.get(&table.id).map(|record| record.summary).unwrap_or_default()
    }

    /// Returns whether a partition's parent does not list it. A leased parent can be newer than the
    /// snapshot in which the partition was read. The parent decides, as it does for queries.
    fn is_detached(&self, table: &TableDescriptor) -> bool {
        let omits = |parent: &Arc<TableDescriptor>| parent.family.bound_of(table.id).is_none();
        table.family.is_partition && self.parents(table).iter().any(omits)
    }

    /// Returns a table's parents.
    fn parents(&self, table: &TableDescriptor) -> Vec<Arc<TableDescriptor>> {
        table.family.parents.iter().filter_map(|id| self.families.get(id)).cloned().collect()
    }

    /// Returns false if the scan's filters exclude all rows about `table` and its indexes.
    fn may_want(&self, table: &TableDescriptor) -> bool {
        let is_of =
            |oid: u32| oid == table.id.0 || table.indexes.iter().any(|index| index.oid == oid);
        let is_named =
            |name: &str| name == table.name || table.indexes.iter().any(|index| index.name == name);
        self.wanted.equal.iter().all(|(column, value)| match (column.as_str(), value) {
            (
                "attrelid" | "adrelid" | "indrelid" | "indexrelid" | "conrelid" | "tgrelid"
                | "inhrelid" | "partrelid" | "ev_class" | "relid",
                Datum::Oid(oid),
            ) => is_of(*oid),
            ("oid", Datum::Oid(oid)) if self.table.name == "pg_class" => is_of(*oid),
            ("relname" | "tablename" | "indexname" | "indexrelname", Datum::Text(name)) => {
                is_named(name)
            }
            ("schemaname", Datum::Text(name)) => **name == *table.schema,
            _ => true,
        })
    }

    /// Returns false if the scan asks for another OID in this column.
    fn may_have(&self, column: &str, oid: u32) -> bool {
        let mut equal = self.wanted.equal.iter();
        !equal.any(|(name, value)| {
            matches!(value, Datum::Oid(other) if *other != oid) && name == column
        })
    }

    /// Returns the OID that the scan asks for in this column, if any.
    fn wanted_oid(&self, column: &str) -> Option<u32> {
        self.wanted.equal.iter().find_map(|(name, value)| match value {
            Datum::Oid(oid) if name == column => Some(*oid),
            _ => None,
        })
    }

    /// Returns a column's place in the rows, if the scan reads it.
    fn slot(&self, name: &str) -> Option<usize> {
        self.wanted.columns.iter().position(|at| self.table.columns[*at].name == name)
    }

    fn slots_of(&mut self, names: &'static [&'static str]) -> Slots {
        if let Some((_, slots)) = self.layouts.iter().find(|it| std::ptr::eq(it.0, names)) {
            return slots.clone();
        }
        let slots: Slots = names.iter().map(|name| self.slot(name)).collect();
        self.layouts.push((names, slots.clone()));
        slots
    }

    fn add(&mut self, values: &[(&str, Datum)]) {
        let row = self.wanted.columns.iter().zip(&self.blank).map(|(at, default)| {
            let name = self.table.columns[*at].name.as_str();
            values.iter().find(|it| it.0 == name).map_or(default, |it| &it.1).clone()
        });
        let row = row.collect();
        self.push(row);
    }

    /// Adds a row that has the scan's columns, with the types of version 15.
    fn push(&mut self, mut row: Row) {
        let differs =
            |(slot, oid): &(usize, u32)| matches!(row[*slot], Datum::Oid(own) if own != *oid);
        if self.oids.iter().any(differs) {
            return;
        }
        for (value, at) in row.iter_mut().zip(&self.wanted.columns) {
            let column = &self.table.columns[*at];
            if self.version == PostgresVersion::V18 {
                version_18::convert(column, value);
            }
            let fits = || value.is_null() || value.natural_type().form() == column.ty.form();
            debug_assert!(fits(), "{}.{} is {value:?}", self.table.name, column.name);
        }
        self.rows.push(row);
    }
}

/// Returns an omitted column's value: NULL, or a zero value if it is NOT NULL.
fn default_of(column: &ColumnDescriptor) -> Datum {
    if !column.not_null {
        return Datum::Null;
    }
    match column.ty.form() {
        Form::Bool => Datum::Bool(false),
        Form::Int2 => Datum::Int2(0),
        Form::Int4 => Datum::Int4(0),
        Form::Int8 => Datum::Int8(0),
        Form::Float4 => Datum::Float4(0.0),
        Form::Oid => Datum::Oid(0),
        Form::Packed => Datum::xid(0),
        Form::Array => Datum::Array([].into()),
        _ => Datum::text(""),
    }
}

fn text(value: impl Into<Arc<str>>) -> Datum {
    Datum::text(value)
}

/// The name of a column.
fn column_text(table: &TableDescriptor, id: ColumnId) -> Datum {
    table.position(id).map_or(Datum::Null, |at| text(table.columns[at].name.as_str()))
}

/// A `"char"` that may be empty.
fn letter_or_blank(value: Option<char>) -> Datum {
    static BLANK: LazyLock<Datum> = LazyLock::new(|| text(""));
    value.map_or_else(|| Datum::clone(&BLANK), letter)
}

/// `"char"`.
fn letter(value: char) -> Datum {
    static ASCII: LazyLock<Vec<Datum>> =
        LazyLock::new(|| ('\0'..='\x7f').map(|it| text(it.to_string())).collect());
    ASCII.get(value as usize).cloned().unwrap_or_else(|| text(value.to_string()))
}

/// Returns the requested rows and columns of a system table.
pub fn rows(
    data: &SystemData<'_>,
    table: &TableDescriptor,
    wanted: &ScanHints,
    ctx: &EvalContext<'_>,
) -> SqlResult<Vec<Row>> {
    SystemTables(data).rows(table, wanted, ctx)
}

impl SystemTables<'_> {
    fn rows(
        &self,
        table: &TableDescriptor,
        wanted: &ScanHints,
        ctx: &EvalContext<'_>,
    ) -> SqlResult<Vec<Row>> {
        let mut rows = Builder {
            table,
            version: PostgresVersion::of_table(table),
            wanted,
            analyses: &self.analyses,
            rows: Vec::new(),
            blank: wanted.columns.iter().map(|at| default_of(&table.columns[*at])).collect(),
            oids: Vec::new(),
            layouts: Vec::new(),
            schemas: self.schemas.get_or_init(|| ctx.catalog.schemas().into_iter().collect()),
            families: BTreeMap::new(),
            known: roles::RoleView::new(ctx, &self.authority),
        };
        for (name, value) in &wanted.equal {
            if let (Some(slot), Datum::Oid(oid)) = (rows.slot(name), value) {
                rows.oids.push((slot, *oid));
            }
        }
        if roles::rows(&mut rows) {
            return Ok(rows.rows);
        }
        match table.schema.as_str() {
            "information_schema" => information_schema::rows(&mut rows, ctx)?,
            _ if table.name == "pg_stat_ssl" => security::tls_sessions(self, &mut rows)?,
            _ if table.name == "pg_hba_file_rules" => security::hba_rules(self, &mut rows)?,
            _ if table.name == "meridian_distribution" => tenants::distribution(self, &mut rows),
            _ if table.name == "meridian_tenants" => tenants::rows(self, &mut rows),
            _ if table.name == "pg_locks" => locks::rows(self, &mut rows),
            _ if table.name == "pg_replication_slots" => replication::slots(self, &mut rows, ctx),
            _ if table.name == "pg_stats" => column_statistics::rows(self, &mut rows, ctx)?,
            _ if table.name.starts_with("pg_stats_ext") => {
                statistics_objects::data(self, &mut rows, ctx)?;
            }
            _ if table.name == "pg_statistic_ext" => statistics_objects::rows(&mut rows, ctx)?,
            _ if self.statistics(&mut rows, ctx)? => {}
            _ if self.relations(&mut rows, ctx)? || self.sequences(&mut rows, ctx)? => {}
            _ => self.objects(&mut rows, ctx)?,
        }
        if rows.version == PostgresVersion::V18 && table.name == "pg_constraint" {
            version_18::not_null_constraints(&mut rows, ctx)?;
        }
        Ok(rows.rows)
    }
}
