//! Remembers the checks of roles, privileges and policies that a session has made for a plan, so that
//! a repeated execution compares one [`CheckEpoch`] instead.
//!
//! - EPOCH-1. Nothing announces a change. An epoch is computed from what the running statement
//!   sees: the session's roles, and the versions of the plan's descriptors and of the roles. A
//!   commit cannot change a descriptor without raising its version. No other setting takes part, so
//!   a request that assumes a role again finds the checks of that role's last request.
//! - EPOCH-2. A statement has no epoch if a version may not identify what it sees: in a transaction
//!   that changes the catalog or reads the past, and without a lease. It then makes every check.
//! - EPOCH-3. Only a check that has passed is remembered, under the epoch that preceded it, and
//!   only if the plan lists every descriptor that the check has read.
//! - EPOCH-4. A transaction learns the versions from its leases. A query that is a whole transaction
//!   takes no lease, and relies on a period in which the node vouches for the same versions.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::roles::Authority;
use sql_catalog_store::store::CatalogEpoch;
use sql_exec::{Approval, Authorized};
use sql_plan::Plan;
use sql_values::error::SqlResult;

use crate::context::roles::exemption::Exemption;
use crate::context::{SessionContext, StatementContext};

/// The most pairs of a plan and a role whose checks a session remembers.
const MAX_PLANS: usize = 512;

/// A role that a setting names, with its OID once a check has resolved the name.
#[derive(PartialEq)]
struct NamedRole {
    name: Arc<str>,
    oid: Option<u32>,
}

/// All that the checks of a plan take from the session.
#[derive(PartialEq)]
struct Actor {
    login: u32,
    session_role: Option<NamedRole>,
    role: Option<NamedRole>,
    definer: Option<u32>,
    exemption: Exemption,
}

impl Actor {
    fn of(session: &SessionContext<'_>, exemption: Exemption) -> Actor {
        let present = session.settings.present();
        let named = |key: &str, name: &Option<Arc<str>>| {
            name.clone().map(|name| NamedRole { name, oid: present.role_ids.get(key) })
        };
        Actor {
            login: session.identity.connected.role(),
            session_role: named("session_authorization", &present.session_role),
            role: named("role", &present.role),
            definer: session.identity.definer.map(|definer| definer.role),
            exemption,
        }
    }

    /// Returns the place of this actor's checks of a plan, which has none before its first run. Other
    /// actors may share the place.
    fn key(&self, plan: &Plan) -> Option<Key> {
        let assumed = self.role.as_ref().or(self.session_role.as_ref()).and_then(|role| role.oid);
        let program = Arc::as_ptr(plan.compiled.identity()?).addr();
        Some(Key { program, role: self.definer.or(assumed).unwrap_or(self.login) })
    }
}

/// All that the checks of a plan depend on, apart from the descriptors of the plan's own versions.
#[derive(PartialEq)]
pub(in crate::context) struct CheckEpoch {
    actor: Actor,
    /// The version of the roles, which also have the privileges on schemas.
    roles: Option<u64>,
}

impl CheckEpoch {
    /// Returns the epoch of a statement that sees this version of the roles.
    pub(in crate::context) fn new(cx: &StatementContext<'_>, roles: Option<u64>) -> CheckEpoch {
        CheckEpoch { actor: Actor::of(&cx.session, cx.exemption), roles }
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    /// The address of the plan's program.
    program: usize,
    role: u32,
}

/// The checks that a plan has passed in one epoch.
struct Passed {
    /// Keeps the address of the plan's program from being reused.
    program: Weak<dyn Any + Send + Sync>,
    epoch: CheckEpoch,
    resolves_alike: bool,
    /// With the current role's privileges, or `None` for a superuser.
    privileges: Option<(Approval, Option<Arc<Authority>>)>,
    /// While this lasts, the catalog has the versions of the epoch (EPOCH-4).
    period: Option<Arc<CatalogEpoch>>,
}

/// A session's checks.
#[derive(Default)]
pub(in crate::context) struct PassedChecks(Mutex<BTreeMap<Key, Passed>>);

impl PassedChecks {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<Key, Passed>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn find<T>(
        &self,
        plan: &Plan,
        epoch: &CheckEpoch,
        read: impl FnOnce(&Passed) -> T,
    ) -> Option<T> {
        self.lock().get(&epoch.actor.key(plan)?).filter(|passed| passed.epoch == *epoch).map(read)
    }

    /// True if the role would bind the plan in the same way.
    pub(in crate::context) fn resolves_alike(&self, plan: &Plan, epoch: &CheckEpoch) -> bool {
        self.find(plan, epoch, |passed| passed.resolves_alike) == Some(true)
    }

    /// Returns the result of the plan's last privilege check, if that still holds.
    pub(in crate::context) fn authorized<'p>(
        &self,
        plan: &'p Plan,
        epoch: &CheckEpoch,
    ) -> Option<(Authorized<'p>, Option<Arc<Authority>>)> {
        self.find(plan, epoch, |passed| {
            let (approval, bound) = passed.privileges.as_ref()?;
            Some((approval.renew(plan)?, bound.clone()))
        })?
    }
}

