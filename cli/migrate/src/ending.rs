//! The ways to end a migration: abandon it, switch back, or finish.

use std::collections::BTreeSet;

use anyhow::{Context, bail, ensure};

use crate::migration::Migration;
use crate::roles::{self, Carried};
use crate::scope::Excluded;
use crate::state::{IDENTITIES, Phase, ROLES, SCHEMA, UNDO};
use crate::tables::{self, Table};
use crate::text::{print, quote, shown};
use crate::{
    distribution, fallback, history, large_objects, mismatch, read_only, rows, slot, unlogged,
};

/// Restores the source, and empties the target.
pub(crate) async fn abandon(migration: &mut Migration<'_>) -> anyhow::Result<()> {
    let Migration { source, target, state, .. } = migration;
    ensure!(
        !matches!(state.phase, Phase::Cleanup | Phase::Done | Phase::Reopen),
        "Meridian has taken over and may have the only copy of new rows. Use --switch-back or --finish"
    );
    read_only::lift(source, &state.name()).await?;
    state.enter(target, Phase::Abandon).await?;
    if state.has_fallback {
        fallback::remove(source, target, &state.name()).await?;
    }
    slot::remove(source, &state.name()).await?;
    history::remove(source, &state.name()).await?;
    slot::restore_identities(source, IDENTITIES.read(target).await?).await?;

    read_only::lift(target, &state.name()).await?;
    let sql = format!(
        "SELECT nspname FROM pg_namespace \
         WHERE nspname !~ '^pg_' AND nspname NOT IN ('information_schema', '{SCHEMA}')"
    );
    state.begin(target).await?;
    for schema in target.column(&sql).await? {
        target.run(&format!("DROP SCHEMA {} CASCADE", quote(&schema))).await?;
    }
    target.run("SELECT count(lo_unlink(oid)) FROM pg_largeobject_metadata").await?;
    let public = "CREATE SCHEMA public AUTHORIZATION pg_database_owner; \
        GRANT USAGE ON SCHEMA public TO PUBLIC";
    target.run(public).await?;
    // Default privileges outside a schema would still grant access to later objects.
    let sql = "SELECT DISTINCT format('ALTER DEFAULT PRIVILEGES FOR ROLE %I REVOKE ALL ON %s FROM %s', \
        pg_get_userbyid(defaclrole), CASE defaclobjtype WHEN 'r' THEN 'TABLES' WHEN 'S' THEN 'SEQUENCES' \
        WHEN 'f' THEN 'FUNCTIONS' WHEN 'T' THEN 'TYPES' ELSE 'SCHEMAS' END, \
        CASE grantee WHEN 0 THEN 'PUBLIC' ELSE quote_ident(pg_get_userbyid(grantee)) END) \
        FROM pg_default_acl, aclexplode(defaclacl) WHERE grantee <> defaclrole \
        AND NOT (grantee = 0 AND defaclobjtype IN ('f', 'T'))";
    for statement in target.column(sql).await? {
        target.run(&statement).await?;
    }
    let mut carried = Carried { undo: UNDO.read_list(target).await?, ..Carried::default() };
    roles::revert(target, &mut carried).await?;
    for role in ROLES.read_list(target).await?.iter().map(|role| quote(role)) {
        if let Some(error) =
            target.attempt(&format!("DROP OWNED BY {role}; DROP ROLE {role}")).await?
        {
            eprintln!("Role {} stays: {}.", shown(&role), shown(&error.message));
        }
    }
    target.run(&format!("DROP SCHEMA {SCHEMA} CASCADE; COMMIT")).await?;
    // Any earlier, this would move the rows that are being dropped.
    distribution::remove(target, state).await?;
    print("Abandoned. The source has no slot of this migration, and the target is empty.");
    Ok(())
}

/// Ends the fallback, and removes the state.
pub(crate) async fn finish(migration: &mut Migration<'_>) -> anyhow::Result<()> {
    let Migration { source, target, state, .. } = migration;
    ensure!(state.phase == Phase::Done, "--finish needs a completed cutover. See --status");
    // A killed --switch-back may have left Meridian read-only.
    read_only::lift(target, &state.name()).await?;
    if state.has_fallback {
        fallback::remove(source, target, &state.name()).await?;
    }
    // A restore of the source can have brought these back.
    slot::remove(source, &state.name()).await?;
    history::remove(source, &state.name()).await?;
    let is_stopped = read_only::marker(source).await?.is_some();
    state.begin(target).await?;
    target.run(&format!("DROP SCHEMA {SCHEMA} CASCADE; COMMIT")).await?;
    let access = if is_stopped { "stays read-only" } else { "accepts writes" };
    print(&format!("Finished. The source {access}, and does not follow Meridian."));
    Ok(())
}

