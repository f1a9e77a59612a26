//! System tables for types, functions, operators, casts, roles, databases and settings.

mod publications;

use std::cell::LazyCell;
use std::sync::{Arc, LazyLock};

use sql_catalog::descriptor::database::Database;
use sql_catalog::descriptor::locality::REGIONS_LABEL;
use sql_catalog::descriptor::method::IndexMethod;
use sql_catalog::descriptor::roles::DATABASE_OWNER;
use sql_catalog::descriptor::{Descriptor, ObjectKind, TableDescriptor, TableId};
use sql_catalog::function::{Body, CastMethod, EvalContext, Function};
use sql_catalog::system::{ZONE_LABEL, is_view};
use sql_catalog_store::comments::PG_DATABASE;
use sql_functions::{io, registry};
use sql_settings::operator_classes::class_of;
use sql_settings::settings::fixed;
use sql_values::error::SqlResult;
use sql_values::types::datetime::{SECOND, abbreviations};
use sql_values::types::{
    CollationDef, DEFAULT_COLLATION, Datum, Form, Interval, SqlType, UserType, Zone,
};

use super::extensions::{Namespaces, extensions};
use super::routines::{self, volatility};
use super::{
    Builder, SystemTables, all_tables, all_types, letter, oids, operator_classes, relations,
    session_objects, text,
};

fn time_zones(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for name in Zone::names() {
        ctx.interrupt.spend(1)?;
        let Some(zone) = Zone::of_setting(&name) else { continue };
        let now = ctx.transaction_time;
        let offset = i64::from(zone.offset_at(now)) * SECOND;
        rows.add(&[
            ("name", text(name.as_str())),
            ("abbrev", text(zone.abbreviation_at(now).as_str())),
            ("utc_offset", Interval::of_micros(offset).into()),
            ("is_dst", Datum::Bool(zone.is_summer_at(now))),
        ]);
    }
    Ok(())
}

/// Adds built-in, user-defined and table row types.
fn every_type(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    static BUILT_IN: LazyLock<Vec<(u32, SqlType)>> =
        LazyLock::new(|| SqlType::all().map(|ty| (ty.oid(), ty)).collect());
    let wanted = rows.wanted_oid("oid");
    let built_in = BUILT_IN.iter().filter(|it| wanted.is_none_or(|oid| it.0 == oid)).map(|it| it.1);
    let mut namespaces = Namespaces::default();
    for ty in built_in {
        let mut equalities = rows.wanted.equal.iter();
        if !equalities.any(|(column, value)| {
            column == "typname" && matches!(value, Datum::Text(name) if **name != ty.typname())
        }) && let Some(schema) = namespaces.of(ctx, ty.oid())?
        {
            types(rows, ctx, [ty].into_iter(), schema, oids::OWNER);
        }
    }
    let tables = super::lookup::descriptors(rows, ctx)?;
    for made in tables.iter().filter_map(|table| table.user_type()) {
        let schema = rows.schemas.get(&made.schema()).copied().unwrap_or_default();
        let table = ctx.catalog.descriptor_by_id(TableId(made.oid()))?;
        let owner = table.map_or(oids::OWNER, |table| table.rights.own.owner);
        let ty = made.ty();
        types(rows, ctx, [ty].into_iter().chain(ty.array()), schema, owner);
    }
    for table in tables.iter().filter_map(Descriptor::relation).filter(|it| it.sequence().is_none())
    {
        relations::row_types(rows, table);
    }
    Ok(())
}

