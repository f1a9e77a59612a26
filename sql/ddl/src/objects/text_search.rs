//! CREATE, ALTER and DROP TEXT SEARCH CONFIGURATION and DICTIONARY.

use sql_catalog::descriptor::text_search::{
    Mappings, SearchDictionary, SearchObject, TEMPLATES, descriptor_name,
};
use sql_catalog::descriptor::unscoped::FeatureFlag;
use sql_catalog::descriptor::{Descriptor, ObjectDefinition, TableId};
use sql_catalog::system;
use sql_exec::sink::Notice;
use sql_parse::{
    AlterSearchAction, AlterSearchObject, CreateSearchObject, DropSearchObject, MappingChange,
    Name, SearchOption,
};
use sql_statement::context::editor::{CatalogEditor, DataEditor, WithRows};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::extension::Extension;
use sql_values::types::{SqlType, regconfig};

use super::unscoped;
use crate::access::owner;
use crate::catalog::Catalog;
use crate::change::{Done, Run};
use crate::checks::names::Resolver;
use crate::errors::{
    duplicate_object, invalid_object, notice, skipping, syntax_error, undefined_object,
};
use crate::object_address::ObjectAddress;
use crate::recursion::Cascade;
use crate::{lookup, names, object_locks, relocate};

/// The most dictionaries for one token type.
const MAX_DICTIONARIES: usize = 100;

fn noun(kind: SqlType) -> &'static str {
    if kind == SqlType::RegConfig { "text search configuration" } else { "text search dictionary" }
}

fn tag(verb: &str, kind: SqlType) -> String {
    format!("{verb} {}", noun(kind).to_ascii_uppercase())
}

fn missing(noun: &str, name: &Name) -> SqlError {
    let schema = name.schema.as_ref().map(|schema| format!("{schema}.")).unwrap_or_default();
    undefined_object(format!("{noun} \"{schema}{}\" does not exist", name.name))
}

/// Returns whether a name can mean the built-in object with this OID.
fn is_visible(resolver: &Resolver<'_>, oid: u32, name: &Name) -> SqlResult<bool> {
    let schema = name.schema.as_deref();
    let Some(extension) = Extension::of_oid(oid) else {
        return Ok(schema.is_none_or(|schema| schema == "pg_catalog"));
    };
    Ok(resolver.environment.catalog.extension(schema, extension)?.is_some())
}

/// Returns an object's OID, with its descriptor unless it is built in.
fn find(
    resolver: &Resolver<'_>,
    kind: SqlType,
    name: &Name,
) -> SqlResult<(u32, Option<Descriptor>)> {
    name.within(resolver.database)?;
    if let Some(oid) = regconfig::built_in(kind, &name.name)
        && is_visible(resolver, oid, name)?
    {
        return Ok((oid, None));
    }
    let stored = descriptor_name(kind, &name.name);
    for schema in resolver.schemas_for(name)? {
        if let Some(found) = resolver.descriptor(&schema, &stored)? {
            return Ok((found.id.0, Some(found)));
        }
    }
    Err(missing(noun(kind), name))
}

/// Looks up an object that can be changed.
pub(super) fn find_stored(
    resolver: &Resolver<'_>,
    kind: SqlType,
    name: &Name,
) -> SqlResult<Descriptor> {
    find(resolver, kind, name)?.1.ok_or_else(|| {
        SqlError::unsupported(format!("changing the built-in {} {}", noun(kind), name.name))
            .hint("Create a copy, and change that.")
    })
}

fn value_of((option, value): &SearchOption) -> SqlResult<&Name> {
    let text = format!("{option} requires a parameter");
    value.as_ref().ok_or_else(|| syntax_error(text))
}

fn configuration(resolver: &Resolver<'_>, options: &[SearchOption]) -> SqlResult<Mappings> {
    let refused = |text: String| Err(syntax_error(text));
    if let Some((option, _)) = options.iter().find(|(it, _)| it != "parser" && it != "copy") {
        return refused(format!("text search configuration parameter \"{option}\" not recognized"));
    }
    let [option] = options else {
        return refused("cannot specify both PARSER and COPY options".into());
    };
    let name = value_of(option)?;
    if option.0 == "copy" {
        let (oid, _) = find(resolver, SqlType::RegConfig, name)?;
        return sql_functions::search_mappings(resolver.environment.catalog, oid);
    }
    match name.name == "default" && is_visible(resolver, regconfig::DEFAULT_PARSER, name)? {
        true => Ok(Mappings::new()),
        false => Err(missing("text search parser", name)),
    }
}

