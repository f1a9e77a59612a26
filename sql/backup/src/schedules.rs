//! Restores schedules, including those of row-level TTL.
//!
//! A restored schedule would delete the restored rows, or write to the original's backup location,
//! so it starts paused. It runs as its own role, never as the one that restored it.

use std::collections::BTreeMap;

use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::roles::Roles;
use sql_catalog::descriptor::ttl::Ttl;
use sql_catalog_store::image::Image;
use sql_catalog_store::schedules::{self, Schedule, TTL_PREFIX};
use sql_values::error::{SqlError, SqlResult};
use sql_values::identifier::quoted_identifier;
use txn::Mutant;
use txn::db::TxnHandle;

use crate::errors::{listed, notice, warning};
use crate::rewrite::Rewriter;
use crate::secrets::OMITTED_STATEMENT;
use crate::selection::Descriptors;
use crate::state::{DatabasePlan, RestorePlan};

/// The schedules that a restore adds.
pub(crate) struct ScheduleMerge<'a> {
    image: &'a Image,
    plan: &'a RestorePlan,
    /// The roles of the source and of the cluster.
    roles: [Roles; 2],
    resumes: bool,
    placed: PlacedSchedules,
}

/// The result of [`ScheduleMerge`].
#[derive(Default)]
pub(crate) struct PlacedSchedules {
    /// Those that are to run have the source's `next_run`.
    statements: Vec<Schedule>,
    /// The database IDs and names of the TTL schedules to pause.
    paused_ttl: Vec<(u32, String)>,
    pub(crate) notices: Vec<SqlError>,
}

impl<'a> ScheduleMerge<'a> {
    pub(crate) fn new(
        txn: &TxnHandle,
        image: &'a Image,
        plan: &'a RestorePlan,
        roles: [Roles; 2],
    ) -> Self {
        let resumes =
            plan.resumes_schedules || txn.gateway().mutation(Mutant::RestoreResumesSchedules);
        ScheduleMerge { image, plan, roles, resumes, placed: PlacedSchedules::default() }
    }

    /// Adds the schedules of a whole database. A copy has none, because any role that may copy a
    /// template could otherwise make statements run as other roles.
    pub(crate) async fn add_statements(
        &mut self,
        txn: &mut TxnHandle,
        target: &DatabasePlan,
        rewriter: &mut Rewriter,
    ) -> SqlResult<()> {
        if self.plan.copy.is_some() || !self.plan.tables.is_empty() {
            return Ok(());
        }
        let [mut taken, mut incomplete, mut promoted, mut paused] = <[Vec<String>; 4]>::default();
        for old in self.image.schedules(DatabaseId(target.source))? {
            if old.ttl_table.is_some() {
                continue;
            }
            let mut new = Schedule { database: target.target, runs: Vec::new(), ..old.clone() };
            rewriter.id(&mut new.owner);
            let name = quoted_identifier(&new.name);
            if schedules::get(txn, new.database, &new.name).await?.is_some() {
                taken.push(name);
                continue;
            }
            let is_superuser =
                |roles: &Roles, oid| roles.role(oid).is_some_and(|role| role.options.superuser);
            let held_back = if new.statement == OMITTED_STATEMENT {
                Some(&mut incomplete)
            } else if !is_superuser(&self.roles[0], old.owner)
                && is_superuser(&self.roles[1], new.owner)
            {
                Some(&mut promoted)
            } else {
                (!self.resumes || old.next_run.is_none()).then_some(&mut paused)
            };
            if let Some(names) = held_back {
                new.next_run = None;
                names.push(name);
            }
            self.placed.statements.push(new);
        }
        let about = |names: &[String], what: &str| {
            let database = quoted_identifier(&target.name);
            (!names.is_empty()).then(|| format!("{what} in database {database}: {}", listed(names)))
        };
        let notices = [
            about(&taken, "keeping the existing schedules").map(notice),
            about(&incomplete, "schedules lack their secrets and cannot run").map(|text| {
                warning(text).hint(
                    "Create them again. Only an encrypted cluster backup holds their secrets.",
                )
            }),
            about(&promoted, "paused schedules whose owners have become superusers").map(|text| {
                warning(text).hint("Review their statements, then use RESUME SCHEDULE.")
            }),
            about(&paused, "schedules are paused")
                .map(|text| notice(text).hint("Use RESUME SCHEDULE.")),
        ];
        self.placed.notices.extend(notices.into_iter().flatten());
        Ok(())
    }

    /// Adds the TTL schedules of tables that have their old IDs. One that was paused stays so.
    pub(crate) fn add_ttl(
        &mut self,
        target: &DatabasePlan,
        tables: &Descriptors,
        rewriter: &Rewriter,
    ) -> SqlResult<()> {
        let old = self.image.schedules(DatabaseId(target.source))?.into_iter();
        let was_active: BTreeMap<u32, bool> =
            old.filter_map(|old| Some((old.ttl_table?, old.next_run.is_some()))).collect();
        let mut names = Vec::new();
        for table in crate::selection::relations(tables).filter(|table| Ttl::of(table).is_some()) {
            if !self.resumes || was_active.get(&table.id.0) == Some(&false) {
                let name = format!("{TTL_PREFIX}{}", rewriter.mapped(table.id.0));
                self.placed.paused_ttl.push((target.target, name));
                names.push(quoted_identifier(&table.name));
            }
        }
        if !names.is_empty() {
            let database = quoted_identifier(&target.name);
            let names = listed(&names);
            let text =
                format!("row-level TTL is paused for tables in database {database}: {names}");
            let hint = "Find their schedules with SHOW SCHEDULES, and use RESUME SCHEDULE.";
            self.placed.notices.push(notice(text).hint(hint));
        }
        Ok(())
    }

    pub(crate) fn finish(self) -> PlacedSchedules {
        self.placed
    }
}

impl PlacedSchedules {
    /// Writes the schedules. The transaction must have created those of row-level TTL.
    pub(crate) async fn publish(&self, txn: &mut TxnHandle, now: i64) -> SqlResult<()> {
        for (database, name) in &self.paused_ttl {
            if let Some(schedule) = schedules::get(txn, *database, name).await? {
                schedules::put(txn, &Schedule { next_run: None, ..schedule })?;
            }
        }
        for schedule in &self.statements {
            // The times that have passed since the backup are skipped.
            let next_run =
                schedule.next_run.and_then(|_| schedules::next_time(&schedule.cron, now).ok());
            schedules::put(txn, &Schedule { next_run, ..schedule.clone() })?;
        }
        Ok(())
    }
}
