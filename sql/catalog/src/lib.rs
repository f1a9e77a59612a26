//! Catalog data types and interfaces: tables, columns, indexes, functions, operators and casts.
//! Descriptor storage, schema leases and schema locks belong to `sql-catalog-store`, and function bodies
//! to `sql-functions`. The modules are listed in reading order.

pub mod function;

pub mod descriptor;
pub mod partition;
mod preload;
pub mod statistics;
pub mod system;

pub mod always_installed;
pub mod published;
pub mod resolve;

use std::sync::Arc;

use sql_values::error::SqlResult;
use sql_values::extension::Extension;
use sql_values::identifier::quoted_identifier;
use sql_values::types::{CollationDef, DatabaseLocale, Loaded, NamedCollation, SqlType, TextStyle};

use descriptor::database::{Database, DatabaseId};
use descriptor::policy::{AppliedPolicies, TableAccess};
use descriptor::roles::Roles;
use descriptor::routine::RoutineDescriptor;
use descriptor::subobject::{self, Class, Subobject};
use descriptor::view::ViewName;
use descriptor::{Descriptor, TableDescriptor, TableId};
pub use preload::CatalogPreload;
use statistics::{StatisticsStamp, TableStatistics};
use system::PostgresVersion;

/// A collation, with its descriptor if user-defined.
pub type FoundCollation = (Loaded<NamedCollation>, Option<Descriptor>);

