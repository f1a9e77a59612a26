//! The locale options of CREATE DATABASE.
//!
//! Releases up to 0.2.0 ignored them with a warning, and promised byte order. They therefore apply
//! only with the setting `database_locales`.

use sql_parse::CreateDatabase;
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::DatabaseLocale;
use txn::version::Gate;

use crate::errors::{invalid_object, invalid_value};

/// LC_COLLATE and LC_CTYPE, as a database without a locale behaves.
const DEFAULTS: [&str; 2] = ["C", "C.UTF-8"];

fn option<'c>(create: &'c CreateDatabase, name: &str) -> Option<&'c str> {
    create.options.iter().find(|option| option.name == name)?.value.as_deref()
}

/// Returns the locale that the options give. Where they are silent, it has the template's names.
fn requested(create: &CreateDatabase, template: &DatabaseLocale) -> SqlResult<DatabaseLocale> {
    let own = |name| option(create, name);
    let options =
        ["locale", "lc_collate", "lc_ctype", "locale_provider", "icu_locale", "builtin_locale"];
    if options.iter().all(|name| own(name).is_none()) {
        return Ok(template.clone());
    }
    let inherited =
        if template.is_set() { [template.collate(), template.ctype()] } else { DEFAULTS };
    let named = |name, at: usize| own(name).or(own("locale")).unwrap_or(inherited[at]);
    let mut names = vec![named("lc_collate", 0), named("lc_ctype", 1)];
    let inherited_provider = if template.icu().is_some() { "icu" } else { "libc" };
    let provider = own("locale_provider").unwrap_or(inherited_provider).to_ascii_lowercase();
    for (option, needed, shown) in
        [("icu_locale", "icu", "ICU"), ("builtin_locale", "builtin", "builtin")]
    {
        if own(option).is_some() && provider != needed {
            let text =
                format!("{shown} locale cannot be specified unless locale provider is {shown}");
            return Err(invalid_object(text));
        }
    }
    match provider.as_str() {
        "libc" => {}
        "icu" => {
            let icu = own("icu_locale").or(own("locale")).or(template.icu());
            names.push(icu.ok_or_else(|| invalid_value("ICU locale must be specified"))?);
        }
        "builtin" => match own("builtin_locale").or(own("locale")) {
            Some(name @ ("C" | "C.UTF-8" | "C.UTF8")) => names = vec!["C", name],
            Some(name) => {
                return Err(SqlError::unsupported(format!("the builtin locale \"{name}\"")));
            }
            None => return Err(invalid_value("LOCALE or BUILTIN_LOCALE must be specified")),
        },
        other => return Err(invalid_object(format!("unrecognized locale provider: {other}"))),
    }
    DatabaseLocale::new(&names.into_iter().map(str::to_owned).collect::<Vec<_>>())
}

/// Warns that a locale is ignored. Nearly all dumps name one and must still restore.
fn ignored(create: &CreateDatabase, actual: &DatabaseLocale) -> Option<SqlError> {
    let names_order =
        |name: &str| matches!(name, "locale" | "lc_collate" | "icu_locale" | "builtin_locale");
    let options = create.options.iter().filter(|option| names_order(&option.name));
    let name = options.filter_map(|option| option.value.as_deref()).rfind(|name| {
        let is_bytewise = matches!(name.split('.').next(), Some("C" | "POSIX"));
        !actual.names().iter().any(|own| own == name)
            && (!is_bytewise || actual.collation().is_some())
    })?;
    let text = format!("the database has the locale \"{actual}\", not \"{name}\"");
    let warning = SqlError::new(SqlState::WARNING, text);
    Some(match create.template() {
        Some(_) if actual.is_set() => warning.detail("A copy has the locale of its template."),
        _ => warning
            .detail("Text is ordered by its bytes unless COLLATE says otherwise.")
            .hint("To apply the locale, create the database after SET database_locales = on."),
    })
}

/// Returns the locale of a new database and any warning. `template` is that of a copied database.
pub(super) fn choose(
    cx: &CatalogEditor<'_>,
    create: &CreateDatabase,
    template: Option<&DatabaseLocale>,
) -> SqlResult<(DatabaseLocale, Vec<SqlError>)> {
    let inherited = template.cloned().unwrap_or_default();
    if cx.session.settings.get("database_locales").as_deref() != Some("on") {
        let warnings = ignored(create, &inherited).into_iter().collect();
        return Ok((inherited, warnings));
    }
    let locale = requested(create, &inherited)?;
    if template.is_none() {
        if locale.is_set() {
            cx.open.txn.version().require(Gate::Definitions4).map_err(|closed| {
                SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, closed.to_string())
            })?;
        }
        return Ok((locale, Vec::new()));
    }
    // A database without a locale reports "C", although it maps the case of all letters.
    let has_same_case = locale.case_rules() == inherited.case_rules()
        || !inherited.is_set() && locale.ctype() == inherited.ctype();
    if locale.orders_like(&inherited) && has_same_case {
        return Ok((inherited, Vec::new()));
    }
    let text = format!(
        "new locale ({locale}) is incompatible with the locale of the template database ({inherited})"
    );
    Err(invalid_value(text).hint("Use the template's locale, or use template0 as template."))
}
