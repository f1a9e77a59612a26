//! The source's tables, and the parts of statements about them.

use crate::connection::Connection;
use crate::scope::Scope;
use crate::search_path::Paths;
use crate::text::{list, literal, quote, shown};

/// OIDs below this belong to built-in objects.
const FIRST_USER_OID: u32 = 16_384;

/// How the numbers in a value are compared. Servers may print one number with different digits.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum Numbers {
    #[default]
    AsText,
    Single,
    Double,
    /// Single precision, without a negative zero.
    Vector,
}

#[derive(Default)]
pub(crate) struct Column {
    pub name: String,
    pub type_name: String,
    pub type_oid: u32,
    pub modifier: i32,
    pub numbers: Numbers,
    pub is_virtual: bool,
}

impl Column {
    /// Returns a constant of this column's type.
    pub(crate) fn constant(&self, value: &str) -> String {
        format!("{}::{}", literal(value), self.type_name)
    }

    pub(crate) fn is_built_in(&self) -> bool {
        self.type_oid < FIRST_USER_OID
    }
}

/// The values of a table's key columns.
pub(crate) type Key = Vec<String>;

/// A table or a leaf partition.
#[derive(Default)]
pub(crate) struct Table {
    pub oid: u32,
    pub schema: String,
    pub relation: String,
    /// The qualified and quoted name.
    pub name: String,
    /// False if its changes are not in the log.
    pub is_logged: bool,
    pub estimated_rows: u64,
    pub is_referenced: bool,
    /// Writing it runs code that another role has chosen.
    pub has_code: bool,
    /// So does planning a query of it in PostgreSQL, which folds the constants of index expressions.
    pub has_planned_code: bool,
    /// Its owner lacks some of the migration's rights, and can add such code at any time.
    pub has_plain_owner: bool,
    /// So does the owner of its schema, which can give its name to another table.
    pub is_replaceable: bool,
    /// The search path of its code, if any function needs one.
    pub path: Option<String>,
    /// The part of that path which is safe in the source.
    pub source_path: Option<String>,
    /// Its replica identity, if that does not identify rows.
    pub weak_identity: Option<String>,
    /// The columns that can be written.
    pub columns: Vec<Column>,
    pub generated: Vec<Column>,
    /// Positions in `columns`. Without a key, rows are found by all their values.
    pub key: Vec<usize>,
}

impl Table {
    pub(crate) fn shown(&self) -> String {
        shown(&self.name)
    }

    /// Leaves out virtual columns, since reading one may fail.
    pub(crate) fn stored_columns(&self) -> impl Iterator<Item = &Column> {
        self.columns.iter().chain(self.generated.iter().filter(|column| !column.is_virtual))
    }

    pub(crate) fn copy_from_client(&self) -> String {
        match self.columns.is_empty() {
            true => format!("COPY {} FROM STDIN", self.name),
            false => format!("COPY {} ({}) FROM STDIN", self.name, names(&self.columns)),
        }
    }

    /// Returns a statement that reads the writable columns without the planner.
    pub(crate) fn copy_to_client(&self) -> String {
        match self.columns.is_empty() {
            true => format!("COPY {} TO STDOUT", self.name),
            false => format!("COPY {} ({}) TO STDOUT", self.name, names(&self.columns)),
        }
    }

    /// True if the source must not plan a query of it with the migration's rights.
    pub(crate) fn may_plan_code(&self) -> bool {
        self.has_planned_code || self.has_plain_owner || self.is_replaceable
    }

    /// Returns a condition that selects the rows with these keys.
    pub(crate) fn has_key<'a>(&self, keys: impl IntoIterator<Item = &'a Key>) -> String {
        let columns = || self.key.iter().map(|at| &self.columns[*at]);
        let row = |key: &Key| {
            format!("({})", list(columns().zip(key).map(|(column, value)| column.constant(value))))
        };
        format!("({}) IN ({})", names(columns()), list(keys.into_iter().map(row)))
    }
}

pub(crate) fn names<'a>(columns: impl IntoIterator<Item = &'a Column>) -> String {
    list(columns.into_iter().map(|column| quote(&column.name)))
}

/// Returns the tables that are not excluded.
pub(crate) async fn read(source: &mut Connection, scope: &Scope) -> anyhow::Result<Vec<Table>> {
    let mut tables: Vec<Table> = Vec::new();
    for row in source.rows::<15>(include_str!("tables.sql")).await? {
        let [oid, schema, relation, name, is_logged, rows, is_referenced, identity, column @ ..] =
            row;
        let oid = oid.parse()?;
        let mut table = match tables.pop_if(|last| last.oid == oid) {
            Some(table) => table,
            None => Table {
                oid,
                schema,
                relation,
                name,
                is_logged: is_logged == "t",
                estimated_rows: rows.parse()?,
                is_referenced: is_referenced == "t",
                weak_identity: Some(identity).filter(|it| !it.is_empty()),
                ..Table::default()
            },
        };
        let [name, type_name, type_oid, modifier, generated, is_key, base] = column;
        if !name.is_empty() {
            let numbers = match base.as_str() {
                "" => Numbers::AsText,
                "float4" => Numbers::Single,
                "vector" | "halfvec" => Numbers::Vector,
                _ => Numbers::Double,
            };
            let type_oid = type_oid.parse()?;
            let modifier = modifier.parse()?;
            let is_virtual = generated == "v";
            let column = Column { name, type_name, type_oid, modifier, numbers, is_virtual };
            table.key.extend((is_key == "t").then_some(table.columns.len()));
            if generated.is_empty() { &mut table.columns } else { &mut table.generated }
                .push(column);
        }
        tables.push(table);
    }
    for [oid, is_planned] in source.rows(include_str!("code.sql")).await? {
        let oid: u32 = oid.parse()?;
        if let Some(table) = tables.iter_mut().find(|table| table.oid == oid) {
            table.has_code = true;
            table.has_planned_code = is_planned == "t";
        }
    }
    // The database's owner can set `role` for all its sessions, so `current_user` proves nothing.
    let sql = "SELECT c.oid, NOT pg_has_role(relowner, session_user, 'MEMBER'), NOT pg_has_role( \
        CASE nspowner WHEN 'pg_database_owner'::regrole THEN datdba ELSE nspowner END, session_user, 'MEMBER'), \
        pg_get_userbyid(relowner) FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace, pg_database \
        WHERE relkind = 'r' AND datname = current_database()";
    let paths = Paths::read(source).await?;
    for [oid, has_plain_owner, is_replaceable, owner] in source.rows(sql).await? {
        let oid: u32 = oid.parse()?;
        if let Some(table) = tables.iter_mut().find(|table| table.oid == oid) {
            table.has_plain_owner = has_plain_owner == "t";
            table.is_replaceable = is_replaceable == "t";
            table.path = paths.as_ref().map(|it| it.whole(&owner, &table.schema));
            table.source_path = match table.has_plain_owner {
                true => table.path.clone(),
                false => paths.as_ref().map(|it| it.trusted(&owner, &table.schema)),
            };
        }
    }
    let excluded = scope.resolve(source).await?;
    tables.retain(|table| !excluded.relations.contains(&table.oid));
    Ok(tables)
}
