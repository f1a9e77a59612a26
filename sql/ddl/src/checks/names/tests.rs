//! Resolves names in a catalog that the tests build.

use std::sync::Arc;

use sql_catalog::CatalogView;
use sql_catalog::descriptor::routine::{Parameter, ParameterMode};
use sql_catalog::descriptor::{ObjectDefinition, TableDescriptor, TableId};
use sql_parse::{Ddl, Statement};
use sql_settings::settings::Settings;

use super::*;

const CLERK: u32 = 17_000;

/// The schemas `public` and `vault`, of which [`CLERK`] may use only the first.
struct Groups(Vec<Descriptor>);

impl CatalogView for Groups {
    fn table(&self, _: Option<&str>, _: &str) -> SqlResult<Option<Arc<TableDescriptor>>> {
        Ok(None)
    }

    fn search(
        &self,
        _: Option<&str>,
        _: &str,
        is_wanted: &dyn Fn(&Descriptor) -> bool,
    ) -> SqlResult<Option<Descriptor>> {
        Ok(self.0.iter().find(|it| is_wanted(it)).cloned())
    }

    fn descriptor_by_id(&self, id: TableId) -> SqlResult<Option<Descriptor>> {
        Ok(self.0.iter().find(|it| it.id == id).cloned())
    }

    fn descriptors(&self, schema: &str) -> SqlResult<Vec<Descriptor>> {
        Ok(self.0.iter().filter(|it| it.schema == schema).cloned().collect())
    }

    fn schemas(&self) -> Vec<(String, u32)> {
        vec![("public".into(), 2_200), ("vault".into(), 18_000)]
    }

    fn search_path(&self) -> Vec<String> {
        Vec::new()
    }

    fn database(&self) -> &str {
        "shop"
    }

    fn user(&self) -> &str {
        "clerk"
    }

    fn type_named(&self, text: &str) -> SqlResult<SqlType> {
        sql_parse::parse_type(text)
    }
}

/// Returns the functions `f` of a schema, each with one parameter. Their OIDs follow `id`.
fn group(id: u32, schema: &str, types: &[SqlType]) -> Descriptor {
    let routine = |(ty, oid): (&SqlType, u32)| {
        let ty = ParamType::Exact(*ty);
        let only = Parameter { name: String::new(), mode: ParameterMode::In, ty, default: None };
        RoutineDescriptor { oid, ..RoutineDescriptor::without_body(vec![only], ty) }
    };
    let routines = ObjectDefinition::Routines(types.iter().zip(id + 1..).map(routine).collect());
    Descriptor::object(TableId(id), schema, &group_name("f"), routines)
}

/// Returns the OID of the routine that `DROP {text}` means, or the error.
fn dropped(text: &str, is_superuser: bool) -> String {
    let parsed = sql_parse::parse(&format!("drop {text}")).unwrap();
    let Statement::Ddl(change) = &parsed[0].statement else { panic!("{text}") };
    let change: &Ddl = change;
    let Ddl::DropRoutine(drop) = change else { panic!("{text}") };
    let catalog = &Groups(vec![
        group(20_000, "vault", &[SqlType::Int4]),
        group(30_000, "public", &[SqlType::Int4, SqlType::Text]),
    ]);
    let functions = sql_functions::registry();
    let environment =
        &Environment { catalog, functions, parameters: &[], arguments: None, keeps_calls: false };
    let bound = (!is_superuser).then(|| Arc::new(Roles::default().authority(CLERK)));
    let settings =
        Settings::new("clerk", &[("search_path".into(), "vault, public".into())]).unwrap();
    let role = &CurrentRole { role: CLERK, bound };
    let resolver =
        Resolver { environment, role, roles: None, settings: settings.present(), database: "shop" };
    match resolver.routine_named(drop.kind, &drop.names[0]) {
        Ok((_, oid)) => oid.to_string(),
        Err(error) => format!("{} {}", error.state.as_str(), error.message),
    }
}

#[test]
fn a_name_skips_the_schemas_that_the_role_may_not_use() {
    assert_eq!(dropped("function f(int)", true), "20001");
    assert_eq!(dropped("function f(int)", false), "30001");
    assert_eq!(dropped("function vault.f(int)", false), "42501 permission denied for schema vault");
    assert_eq!(
        dropped("function nowhere.f(int)", false),
        "42883 function nowhere.f(integer) does not exist"
    );
}

#[test]
fn a_routine_needs_its_kind_and_an_unambiguous_signature() {
    assert_eq!(dropped("function f(text)", true), "30002");
    assert_eq!(dropped("function f", true), "20001");
    assert_eq!(dropped("function f", false), "42725 function name \"f\" is not unique");
    assert_eq!(dropped("procedure f(text)", true), "42809 f(text) is not a procedure");
}
