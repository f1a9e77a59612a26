//! Statements for cluster settings and the event log.

use sql_exec::sink::ResultSink;
use sql_parse::{SetClusterSetting, ShowClusterSettings, ShowEvents};
use sql_plan::OutputColumn;
use sql_rows::OrSql;
use sql_settings::settings::cluster;
use sql_statement::engine::EPOCH_MS;
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType};
use txn::zone_config::change_setting;

use super::{Run, Tag, number, output};
use crate::session::Session;
use crate::session::reply::{text_column, text_rows};

const SETTING_COLUMNS: [&str; 6] =
    ["name", "value", "default_value", "type", "source", "description"];
const EVENT_COLUMNS: [(&str, SqlType); 5] = [
    ("time", SqlType::TimestampTz(None)),
    ("node_id", SqlType::Int8),
    ("kind", SqlType::Text),
    ("user_name", SqlType::Text),
    ("message", SqlType::Text),
];

async fn check_superuser(session: &mut Session, to: &str) -> SqlResult<()> {
    let mut cx = session.statement_context()?;
    cx.current_role = cx.current_role().await?;
    cx.current_role.check_superuser(to)
}

impl Run for SetClusterSetting {
    async fn run(&self, session: &mut Session, _: &mut dyn ResultSink) -> SqlResult<Tag> {
        session.forbid_transaction(self.tag)?;
        check_superuser(session, "change cluster settings").await?;
        let change = self.name.as_ref().map(|name| cluster::validate(name, self.value.as_deref()));
        let change = change.transpose()?;
        let engine = session.engine.clone();
        if let (Some((name, Some(value))), Some(check)) = (&change, engine.check_setting.get()) {
            check(name, value)?;
        }
        let message = match &change {
            Some((name, Some(value))) => format!("{name} = {value}"),
            Some((name, None)) => format!("{name} was reset"),
            None => "all settings were reset".to_owned(),
        };
        // Its own transaction lets the statement undo a cluster-wide read-only default.
        let _commits = session.interrupt.commits();
        session.running.commits_apart = true;
        let mut commit = Box::pin(change_setting(&engine.db, change));
        session.interrupt.await_outcome(commit.as_mut()).await.or_sql()?;
        session.running.commits_apart = false;
        let user = session.client.login.name();
        tracing::info!(?user, change = ?message, "a cluster setting was changed");
        engine.events.record("setting", user, &message);
        Ok(self.tag.into())
    }
}

impl Run for ShowClusterSettings {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        check_superuser(session, "see cluster settings").await?;
        let settings = session.engine.db.settings();
        if let Some(name) = &self.0 {
            text_rows(sink, name, &[cluster::value_of(settings, name)?])?;
            return Ok("SHOW".into());
        }
        sink.columns(&SETTING_COLUMNS.map(text_column))?;
        for row in cluster::describe(settings) {
            let texts = [row.name, &row.value, &row.default, row.kind, row.source, row.description];
            sink.row(&texts.map(Datum::text))?;
        }
        Ok("SHOW".into())
    }

    fn columns(&self) -> Option<Vec<OutputColumn>> {
        Some(match &self.0 {
            Some(name) => vec![text_column(name)],
            None => SETTING_COLUMNS.map(text_column).into(),
        })
    }
}

impl Run for ShowEvents {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        check_superuser(session, "see the event log").await?;
        let events = session.engine.events.recent().await;
        sink.columns(&output(&EVENT_COLUMNS))?;
        for event in events {
            sink.row(&[
                Datum::TimestampTz((event.unix_ms as i64 - EPOCH_MS) * 1_000),
                number(event.node),
                Datum::text(event.kind),
                if event.user.is_empty() { Datum::Null } else { Datum::text(event.user) },
                Datum::text(event.message),
            ])?;
        }
        Ok("SHOW".into())
    }

    fn columns(&self) -> Option<Vec<OutputColumn>> {
        Some(output(&EVENT_COLUMNS))
    }
}
