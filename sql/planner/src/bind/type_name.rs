//! Type names.

use sql_catalog::descriptor::definition::ObjectRef;
use sql_catalog::system;
use sql_parse::types;
use sql_values::error::SqlResult;
use sql_values::types::SqlType;
use sqlparser::ast;

use super::Binder;

impl Binder<'_> {
    /// Resolves a type name. A user-defined type becomes a plan dependency.
    pub(crate) fn type_of(&mut self, ty: &ast::DataType) -> SqlResult<SqlType> {
        let (known, named) = types::resolve_or_name(ty, &self.origin.source_map)?;
        let Some(named) = named else { return Ok(known) };
        let name = &named.name;
        name.within(self.resolver.catalog.database())?;
        let schema = name.schema.as_deref();
        if !named.may_be_user_defined() {
            return self.provided_type(&named);
        }
        let found = match self.resolver.catalog.type_descriptor(schema, &name.name)? {
            Some(found) => found,
            // A table name denotes its row type.
            None if let Some(table) = self.resolver.catalog.table(schema, &name.name)? => {
                self.resolver.depend_on_table(&table);
                table.into()
            }
            None => return self.provided_type(&named),
        };
        self.resolver.depend(&found);
        self.qualify_type(ty, &found);
        let ty = match found.relation() {
            Some(table) => system::type_of_rows(table)?,
            None => {
                let ty = found.user_type().ok_or_else(|| named.undefined())?;
                let is_bound = schema.and_then(ObjectRef::parse).is_some();
                if is_bound { self.enum_of_table(ty).ty() } else { ty.ty() }
            }
        };
        let ty = if named.is_array { ty.array() } else { Some(ty) };
        ty.ok_or_else(|| named.undefined())
    }
}
