//! `SHOW hba_rules`.

use sql_exec::sink::ResultSink;
use sql_parse::ShowHbaRules;
use sql_plan::OutputColumn;
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType};

use super::{Run, Tag, output};
use crate::session::Session;

const COLUMNS: [(&str, SqlType); 1] = [("hba_rules", SqlType::Text)];

impl Run for ShowHbaRules {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        let mut cx = session.statement_context()?;
        cx.current_role = cx.current_role().await?;
        cx.current_role.check_superuser("see hba_rules")?;
        let table = cx.roles().await?;
        let rules = table.as_ref().and_then(|table| table.roles()?.logins.rules.as_deref());
        sink.columns(&output(&COLUMNS))?;
        sink.row(&[Datum::text(rules.unwrap_or(sql_auth::rules::DEFAULT))])?;
        Ok("SHOW".into())
    }

    fn columns(&self) -> Option<Vec<OutputColumn>> {
        Some(output(&COLUMNS))
    }
}
