//! Definitions of the `pg_catalog` and `information_schema` tables, and synthetic OIDs for objects
//! without a stored one. `sql_system_tables` produces the rows.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use sql_values::error::SqlResult;
use sql_values::types::{
    CompositeType, Field, Identity as TypeIdentity, MAX_NAME, SqlType, UserType, cut_bytes,
};

use crate::descriptor::definition::FIRST_USER_OID;
pub use crate::descriptor::subobject::{check_oid, default_oid, not_null_oid, rule_oid};
pub use crate::descriptor::table_of_row_type;
use crate::descriptor::view::ViewName;
use crate::descriptor::{
    ColumnDescriptor, ColumnId, Descriptor, Header, ROW_TYPE_BIT, RelationKind, TableDescriptor,
    TableId,
};

/// The system tables, by schema and name.
type Tables = BTreeMap<(&'static str, &'static str), Arc<TableDescriptor>>;

/// All system relations of PostgreSQL 15, because clients also query those that are empty here.
/// Each line has an OID, a name and `name type` columns, with `!` marking NOT NULL. Standard
/// domains appear as their base types, statistics types as `bytea` or `text`, and `anyarray` as `text[]`. An
/// assigned OID must not change. `?` marks an unlisted column ([`is_unlisted_column`]).
const RELATIONS: &str = include_str!("system/relations.txt");

/// The relations that PostgreSQL 18 has added or changed, in the format of [`RELATIONS`].
const RELATIONS_18: &str = include_str!("system/relations_18.txt");

static TABLES: LazyLock<Tables> = LazyLock::new(|| parse(RELATIONS));

static CHANGED_IN_18: LazyLock<Tables> = LazyLock::new(|| parse(RELATIONS_18));

static TABLES_18: LazyLock<Tables> = LazyLock::new(|| {
    TABLES.iter().chain(CHANGED_IN_18.iter()).map(|(name, table)| (*name, table.clone())).collect()
});

static BY_ID: LazyLock<[BTreeMap<TableId, Arc<TableDescriptor>>; 2]> = LazyLock::new(|| {
    [PostgresVersion::V15, PostgresVersion::V18]
        .map(|version| version.relations().values().map(|it| (it.id, it.clone())).collect())
});

fn parse(relations: &'static str) -> Tables {
    let table = |line: &'static str| {
        let (oid, rest) = line.split_once(' ')?;
        let (name, columns) = rest.split_once(' ')?;
        let (schema, name) = name.split_once('.')?;
        Some(((schema, name), Arc::new(descriptor(oid.parse().ok()?, schema, name, columns))))
    };
    relations.lines().map(|line| table(line).expect("each line is a relation")).collect()
}

/// The version of PostgreSQL that a session reports, and whose system tables it sees.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum PostgresVersion {
    /// PostgreSQL 15.
    #[default]
    V15,
    /// PostgreSQL 18.
    V18,
}

impl PostgresVersion {
    /// Returns the value of `server_version`.
    pub fn name(self) -> &'static str {
        match self {
            Self::V15 => "15.0",
            Self::V18 => "18.0",
        }
    }

    /// Returns the value of `server_version_num`.
    pub fn number(self) -> &'static str {
        match self {
            Self::V15 => "150000",
            Self::V18 => "180000",
        }
    }

    fn relations(self) -> &'static Tables {
        match self {
            Self::V15 => LazyLock::force(&TABLES),
            Self::V18 => LazyLock::force(&TABLES_18),
        }
    }

    /// The system table of this name.
    pub fn table(self, schema: &str, name: &str) -> Option<Arc<TableDescriptor>> {
        self.relations().get(&(schema, name)).cloned()
    }

    /// The system table with this id.
    pub fn table_by_id(self, id: TableId) -> Option<Arc<TableDescriptor>> {
        if id.0 >= FIRST_USER_OID {
            return None;
        }
        BY_ID[self as usize].get(&id).cloned()
    }

    /// The system tables of a schema, by name.
    pub fn tables(self, schema: &str) -> Vec<Arc<TableDescriptor>> {
        self.relations().values().filter(|table| table.schema == schema).cloned().collect()
    }

    /// Returns the earliest version in which a system table has these columns.
    pub fn of_table(table: &TableDescriptor) -> Self {
        let changed = CHANGED_IN_18.get(&(table.schema.as_str(), table.name.as_str()));
        match changed.is_some_and(|changed| changed.columns == table.columns) {
            true => Self::V18,
            false => Self::V15,
        }
    }

    /// Returns the version in which a view or policy reads a system table. The columns that it
    /// recorded at creation decide, so it has the same meaning in every session.
    pub fn of_reference(name: &ViewName) -> Self {
        let has_columns = |version: Self| {
            version.table_by_id(name.table).is_some_and(|table| {
                let own = table.columns.iter().take(name.columns.len());
                own.map(|column| &column.name).eq(name.columns.iter().map(|(_, name)| name))
            })
        };
        if has_columns(Self::V18) && !has_columns(Self::V15) { Self::V18 } else { Self::V15 }
    }
}

