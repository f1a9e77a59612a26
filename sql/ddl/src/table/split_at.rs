//! ALTER TABLE and ALTER INDEX ... SPLIT AT. Splits change no descriptor and are not rolled back.

use sql_parse::SplitAt;
use sql_rows::row;
use sql_statement::context::editor::{DataEditor, WithRows};
use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::change::{Done, Run};
use crate::errors::syntax_error;
use crate::lookup;

/// Maximum split points per statement.
const MAX_ROWS: usize = 1_000;

impl Run<WithRows> for SplitAt {
    const NAME: &str = "ALTER TABLE ... SPLIT AT";

    async fn run(&self, cx: &mut DataEditor<'_>) -> SqlResult<Done> {
        cx.current_role.check_superuser("split ranges")?;
        let (table, index) = lookup::index_or_primary(cx, &self.name, self.of_index).await?;
        let column = |at| row::key_column(&table, &index, at).map(|(ty, _)| ty);
        let types = (0..index.key.len()).map(column).collect::<SqlResult<Vec<_>>>()?;
        let most = MAX_ROWS / usize::from(index.bucket_count().max(1));
        if self.rows.len() > most {
            let text = format!("more than {most} rows in SPLIT AT");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        let mut keys = Vec::with_capacity(self.rows.len());
        for values in &self.rows {
            if values.len() > types.len() {
                let text = format!("index \"{}\" has only {} key columns", index.name, types.len());
                return Err(syntax_error(text));
            }
            let values = cx.values_of(values, &types[..values.len()]).await?;
            keys.extend(row::boundaries(&table, &index, &values)?);
        }
        for key in keys {
            cx.session.engine.db.split(key).await.map_err(sql_rows::from_txn)?;
        }
        Ok((if self.of_index { "ALTER INDEX" } else { "ALTER TABLE" }.into(), Vec::new()))
    }

    fn runs_alone(&self) -> Option<&'static str> {
        Some(Self::NAME)
    }
}
