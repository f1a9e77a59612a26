//! Type names.

use sql_catalog::descriptor::Descriptor;
use sql_catalog::descriptor::definition::ObjectRef;
use sql_catalog::{CatalogView, resolve, system};
use sql_parse::syntax::TypeName;
use sql_parse::types::NamedType;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{SqlType, UserType};

use super::Binder;
use super::extension::find_provided_type;

/// Stands in place of a schema to make a type name mean a relation first, as in `box%ROWTYPE`.
pub const ROW_TYPE: &str = "pg_rowtype";

/// Resolves a type name outside a plan.
pub fn find_type(catalog: &dyn CatalogView, named: &NamedType) -> SqlResult<SqlType> {
    match find_owner(catalog, named)? {
        Some(owner) => type_defined_by(&owner, named, UserType::ty),
        None if let Some(basic) = named.basic => Ok(basic),
        None => Ok(find_provided_type(catalog, named)?.0),
    }
}

fn find_owner(catalog: &dyn CatalogView, named: &NamedType) -> SqlResult<Option<Descriptor>> {
    named.name.within(catalog.database())?;
    match named.may_be_user_defined() {
        true => resolve::type_owner(catalog, named.name.schema.as_deref(), &named.name.name),
        false => Ok(None),
    }
}

/// Returns a relation's row type, or the `version` of a user's type, with the brackets of `named`.
fn type_defined_by(
    owner: &Descriptor,
    named: &NamedType,
    version: impl FnOnce(UserType) -> SqlType,
) -> SqlResult<SqlType> {
    if !named.modifiers.is_empty() {
        let text = format!("type modifier is not allowed for type \"{}\"", owner.name);
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, text).at_if(named.name.position));
    }
    let ty = match owner.relation() {
        Some(table) => Some(system::type_of_rows(table)?),
        None => owner.user_type().map(version),
    };
    let ty = if named.is_array { ty.and_then(SqlType::array) } else { ty };
    ty.ok_or_else(|| named.undefined())
}

impl Binder<'_> {
    /// True if a user's object may hide a basic type or a text search object in the current text. In
    /// bound SQL, a bare name means the built-in one.
    pub(super) fn lets_users_hide(&mut self) -> bool {
        resolve::has_schema_before_core(self.resolver.catalog.configured_path())
            && !self.origin.is_in_bound_sql()
            && !self.is_in_stored_definition()
    }

    /// Resolves a type name. A user-defined type becomes a plan dependency.
    pub(crate) fn type_of(&mut self, ty: &TypeName) -> SqlResult<SqlType> {
        let (known, named) = ty.resolve()?;
        let named = named.filter(|named| named.basic.is_none() || self.lets_users_hide());
        let Some(mut named) = named else { return Ok(known) };
        let mut found = None;
        if named.name.schema.take_if(|schema| schema == ROW_TYPE).is_some() {
            found = resolve::class_owner(self.resolver.catalog, None, &named.name.name)?;
        }
        if found.is_none() {
            found = find_owner(self.resolver.catalog, &named)?;
        }
        let Some(found) = found else {
            return named.basic.map_or_else(|| self.provided_type(&named), Ok);
        };
        if let Some(table) = found.relation() {
            self.resolver.depend_on_table(table);
        }
        self.resolver.depend(&found);
        self.require_named(&found);
        self.origin.record_object(named.name.position, &found);
        let is_bound = named.name.schema.as_deref().and_then(ObjectRef::parse).is_some();
        type_defined_by(&found, &named, |ty| {
            if is_bound { self.enum_of_table(ty).ty() } else { ty.ty() }
        })
    }
}
