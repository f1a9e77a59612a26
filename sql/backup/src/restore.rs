//! The steps of a job that restores a backup or copies a database.

use std::collections::{BTreeMap, BTreeSet};

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::roles::Roles;
use sql_catalog::descriptor::ttl::Ttl;
use sql_catalog_store::image;
use sql_catalog_store::store::roles_now;
use sql_records::jobs::{self, Job};
use sql_rows::{OrSql, Spans, row};
use sql_statement::context::StatementContext;
use sql_values::error::{SqlError, SqlResult};
use sql_values::shares::Tenant;
use txn::db::TxnOptions;

use crate::errors::{listed, notice, refused};
use crate::later_rights::Restrictions;
use crate::migration::{self, check_format};
use crate::numbering::Numbering;
use crate::placement::Placement;
use crate::recomputation::{self, Recomputations};
use crate::restore_rows::{restricted_image, source};
use crate::retries::Retries;
use crate::rewrite::Rewriter;
use crate::selection::{self, Descriptors};
use crate::source::{Source, snapshot_time};
use crate::state::{JobState, RestorePlan};
use crate::{kept_rights, large_objects, sequences, stored_oids};

/// What a restore will do, for its client.
pub(crate) struct Preview {
    /// The number of tables, partitions and materialized views.
    pub(crate) tables: usize,
    pub(crate) notices: Vec<SqlError>,
    pub(crate) later: Recomputations,
    /// The restored objects, with their old IDs and their new names and privileges. Lacks the
    /// databases that are numbered apart.
    pub(crate) restored: Descriptors,
    /// The IDs of the existing objects that they use, each with the old ID that it replaces.
    pub(crate) used: BTreeMap<u32, u32>,
    pub(crate) restrictions: Restrictions,
    /// Has the new ID of each of those objects, and of each existing one.
    rewriter: Rewriter,
    /// The same for each database that is numbered apart, with its position in the plan.
    apart: Vec<(usize, Descriptors, Rewriter)>,
}

impl Preview {
    /// Finds the rows whose meaning the new OIDs would change, and plans their treatment.
    pub(crate) async fn check_rows(
        &mut self,
        source: &Source<'_>,
        plan: &mut RestorePlan,
    ) -> SqlResult<()> {
        let mut numberings = vec![(None, &self.restored, &self.rewriter)];
        numberings.extend(self.apart.iter().map(|(at, all, rewriter)| (Some(*at), all, rewriter)));
        let mut later = Recomputations::default();
        plan.skips_recomputation = true;
        for (at, all, rewriter) in numberings {
            let found = stored_oids::check(source, (all, rewriter), plan.tables.is_empty()).await?;
            self.notices.extend(found.warnings);
            plan.skips_recomputation &= !found.needs_recomputation;
            match at {
                Some(at) => plan.databases[at].detached = found.detached,
                None => plan.detached = found.detached,
            }
            later.add(all, rewriter);
        }
        if !plan.skips_recomputation {
            self.later = later;
        }
        Ok(())
    }
}

