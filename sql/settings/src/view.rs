//! A statement's immutable view of the catalog, for the binder and functions.
//!
//! It adds the session's search path, role and system tables to [`Definitions`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use sql_catalog::descriptor::database::{Database, DatabaseId};
use sql_catalog::descriptor::definition::{ObjectRef, Site, map_provided, map_references};
use sql_catalog::descriptor::extension::{
    Provider, descriptor_name, installed_by, is_descriptor_name,
};
use sql_catalog::descriptor::policy::{AppliedPolicies, TableAccess};
use sql_catalog::descriptor::roles::{ROLES, Roles};
use sql_catalog::descriptor::routine::{RoutineDescriptor, group_name};
use sql_catalog::descriptor::text_search;
use sql_catalog::descriptor::unscoped::NO_SCHEMA;

use sql_catalog::descriptor::{
    Descriptor, Header, ObjectDefinition, RelationKind, TableDescriptor, TableId,
};
use sql_catalog::statistics::{StatisticsStamp, TableStatistics};
use sql_catalog::{CatalogView, always_installed, resolve, system};
use sql_functions as func;

use sql_catalog_store::comments::Comment;
use sql_catalog_store::snapshot::Key;
use sql_catalog_store::store::{Binding, Definitions, QualifiedName, TxnCatalog};
use sql_planner::bind::Environment;
use sql_values::error::SqlResult;
use sql_values::extension::Extension;
use sql_values::identifier::quoted_identifier;
use sql_values::interrupt::Interrupt;
use sql_values::types::{DatabaseLocale, SqlType, TextStyle};

/// The session context for catalog lookups.
#[derive(Clone, Debug)]
pub struct Identity<'a> {
    /// The user.
    pub user: &'a str,
    /// The user before SET ROLE.
    pub session_user: &'a str,
    /// The bootstrap role's name.
    pub bootstrap: &'a str,
    /// The database.
    pub database: &'a str,
    /// Schemas of unqualified names.
    pub search_path: &'a [String],
    /// The session's temporary schema.
    pub temporary: Option<&'a str>,
    /// How the session reads and writes values.
    pub style: TextStyle,
    /// The session's time zone.
    pub time_zone: &'a str,
    /// The version whose system tables the session sees.
    pub version: system::PostgresVersion,
}

/// The statistics given to the planner, which must not change while it plans a statement.
type UsedStatistics = BTreeMap<TableId, (StatisticsStamp, Option<Arc<TableStatistics>>)>;

/// Texts that replace stored definitions for one statement, by their descriptor's ID and version.
pub type Respellings = BTreeMap<(TableId, u64), Vec<(Site, String)>>;

/// The row security decisions of one statement, which the session makes between attempts to bind it.
#[derive(Default)]
pub struct PolicyDecisions {
    /// Every table needs a decision, because it may have gained row security since the snapshot.
    pub is_historical: bool,
    /// The decisions so far.
    pub made: BTreeMap<TableAccess, Option<AppliedPolicies>>,
    wanted: Mutex<BTreeSet<TableAccess>>,
}

impl PolicyDecisions {
    /// Takes the accesses that the binder found undecided.
    pub fn take_wanted(&mut self) -> BTreeSet<TableAccess> {
        std::mem::take(self.wanted.get_mut().unwrap_or_else(PoisonError::into_inner))
    }
}

/// A borrowed view of the catalog for one statement.
pub struct StatementCatalog<'a> {
    catalog: &'a TxnCatalog,
    identity: Identity<'a>,
    definitions: Definitions<'a>,
    /// The objects of the schemas that the statement has listed.
    listed: Mutex<BTreeMap<String, Vec<&'a Descriptor>>>,
    /// Column defaults as printed, by their text and whether they are pretty.
    defaults: Mutex<BTreeMap<(String, bool), String>>,
    /// The result of [`always_installed::implied_homes`], made on first use.
    implied_homes: OnceLock<BTreeMap<Extension, String>>,
    /// A name was found in another schema than the first.
    is_shadowable: AtomicBool,
    /// A lookup passed over an unusable schema, or an object of another kind.
    has_passed_over: AtomicBool,
    /// The names under which a user's object could replace a built-in one that the statement uses.
    absent_overloads: Mutex<BTreeSet<QualifiedName>>,
    statistics: Mutex<UsedStatistics>,
    policies: Option<&'a PolicyDecisions>,
    respellings: Option<&'a Respellings>,
    interrupt: Option<&'a Interrupt>,
}

