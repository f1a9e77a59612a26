//! Resolves the names of types, collations and functions, with the role's privileges on schemas.

#[cfg(test)]
mod tests;

use sql_catalog::descriptor::Descriptor;
use sql_catalog::descriptor::rights::{Privileges, Securable};
use sql_catalog::descriptor::roles::Roles;
use sql_catalog::descriptor::routine::{RoutineDescriptor, group_name};
use sql_catalog::function::ParamType;
use sql_catalog::{FoundCollation, resolve, system};
use sql_parse::types::NamedType;
use sql_parse::{
    Name, ParameterModeSpec, RoutineKind, RoutineName, TypeSpec, no_collation, not_collatable,
};
use sql_planner::bind::{self, Environment};
use sql_settings::settings::ParsedSettings;
use sql_statement::context::roles::authority::{CurrentRole, denied};
use sql_statement::context::undefined;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Derivation, SqlType};

use crate::columns;
use crate::errors::wrong_type;

/// The catalog as one statement's names see it. A statement gets one from `lookup::resolve`.
pub(crate) struct Resolver<'a> {
    pub(crate) environment: &'a Environment<'a>,
    pub(crate) role: &'a CurrentRole,
    /// `None` for a superuser, or if only the bootstrap role exists.
    pub(crate) roles: Option<&'a Roles>,
    pub(crate) settings: &'a ParsedSettings,
    /// The session's name for its database.
    pub(crate) database: &'a str,
}