impl SystemTables<'_> {
    /// Fills a system table, unless it is always empty.
    pub(super) fn objects(&self, rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
        match rows.table.name.as_str() {
            "pg_namespace" => namespaces(rows),
            "pg_init_privs" => initial_privileges(rows),
            "pg_type" => every_type(rows, ctx)?,
            "pg_enum" => labels(rows, ctx)?,
            "pg_timezone_names" => time_zones(rows, ctx)?,
            "pg_timezone_abbrevs" => {
                for (name, offset, summer) in abbreviations() {
                    rows.add(&[
                        ("abbrev", text(name)),
                        ("utc_offset", Interval::of_micros(offset).into()),
                        ("is_dst", Datum::Bool(summer)),
                    ]);
                }
            }
            "pg_extension" | "pg_available_extensions" | "pg_available_extension_versions" => {
                extensions(rows, ctx)?
            }
            name if name.starts_with("pg_ts_") => super::text_search::rows(rows, ctx)?,
            name if name.starts_with("pg_publication") => publications::rows(rows, ctx)?,
            "pg_prepared_statements" => {
                self.session.iter().for_each(|session| session_objects::statements(session, rows));
            }
            "pg_cursors" => {
                self.session.iter().for_each(|session| session_objects::cursors(session, rows))
            }
            "pg_am" => {
                let methods = IndexMethod::ALL.map(|method| (method.oid(), method.name(), 'i'));
                for (oid, name, kind) in [(oids::HEAP, "heap", 't')].into_iter().chain(methods) {
                    rows.add(&[
                        ("oid", Datum::Oid(oid)),
                        ("amname", text(name)),
                        ("amtype", letter(kind)),
                    ]);
                }
            }
            "pg_proc" => {
                built_in_functions(rows, ctx)?;
                routines::each(ctx, |group, own| routines::written(rows, group, own))?;
            }
            "pg_aggregate" => {
                for function in registry().all_functions() {
                    let kind = match function.body {
                        Body::Aggregate(_) => 'n',
                        Body::OrderedSet(_) => 'o',
                        _ => continue,
                    };
                    if Namespaces::default().of(ctx, function.oid)?.is_some() {
                        rows.add(&[
                            ("aggfnoid", Datum::Oid(function.oid)),
                            ("aggkind", letter(kind)),
                        ]);
                    }
                }
                routines::each(ctx, |_, own| routines::aggregate(rows, own))?;
            }
            "pg_range" => {
                let made = all_types(ctx)?.into_iter().map(UserType::ty);
                for ty in SqlType::all().chain(made).filter(|ty| ty.form() == Form::Range) {
                    let (Some(of), Some(multirange)) = (ty.subtype(), ty.as_multirange()) else {
                        continue;
                    };
                    if of != SqlType::Unknown {
                        rows.add(&[
                            ("rngtypid", Datum::Oid(ty.oid())),
                            ("rngsubtype", Datum::Oid(of.oid())),
                            ("rngmultitypid", Datum::Oid(multirange.oid())),
                            ("rngcollation", Datum::Oid(of.collation_oid())),
                            ("rngsubopc", Datum::Oid(class_of(IndexMethod::Btree, None, of))),
                        ]);
                    }
                }
            }
            "pg_description" => descriptions(rows, ctx, false),
            "pg_shdescription" => descriptions(rows, ctx, true),
            "pg_seclabel" | "pg_seclabels" | "pg_shseclabel" => {
                // A table must be shared before it accepts a zone configuration.
                super::distribution_labels::rows(rows, ctx, self.may_see(DATABASE_OWNER))?;
                zone_labels(rows, ctx)?;
            }
            "pg_operator" => {
                self.operators(rows, ctx)?;
                super::user_operators::rows(rows, ctx)?;
            }
            "pg_event_trigger" => super::event_triggers::rows(rows, ctx)?,
            "pg_opclass" => operator_classes::classes(rows),
            "pg_opfamily" => operator_classes::families(rows),
            "pg_cast" => {
                self.casts(rows, ctx)?;
                super::user_casts::rows(rows, ctx)?;
            }
            "pg_database" => ctx.catalog.databases().iter().for_each(|one| database(rows, one)),
            "pg_settings" => {
                let mut all = self.settings.described();
                all.retain(|it| fixed::check_readable(it.name, self.bound.as_deref()).is_ok());
                for setting in all {
                    let bound = |bound: Option<i64>| {
                        bound.map_or(Datum::Null, |bound| text(bound.to_string().as_str()))
                    };
                    let values = setting.values.iter().map(|value| text(*value));
                    rows.add(&[
                        ("name", text(setting.name)),
                        ("setting", text(setting.setting.as_str())),
                        ("unit", setting.unit.map_or(Datum::Null, text)),
                        // Monitoring tools reject NULL.
                        ("short_desc", text(setting.description)),
                        ("context", text(setting.context)),
                        ("vartype", text(setting.vartype)),
                        ("source", text(setting.source)),
                        ("min_val", bound(setting.range.map(|range| range.0))),
                        ("max_val", bound(setting.range.map(|range| range.1))),
                        (
                            "enumvals",
                            match setting.values.is_empty() {
                                true => Datum::Null,
                                false => Datum::Array(values.collect()),
                            },
                        ),
                        ("boot_val", text(setting.boot.as_str())),
                        ("reset_val", text(setting.reset.as_str())),
                        ("pending_restart", Datum::Bool(false)),
                    ]);
                }
            }
            "pg_collation" => {
                super::lookup::collations(rows, ctx)?.iter().for_each(|one| collation(rows, one))
            }
            "pg_language" => {
                for (oid, name, is_trusted) in [
                    (oids::INTERNAL, "internal", false),
                    (oids::SQL, "sql", true),
                    (oids::PROCEDURAL, "plpgsql", true),
                ] {
                    rows.add(&[
                        ("oid", Datum::Oid(oid)),
                        ("lanname", text(name)),
                        ("lanowner", Datum::Oid(oids::OWNER)),
                        ("lanispl", Datum::Bool(oid == oids::PROCEDURAL)),
                        ("lanpltrusted", Datum::Bool(is_trusted)),
                        ("lanacl", rows.known.language(name)),
                    ]);
                }
            }
            "pg_tablespace" => {
                for (oid, name) in (oids::TABLESPACE..).zip(["pg_default", "pg_global"]) {
                    rows.add(&[
                        ("oid", Datum::Oid(oid)),
                        ("spcname", text(name)),
                        ("spcowner", Datum::Oid(oids::OWNER)),
                    ]);
                }
            }
            "pg_views" => {
                for table in all_tables(ctx)?.iter().filter(|table| is_view(table)) {
                    add_row!(
                        rows,
                        [
                            ("schemaname", text(table.schema.as_str())),
                            ("viewname", text(table.name.as_str())),
                            ("viewowner", rows.known.owner(&table.rights.own)),
                            ("definition", relations::query_of(table, ctx)?),
                        ]
                    );
                }
            }
            "pg_matviews" => {
                let is_one = |table: &&Arc<TableDescriptor>| {
                    table.object_kind() == ObjectKind::MaterializedView
                };
                for table in all_tables(ctx)?.iter().filter(is_one) {
                    rows.add(&[
                        ("schemaname", text(table.schema.as_str())),
                        ("matviewname", text(table.name.as_str())),
                        ("matviewowner", rows.known.owner(&table.rights.own)),
                        ("hasindexes", Datum::Bool(table.indexes.len() > 1)),
                        (
                            "ispopulated",
                            Datum::Bool(table.view().is_some_and(|view| view.populated)),
                        ),
                        ("definition", relations::query_of(table, ctx)?),
                    ]);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn operators(&self, rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
        let mut namespaces = Namespaces::default();
        for operator in registry().all_operators() {
            let Some(schema) = namespaces.of(ctx, operator.oid)? else { continue };
            add_row!(
                rows,
                [
                    ("oid", Datum::Oid(operator.oid)),
                    ("oprname", text(operator.name)),
                    ("oprnamespace", Datum::Oid(schema)),
                    ("oprowner", Datum::Oid(oids::OWNER)),
                    ("oprkind", letter(if operator.left.is_some() { 'b' } else { 'l' })),
                    ("oprleft", Datum::Oid(operator.left.map_or(0, |ty| ty.oid()))),
                    ("oprright", Datum::Oid(operator.right.oid())),
                    ("oprresult", Datum::Oid(operator.result.oid())),
                    ("oprcom", Datum::Oid(operator.commutator)),
                    ("oprnegate", Datum::Oid(operator.negator)),
                    ("oprcode", Datum::Oid(operator.function)),
                ]
            );
        }
        Ok(())
    }

    fn casts(&self, rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
        let mut namespaces = Namespaces::default();
        // Casts have no stored OIDs, so number them from PostgreSQL's first one.
        for (cast, oid) in registry().all_casts().into_iter().zip(10_000..) {
            let from = cast.from.oid();
            let to = cast.to.oid();
            if namespaces.of(ctx, from)?.and(namespaces.of(ctx, to)?).is_none() {
                continue;
            }
            let conversion = match cast.method {
                CastMethod::Function(oid) => (oid, 'f'),
                CastMethod::Binary => (0, 'b'),
                CastMethod::InOut => (0, 'i'),
            };
            super::user_casts::add(rows, oid, [from, to], conversion, cast.context);
        }
        Ok(())
    }
}

/// Adds the labels of all enums.
fn labels(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for table in super::lookup::descriptors(rows, ctx)? {
        let Some(UserType::Enum(ty)) = table.user_type() else { continue };
        for (label, number) in ty.get().labels.iter().zip(1u16..) {
            rows.add(&[
                ("oid", Datum::Oid(label.oid)),
                ("enumtypid", Datum::Oid(ty.oid())),
                ("enumsortorder", Datum::Float4(number.into())),
                ("enumlabel", text(&*label.text)),
            ]);
        }
    }
    Ok(())
}

/// Lists the privileges of the system schemas as initial ones, which `pg_dump` omits.
fn initial_privileges(rows: &mut Builder<'_>) {
    for (name, oid) in rows.schemas.clone() {
        let grants = rows.known.grants(&rows.known.schema(&name));
        if sql_catalog::system::is_virtual_schema(&name) && !matches!(grants, Datum::Null) {
            rows.add(&[
                ("objoid", Datum::Oid(oid)),
                ("classoid", Datum::Oid(oids::PG_NAMESPACE)),
                ("objsubid", Datum::Int4(0)),
                ("privtype", letter('i')),
                ("initprivs", grants),
            ]);
        }
    }
}

fn namespaces(rows: &mut Builder<'_>) {
    for (name, oid) in rows.schemas.clone() {
        let rights = rows.known.schema(&name);
        rows.add(&[
            ("oid", Datum::Oid(oid)),
            ("nspname", text(name)),
            ("nspowner", Datum::Oid(rights.owner)),
            ("nspacl", rows.known.grants(&rights)),
        ]);
    }
}

fn collation(rows: &mut Builder<'_>, (def, owner): &(CollationDef, u32)) {
    let provider = match def.is_icu {
        true => 'i',
        false if def.oid == DEFAULT_COLLATION => 'd',
        false => 'c',
    };
    let locale = |of: char| if provider == of { text(def.locale.as_str()) } else { Datum::Null };
    let schema = rows.schemas.get(&def.schema).copied().unwrap_or_default();
    add_row!(
        rows,
        [
            ("oid", Datum::Oid(def.oid)),
            ("collname", text(def.name.as_str())),
            ("collnamespace", Datum::Oid(schema)),
            ("collowner", Datum::Oid(*owner)),
            ("collprovider", letter(provider)),
            ("collisdeterministic", Datum::Bool(def.is_deterministic)),
            ("collencoding", Datum::Int4(-1)),
            ("collcollate", locale('c')),
            ("collctype", locale('c')),
            ("colliculocale", locale('i')),
            ("colllocale", locale('i')),
        ]
    );
}

fn types(
    rows: &mut Builder<'_>,
    ctx: &EvalContext<'_>,
    types: impl Iterator<Item = SqlType>,
    schema: u32,
    owner: u32,
) {
    for ty in types {
        let kind = match UserType::of(ty) {
            // `anyenum` is a pseudo-type.
            Some(UserType::Enum(_)) if ty.oid() == ty.def().oid => 'p',
            Some(UserType::Enum(_)) => 'e',
            Some(UserType::Composite(_)) => 'c',
            Some(UserType::Domain(_)) => 'd',
            Some(UserType::Range(_) | UserType::Multirange(_)) if ty.oid() == ty.def().oid => 'p',
            None if ty.def().pseudo => 'p',
            _ if ty.form() == Form::Range => 'r',
            _ if ty.form() == Form::Multirange => 'm',
            Some(_) => 'b',
            None => 'b',
        };
        let domain = match ty {
            SqlType::Domain(domain) => Some(domain.get()),
            _ => None,
        };
        let domain = domain.as_deref();
        let default =
            domain.and_then(|domain| domain.default.as_deref()).filter(|text| *text != "NULL");
        let shown = default.and_then(|default| ctx.catalog.shown_expression(default).ok());
        let element = ty.element().map_or(0, SqlType::oid);
        let array = ty.array_oid();
        let functions = LazyCell::new(|| io::of_type(ty));
        let def = ty.def();
        let collation = ty.collation_oid();
        let made =
            UserType::of(ty).and_then(|ty| ctx.catalog.descriptor_by_id(TableId(ty.oid())).ok()?);
        let acl = made.map_or(Datum::Null, |made| rows.known.grants(&made.rights.own));
        add_row!(
            rows,
            [
                ("typacl", acl),
                ("oid", Datum::Oid(ty.oid())),
                ("typname", text(ty.typname())),
                ("typnamespace", Datum::Oid(schema)),
                ("typowner", Datum::Oid(owner)),
                ("typlen", Datum::Int2(ty.typlen())),
                ("typbyval", Datum::Bool(ty.is_by_value())),
                ("typtype", letter(kind)),
                ("typrelid", Datum::Oid(if kind == 'c' { ty.oid() } else { 0 })),
                ("typnotnull", Datum::Bool(domain.is_some_and(|domain| domain.not_null))),
                ("typbasetype", Datum::Oid(domain.map_or(0, |domain| domain.over.oid()))),
                ("typdefaultbin", default.map_or(Datum::Null, text)),
                ("typdefault", shown.map_or(Datum::Null, text)),
                // A pseudo-type such as `anyenum` has the category of its values only in the planner.
                (
                    "typcategory",
                    letter(if kind == 'p' && ty != SqlType::Unknown { 'P' } else { ty.category() }),
                ),
                ("typispreferred", Datum::Bool(ty.preferred())),
                ("typisdefined", Datum::Bool(true)),
                ("typdelim", letter(ty.element().unwrap_or(ty).delimiter())),
                ("typelem", Datum::Oid(element)),
                ("typarray", Datum::Oid(array)),
                ("typsubscript", Datum::Oid(functions.subscript)),
                ("typinput", Datum::Oid(functions.input)),
                ("typoutput", Datum::Oid(functions.output)),
                ("typreceive", Datum::Oid(functions.receive)),
                ("typsend", Datum::Oid(functions.send)),
                ("typmodin", Datum::Oid(functions.modifier_in)),
                ("typmodout", Datum::Oid(functions.modifier_out)),
                ("typanalyze", Datum::Oid(functions.analyze)),
                ("typalign", letter(def.align)),
                ("typstorage", letter(relations::storage(ty))),
                ("typtypmod", Datum::Int4(domain.map_or(-1, |domain| domain.over.typmod()))),
                ("typcollation", Datum::Oid(collation)),
            ]
        );
    }
}

pub(super) fn schema_of_built_in(function: &Function) -> &'static str {
    // Only `information_schema` helpers have this prefix.
    if function.name.starts_with("_pg_") { "information_schema" } else { "pg_catalog" }
}

fn built_in_functions(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    let mut namespaces = Namespaces::default();
    for own in registry().all_functions() {
        if !routines::is_wanted(rows, own.oid, &own.name) {
            continue;
        }
        let schema = match namespaces.of(ctx, own.oid)? {
            Some(oids::PG_CATALOG) => sql_catalog::system::schema_oid(schema_of_built_in(own)),
            other => other,
        };
        schema.into_iter().for_each(|schema| function(rows, own, schema));
    }
    for own in io::functions() {
        if routines::is_wanted(rows, own.oid, own.name)
            && let Some(schema) = namespaces.of(ctx, own.oid)?
        {
            type_function(rows, own, schema);
        }
    }
    Ok(())
}

fn function(rows: &mut Builder<'_>, function: &Function, schema: u32) {
    let kind = match function.body {
        Body::Aggregate(_) | Body::UserAggregate(_) | Body::OrderedSet(_) => 'a',
        Body::Window(_) => 'w',
        Body::Scalar(_) | Body::Set(..) | Body::Request(_) | Body::UserFunction(_) => 'f',
    };
    let variadic = function.args.last().filter(|_| function.variadic);
    let name: &str = &function.name;
    let args = function.args.iter();
    add_row!(
        rows,
        [
            ("oid", Datum::Oid(function.oid)),
            ("proname", text(name)),
            ("pronamespace", Datum::Oid(schema)),
            ("proowner", Datum::Oid(oids::OWNER)),
            ("prolang", Datum::Oid(oids::INTERNAL)),
            ("procost", Datum::Float4(1.0)),
            ("proparallel", letter('s')),
            ("pronargs", Datum::Int2(function.args.len() as i16)),
            ("proargtypes", Datum::Array(args.map(|ty| Datum::Oid(ty.oid())).collect())),
            ("prosrc", text(name)),
            ("provariadic", Datum::Oid(variadic.map_or(0, |ty| ty.oid()))),
            ("prokind", letter(kind)),
            ("proisstrict", Datum::Bool(function.strict)),
            ("proretset", Datum::Bool(matches!(function.body, Body::Set(..)))),
            ("provolatile", letter(volatility(function.volatility))),
            ("prorettype", Datum::Oid(function.result.oid())),
        ]
    );
}

/// Adds a type's I/O function, which exists only by name.
fn type_function(rows: &mut Builder<'_>, function: &io::NamedFunction, schema: u32) {
    add_row!(
        rows,
        [
            ("oid", Datum::Oid(function.oid)),
            ("proname", text(function.name)),
            ("pronamespace", Datum::Oid(schema)),
            ("proowner", Datum::Oid(oids::OWNER)),
            ("prolang", Datum::Oid(oids::INTERNAL)),
            ("procost", Datum::Float4(1.0)),
            ("proparallel", letter('s')),
            ("pronargs", Datum::Int2(function.args.len() as i16)),
            ("proargtypes", Datum::Array(function.args.iter().map(|ty| Datum::Oid(*ty)).collect())),
            ("prosrc", text(function.name)),
            ("prokind", letter('f')),
            ("proisstrict", Datum::Bool(true)),
            ("provolatile", letter('i')),
            ("prorettype", Datum::Oid(function.result)),
        ]
    );
}

/// Comments: those on databases, which are `shared`, or all others.
fn descriptions(rows: &mut Builder<'_>, ctx: &EvalContext<'_>, shared: bool) {
    const PUBLIC_OID: u32 = 2_200;
    let mut comments = ctx.catalog.comments(rows.wanted_oid("objoid"));
    if rows.may_have("objoid", PUBLIC_OID)
        && rows.schemas.iter().any(|(_, oid)| *oid == PUBLIC_OID)
        && ctx.catalog.comment(PUBLIC_OID, 0).is_none()
    {
        comments.push((oids::PG_NAMESPACE, PUBLIC_OID, 0, "standard public schema".to_owned()));
    }
    for (class, object, column, comment) in comments {
        // Earlier releases left the comments of dropped columns behind.
        let has_column = || {
            let table = ctx.catalog.table_by_id(TableId(object)).ok().flatten();
            table.is_some_and(|table| table.columns.iter().any(|own| own.id.0 == column))
        };
        if (class == PG_DATABASE) == shared
            && rows.may_have("classoid", class)
            && (column == 0 || has_column())
        {
            add_row!(
                rows,
                [
                    ("objoid", Datum::Oid(object)),
                    ("classoid", Datum::Oid(class)),
                    ("objsubid", Datum::Int4(column.into())),
                    ("description", text(comment)),
                ]
            );
        }
    }
}

/// Shows zone configurations and the regions of databases as security labels, which `pg_dump` saves.
fn zone_labels(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for (class, object, column, label) in ctx.catalog.comments(None) {
        let provider = match column {
            ZONE_LABEL => sql_parse::ZONE_PROVIDER,
            REGIONS_LABEL => sql_parse::REGIONS_PROVIDER,
            _ => continue,
        };
        let mut values = vec![
            ("objoid", Datum::Oid(object)),
            ("classoid", Datum::Oid(class)),
            ("objsubid", Datum::Int4(0)),
            ("provider", text(provider)),
            ("label", text(label)),
        ];
        match (class == PG_DATABASE, rows.table.name.as_str()) {
            (true, "pg_seclabel") | (false, "pg_shseclabel") => continue,
            (true, _) => values.push(("objtype", text("database"))),
            (false, _) => {
                // An index shows its configuration as a storage parameter.
                let Some(table) = ctx.catalog.table_by_id(TableId(object))? else { continue };
                values.extend([
                    ("objtype", text("table")),
                    ("objnamespace", rows.schema_of(&table)),
                    ("objname", text(table.name.as_str())),
                ]);
            }
        }
        rows.add(&values);
    }
    Ok(())
}

fn database(rows: &mut Builder<'_>, database: &Database) {
    let rights = rows.known.database(database);
    let icu = database.locale.icu().map_or(Datum::Null, Datum::text);
    let limit = rows.known.roles.logins.database_limits.get(&database.id).copied();
    rows.add(&[
        ("oid", Datum::Oid(database.id.0)),
        ("datname", text(database.name.as_str())),
        ("datdba", Datum::Oid(rights.owner)),
        ("datacl", rows.known.grants(&rights)),
        ("encoding", Datum::Int4(6)),
        ("datlocprovider", letter(if icu.is_null() { 'c' } else { 'i' })),
        ("datistemplate", Datum::Bool(database.is_template)),
        ("datallowconn", Datum::Bool(database.allows_connections)),
        ("datconnlimit", Datum::Int4(limit.map_or(-1, u32::cast_signed))),
        ("dattablespace", Datum::Oid(oids::TABLESPACE)),
        ("datcollate", text(database.locale.collate())),
        ("datctype", text(database.locale.ctype())),
        ("daticulocale", icu.clone()),
        ("datlocale", icu),
    ]);
}
