//! What a statement may name: tables with their columns and indexes, and functions with their operators and casts. Data
//! and interfaces alone: who keeps the tables is `sql`'s affair (leases, gates), what the functions do is
//! `sql-functions`'. The modules stand in reading order.

pub mod function;

pub mod descriptor;
mod looks_up;
pub mod partition;
pub mod system;

use std::sync::Arc;

use sql_values::error::SqlResult;
use sql_values::identifier::quoted_identifier;
use sql_values::types::{CollationDef, NamedCollation, SqlType, TextStyle};

use descriptor::database::{Database, DatabaseId};
use descriptor::roles::Roles;
use descriptor::{TableDescriptor, TableId};
pub use looks_up::LooksUp;

/// A collation, and its descriptor if a user made it.
pub type FoundCollation = (&'static NamedCollation, Option<Arc<TableDescriptor>>);

/// The catalog as a statement sees it: an unchanging view at the transaction's time, with the transaction's own
/// changes over it. The binder asks nothing else about what exists.
pub trait CatalogView: Send + Sync {
    /// Grows with every change that may alter the meaning of a statement; part of the plan cache's key.
    fn version(&self) -> u64;
    /// The table with this name, in the given schema or else along the search path. System tables (`pg_catalog`,
    /// `information_schema`) are tables too.
    fn table(&self, schema: Option<&str>, name: &str) -> SqlResult<Option<Arc<TableDescriptor>>>;
    /// The type of this name that a user made, likewise.
    fn type_descriptor(
        &self,
        _schema: Option<&str>,
        _name: &str,
    ) -> SqlResult<Option<Arc<TableDescriptor>>> {
        Ok(None)
    }
    /// The functions of a name that users wrote, in a schema or else along the search path: all of those in a schema have one
    /// descriptor.
    fn routines(&self, _schema: Option<&str>, _name: &str) -> SqlResult<Vec<Arc<TableDescriptor>>> {
        Ok(Vec::new())
    }
    /// The collation of this name that a user made, likewise.
    fn collation_descriptor(
        &self,
        _schema: Option<&str>,
        _name: &str,
    ) -> SqlResult<Option<Arc<TableDescriptor>>> {
        Ok(None)
    }
    /// The collation of this name, with its descriptor unless it is built in: those come first.
    fn collation(&self, schema: Option<&str>, name: &str) -> SqlResult<Option<FoundCollation>> {
        if let Some(def) =
            CollationDef::named(name).filter(|def| schema.is_none_or(|schema| schema == def.schema))
        {
            return Ok(Some((def.kept()?, None)));
        }
        Ok(self
            .collation_descriptor(schema, name)?
            .and_then(|found| Some((found.collation()?, Some(found)))))
    }
    /// Every collation, with its owner.
    fn collations(&self) -> SqlResult<Vec<(CollationDef, u32)>> {
        let mut all: Vec<_> =
            CollationDef::built_in().map(|def| (def, descriptor::rights::BOOTSTRAP_ROLE)).collect();
        for (schema, _) in
            self.schemas().into_iter().filter(|(schema, _)| !system::is_virtual_schema(schema))
        {
            let made = self.tables(&schema)?.into_iter();
            all.extend(made.filter_map(|made| {
                // The definition names the schema as it was called at CREATE COLLATION.
                let def = CollationDef { schema: schema.clone(), ..made.collation()?.def.clone() };
                Some((def, made.rights.own.owner))
            }));
        }
        Ok(all)
    }
    /// A collation's name as SQL: with its schema, unless it is found without.
    fn collation_called(&self, def: &CollationDef) -> SqlResult<String> {
        Ok(match self.collation(None, &def.name)? {
            Some((first, _)) if first.def.oid == def.oid => quoted_identifier(&def.name),
            _ if system::is_virtual_schema(&def.schema) => def.qualified(),
            _ => match self.table_by_id(TableId(def.oid))? {
                Some(made) => {
                    CollationDef { schema: made.schema.clone(), ..def.clone() }.qualified()
                }
                None => def.qualified(),
            },
        })
    }
    /// The table with this id.
    fn table_by_id(&self, id: TableId) -> SqlResult<Option<Arc<TableDescriptor>>>;
    /// Every table of a schema, by name.
    fn tables(&self, schema: &str) -> SqlResult<Vec<Arc<TableDescriptor>>>;
    /// The descriptor, of any kind, that has this name itself or has an index with this name.
    fn owner_of_name(&self, schema: &str, name: &str) -> SqlResult<Option<Arc<TableDescriptor>>> {
        Ok(self.tables(schema)?.into_iter().find(|table| {
            table.name == name || table.indexes.iter().any(|index| index.name == name)
        }))
    }
    /// The descriptor that has an index or constraint with this OID (see [`system::part_oids`]).
    fn owner_of_oid(&self, oid: u32) -> SqlResult<Option<Arc<TableDescriptor>>> {
        let mut all = Vec::new();
        for (schema, _) in self.schemas() {
            all.extend(self.tables(&schema)?);
        }
        Ok(all
            .into_iter()
            .find(|table: &Arc<TableDescriptor>| system::part_oids(table).contains(&oid)))
    }
    /// What was said about an object, by its oid, or about a column of it; zero is the object.
    fn comment(&self, oid: u32, column: u16) -> Option<String> {
        let _ = (oid, column);
        None
    }
    /// All that was said: the oids of catalog and object, the column, the text.
    fn comments(&self) -> Vec<(u32, u32, u16, String)> {
        Vec::new()
    }
    /// Every schema, with its oid.
    fn schemas(&self) -> Vec<(String, u32)> {
        system::SCHEMAS.iter().map(|(name, oid)| ((*name).to_owned(), *oid)).collect()
    }
    /// Schemas in which unqualified names are looked up, `pg_catalog` included.
    fn search_path(&self) -> Vec<String>;
    /// True if the current role has USAGE on the schema.
    fn may_use_schema(&self, name: &str) -> bool {
        use descriptor::rights::{Privileges, Securable};
        let role = self.roles().and_then(|roles| Some((roles, roles.named(self.user())?.oid)));
        system::is_temporary_schema(name)
            || role.is_none_or(|(roles, role)| {
                roles
                    .authority(role)
                    .privileges(&roles.schema(name), Securable::Schema)
                    .has(Privileges::USAGE)
            })
    }
    /// The current database.
    fn database(&self) -> &str;
    /// Its id.
    fn database_id(&self) -> DatabaseId {
        DatabaseId::FIRST
    }
    /// Every database, for a statement that asks about them.
    fn databases(&self) -> Vec<Database> {
        vec![Database::new(self.database_id(), self.database())]
    }
    /// The current user.
    fn user(&self) -> &str;
    /// Who has connected, whoever the statement is run as.
    fn session_user(&self) -> &str {
        self.user()
    }
    /// Who there is, if anybody but the first role.
    fn roles(&self) -> Option<&Roles> {
        None
    }
    /// What the first role is called.
    fn bootstrap_name(&self) -> &str {
        self.user()
    }
    /// How the session reads and writes values.
    fn style(&self) -> TextStyle {
        TextStyle::DEFAULT
    }
    /// The session's time zone.
    fn time_zone(&self) -> &str {
        "UTC"
    }
    /// Replaces the IDs in bound SQL with the names that the objects have for this session.
    fn with_names(&self, text: &str) -> String {
        descriptor::definition::without_ids(text).into_owned()
    }
    /// The query of a view as people read it: with the names that its tables have now. If `pretty`, with no more parentheses than
    /// it needs.
    fn shown_query(&self, view: &TableDescriptor, pretty: bool) -> SqlResult<Option<String>> {
        let _ = pretty;
        Ok(view.view.as_ref().map(|view| format!(" {};", view.query.trim())))
    }
    /// An expression that a descriptor keeps, as people read it.
    fn shown_expression(&self, text: &str) -> SqlResult<String> {
        Ok(text.to_owned())
    }
    /// An expression over a table's columns as PostgreSQL prints it; if `pretty`, with no more parentheses than it needs. None if it
    /// cannot be printed so.
    fn printed(&self, table: &TableDescriptor, text: &str, pretty: bool) -> Option<String> {
        let _ = (table, text, pretty);
        None
    }
    /// The same, or else as it is kept.
    fn shown_over(&self, table: &TableDescriptor, text: &str, pretty: bool) -> SqlResult<String> {
        match self.printed(table, text, pretty) {
            Some(printed) => Ok(printed),
            None => Ok(format!("({})", self.shown_expression(text)?)),
        }
    }
    /// The type that a text means, with its modifier (`numeric(10,2)`, `int[]`).
    fn type_named(&self, text: &str) -> SqlResult<SqlType>;
}