fn dictionary(resolver: &Resolver<'_>, options: &[SearchOption]) -> SqlResult<SearchDictionary> {
    let Some(option) = options.iter().rfind(|(option, _)| option == "template") else {
        return Err(invalid_object("text search template is required"));
    };
    let name = value_of(option)?;
    if matches!(name.name.as_str(), "ispell" | "synonym" | "thesaurus") {
        return Err(SqlError::unsupported(format!("the text search template {}", name.name)));
    }
    let template = match TEMPLATES.into_iter().find(|(_, known)| *known == name.name) {
        Some((oid, _)) if is_visible(resolver, oid, name)? => oid,
        _ => return Err(missing("text search template", name)),
    };
    let mut dictionary = SearchDictionary { template, options: Vec::new() };
    for option in options.iter().filter(|(option, _)| option != "template") {
        dictionary.options.push((option.0.clone(), value_of(option)?.name.clone()));
    }
    sql_functions::check_dictionary(&dictionary).map(|()| dictionary)
}

async fn check_free(
    catalog: &mut Catalog<'_>,
    kind: SqlType,
    schema: &str,
    name: &str,
) -> SqlResult<()> {
    if !catalog.is_named(schema, &descriptor_name(kind, name)).await? {
        return Ok(());
    }
    let text = format!("{} \"{name}\" already exists in schema \"{schema}\"", noun(kind));
    Err(duplicate_object(text))
}

impl Run for CreateSearchObject {
    const NAME: &str = "CREATE TEXT SEARCH";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let schema = names::target_schema(cx, &self.name).await?;
        if system::is_temporary_schema(&schema) {
            return Err(SqlError::unsupported(format!("a temporary {}", noun(self.kind))));
        }
        let define = |it: &Resolver<'_>| match self.kind {
            SqlType::RegConfig => configuration(it, &self.options).map(SearchObject::Configuration),
            _ => dictionary(it, &self.options).map(SearchObject::Dictionary),
        };
        let object = lookup::resolve(cx, define).await?;
        // PostgreSQL leaves this to a unique index, and applications catch that error.
        check_free(&mut Catalog::of(cx), self.kind, &schema, &self.name.name).await.map_err(
            |error| {
                let is_taken = error.state == SqlState::DUPLICATE_OBJECT;
                SqlError {
                    state: if is_taken { SqlState::UNIQUE_VIOLATION } else { error.state },
                    ..error
                }
            },
        )?;
        unscoped::mark(cx, FeatureFlag::TextSearch).await?;
        let id = TableId(Catalog::of(cx).allocate(1).await?);
        let name = descriptor_name(self.kind, &self.name.name);
        let table = Descriptor::object(id, &schema, &name, ObjectDefinition::TextSearch(object));
        Catalog::of(cx).create(table)?;
        Ok((tag("CREATE", self.kind), Vec::new()))
    }
}

