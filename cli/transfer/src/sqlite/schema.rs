//! Reads a database's tables, and surveys their values.

use anyhow::{Context, bail, ensure};
use rusqlite::ErrorCode;

use super::clauses::{ColumnClauses, IndexClauses, TableClauses};
use super::file::{Database, explain};
use super::types::{Type, Values};
use crate::names::{Known, NewNames, quote};
use crate::options::Import;
use crate::progress;
use crate::record::shown;
use crate::unix_time::TimeUnit;

pub(crate) struct Column {
    /// Its name in SQLite.
    pub source: String,
    pub name: String,
    pub kind: Type,
    /// What its numbers count, if they become times.
    pub time_unit: Option<TimeUnit>,
    pub(super) declaration: String,
    pub(super) is_required: bool,
    pub(super) default: Option<String>,
    pub(super) is_generated: bool,
    /// It stands in for NOCASE, so only ASCII letters may have a case in it.
    pub(super) is_ascii_cased: bool,
    pub(super) clauses: ColumnClauses,
    pub(super) values: Values,
}

impl Column {
    pub(super) fn has_collation(&self, name: &str) -> bool {
        self.clauses.collation.as_deref().unwrap_or("BINARY").eq_ignore_ascii_case(name)
    }
}

pub(super) struct IndexKey {
    /// `None` for an expression.
    pub column: Option<usize>,
    pub is_descending: bool,
    pub collation: String,
}

pub(super) struct Index {
    pub name: String,
    /// Its statement, unless a constraint created it.
    pub sql: Option<String>,
    pub is_primary: bool,
    pub is_unique: bool,
    pub keys: Vec<IndexKey>,
    pub clauses: Option<IndexClauses>,
}

pub(super) struct ForeignKey {
    pub parent: String,
    pub columns: Vec<String>,
    /// Empty for the parent's primary key.
    pub parent_columns: Vec<String>,
    /// The ON UPDATE and ON DELETE clauses.
    pub actions: String,
}

impl ForeignKey {
    /// Returns the parent and its referenced columns, if they are among `tables`.
    pub(super) fn target<'t>(&self, tables: &'t [Table]) -> Option<(&'t Table, Vec<&'t Column>)> {
        let parent = tables.iter().find(|it| it.source.eq_ignore_ascii_case(&self.parent))?;
        let columns: Vec<&Column> = if self.parent_columns.is_empty() {
            parent.key.iter().map(|at| &parent.columns[*at]).collect()
        } else {
            self.parent_columns.iter().map(|name| parent.column(name)).collect::<Option<_>>()?
        };
        (!columns.is_empty()).then_some((parent, columns))
    }
}

pub(crate) struct Table {
    /// Its name in SQLite.
    pub source: String,
    pub name: String,
    /// The quoted name of the new table.
    pub target: String,
    pub columns: Vec<Column>,
    pub(super) rows: u64,
    /// The positions of the primary key's columns.
    pub(super) key: Vec<usize>,
    /// The greatest value that AUTOINCREMENT has given out.
    pub(super) last_id: i64,
    pub(super) indexes: Vec<Index>,
    /// In the order of the text.
    pub(super) foreign_keys: Vec<ForeignKey>,
    pub(super) clauses: TableClauses,
}

pub(crate) struct Schema {
    pub tables: Vec<Table>,
    pub left_out: Vec<String>,
}

/// A row of `sqlite_schema`.
struct Entry {
    /// `table`, `virtual`, `shadow`, `view` or `trigger`.
    kind: String,
    name: String,
    table: String,
    sql: String,
}

impl Entry {
    fn has_rows(&self) -> bool {
        // SQLite goes by the name, which a user's own content table for a text index can have too.
        let is_own = self.name.ends_with("_content") && !self.sql.starts_with("CREATE TABLE '");
        matches!(self.kind.as_str(), "table" | "virtual") || self.kind == "shadow" && is_own
    }
}

const ENTRIES: &str = "SELECT coalesce(l.type, s.type), s.name, s.tbl_name, s.sql \
    FROM sqlite_schema s LEFT JOIN pragma_table_list l \
    ON s.type = 'table' AND l.schema = 'main' AND l.name = s.name \
    WHERE s.type <> 'index' AND s.name NOT LIKE 'sqlite!_%' ESCAPE '!' ORDER BY s.rowid";