/// Returns the statement's epoch for a plan that has run before, unless it has none (EPOCH-2).
pub(in crate::context) async fn of(
    cx: &mut StatementContext<'_>,
    plan: &Plan,
) -> SqlResult<Option<CheckEpoch>> {
    if lacks_epoch(cx, plan) {
        return Ok(None);
    }
    let roles = cx.open.catalog.roles_version(&mut cx.open.txn).await?;
    Ok(Some(CheckEpoch::new(cx, roles)))
}

/// Like [`of`], but also returns `None` if the version of the roles needs a read.
pub(in crate::context) fn at_once(
    cx: &mut StatementContext<'_>,
    plan: &Plan,
) -> Option<CheckEpoch> {
    if lacks_epoch(cx, plan) {
        return None;
    }
    let roles = cx.open.catalog.shared_roles_version()?;
    Some(CheckEpoch::new(cx, Some(roles)))
}

fn lacks_epoch(cx: &StatementContext<'_>, plan: &Plan) -> bool {
    let identity = cx.session.identity;
    let present = cx.session.settings.present();
    let catalog = &cx.open.catalog;
    let is_seen = |(id, version): &(TableId, u64)| {
        id.0 < FIRST_USER_OID || catalog.sees_committed(*id, *version)
    };
    // The bootstrap role's checks cost less than an epoch (AUTHORITY-3). A session with
    // `debug_plan_without` is the reference of a test.
    identity.is_first(present)
        || present.without.is_some()
        || plan.compiled.identity().is_none()
        || catalog.is_changing()
        || cx.open.past().is_some()
        || !plan.tables.iter().all(is_seen)
}

/// Returns the result of a plan's checks for a session without a transaction, and the period in which
/// it holds (EPOCH-4). That period may have ended.
pub(in crate::context) fn without_transaction(
    session: &SessionContext<'_>,
    plan: &Plan,
) -> Option<(Approval, Arc<CatalogEpoch>)> {
    let actor = Actor::of(session, Exemption::None);
    let all = session.resources.checks.lock();
    let passed = all.get(&actor.key(plan)?).filter(|passed| passed.epoch.actor == actor)?;
    Some((passed.privileges.as_ref()?.0.clone(), passed.period.clone()?))
}

/// Records the period of a plan that has passed all checks in `epoch`.
pub(in crate::context) fn note_period(
    cx: &StatementContext<'_>,
    (plan, bound): (Authorized<'_>, Option<Arc<Authority>>),
    epoch: CheckEpoch,
    period: CatalogEpoch,
) {
    note(cx, &plan, epoch, |passed| {
        passed.privileges = plan.approval().map(|it| (it, bound));
        passed.period = Some(Arc::new(period));
    });
}

/// Makes the plan's next execution use a transaction.
pub(in crate::context) fn forget_period(session: &SessionContext<'_>, plan: &Plan) {
    if let Some(key) = Actor::of(session, Exemption::None).key(plan)
        && let Some(passed) = session.resources.checks.lock().get_mut(&key)
    {
        passed.period = None;
    }
}

/// Records that the role would bind the plan in the same way.
pub(super) fn note_resolved(cx: &StatementContext<'_>, plan: &Plan, epoch: CheckEpoch) {
    note(cx, plan, epoch, |passed| passed.resolves_alike = true);
}

/// Records that the role has the plan's privileges.
pub(super) fn note_authorized(
    cx: &StatementContext<'_>,
    plan: Authorized<'_>,
    bound: Option<Arc<Authority>>,
    epoch: CheckEpoch,
) {
    note(cx, &plan, epoch, |passed| passed.privileges = plan.approval().map(|it| (it, bound)));
}

fn note(
    cx: &StatementContext<'_>,
    plan: &Plan,
    epoch: CheckEpoch,
    change: impl FnOnce(&mut Passed),
) {
    let Some(program) = plan.compiled.identity().filter(|_| lists_inputs(cx, plan)) else { return };
    let Some(key) = epoch.actor.key(plan) else { return };
    let mut all = cx.session.resources.checks.lock();
    if let Some(passed) = all.get_mut(&key).filter(|passed| passed.epoch == epoch) {
        return change(passed);
    }
    if all.len() >= MAX_PLANS {
        all.retain(|_, passed| passed.program.strong_count() > 0);
        if all.len() >= MAX_PLANS / 2 {
            all.clear();
        }
    }
    let program = Arc::downgrade(program);
    let mut passed =
        Passed { program, epoch, resolves_alike: false, privileges: None, period: None };
    change(&mut passed);
    all.insert(key, passed);
}

/// True if the plan has a version for every descriptor that its checks read (EPOCH-3). Who may use
/// a temporary table depends on the session as well.
fn lists_inputs(cx: &StatementContext<'_>, plan: &Plan) -> bool {
    let is_listed = |id: TableId| {
        id.0 < FIRST_USER_OID
            || plan.tables.iter().any(|(listed, _)| *listed == id)
                && cx.open.catalog.known_by_id(id).is_some_and(|known| !known.is_temporary())
    };
    let needs = plan.required_privileges().iter();
    let needs = needs.map(|it| [Some(it.table), it.view, it.aggregate.map(|(group, _)| group)]);
    let policies = plan.row_security.iter().map(|it| [Some(it.access.table), it.access.view, None]);
    needs.chain(policies).flatten().flatten().all(is_listed)
}