fn change_mappings(
    resolver: &Resolver<'_>,
    mut mappings: Mappings,
    token_types: &[String],
    change: &MappingChange,
) -> SqlResult<(Mappings, Vec<Notice>)> {
    let numbers = token_types.iter().map(|name| sql_functions::token_type(name));
    let numbers = numbers.collect::<SqlResult<Vec<u32>>>()?;
    let mut dictionaries = Vec::new();
    let mut notices = Vec::new();
    if let MappingChange::Add(names) | MappingChange::Set(names) | MappingChange::Replace(names) =
        change
    {
        if names.len() > MAX_DICTIONARIES {
            let text =
                format!("a token type cannot have more than {MAX_DICTIONARIES} dictionaries");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        for name in names {
            dictionaries.push(find(resolver, SqlType::RegDictionary, name)?.0);
        }
    }
    if let (MappingChange::Replace(_), [old, new]) = (change, dictionaries.as_slice()) {
        let chosen =
            mappings.iter_mut().filter(|(it, _)| numbers.is_empty() || numbers.contains(it));
        chosen.flat_map(|(_, all)| all).filter(|it| **it == *old).for_each(|it| *it = *new);
        return Ok((mappings, notices));
    }
    for (number, name) in numbers.into_iter().zip(token_types) {
        let what = format!("mapping for token type \"{name}\"");
        match (change, mappings.remove(&number)) {
            (MappingChange::Drop { .. }, Some(_)) => {}
            (MappingChange::Drop { if_exists: true }, None) => {
                notices.push(notice(format!("{what} does not exist, skipping")));
            }
            (MappingChange::Drop { .. }, None) => {
                return Err(undefined_object(format!("{what} does not exist")));
            }
            (MappingChange::Add(_), Some(_)) => {
                return Err(SqlError::new(
                    SqlState::UNIQUE_VIOLATION,
                    format!("{what} already exists"),
                ));
            }
            _ => _ = mappings.insert(number, dictionaries.clone()),
        }
    }
    Ok((mappings, notices))
}

impl Run for AlterSearchObject {
    const NAME: &str = "ALTER TEXT SEARCH";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let found = lookup::resolve(cx, |it| find_stored(it, self.kind, &self.name)).await?;
        object_locks::admit_queries(cx);
        let old = cx.begin_object_change(found.id).await?;
        let (mut new, mut notices) = (old.clone(), Vec::new());
        match (&self.action, new.definition_mut()) {
            (AlterSearchAction::Owner(role), _) => owner::give_to(cx, old.id, role).await?,
            (AlterSearchAction::Rename(name), _) => {
                cx.check_may_create(&old.schema).await?;
                check_free(&mut Catalog::of(cx), self.kind, &old.schema, name).await?;
                new.name = descriptor_name(self.kind, name);
            }
            (AlterSearchAction::SetSchema(schema), _) => {
                if *schema != old.schema {
                    check_free(&mut Catalog::of(cx), self.kind, schema, &self.name.name).await?;
                }
                relocate::set_schema(cx, &old, schema).await?;
            }
            (
                AlterSearchAction::Options(options),
                Some(ObjectDefinition::TextSearch(SearchObject::Dictionary(dictionary))),
            ) => {
                for (option, value) in options {
                    dictionary.options.retain(|(known, _)| known != option);
                    dictionary
                        .options
                        .extend(value.as_ref().map(|it| (option.clone(), it.name.clone())));
                }
                sql_functions::check_dictionary(dictionary)?;
            }
            (
                AlterSearchAction::Mapping(types, change),
                Some(ObjectDefinition::TextSearch(SearchObject::Configuration(mappings))),
            ) => {
                let changed =
                    |it: &Resolver<'_>| change_mappings(it, mappings.clone(), types, change);
                (*mappings, notices) = lookup::resolve(cx, changed).await?;
            }
            _ => return Err(SqlError::internal("a text search object is of another kind")),
        }
        if new != old {
            Catalog::of(cx).update(&old, new)?;
        }
        Ok((tag("ALTER", self.kind), notices))
    }
}

impl Run<WithRows> for DropSearchObject {
    const NAME: &str = "DROP TEXT SEARCH";

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        let mut dropped = Vec::new();
        let mut notices = Vec::new();
        for name in &self.drop.names {
            match lookup::resolve(cx, |it| find_stored(it, self.kind, name)).await {
                Err(error) if self.drop.if_exists && error.state == SqlState::UNDEFINED_OBJECT => {
                    notices.push(skipping(&error));
                }
                found => {
                    let found = found?;
                    cx.check_may_drop(&ObjectAddress::Object(found.clone())).await?;
                    // The schema lock prevents new dependencies on the object.
                    dropped.push(ObjectAddress::Object(
                        object_locks::lock_for_drop(cx, &found).await?,
                    ));
                }
            }
        }
        notices.extend(cx.drop_all(dropped, self.drop.cascade).await?);
        Ok((tag("DROP", self.kind), notices))
    }
}
