//! The way back: a subscription of the source to a publication of Meridian.

use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use cli_client::Config;

use crate::connection::{Connection, sqlstate};
use crate::findings::Findings;
use crate::scope::{self, Scope};
use crate::tables::{self, Table, names};
use crate::text::{literal, quote};
use crate::{bodies, read_only, slot};

/// How long the subscription may stand still before it counts as stuck.
const STALL: Duration = Duration::from_secs(30);

/// Ends each remedy.
const WITHOUT: &str = "or migrate without --fallback";

/// Lists what would keep the subscription from starting or from applying a change.
pub(crate) async fn check(
    source: &mut Connection,
    target: &mut Connection,
    tables: &[Table],
    scope: &Scope,
    findings: &mut Findings,
) -> anyhow::Result<()> {
    target.run("BEGIN").await?;
    // A subscriber asks for its own encoding.
    let encoding = source.value("SHOW server_encoding").await?;
    if target
        .attempt(&format!("SET LOCAL client_encoding = {}", literal(&encoding)))
        .await?
        .is_some()
    {
        findings.refuse(
            format!("Meridian cannot send its changes in the source's encoding, {encoding}."),
            "Migrate without --fallback.",
        );
    }
    target.run("ROLLBACK").await?;
    let lacking = match encoding.as_str() {
        "UTF8" | "SQL_ASCII" => String::new(),
        _ => format!(", or a character outside {encoding}"),
    };
    findings.differ(
        format!(
            "The source stops following Meridian at a row that it rejects, such as one with a \
             B-tree entry above 2.7 kB{lacking}."
        ),
        "Watch --status. Once such rows are corrected, --switch-back copies their tables back.",
    );
    let excluded = scope.resolve(source).await?;
    for (function, name) in Box::pin(bodies::needing_a_path(source, tables, &excluded)).await? {
        findings.refuse(
            format!(
                "The source could not apply Meridian's changes: a subscription has no search path, \
                 and {function} uses {name} without its schema."
            ),
            format!(
                "Qualify its names or run ALTER FUNCTION {function} SET search_path, {WITHOUT}."
            ),
        );
    }
    let is_able = "current_setting('is_superuser') = 'on' \
        AND current_setting('max_logical_replication_workers') <> '0'";
    if !source.holds(is_able).await? {
        findings.refuse(
            "--fallback needs a superuser of the source, and a logical replication worker.",
            format!("Change --from or raise max_logical_replication_workers, {WITHOUT}."),
        );
    }
    let as_superuser = !applies_as_owners(source).await?;
    check_code(source, tables, as_superuser, findings).await?;
    for table in tables.iter().filter(|table| table.is_logged && table.key.is_empty()) {
        // A subscriber finds such rows by comparing all their columns.
        let columns = names(table.stored_columns());
        // Planning the query could run the owner's code.
        let probe = format!(
            "PREPARE probe AS SELECT FROM {} GROUP BY ({columns}); DEALLOCATE probe",
            table.name
        );
        let lacks_equality = match source.run(&probe).await {
            Err(error) if sqlstate(&error) == Some("42883") => true,
            outcome => outcome.map(|()| false)?,
        };
        if lacks_equality || !table.generated.is_empty() {
            findings.refuse(
                format!(
                    "The source could not find the rows of {} that Meridian changes: it has no \
                     usable key, and a column that is generated or has no equality.",
                    table.name
                ),
                format!("Give it a primary key of ordinary columns, {WITHOUT}."),
            );
        }
    }
    Ok(())
}

/// Lists the code that the subscription must not run.
async fn check_code(
    source: &mut Connection,
    tables: &[Table],
    as_superuser: bool,
    findings: &mut Findings,
) -> anyhow::Result<()> {
    let sql = format!(
        "SELECT quote_ident(tgname), tgrelid::regclass FROM pg_trigger \
         WHERE tgenabled IN ('A', 'R') AND tgrelid = ANY ({})",
        scope::oids(tables.iter().map(|table| &table.oid))
    );
    for [trigger, table] in source.rows(&sql).await? {
        findings.refuse(
            format!("Trigger {trigger} on {table} would fire again for changes from Meridian."),
            format!("Run ALTER TABLE {table} ENABLE TRIGGER {trigger}, {WITHOUT}."),
        );
    }
    for table in tables.iter().filter(|table| as_superuser && table.is_logged && table.has_code) {
        findings.refuse(
            format!(
                "The source would write {} as a superuser, and so run another role's code in \
                 its constraints, indexes, domains or generated columns.",
                table.name
            ),
            format!("Review that code and give it and the table to a superuser, {WITHOUT}."),
        );
    }
    Ok(())
}

/// Returns whether the subscription that [`prepare`] has created writes with a superuser's rights.
pub(crate) async fn writes_as_superuser(
    source: &mut Connection,
    name: &str,
) -> anyhow::Result<bool> {
    let option = format!("subrunasowner FROM pg_subscription WHERE subname = '{name}'");
    Ok(slot::version(source).await? < 160_000 || source.holds(&option).await?)
}

