//! Stops the writes of a database, in a way that outlasts this process, and lets them resume.
//!
//! New sessions are read-only by default, and existing ones are ended. Since a session can override
//! that default, each table also gets a trigger that rejects writes. Replicated changes do not fire it.
//!
//! PostgreSQL's schema can also be *frozen*: an event trigger then rejects the DDL of plain roles.

use std::time::{Duration, Instant};

use anyhow::ensure;

use crate::connection::{APPLICATION, Connection, sqlstate};
use crate::scope::Excluded;
use crate::state;
use crate::text::{list, literal, quote};

/// Holds the triggers' function. Its comment has the attempt that made it, and the earlier default.
pub(crate) const SCHEMA: &str = "meridian_read_only";

/// Keeps a statement of a killed command from overtaking those that revert it.
const LOCK: &str = "SELECT pg_advisory_xact_lock(1835365481, 3)";

const SETTING: &str = "default_transaction_read_only";

/// How long a session may take to end.
const EXIT_TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(10);

/// Returns the statements that freeze the schema. The trigger fires when a command starts, because
/// CREATE INDEX CONCURRENTLY commits before it ends.
fn freezing() -> String {
    format!(
        "CREATE FUNCTION {SCHEMA}.reject_ddl() RETURNS event_trigger LANGUAGE plpgsql \
         SET search_path = pg_catalog, pg_temp AS $$ BEGIN \
         IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = current_user AND rolsuper) THEN \
         RAISE 'only a superuser can change the schema while this database follows Meridian' \
         USING ERRCODE = '42501', HINT = 'meridian migrate --switch-back or --finish ends that.'; \
         END IF; END $$; \
         CREATE EVENT TRIGGER {SCHEMA} ON ddl_command_start EXECUTE FUNCTION {SCHEMA}.reject_ddl(); \
         ALTER EVENT TRIGGER {SCHEMA} ENABLE ALWAYS"
    )
}

pub(crate) async fn is_frozen(source: &mut Connection) -> anyhow::Result<bool> {
    source.holds(&format!("EXISTS (SELECT FROM pg_event_trigger WHERE evtname = '{SCHEMA}')")).await
}

/// Lets plain roles change the schema again. Writes stay stopped.
pub(crate) async fn thaw(source: &mut Connection) -> anyhow::Result<()> {
    source.run(&format!("DROP EVENT TRIGGER IF EXISTS {SCHEMA}")).await
}

/// Returns once no transaction can commit a write to a table any more. If it `freezes`, no session
/// can commit a plain role's DDL either.
pub(crate) async fn impose(
    server: &mut Connection,
    attempt: &str,
    freezes: bool,
    excluded: &Excluded,
) -> anyhow::Result<()> {
    let sql = format!(
        "SELECT split_part(assignment, '=', 2) \
         FROM (SELECT unnest(setconfig) FROM pg_db_role_setting WHERE setrole = 0 AND setdatabase = \
         (SELECT oid FROM pg_database WHERE datname = current_database())) AS s (assignment) \
         WHERE split_part(assignment, '=', 1) = '{SETTING}'"
    );
    let earlier = server.column(&sql).await?.pop().unwrap_or_default();
    let sql = format!(
        "{LOCK}; CREATE SCHEMA {SCHEMA}; COMMENT ON SCHEMA {SCHEMA} IS {}; \
         CREATE FUNCTION {SCHEMA}.reject() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
         RAISE 'meridian migrate has stopped the writes of this database' USING ERRCODE = '25006'; \
         END $$; ALTER DATABASE {} SET {SETTING} = on; {}",
        literal(&format!("{attempt} {earlier}")),
        quote(server.database()),
        if freezes { freezing() } else { String::new() }
    );
    server.run(&sql).await?;
    let sql = format!(
        "SELECT c.oid::regclass FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace \
         WHERE relkind IN ('r', 'p') AND relpersistence <> 't' AND c.oid <> ALL ($RELATIONS) \
         AND nspname NOT IN ('pg_catalog', 'information_schema', '{}')",
        state::SCHEMA
    );
    let trigger = |table: &String| {
        format!(
            "CREATE TRIGGER {SCHEMA} BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON {table} \
             FOR EACH STATEMENT EXECUTE FUNCTION {SCHEMA}.reject();"
        )
    };
    let triggers: String = server.column(&excluded.fill(&sql)).await?.iter().map(trigger).collect();
    run_alone(server, &triggers).await
}

/// Returns the comment of [`SCHEMA`], if writes are stopped.
pub(crate) async fn marker(server: &mut Connection) -> anyhow::Result<Option<String>> {
    let sql = format!(
        "{LOCK}; SELECT obj_description(oid, 'pg_namespace') FROM pg_namespace WHERE nspname = '{SCHEMA}'"
    );
    Ok(server.column(&sql).await?.into_iter().nth(1))
}

/// Lets writes resume if `owner`, a migration or one attempt at it, has stopped them. Returns
/// whether it had.
pub(crate) async fn lift(server: &mut Connection, owner: &str) -> anyhow::Result<bool> {
    let marker = marker(server).await?.filter(|marker| marker.starts_with(owner));
    let Some((_, earlier)) = marker.as_ref().and_then(|marker| marker.split_once(' ')) else {
        return Ok(false);
    };
    let earlier = if earlier.is_empty() { "DEFAULT".to_owned() } else { literal(earlier) };
    let database = quote(server.database());
    let sql = format!(
        "DROP SCHEMA {SCHEMA} CASCADE; ALTER DATABASE {database} SET {SETTING} TO {earlier}"
    );
    run_alone(server, &sql).await?;
    // Sessions keep the default that they started with.
    end_sessions(server).await?;
    Ok(true)
}

/// Runs statements that lock all tables, after ending the sessions that may hold locks.
async fn run_alone(server: &mut Connection, sql: &str) -> anyhow::Result<()> {
    let mut tries = 1;
    loop {
        end_sessions(server).await?;
        match server.run(&format!("{LOCK}; SET LOCAL lock_timeout = '2s'; {sql}")).await {
            Err(error) if matches!(sqlstate(&error), Some("55P03" | "40P01")) && tries < 10 => {}
            outcome => return outcome,
        }
        tries += 1;
        tokio::time::sleep(POLL).await;
    }
}

/// Only a superuser can end a superuser's session. The triggers stop those that remain. Any session
/// can take the command's name, so that spares only the roles that could run a migration.
async fn end_sessions(server: &mut Connection) -> anyhow::Result<()> {
    let sql = format!(
        "SELECT pid, pg_terminate_backend(pid) FROM pg_stat_activity \
         JOIN pg_roles ON rolname = usename \
         WHERE datname = current_database() \
         AND NOT (application_name = '{APPLICATION}' AND (rolsuper OR rolreplication OR usename = session_user)) \
         AND coalesce(backend_type, '') IN ('client backend', '') \
         AND (NOT rolsuper OR current_setting('is_superuser') = 'on') \
         AND pid NOT IN (SELECT active_pid FROM pg_replication_slots WHERE active_pid IS NOT NULL)"
    );
    let ended = list(server.rows(&sql).await?.into_iter().map(|[pid, _]| pid));
    // A session first finishes a commit that it has begun.
    let remains = format!("EXISTS (SELECT FROM pg_stat_activity WHERE pid IN ({ended}))");
    let start = Instant::now();
    while !ended.is_empty() && server.holds(&remains).await? {
        ensure!(start.elapsed() < EXIT_TIMEOUT, "a session of the {} does not end", server.name);
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}