impl<'a> StatementCatalog<'a> {
    /// Creates a view of the objects that the transaction has acquired or browsed.
    pub fn new(catalog: &'a TxnCatalog, identity: Identity<'a>) -> Self {
        StatementCatalog {
            catalog,
            identity,
            definitions: Definitions::new(catalog, None),
            listed: Mutex::default(),
            defaults: Mutex::default(),
            implied_homes: OnceLock::new(),
            is_shadowable: AtomicBool::new(false),
            has_passed_over: AtomicBool::new(false),
            absent_overloads: Mutex::default(),
            statistics: Mutex::default(),
            policies: None,
            respellings: None,
            interrupt: None,
        }
    }

    /// Lets `interrupt` cancel the planner.
    pub fn with_interrupt(self, interrupt: &'a Interrupt) -> Self {
        StatementCatalog { interrupt: Some(interrupt), ..self }
    }

    /// Adds the node's snapshot to the view. `binding` records the lookups, which must be confirmed.
    pub fn for_binding(self, binding: &'a Binding) -> Self {
        StatementCatalog { definitions: Definitions::new(self.catalog, Some(binding)), ..self }
    }

    /// Supplies row security decisions. Without them, a protected table appears empty.
    pub fn with_policies(self, policies: &'a PolicyDecisions) -> Self {
        StatementCatalog { policies: Some(policies), ..self }
    }

    /// Shows these texts in place of the stored ones.
    pub fn with_respellings(self, respellings: &'a Respellings) -> Self {
        StatementCatalog { respellings: Some(respellings), ..self }
    }

    fn respelled(&self, mut object: Descriptor) -> Descriptor {
        let texts = self.respellings.and_then(|all| all.get(&(object.id, object.version)));
        for (site, text) in texts.into_iter().flatten() {
            let is_set = object.set_definition(*site, text.clone()).is_ok();
            debug_assert!(is_set, "this version of the descriptor has listed the site");
        }
        object
    }

    fn with_respelled_sources(&self, mut policies: AppliedPolicies) -> AppliedPolicies {
        let source = self.respelled(policies.source.clone().into());
        policies.source = source.into_relation().unwrap_or(policies.source);
        policies.earlier = policies.earlier.map(|it| Box::new(self.with_respelled_sources(*it)));
        policies
    }

    /// Returns the names under which a new object could change a lookup's result, which descriptor
    /// versions would not reveal. Returns `None` if the results depend on more than that.
    pub fn absent_names(&self) -> Option<Vec<QualifiedName>> {
        let mut all = self.absent_overloads.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if !self.is_shadowable.load(Ordering::Relaxed) {
            return Some(all.into_iter().collect());
        }
        all.extend(self.definitions.binding().into_iter().flat_map(Binding::absent_names));
        (!self.has_passed_over.load(Ordering::Relaxed)).then(|| all.into_iter().collect())
    }

    /// Looks up the user-defined overloads of a built-in function along the search path. Unlike
    /// other lookups that miss, this one does not make the plan depend on every absent name.
    fn overloads_on_path(&self, name: &str) -> Vec<Descriptor> {
        let mut found = Vec::new();
        for schema in resolve::search_order(self.identity.search_path, name) {
            match self.may_overload(schema, name).then(|| self.in_schema(schema, name)).flatten() {
                Some(group) if self.may_use_schema(schema) => found.push(group),
                Some(_) => {
                    self.is_shadowable.store(true, Ordering::Relaxed);
                    self.has_passed_over.store(true, Ordering::Relaxed);
                }
                None => self.note_absent(schema, name),
            }
        }
        found
    }

