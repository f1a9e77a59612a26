//! Keeps a table that is restored from the cluster's history from undoing a later REVOKE or policy.
//!
//! - LATER-RIGHTS-1. A restored object has the owner of its last version, and the privileges that both
//!   versions grant to a role that still exists. The last version of a dropped object is the one
//!   before its drop.
//! - LATER-RIGHTS-2. Its policies admit no row that those of either version hide.

use std::collections::{BTreeMap, BTreeSet};

use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::policy::{Policy, RowSecurity};
use sql_catalog::descriptor::rights::{Rights, Securable, TableRights};
use sql_catalog::descriptor::roles::Roles;
use sql_catalog::descriptor::{Descriptor, TableId};
use sql_catalog_store::codec;
use sql_catalog_store::image::{self, Image};
use sql_rows::OrSql;
use sql_values::error::SqlResult;
use txn::Timestamp;
use txn::feed::{FeedOptions, History};

use crate::selection::{self, Descriptors};
use crate::source::Source;
use crate::state::RestorePlan;

/// The objects that [`apply`] has restricted.
#[derive(Default)]
pub(crate) struct Restrictions {
    /// Those with another owner or fewer privileges.
    pub(crate) privileges: BTreeSet<TableId>,
    /// The tables with fewer policies, or with row-level security that they did not have.
    pub(crate) policies: BTreeSet<TableId>,
    /// The schema of the last version, for the objects that have moved.
    pub(crate) schemas: BTreeMap<TableId, String>,
}

/// The last versions of the objects that have changed since the restored time.
#[derive(Default)]
struct LastVersions {
    descriptors: Descriptors,
    /// By OID. A routine can be dropped before its group.
    routines: BTreeMap<u32, Rights>,
}

impl LastVersions {
    async fn read(source: &Source<'_>, database: DatabaseId, to: Timestamp) -> SqlResult<Self> {
        let engine = source.engine;
        let span = image::descriptor_span(database);
        let feed = engine.db.subscribe(span, source.at, FeedOptions::default());
        let mut history = History::new(feed, to);
        let mut last = LastVersions::default();
        while let Some(page) = history.next_page().await.or_sql()? {
            for stored in page.iter().filter_map(|change| change.value.as_ref()) {
                let version = codec::decode_table(stored)?;
                for routine in version.routines() {
                    last.routines.insert(routine.oid, version.rights.of_routine(routine.oid));
                }
                last.descriptors.insert(version.id, version);
            }
            engine.env.pace().await;
        }
        Ok(last)
    }
}

/// Restricts the descriptors in the image of a plan that reads the cluster's history.
pub(crate) async fn apply(
    source: &Source<'_>,
    image: &mut Image,
    plan: &RestorePlan,
) -> SqlResult<Restrictions> {
    let mut restrictions = Restrictions::default();
    let (Some(started), [database]) = (plan.history_end(), &plan.databases[..]) else {
        return Ok(restrictions);
    };
    let database = DatabaseId(database.source);
    let present = Source::cluster(source.engine, started).await.image(Vec::new()).await?.roles()?;
    let dropped_roles = dropped_roles(&image.roles()?, &present);
    let last = LastVersions::read(source, database, started).await?;
    let all = image.contents(database)?.descriptors;
    let chosen = selection::with_parts(&all, &plan.tables);
    // A restored policy cannot refer to a relation that exists already.
    let is_left_out = |id: &TableId| {
        !chosen.contains(id)
            && all.get(id).is_some_and(|it| it.is_relation() && it.sequence().is_none())
    };
    for old in all.values() {
        let mut new = old.clone();
        let latest = last.descriptors.get(&old.id);
        let mut rights = old.rights.clone();
        if let Some(latest) = latest {
            restrict_rights(&mut rights, old, latest, &last.routines);
            if latest.schema != old.schema {
                restrictions.schemas.insert(old.id, latest.schema.clone());
            }
        }
        for role in &dropped_roles {
            rights.parts.values_mut().chain([&mut rights.own]).for_each(|it| it.forget(*role));
        }
        let mut is_changed = rights != old.rights;
        if is_changed {
            restrictions.privileges.insert(old.id);
            new.rights = rights;
        }
        if let Some(table) = old.relation().filter(|_| chosen.contains(&old.id)) {
            let latest = latest.and_then(Descriptor::relation).unwrap_or(table);
            let mut security = table.row_security.clone();
            restrict_policies(&mut security, &latest.row_security, &is_left_out, &dropped_roles);
            if security != table.row_security
                && let Some(new) = new.relation_mut()
            {
                restrictions.policies.insert(old.id);
                new.row_security = security;
                is_changed = true;
            }
        }
        // A trigger without a creator counts as a superuser's, which a job runs with its own rights.
        let owner = new.rights.own.owner;
        if plan.is_by_owner
            && chosen.contains(&old.id)
            && let Some(table) = new.relation_mut()
        {
            for trigger in table.triggers.iter_mut().filter(|it| it.creator.is_none()) {
                trigger.creator = Some(owner);
                is_changed = true;
            }
        }
        if is_changed {
            image.replace(database, &new);
        }
    }
    Ok(restrictions)
}

