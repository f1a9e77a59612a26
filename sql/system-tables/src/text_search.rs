//! The system tables of text search.

use sql_catalog::descriptor::text_search::{SearchDictionary, SearchObject, TEMPLATES};
use sql_catalog::function::EvalContext;
use sql_functions::{built_in_dictionary, search_mappings};
use sql_values::error::SqlResult;
use sql_values::types::regconfig::{self, DEFAULT_PARSER};
use sql_values::types::{Datum, SqlType};

use super::extensions::Namespaces;
use super::{Builder, oids, text, user_objects};

/// An object's OID, name, schema and owner.
type Identity<'n> = (u32, &'n str, Datum, u32);

fn shown_options(dictionary: &SearchDictionary) -> Datum {
    let shown =
        |(name, value): &(String, String)| format!("{name} = '{}'", value.replace('\'', "''"));
    let all: Vec<String> = dictionary.options.iter().map(shown).collect();
    if all.is_empty() { Datum::Null } else { text(all.join(", ")) }
}

fn add(
    rows: &mut Builder<'_>,
    ctx: &EvalContext<'_>,
    (oid, name, schema, owner): Identity<'_>,
    dictionary: &SearchDictionary,
) -> SqlResult<()> {
    if rows.table.name == "pg_ts_config_map" {
        for (number, dictionaries) in search_mappings(ctx.catalog, oid)? {
            for (dictionary, place) in dictionaries.into_iter().zip(1..) {
                rows.add(&[
                    ("mapcfg", Datum::Oid(oid)),
                    ("maptokentype", Datum::Int4(number as i32)),
                    ("mapseqno", Datum::Int4(place)),
                    ("mapdict", Datum::Oid(dictionary)),
                ]);
            }
        }
        return Ok(());
    }
    let mut values = vec![
        ("oid", Datum::Oid(oid)),
        ("cfgparser", Datum::Oid(DEFAULT_PARSER)),
        ("dicttemplate", Datum::Oid(dictionary.template)),
        ("dictinitoption", shown_options(dictionary)),
    ];
    values
        .extend(["cfgname", "dictname", "prsname", "tmplname"].map(|column| (column, text(name))));
    let schemas = ["cfgnamespace", "dictnamespace", "prsnamespace", "tmplnamespace"];
    values.extend(schemas.map(|column| (column, schema.clone())));
    values.extend(["cfgowner", "dictowner"].map(|column| (column, Datum::Oid(owner))));
    rows.add(&values);
    Ok(())
}

/// Fills one of the tables whose names begin with `pg_ts_`.
pub(super) fn rows(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    let (built_in, kind): (Vec<_>, _) = match rows.table.name.as_str() {
        "pg_ts_parser" => (vec![(DEFAULT_PARSER, "default")], None),
        "pg_ts_template" => (TEMPLATES.into(), None),
        "pg_ts_dict" => (regconfig::dictionaries().collect(), Some(SqlType::RegDictionary)),
        _ => (regconfig::configurations().collect(), Some(SqlType::RegConfig)),
    };
    for (oid, name) in built_in {
        let Some(schema) = Namespaces::default().of(ctx, oid)? else { continue };
        add(rows, ctx, (oid, name, Datum::Oid(schema), oids::OWNER), &built_in_dictionary(oid))?;
    }
    let none = SearchDictionary { template: 0, options: Vec::new() };
    for table in user_objects(ctx)? {
        let found = table.search_object().filter(|(_, it)| Some(it.reference_type()) == kind);
        let Some((name, object)) = found else { continue };
        let dictionary = if let SearchObject::Dictionary(own) = object { own } else { &none };
        let identity = (table.id.0, name, rows.schema_of(&table), table.rights.own.owner);
        add(rows, ctx, identity, dictionary)?;
    }
    Ok(())
}