    /// Looks up a name in one schema, ignoring an object of another kind.
    fn wanted_in(
        &self,
        schema: &str,
        name: &str,
        is_wanted: impl Fn(&Descriptor) -> bool,
    ) -> Option<Descriptor> {
        let found = Some(self.in_schema(schema, name)?).filter(|found| is_wanted(found));
        self.has_passed_over.fetch_or(found.is_none(), Ordering::Relaxed);
        found
    }

    /// Returns false if a name that could overload a built-in object is known to be free.
    fn may_overload(&self, schema: &str, name: &str) -> bool {
        !self.definitions.known(Key::Name(schema, name)).is_empty()
            || !self.catalog.lacks_overloads(schema, name)
    }

    /// Makes the plan depend on the absence of a name.
    fn note_absent(&self, schema: &str, name: &str) {
        let mut absent = self.absent_overloads.lock().unwrap_or_else(PoisonError::into_inner);
        absent.insert((schema.to_owned(), name.to_owned()));
    }

    /// Returns whether the search path lists a permanent schema before `pg_catalog`.
    fn precedes_core(&self, schema: &str) -> bool {
        let mut before = self.identity.search_path.iter().take_while(|it| *it != resolve::CORE);
        before.any(|it| it == schema)
            && !(system::is_temporary_schema(schema) || system::is_virtual_schema(schema))
    }

    /// The search path without the schemas that the role may not use. A plan that depends on a
    /// skipped schema is not shared with other roles. `name` is the object to find, if any.
    fn usable_path<'s>(&'s self, name: &'s str) -> impl Iterator<Item = &'s String> {
        resolve::search_order(self.identity.search_path, name).filter(|schema| {
            let may_use = system::is_virtual_schema(schema) || self.may_use_schema(schema);
            self.is_shadowable.fetch_or(!may_use, Ordering::Relaxed);
            self.has_passed_over.fetch_or(!may_use, Ordering::Relaxed);
            may_use
        })
    }

    /// Looks up a name in `schema`, or else along the search path.
    fn find(
        &self,
        schema: Option<&str>,
        name: &str,
        is_wanted: impl Fn(&Descriptor) -> bool,
    ) -> Option<Descriptor> {
        if let Some(schema) = schema {
            let found = self.wanted_in(schema, name, is_wanted);
            // A new object here would hide a built-in one.
            if found.is_none() && self.precedes_core(schema) {
                self.note_absent(schema, name);
            }
            return found;
        }
        let is_wanted = |it: &Descriptor| is_wanted(it) && !resolve::is_hidden_relation(self, it);
        let mut skipped = false;
        let found = self.usable_path(name).find_map(|schema| {
            let found = self.wanted_in(schema, name, is_wanted);
            // The plan cache key covers the session's temporary objects.
            skipped |= found.is_none()
                && !(system::is_temporary_schema(schema) || system::is_virtual_schema(schema));
            found
        })?;
        // A new object in a skipped schema could shadow it, but an extension is installed only once.
        self.is_shadowable.fetch_or(skipped && !is_descriptor_name(name), Ordering::Relaxed);
        Some(found)
    }

    fn in_schema(&self, schema: &str, name: &str) -> Option<Descriptor> {
        if let Some(object) = ObjectRef::parse(schema) {
            return self.referenced(object);
        }
        if Provider::parse(schema).is_some() {
            return None;
        }
        if system::is_virtual_schema(schema) {
            return self.identity.version.table(schema, name).map(Descriptor::from);
        }
        let schema = match self.identity.temporary {
            Some(own) if schema == sql_parse::TEMPORARY_SCHEMA => own,
            _ => schema,
        };
        self.definitions.by_name(schema, name).map(|found| self.respelled(found))
    }

    /// Returns the oldest known record of an extension's installation.
    fn record_of(&self, extension: Extension) -> Option<&'a Descriptor> {
        let records = self.definitions.known(Key::Extension);
        records.into_iter().find(|record| installed_by(record) == Some(extension))
    }
}

