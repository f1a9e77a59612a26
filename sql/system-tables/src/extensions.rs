//! System table rows for extensions and their members.

use std::collections::BTreeMap;

use sql_catalog::descriptor::Descriptor;
use sql_catalog::descriptor::extension::{descriptor_name, recorded_version};
use sql_catalog::descriptor::operator::PG_OPERATOR;
use sql_catalog::descriptor::text_search::{PG_TS_DICT, UNACCENT_TEMPLATE};
use sql_catalog::function::EvalContext;
use sql_catalog::system::PLPGSQL;
use sql_functions::{io, registry};
use sql_values::error::SqlResult;
use sql_values::extension::Extension;
use sql_values::types::{Datum, SqlType, regconfig};

use super::{Builder, oids, text};

pub(super) const PG_EXTENSION: u32 = 3_079;
/// The OID of `plpgsql`.
const PLPGSQL_OID: u32 = 13_537;
/// The OID of the first extension that is always installed. `pg_dump` skips such low OIDs.
const FIRST_BUILT_IN: u32 = 15_497;
/// Makes `pg_dump` include an extension that has an implied home, and no descriptor to give it an OID.
const IMPLIED: u32 = 1 << 30;
const PG_TS_TEMPLATE: u32 = 3_764;

/// Finds an extension's descriptor without loading the whole catalog.
fn installation(ctx: &EvalContext<'_>, extension: Extension) -> SqlResult<Option<Descriptor>> {
    let name = descriptor_name(extension);
    let mut schemas = ctx.catalog.schemas().into_iter();
    schemas
        .find_map(|(schema, _)| ctx.catalog.owner_of_name(&schema, &name).transpose())
        .transpose()
}

/// Finds the schemas of built-in objects.
#[derive(Default)]
pub(super) struct Namespaces(BTreeMap<Extension, Option<u32>>);

impl Namespaces {
    /// Returns the OID of an object's schema, or `None` if its extension is not installed.
    pub(super) fn of(&mut self, ctx: &EvalContext<'_>, oid: u32) -> SqlResult<Option<u32>> {
        let Some(extension) = Extension::of_oid(oid) else { return Ok(Some(oids::PG_CATALOG)) };
        if let Some(known) = self.0.get(&extension) {
            return Ok(*known);
        }
        let schema = installation(ctx, extension)?.and_then(|found| {
            ctx.catalog.schemas().into_iter().find(|(name, _)| *name == found.schema)
        });
        Ok(*self.0.entry(extension).or_insert(schema.map(|(_, oid)| oid)))
    }
}

/// Returns the catalog and OID of each member of an extension. `pg_dump` omits these objects.
pub(super) fn members(extension: Extension) -> Vec<(u32, u32)> {
    let mut all: Vec<_> = SqlType::all().map(|ty| (oids::PG_TYPE, ty.oid())).collect();
    all.extend(registry().all_functions().iter().map(|function| (oids::PG_PROC, function.oid)));
    all.extend(io::functions().iter().map(|function| (oids::PG_PROC, function.oid)));
    all.extend(registry().all_operators().iter().map(|operator| (PG_OPERATOR, operator.oid)));
    all.push((PG_TS_DICT, regconfig::UNACCENT_DICTIONARY));
    all.push((PG_TS_TEMPLATE, UNACCENT_TEMPLATE));
    all.retain(|(_, oid)| Extension::of_oid(*oid) == Some(extension));
    all
}

/// Fills `pg_extension` and the views of available extensions.
pub(super) fn extensions(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    let common = |name: &str, version: &str, is_relocatable: bool, is_installed: bool| {
        vec![
            ("extname", text(name)),
            ("name", text(name)),
            ("extversion", text(version)),
            ("version", text(version)),
            ("default_version", text(version)),
            ("installed_version", if is_installed { text(version) } else { Datum::Null }),
            ("installed", Datum::Bool(is_installed)),
            ("superuser", Datum::Bool(false)),
            ("trusted", Datum::Bool(true)),
            ("extrelocatable", Datum::Bool(is_relocatable)),
            ("relocatable", Datum::Bool(is_relocatable)),
        ]
    };
    let schemas = ctx.catalog.schemas();
    let mut built_in = vec![(PLPGSQL_OID, PLPGSQL, "1.0", None)];
    for (oid, extension) in (FIRST_BUILT_IN..).zip(Extension::ALWAYS_INSTALLED) {
        let home = ctx.catalog.home(extension);
        let home = schemas.iter().find(|(name, _)| Some(name) == home.as_ref());
        let oid = match ctx.catalog.home_record(extension) {
            Some(found) => found.id.0,
            None if home.is_some() => IMPLIED | oid,
            None => oid,
        };
        built_in.push((oid, extension.name(), extension.version(), home));
    }
    for (oid, name, version, home) in built_in {
        let mut values = common(name, version, false, true);
        values.extend([
            ("oid", Datum::Oid(oid)),
            ("extowner", Datum::Oid(oids::OWNER)),
            ("extnamespace", Datum::Oid(home.map_or(oids::PG_CATALOG, |home| home.1))),
            ("schema", text("pg_catalog")),
        ]);
        rows.add(&values);
    }
    for extension in Extension::ALL {
        let found = installation(ctx, extension)?;
        let mut values = common(extension.name(), extension.version(), true, found.is_some());
        values.push(("comment", text(extension.comment())));
        if let Some(version) = found.as_ref().and_then(recorded_version) {
            let is_installed_version =
                |name: &str| matches!(name, "extversion" | "installed_version");
            for (_, value) in values.iter_mut().filter(|(name, _)| is_installed_version(name)) {
                *value = text(version);
            }
        }
        match found {
            Some(found) => values.extend([
                ("oid", Datum::Oid(found.id.0)),
                ("extowner", Datum::Oid(found.rights.own.owner)),
                ("extnamespace", rows.schema_of(&found)),
            ]),
            None if rows.table.id.0 == PG_EXTENSION => continue,
            None => {}
        }
        rows.add(&values);
    }
    Ok(())
}