fn dropped_roles(then: &Roles, now: &Roles) -> Vec<u32> {
    then.roles.iter().map(|role| role.oid).filter(|oid| now.role(*oid).is_none()).collect()
}

/// Applies LATER-RIGHTS-1 to the `rights` of `old`.
fn restrict_rights(
    rights: &mut TableRights,
    old: &Descriptor,
    latest: &Descriptor,
    routines: &BTreeMap<u32, Rights>,
) {
    if !old.is_routine_group() {
        restrict(&mut rights.own, &latest.rights.own, old.securable());
        for (column, own) in &mut rights.parts {
            let none = Rights { owner: latest.rights.own.owner, grants: None };
            restrict(own, latest.rights.parts.get(column).unwrap_or(&none), Securable::Column);
        }
    }
    for (oid, later) in old.routines().iter().filter_map(|it| routines.get_key_value(&it.oid)) {
        if *later != rights.of_routine(*oid) {
            restrict(rights.parts.entry(*oid).or_default(), later, Securable::Routine);
        }
    }
}

fn restrict(rights: &mut Rights, later: &Rights, kind: Securable) {
    rights.give_to(later.owner);
    let of = |own: &Rights| TableRights { own: own.clone(), ..TableRights::default() };
    let mut both = of(rights);
    both.intersect(&of(later), kind);
    // An ACL that has lost nothing stays implicit if it was.
    if both.own.present(kind) != rights.present(kind) {
        *rights = both.own;
    }
}

/// Applies LATER-RIGHTS-2. Without a permissive policy, row-level security hides all rows.
fn restrict_policies(
    security: &mut RowSecurity,
    later: &RowSecurity,
    is_left_out: &dyn Fn(&TableId) -> bool,
    dropped_roles: &[u32],
) {
    let can_return = |policy: &Policy| {
        let mut names = policy.conditions.iter().flatten().flat_map(|it| &it.names);
        !names.any(|name| is_left_out(&name.table))
    };
    let own = &security.policies;
    let lacks_restriction = own.iter().any(|it| !it.is_permissive && !can_return(it))
        || later.is_enabled
            && later.policies.iter().any(|it| !it.is_permissive && !own.contains(it));
    security.policies.retain_mut(|policy| {
        let is_withdrawn =
            lacks_restriction || later.is_enabled && !later.policies.contains(policy);
        policy.roles.retain(|role| !dropped_roles.contains(role));
        can_return(policy) && !(policy.is_permissive && is_withdrawn) && !policy.roles.is_empty()
    });
    security.is_enabled |= later.is_enabled;
    security.is_forced |= later.is_enabled && later.is_forced;
}
