//! CREATE, PAUSE, RESUME and DROP SCHEDULE, and the ownership of schedules.

use std::collections::BTreeSet;

use sql_auth::redact;
use sql_catalog_store::schedules::{self, Schedule, TTL_PREFIX};
use sql_exec::sink::Notice;
use sql_parse::{
    Control, CreateSchedule, DropSchedule, PauseSchedule, ResumeSchedule, Script, Statement,
};
use sql_statement::context::editor::CatalogEditor;
use sql_statement::context::roles::authority::denied;
use sql_statement::engine::SqlEngine;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::TxnOptions;

use crate::change::{Done, Run};
use crate::errors::{duplicate_object, notice, skipping, syntax_error, undefined_object};
use crate::rights;

/// The limits keep the schedulers' periodic scan small.
const MAX_SCHEDULES: usize = 1_000;
const MAX_STATEMENT_BYTES: usize = 8 << 10;
/// Only superusers can create the last of the cluster's schedules.
const RESERVED_SCHEDULES: usize = 100;
/// The most schedules of a role that is not a superuser.
const MAX_PER_ROLE: usize = 200;
/// The settings that determine what a statement's text means.
const SETTINGS: [&str; 4] = ["search_path", "TimeZone", "DateStyle", "IntervalStyle"];

impl Run for CreateSchedule {
    const NAME: &str = "CREATE SCHEDULE";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        rights::check_may_create_schemas(cx).await?;
        if self.name.starts_with(TTL_PREFIX) {
            let text = format!("the prefix \"{TTL_PREFIX}\" is reserved for row-level TTL");
            return Err(SqlError::new(SqlState::RESERVED_NAME, text));
        }
        let database = cx.session.engine.database.0;
        if schedules::get(&mut cx.open.txn, database, &self.name).await?.is_some() {
            let text = format!("schedule \"{}\" already exists", self.name);
            return match self.if_not_exists {
                true => Ok((Self::NAME.into(), vec![notice(format!("{text}, skipping"))])),
                false => Err(duplicate_object(text)),
            };
        }
        let next_run = Some(schedules::next_time(&self.cron, cx.session.statement_time)?);
        let checked = check_statement(cx, &self.statement).await;
        checked.map_err(|error| SqlError { position: None, ..error })?;
        Box::pin(take_room(cx, &self.name)).await?;
        let setting = |name: &str| Some((name.to_owned(), cx.session.settings.get(name)?));
        let schedule = Schedule {
            database,
            name: self.name.clone(),
            cron: self.cron.clone(),
            statement: self.statement.clone(),
            description: redact::statement(&self.statement).into_owned(),
            owner: cx.current_role.role,
            settings: SETTINGS.into_iter().filter_map(setting).collect(),
            next_run,
            ..Schedule::default()
        };
        schedules::put(&mut cx.open.txn, &schedule)?;
        Ok((Self::NAME.into(), Vec::new()))
    }
}

/// Counts a new schedule against the limits of the cluster and of the current role.
async fn take_room(cx: &mut CatalogEditor<'_>, name: &str) -> SqlResult<()> {
    let role = cx.current_role.role;
    let is_superuser = cx.current_role.bound.is_none();
    if !is_superuser {
        // Concurrent transactions would each see the whole share as free.
        schedules::lock_quota(&mut cx.open.txn, role).await?;
    }
    let mut all = committed(cx.session.engine, |known| known.ttl_table.is_none()).await?;
    let database = cx.session.engine.database.0;
    let created = cx.open.call_state.lock().new_schedules.clone();
    let here = all.iter().filter(|known| known.database == database);
    let names: BTreeSet<String> = here.map(|known| known.name.clone()).collect();
    let mut pending = vec![name.to_owned()];
    for earlier in created {
        if let Some(schedule) = schedules::get(&mut cx.open.txn, database, &earlier).await? {
            // It may replace a committed schedule that the transaction has dropped.
            if !names.contains(&earlier) {
                all.push(schedule);
            }
            pending.push(earlier);
        }
    }
    let text = if all.len() >= MAX_SCHEDULES {
        format!("a cluster can have at most {MAX_SCHEDULES} schedules")
    } else if !is_superuser && all.len() >= MAX_SCHEDULES - RESERVED_SCHEDULES {
        format!(
            "the last {RESERVED_SCHEDULES} of {MAX_SCHEDULES} schedules are reserved for superusers"
        )
    } else if !is_superuser && all.iter().filter(|one| one.owner == role).count() >= MAX_PER_ROLE {
        format!("a role can have at most {MAX_PER_ROLE} schedules")
    } else {
        cx.open.call_state.lock().new_schedules = pending;
        return Ok(());
    };
    Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text))
}