/// Moves the writes back to the source, once that is known to have all of Meridian's.
pub(crate) async fn switch_back(migration: &mut Migration<'_>) -> anyhow::Result<()> {
    let job = migration.job;
    if migration.state.phase == Phase::Done {
        // An earlier attempt may have been killed halfway through stopping the writes.
        read_only::lift(&mut migration.target, &migration.state.name()).await?;
        ensure_same_columns(migration).await?;
        // A stuck subscription shows only after a while, for which applications need not wait.
        let Migration { source, target, state, .. } = migration;
        let follows = state.has_fallback && fallback::drain(source, target, &state.name()).await?;
        eprintln!("Stopping Meridian's writes.");
        job.pause.replace(Some(migration.state.attempt()));
        Box::pin(copy_back(migration, follows)).await?;
        job.pause.replace(None);
        migration.state.enter(&mut migration.target, Phase::Reopen).await?;
    }
    let Migration { source, target, state, .. } = migration;
    if state.phase == Phase::Reopen {
        if state.has_fallback {
            fallback::remove(source, target, &state.name()).await?;
        }
        read_only::lift(source, &state.name()).await?;
        state.enter(target, Phase::SwitchedBack).await?;
    }
    ensure!(
        state.phase == Phase::SwitchedBack,
        "--switch-back needs a completed cutover. See --status"
    );
    print("Switched back. Point applications at the source. Meridian's copy is read-only.");
    Ok(())
}

async fn copy_back(migration: &mut Migration<'_>, follows: bool) -> anyhow::Result<()> {
    let attempt = migration.state.attempt();
    let nothing = Excluded::default();
    read_only::impose(&mut migration.target, &attempt, false, &nothing).await?;
    ensure_same_columns(migration).await?;
    let Migration { source, target, state, .. } = migration;
    let tables = tables::read(source, &state.scope).await?;
    if state.has_fallback && !(follows && fallback::drain(source, target, &state.name()).await?) {
        Box::pin(replace_subscription(migration, &tables)).await?;
    }
    let Migration { source, target, state, .. } = migration;
    for table in tables.iter().filter(|table| table.is_logged) {
        let outcome = mismatch::verify(source, target, table, None, "").await;
        let checksum = outcome.context("switching back would lose writes")?;
        eprintln!("Verified {}: {checksum}", table.shown());
    }
    unlogged::copy_tables(target, source, &tables, None).await?;
    large_objects::copy(target, source, None).await?;
    unlogged::copy_sequences(target, source, &nothing).await?;
    let excluded = state.scope.resolve(source).await?;
    let views = unlogged::materialized_views(source, &excluded).await?;
    unlogged::refresh(source, &views).await
}

/// Copies back the tables that a stuck subscription has left behind. The same transaction ends the
/// subscription, which would otherwise apply its backlog to the newer rows.
async fn replace_subscription(
    migration: &mut Migration<'_>,
    tables: &[Table],
) -> anyhow::Result<()> {
    let Migration { source, target, state, .. } = migration;
    let name = state.name();
    ensure!(
        read_only::marker(source).await?.is_some_and(|marker| marker.starts_with(&name)),
        "the source's subscription {name} is not applying changes, and the source has been reopened. \
         Copying Meridian's tables back could overwrite its own writes"
    );
    eprintln!("The source does not follow Meridian. Copying back the tables that differ.");
    fallback::disable(source, &name).await?;
    let work = async {
        source.run("BEGIN; SET LOCAL session_replication_role = replica").await?;
        for table in tables.iter().filter(|table| table.is_logged) {
            let (expected, found) = rows::checksums(target, source, table, None).await?;
            if expected != found {
                rows::copy_back(target, source, table).await?;
                eprintln!("Copied back {}: {expected}", table.shown());
            }
        }
        source.run(&format!("{}; COMMIT", fallback::detachment(&name))).await
    };
    let outcome = Box::pin(work).await;
    if outcome.is_err() && source.undo("ROLLBACK").await.is_ok() {
        // PostgreSQL refuses this if a copy has ever committed.
        let _ = fallback::enable(source, &name).await;
    }
    outcome.context("cannot switch back until the source accepts Meridian's rows")
}

/// Fails if a table or a column exists on one side only, since its values could not go back.
async fn ensure_same_columns(migration: &mut Migration<'_>) -> anyhow::Result<()> {
    let Migration { source, target, state, .. } = migration;
    let sql = format!(
        "SELECT nspname, relname, attname FROM pg_attribute \
         JOIN pg_class c ON c.oid = attrelid JOIN pg_namespace n ON n.oid = relnamespace \
         WHERE relkind = 'r' AND relpersistence <> 't' AND attnum > 0 AND NOT attisdropped \
         AND c.oid <> ALL ($RELATIONS) \
         AND nspname NOT IN ('pg_catalog', 'information_schema', '{SCHEMA}')"
    );
    let excluded = state.scope.resolve(source).await?;
    let old = BTreeSet::from_iter(source.rows::<3>(&excluded.fill(&sql)).await?);
    let new = BTreeSet::from_iter(target.rows::<3>(&Excluded::default().fill(&sql)).await?);
    if let Some(column) = old.symmetric_difference(&new).next() {
        let server = if old.contains(column) { source.name } else { target.name };
        let column = shown(&column.join("."));
        bail!("only the {server} has the column {column}. Make the schemas equal to switch back");
    }
    Ok(())
}
