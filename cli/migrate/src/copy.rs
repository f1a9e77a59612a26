//! The phases that build the copy. Each can be repeated after an interruption at any point.

use std::collections::BTreeSet;

use anyhow::{Context, bail, ensure};

use crate::connection::{Connection, Interruption};
use crate::definitions::Definitions;
use crate::distribution;
use crate::dump::{self, Selection};
use crate::findings::Findings;
use crate::follow::Follower;
use crate::history;
use crate::migration::Migration;
use crate::roles::{self, Carried};
use crate::slot::{self, Snapshot};
use crate::state::{EARLY, FINAL, IDENTITIES, Items, LATE, Phase, ROLES, SET_ASIDE, State, UNDO};
use crate::tables::{self, Table};

/// Statements in one transaction, while tables are empty.
const EARLY_STATEMENTS: usize = 100;

/// Creates the publication and the slot, and stores the source's schema.
pub(crate) async fn prepare(migration: &mut Migration<'_>) -> anyhow::Result<()> {
    let Migration { job, source, target, state, .. } = migration;
    let name = state.name();
    eprintln!("Creating the publication and the slot {name} in the source.");
    slot::remove(source, &name).await?;
    history::begin(source, &name).await?;
    let published = tables::read(source, &state.scope).await?;
    identify_rows(source, target, state, &published).await?;
    let mut sql = slot::publication(&name, &published);
    if slot::version(source).await? >= 180_000 {
        // Otherwise updates fail if the replica identity includes a generated column.
        sql += " WITH (publish_generated_columns = stored)";
    }
    source.run(&sql).await?;
    let sql = format!("SELECT lsn FROM pg_create_logical_replication_slot('{name}', 'pgoutput')");
    state.position = slot::after_open_transactions(source.value(&sql)).await?.parse()?;

    let mut snapshot = Snapshot::take(&job.source).await?;
    history::mark(source, state).await?;
    let holder = &mut snapshot.holder;
    if !is_ready(&published, &tables::read(holder, &state.scope).await?) {
        bail!(Interruption("the source's tables changed while they were being published".into()));
    }
    let excluded = state.scope.resolve(holder).await?;
    let definitions =
        Definitions::of_source(holder, &name, &excluded, &Definitions::default()).await?;
    let selection = Selection::without(holder, &excluded).await?;
    let schema = dump::read(&job.options.pg_dump, &job.source, Some(&snapshot.name), &selection);
    let mut schema = schema.await?;
    schema.postpone_indexes(&mut snapshot.holder, job.options.chunk_rows).await?;
    carry_roles(migration).await?;
    let Migration { target, state, .. } = migration;
    state.begin(target).await?;
    definitions.store(target).await?;
    for (items, statements) in [(EARLY, schema.early), (LATE, schema.late), (FINAL, schema.last)] {
        items.write_list(target, statements).await?;
    }
    state.phase = Phase::Schema;
    state.commit(target).await
}

/// Gives the tables that need one a replica identity, after recording the one that they had.
pub(crate) async fn identify_rows(
    source: &mut Connection,
    target: &mut Connection,
    state: &State,
    tables: &[Table],
) -> anyhow::Result<()> {
    let weak = tables.iter().filter_map(|table| Some((table, table.weak_identity.clone()?)));
    state.begin(target).await?;
    IDENTITIES.write(target, weak.clone().map(|(table, it)| (table.oid.to_string(), it))).await?;
    state.commit(target).await?;
    for (table, _) in weak {
        let sql = format!("ALTER TABLE ONLY {} REPLICA IDENTITY FULL", table.name);
        let outcome = source.run_politely(&sql).await;
        outcome.with_context(|| format!("cannot give {} a replica identity", table.shown()))?;
    }
    Ok(())
}

/// True if a snapshot's tables are those that were published, and all have a replica identity.
pub(crate) fn is_ready(published: &[Table], present: &[Table]) -> bool {
    let logged = |table: &Table| (table.oid, table.is_logged);
    published.iter().map(logged).eq(present.iter().map(logged))
        && present.iter().all(|table| table.weak_identity.is_none())
}

/// Makes the target's roles and settings match the source's.
pub(crate) async fn carry_roles(migration: &mut Migration<'_>) -> anyhow::Result<()> {
    let Migration { source, target, state, .. } = migration;
    state.begin(target).await?;
    let roles: BTreeSet<_> = ROLES.read_list(target).await?.into_iter().collect();
    let mut carried = Carried { roles, undo: UNDO.read_list(target).await? };
    let mut findings = Findings::default();
    roles::carry(source, target, &mut carried, &mut findings).await?;
    ensure!(!findings.has_refusals(), "cannot carry over the roles:\n{}", findings.report());
    ROLES.write_list(target, carried.roles.into_iter().collect()).await?;
    UNDO.write_list(target, carried.undo).await?;
    state.commit(target).await
}

pub(crate) async fn create_schema(migration: &mut Migration<'_>) -> anyhow::Result<()> {
    eprintln!("Creating the schema.");
    run_statements(migration, EARLY, EARLY_STATEMENTS).await?;
    distribution::apply(&mut migration.target, &migration.state).await?;
    migration.state.enter(&mut migration.target, Phase::Copy).await
}

/// Runs the statements that remain. Each transaction counts its own.
async fn run_statements(
    migration: &mut Migration<'_>,
    items: Items,
    at_once: usize,
) -> anyhow::Result<()> {
    let statements = items.read_list(&mut migration.target).await?;
    let checks = SET_ASIDE.read(&mut migration.target).await?;
    let is_due = |sql: &&String| !checks.keys().any(|name| dump::is_comment_on(sql, name));
    for statements in statements.get(migration.state.step..).unwrap_or_default().chunks(at_once) {
        let Migration { target, state, .. } = migration;
        state.begin(target).await?;
        for sql in statements.iter().filter(is_due) {
            if state.phase == Phase::Constraints && sql.starts_with("CREATE INDEX ") {
                eprintln!("Running {}", dump::summary(sql));
            }
            target.run(sql).await.with_context(|| format!("cannot run {}", dump::summary(sql)))?;
        }
        state.step += statements.len();
        state.commit(target).await?;
        migration.note_progress();
    }
    Ok(())
}

/// Brings all tables to one position, at which their foreign keys hold, and adds those. The position
/// is the present one, so that it includes the correction of a row that an earlier attempt has met.
pub(crate) async fn add_constraints(migration: &mut Migration<'_>) -> anyhow::Result<()> {
    eprintln!("Adding foreign keys and triggers.");
    let end = history::mark(&mut migration.source, &migration.state).await?;
    Follower::start(migration).await?.reach(migration, end).await?;
    // A foreign key could reference the rows of a new partition.
    migration.ensure_same_schema().await?;
    run_statements(migration, LATE, 1).await?;
    // Only the foreign keys show which table holds the tenants themselves.
    distribution::apply(&mut migration.target, &migration.state).await?;
    migration.state.enter(&mut migration.target, Phase::Follow).await
}
