//! Routes a parsed statement to its implementation.

use futures::future::BoxFuture;
use sql_parse::Ddl;
use sql_statement::context::editor::{CatalogEditor, Editor, QueryEditor, Right};
use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::catalog::Catalog;
use crate::change::{self, Done, Run};
use crate::{level, type_users, unpublishing};

macro_rules! dispatch {
    ($($statement:ident: $word:literal;)*) => {
        /// Runs a change of the schema.
        pub async fn run(cx: &mut QueryEditor<'_>, change: &Ddl) -> SqlResult<Done> {
            // The change neither sees a function's variables nor alters its caller's role.
            let cx = &mut cx.as_role(None);
            // The statements of a DO block are checked one by one.
            let mut written = Vec::new();
            if !matches!(change, Ddl::DoBlock(_)) {
                Box::pin(begin(cx, change, name(change))).await?;
                written = Box::pin(unpublishing::written_tables(cx)).await?;
            }
            let done = match change {
                $(Ddl::$statement(statement) => {
                    // Box the future in a separate frame, or this one would reserve space for every
                    // statement type.
                    fn boxed<'w>(
                        statement: &'w sql_parse::$statement,
                        cx: &'w mut QueryEditor<'_>,
                    ) -> BoxFuture<'w, SqlResult<Done>> {
                        Box::pin(async move { statement.run(&mut editor_for(statement, cx)).await })
                    }
                    let done = boxed(statement, cx).await;
                    done.map_err(|error| without_position(statement, error))
                })*
            }?;
            sql_parse::cancel::check_not_stopped()?;
            Box::pin(unpublishing::record(cx, written)).await?;
            Box::pin(type_users::renew_copied_types(&mut Catalog::of(cx))).await?;
            cx.open.catalog.number_new_subobjects(&mut cx.open.txn).await?;
            change::keep_named_roles(cx.open).await.map(|()| done)
        }

        /// Returns the statement's name in errors.
        pub(crate) fn name(change: &Ddl) -> &'static str {
            match change { $(Ddl::$statement(statement) => name_of(statement),)* }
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
pub(crate) async fn begin(cx: &mut CatalogEditor<'_>, change: &Ddl, name: &str) -> SqlResult<()> {
    cx.apply_loads().await?;
    // As in PostgreSQL, maintenance counts as no write.
    if !matches!(change, Ddl::Reindex(_) | Ddl::Cluster(_)) {
        cx.check_not_read_only(name)?;
    }
    change::enter(cx).await?;
    let level = Box::pin(level::of(cx, change)).await?;
    cx.open.catalog.set_change_level(level);
    Box::pin(change::check_size(cx, change)).await
}

/// Borrows the editor with only the rights that the statement declares.
fn editor_for<'w, Rights: Right + ?Sized, R: Run<Rights>>(
    _: &R,
    cx: &'w mut QueryEditor<'_>,
) -> Editor<'w, Rights::Owned> {
    cx.narrow::<Rights>()
}

fn without_position<Rights: ?Sized, R: Run<Rights>>(_: &R, error: SqlError) -> SqlError {
    let is_named = error.state == SqlState::UNDEFINED_TABLE && !R::KEEPS_POSITION;
    SqlError { position: error.position.filter(|_| !is_named), ..error }
}

fn name_of<Rights: ?Sized, R: Run<Rights>>(_: &R) -> &'static str {
    R::NAME
}
