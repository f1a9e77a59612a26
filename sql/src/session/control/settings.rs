//! Settings: SET, SHOW, RESET.

use sql_exec::sink::ResultSink;
use sql_parse::{Reset, Set, SetValue, Show, TransactionModes};
use sql_plan::OutputColumn;
use sql_settings::settings::fixed;
use sql_settings::settings::{Settings, level_named};
use sql_statement::context::set_config::{authorize_role, check_may_set};
use sql_statement::context::transaction::State;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::{Run, Tag, transaction};
use crate::session::Session;
use crate::session::reply::{report_parameters, text_column, text_rows};

impl Run for Set {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        let Set { name, value, local } = self;
        if *local && !session.state.in_block() && !session.query.is_block {
            let text = "SET LOCAL can only be used in transaction blocks";
            session.notify(SqlError::new(SqlState::NO_ACTIVE_SQL_TRANSACTION, text), sink)?;
        }
        let value = match value {
            SetValue::Default => None,
            SetValue::Values(values) => Some(values.join(", ")),
        };
        session.ensure_open();
        if Settings::is_role(name) {
            become_role(session, name, value.as_deref(), *local).await?;
            return Ok("SET".into());
        }
        check_may_set(&mut session.statement_context()?, name).await?;
        if set_of_transaction(session, name, value.as_deref())? {
            return Ok("SET".into());
        }
        let value = match value {
            Some(value) if name == "default_text_search_config" => {
                Some(search_configuration(session, value).await?)
            }
            value => value,
        };
        if let Some((name, value)) = session.settings.set(name, value.as_deref(), *local)? {
            sink.parameter(&name, &value)?;
        }
        Ok("SET".into())
    }

    fn leaves_no_state(&self) -> bool {
        true
    }
}

/// Returns the qualified name of a user's text search configuration, or a built-in one's as it is.
async fn search_configuration(session: &mut Session, name: String) -> SqlResult<String> {
    use sql_values::identifier::quoted_identifier;
    let find = |environment: &sql_planner::bind::Environment<'_>| {
        let catalog = environment.catalog;
        let ty = sql_values::types::SqlType::RegConfig;
        let oid = sql_functions::resolve_search_object(catalog, ty, &name)?.as_i64().unwrap_or(0);
        let id = sql_catalog::descriptor::TableId(oid as u32);
        let is_built_in = id.0 < sql_catalog::descriptor::definition::FIRST_USER_OID;
        if is_built_in { Ok(None) } else { catalog.descriptor_by_id(id) }
    };
    let found = session.statement_context()?.bind_with(&[], find).await.map_err(|error| {
        let text =
            format!("invalid value for parameter \"default_text_search_config\": \"{name}\"");
        let is_missing = error.state == SqlState::UNDEFINED_OBJECT;
        if is_missing { SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text) } else { error }
    })?;
    Ok(match found.as_ref().and_then(|found| Some((&found.schema, found.search_object()?.0))) {
        Some((schema, own)) => format!("{}.{}", quoted_identifier(schema), quoted_identifier(own)),
        None => name,
    })
}

impl Run for Reset {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        session.ensure_open();
        let changes = match &self.0 {
            Some(name) if Settings::is_role(name) => {
                become_role(session, name, None, false).await?;
                Vec::new()
            }
            Some(name) => {
                check_may_set(&mut session.statement_context()?, name).await?;
                session.settings.set(name, None, false)?.into_iter().collect()
            }
            None => session.settings.reset(),
        };
        report_parameters(sink, &changes)?;
        Ok("RESET".into())
    }
}

impl Run for Show {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        if fixed::is_private(&self.0) {
            let role = session.statement_context()?.current_role().await?;
            fixed::check_readable(&self.0, role.bound.as_deref())?;
        }
        show(session, &self.0, sink)?;
        Ok("SHOW".into())
    }

    fn leaves_no_state(&self) -> bool {
        true
    }

    fn columns(&self) -> Option<Vec<OutputColumn>> {
        Some(match self.0.as_str() {
            "all" => OF_ALL.into_iter().map(text_column).collect(),
            name => vec![text_column(&Settings::name_of(name))],
        })
    }
}

/// The columns of SHOW ALL.
const OF_ALL: [&str; 3] = ["name", "setting", "description"];

/// Runs SET ROLE or SET SESSION AUTHORIZATION. A denied request changes nothing.
async fn become_role(
    session: &mut Session,
    key: &str,
    role: Option<&str>,
    local: bool,
) -> SqlResult<()> {
    let mut settings = session.settings.clone();
    settings.set_role(key, role, local);
    authorize_role(&mut session.statement_context()?, &settings, key, role.is_none()).await?;
    session.settings = settings;
    Ok(())
}

/// Sets a transaction characteristic. Returns false for any other setting.
fn set_of_transaction(session: &mut Session, name: &str, value: Option<&str>) -> SqlResult<bool> {
    if !Settings::is_of_transaction(name) {
        return Ok(false);
    }
    let value = match value {
        Some(value) => session.settings.checked(name, Some(value))?,
        None => session.settings.get(&format!("default_{name}")).unwrap_or_default(),
    };
    if name == "transaction_read_only" {
        let read_only = Some(value == "on");
        transaction::set_modes(
            session,
            false,
            &TransactionModes { read_only, ..TransactionModes::default() },
        )?;
    }
    if name == "transaction_deferrable" {
        let deferrable = Some(value == "on");
        transaction::set_modes(
            session,
            false,
            &TransactionModes { deferrable, ..TransactionModes::default() },
        )?;
    }
    if name == "transaction_isolation" {
        let isolation = level_named(&value);
        transaction::set_modes(
            session,
            false,
            &TransactionModes { isolation, ..TransactionModes::default() },
        )?;
    }
    Ok(true)
}

fn show(session: &mut Session, name: &str, sink: &mut dyn ResultSink) -> SqlResult<()> {
    if name == "all" {
        let columns: Vec<_> = OF_ALL.into_iter().map(text_column).collect();
        sink.columns(&columns)?;
        // The role's privileges are in the catalog, which SHOW ALL must not wait for.
        let all = session.settings.all().into_iter().filter(|(name, _)| !fixed::is_private(name));
        for (name, value) in all {
            sink.row(&[Datum::text(name), Datum::text(value), Datum::text("")])?;
        }
        return Ok(());
    }
    let modes = match &session.state {
        State::Open(open) => open.modes(),
        _ => session.settings.present().modes,
    };
    let value = session.settings.of_transaction(name, modes).or_else(|| session.settings.get(name));
    let value = value.ok_or_else(|| {
        let text = format!("unrecognized configuration parameter \"{name}\"");
        SqlError::new(SqlState::UNDEFINED_OBJECT, text)
    })?;
    text_rows(sink, &Settings::name_of(name), &[value])
}
