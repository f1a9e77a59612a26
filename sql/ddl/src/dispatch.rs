//! Routes a parsed statement to its implementation.

use futures::future::BoxFuture;
use sql_parse::Ddl;
use sql_statement::context::loads;
use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::changer::{Done, Run, SchemaChanger};
use crate::{level, type_users};

macro_rules! dispatch {
    ($($statement:ident: $word:literal;)*) => {
        /// Runs a change of the schema.
        pub async fn run(mut changer: SchemaChanger<'_>, change: &Ddl) -> SqlResult<Done> {
            // The statements of a DO block are checked one by one.
            if !matches!(change, Ddl::DoBlock(_)) {
                let name = match change { $(Ddl::$statement(statement) => name_of(statement),)* };
                Box::pin(begin(&mut changer, change, name)).await?;
            }
            let done = match change {
                $(Ddl::$statement(statement) => {
                    // Box the future in a separate frame, or this one would reserve space for every
                    // statement type.
                    fn boxed<'w>(
                        statement: &'w sql_parse::$statement,
                        changer: &'w mut SchemaChanger<'_>,
                    ) -> BoxFuture<'w, SqlResult<Done>> {
                        Box::pin(statement.run(changer))
                    }
                    let done = boxed(statement, &mut changer).await;
                    done.map_err(|error| unplaced(statement, error))
                })*
            }?;
            Box::pin(type_users::renew_copied_enums(&mut changer)).await?;
            changer.keep_named_roles().await.map(|()| done)
        }

        /// Returns the statement's name if it cannot run in a transaction block.
        pub fn runs_alone(change: &Ddl) -> Option<&'static str> {
            match change { $(Ddl::$statement(statement) => statement.runs_alone(),)* }
        }
    };
}

sql_parse::changes!(dispatch);

/// Returns whether the statement changes the set of schemas.
pub fn changes_schemas(change: &Ddl) -> bool {
    matches!(change, Ddl::CreateSchema(_) | Ddl::DropSchema(_) | Ddl::AlterSchema(_))
}

/// Does what precedes every schema change.
async fn begin(changer: &mut SchemaChanger<'_>, change: &Ddl, name: &str) -> SqlResult<()> {
    loads::apply_all(&mut changer.cx).await?;
    // As in PostgreSQL, maintenance counts as no write.
    if !matches!(change, Ddl::Reindex(_) | Ddl::Cluster(_)) {
        changer.cx.check_not_read_only(name)?;
    }
    changer.enter().await?;
    let level = Box::pin(level::of(changer, change)).await?;
    changer.cx.open.catalog.set_change_level(level);
    Ok(())
}

fn unplaced<R: Run>(_: &R, error: SqlError) -> SqlError {
    let is_named = error.state == SqlState::UNDEFINED_TABLE && !R::SHOWS_PLACES;
    SqlError { position: error.position.filter(|_| !is_named), ..error }
}

fn name_of<R: Run>(_: &R) -> &'static str {
    R::NAME
}
