//! Definitions of the `pg_catalog` and `information_schema` tables, and synthetic OIDs for objects
//! without a stored one. `sql_system` produces the rows.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use sql_values::error::SqlResult;
use sql_values::types::{CompositeType, Field, Identity as TypeIdentity, SqlType};

pub use crate::descriptor::table_of_row_type;
use crate::descriptor::{
    ColumnDescriptor, ColumnId, DescriptorKind, ROW_TYPE_BIT, TableDescriptor, TableId,
};

/// The system tables, by schema and name.
type Tables = BTreeMap<(&'static str, &'static str), Arc<TableDescriptor>>;

/// All system relations of PostgreSQL 15, because clients also query those that are empty here.
/// Each line has an OID, a name and `name type` columns, with `!` marking NOT NULL. Standard
/// domains appear as their base types, statistics types as `bytea` and `anyarray` as `text[]`. An
/// assigned OID must not change.
const RELATIONS: &str = include_str!("system/relations.txt");

static TABLES: LazyLock<Tables> = LazyLock::new(|| {
    let table = |line: &'static str| {
        let (oid, rest) = line.split_once(' ')?;
        let (name, columns) = rest.split_once(' ')?;
        let (schema, name) = name.split_once('.')?;
        Some(((schema, name), Arc::new(descriptor(oid.parse().ok()?, schema, name, columns))))
    };
    RELATIONS.lines().map(|line| table(line).expect("each line is a relation")).collect()
});

fn descriptor(oid: u32, schema: &str, name: &str, columns: &str) -> TableDescriptor {
    let columns = columns.split(',').zip(1..).map(|(text, number)| {
        let (name, ty) = text.split_once(' ').expect("a column has a type");
        let column =
            ColumnDescriptor::new(ColumnId(number), name, type_of(ty.trim_end_matches('!')));
        ColumnDescriptor { not_null: ty.ends_with('!'), ..column }
    });
    TableDescriptor::new(TableId(oid), schema, name, DescriptorKind::Virtual)
        .with_columns(columns.collect())
}

fn type_of(name: &str) -> SqlType {
    SqlType::from_typname(name).expect("system columns have known types")
}

/// `pg_sequences`, which shows the state of all sequences.
pub const SEQUENCES: TableId = TableId(12_008);

/// `pg_largeobject`. Its OID is also the key prefix of the stored chunks.
pub const LARGE_OBJECT_PAGES: TableId = TableId(2_613);

/// `pg_largeobject_metadata`. Its OID is also the key prefix of the stored headers.
pub const LARGE_OBJECT_HEADERS: TableId = TableId(2_995);

/// `pg_locks`.
pub const LOCKS: TableId = TableId(12_013);

/// `pg_prepared_statements`, which lists the current session's prepared statements.
pub const PREPARED: TableId = TableId(12_014);

/// `pg_cursors`, which lists the current session's cursors.
pub const CURSORS: TableId = TableId(12_015);

/// True iff it is a view, or a system table that PostgreSQL has as one.
pub fn is_view(table: &TableDescriptor) -> bool {
    table.is_view() || table.is_virtual() && (table.schema != "pg_catalog" || table.id.0 >= 12_000)
}

/// True iff a system table is for superusers alone.
pub fn is_secret(table: &TableDescriptor) -> bool {
    table.schema == "pg_catalog"
        && [
            "pg_authid",
            "pg_backend_memory_contexts",
            "pg_largeobject",
            "pg_shadow",
            "pg_shmem_allocations",
        ]
        .contains(&table.name.as_str())
}

/// True iff the schema is made of system tables.
pub fn is_virtual_schema(schema: &str) -> bool {
    matches!(schema, "pg_catalog" | "information_schema")
}

/// The name prefix of per-session temporary schemas.
pub const TEMPORARY_PREFIX: &str = "pg_temp_";

/// Returns whether this is a temporary schema.
pub fn is_temporary_schema(schema: &str) -> bool {
    schema.starts_with(TEMPORARY_PREFIX)
}

/// The system table of this name.
pub fn table(schema: &str, name: &str) -> Option<Arc<TableDescriptor>> {
    TABLES.get(&(schema, name)).cloned()
}

/// Orders a search path for a relation's name. The views of `pg_stat_statements` are not part of
/// PostgreSQL's catalog, so a user's relation of the same name comes first.
pub fn search_order<'a>(
    path: &'a [String],
    name: &str,
) -> impl Iterator<Item = &'a String> + use<'a> {
    let yields = matches!(name, "pg_stat_statements" | "pg_stat_statements_info");
    let is_last = move |schema: &&String| yields && *schema == "pg_catalog";
    path.iter().filter(move |schema| !is_last(schema)).chain(path.iter().filter(is_last))
}

