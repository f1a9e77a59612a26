//! Binds the stored queries that only earlier releases accepted ([`migration::respellings`]).
//!
//! The migration stores their respellings. A statement can meet one before that, or in a historical
//! read, and then uses the same respelling without storing it (MIGRATION-1).

use sql_catalog::descriptor::Descriptor;
use sql_catalog::descriptor::definition::Site;
use sql_catalog_store::migration::{self, may_need_respelling};
use sql_planner::bind::{BoundDefinition, ConstantMode, Environment};
use sql_planner::stored::bind_at;
use sql_settings::view::Respellings;
use sql_values::error::{SqlError, SqlResult};

/// The most respellings that are tried for one definition.
const MAX_RESPELLINGS: usize = 1_000;

/// Returns whether the binder may have raised an error for an earlier form.
pub(crate) fn may_mend(error: &SqlError) -> bool {
    error.state.as_str().starts_with("42")
}

/// Returns the respellings that the definitions of `objects` need, apart from the `known` ones. A
/// definition that reads another such definition gets its own only once `env` shows the other's.
pub(crate) fn further(
    objects: &[Descriptor],
    known: &Respellings,
    env: &Environment<'_>,
) -> Respellings {
    let mut found = Respellings::new();
    // Columns hold copies of their domain, which the catalog's version does not replace.
    for object in objects.iter().filter(|it| !it.is_type()) {
        let key = (object.id, object.version);
        let is_known = |site| known.get(&key).is_some_and(|all| all.iter().any(|it| it.0 == site));
        for (site, text) in object.definitions() {
            if may_need_respelling(object, text)
                && !is_known(site)
                && let Ok((bound, true)) = bind_respelled(object, site, text, env)
            {
                found.entry(key).or_default().push((site, bound.text));
            }
        }
    }
    found
}

/// Binds a text, or else the first of its respellings that binds. Returns whether it needed one.
pub fn bind_respelled(
    object: &Descriptor,
    site: Site,
    text: &str,
    env: &Environment<'_>,
) -> SqlResult<(BoundDefinition, bool)> {
    let reading = ConstantMode::Stored(None);
    let error = match bind_at(object, site, text, &reading, env) {
        Ok(bound) => return Ok((bound, false)),
        Err(error) => error,
    };
    // A stack, so a respelling that avoids one error is completed before the next is tried.
    let mut untried = Vec::from_iter(migration::respellings(text, &error).into_iter().rev());
    for _ in 0..MAX_RESPELLINGS {
        let Some(text) = untried.pop() else { break };
        let mut object = object.clone();
        object.set_definition(site, text.clone())?;
        match bind_at(&object, site, &text, &reading, env) {
            Ok(bound) => return Ok((bound, true)),
            Err(next) => untried.extend(migration::respellings(&text, &next).into_iter().rev()),
        }
    }
    Err(error)
}