impl Schema {
    /// Reads all tables, or the one that the options choose.
    pub(crate) fn read(database: &Database, options: &Import) -> anyhow::Result<Schema> {
        let entries = database.select(ENTRIES, [], |row| {
            Ok(Entry { kind: row.get(0)?, name: row.get(1)?, table: row.get(2)?, sql: row.get(3)? })
        });
        let mut entries = entries.map_err(explain)?;
        let only = choose(&entries, options)?;
        entries.retain(|it| only.as_ref().is_none_or(|name| it.table.eq_ignore_ascii_case(name)));
        let mut tables = Vec::new();
        let mut left_out = Vec::new();
        let mut names = NewNames::default();
        for entry in &entries {
            let Entry { kind, name, sql, .. } = entry;
            let name = shown(name);
            let is_virtual = kind == "virtual";
            if !entry.has_rows() {
                left_out.push(match kind.as_str() {
                    "shadow" => format!("table {name}, the storage of a virtual table"),
                    _ => format!("{kind} {name}: {sql}"),
                });
                continue;
            }
            match Table::read(database, entry, options, &mut left_out) {
                Ok(mut table) => {
                    table.name =
                        new_name(&mut names, &table.source, "table", tables.len(), options);
                    tables.push(table);
                    if is_virtual {
                        left_out
                            .push(format!("the module of {name}, which is a plain table: {sql}"));
                    }
                }
                // SQLite lacks the module, or something that the module needs.
                Err(error) if is_virtual && only.is_none() && is_unsupported(&error) => {
                    left_out.push(format!("virtual table {name} and its rows ({error}): {sql}"));
                }
                Err(error) => return Err(explain(error).context(format!("table {name}"))),
            }
        }
        let version = database.select("PRAGMA user_version", [], |row| row.get::<_, i64>(0));
        if let ([version], None) = (&version.map_err(explain)?[..], only)
            && *version != 0
        {
            left_out.push(format!("PRAGMA user_version, which is {version}"));
        }
        Ok(Schema { tables, left_out })
    }
}

fn is_unsupported(error: &rusqlite::Error) -> bool {
    error.sqlite_error_code().is_none_or(|code| code == ErrorCode::Unknown)
}

/// Returns the one table to import, or `None` for all.
fn choose(entries: &[Entry], options: &Import) -> anyhow::Result<Option<String>> {
    let tables = Known::new(entries.iter().filter(|it| it.has_rows()).map(|it| it.name.clone()));
    let names = tables.names();
    ensure!(!names.is_empty(), "the SQLite database has no tables");
    let at = match (&options.from, &options.table) {
        (None, None) => return Ok(None),
        (Some(name), _) => tables
            .find(name)
            .with_context(|| format!("the database has no table {name:?}, but {names:?}"))?,
        (None, Some(name)) => match tables.find(name.rsplit('.').next().unwrap_or(name)) {
            Some(at) => at,
            None if names.len() == 1 => 0,
            None => bail!(
                "the database has the tables {names:?}. \
                Pass --from to choose one, or omit --table to import all"
            ),
        },
    };
    Ok(Some(names[at].clone()))
}

/// Folds a name as SQL does, since SQLite ignores its case, unless an option keeps it.
pub(super) fn folded(source: &str, options: &Import) -> String {
    if options.keep_names { source.to_owned() } else { source.to_ascii_lowercase() }
}

/// Returns an unused name. Prints a note on any change other than folding.
fn new_name(names: &mut NewNames, source: &str, noun: &str, at: usize, options: &Import) -> String {
    let folded = folded(source, options);
    let name = names.take(if folded.is_empty() { noun } else { &folded }, at);
    if name != folded {
        eprintln!("note: {noun} {} is named {name:?}", shown(source));
    }
    name
}

impl Table {
    fn read(
        database: &Database,
        entry: &Entry,
        options: &Import,
        left_out: &mut Vec<String>,
    ) -> rusqlite::Result<Table> {
        let source = entry.name.as_str();
        let is_virtual = entry.kind == "virtual";
        let clauses =
            if is_virtual { Some(TableClauses::default()) } else { TableClauses::of(&entry.sql) };
        let clauses = clauses.unwrap_or_else(|| {
            let name = shown(source);
            left_out.push(format!("any checks, collations and deferrals of {name}: {}", entry.sql));
            TableClauses::default()
        });
        let mut query = "SELECT name, type, \"notnull\", dflt_value, hidden, pk \
            FROM pragma_table_xinfo(?1) WHERE hidden <> 1"
            .to_owned();
        // Other tables refer to the rows of a text index by their rowid.
        if is_virtual && entry.sql.to_ascii_lowercase().contains("using fts") {
            query += " UNION ALL SELECT 'rowid', 'INTEGER', 1, NULL, 0, 1";
        }
        let mut names = NewNames::default();
        let mut key = Vec::new();
        let mut at = 0;
        let columns = database.select(&query, [source], |row| {
            let source: String = row.get(0)?;
            key.push((row.get::<_, i64>(5)?, at));
            at += 1;
            Ok(Column {
                name: new_name(&mut names, &source, "column", at - 1, options),
                source,
                kind: Type::Text,
                time_unit: None,
                declaration: row.get(1)?,
                is_required: row.get(2)?,
                default: row.get(3)?,
                is_generated: row.get(4)?,
                is_ascii_cased: false,
                clauses: clauses.items.get(at - 1).cloned().unwrap_or_default(),
                values: Values::default(),
            })
        })?;
        key.sort_unstable();
        let mut table = Table {
            source: source.to_owned(),
            name: String::new(),
            target: String::new(),
            columns,
            rows: 0,
            key: key.into_iter().filter(|(rank, _)| *rank > 0).map(|(_, at)| at).collect(),
            last_id: last_id(database, source)?,
            indexes: indexes(database, source)?,
            foreign_keys: foreign_keys(database, source)?,
            clauses,
        };
        table.survey(database)?;
        if table.key.is_empty() && !is_virtual && table.has_rowid_gaps(database)? {
            left_out.push(format!("the rowids of {}, which has no primary key", shown(source)));
        }
        Ok(table)
    }

