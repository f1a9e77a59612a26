//! Fires event triggers around a DDL statement of the client or of a function.

use std::sync::Arc;

use sql_catalog::descriptor::event_trigger::TriggerEvent;
use sql_ddl::events::Command;
use sql_parse::Ddl;
use sql_statement::DdlEvent;
use sql_statement::context::{StatementContext, loads};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::Datum;

/// A command tag and notices.
type Done = (String, Vec<SqlError>);

/// Fires `ddl_command_start`, and starts to record the statement's changes.
pub(super) async fn before(
    cx: &mut StatementContext<'_>,
    command: &mut Command,
    change: &Ddl,
) -> SqlResult<()> {
    // The later triggers must see the finished change and be able to undo it, so it is no job.
    cx.open.set_alone(false);
    cx.open.change = None;
    fire(cx, command, TriggerEvent::Start, Vec::new()).await?;
    command.begin(&mut cx.editor(), change).await
}

/// Fires `sql_drop` and `ddl_command_end` if the statement has succeeded.
pub(super) async fn after(
    cx: &mut StatementContext<'_>,
    mut command: Command,
    change: &Ddl,
    done: SqlResult<Done>,
) -> SqlResult<Done> {
    let journal = command.end(&mut cx.editor());
    let (tag, notices) = done?;
    // The statement's notices precede those of the triggers.
    for notice in notices.into_iter().filter(|notice| cx.session.settings.wants(notice)) {
        cx.session.resources.advisory.warn(notice);
    }
    loads::apply_loads(cx).await?;
    let report = command.report(&mut cx.editor(), change, journal).await?;
    if !report.dropped.is_empty() {
        fire(cx, &command, TriggerEvent::Drop, report.dropped).await?;
    }
    fire(cx, &command, TriggerEvent::End, report.commands).await?;
    Ok((tag, Vec::new()))
}

async fn fire(
    cx: &mut StatementContext<'_>,
    command: &Command,
    event: TriggerEvent,
    rows: Vec<Vec<Datum>>,
) -> SqlResult<()> {
    let triggers = command.triggers(&mut cx.editor()).await?;
    let details = Arc::new(DdlEvent { event, tag: command.tag.clone(), rows });
    for trigger in triggers.iter().filter(|trigger| trigger.event == event) {
        cx.fire_event_trigger(trigger.function, &details).await?;
    }
    Ok(())
}