/// Repeats the check for code once the schema is frozen, so that it holds until the fallback ends.
pub(crate) async fn check_frozen(source: &mut Connection, scope: &Scope) -> anyhow::Result<()> {
    let mut findings = Findings::default();
    let sql =
        "SELECT quote_literal(gid) FROM pg_prepared_xacts WHERE database = current_database()";
    for gid in source.column(sql).await? {
        findings.refuse(
            format!("The prepared transaction {gid} could still add code to the source."),
            "Run COMMIT PREPARED or ROLLBACK PREPARED, and repeat the command.",
        );
    }
    let tables = tables::read(source, scope).await?;
    check_code(source, &tables, true, &mut findings).await?;
    ensure!(!findings.has_refusals(), "--fallback is not possible:\n{}", findings.report());
    Ok(())
}

/// Returns whether a subscription can write each table as its owner, restricted. That needs
/// PostgreSQL 16, and row security that applies to an owner would stop it.
async fn applies_as_owners(source: &mut Connection) -> anyhow::Result<bool> {
    let is_free = "NOT EXISTS (SELECT FROM pg_class WHERE relrowsecurity AND relforcerowsecurity)";
    Ok(slot::version(source).await? >= 160_000 && source.holds(is_free).await?)
}

/// Returns the parameters with which the source reaches the target. Later ones override earlier ones.
pub(crate) fn address(target: &Config, overrides: Option<&str>) -> anyhow::Result<String> {
    let overrides = overrides.unwrap_or_default();
    ensure!(
        !overrides.contains("://") && !overrides.contains("password"),
        "--fallback-connection takes name=value pairs without a password: the fallback has its own role"
    );
    let join = |part: fn(&cli_client::Server) -> String| {
        target.servers.iter().map(part).collect::<Vec<_>>().join(",")
    };
    let mut text = parameter("host", &join(|server| server.host.clone()));
    text += &parameter("port", &join(|server| server.port.to_string()));
    for name in ["sslmode", "sslrootcert", "channel_binding"] {
        text.extend(target.get(name).map(|value| parameter(name, value)));
    }
    Ok(format!("{text}connect_timeout=10 {overrides} "))
}

fn parameter(name: &str, value: &str) -> String {
    format!("{name}='{}' ", value.replace('\\', r"\\").replace('\'', r"\'"))
}

/// Proves that the source can follow Meridian, and leaves a disabled subscription without a slot.
pub(crate) async fn prepare(
    source: &mut Connection,
    target: &mut Connection,
    name: &str,
    tables: &[Table],
    address: &str,
) -> anyhow::Result<()> {
    eprintln!("Trying the stream from Meridian to the source.");
    // Without tables, a subscription that a kill leaves running cannot echo the source's own changes.
    subscribe(source, target, name, &[], address).await?;
    create_slot(target, name).await?;
    enable(source, name).await?;
    let is_following = drain(source, target, name).await?;
    if !is_following {
        remove(source, target, name).await?;
    }
    ensure!(
        is_following,
        "the source's subscription cannot follow Meridian: the source's log says why"
    );
    subscribe(source, target, name, tables, address).await?;
    // Before version 16, the source starts no other worker for this long after the trial's.
    if slot::version(source).await? < 160_000 {
        let sql = "SELECT setting FROM pg_settings WHERE name = 'wal_retrieve_retry_interval'";
        let interval = Duration::from_millis(source.value(sql).await?.parse()?);
        tokio::time::sleep(interval.min(STALL)).await;
    }
    Ok(())
}

/// Creates the publication and a disabled subscription, in place of any earlier ones. The source has
/// to store a password, so the subscription gets a role that can do nothing else.
async fn subscribe(
    source: &mut Connection,
    target: &mut Connection,
    name: &str,
    tables: &[Table],
    address: &str,
) -> anyhow::Result<()> {
    remove(source, target, name).await?;
    let mut secret = [0; 24];
    let random = node::pki::provider().secure_random.fill(&mut secret);
    random.map_err(|_| anyhow!("cannot generate a password"))?;
    let password: String = secret.iter().map(|byte| format!("{byte:02x}")).collect();
    let verifier = postgres_protocol::password::scram_sha_256(password.as_bytes());
    // A subscriber of version 14 does not ask for these formats. Under the database's own, numbers could
    // lose digits, and dates and intervals could be misread.
    let sql = format!(
        "CREATE ROLE {name} LOGIN REPLICATION PASSWORD {}; GRANT CONNECT ON DATABASE {} TO {name}; \
         ALTER ROLE {name} SET extra_float_digits = 3; ALTER ROLE {name} SET DateStyle = 'ISO'; \
         ALTER ROLE {name} SET IntervalStyle = 'postgres'",
        literal(&verifier),
        quote(target.database())
    );
    target.run(&sql).await?;
    target.run(&slot::publication(name, tables)).await?;
    let database = parameter("dbname", target.database());
    let connection = literal(&format!("{address}{database}user={name} password={password}"));
    let quiet = "SET log_statement = none; SET log_min_error_statement = panic; \
        SET log_min_duration_statement = -1; SET log_min_duration_sample = -1";
    source.run(quiet).await?;
    // This option means the subscription's owner. `check_frozen` excludes other roles' code.
    let needs_option =
        slot::version(source).await? >= 160_000 && !applies_as_owners(source).await?;
    let as_owner = if needs_option { ", run_as_owner = true" } else { "" };
    let sql = format!(
        "CREATE SUBSCRIPTION {name} CONNECTION {connection} PUBLICATION {name} \
         WITH (enabled = false, create_slot = false, copy_data = false{as_owner})"
    );
    let outcome = source.run(&sql).await;
    // Repeating the cutover would not help, so the error loses its SQLSTATE.
    outcome
        .map_err(|error| anyhow!(format!("{error:#}").replace(&password, "...")))
        .context("the source cannot subscribe to Meridian (see --fallback-connection)")
}