/// Checks that the plan can be published, and allocates its IDs.
pub(crate) async fn prepare(
    cx: &mut StatementContext<'_>,
    source: &Source<'_>,
    plan: &mut RestorePlan,
) -> SqlResult<Preview> {
    let ((image, restrictions), db) =
        (restricted_image(source, plan).await?, &cx.session.engine.db);
    let roles = roles_now(db).await?.unwrap_or_default();
    let mut txn = db.begin(TxnOptions::default());
    let existing_roles = roles.roles.len();
    // A node of release 0.3.0 may take the job over, and reads this too.
    plan.has_version_4 = true;
    plan.dissolves_groups = true;
    if let Some(role) = cx.current_role.bound.as_ref().filter(|_| plan.copy.is_some()) {
        // Row-level TTL runs as the table's owner, and would find functions in the copy's `public`,
        // which belongs to the copier.
        let all = image.contents(DatabaseId(plan.databases[0].source))?.descriptors;
        let mut expiring = selection::relations(&all).filter(|table| Ttl::of(table).is_some());
        plan.resumes_schedules &= expiring.all(|table| role.may_become(table.rights.own.owner));
    }
    Box::pin(large_objects::prepare(&mut txn, source, plan)).await?;
    let placement = Box::pin(Placement::new(&mut txn, roles, &image, plan)).await?;
    let tables = placement.tables();
    for (table, _) in &tables {
        if !Spans::of_table(table).iter().all(|span| source.covers(span)) {
            return Err(refused(format!("the backup has no rows of table \"{}\"", table.name)));
        }
    }
    for database in &mut plan.databases {
        let own = tables.iter().filter(|(table, _)| table.database.0 == database.source);
        let slots = BTreeSet::from_iter(own.flat_map(|(table, _)| table.slots()));
        database.slots = slots.into_iter().map(|slot| slot.0.into()).collect();
    }
    for sequence in placement.originals() {
        if image::state_span(sequence).is_some_and(|state| !source.covers(&state)) {
            return Err(refused(format!(
                "the backup has no position of sequence \"{}\"",
                sequence.name
            )));
        }
    }
    let notices = Box::pin(placement.check_regions(db, &mut txn, plan)).await?;
    // Only the existing objects have their IDs yet.
    let replaced =
        placement.rewriter.ids.iter().filter(|it| placement.rewriter.seen.contains(it.0));
    let mut preview = Preview {
        tables: tables.len(),
        notices,
        later: Recomputations::default(),
        restored: Descriptors::new(),
        used: replaced.map(|(old, new)| (*new, *old)).collect(),
        restrictions,
        rewriter: Rewriter::default(),
        apart: Vec::new(),
    };
    Box::pin(check_limits(cx, plan, &placement)).await?;
    for role in placement.roles.roles.iter().skip(existing_roles).filter(|_| !plan.is_cluster) {
        preview
            .notices
            .push(notice(format!("creating the missing role \"{}\" with NOLOGIN", role.name)));
    }
    if !placement.settings.is_empty() {
        let names = listed(&Vec::from_iter(placement.settings.keys().cloned()));
        let hint = "Check with SHOW CLUSTER SETTINGS that they suit this cluster.";
        preview.notices.push(notice(format!("restoring cluster settings: {names}")).hint(hint));
    }
    preview.notices.extend(placement.schedules.notices.iter().cloned());
    for (source, objects, mut rewriter) in placement.into_numberings() {
        let at = plan.databases.iter().position(|it| Some(DatabaseId(it.source)) == source);
        let old = Vec::from_iter(rewriter.seen.iter().copied().filter(|_| !plan.keeps_ids()));
        migration::check_numbering(&cx.session.engine.env, &old)?;
        let count = Numbering { old: &old, first: 0, detached: &[] }.count();
        // Only single tables are restored among existing objects.
        let first = match plan.databases.first().filter(|_| !plan.tables.is_empty()) {
            Some(to) => cx.open.catalog.allocate_in(&mut txn, DatabaseId(to.target), count).await?,
            None => cx.open.catalog.allocate(count).await?,
        };
        for (old, new) in (Numbering { old: &old, first, detached: &[] }).pairs() {
            // The existing objects keep their IDs.
            rewriter.ids.entry(old).or_insert(new);
        }
        if let Some(at) = at {
            (plan.databases[at].old_ids, plan.databases[at].first_id) = (old, first);
            preview.apart.push((at, objects, rewriter));
        } else {
            plan.old_ids = old;
            plan.first_id = first;
            preview.restored = objects;
            preview.rewriter = rewriter;
        }
    }
    Ok(preview)
}