impl StatementCatalog<'_> {
    /// Returns a relation's name, schema-qualified if necessary.
    fn relation_called(&self, table: &Header) -> String {
        let own = quoted_identifier(&table.name);
        match self.table(None, &table.name) {
            Ok(Some(found)) if found.id == table.id => own,
            _ => format!("{}.{own}", quoted_identifier(&table.schema)),
        }
    }

    /// Resolves a reference in bound SQL. A function's descriptor is narrowed to that overload.
    fn referenced(&self, object: ObjectRef) -> Option<Descriptor> {
        let mut found = self.descriptor_by_id(object.descriptor).ok()??;
        if found.routines().iter().any(|routine| Some(routine.oid) != object.routine) {
            found.overloads_mut().ok()?.retain(|routine| Some(routine.oid) == object.routine);
        }
        Some(found)
    }

    /// Returns an object's name, with its schema unless the bare name finds it.
    fn object_called(&self, object: ObjectRef) -> Option<String> {
        let found = self.referenced(object)?;
        let (name, first) = match found.definition() {
            Some(ObjectDefinition::Routines(_)) => {
                let name = found.routine_name();
                let all = resolve::functions(self, func::registry(), None, name).ok()?;
                let own = all.into_iter().find(|it| Some(it.oid) == object.routine);
                (name, own.and_then(|own| own.group))
            }
            Some(ObjectDefinition::Collation(collation)) => {
                let name = collation.def.name.as_str();
                (name, self.collation(None, name).ok()?.and_then(|(_, first)| first))
            }
            Some(ObjectDefinition::Type(ty)) => {
                (found.name.as_str(), self.type_descriptor(None, &ty.name()).ok()?)
            }
            _ => return Some(self.relation_called(&found)),
        };
        Some(match first.is_some_and(|first| first.id == found.id) {
            true => quoted_identifier(name),
            false => [&found.schema, name].map(quoted_identifier).join("."),
        })
    }
}

