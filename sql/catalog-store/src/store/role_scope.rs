//! Divides the roles descriptor into scopes, the units that transactions lock and merge.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::list::List;
use sql_catalog::descriptor::logins::Logins;
use sql_catalog::descriptor::roles::{
    DatabaseRights, DefaultRights, Membership, Roles, StoredSetting,
};
use sql_records::keys;
use txn::db::LockStrength;

/// A part of the roles descriptor that one transaction at a time may change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Scope {
    /// A role's name, attributes and login settings.
    Role(u32),
    /// Which role has this name, if any.
    Name(String),
    /// A role and its member.
    Membership(u32, u32),
    /// The stored settings for a role and a database. `None` stands for all.
    Settings(Option<u32>, Option<DatabaseId>),
    /// A database's owner, privileges and connection limit, and the privileges on its languages.
    Database(DatabaseId),
    /// A schema's owner and privileges.
    Schema(DatabaseId, String),
    /// A role's default privileges, in one schema or in all.
    Defaults(DatabaseId, u32, Option<String>),
    /// The access rules.
    Rules,
    /// The publication of this name, which is not part of the roles (`publications`).
    Publication(DatabaseId, String),
    /// The right to store a database's `drafts`, which only a commit takes.
    Drafts(DatabaseId),
    /// The routine with this signature in a descriptor (`routines`).
    Routine(u32, String),
}

impl Scope {
    /// Returns the key that is locked for this scope. It never has a value.
    pub(super) fn key(&self) -> Bytes {
        let (kind, ids, name) = match self {
            Scope::Role(role) => (1, [*role, 0], ""),
            Scope::Name(name) => (2, [0, 0], name.as_str()),
            Scope::Membership(role, member) => (3, [*role, *member], ""),
            Scope::Settings(role, database) => {
                (4, [role.unwrap_or(0), database.map_or(0, |id| id.0)], "")
            }
            Scope::Database(database) => (5, [database.0, 0], ""),
            Scope::Schema(database, name) => (6, [database.0, 0], name.as_str()),
            Scope::Defaults(database, role, schema) => {
                (7, [database.0, *role], schema.as_deref().unwrap_or(""))
            }
            Scope::Rules => (8, [0, 0], ""),
            Scope::Publication(database, name) => (9, [database.0, 0], name.as_str()),
            Scope::Drafts(database) => (10, [database.0, 0], ""),
            Scope::Routine(group, signature) => (11, [*group, 0], signature.as_str()),
        };
        keys::role_lock(kind, ids, name)
    }
}

fn of_membership(known: &Membership) -> Scope {
    Scope::Membership(known.role, known.member)
}

fn of_setting(known: &StoredSetting) -> Scope {
    Scope::Settings(known.role, known.database)
}

fn of_default(database: DatabaseId, known: &DefaultRights) -> Scope {
    Scope::Defaults(database, known.role, known.schema.clone())
}

/// Returns the privileges of every database that has an entry, including the current one.
fn by_database(roles: &Roles) -> BTreeMap<DatabaseId, DatabaseRights> {
    let mut all = roles.elsewhere.clone();
    all.insert(roles.here, roles.rights_here());
    all
}

fn grouped<'l, T>(
    items: impl IntoIterator<Item = &'l T>,
    scope: impl Fn(&T) -> Scope,
) -> BTreeMap<Scope, Vec<&'l T>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    items.into_iter().for_each(|item| groups.entry(scope(item)).or_default().push(item));
    groups
}

fn differing_keys<K: Ord + Clone, V: PartialEq>(
    old: &BTreeMap<K, V>,
    new: &BTreeMap<K, V>,
) -> Vec<K> {
    old.keys().chain(new.keys()).filter(|key| old.get(key) != new.get(key)).cloned().collect()
}

/// Returns the scopes in which two lists differ. It skips the pages that they share.
fn differing<T: PartialEq>(
    old: &List<T>,
    new: &List<T>,
    scope: impl Fn(&T) -> Scope,
) -> Vec<Scope> {
    let (old, new) = (old.unshared(new), new.unshared(old));
    // Most items of a changed page are equal too, and need no scope.
    let start = old.iter().zip(&new).take_while(|(old, new)| old == new).count();
    let [old, new] = [old, new].map(|items| grouped(items.into_iter().skip(start), &scope));
    differing_keys(&old, &new)
}