/// A statement's view of the catalog: a snapshot at the transaction's timestamp plus the
/// transaction's own changes. The binder resolves all catalog objects through it.
pub trait CatalogView: Send + Sync {
    /// Looks up a table, including system tables, in `schema` or along the search path.
    fn table(&self, schema: Option<&str>, name: &str) -> SqlResult<Option<Arc<TableDescriptor>>>;
    /// Reports units of planning work. Fails if the statement was cancelled or has timed out.
    fn report_work(&self, _units: u32) -> SqlResult<()> {
        Ok(())
    }
    /// Returns the first wanted descriptor of a name, in a schema or along the search path.
    fn search(
        &self,
        schema: Option<&str>,
        name: &str,
        is_wanted: &dyn Fn(&Descriptor) -> bool,
    ) -> SqlResult<Option<Descriptor>> {
        Ok(self.table(schema, name)?.map(Descriptor::from).filter(is_wanted))
    }
    /// Returns the user-defined type that a name means, if any.
    fn type_descriptor(&self, schema: Option<&str>, name: &str) -> SqlResult<Option<Descriptor>> {
        Ok(resolve::type_owner(self, schema, name)?.filter(Descriptor::is_type))
    }
    /// Looks up user-defined functions in a schema or along the search path. Returns one descriptor
    /// per schema.
    fn routines(&self, _schema: Option<&str>, _name: &str) -> SqlResult<Vec<Descriptor>> {
        Ok(Vec::new())
    }
    /// Returns whether [`Self::routines`] finds any. A plan stays cacheable if it finds none.
    fn has_routines(&self, _schema: Option<&str>, _name: &str) -> bool {
        false
    }
    /// Like [`Self::search_path`], but includes schemas that are missing or that the role may not use.
    fn configured_path(&self) -> &[String] {
        &[]
    }
    /// Looks up an installed extension in a schema or along the search path.
    fn extension(
        &self,
        _schema: Option<&str>,
        _extension: Extension,
    ) -> SqlResult<Option<Descriptor>> {
        Ok(None)
    }
    /// Looks up an installed extension in any schema. Loads the whole catalog unless the search
    /// path has the extension.
    fn installed(&self, _extension: Extension) -> SqlResult<Option<Descriptor>> {
        Ok(None)
    }
    /// Returns the oldest record of the home of an extension that is always installed.
    fn home_record(&self, _extension: Extension) -> Option<Descriptor> {
        None
    }
    /// Returns the schema in which an extension that is always installed was created, if it was.
    /// Loads the whole catalog, and keeps the plan out of the cache.
    fn created_in(&self, _extension: Extension) -> Option<String> {
        None
    }
    /// Returns the [home](always_installed) of an extension that is always installed, if it has one.
    fn home(&self, _extension: Extension) -> Option<String> {
        None
    }
    /// Prefixes the SQL name of a built-in object with its extension's schema, if the search path
    /// lacks that schema.
    fn member_called(&self, extension: Option<Extension>, name: &str) -> SqlResult<String> {
        if let Some(extension) = extension
            && self.extension(None, extension)?.is_none()
            && let Some(found) = self.installed(extension)?
        {
            return Ok(format!("{}.{name}", quoted_identifier(&found.schema)));
        }
        Ok(name.to_owned())
    }
    /// Returns the SQL name of a built-in type, with its schema if the bare name would mean a user's
    /// type or nothing.
    fn type_called(&self, ty: SqlType) -> SqlResult<String> {
        let name = ty.name();
        if !ty.yields_to_users() {
            let is_hidden = resolve::is_hidden_type(self, ty)?;
            return Ok(if is_hidden { format!("{}.{name}", resolve::CORE) } else { name });
        }
        let own = if let SqlType::Array(element) = ty { element.scalar() } else { ty }.typname();
        if resolve::type_owner(self, None, &own)?.is_none() {
            return self.member_called(ty.extension(), &name);
        }
        let installed = ty.extension().map(|it| self.installed(it)).transpose()?.flatten();
        let schema = installed.as_ref().map_or("pg_catalog", |found| &found.schema);
        Ok(format!("{}.{name}", quoted_identifier(schema)))
    }
    /// Looks up a cast or a feature flag by its descriptor name. A plan stays cacheable if it is absent.
    fn unscoped(&self, _name: &str) -> Option<Descriptor> {
        None
    }
    /// Looks up a user-defined text search object in a schema or along the search path. The type is
    /// `regconfig` or `regdictionary`.
    fn search_object(
        &self,
        _ty: SqlType,
        _schema: Option<&str>,
        _name: &str,
    ) -> Option<Descriptor> {
        None
    }
    /// Looks up a collation. Built-in ones have no descriptor.
    fn collation(&self, schema: Option<&str>, name: &str) -> SqlResult<Option<FoundCollation>> {
        resolve::collation(self, schema, name)
    }
    /// Every collation, with its owner.
    fn collations(&self) -> SqlResult<Vec<(CollationDef, u32)>> {
        let mut all: Vec<_> =
            CollationDef::built_in().map(|def| (def, descriptor::rights::BOOTSTRAP_ROLE)).collect();
        for (schema, _) in
            self.schemas().into_iter().filter(|(schema, _)| !system::is_virtual_schema(schema))
        {
            let made = self.descriptors(&schema)?.into_iter();
            all.extend(made.filter_map(|made| {
                // The definition names the schema as it was called at CREATE COLLATION.
                let def = CollationDef { schema: schema.clone(), ..made.collation()?.def.clone() };
                Some((def, made.rights.own.owner))
            }));
        }
        Ok(all)
    }
    /// Returns a collation's SQL name, schema-qualified if necessary.
    fn collation_called(&self, def: &CollationDef) -> SqlResult<String> {
        Ok(match self.collation(None, &def.name)? {
            Some((first, _)) if first.def.oid == def.oid => quoted_identifier(&def.name),
            _ if system::is_virtual_schema(&def.schema) => def.qualified(),
            _ => match self.descriptor_by_id(TableId(def.oid))? {
                Some(made) => {
                    CollationDef { schema: made.schema.clone(), ..def.clone() }.qualified()
                }
                None => def.qualified(),
            },
        })
    }
    /// Looks up an object of any kind, including a system table.
    fn descriptor_by_id(&self, id: TableId) -> SqlResult<Option<Descriptor>>;
    /// Looks up a check, default, rule or NOT NULL constraint, and its owner.
    fn subobject(&self, class: Class, oid: u32) -> SqlResult<Option<(Descriptor, Subobject)>> {
        let within =
            |owner: Descriptor| Subobject::find(&owner, class, oid).map(|found| (owner, found));
        for id in subobject::likely_owners(oid) {
            if let Some(found) = self.descriptor_by_id(id)?.and_then(within) {
                return Ok(Some(found));
            }
        }
        if let Some(owner) = self.owner_of_oid(oid)? {
            let is_other = class == Class::Constraint
                && subobject::other_constraint_oids(&owner).contains(&oid);
            let found = within(owner);
            // Otherwise an object of another catalog has the OID, which may be a derived one too.
            if found.is_some() || is_other {
                return Ok(found);
            }
        }
        for (schema, _) in self.schemas() {
            if let Some(found) = self.descriptors(&schema)?.into_iter().find_map(within) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }
    /// Looks up a table, view or sequence. Returns `None` for other objects.
    fn table_by_id(&self, id: TableId) -> SqlResult<Option<Arc<TableDescriptor>>> {
        Ok(self.descriptor_by_id(id)?.and_then(Descriptor::into_relation))
    }
    /// The table that a view or policy names. A system table has the columns of the version under
    /// which the definition was created.
    fn referenced_table(&self, name: &ViewName) -> SqlResult<Option<Arc<TableDescriptor>>> {
        match PostgresVersion::of_reference(name).table_by_id(name.table) {
            Some(table) => Ok(Some(table)),
            None => self.table_by_id(name.table),
        }
    }
    /// The version whose system tables the session sees.
    fn postgres_version(&self) -> PostgresVersion {
        PostgresVersion::V15
    }
    /// Every object of a schema, by name.
    fn descriptors(&self, schema: &str) -> SqlResult<Vec<Descriptor>>;
    /// Searches at least the sequences that a table owns and the objects whose definitions, other than
    /// defaults, name it.
    fn linked(
        &self,
        _table: TableId,
        is_wanted: &dyn Fn(&Descriptor) -> bool,
    ) -> SqlResult<Vec<Descriptor>> {
        let mut all = Vec::new();
        for (schema, _) in self.schemas() {
            all.extend(self.descriptors(&schema)?.into_iter().filter(is_wanted));
        }
        Ok(all)
    }
    /// The descriptor, of any kind, that has this name itself or has an index with this name.
    fn owner_of_name(&self, schema: &str, name: &str) -> SqlResult<Option<Descriptor>> {
        Ok(self.descriptors(schema)?.into_iter().find(|table| {
            table.name == name || table.indexes().iter().any(|index| index.name == name)
        }))
    }
    /// The descriptor that has an index, constraint, default or rule with this allocated OID.
    fn owner_of_oid(&self, oid: u32) -> SqlResult<Option<Descriptor>> {
        let mut all = Vec::new();
        for (schema, _) in self.schemas() {
            all.extend(self.descriptors(&schema)?);
        }
        Ok(all.into_iter().find(|table: &Descriptor| {
            system::part_oids(table).contains(&oid)
                || table.subobject_oids.values().any(|own| *own == oid)
        }))
    }
    /// Returns a stored table's statistics if they are in memory. Never waits.
    fn statistics(&self, _table: &TableDescriptor) -> Option<Arc<TableStatistics>> {
        None
    }
    /// Identifies the answers that [`Self::statistics`] has given so far.
    fn statistics_used(&self) -> Vec<StatisticsStamp> {
        Vec::new()
    }
    /// Returns the comment on a column, or on the object if `column` is zero.
    fn comment(&self, oid: u32, column: u16) -> Option<String> {
        let _ = (oid, column);
        None
    }
    /// Like [`Self::comment`], but only if the object is in the catalog with the OID `class`.
    fn comment_in(&self, _class: u32, oid: u32, column: u16) -> Option<String> {
        self.comment(oid, column)
    }
    /// Returns the comments on one OID, or all, as (catalog OID, object OID, column, text).
    fn comments(&self, _only: Option<u32>) -> Vec<(u32, u32, u16, String)> {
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
    /// Returns the policies that govern an access, or `None` if the table has no row security. By
    /// default no policy applies, which hides all rows.
    fn applied_policies(
        &self,
        table: &Arc<TableDescriptor>,
        access: TableAccess,
    ) -> Option<AppliedPolicies> {
        AppliedPolicies::undecided(table, access)
    }

    /// The current database.
    fn database(&self) -> &str;
    /// Returns the current database's ID.
    fn database_id(&self) -> DatabaseId {
        DatabaseId::FIRST
    }
    /// Returns the current database's locale.
    fn locale(&self) -> DatabaseLocale {
        DatabaseLocale::default()
    }
    /// Every database, for a statement that asks about them.
    fn databases(&self) -> Vec<Database> {
        vec![Database::new(self.database_id(), self.database())]
    }
    /// The current user.
    fn user(&self) -> &str;
    /// Returns the session user, regardless of the current role.
    fn session_user(&self) -> &str {
        self.user()
    }
    /// Returns the roles, or `None` if only the bootstrap role exists.
    fn roles(&self) -> Option<&Roles> {
        None
    }
    /// Returns the bootstrap role's name.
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
    /// Returns the body of the function `name` as this session would write it.
    fn shown_body(&self, _name: &str, routine: &RoutineDescriptor) -> String {
        if routine.is_bound { self.with_names(&routine.text) } else { routine.text.clone() }
    }
    /// Deparses a view's query with current table names. `pretty` omits redundant parentheses.
    fn display_query(&self, view: &TableDescriptor, pretty: bool) -> SqlResult<Option<String>> {
        let _ = pretty;
        Ok(view.view().map(|view| format!(" {};", view.query.trim())))
    }
    /// Formats a stored expression for display.
    fn shown_expression(&self, text: &str) -> SqlResult<String> {
        Ok(text.to_owned())
    }
    /// Deparses an expression over a table or domain as PostgreSQL does, or returns `None` if it
    /// cannot. `pretty` omits redundant parentheses.
    fn printed(&self, owner: &Descriptor, text: &str, pretty: bool) -> Option<String> {
        let _ = (owner, text, pretty);
        None
    }
    /// Like `printed`, but falls back to the stored text.
    fn shown_over(&self, owner: &Descriptor, text: &str, pretty: bool) -> SqlResult<String> {
        match self.printed(owner, text, pretty) {
            Some(printed) => Ok(printed),
            None => Ok(format!("({})", self.shown_expression(text)?)),
        }
    }
    /// Parses a type name with its modifier (`numeric(10,2)`, `int[]`).
    fn type_named(&self, text: &str) -> SqlResult<SqlType>;
}
