//! EXPLAIN and its options.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sqlparser::tokenizer::Token;

use crate::control::set_value;
use crate::cursor::Cursor;
use crate::ddl::{Ddl, Distribute};
use crate::query;
use crate::statement::{ExplainFormat, ExplainOptions, ExplainSerialize, Statement};

/// Parses the rest of an EXPLAIN statement.
pub(crate) fn parse(cursor: &mut Cursor<'_>) -> SqlResult<Statement> {
    let options = options(cursor)?;
    let statement = match cursor.eat("execute") {
        true => query::execute(cursor)?,
        false if cursor.is_at(3, "distribute") && cursor.eat("alter") => {
            let change = Distribute::parse(cursor, "alter")?.ok_or_else(|| cursor.error())?;
            cursor.finish().map(|()| Statement::Ddl(Ddl::Distribute(change)))?
        }
        false => {
            Statement::Query(Box::new(query::parse(cursor.source, cursor.rest(), cursor.end)?))
        }
    };
    Ok(Statement::Explain { options, statement: Box::new(statement) })
}

fn options(cursor: &mut Cursor<'_>) -> SqlResult<ExplainOptions> {
    let mut analyze = false;
    let mut verbose = false;
    let mut costs = true;
    let mut timing = true;
    let mut summary = None;
    let mut buffers = true;
    let mut format = ExplainFormat::Text;
    let mut settings = false;
    let mut memory = false;
    let mut wal = false;
    let mut is_generic = false;
    let mut serialize = None;
    let mut network = false;
    let has_list = matches!(cursor.peek(), Some(Token::LParen))
        && cursor.tokens.get(cursor.index + 1).is_none_or(|next| next.token != Token::LParen)
        && !["select", "with", "values", "table"].iter().any(|word| cursor.is_at(1, word));
    if has_list {
        cursor.index += 1;
        let list = cursor.list(|cursor| {
            let name = cursor.ident()?;
            Ok(match cursor.peek() {
                Some(Token::Comma | Token::RParen) => (name, "on".to_owned()),
                _ => (name, set_value(cursor)?.to_ascii_lowercase()),
            })
        })?;
        cursor.expect_token(&Token::RParen)?;
        for (name, value) in list {
            match name.as_str() {
                "analyze" | "analyse" => analyze = boolean(&name, &value)?,
                "verbose" => verbose = boolean(&name, &value)?,
                "costs" => costs = boolean(&name, &value)?,
                "timing" => timing = boolean(&name, &value)?,
                "summary" => summary = Some(boolean(&name, &value)?),
                "buffers" => buffers = boolean(&name, &value)?,
                "format" => format = format_named(&value)?,
                "settings" => settings = boolean(&name, &value)?,
                "memory" => memory = boolean(&name, &value)?,
                "network" => network = boolean(&name, &value)?,
                "serialize" => serialize = serialization_named(&value)?,
                // Every plan with parameters is generic.
                "generic_plan" => is_generic = boolean(&name, &value)?,
                // A statement writes no log of its own, and counts of zero are not shown.
                "wal" => wal = boolean(&name, &value)?,
                _ => {
                    let text = format!("unrecognized EXPLAIN option \"{name}\"");
                    return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
                }
            }
        }
    } else {
        analyze = cursor.eat("analyze") || cursor.eat("analyse");
        verbose = cursor.eat("verbose");
    }
    for (is_wrong, text) in [
        (wal && !analyze, "EXPLAIN option WAL requires ANALYZE"),
        (serialize.is_some() && !analyze, "EXPLAIN option SERIALIZE requires ANALYZE"),
        (is_generic && analyze, "EXPLAIN options ANALYZE and GENERIC_PLAN cannot be used together"),
    ] {
        if is_wrong {
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
        }
    }
    let summary = summary.unwrap_or(analyze);
    Ok(ExplainOptions {
        analyze,
        verbose,
        costs,
        timing,
        summary,
        buffers,
        settings,
        memory,
        network,
        serialize,
        format,
    })
}

fn boolean(name: &str, value: &str) -> SqlResult<bool> {
    match value {
        "on" | "true" | "1" => Ok(true),
        "off" | "false" | "0" => Ok(false),
        _ => Err(SqlError::new(SqlState::SYNTAX_ERROR, format!("{name} requires a Boolean value"))),
    }
}

fn serialization_named(name: &str) -> SqlResult<Option<ExplainSerialize>> {
    match name {
        "off" | "none" => Ok(None),
        "on" | "text" => Ok(Some(ExplainSerialize::Text)),
        "binary" => Ok(Some(ExplainSerialize::Binary)),
        _ => {
            let text = format!("unrecognized value for EXPLAIN option \"serialize\": \"{name}\"");
            Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text))
        }
    }
}

fn format_named(name: &str) -> SqlResult<ExplainFormat> {
    match name {
        "text" => Ok(ExplainFormat::Text),
        "json" => Ok(ExplainFormat::Json),
        "xml" | "yaml" => Err(SqlError::unsupported(format!("EXPLAIN (FORMAT {name})"))),
        _ => {
            let text = format!("unrecognized value for EXPLAIN option \"format\": \"{name}\"");
            Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text))
        }
    }
}