/// Returns the scopes in which two versions differ.
pub(super) fn changed(old: &Roles, new: &Roles) -> BTreeSet<Scope> {
    // A new field needs a scope here and in `merge`. `by_database` covers the ignored ones.
    let Roles {
        roles,
        members,
        schemas: _,
        database: _,
        defaults: _,
        languages: _,
        here: _,
        elsewhere: _,
        settings,
        logins: Logins { roles: logins, database_limits, rules, mock_key: _ },
    } = new;
    let mut found = BTreeSet::new();
    found.extend(differing(&old.roles, roles, |role| Scope::Role(role.oid)));
    let [before, after] = [old.roles.unshared(roles), roles.unshared(&old.roles)].map(|all| {
        all.into_iter().map(|role| (role.name.as_str(), role.oid)).collect::<BTreeMap<_, _>>()
    });
    found.extend(differing_keys(&before, &after).into_iter().map(|it| Scope::Name(it.into())));
    found.extend(differing(&old.logins.roles.0, &logins.0, |(role, _)| Scope::Role(*role)));
    found.extend(differing(&old.members, members, of_membership));
    found.extend(differing(&old.settings, settings, of_setting));
    let limits = differing_keys(&old.logins.database_limits, database_limits);
    found.extend(limits.into_iter().map(Scope::Database));
    found.extend((old.logins.rules != *rules).then_some(Scope::Rules));
    let before = by_database(old);
    let after = by_database(new);
    let empty = DatabaseRights::default();
    for id in differing_keys(&before, &after) {
        let old = before.get(&id);
        let new = after.get(&id);
        let [was, is] = [old, new].map(|entry| entry.map(|it| (&it.database, &it.languages)));
        if was != is {
            found.insert(Scope::Database(id));
        }
        let (old, DatabaseRights { schemas, database: _, defaults, languages: _ }) =
            (old.unwrap_or(&empty), new.unwrap_or(&empty));
        found.extend(differing(&old.schemas, schemas, |(name, _)| Scope::Schema(id, name.clone())));
        found.extend(differing(&old.defaults, defaults, |known| of_default(id, known)));
    }
    found
}

/// Returns the locks that a change of these scopes needs, given its result.
///
/// As on a row, a change takes FOR NO KEY UPDATE, a removal FOR UPDATE, and a reference FOR KEY
/// SHARE. A reference therefore conflicts only with a removal.
pub(super) fn locks(scopes: &BTreeSet<Scope>, new: &Roles) -> Vec<(Scope, LockStrength)> {
    let mut all = Vec::new();
    for scope in scopes {
        let is_removed = match scope {
            Scope::Schema(database, name) if *database == new.here => {
                !new.schemas.iter().any(|(known, _)| known == name)
            }
            Scope::Defaults(database, _, Some(schema)) => {
                all.push((Scope::Schema(*database, schema.clone()), LockStrength::KeyShare));
                false
            }
            // DROP ROLE takes its stronger lock earlier, before it searches for references.
            _ => false,
        };
        let strength = if is_removed { LockStrength::Update } else { LockStrength::NoKeyUpdate };
        all.push((scope.clone(), strength));
    }
    all
}

/// Replaces the items of `scopes` in `target` with those of `source`, keeping their positions.
fn merge_list<'s, T: Clone + 's, L: Default + Extend<T> + IntoIterator<Item = T>>(
    target: &mut L,
    source: impl IntoIterator<Item = &'s T> + Copy,
    scopes: &BTreeSet<Scope>,
    scope: impl Fn(&T) -> Scope,
) {
    let mut new = grouped(source, &scope);
    new.retain(|scope, _| scopes.contains(scope));
    for item in std::mem::take(target) {
        match scopes.contains(&scope(&item)) {
            true => target.extend(new.remove(&scope(&item)).into_iter().flatten().cloned()),
            false => target.extend([item]),
        }
    }
    target.extend(source.into_iter().filter(|item| new.contains_key(&scope(item))).cloned());
}

fn merge_entry<K: Ord, V: Clone>(target: &mut BTreeMap<K, V>, source: &BTreeMap<K, V>, key: K) {
    match source.get(&key) {
        Some(value) => target.insert(key, value.clone()),
        None => target.remove(&key),
    };
}

/// Returns `committed` with the contents that `own` has in `scopes`. Both must be seen from the
/// same database.
pub(super) fn merge(committed: &Roles, own: &Roles, scopes: &BTreeSet<Scope>) -> Roles {
    let mut merged = committed.clone();
    merge_list(&mut merged.roles, &own.roles, scopes, |role| Scope::Role(role.oid));
    merge_list(&mut merged.members, &own.members, scopes, of_membership);
    merge_list(&mut merged.settings, &own.settings, scopes, of_setting);
    let mut databases = by_database(committed);
    let own_databases = by_database(own);
    for (id, source) in &own_databases {
        // Without an entry, the database was either dropped or is in `scopes`.
        if scopes.contains(&Scope::Database(*id)) {
            let target = databases.entry(*id).or_default();
            target.database.clone_from(&source.database);
            target.languages.clone_from(&source.languages);
        }
        let Some(target) = databases.get_mut(id) else { continue };
        merge_list(&mut target.schemas, &source.schemas, scopes, |(name, _)| {
            Scope::Schema(*id, name.clone())
        });
        merge_list(&mut target.defaults, &source.defaults, scopes, |known| of_default(*id, known));
    }
    let logins = &mut merged.logins;
    for scope in scopes {
        match scope {
            Scope::Role(role) => logins.roles.set(*role, own.logins.roles.get(*role).cloned()),
            Scope::Database(id) => {
                merge_entry(&mut logins.database_limits, &own.logins.database_limits, *id);
                if !own_databases.contains_key(id) {
                    databases.remove(id);
                }
            }
            Scope::Rules => logins.rules.clone_from(&own.logins.rules),
            _ => {}
        }
    }
    // The key is random and set once, so the first one to be committed stays.
    if logins.mock_key.0.is_empty() {
        logins.mock_key.clone_from(&own.logins.mock_key);
    }
    let DatabaseRights { schemas, database, defaults, languages } =
        databases.remove(&merged.here).unwrap_or_default();
    Roles { schemas, database, defaults, languages, elsewhere: databases, ..merged }
}
