//! CREATE, DROP and ALTER COLLATION, and COLLATE in definitions.
//!
//! Like a type, a collation has a descriptor, a name and leases. Columns hold a copy of its
//! immutable definition.

use std::collections::BTreeMap;

use sql_catalog::descriptor::{Descriptor, ObjectDefinition, TableId, collation_name};
use sql_parse::{AlterCollation, CreateCollation, DropCollation, no_collation};
use sql_statement::context::editor::{CatalogEditor, DataEditor, WithRows};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{CollationDef, DEFAULT_COLLATION, Datum, SqlType, TextFormat};

use crate::access::owner;
use crate::catalog::Catalog;
use crate::change::{Done, Run};
use crate::errors::{duplicate_object, invalid_object, not_supported, notice, syntax_error};
use crate::object_address::ObjectAddress;
use crate::recursion::Cascade;
use crate::{lookup, names};

/// Parses CREATE COLLATION options into `(locale, is_icu, is_deterministic)`.
fn parse_options(options: &[(String, String)]) -> SqlResult<(String, bool, bool)> {
    let mut known = BTreeMap::new();
    for (name, value) in options {
        let names = ["locale", "lc_collate", "lc_ctype", "provider", "deterministic", "version"];
        if !names.contains(&name.as_str()) {
            return Err(syntax_error(format!("collation attribute \"{name}\" not recognized")));
        }
        if known.insert(name.as_str(), value.as_str()).is_some() {
            return Err(syntax_error("conflicting or redundant options"));
        }
    }
    let is_icu = match known.get("provider").map(|name| name.to_ascii_lowercase()).as_deref() {
        None | Some("libc") => false,
        Some("icu") => true,
        Some(_) => {
            return Err(invalid_object(format!(
                "unrecognized collation provider: {}",
                known["provider"]
            )));
        }
    };
    let truth = Datum::parse_text(
        SqlType::Bool,
        known.get("deterministic").unwrap_or(&"true"),
        &TextFormat::UTC,
    );
    let truth = truth.map_err(|_| syntax_error("deterministic requires a Boolean value"))?;
    let is_deterministic = truth == Datum::Bool(true);
    let locale = known.get("locale").or(known.get("lc_collate").filter(|_| !is_icu));
    let wanted = if is_icu { "locale" } else { "lc_collate" };
    let locale = locale
        .ok_or_else(|| invalid_object(format!("parameter \"{wanted}\" must be specified")))?;
    if !is_icu && !is_deterministic {
        return Err(not_supported("nondeterministic collations not supported with this provider"));
    }
    if !is_icu && !matches!(locale.split('.').next(), Some("C" | "POSIX")) {
        let error =
            SqlError::unsupported(format!("the locale \"{locale}\" of the operating system"));
        return Err(error.hint("Use provider = icu: its orders are the same on every node."));
    }
    Ok(((*locale).to_owned(), is_icu, is_deterministic))
}

impl Run for CreateCollation {
    const NAME: &str = "CREATE COLLATION";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let schema = names::target_schema(cx, &self.name).await?;
        let (locale, is_icu, is_deterministic) = match &self.from {
            None => parse_options(&self.options)?,
            Some(from) => match &lookup::resolve(cx, |it| it.collation_named(from)).await?.0.def {
                def if def.oid == DEFAULT_COLLATION => {
                    return Err(invalid_object("collation \"default\" cannot be copied"));
                }
                def => (def.locale.clone(), def.is_icu, def.is_deterministic),
            },
        };
        let name = self.name.name.clone();
        let stored = collation_name(&self.name.name);
        if Catalog::of(cx).is_named(&schema, &stored).await? {
            let text = format!("collation \"{name}\" already exists");
            return match self.if_not_exists {
                true => Ok((Self::NAME.into(), vec![notice(format!("{text}, skipping"))])),
                false => Err(duplicate_object(text)),
            };
        }
        let oid = Catalog::of(cx).allocate(1).await?;
        let def =
            CollationDef { oid, schema: schema.clone(), name, locale, is_icu, is_deterministic };
        let table = Descriptor::object(
            TableId(oid),
            &schema,
            &stored,
            ObjectDefinition::Collation(def.kept()?),
        );
        Catalog::of(cx).create(table)?;
        Ok((Self::NAME.into(), Vec::new()))
    }
}

impl Run<WithRows> for DropCollation {
    const NAME: &str = "DROP COLLATION";

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        let mut dropped = Vec::new();
        let mut notices = Vec::new();
        for name in &self.0.names {
            match lookup::resolve(cx, |it| it.find_collation(name)).await? {
                Some((_, Some(made))) => dropped.push(ObjectAddress::Object(made)),
                Some((found, None)) => {
                    let name = sql_values::identifier::quoted_identifier(&found.def.name);
                    let text = format!(
                        "cannot drop collation {name} because it is required by the database system"
                    );
                    return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, text));
                }
                None if self.0.if_exists => notices
                    .push(notice(format!("collation \"{}\" does not exist, skipping", name.name))),
                None => return Err(no_collation(name)),
            }
        }
        notices.extend(cx.drop_all(dropped, self.0.cascade).await?);
        Ok((Self::NAME.into(), notices))
    }
}

impl Run for AlterCollation {
    const NAME: &str = "ALTER COLLATION";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        match (lookup::resolve(cx, |it| it.collation_named(&self.name)).await?, &self.owner) {
            ((_, Some(made)), Some(owner)) => owner::give_to(cx, made.id, owner).await?,
            (_, Some(_)) => {
                return Err(SqlError::unsupported("changing the owner of a built-in collation"));
            }
            (_, None) => {
                return Ok((Self::NAME.into(), vec![notice("version has not changed".into())]));
            }
        }
        Ok((Self::NAME.into(), Vec::new()))
    }
}