/// Starts recording Meridian's changes. This follows the last change from the source.
pub(crate) async fn create_slot(target: &mut Connection, name: &str) -> anyhow::Result<()> {
    target.run(&format!("SELECT pg_create_logical_replication_slot('{name}', 'pgoutput')")).await
}

pub(crate) async fn enable(source: &mut Connection, name: &str) -> anyhow::Result<()> {
    source.run(&format!("ALTER SUBSCRIPTION {name} ENABLE")).await
}

/// Stops the subscription, and waits until its worker can commit nothing more.
pub(crate) async fn disable(source: &mut Connection, name: &str) -> anyhow::Result<()> {
    source.run(&format!("ALTER SUBSCRIPTION {name} DISABLE")).await?;
    let sql = format!(
        "SELECT pg_terminate_backend(pid, 10000) FROM pg_stat_subscription \
         WHERE subname = '{name}' AND pid IS NOT NULL"
    );
    source.run(&sql).await?;
    ensure!(source.count(&sql).await? == 0, "the worker of the subscription {name} does not end");
    Ok(())
}

/// Returns a statement after which the disabled subscription can never run again.
pub(crate) fn detachment(name: &str) -> String {
    format!("ALTER SUBSCRIPTION {name} SET (slot_name = NONE)")
}

/// Waits until the source has stored all that Meridian has committed. Returns false if the
/// subscription is disabled, fails or stands still.
pub(crate) async fn drain(
    source: &mut Connection,
    target: &mut Connection,
    name: &str,
) -> anyhow::Result<bool> {
    let is_enabled = format!("subenabled FROM pg_subscription WHERE subname = '{name}'");
    if source.column(&format!("SELECT {is_enabled}")).await? != ["t"] {
        return Ok(false);
    }
    let errors = match slot::version(source).await? >= 150_000 {
        true => format!(
            "SELECT apply_error_count FROM pg_stat_subscription_stats WHERE subname = '{name}'"
        ),
        false => "SELECT 0".to_owned(),
    };
    let end = literal(&target.value("SELECT pg_current_wal_lsn()").await?);
    let sql = format!(
        "SELECT confirmed_flush_lsn >= {end} AND active, confirmed_flush_lsn FROM pg_replication_slots \
         WHERE slot_name = '{name}'"
    );
    let mut last = String::new();
    let mut moved = Instant::now();
    let mut earlier = 0;
    loop {
        let Some([is_done, position]) = target.rows(&sql).await?.pop() else { return Ok(false) };
        let count: u64 = source.value(&errors).await?.parse()?;
        if is_done == "t" {
            return Ok(true);
        } else if position != last {
            last = position;
            moved = Instant::now();
            earlier = count;
        }
        // One error may be a lost connection.
        if moved.elapsed() >= STALL || count >= earlier + 2 {
            return Ok(false);
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Drops whatever exists of the subscription, the slot, the publication and the role.
pub(crate) async fn remove(
    source: &mut Connection,
    target: &mut Connection,
    name: &str,
) -> anyhow::Result<()> {
    if source
        .holds(&format!("EXISTS (SELECT FROM pg_subscription WHERE subname = '{name}')"))
        .await?
    {
        source.run(&format!("ALTER SUBSCRIPTION {name} DISABLE")).await?;
        source.run(&detachment(name)).await?;
        source.run(&format!("DROP SUBSCRIPTION {name}")).await?;
    }
    if read_only::marker(source).await?.is_some_and(|marker| marker.starts_with(name)) {
        read_only::thaw(source).await?;
    }
    slot::remove(target, name).await?;
    if target.holds(&format!("EXISTS (SELECT FROM pg_roles WHERE rolname = '{name}')")).await? {
        target.run(&format!("DROP OWNED BY {name}; DROP ROLE {name}")).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_source_never_gets_the_password_of_the_target() {
        let url = "postgresql://root:secret@a:1,b:2/d?sslrootcert=it's&sslkey=k";
        let config = Config::new(url, |_| None).unwrap();
        assert_eq!(
            address(&config, Some("port=3")).unwrap(),
            r"host='a,b' port='1,2' sslrootcert='it\'s' connect_timeout=10 port=3 "
        );
        assert!(address(&config, Some("password=secret")).is_err());
    }
}