/// The system table with this id.
pub fn table_by_id(id: TableId) -> Option<Arc<TableDescriptor>> {
    TABLES.values().find(|table| table.id == id).cloned()
}

/// The system tables of a schema, by name.
pub fn tables(schema: &str) -> Vec<Arc<TableDescriptor>> {
    TABLES.values().filter(|table| table.schema == schema).cloned().collect()
}

/// Extensions whose functions are built in: oid, name, version.
pub const EXTENSIONS: [(u32, &str, &str); 4] = [
    (13_537, "plpgsql", "1.0"),
    (15_497, "pg_stat_statements", "1.10"),
    (15_498, "pgcrypto", "1.3"),
    (15_499, "uuid-ossp", "1.1"),
];

/// The built-in schemas and their OIDs.
pub const SCHEMAS: [(&str, u32); 3] =
    [("pg_catalog", 11), (PUBLIC, 2_200), ("information_schema", 13_000)];

/// The only built-in schema that can be dropped and recreated.
pub const PUBLIC: &str = "public";

/// Returns a built-in schema's OID.
pub fn schema_oid(schema: &str) -> Option<u32> {
    SCHEMAS.iter().find(|(known, _)| *known == schema).map(|(_, oid)| *oid)
}

/// Returns whether the schema is built in.
pub fn exists(schema: &str) -> bool {
    schema_oid(schema).is_some()
}

/// Marks the synthetic OID of a check or default, derived from the table ID and a number. Far above
/// allocated OIDs.
const MADE: u32 = 1 << 31;
/// Where the numbers of defaults begin.
const DEFAULTS: usize = 512;

/// The oid of the type of a table's rows.
pub fn row_type(table: &TableDescriptor) -> u32 {
    ROW_TYPE_BIT | (table.id.0 << 1)
}

/// The type of a table's rows.
pub fn type_of_rows(table: &TableDescriptor) -> SqlResult<SqlType> {
    let oid = row_type(table);
    let fields = table.columns.iter().filter(|column| !column.hidden);
    let ty = CompositeType {
        identity: TypeIdentity {
            oid,
            array_oid: oid | 1,
            schema: table.schema.clone().into(),
            name: table.name.clone().into(),
        },
        fields: fields
            .map(|column| Field { name: column.name.clone().into(), ty: column.ty })
            .collect(),
        names: None,
    };
    ty.kept().map(SqlType::Composite)
}

/// The column number under which an object's zone configuration is stored among its comments.
pub const ZONE_LABEL: u16 = u16::MAX;

/// The column number under which a key constraint's comment is stored. Its index has the same OID.
pub const KEY_COMMENT: u16 = u16::MAX - 1;

/// The column number under which a large object's comment is stored. Any other object may have the
/// same OID.
pub const LARGE_OBJECT_COMMENT: u16 = u16::MAX - 2;

/// The oid of a check in `pg_constraint`, by its number.
pub fn check_oid(table: &TableDescriptor, number: usize) -> u32 {
    MADE | (table.id.0 << 10) | (number as u32 & 0x3ff)
}

/// Returns the OIDs of a descriptor's indexes, foreign keys and domain checks.
pub fn part_oids(table: &TableDescriptor) -> Vec<u32> {
    let mut oids: Vec<u32> = table.indexes.iter().map(|index| index.oid).collect();
    oids.extend(table.declared_foreign_keys().map(|key| key.oid));
    if let Some(sql_values::types::UserType::Domain(domain)) = table.user_type() {
        oids.extend(domain.checks.iter().map(|check| check.oid));
    }
    oids
}

/// Returns the OID of a view's rule in `pg_rewrite`.
pub fn rule_oid(view: &TableDescriptor) -> u32 {
    check_oid(view, DEFAULTS - 1)
}

/// The oid of a column's default in `pg_attrdef`.
pub fn default_oid(table: &TableDescriptor, column: ColumnId) -> u32 {
    check_oid(table, DEFAULTS + usize::from(column.0))
}

/// The table and number of a check, by the oid that it was given in `pg_constraint`.
pub fn checked_table(oid: u32) -> Option<(u32, usize)> {
    let number = oid & 0x3ff;
    (oid & MADE != 0 && number < DEFAULTS as u32).then_some(((oid & !MADE) >> 10, number as usize))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_distinct() {
        let ids: std::collections::BTreeSet<_> = TABLES.values().map(|table| table.id).collect();
        assert_eq!(ids.len(), TABLES.len());
        assert!(ids.iter().all(|id| id.0 < 16_384));
    }
}
