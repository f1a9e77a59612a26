//! The phases that build the copy. Each can be repeated after an interruption at any point.

use std::collections::BTreeSet;
use std::time::Instant;

use anyhow::{Context, bail, ensure};

use super::connection::Interruption;
use super::findings::Findings;
use super::follow::{self, Follower};
use super::migration::Migration;
use super::roles::{self, Carried};
use super::slot::{self, Snapshot};
use super::state::{
    COPIES, DEFINITIONS, EARLY, FINAL, IDENTITIES, Items, LATE, Phase, ROLES, UNDO,
};
use super::tables::{self, Table};
use super::{definitions, dump, rows};

/// Statements in one transaction, while tables are empty.
const EARLY_STATEMENTS: usize = 100;

/// How often a table's copy starts again because the table was truncated.
const MAX_SNAPSHOTS: usize = 10;

/// Creates the publication and the slot, and stores the source's schema.
pub(super) async fn prepare(migration: &mut Migration<'_>) -> anyhow::Result<()> {
    let Migration { job, source, target, state, .. } = migration;
    let name = state.name();
    eprintln!("Creating the publication and the slot {name} in the source.");
    slot::remove(source, &name).await?;
    let published = tables::read(source).await?;
    let weak = published.iter().filter_map(|table| Some((table, table.weak_identity.clone()?)));
    state.begin(target).await?;
    IDENTITIES.write(target, weak.clone().map(|(table, it)| (table.oid.to_string(), it))).await?;
    state.commit(target).await?;
    for (table, _) in weak {
        let sql = format!("ALTER TABLE ONLY {} REPLICA IDENTITY FULL", table.name);
        let outcome = source.run_politely(&sql).await;
        outcome.with_context(|| format!("cannot give {} a replica identity", table.shown()))?;
    }
    let mut sql = slot::publication(&name, &published);
    if slot::version(source).await? >= 180_000 {
        // Otherwise updates fail if the replica identity includes a generated column.
        sql += " WITH (publish_generated_columns = stored)";
    }
    source.run(&sql).await?;
    let sql = format!("SELECT lsn FROM pg_create_logical_replication_slot('{name}', 'pgoutput')");
    state.position = slot::after_open_transactions(source.value(&sql)).await?.parse()?;

    let mut snapshot = Snapshot::take(&job.source).await?;
    let present = tables::read(&mut snapshot.holder).await?;
    let logged =
        |tables: &[Table]| -> Vec<_> { tables.iter().map(|it| (it.oid, it.is_logged)).collect() };
    if logged(&present) != logged(&published) || present.iter().any(|it| it.weak_identity.is_some())
    {
        bail!(Interruption("the source's tables changed while they were being published".into()));
    }
    let definitions = definitions::read(&mut snapshot.holder, &name).await?;
    let schema = dump::read(&job.options.pg_dump, &job.source, Some(&snapshot.name)).await?;
    carry_roles(migration).await?;
    let Migration { target, state, .. } = migration;
    state.begin(target).await?;
    DEFINITIONS.write(target, definitions).await?;
    for (items, statements) in [(EARLY, schema.early), (LATE, schema.late), (FINAL, schema.last)] {
        items.write_list(target, statements).await?;
    }
    state.phase = Phase::Schema;
    state.commit(target).await
}

/// Makes the target's roles and settings match the source's.
pub(super) async fn carry_roles(migration: &mut Migration<'_>) -> anyhow::Result<()> {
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

pub(super) async fn create_schema(migration: &mut Migration<'_>) -> anyhow::Result<()> {
    eprintln!("Creating the schema.");
    run_statements(migration, EARLY, EARLY_STATEMENTS).await?;
    migration.state.enter(&mut migration.target, Phase::Copy).await
}

/// Runs the statements that remain. Each transaction counts its own.
async fn run_statements(
    migration: &mut Migration<'_>,
    items: Items,
    at_once: usize,
) -> anyhow::Result<()> {
    let statements = items.read_list(&mut migration.target).await?;
    for statements in statements.get(migration.state.step..).unwrap_or_default().chunks(at_once) {
        let Migration { target, state, .. } = migration;
        state.begin(target).await?;
        for sql in statements {
            target.run(sql).await.with_context(|| format!("cannot run {}", dump::summary(sql)))?;
        }
        state.step += statements.len();
        state.commit(target).await?;
        migration.note_progress();
    }
    Ok(())
}

/// Copies each table that has no copy yet. A snapshot ends with its process, so each copy records its
/// own position, and the follower skips the table's earlier changes.
pub(super) async fn copy_tables(migration: &mut Migration<'_>) -> anyhow::Result<()> {
    let Migration { job, source, target, state, tables, definitions } = migration;
    let done = follow::copies(target).await?;
    let logged: Vec<_> = tables.iter().filter(|table| table.is_logged).collect();
    eprintln!("Copying tables: {} of {} remain.", logged.len() - done.len(), logged.len());
    let mut snapshot = Snapshot::take(&job.source).await?;
    for table in logged.into_iter().filter(|table| !done.contains_key(&table.oid)) {
        let (start, mut snapshots) = (Instant::now(), 1);
        while !snapshot.open(source, table).await? {
            ensure!(snapshots < MAX_SNAPSHOTS, "{} is truncated too often to copy", table.shown());
            definitions::compare(source, &state.name(), definitions).await?;
            (snapshot, snapshots) = (Snapshot::take(&job.source).await?, snapshots + 1);
        }
        state.begin(target).await?;
        let count = rows::copy(source, target, table).await?;
        source.run("COMMIT").await?;
        let record = (table.oid.to_string(), format!("{} {count}", snapshot.position));
        COPIES.write(target, [record]).await?;
        state.commit(target).await?;
        job.failures.set(0);
        eprintln!("Copied {}: {count} rows in {:.1?}", table.shown(), start.elapsed());
    }
    state.enter(target, Phase::Constraints).await
}

/// Brings all tables to one position, at which their foreign keys hold, and adds those.
pub(super) async fn add_constraints(migration: &mut Migration<'_>) -> anyhow::Result<()> {
    eprintln!("Adding foreign keys and triggers.");
    let copies = follow::copies(&mut migration.target).await?;
    let newest = copies.values().map(|(position, _)| *position).max().unwrap_or_default();
    Follower::start(migration).await?.reach(migration, newest).await?;
    run_statements(migration, LATE, 1).await?;
    migration.state.enter(&mut migration.target, Phase::Follow).await
}
