//! Upgrades descriptors when a node starts, and again when cluster version 4 becomes active. It binds
//! the definitions from before descriptor version 17, replaces derived OIDs that are shared, and links
//! types to the row types that they contain.
//!
//! Each descriptor is upgraded in its own transaction, like a schema change. Several nodes may run
//! the upgrade at once, and an interrupted one continues at the next start.

use std::sync::Arc;
use std::time::Duration;

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::roles::ROLES;
use sql_catalog::descriptor::subobject::{self, Subobject};
use sql_ddl::definition;
use sql_rows::OrSql;
use sql_schema::{databases, links, store};
use sql_statement::sinks::Collected;
use sql_values::error::SqlResult;
use txn::db::TxnOptions;
use txn::version::Gate;

use crate::session::{Session, SqlEngine};

/// The first and the longest pause between attempts.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// Runs the upgrade in the background until it succeeds or the engine is dropped.
pub(super) fn spawn(engine: &Arc<SqlEngine>) {
    let (weak, env) = (Arc::downgrade(engine), engine.env.clone());
    let task = async move {
        // Whether the last successful pass had cluster version 4.
        let (mut pause, mut done) = (FIRST_PAUSE, None);
        while let Some(engine) = weak.upgrade() {
            let has_version_4 = engine.db.version().is_active(Gate::Definitions4);
            if done == Some(has_version_4) {
                drop(engine);
            } else {
                match upgrade_all(engine, has_version_4).await {
                    Ok(()) if has_version_4 => return,
                    Ok(()) => done = Some(false),
                    Err(error) => tracing::debug!(%error, "retrying the descriptor upgrade"),
                }
            }
            env.clock.pace(pause).await;
            pause = LONGEST_PAUSE.min(2 * pause);
        }
    };
    engine.env.tasks.spawn("descriptor upgrade", Box::pin(task));
}

async fn upgrade_all(engine: Arc<SqlEngine>, has_version_4: bool) -> SqlResult<()> {
    let begin = || engine.db.begin(TxnOptions::default());
    let mut outcome = Ok(());
    let all = databases::all(&mut begin()).await?;
    for database in all {
        let mut tables = store::descriptors_of(&mut begin(), database.id).await?;
        tables.retain(|table| table.id != ROLES && !table.is_temporary());
        for ty in tables.iter().filter(|it| has_version_4 && links::has_row_type(it)) {
            let mut txn = begin();
            links::add_row_type_links(&mut txn, ty.place()).await?;
            txn.commit().await.or_sql()?;
        }
        let mut shared = subobject::with_shared_oids(&tables);
        shared.retain(|_, _| has_version_4);
        tables.retain(|table| table.is_unbound);
        if tables.is_empty() && shared.is_empty() {
            continue;
        }
        let name = database.name.clone();
        let mut session = Session::new(engine.within(database).await?, "root", &name, &[])?;
        session.running.changes_schema = true;
        for table in tables {
            match upgrade_one(&mut session, table.id).await.map_err(|error| session.failed(error)) {
                Ok(()) => {}
                Err(error) if definition::is_permanent(&error) => tracing::warn!(
                    %error, database = name, schema = table.schema, table = table.name,
                    "table not upgraded: recreate its indexes that contain date or time constants"
                ),
                Err(error) => outcome = Err(error),
            }
        }
        for (id, shared) in shared {
            if let Err(error) = renumber_one(&mut session, id, &shared).await {
                outcome = Err(session.failed(error));
            }
        }
    }
    outcome
}

async fn upgrade_one(session: &mut Session, id: TableId) -> SqlResult<()> {
    session.running.started = session.engine.now();
    definition::upgrade(&mut session.statement_context()?.editor(), id).await?;
    session.commit(&mut Collected::default()).await
}

async fn renumber_one(session: &mut Session, id: TableId, shared: &[Subobject]) -> SqlResult<()> {
    session.running.started = session.engine.now();
    definition::replace_shared_oids(&mut session.statement_context()?.editor(), id, shared).await?;
    session.commit(&mut Collected::default()).await
}
