//! Operations common to all user-defined types.
//!
//! Like a table, a type has a descriptor, a name and leases. Columns and dependent types embed its
//! definition, so their descriptors are self-contained. Changing a type updates all dependents in
//! one transaction, holding their gates.

use sql_catalog::descriptor::definition::ObjectRef;
use sql_catalog::descriptor::family::{Bound, Edge, Partitioning};
use sql_catalog::descriptor::{ColumnId, TableDescriptor, TableId, TableKind};
use sql_catalog::system;
use sql_exec::sink::Notice;
use sql_parse::types::NamedType;
use sql_parse::{ColumnSpec, Drop, DropDomain, DropType, Name};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{SqlType, UserType};

use super::depend::Thing;
use super::{Done, Run, Table, notice, undefined_object};
use crate::catalog::links;
use crate::work::Work;

impl Run for DropType {
    const NAME: &str = "DROP TYPE";

    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done> {
        Ok(("DROP TYPE".into(), work.drop_types(&self.0, false).await?))
    }
}

impl Run for DropDomain {
    const NAME: &str = "DROP DOMAIN";

    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done> {
        Ok(("DROP DOMAIN".into(), work.drop_types(&self.0, true).await?))
    }
}

pub(super) fn undefined_type(name: &Name) -> SqlError {
    let qualified = match &name.schema {
        Some(schema) => format!("{schema}.{}", name.name),
        None => name.name.clone(),
    };
    undefined_object(format!("type \"{qualified}\" does not exist"))
}

/// Returns the duplicate type error (42710).
pub(super) fn type_exists(name: &str) -> SqlError {
    SqlError::new(SqlState::DUPLICATE_OBJECT, format!("type \"{name}\" already exists"))
}

/// Fails with 0A000 if an index key contains the composite type, as a new field would change the
/// keys.
pub(super) fn check_in_no_key(table: &TableDescriptor, oid: u32) -> SqlResult<()> {
    let ty = |id| table.position(id).map(|at| table.columns[at].ty);
    let mut indexes = table.maintained();
    match indexes
        .find(|index| index.key.iter().any(|(id, _)| ty(*id).is_some_and(|ty| ty.holds(oid))))
    {
        Some(index) => {
            let what = format!("adding an attribute to a type used by index \"{}\"", index.name);
            Err(SqlError::unsupported(what))
        }
        None => Ok(()),
    }
}

