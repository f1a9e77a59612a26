//! A fixed catalog for planner and executor tests. This crate is a test-only dependency.

mod shop;

use std::collections::BTreeMap;
use std::sync::Arc;

use sql_catalog::CatalogView;
use sql_catalog::descriptor::*;
use sql_catalog::statistics::TableStatistics;
use sql_values::error::SqlResult;
use sql_values::interrupt::Interrupt;
use sql_values::types::SqlType;

/// A catalog that never changes.
pub struct TestCatalog {
    tables: Vec<Arc<TableDescriptor>>,
    statistics: BTreeMap<TableId, Arc<TableStatistics>>,
    /// Receives the planner's work.
    pub interrupt: Option<Interrupt>,
}

/// Describes a table: columns with types (`!` after a name is NOT NULL), then keys.
struct TableBuilder {
    table: TableDescriptor,
}

impl TableBuilder {
    fn new(id: u32, schema: &str, name: &str, columns: &[(&str, &str)]) -> Self {
        let columns: Vec<ColumnDescriptor> = columns
            .iter()
            .enumerate()
            .map(|(index, (name, ty))| {
                let id = ColumnId(index as u16 + 1);
                let ty = sql_parse::parse_type(ty).expect("a valid type name");
                ColumnDescriptor {
                    not_null: name.ends_with('!'),
                    hidden: name.starts_with("__"),
                    ..ColumnDescriptor::new(id, name.trim_end_matches('!'), ty)
                }
            })
            .collect();
        let kind = if schema == "public" { RelationKind::Table } else { RelationKind::Virtual };
        let table = TableDescriptor::new(TableId(id), schema, name, kind).with_columns(columns);
        TableBuilder { table }
    }

    fn index(mut self, name: &str, columns: &[&str], unique: bool) -> Self {
        let id = IndexId(self.table.next_index);
        self.table.next_index += 1;
        let key = columns
            .iter()
            .map(|column| {
                let name = column.trim_start_matches('-');
                let found = self.table.columns.iter().find(|c| c.name == name);
                let found = found.expect("a column of the table");
                (found.id, column.starts_with('-'))
            })
            .collect();
        let oid = self.table.id.0 * 100 + id.0;
        let primary = unique && id == FIRST_INDEX;
        let index = IndexDescriptor::new(id, oid, name, key);
        self.table.indexes.push(IndexDescriptor { unique, constraint: unique, primary, ..index });
        self
    }

    fn default(mut self, column: &str, text: &str) -> Self {
        let found = self.table.columns.iter_mut().find(|c| c.name == column);
        let found = found.expect("a column of the table");
        found.default = Some(text.to_owned());
        self
    }

    fn check(mut self, name: &str, text: &str) -> Self {
        let (name, expr) = (name.to_owned(), text.to_owned());
        let check = CheckDescriptor {
            oid: None,
            name,
            expr,
            columns: Vec::new(),
            validated: true,
            inherited: false,
            no_inherit: false,
        };
        self.table.checks.push(check);
        self
    }
}