fn descriptor(oid: u32, schema: &str, name: &str, columns: &str) -> TableDescriptor {
    let columns = columns.split(',').zip(1..).map(|(text, number)| {
        let (name, ty) = text.split_once(' ').expect("a column has a type");
        let column =
            ColumnDescriptor::new(ColumnId(number), name, type_of(ty.trim_end_matches(['!', '?'])));
        ColumnDescriptor { not_null: ty.ends_with('!'), hidden: ty.ends_with('?'), ..column }
    });
    TableDescriptor::new(TableId(oid), schema, name, RelationKind::Virtual)
        .with_columns(columns.collect())
}

/// Returns true for a hidden column of a system table. A query can name it, but `*` and the catalog
/// omit it, so that stored views of the table keep their columns.
pub fn is_unlisted_column((table, column): (TableId, ColumnId)) -> bool {
    let versions = [PostgresVersion::V15, PostgresVersion::V18].into_iter();
    let mut tables = versions.filter_map(|version| version.table_by_id(table));
    tables.any(|table| table.columns.iter().any(|own| own.hidden && own.id == column))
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
            "pg_aios",
            "pg_authid",
            "pg_backend_memory_contexts",
            "pg_largeobject",
            "pg_shadow",
            "pg_shmem_allocations",
            "pg_shmem_allocations_numa",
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

/// The system table of this name in PostgreSQL 15. A user's names go through [`PostgresVersion`].
pub fn table(schema: &str, name: &str) -> Option<Arc<TableDescriptor>> {
    PostgresVersion::V15.table(schema, name)
}

/// The system table with this id, in the earliest version that has it.
pub fn table_by_id(id: TableId) -> Option<Arc<TableDescriptor>> {
    PostgresVersion::V15.table_by_id(id).or_else(|| PostgresVersion::V18.table_by_id(id))
}

/// The extension that PostgreSQL installs in every database.
pub const PLPGSQL: &str = "plpgsql";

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

/// The oid of the type of a table's rows.
pub fn row_type(table: &Header) -> u32 {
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

/// Returns the allocated OIDs of a descriptor's indexes, foreign keys and checks.
pub fn part_oids(owner: &Descriptor) -> Vec<u32> {
    let mut oids: Vec<u32> = owner.indexes().iter().map(|index| index.oid).collect();
    if let Some(table) = owner.relation() {
        oids.extend(table.declared_foreign_keys().map(|key| key.oid));
        oids.extend(table.checks.iter().filter_map(|check| check.oid));
    }
    if let Some(UserType::Domain(domain)) = owner.user_type() {
        oids.extend(domain.get().checks.iter().map(|check| check.oid));
    }
    oids
}

/// The name of a NOT NULL constraint: the stored one, or else the default that PostgreSQL 18 would
/// choose now. The column is empty for a domain.
pub fn not_null_name(owner: &Descriptor, column: &str) -> String {
    let domain = match owner.user_type() {
        Some(UserType::Domain(domain)) => Some(domain.get()),
        _ => None,
    };
    let is_taken = |name: &str| {
        domain.as_ref().is_some_and(|it| it.checks.iter().any(|check| check.name == name))
            || owner.relation().is_some_and(|table| table.constraint_names().any(|it| it == name))
    };
    if let Some(name) = domain.as_ref().and_then(|it| it.not_null_name.as_deref())
        && !is_taken(name)
    {
        return name.to_owned();
    }
    let required = || owner.columns().iter().filter(|it| it.not_null && !it.hidden);
    let holder = |name: &str| required().find(|it| it.not_null_name.as_deref() == Some(name));
    // PostgreSQL 15 ignores these names, so scripts may repeat one. It then goes to the first column.
    if let Some(name) =
        required().find(|it| it.name == column).and_then(|it| it.not_null_name.as_deref())
        && !is_taken(name)
        && holder(name).is_some_and(|it| it.name == column)
    {
        return name.to_owned();
    }
    let mut name = generated_name(&owner.name, column, "not_null");
    let mut number = 0;
    while is_taken(&name) || holder(&name).is_some() {
        number += 1;
        name = generated_name(&owner.name, column, &format!("not_null{number}"));
    }
    name
}

/// Joins the parts of a generated name. As in PostgreSQL, the longer part is shortened to fit.
pub fn generated_name(table: &str, columns: &str, suffix: &str) -> String {
    let separator = if columns.is_empty() { "" } else { "_" };
    let room = MAX_NAME - suffix.len() - 1 - separator.len();
    let for_columns = columns.len().min(room.saturating_sub(table.len()).max(room / 2));
    let table = cut_bytes(table, room - for_columns);
    let columns = cut_bytes(columns, for_columns);
    format!("{table}{separator}{columns}_{suffix}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_distinct() {
        let ids: std::collections::BTreeSet<_> = TABLES_18.values().map(|table| table.id).collect();
        assert_eq!(ids.len(), TABLES_18.len());
        assert!(ids.iter().all(|id| id.0 < 16_384));
    }
}
