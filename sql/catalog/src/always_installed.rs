//! The extensions whose members work without CREATE EXTENSION.
//!
//! Their members are in `pg_catalog`. PostgreSQL needs the extension in some schema, its *home*, so a
//! dump creates it there and qualifies the members with that schema. CREATE EXTENSION records the
//! home in a descriptor. Without one, the stored objects that name a member imply a home.

use std::collections::{BTreeMap, BTreeSet};

use sql_values::extension::Extension;

use crate::descriptor::Descriptor;
use crate::descriptor::definition::ObjectRef;
use crate::function::{Function, Registry};
use crate::system::{PUBLIC, is_temporary_schema, is_virtual_schema};

/// The views of `pg_stat_statements`.
pub const VIEWS: [&str; 2] = ["pg_stat_statements", "pg_stat_statements_info"];

/// The home of an extension whose own has a user's duplicate of a member. In `pg_catalog`, the member
/// would take the calls of that function.
pub const REFUGE: &str = "information_schema";

/// Returns the extension that has a function or view of this name.
pub fn provider(functions: &Registry, name: &str) -> Option<Extension> {
    if VIEWS.contains(&name) {
        return Some(Extension::StatStatements);
    }
    of_function(functions.functions(name).first()?)
}

/// Returns whether the built-in functions of a name can be called with any schema. Applications
/// qualify them with the one in which they create the extension on PostgreSQL.
pub fn takes_any_schema(functions: &Registry, name: &str) -> bool {
    // PostgreSQL has this function both in `pg_catalog` and in `pgcrypto`.
    name == "gen_random_uuid" || provider(functions, name).is_some()
}

/// Returns the extension that a built-in function belongs to.
pub fn of_function(function: &Function) -> Option<Extension> {
    match function.oid {
        15_500..=15_509 | 15_531..=15_569 => Some(Extension::Pgcrypto),
        15_510..=15_519 => Some(Extension::UuidOssp),
        15_599 => Some(Extension::StatStatements),
        _ => None,
    }
}

/// A member's name in a definition or function body.
pub struct Mention<'t> {
    extension: Extension,
    schema: Option<&'t str>,
    name: String,
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Returns the qualifier at the end of the text before a name.
fn qualifier(before: &str) -> Option<&str> {
    let before = before.trim_end_matches('"').strip_suffix('.')?;
    match before.strip_suffix('"') {
        Some(quoted) => quoted.rsplit('"').next(),
        None => before.rsplit(|c| !is_word(c)).next(),
    }
}

/// Lists the apparent uses of members. Strings count too, because a function may execute them, and a
/// false match only adds an extension to a dump.
pub fn mentions<'t>(functions: &Registry, text: &'t str) -> Vec<Mention<'t>> {
    let mut found = Vec::new();
    let mut end = 0;
    while let Some(start) = text[end..].find(is_word).map(|at| end + at) {
        end = text[start..].find(|c| !is_word(c)).map_or(text.len(), |at| start + at);
        let word = &text[start..end];
        let is_call = text[end..].trim_start_matches('"').trim_start().starts_with('(');
        if !is_call && !VIEWS.iter().any(|view| view.eq_ignore_ascii_case(word)) {
            continue;
        }
        let name = word.to_ascii_lowercase();
        let schema = qualifier(&text[..start]);
        let extension = match schema {
            Some(schema) if ObjectRef::parse(schema).is_some() => None,
            // PostgreSQL has this function both in `pg_catalog` and in the extension.
            Some(schema) if name == "gen_random_uuid" && !schema.starts_with("pg_") => {
                Some(Extension::Pgcrypto)
            }
            _ => provider(functions, &name),
        };
        found.extend(extension.map(|extension| Mention { extension, schema, name }));
    }
    found
}

/// Returns the name of the member that a user's object stands in for, if any.
fn redefined<'d>(functions: &Registry, object: &'d Descriptor) -> Option<&'d str> {
    if !object.is_routine_group() {
        return Some(object.name.as_str()).filter(|name| VIEWS.contains(name));
    }
    let members = functions.functions(object.routine_name());
    let is_same = object.routines().iter().any(|routine| {
        members.iter().any(|it| routine.inputs().map(|input| input.ty).eq(it.args.iter().copied()))
    });
    is_same.then(|| object.routine_name())
}

/// Returns the schema in which PostgreSQL can install an extension of this home. It could not create
/// a user's function beside a member of the same signature, and every database has [`REFUGE`].
pub fn installable_home<'d>(
    functions: &Registry,
    (extension, home): (Extension, &str),
    objects: impl Iterator<Item = &'d Descriptor>,
) -> String {
    let is_member = |name: &str| match name {
        "gen_random_uuid" => extension == Extension::Pgcrypto,
        _ => provider(functions, name) == Some(extension),
    };
    let mut groups = objects.filter(|it| it.schema == home && it.is_routine_group());
    let has_duplicate = extension != Extension::StatStatements
        && groups.any(|group| redefined(functions, group).is_some_and(is_member));
    if has_duplicate { REFUGE } else { home }.to_owned()
}

/// Returns the homes that a database's objects imply: the schema with which a function's body
/// qualifies a member, since a dump cannot change that text, or else `public` or the oldest schema.
pub fn implied_homes(
    functions: &Registry,
    objects: &[&Descriptor],
    schemas: &[(String, u32)],
) -> BTreeMap<Extension, String> {
    let schemas = || {
        schemas.iter().filter(|(name, _)| !is_virtual_schema(name) && !is_temporary_schema(name))
    };
    let objects = || objects.iter().filter(|object| !is_temporary_schema(&object.schema));
    let own: BTreeSet<&str> = objects().filter_map(|it| redefined(functions, it)).collect();
    // The best claim is the greatest: by a body, then by any qualifier.
    let mut claims = BTreeMap::new();
    for object in objects() {
        let bodies = object.routines().iter().filter(|it| !it.is_bound);
        let bodies = bodies.map(|routine| (true, routine.text.as_str()));
        let definitions = object.definitions().into_iter().map(|(_, text)| (false, text));
        for (is_body, text) in bodies.chain(definitions) {
            for Mention { extension, schema, name } in mentions(functions, text) {
                if own.contains(name.as_str()) {
                    continue;
                }
                let is_named =
                    |known: &str| schema.is_some_and(|it| it.eq_ignore_ascii_case(known));
                let claim = schemas().find(|it| is_named(&it.0)).map(|it| (is_body, &it.0));
                let best = claims.entry(extension).or_insert(claim);
                *best = claim.max(*best);
            }
        }
    }
    let default = schemas().min_by_key(|(name, oid)| (name != PUBLIC, *oid)).map(|it| &it.0);
    let home = |claim: Option<(bool, &String)>| claim.map(|it| it.1).or(default).cloned();
    claims.into_iter().filter_map(|(extension, claim)| Some((extension, home(claim)?))).collect()
}