impl Work<'_> {
    async fn drop_types(&mut self, drop: &Drop, is_domain: bool) -> SqlResult<Vec<Notice>> {
        let mut notices = Vec::new();
        let mut doomed = Vec::new();
        for name in &drop.names {
            super::definition::upgrade_users(self, &name.name).await?;
            match self.find_type(name).await? {
                Some(found)
                    if is_domain && !matches!(found.user_type(), Some(UserType::Domain(_))) =>
                {
                    let text = format!("\"{}\" is not a domain", name.name);
                    return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text));
                }
                // The gate prevents new uses of the type.
                Some(found) => doomed.push(Thing::Relation(self.begin_change(found.id).await?)),
                None if drop.if_exists => {
                    let text = format!("type \"{}\" does not exist, skipping", name.name);
                    notices.push(notice(text));
                }
                None if is_domain && self.find_table(name).await?.is_some() => {
                    let text = format!("\"{}\" is not a domain", name.name);
                    return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text));
                }
                None => return Err(undefined_type(name)),
            }
        }
        notices.extend(self.drop_all(doomed, drop.cascade).await?);
        Ok(notices)
    }

    /// Looks up a user-defined type.
    pub(super) async fn find_type(&mut self, name: &Name) -> SqlResult<Option<Table>> {
        name.within(self.database)?;
        let schemas = self.schemas_for(name).await?;
        for schema in schemas.iter().filter(|schema| !system::is_virtual_schema(schema)) {
            let found = self.open.catalog.table(&mut self.open.txn, schema, &name.name).await?;
            if let Some(found) = found.filter(|found| found.is_type()) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Resolves a column's user-defined type and collation.
    pub(super) async fn typed(&mut self, spec: &ColumnSpec) -> SqlResult<ColumnSpec> {
        let mut spec = spec.clone();
        if let Some(named) = spec.named.take() {
            spec.ty = self.type_named(&named).await.map_err(|error| error.at_if(spec.position))?;
        }
        spec.ty = self.collated(spec.ty, spec.collation.take().as_ref()).await?;
        Ok(spec)
    }

    /// Resolves a type name through the catalog.
    pub(crate) async fn type_named(&mut self, named: &NamedType) -> SqlResult<SqlType> {
        let found = self.find_type(&named.name).await?;
        let ty = found.and_then(|found| found.user_type()).map(UserType::ty);
        let ty = ty.and_then(|ty| if named.is_array { ty.array() } else { Some(ty) });
        if let (None, Some(table)) = (ty, self.find_table(&named.name).await?) {
            // The rows of a table have a type too.
            let rows = system::type_of_rows(&table)?;
            let ty = if named.is_array { rows.array() } else { Some(rows) };
            return ty.ok_or_else(|| undefined_type(&named.name));
        }
        ty.ok_or_else(|| SqlError { position: None, ..named.undefined() })
    }

    /// Creates the type that `make` builds from a new OID. Its array type gets the next OID.
    pub(super) async fn create_made(
        &mut self,
        name: &Name,
        more: u32,
        make: impl FnOnce(u32, &str) -> SqlResult<UserType>,
    ) -> SqlResult<()> {
        let schema = self.target_schema(name).await?;
        if self.is_named(&schema, &name.name).await? {
            return Err(type_exists(&name.name));
        }
        let oid = self.allocate(2 + more).await?;
        let kind = TableKind::Type(make(oid, &schema)?);
        let table = TableDescriptor::new(TableId(oid), &schema, &name.name, kind);
        self.open.catalog.create(&mut self.open.txn, table)
    }

    /// Stores the next version of a type and updates everything that uses it.
    pub(super) async fn put_type(&mut self, old: &Table, ty: UserType) -> SqlResult<()> {
        let table = TableDescriptor {
            schema: ty.schema().to_owned(),
            name: ty.name().to_owned(),
            kind: TableKind::Type(ty),
            ..(**old).clone()
        };
        self.put_table(old, table)?;
        self.put_users_of_type(ty).await?;
        if ty.name() != old.name {
            let object = ObjectRef::to(old.id);
            super::definition::follow_rename(self, object, object, ty.name()).await?;
        }
        Ok(())
    }

    /// Updates the copies of a type that other descriptors hold.
    pub(super) async fn put_users_of_type(&mut self, ty: UserType) -> SqlResult<()> {
        for (user, _) in self.users_of_type(ty).await? {
            let old = self.follow_change(user.id).await?;
            let mut table = (*old).clone();
            if let TableKind::Type(user) = table.kind {
                let user = UserType::of(user.ty().with_type(ty)?);
                table.kind = user.map_or(table.kind, TableKind::Type);
            }
            for routine in &mut table.routines {
                for known in routine.types_mut() {
                    *known = known.with_type(ty)?;
                }
            }
            for column in table.columns.iter_mut().filter(|column| column.ty.holds(ty.oid())) {
                column.ty = column.ty.with_type(ty)?;
                column.missing = column.missing.take().map(|value| column.ty.renewed(value));
            }
            if let Some(by) = &mut table.family.partitioning {
                for part in &mut by.key {
                    part.ty = part.ty.with_type(ty)?;
                }
                let bounds =
                    table.family.children.iter_mut().filter_map(|child| child.bound.as_mut());
                bounds.for_each(|bound| renew_bound(bound, by));
            }
            self.put_table(&old, table)?;
        }
        Ok(())
    }

    /// Fails with 0A000 if a column uses the table's row type.
    pub(super) async fn check_rows_unused(&mut self, table: &Table) -> SqlResult<()> {
        let oid = system::row_type(table);
        for user in links::views(&mut self.open.txn, table.place()).await? {
            let open = &mut *self.open;
            let user = open.catalog.table_by_id(&mut open.txn, user).await?;
            let Some(user) = user.filter(|user| user.view.is_none()) else { continue };
            // PostgreSQL reports an array column first.
            let columns = user.columns.iter().filter(|column| column.ty.holds(oid));
            let first = columns.min_by_key(|column| !matches!(column.ty, SqlType::Array(_)));
            if let Some(column) = first {
                return Err(rows_used(table, &user, &column.name));
            }
        }
        Ok(())
    }

    /// Updates the columns that use a changed table's row type.
    pub(super) async fn renew_rows(&mut self, before: &Table) -> SqlResult<()> {
        let users = links::views(&mut self.open.txn, before.place()).await?;
        if users.is_empty() {
            return Ok(());
        }
        let open = &mut *self.open;
        let Some(now) = open.catalog.table_by_id(&mut open.txn, before.id).await? else {
            return Ok(());
        };
        let (old, new) = (system::type_of_rows(before)?, system::type_of_rows(&now)?);
        let (SqlType::Composite(old), SqlType::Composite(new)) = (old, new) else {
            return Err(SqlError::internal("row type is not composite"));
        };
        // Type equality ignores fields, but identical definitions are interned.
        if std::ptr::eq(old, new) {
            return Ok(());
        }
        for user in users {
            let open = &mut *self.open;
            let Some(user) = open.catalog.table_by_id(&mut open.txn, user).await? else {
                continue;
            };
            let oid = old.identity.oid;
            let Some(column) = user.columns.iter().find(|column| column.ty.holds(oid)) else {
                continue;
            };
            let is_more = old.fields.len() <= new.fields.len()
                && old.fields.iter().zip(new.fields.iter()).all(|(old, new)| old.ty == new.ty);
            if !is_more {
                return Err(rows_used(before, &user, &column.name));
            }
            if old.fields.len() < new.fields.len() {
                check_in_no_key(&user, oid)?;
            }
            let old = self.follow_change(user.id).await?;
            let mut table = (*old).clone();
            for column in table.columns.iter_mut().filter(|column| column.ty.holds(oid)) {
                column.ty = column.ty.with_type(UserType::Composite(new))?;
                column.missing = column.missing.take().map(|value| column.ty.renewed(value));
            }
            self.put_table(&old, table)?;
        }
        Ok(())
    }

    /// Returns the tables, columns and other types that use a type.
    pub(super) async fn users_of_type(
        &mut self,
        ty: UserType,
    ) -> SqlResult<Vec<(Table, Vec<ColumnId>)>> {
        self.open.catalog.search_dependents(&mut self.open.txn).await?;
        let oid = ty.oid();
        let tables = self.open.catalog.known().filter_map(|table| {
            let columns = table.columns.iter().filter(|column| column.ty.holds(oid));
            let columns: Vec<_> = columns.map(|column| column.id).collect();
            let made = table.user_type().filter(|made| made.oid() != oid);
            let is_made_of = made.is_some_and(|made| made.ty().holds(oid));
            let mut routines = table.routines.iter();
            let is_taken = routines.any(|routine| routine.types().any(|ty| ty.holds(oid)));
            (!columns.is_empty() || is_made_of || is_taken).then(|| (table.clone(), columns))
        });
        Ok(tables.collect())
    }
}

fn rows_used(table: &Table, user: &Table, column: &str) -> SqlError {
    let text = format!(
        "cannot alter table \"{}\" because column \"{}.{column}\" uses its row type",
        table.name, user.name
    );
    SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text)
}

/// Converts the values of a partition bound to the current versions of the key's types.
fn renew_bound(bound: &mut Bound, by: &Partitioning) {
    match bound {
        Bound::List(values) => {
            for (value, part) in values.iter_mut().zip(by.key.iter().cycle()) {
                *value = part.ty.renewed(value.clone());
            }
        }
        Bound::Range(from, to) => {
            for (edge, part) in from.iter_mut().chain(to).zip(by.key.iter().cycle()) {
                if let Edge::Value(value) = edge {
                    *value = part.ty.renewed(value.clone());
                }
            }
        }
        Bound::Default | Bound::Hash { .. } => {}
    }
}
