//! RAISE and GET DIAGNOSTICS.

use sql_parse::procedural::Raise;
use sql_plan::OutputColumn;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType, TextFormat};

use super::Interpreter;
use super::conditions::state_of;
use super::extra_checks::with_setting;
use crate::plpgsql_code::program::{Source, Target};

/// The source routine that PostgreSQL reports for RAISE.
const RAISE_ROUTINE: &str = "exec_stmt_raise";

/// True for an error made by [`SqlError::unsupported`].
pub(super) fn is_refusal(error: &SqlError) -> bool {
    let routine = error.object.as_ref().and_then(|object| object.routine.as_deref());
    error.state == SqlState::FEATURE_NOT_SUPPORTED
        && error.message.ends_with(" is not supported")
        && routine != Some(RAISE_ROUTINE)
}

/// A SQLSTATE that a function names.
pub(super) fn named(condition: &str) -> SqlResult<SqlState> {
    let Some(state) = state_of(condition) else {
        let text = format!("unrecognized exception condition \"{condition}\"");
        return Err(SqlError::new(SqlState::UNDEFINED_OBJECT, text));
    };
    Ok(SqlState::new(&state))
}

impl Interpreter<'_, '_> {
    pub(super) async fn raise(
        &mut self,
        raise: &Raise,
        args: &[Source],
        options: &[Source],
    ) -> SqlResult<()> {
        let level = raise.level.as_deref().unwrap_or("exception");
        let is_bare =
            raise.format.is_none() && raise.condition.is_none() && raise.options.is_empty();
        if is_bare {
            return Err(self.state.caught.as_deref().cloned().unwrap_or_else(|| {
                let text = "RAISE without parameters cannot be used outside an exception handler";
                SqlError::new(SqlState::new("0Z002"), text)
            }));
        }
        let mut state = match &raise.condition {
            Some(condition) => Some(named(condition)?),
            None => None,
        };
        let mut message = match &raise.format {
            Some(format) => Some(self.formatted(format, args).await?),
            None => None,
        };
        let mut error = SqlError::new(SqlState::new("P0001"), "");
        error.object.get_or_insert_default().routine = Some(RAISE_ROUTINE.to_owned());
        let mut condition = raise.condition.clone();
        for (at, ((option, _), value)) in raise.options.iter().zip(options).enumerate() {
            let value = self.text_of(value).await?.ok_or_else(|| {
                SqlError::new(
                    SqlState::NULL_VALUE_NOT_ALLOWED,
                    "RAISE statement option cannot be null",
                )
            })?;
            if option == "message" && message.is_some()
                || option == "errcode" && state.is_some()
                || raise.options[..at].iter().any(|(earlier, _)| earlier == option)
            {
                let text = format!("RAISE option already specified: {}", option.to_uppercase());
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
            }
            let object = error.object.get_or_insert_default();
            match option.as_str() {
                "message" => message = Some(value),
                "detail" => error.detail = Some(value),
                "hint" => error.hint = Some(value),
                "errcode" => (state, condition) = (Some(named(&value)?), Some(value)),
                "column" => object.column = Some(value),
                "constraint" => object.constraint = Some(value),
                "datatype" => object.datatype = Some(value),
                "table" => object.table = Some(value),
                "schema" => object.schema = Some(value),
                _ => {
                    let text = format!("unrecognized RAISE statement option \"{option}\"");
                    return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
                }
            }
        }
        error.state = state.unwrap_or(match level {
            "exception" => error.state,
            "warning" => SqlState::WARNING,
            _ => SqlState::SUCCESSFUL_COMPLETION,
        });
        error.message = message.or(condition).unwrap_or_else(|| error.state.as_str().to_owned());
        const LEVELS: [&str; 6] = ["DEBUG", "LOG", "NOTICE", "WARNING", "ERROR", "INFO"];
        let rank =
            |name: &str| LEVELS.iter().position(|known| name.to_uppercase().starts_with(known));
        let Some(level) = rank(level) else { return Err(error) };
        let changed = self.cx.open.assignments.current()?;
        let least =
            changed.as_deref().unwrap_or(self.cx.session.settings).get("client_min_messages");
        // As a threshold, INFO lies between LOG and NOTICE.
        let least = least.filter(|least| least != "info").unwrap_or_else(|| "notice".to_owned());
        if Some(level) >= rank(&least) {
            error.object.get_or_insert_default().severity = Some(LEVELS[level]);
            self.cx.session.resources.advisory.raise(self.frame.locate(error))?;
        }
        Ok(())
    }

