//! SET, RESET and SHOW CLUSTER SETTING, ALTER SYSTEM, and SHOW EVENTS.

use sql_values::error::SqlResult;
use sql_values::identifier::quoted_identifier;
use sqlparser::tokenizer::Token;

use super::settings::{set_value, setting_name};
use crate::cursor::Cursor;

/// A change of a cluster setting.
#[derive(Clone, Debug)]
pub struct SetClusterSetting {
    /// The command tag.
    pub tag: &'static str,
    /// The setting, in lower case. `None` means RESET ALL.
    pub name: Option<String>,
    /// The new value. `None` restores the default.
    pub value: Option<String>,
}

impl SetClusterSetting {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, word: &str) -> SqlResult<Option<Self>> {
        let (tag, is_reset) = match word {
            "alter" if cursor.eat("system") => {
                let is_reset = cursor.eat("reset");
                if !is_reset {
                    cursor.expect("set")?;
                }
                ("ALTER SYSTEM", is_reset)
            }
            "set" if cursor.eat("cluster setting") => ("SET CLUSTER SETTING", false),
            "reset" if cursor.eat("cluster setting") => ("RESET CLUSTER SETTING", true),
            _ => return Ok(None),
        };
        if is_reset && cursor.eat("all") {
            return Ok(Some(SetClusterSetting { tag, name: None, value: None }));
        }
        let name = setting_name(cursor)?;
        if !is_reset && !cursor.eat_token(&Token::Eq) {
            cursor.expect("to")?;
        }
        if is_reset || cursor.eat("default") {
            return Ok(Some(SetClusterSetting { tag, name: Some(name), value: None }));
        }
        let mut values = cursor.list(|cursor| set_value(cursor))?;
        if name == "search_path" {
            values = values.iter().map(|schema| quoted_identifier(schema)).collect();
        }
        Ok(Some(SetClusterSetting { tag, name: Some(name), value: Some(values.join(", ")) }))
    }
}

/// SHOW CLUSTER SETTING with a name, or SHOW CLUSTER SETTINGS.
#[derive(Clone, Debug)]
pub struct ShowClusterSettings(pub Option<String>);

impl ShowClusterSettings {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        if cursor.eat("cluster setting") {
            return Ok(Some(ShowClusterSettings(Some(setting_name(cursor)?))));
        }
        let is_all = cursor.eat("cluster settings") || cursor.eat("all cluster settings");
        Ok(is_all.then_some(ShowClusterSettings(None)))
    }
}

/// SHOW EVENTS.
#[derive(Clone, Copy, Debug)]
pub struct ShowEvents;

impl ShowEvents {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        Ok((cursor.eat("events") && cursor.at_end()).then_some(ShowEvents))
    }
}