impl CatalogView for StatementCatalog<'_> {
    fn report_work(&self, units: u32) -> SqlResult<()> {
        // The plan cache may save this work.
        self.interrupt.map_or(Ok(()), |interrupt| interrupt.spend_on_cache(units))
    }

    fn table(&self, schema: Option<&str>, name: &str) -> SqlResult<Option<Arc<TableDescriptor>>> {
        let found = self.find(schema, name, Descriptor::is_relation);
        // Dumps qualify these views with the schema of their extension.
        if let (None, Some(schema)) = (&found, schema)
            && always_installed::VIEWS.contains(&name)
            && (schema == system::PUBLIC
                || self.home(Extension::StatStatements).is_some_and(|home| home == schema))
        {
            self.is_shadowable.store(true, Ordering::Relaxed);
            return Ok(self.identity.version.table(resolve::CORE, name));
        }
        Ok(found.and_then(Descriptor::into_relation))
    }

    fn search(
        &self,
        schema: Option<&str>,
        name: &str,
        is_wanted: &dyn Fn(&Descriptor) -> bool,
    ) -> SqlResult<Option<Descriptor>> {
        Ok(self.find(schema, name, is_wanted))
    }

    fn unscoped(&self, name: &str) -> Option<Descriptor> {
        let may_exist = self.may_overload(NO_SCHEMA, name);
        let found = may_exist.then(|| self.in_schema(NO_SCHEMA, name)).flatten();
        if found.is_none() {
            self.note_absent(NO_SCHEMA, name);
        }
        found
    }

    fn search_object(&self, ty: SqlType, schema: Option<&str>, name: &str) -> Option<Descriptor> {
        let name = text_search::descriptor_name(ty, name);
        self.find(schema, &name, |found| found.name == name)
    }

    fn extension(
        &self,
        schema: Option<&str>,
        extension: Extension,
    ) -> SqlResult<Option<Descriptor>> {
        let name = descriptor_name(extension);
        let found = self.find(schema, &name, |found| installed_by(found).is_some());
        // Few extensions are in `pg_catalog`, so only a failed search pays for that lookup.
        if found.is_none() && schema.is_none_or(|schema| schema == resolve::CORE) {
            return Ok(self.definitions.by_name(resolve::CORE, &name));
        }
        Ok(found)
    }

    fn installed(&self, extension: Extension) -> SqlResult<Option<Descriptor>> {
        let known = self.record_of(extension);
        let found = self.extension(known.map(|known| known.schema.as_str()), extension)?;
        if found.is_none() {
            self.definitions.require_all();
        }
        Ok(found)
    }

    fn home_record(&self, extension: Extension) -> Option<Descriptor> {
        self.definitions.require_all();
        self.record_of(extension).cloned()
    }

    fn created_in(&self, extension: Extension) -> Option<String> {
        // No name or descriptor of the plan would reveal a later CREATE EXTENSION.
        self.is_shadowable.store(true, Ordering::Relaxed);
        self.has_passed_over.store(true, Ordering::Relaxed);
        self.home_record(extension).map(|record| record.schema.clone())
    }

    fn home(&self, extension: Extension) -> Option<String> {
        let installable = |home: &str| {
            always_installed::installable_home(
                func::registry(),
                (extension, home),
                self.catalog.known(),
            )
        };
        if let Some(record) = self.home_record(extension) {
            return Some(installable(&record.schema));
        }
        let implied = self.implied_homes.get_or_init(|| {
            let objects: Vec<_> = self.catalog.known().collect();
            always_installed::implied_homes(func::registry(), &objects, &self.schemas())
        });
        implied.get(&extension).map(|home| installable(home))
    }

    fn has_routines(&self, schema: Option<&str>, name: &str) -> bool {
        let name = group_name(name);
        match schema {
            None if self.catalog.overloads_built_in(&name) => {
                !self.overloads_on_path(&name).is_empty()
            }
            _ => self.find(schema, &name, Descriptor::is_routine_group).is_some(),
        }
    }

    fn configured_path(&self) -> &[String] {
        self.identity.search_path
    }

    fn routines(&self, schema: Option<&str>, name: &str) -> SqlResult<Vec<Descriptor>> {
        let name = group_name(name);
        if let Some(schema) = schema {
            return Ok(self.in_schema(schema, &name).into_iter().collect());
        }
        if self.catalog.overloads_built_in(&name) {
            return Ok(self.overloads_on_path(&name));
        }
        let mut found = Vec::new();
        for schema in self.usable_path(&name) {
            match self.in_schema(schema, &name) {
                Some(group) => found.push(group),
                // A function created here later could change the resolution.
                None => self.is_shadowable.store(true, Ordering::Relaxed),
            }
        }
        Ok(found)
    }

    fn descriptor_by_id(&self, id: TableId) -> SqlResult<Option<Descriptor>> {
        if let Some(table) = self.identity.version.table_by_id(id) {
            return Ok(Some(table.into()));
        }
        Ok(self.definitions.by_id(id).map(|found| self.respelled(found)))
    }

    fn descriptors(&self, schema: &str) -> SqlResult<Vec<Descriptor>> {
        if system::is_virtual_schema(schema) {
            let tables = self.identity.version.tables(schema);
            return Ok(tables.into_iter().map(Descriptor::from).collect());
        }
        let mut listed = self.listed.lock().unwrap_or_else(PoisonError::into_inner);
        let all = listed.entry(schema.to_owned());
        let all = all.or_insert_with(|| self.definitions.in_schema(schema));
        Ok(all.iter().copied().cloned().collect())
    }

    fn linked(
        &self,
        table: TableId,
        is_wanted: &dyn Fn(&Descriptor) -> bool,
    ) -> SqlResult<Vec<Descriptor>> {
        self.definitions.require_all();
        let mut all = self.definitions.known(Key::Linked(table));
        all.extend(self.catalog.known_by_id(table));
        all.sort_by_key(|object| object.id);
        all.dedup_by_key(|object| object.id);
        Ok(all.into_iter().filter(|it| is_wanted(it)).cloned().collect())
    }

    fn owner_of_name(&self, schema: &str, name: &str) -> SqlResult<Option<Descriptor>> {
        if system::is_virtual_schema(schema) && !is_descriptor_name(name) {
            return Ok(self.identity.version.table(schema, name).map(Descriptor::from));
        }
        let keys = [Key::Name(schema, name), Key::Index(schema, name)];
        let found = keys.into_iter().find_map(|key| self.definitions.known(key).pop());
        if found.is_none() {
            self.definitions.require_all();
        }
        Ok(found.cloned())
    }

    fn owner_of_oid(&self, oid: u32) -> SqlResult<Option<Descriptor>> {
        let found = self.definitions.known(Key::Part(oid)).pop();
        if found.is_none() && oid >= sql_rows::row::FIRST_USER_TABLE.0 {
            self.definitions.require_all();
        }
        Ok(found.cloned())
    }

    fn statistics(&self, table: &TableDescriptor) -> Option<Arc<TableStatistics>> {
        if !sql_catalog_store::statistics::has_rows(table) {
            return None;
        }
        let mut used = self.statistics.lock().unwrap_or_else(PoisonError::into_inner);
        used.entry(table.id).or_insert_with(|| self.catalog.statistics.of(table)).1.clone()
    }

    fn applied_policies(
        &self,
        table: &Arc<TableDescriptor>,
        access: TableAccess,
    ) -> Option<AppliedPolicies> {
        if let Some(decisions) = self.policies
            && (table.row_security.is_enabled || decisions.is_historical)
        {
            if let Some(made) = decisions.made.get(&access) {
                return made.clone().map(|made| self.with_respelled_sources(made));
            }
            decisions.wanted.lock().unwrap_or_else(PoisonError::into_inner).insert(access);
        }
        AppliedPolicies::undecided(table, access)
    }

    fn statistics_used(&self) -> Vec<StatisticsStamp> {
        let used = self.statistics.lock().unwrap_or_else(PoisonError::into_inner);
        used.values().map(|(stamp, _)| *stamp).collect()
    }

    fn comment(&self, oid: u32, column: u16) -> Option<String> {
        self.definitions.comment((oid, column)).map(|comment| comment.text.clone())
    }

    fn comment_in(&self, class: u32, oid: u32, column: u16) -> Option<String> {
        let comment =
            self.definitions.comment((oid, column)).filter(|comment| comment.class == class);
        comment.map(|comment| comment.text.clone())
    }

    fn comments(&self, only: Option<u32>) -> Vec<(u32, u32, u16, String)> {
        let all = self.definitions.comments(only).into_iter();
        let row = |((oid, column), comment): ((u32, u16), &Comment)| {
            let is_whole = matches!(column, system::KEY_COMMENT | system::LARGE_OBJECT_COMMENT);
            let column = if is_whole { 0 } else { column };
            (comment.class, oid, column, comment.text.clone())
        };
        all.map(row).collect()
    }

    fn schemas(&self) -> Vec<(String, u32)> {
        let made = self.catalog.known_schemas();
        let is_there =
            |(name, _): &(&str, u32)| *name != system::PUBLIC || self.catalog.has_public();
        let all = system::SCHEMAS.iter().copied().filter(is_there).chain(made);
        all.map(|(name, oid)| (name.to_owned(), oid)).collect()
    }

    fn search_path(&self) -> Vec<String> {
        let exists = |schema: &&String| {
            system::exists(schema) && (*schema != system::PUBLIC || self.catalog.has_public())
                || self.catalog.known_schemas().any(|(known, _)| known == schema.as_str())
        };
        self.usable_path("").filter(exists).cloned().collect()
    }

    fn database(&self) -> &str {
        self.identity.database
    }

    fn database_id(&self) -> DatabaseId {
        self.catalog.database()
    }

    fn locale(&self) -> DatabaseLocale {
        self.catalog.locale()
    }

    fn databases(&self) -> Vec<Database> {
        let own = Database::new(self.database_id(), self.database());
        let own = Database { locale: self.locale(), ..own };
        let Some(all) = self.catalog.known_databases() else { return vec![own] };
        // Use the session's name for the current database.
        let others = all.iter().filter(|known| known.id == own.id || known.name != own.name);
        let named = |known: &Database| match known.id == own.id {
            true => Database { name: own.name.clone(), ..known.clone() },
            false => known.clone(),
        };
        others.map(named).collect()
    }

    fn postgres_version(&self) -> system::PostgresVersion {
        self.identity.version
    }

    fn style(&self) -> TextStyle {
        self.identity.style
    }

    fn user(&self) -> &str {
        self.identity.user
    }

    fn session_user(&self) -> &str {
        self.identity.session_user
    }

    fn roles(&self) -> Option<&Roles> {
        self.catalog.known_by_id(ROLES)?.roles()
    }

    fn bootstrap_name(&self) -> &str {
        self.identity.bootstrap
    }

    fn display_query(&self, view: &TableDescriptor, pretty: bool) -> SqlResult<Option<String>> {
        let Some(definition) = view.view() else { return Ok(None) };
        // The stored text is all there is to show of a query that does not bind.
        let printed = sql_planner::deparse_view(view, pretty, &for_definitions(self));
        let text = printed.unwrap_or_else(|_| format!(" {};", definition.query.trim()));
        Ok(Some(self.with_names(&text)))
    }

    fn time_zone(&self) -> &str {
        self.identity.time_zone
    }

    fn with_names(&self, text: &str) -> String {
        let text = map_references(text, |object, label| {
            match self.referenced(object).filter(Descriptor::is_operator_group) {
                // The label is only the symbol's first character.
                Some(group) => Some(format!("{}.{label}", quoted_identifier(&group.schema))),
                None => self.object_called(object),
            }
        });
        let text = map_provided(&text, |provider, label| match provider {
            _ if let Some(ty) = SqlType::from_typname(label)
                && ty.yields_to_users()
                && Provider::of_oid(ty.oid()) == provider =>
            {
                self.type_called(ty).ok()
            }
            Provider::Core => Some(label.to_owned()),
            Provider::Extension(extension) => self.member_called(Some(extension), label).ok(),
        });
        sql_planner::bind::with_object_names(&text, &for_definitions(self))
    }

    fn shown_body(&self, name: &str, routine: &RoutineDescriptor) -> String {
        if !routine.is_bound {
            return routine.text.clone();
        }
        let has_members = !always_installed::mentions(func::registry(), &routine.text).is_empty();
        let qualified = has_members.then(|| {
            sql_planner::bind::body_with_homes(name, routine, &for_definitions(self)).ok()
        });
        self.with_names(qualified.flatten().as_ref().unwrap_or(&routine.text))
    }

    fn shown_expression(&self, text: &str) -> SqlResult<String> {
        let no_columns = TableDescriptor::new(TableId(0), "", "", RelationKind::Table);
        Ok(self.printed(&no_columns.into(), text, false).unwrap_or_else(|| self.with_names(text)))
    }

    fn printed(&self, owner: &Descriptor, text: &str, pretty: bool) -> Option<String> {
        if let Some(condition) =
            owner.relation().and_then(|table| table.row_security.condition_of(text))
        {
            let printed =
                sql_planner::bind::deparse_policy(condition, pretty, &for_definitions(self));
            // Never NULL, which would read as a policy without a condition.
            return Some(self.with_names(printed.as_ref().unwrap_or(&condition.query)));
        }
        // Many tables have the same defaults. These name no column, and only a row depends on its type.
        let columns = || owner.columns().iter().filter(|it| it.default.as_deref() == Some(text));
        let is_shared = columns().next().is_some()
            && columns().all(|it| it.ty.oid() < sql_rows::row::FIRST_USER_TABLE.0);
        let defaults = || self.defaults.lock().unwrap_or_else(PoisonError::into_inner);
        let key = is_shared.then(|| (text.to_owned(), pretty));
        if let known @ Some(_) = key.as_ref().and_then(|key| defaults().get(key).cloned()) {
            return known;
        }
        let shown = sql_planner::deparse_expression(owner, text, pretty, &for_definitions(self));
        let shown = self.with_names(&shown.ok()?);
        defaults().extend(key.map(|key| (key, shown.clone())));
        Some(shown)
    }

    fn type_named(&self, text: &str) -> SqlResult<SqlType> {
        match sql_parse::parse_type_or_name(text)? {
            (ty, None) => Ok(ty),
            (_, Some(named)) => sql_planner::bind::find_type(self, &named),
        }
    }
}

/// Returns an environment that keeps function calls, for deparsing or inspecting a definition.
pub fn for_definitions(catalog: &dyn CatalogView) -> Environment<'_> {
    let functions = sql_functions::registry();
    Environment { catalog, functions, parameters: &[], arguments: None, keeps_calls: true }
}