    /// Returns the query for all columns, in the order of the table's own key.
    pub(super) fn query(&self) -> String {
        let columns: Vec<_> = self.columns.iter().map(|column| quote(&column.source)).collect();
        format!("SELECT {} FROM {} NOT INDEXED", columns.join(", "), quote(&self.source))
    }

    pub(super) fn column(&self, source: &str) -> Option<&Column> {
        self.columns.iter().find(|column| column.source.eq_ignore_ascii_case(source))
    }

    fn survey(&mut self, database: &Database) -> rusqlite::Result<()> {
        let declared: Vec<_> =
            self.columns.iter().map(|it| Type::declared(&it.declaration)).collect();
        let mut statement = database.connection.prepare(&self.query())?;
        let mut rows = statement.raw_query();
        let bar = progress::bar("checking", None);
        while let Some(row) = rows.next()? {
            for (at, column) in self.columns.iter_mut().enumerate() {
                column.values.add(row.get_ref(at)?, declared[at]);
            }
            self.rows += 1;
            if self.rows.is_multiple_of(progress::STEP_ROWS) {
                bar.set_position(self.rows);
            }
        }
        for (column, declared) in self.columns.iter_mut().zip(declared) {
            column.kind = column.values.choose(declared, None);
        }
        Ok(())
    }

    /// Returns whether the rowids say more than the order of the rows.
    fn has_rowid_gaps(&self, database: &Database) -> rusqlite::Result<bool> {
        let query = format!("SELECT max(_rowid_) <> {} FROM {}", self.rows, quote(&self.source));
        Ok(database.select(&query, [], |row| row.get::<_, Option<bool>>(0))? == [Some(true)])
    }
}

fn last_id(database: &Database, table: &str) -> rusqlite::Result<i64> {
    let query = "SELECT 1 FROM sqlite_schema WHERE name = 'sqlite_sequence'";
    if database.select(query, [], |_| Ok(()))?.is_empty() {
        return Ok(0);
    }
    let query =
        "SELECT coalesce(max(CAST(seq AS INTEGER)), 0) FROM sqlite_sequence WHERE name = ?1";
    database.connection.query_row(query, [table], |row| row.get(0))
}

fn indexes(database: &Database, table: &str) -> rusqlite::Result<Vec<Index>> {
    let query = "SELECT i.name, s.sql, origin = 'pk', \"unique\" FROM pragma_index_list(?1) i \
        LEFT JOIN sqlite_schema s ON s.type = 'index' AND s.name = i.name ORDER BY seq DESC";
    database.select(query, [table], |row| {
        let (name, sql): (String, Option<String>) = (row.get(0)?, row.get(1)?);
        let query = "SELECT cid, \"desc\", coll FROM pragma_index_xinfo(?1) WHERE key";
        let keys = database.select(query, [&name], |key| {
            let column = usize::try_from(key.get::<_, i64>(0)?).ok();
            Ok(IndexKey { column, is_descending: key.get(1)?, collation: key.get(2)? })
        })?;
        let clauses = sql.as_deref().map_or(Some(IndexClauses::default()), IndexClauses::of);
        Ok(Index { name, sql, is_primary: row.get(2)?, is_unique: row.get(3)?, keys, clauses })
    })
}

fn foreign_keys(database: &Database, table: &str) -> rusqlite::Result<Vec<ForeignKey>> {
    // SQLite numbers the keys from the last one.
    let query = "SELECT seq, \"table\", \"from\", \"to\", \
        'ON UPDATE ' || on_update || ' ON DELETE ' || on_delete \
        FROM pragma_foreign_key_list(?1) ORDER BY id DESC, seq";
    let mut keys: Vec<ForeignKey> = Vec::new();
    database.select(query, [table], |row| {
        if row.get::<_, i64>(0)? == 0 {
            let columns = Vec::new();
            let parent_columns = Vec::new();
            keys.push(ForeignKey {
                parent: row.get(1)?,
                columns,
                parent_columns,
                actions: row.get(4)?,
            });
        }
        if let Some(key) = keys.last_mut() {
            key.columns.push(row.get(2)?);
            key.parent_columns.extend(row.get::<_, Option<String>>(3)?);
        }
        Ok(())
    })?;
    Ok(keys)
}