impl Resolver<'_> {
    /// Returns the schemas in which to look for a name. The search path skips a schema without USAGE,
    /// and a name that is qualified with one fails with 42501.
    pub(crate) fn schemas_for(&self, name: &Name) -> SqlResult<Vec<String>> {
        let mut schemas = self.settings.schemas_of(name);
        let Some(authority) = &self.role.bound else { return Ok(schemas) };
        let catalog = self.environment.catalog;
        let none = Roles::default();
        let roles = self.roles.unwrap_or(&none);
        let is_barred = |schema: &mut String| {
            let privileges = authority.privileges(&roles.schema(schema), Securable::Schema);
            !system::is_temporary_schema(schema) && !privileges.has(Privileges::USAGE)
        };
        let barred: Vec<String> = schemas.extract_if(.., is_barred).collect();
        if let (Some(_), [schema]) = (&name.schema, &barred[..]) {
            // A missing schema has no privileges either. Listing its objects makes all schemas known.
            catalog.descriptors(schema)?;
            if catalog.schemas().iter().any(|(known, _)| known == schema) {
                return Err(denied(format!("permission denied for schema {schema}")));
            }
        }
        Ok(schemas)
    }

    /// Returns the descriptor that is stored under a name.
    pub(crate) fn descriptor(&self, schema: &str, name: &str) -> SqlResult<Option<Descriptor>> {
        // The binder's search also follows the references of bound SQL, which name no schema.
        let has_name = |found: &Descriptor| found.schema == schema && found.name == name;
        self.environment.catalog.search(Some(schema), name, &has_name)
    }

    /// Returns the descriptor that holds all functions of a name in a schema.
    pub(crate) fn group(&self, schema: &str, name: &str) -> SqlResult<Option<Descriptor>> {
        self.descriptor(schema, &group_name(name))
    }

    pub(crate) fn find_collation(&self, name: &Name) -> SqlResult<Option<FoundCollation>> {
        name.within(self.database)?;
        self.environment.catalog.collation(name.schema.as_deref(), &name.name)
    }

    pub(crate) fn collation_named(&self, name: &Name) -> SqlResult<FoundCollation> {
        self.find_collation(name)?.ok_or_else(|| no_collation(name))
    }

    /// Applies an optional COLLATE clause to a column type.
    pub(crate) fn collated(&self, ty: SqlType, name: Option<&Name>) -> SqlResult<SqlType> {
        let Some(name) = name else { return Ok(ty) };
        let (collation, _) = self.collation_named(name)?;
        if !ty.is_collatable() {
            return Err(not_collatable(ty).at_if(name.position));
        }
        // Naming the type's own collation has no effect.
        ty.collated(
            (ty.collation_oid() != collation.def.oid)
                .then_some(Derivation::Implicit(collation.handle())),
        )
    }

    pub(crate) fn parameter_type(&self, spec: &TypeSpec) -> SqlResult<ParamType> {
        if let Some((table, column)) = spec.of_column.as_deref() {
            table.within(self.database)?;
            self.check_usage(table)?;
            let found = self.environment.catalog.table(table.schema.as_deref(), &table.name)?;
            let found = found.ok_or_else(|| undefined(table))?;
            return Ok(ParamType::Exact(
                columns::column(&found, column)?.ty.uncollated().with_typmod(-1),
            ));
        }
        let Some(named) = &spec.named else {
            // Some polymorphic types also parse as ordinary types.
            let several = ParamType::named(&spec.ty.typname());
            return Ok(several.unwrap_or(ParamType::Exact(spec.ty.with_typmod(-1))));
        };
        let name = &named.name;
        let is_ours = matches!(name.schema.as_deref(), None | Some("pg_catalog"));
        if let Some(ty) = ParamType::named(&name.name).filter(|_| is_ours && !named.is_array) {
            return Ok(ty);
        }
        Ok(ParamType::Exact(self.type_named(named)?.with_typmod(-1)))
    }

    /// Returns the functions that a name can mean in a new definition, built-in ones included.
    pub(crate) fn overloads(&self, name: &Name) -> SqlResult<Vec<resolve::Overload>> {
        name.within(self.database)?;
        self.check_usage(name)?;
        let Environment { catalog, functions, .. } = *self.environment;
        resolve::functions(catalog, functions, name.schema.as_deref(), &name.name)
    }

    /// Fails with 42501 if a name is qualified with a schema that the role may not use.
    fn check_usage(&self, name: &Name) -> SqlResult<()> {
        if name.schema.is_some() {
            self.schemas_for(name)?;
        }
        Ok(())
    }

    /// Like [`Self::find_routine`], but fails with 42883 if there is none.
    pub(crate) fn routine_named(
        &self,
        kind: RoutineKind,
        wanted: &RoutineName,
    ) -> SqlResult<(Descriptor, u32)> {
        self.find_routine(kind, wanted)?.ok_or_else(|| self.no_routine(kind, wanted))
    }

    /// Like [`Self::find_routine`], but returns `None` if a built-in function comes first.
    pub(crate) fn find_visible_routine(
        &self,
        kind: RoutineKind,
        wanted: &RoutineName,
    ) -> SqlResult<Option<(Descriptor, u32)>> {
        let Some((group, oid)) = self.find_routine(kind, wanted)? else { return Ok(None) };
        let visible = self.overloads(&wanted.name)?;
        Ok(visible.iter().any(|overload| overload.oid == oid).then_some((group, oid)))
    }

    /// Returns the types of the input parameters, if a function's name comes with a list.
    pub(crate) fn input_types(&self, wanted: &RoutineName) -> SqlResult<Option<Vec<ParamType>>> {
        let Some(parameters) = &wanted.parameters else { return Ok(None) };
        let mut types = Vec::new();
        for parameter in parameters.iter().filter(|it| it.mode != ParameterModeSpec::Out) {
            types.push(self.parameter_type(&parameter.ty)?);
        }
        Ok(Some(types))
    }

    /// Resolves a function that a statement changes to its descriptor and OID. Built-in functions
    /// cannot be changed, so they do not compete.
    pub(crate) fn find_routine(
        &self,
        kind: RoutineKind,
        wanted: &RoutineName,
    ) -> SqlResult<Option<(Descriptor, u32)>> {
        let name = &wanted.name;
        name.within(self.database)?;
        let types = self.input_types(wanted)?;
        let fits = |routine: &&RoutineDescriptor| {
            let is_kind = match kind {
                RoutineKind::Aggregate => routine.aggregate.is_some(),
                RoutineKind::Function => !routine.is_procedure,
                RoutineKind::Procedure => routine.is_procedure,
                RoutineKind::Any => true,
            };
            let inputs = || routine.parameters.iter().filter(|parameter| parameter.mode.is_input());
            is_kind
                && types
                    .as_ref()
                    .is_none_or(|types| inputs().map(|input| input.ty).eq(types.iter().copied()))
        };
        let stored = group_name(&name.name);
        for schema in self.schemas_for(name)? {
            if name.schema.is_none() && !resolve::is_searched(&schema, &stored) {
                continue;
            }
            let Some(group) = self.group(&schema, &name.name)? else { continue };
            let mut found = group.routines().iter().filter(fits);
            match (found.next(), found.next()) {
                (Some(_), Some(_)) => {
                    let what = word(kind).to_lowercase();
                    let text = format!("{what} name \"{}\" is not unique", name.name);
                    return Err(SqlError::new(SqlState::AMBIGUOUS_FUNCTION, text).hint(format!(
                        "Specify the argument list to select the {what} unambiguously."
                    )));
                }
                (Some(routine), None) => return Ok(Some((group.clone(), routine.oid))),
                _ => {}
            }
        }
        Ok(None)
    }

    /// Returns the undefined function error (42883).
    pub(crate) fn no_routine(&self, kind: RoutineKind, wanted: &RoutineName) -> SqlError {
        let Name { schema, name, .. } = &wanted.name;
        let name = match schema {
            Some(schema) => format!("{schema}.{name}"),
            None => name.clone(),
        };
        let what = word(kind).to_lowercase();
        let is_of_other_kind = wanted.parameters.is_some()
            && matches!(self.find_routine(RoutineKind::Any, wanted), Ok(Some(_)));
        let text = match &wanted.parameters {
            None => format!("could not find a {what} named \"{name}\""),
            Some(parameters) => {
                let mut types = Vec::new();
                for parameter in parameters {
                    match self.parameter_type(&parameter.ty) {
                        Ok(ty) => types.push(ty.name()),
                        Err(error) => return error,
                    }
                }
                let types = types.join(", ");
                if is_of_other_kind {
                    let text = match kind {
                        RoutineKind::Aggregate => {
                            format!("function {name}({types}) is not an aggregate")
                        }
                        _ => format!("{name}({types}) is not a {what}"),
                    };
                    return wrong_type(text);
                }
                format!("{what} {name}({types}) does not exist")
            }
        };
        SqlError::new(SqlState::UNDEFINED_FUNCTION, text)
    }

    /// Looks up a type that a statement changes. Built-in types cannot be changed, so they do not compete.
    pub(crate) fn find_type(&self, name: &Name) -> SqlResult<Option<Descriptor>> {
        name.within(self.database)?;
        let schemas = self.schemas_for(name)?;
        for schema in schemas.iter().filter(|schema| !system::is_virtual_schema(schema)) {
            let found = self.descriptor(schema, &name.name)?;
            if let Some(found) = found.filter(|found| found.is_type()) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Resolves a type name through the catalog.
    pub(crate) fn type_named(&self, named: &NamedType) -> SqlResult<SqlType> {
        self.check_usage(&named.name)?;
        let found = bind::find_type(self.environment.catalog, named);
        found.map_err(|error| SqlError { position: None, ..error })
    }
}

pub(crate) fn word(kind: RoutineKind) -> &'static str {
    match kind {
        RoutineKind::Function => "FUNCTION",
        RoutineKind::Procedure => "PROCEDURE",
        RoutineKind::Aggregate => "AGGREGATE",
        RoutineKind::Any => "ROUTINE",
    }
}