/// Fails with 53400 if the current role, an owner of the objects or their database may not grow. The
/// job that copies them obeys no limit.
async fn check_limits(
    cx: &mut StatementContext<'_>,
    plan: &RestorePlan,
    placement: &Placement,
) -> SqlResult<()> {
    let limits = &cx.session.engine.limits;
    if !limits.checks_sizes() && !limits.checks_objects() {
        return Ok(());
    }
    let owners = placement.originals().map(|object| object.rights.own.owner);
    let roles = BTreeSet::from_iter(owners.chain([cx.current_role.role]));
    let existing = plan.databases.iter().filter(|it| !it.is_new);
    let mut tenants = Vec::from_iter(existing.map(|it| Tenant::Database(it.target)));
    tenants.extend(roles.into_iter().map(Tenant::Role));
    limits.check_size(&tenants, false).await?;
    limits.check_objects(&tenants, 0).await
}

/// Publishes the objects in the context's transaction.
pub(crate) async fn complete(
    state: &JobState<'_>,
    plan: &RestorePlan,
    cx: &mut StatementContext<'_>,
) -> SqlResult<()> {
    let source = source(state, plan, Retries::Long).await?;
    // Revocations during the job count too.
    let mut until_now = plan.clone();
    if plan.history_end().is_some() {
        until_now.history_until = snapshot_time(state.engine, None).await?.raw();
    }
    let (mut image, _) = restricted_image(&source, &until_now).await?;
    Box::pin(sequences::advance(&source, &mut image, plan)).await?;
    cx.open.txn.catch_up().await.or_sql()?;
    let before: Roles = cx.roles().await?.and_then(|all| all.roles().cloned()).unwrap_or_default();
    let mut placement =
        Box::pin(Placement::new(&mut cx.open.txn, before.clone(), &image, plan)).await?;
    check_format(plan, &placement)?;
    Box::pin(kept_rights::check(state, plan, &mut cx.open.txn, &placement)).await?;
    Box::pin(placement.number_subobjects(&mut cx.open.txn, &cx.open.catalog)).await?;
    let mapped = placement.rewriter.seen.iter().map(|id| placement.rewriter.mapped(*id));
    for role in mapped.filter(|id| before.role(*id).is_some()) {
        cx.open.catalog.name_role(role);
    }
    if placement.roles != before {
        Box::pin(cx.change_roles(|roles| {
            let is_current = std::mem::replace(roles, placement.roles.clone()) == before;
            if is_current { Ok(()) } else { Err(sql_catalog_store::store::concurrent_change()) }
        }))
        .await?;
    }
    Box::pin(placement.publish(&mut cx.open.txn, state.engine.now())).await?;
    placement.request_migration(&mut cx.open.catalog);
    recomputation::create_jobs(cx, &state.job, plan, &placement.tables())?;
    if let Some(job) = plan.keys_job.as_deref().cloned() {
        let now = state.engine.now();
        cx.open.jobs.push((job.key(), false));
        jobs::put(&mut cx.open.txn, &Job { created: now, modified: now, ..job }).or_sql()?;
    }
    Box::pin(placement.publish_regions(&state.engine.db, &mut cx.open.txn, plan)).await
}

/// Deletes the ingested rows and large objects.
pub(crate) async fn revert(state: &JobState<'_>, plan: &RestorePlan) -> SqlResult<()> {
    for database in &plan.databases {
        let target = DatabaseId(database.target);
        let start_of = |id| row::table_span(target.place(TableId(id))).start;
        let ids = plan.numbering_of(database).new_ids();
        let spans = match database.is_new {
            true => row::prefix_span(&row::database_prefix(target)).into(),
            false if ids.is_empty() => Spans::default(),
            false => Spans::around_slots(start_of(ids.start)..start_of(ids.end), &database.slots()),
        };
        for span in spans {
            state.engine.db.clear_span(span).await.or_sql()?;
        }
    }
    Box::pin(large_objects::remove(state, plan)).await?;
    Box::pin(migration::revert(state, plan)).await
}