/// Reports the errors that would fail every run.
async fn check_statement(cx: &mut CatalogEditor<'_>, text: &str) -> SqlResult<()> {
    if text.len() > MAX_STATEMENT_BYTES {
        let text = format!("a scheduled statement can have at most {MAX_STATEMENT_BYTES} bytes");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text)
            .hint("Put the work into a procedure, and schedule a CALL."));
    }
    let mut script = Script::read(text, &cx.memory())?;
    let (Some(parsed), None) = (script.next().transpose()?, script.next()) else {
        return Err(syntax_error("a schedule needs one statement"));
    };
    match &parsed.statement {
        Statement::Query(query) => {
            let plan = cx.plan(query, &parsed.text, &[]).await?;
            if !plan.parameters.is_empty() {
                let text = "a scheduled statement cannot have parameters";
                return Err(SqlError::new(SqlState::UNDEFINED_PARAMETER, text));
            }
            cx.check_needs(&plan).await.map(drop)
        }
        Statement::Unsupported(what) => Err(SqlError::unsupported(what)),
        Statement::Copy(_)
        | Statement::Execute { .. }
        | Statement::DeclareCursor(_)
        | Statement::Fetch { .. }
        | Statement::Control(
            Control::Begin(_)
            | Control::Commit(_)
            | Control::Rollback(_)
            | Control::Set(_)
            | Control::Prepare(_)
            | Control::Listen(_),
        ) => Err(SqlError::unsupported("scheduling a statement that needs a client session")),
        // A failed run of a backup raises the operator's alert.
        _ if sql_records::jobs::is_backup_statement(text) => {
            cx.current_role.check_superuser("schedule a backup")
        }
        _ => Ok(()),
    }
}

impl Run for PauseSchedule {
    const NAME: &str = "PAUSE SCHEDULE";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let schedule = find_owned(cx, &self.0).await?;
        schedules::put(&mut cx.open.txn, &Schedule { next_run: None, ..schedule })?;
        Ok((Self::NAME.into(), Vec::new()))
    }
}

impl Run for ResumeSchedule {
    const NAME: &str = "RESUME SCHEDULE";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let mut schedule = find_owned(cx, &self.0).await?;
        let next = schedules::next_time(&schedule.cron, cx.session.statement_time)?;
        schedule.next_run.get_or_insert(next);
        schedules::put(&mut cx.open.txn, &schedule)?;
        Ok((Self::NAME.into(), Vec::new()))
    }
}

impl Run for DropSchedule {
    const NAME: &str = "DROP SCHEDULE";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let schedule = match find_owned(cx, &self.name).await {
            Err(error) if self.if_exists && error.state == SqlState::UNDEFINED_OBJECT => {
                return Ok((Self::NAME.into(), vec![skipping(&error)]));
            }
            found => found?,
        };
        if schedule.ttl_table.is_some() {
            let text = format!("schedule \"{}\" belongs to a table's row-level TTL", self.name);
            return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, text)
                .hint("Use ALTER TABLE ... RESET (ttl)."));
        }
        schedules::delete(&mut cx.open.txn, schedule.database, &schedule.name)?;
        Ok((Self::NAME.into(), Vec::new()))
    }
}

/// Reads a schedule that the current role may change.
async fn find_owned(cx: &mut CatalogEditor<'_>, name: &str) -> SqlResult<Schedule> {
    let txn = &mut cx.open.txn;
    let database = cx.session.engine.database.0;
    let unknown = || undefined_object(format!("schedule \"{name}\" does not exist"));
    let mut schedule = schedules::get(txn, database, name).await?.ok_or_else(unknown)?;
    schedules::resolve(txn, &mut schedule).await?;
    if cx.current_role.bound.as_ref().is_some_and(|role| !role.has_role(schedule.owner)) {
        return Err(denied(format!("must be owner of schedule {name}")));
    }
    Ok(schedule)
}

/// Lists schedules outside the statement's transaction, which would conflict with every run.
async fn committed(
    engine: &SqlEngine,
    filter: impl Fn(&Schedule) -> bool,
) -> SqlResult<Vec<Schedule>> {
    let mut txn = engine.db.begin(TxnOptions::default());
    Ok(schedules::all(&mut txn).await?.into_iter().filter(filter).collect())
}

/// Lists a role's schedules in all databases. TTL schedules follow their tables instead.
pub(super) async fn owned_by(cx: &mut CatalogEditor<'_>, role: u32) -> SqlResult<Vec<Schedule>> {
    let is_owned = |schedule: &Schedule| schedule.owner == role && schedule.ttl_table.is_none();
    let mut owned = Vec::new();
    for listed in committed(cx.session.engine, is_owned).await? {
        let txn = &mut cx.open.txn;
        owned.extend(schedules::get(txn, listed.database, &listed.name).await?.filter(is_owned));
    }
    Ok(owned)
}

/// Gives a role's schedules in this database to `heir`, or drops them. A transferred schedule is
/// paused, because its statement would otherwise gain the new owner's privileges unseen.
pub(super) async fn disown(
    cx: &mut CatalogEditor<'_>,
    role: u32,
    heir: Option<u32>,
) -> SqlResult<Vec<Notice>> {
    let database = cx.session.engine.database.0;
    let mut notices = Vec::new();
    for schedule in owned_by(cx, role).await? {
        let txn = &mut cx.open.txn;
        match heir {
            _ if schedule.database != database => {}
            None => schedules::delete(txn, database, &schedule.name)?,
            Some(owner) => {
                let text = format!("schedule \"{}\" is paused for its new owner", schedule.name);
                notices.push(notice(text).hint("Review its statement, then use RESUME SCHEDULE."));
                schedules::put(txn, &Schedule { owner, next_run: None, ..schedule })?;
            }
        }
    }
    Ok(notices)
}

/// Drops the schedules of a database.
pub(crate) async fn drop_all_in(cx: &mut CatalogEditor<'_>, database: u32) -> SqlResult<()> {
    for schedule in committed(cx.session.engine, |known| known.database == database).await? {
        schedules::delete(&mut cx.open.txn, database, &schedule.name)?;
    }
    Ok(())
}
