//! CREATE and DROP EXTENSION. Built-in extensions are always installed, and migrations may request
//! them.

use sql_catalog::system::EXTENSIONS;
use sql_parse::{CreateExtension, DropExtension};
use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::changer::{Done, Run, SchemaChanger};
use crate::errors::{notice, undefined_object};

fn is_built_in(name: &str) -> bool {
    EXTENSIONS.iter().any(|(_, known, _)| *known == name)
}

impl Run for CreateExtension {
    const NAME: &str = "CREATE EXTENSION";

    async fn run(&self, _: &mut SchemaChanger<'_>) -> SqlResult<Done> {
        if !is_built_in(&self.name) {
            let text = format!("extension \"{}\" is not available", self.name);
            return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
        }
        Ok(("CREATE EXTENSION".into(), Vec::new()))
    }
}

impl Run for DropExtension {
    const NAME: &str = "DROP EXTENSION";

    async fn run(&self, _: &mut SchemaChanger<'_>) -> SqlResult<Done> {
        let mut notices = Vec::new();
        for name in &self.names {
            if is_built_in(name) {
                return Err(SqlError::unsupported(format!(
                    "dropping \"{name}\", which is built in"
                )));
            }
            let text = format!("extension \"{name}\" does not exist");
            if !self.if_exists {
                return Err(undefined_object(text));
            }
            notices.push(notice(format!("{text}, skipping")));
        }
        Ok(("DROP EXTENSION".into(), notices))
    }
}