impl TestCatalog {
    /// Creates the pgbench tables, three test tables, two system tables and the shop's tables.
    pub fn new() -> Self {
        let public =
            |id, name, columns: &[(&str, &str)]| TableBuilder::new(id, "public", name, columns);
        let makers =
            vec![
                public(
                    16384,
                    "pgbench_accounts",
                    &[("aid!", "int"), ("bid", "int"), ("abalance", "int"), ("filler", "char(84)")],
                )
                .index("pgbench_accounts_pkey", &["aid"], true),
                public(
                    16385,
                    "pgbench_branches",
                    &[("bid!", "int"), ("bbalance", "int"), ("filler", "char(88)")],
                )
                .index("pgbench_branches_pkey", &["bid"], true),
                public(
                    16386,
                    "pgbench_tellers",
                    &[("tid!", "int"), ("bid", "int"), ("tbalance", "int"), ("filler", "char(84)")],
                )
                .index("pgbench_tellers_pkey", &["tid"], true),
                public(
                    16387,
                    "pgbench_history",
                    &[
                        ("tid", "int"),
                        ("bid", "int"),
                        ("aid", "int"),
                        ("delta", "int"),
                        ("mtime", "timestamp"),
                        ("filler", "char(22)"),
                        ("__rowid!", "uuid"),
                    ],
                )
                .index("pgbench_history_rowid", &["__rowid"], true)
                .default("__rowid", "gen_random_uuid()"),
                public(
                    16390,
                    "t",
                    &[
                        ("a!", "int"),
                        ("b", "text"),
                        ("c", "bigint"),
                        ("d", "numeric(10,2)"),
                        ("e", "timestamptz"),
                        ("f", "varchar(10)"),
                        ("g", "bool"),
                    ],
                )
                .index("t_pkey", &["a"], true)
                .index("t_c_key", &["c"], true)
                .index("t_b_c", &["b", "-c"], false)
                .default("d", "0")
                .default("e", "now()")
                .check("t_d_check", "d >= 0"),
                public(16391, "u", &[("k!", "int"), ("a", "int"), ("v", "text")])
                    .index("u_pkey", &["k"], true)
                    .index("u_a", &["a"], false),
                public(16392, "w", &[("x!", "int"), ("y!", "text"), ("z", "double precision")])
                    .index("w_pkey", &["x", "y"], true),
                TableBuilder::new(
                    1259,
                    "pg_catalog",
                    "pg_class",
                    &[
                        ("oid!", "oid"),
                        ("relname!", "name"),
                        ("relnamespace!", "oid"),
                        ("relkind!", "\"char\""),
                    ],
                ),
                TableBuilder::new(
                    2615,
                    "pg_catalog",
                    "pg_namespace",
                    &[("oid!", "oid"), ("nspname!", "name")],
                ),
            ];
        let mut tables: Vec<_> = makers.into_iter().map(|maker| Arc::new(maker.table)).collect();
        let mut statistics = BTreeMap::new();
        for (table, collected) in shop::tables() {
            statistics.insert(table.id, Arc::new(collected));
            tables.push(Arc::new(table));
        }
        TestCatalog { tables, statistics, interrupt: None }
    }
}

impl Default for TestCatalog {
    fn default() -> Self {
        TestCatalog::new()
    }
}

impl CatalogView for TestCatalog {
    fn report_work(&self, units: u32) -> SqlResult<()> {
        self.interrupt.as_ref().map_or(Ok(()), |interrupt| interrupt.spend(units))
    }

    fn table(&self, schema: Option<&str>, name: &str) -> SqlResult<Option<Arc<TableDescriptor>>> {
        let fits = |table: &&Arc<TableDescriptor>| {
            table.name == name && schema.is_none_or(|schema| table.schema == schema)
        };
        Ok(self.tables.iter().find(fits).cloned())
    }

    fn descriptor_by_id(&self, id: TableId) -> SqlResult<Option<Descriptor>> {
        Ok(self.tables.iter().find(|table| table.id == id).map(Descriptor::from))
    }

    fn descriptors(&self, schema: &str) -> SqlResult<Vec<Descriptor>> {
        Ok(self
            .tables
            .iter()
            .filter(|table| table.schema == schema)
            .map(Descriptor::from)
            .collect())
    }

    fn statistics(&self, table: &TableDescriptor) -> Option<Arc<TableStatistics>> {
        self.statistics.get(&table.id).cloned()
    }

    fn search_path(&self) -> Vec<String> {
        vec!["pg_catalog".into(), "public".into()]
    }

    fn database(&self) -> &str {
        "meridian"
    }

    fn user(&self) -> &str {
        "root"
    }

    fn type_named(&self, text: &str) -> SqlResult<SqlType> {
        sql_parse::parse_type(text)
    }
}