    pub(super) async fn assert(
        &mut self,
        condition: &Source,
        message: Option<&Source>,
    ) -> SqlResult<()> {
        let is_off = |value: &str| matches!(value, "off" | "false");
        if with_setting(self.cx, "plpgsql.check_asserts", is_off) == Some(true)
            || self.holds(condition).await?
        {
            return Ok(());
        }
        let text = match message {
            Some(message) => self.text_of(message).await?,
            None => None,
        };
        let text = text.unwrap_or_else(|| "assertion failed".to_owned());
        Err(SqlError::new(SqlState::new("P0004"), text))
    }

    /// Substitutes arguments for `%` in a message.
    async fn formatted(&mut self, format: &str, args: &[Source]) -> SqlResult<String> {
        let mut message = String::new();
        let mut args = args.iter();
        let mut chars = format.chars().peekable();
        while let Some(c) = chars.next() {
            if c != '%' {
                message.push(c);
            } else if chars.next_if_eq(&'%').is_some() {
                message.push('%');
            } else {
                let arg = args.next().ok_or_else(|| {
                    SqlError::new(SqlState::SYNTAX_ERROR, "too few parameters specified for RAISE")
                })?;
                let shown = self.shown(arg).await?;
                self.state.held.pool().check_value(message.len() + shown.len())?;
                message += &shown;
            }
        }
        if args.next().is_some() {
            let text = "too many parameters specified for RAISE";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
        }
        Ok(message)
    }

    /// Evaluates an expression to its text output.
    async fn shown(&mut self, source: &Source) -> SqlResult<String> {
        let (value, ty) = self.value(source, None).await?;
        let (value, ty) = match ty.may_show_names() {
            true => (Box::pin(self.cx.cast(value, ty, SqlType::Text)).await?, SqlType::Text),
            false => (value, ty),
        };
        let settings = self.cx.open.assignments.current()?;
        let present = settings.as_deref().unwrap_or(self.cx.session.settings).present();
        let format = TextFormat::new(&present.time_zone, self.cx.session.statement_time)
            .with_style(present.style);
        self.state.held.pool().check_value(value.shown_bytes(format.style))?;
        Ok(match value {
            Datum::Null => "<NULL>".to_owned(),
            value => value.to_text(ty, &format),
        })
    }

    pub(super) async fn diagnostics(
        &mut self,
        is_stacked: bool,
        items: &[(Target, String)],
    ) -> SqlResult<()> {
        for (target, item) in items {
            let error = self.state.caught.clone();
            let object = error.as_ref().and_then(|error| error.object.clone()).unwrap_or_default();
            let of = |text: Option<String>| Datum::text(text.unwrap_or_default());
            let (value, ty) = match (item.as_str(), &error) {
                ("row_count", _) if !is_stacked => (Datum::Int8(self.count as i64), SqlType::Int8),
                ("pg_context", _) => {
                    (Datum::text(self.cx.open.call_state.context()), SqlType::Text)
                }
                (_, Some(error)) if is_stacked => {
                    let value = match item.as_str() {
                        "returned_sqlstate" => Datum::text(error.state.as_str()),
                        "message_text" => Datum::text(error.message.as_str()),
                        "pg_exception_detail" => of(error.detail.clone()),
                        "pg_exception_hint" => of(error.hint.clone()),
                        "pg_exception_context" => of(object.context),
                        "column_name" => of(object.column),
                        "constraint_name" => of(object.constraint),
                        "pg_datatype_name" => of(object.datatype),
                        "table_name" => of(object.table),
                        "schema_name" => of(object.schema),
                        _ => return Err(unknown(item)),
                    };
                    (value, SqlType::Text)
                }
                (_, None) if is_stacked => {
                    let text =
                        "GET STACKED DIAGNOSTICS cannot be used outside an exception handler";
                    return Err(SqlError::new(SqlState::new("0Z002"), text));
                }
                _ => return Err(unknown(item)),
            };
            let columns = [OutputColumn::new("", ty)];
            self.put(std::slice::from_ref(target), &columns, Some(vec![value])).await?;
        }
        Ok(())
    }
}

fn unknown(item: &str) -> SqlError {
    let text = format!("unrecognized GET DIAGNOSTICS item \"{item}\"");
    SqlError::new(SqlState::SYNTAX_ERROR, text)
}
