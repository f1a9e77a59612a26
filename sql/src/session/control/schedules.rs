//! SHOW SCHEDULES.

use sql_catalog_store::schedules;
use sql_catalog_store::store::roles_now;
use sql_exec::sink::ResultSink;
use sql_parse::ShowSchedules;
use sql_plan::OutputColumn;
use sql_records::jobs::Job;
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType};

use super::{Run, Tag, number, output};
use crate::session::Session;

const COLUMNS: [(&str, SqlType); 10] = [
    ("name", SqlType::Text),
    ("owner", SqlType::Text),
    ("recurrence", SqlType::Text),
    ("status", SqlType::Text),
    ("next_run", SqlType::TimestampTz(None)),
    ("last_run", SqlType::TimestampTz(None)),
    ("last_job_id", SqlType::Int8),
    ("last_status", SqlType::Text),
    ("last_error", SqlType::Text),
    ("statement", SqlType::Text),
];

impl Run for ShowSchedules {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        let mut cx = session.statement_context()?;
        let authority = cx.current_role().await?.bound;
        let roles = roles_now(&cx.session.engine.db).await?.unwrap_or_default();
        sink.columns(&output(&COLUMNS))?;
        for mut schedule in schedules::all(&mut cx.open.txn).await? {
            let is_shown = schedule.database == cx.session.engine.database.0
                && self.only.as_ref().is_none_or(|name| *name == schedule.name)
                && schedules::resolve(&mut cx.open.txn, &mut schedule).await?
                && authority.as_ref().is_none_or(|role| role.has_role(schedule.owner));
            if !is_shown {
                continue;
            }
            let last = schedules::last_run(&mut cx.open.txn, &schedule).await?;
            let last = last.as_ref();
            sink.row(&[
                Datum::text(schedule.name),
                Datum::text(cx.session.name_of_role(&roles, schedule.owner)),
                Datum::text(schedule.cron),
                Datum::text(if schedule.next_run.is_some() { "active" } else { "paused" }),
                schedule.next_run.map_or(Datum::Null, Datum::TimestampTz),
                last.map_or(Datum::Null, |run| Datum::TimestampTz(run.created)),
                last.map_or(Datum::Null, |run| number(run.id.into())),
                last.map_or(Datum::Null, |run| Datum::text(run.status().name())),
                last.and_then(Job::error).map_or(Datum::Null, |error| Datum::text(error.message)),
                Datum::text(schedule.description),
            ])?;
        }
        Ok("SHOW".into())
    }

    fn columns(&self) -> Option<Vec<OutputColumn>> {
        Some(output(&COLUMNS))
    }
}
