//! ALTER TABLE and ALTER INDEX ... SPLIT AT. Splits change no descriptor and are not rolled back.

use sql_exec::row;
use sql_parse::SplitAt;
use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::changer::{Done, Run, SchemaChanger};

/// Maximum split points per statement.
const ROWS_MAX: usize = 1_000;

impl Run for SplitAt {
    const NAME: &str = "ALTER TABLE ... SPLIT AT";

    async fn run(&self, changer: &mut SchemaChanger<'_>) -> SqlResult<Done> {
        changer.cx.check_superuser("split ranges")?;
        let (table, index) = changer.index_or_primary(&self.name, self.of_index).await?;
        let column = |at| row::key_column(&table, &index, at).map(|(ty, _)| ty);
        let types = (0..index.key.len()).map(column).collect::<SqlResult<Vec<_>>>()?;
        let most = ROWS_MAX / usize::from(index.bucket_count().max(1));
        if self.rows.len() > most {
            let text = format!("more than {most} rows in SPLIT AT");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
        }
        let mut keys = Vec::with_capacity(self.rows.len());
        for values in &self.rows {
            if values.len() > types.len() {
                let text = format!("index \"{}\" has only {} key columns", index.name, types.len());
                return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
            }
            let values = changer.cx.values_of(values, &types[..values.len()]).await?;
            keys.extend(row::boundaries(&table, &index, &values)?);
        }
        for key in keys {
            changer.cx.session.engine.db.split(key).await.map_err(sql_exec::from_txn)?;
        }
        Ok((if self.of_index { "ALTER INDEX" } else { "ALTER TABLE" }.into(), Vec::new()))
    }

    fn runs_alone(&self) -> Option<&'static str> {
        Some(Self::NAME)
    }
}
