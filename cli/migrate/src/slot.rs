//! What the migration keeps in the source: replica identities, a publication and a slot.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use cli_client::pgoutput::Lsn;

use crate::connection::{Connection, Endpoint, Interruption};
use crate::tables::Table;
use crate::text::{list, literal, shown};
use crate::{as_owner, read_only};

pub(crate) async fn version(server: &mut Connection) -> anyhow::Result<u32> {
    Ok(server.value("SHOW server_version_num").await?.parse()?)
}

/// Returns a statement that publishes the logged tables. It names each, because a table that is
/// created later may lack a replica identity, and publishing it would make its updates fail.
pub(crate) fn publication(name: &str, tables: &[Table]) -> String {
    let logged = tables.iter().filter(|table| table.is_logged);
    match list(logged.map(|table| format!("ONLY {}", table.name))) {
        names if names.is_empty() => format!("CREATE PUBLICATION {name}"),
        names => format!("CREATE PUBLICATION {name} FOR TABLE {names}"),
    }
}

/// Adds a table to the publication, unless that has it.
pub(crate) async fn publish(
    source: &mut Connection,
    name: &str,
    table: &Table,
) -> anyhow::Result<()> {
    let is_published = format!(
        "EXISTS (SELECT FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid \
         WHERE pubname = '{name}' AND prrelid = {})",
        table.oid
    );
    if source.holds(&is_published).await? {
        return Ok(());
    }
    // If a writer of the table were open, PostgreSQL could go on decoding it as unpublished.
    let sql = format!(
        "LOCK TABLE ONLY {0} IN SHARE ROW EXCLUSIVE MODE; ALTER PUBLICATION {name} ADD TABLE ONLY {0}",
        table.name
    );
    source.run_politely(&sql).await.with_context(|| format!("cannot publish {}", table.shown()))
}

/// Removes the tables that have lost their replica identity from the publication.
pub(crate) async fn unpublish_unidentified(
    source: &mut Connection,
    name: &str,
) -> anyhow::Result<()> {
    let sql = format!(
        "SELECT prrelid::regclass FROM pg_publication_rel JOIN pg_class c ON c.oid = prrelid \
         JOIN pg_publication p ON p.oid = prpubid WHERE pubname = '{name}' AND relreplident <> 'f' \
         AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indimmediate AND indisvalid \
         AND (relreplident = 'd' AND indisprimary OR relreplident = 'i' AND indisreplident))"
    );
    for table in source.column(&sql).await? {
        source.run_politely(&format!("ALTER PUBLICATION {name} DROP TABLE ONLY {table}")).await?;
    }
    Ok(())
}

/// Ends the session that uses a slot. A killed command can leave one behind.
pub(crate) async fn release(server: &mut Connection, name: &str) -> anyhow::Result<()> {
    let sql = format!(
        "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots \
         WHERE slot_name = '{name}' AND active"
    );
    for _ in 0..200 {
        if server.count(&sql).await? == 0 {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    bail!(Interruption(format!("the slot {name} of the {} stays in use", server.name)))
}

/// Drops the slot and the publication, if they exist.
pub(crate) async fn remove(server: &mut Connection, name: &str) -> anyhow::Result<()> {
    release(server, name).await?;
    let slot = format!("pg_replication_slots WHERE slot_name = '{name}'");
    if server.holds(&format!("EXISTS (SELECT FROM {slot})")).await? {
        server.run(&format!("SELECT pg_drop_replication_slot('{name}')")).await?;
    }
    server.run(&format!("DROP PUBLICATION IF EXISTS {name}")).await
}

/// Gives tables, by their OIDs, the identities that they had. A table that another publication has
/// gained meanwhile keeps its identity, because its updates would fail otherwise.
pub(crate) async fn restore_identities(
    source: &mut Connection,
    identities: BTreeMap<String, String>,
) -> anyhow::Result<()> {
    for (oid, identity) in identities {
        let oid: u32 = oid.parse()?;
        // A cast of the view's names to `regclass` could run for any relation, and needs USAGE on its schema.
        let sql = format!(
            "SELECT c.oid::regclass, relowner::regrole, EXISTS (SELECT FROM pg_publication JOIN pg_publication_tables \
             USING (pubname) WHERE (pubupdate OR pubdelete) AND (schemaname, tablename) \
             IN (SELECT nspname, a.relname FROM pg_class a JOIN pg_namespace n ON n.oid = a.relnamespace \
             WHERE a.oid IN (SELECT c.oid UNION SELECT pg_partition_ancestors(c.oid)))) \
             FROM pg_class c WHERE c.oid = {oid} AND relreplident = 'f'"
        );
        for [table, owner, is_published] in source.rows(&sql).await? {
            if is_published == "t" {
                eprintln!("{} keeps REPLICA IDENTITY FULL, since it is published.", shown(&table));
                continue;
            }
            let mut sql = format!("ALTER TABLE ONLY {table} REPLICA IDENTITY {identity}");
            // PostgreSQL evaluates the predicate of an index that the owner has given that name.
            // While the schema is frozen, the owner can neither do that nor run the statement.
            if identity.starts_with("USING INDEX") && !read_only::is_frozen(source).await? {
                sql = as_owner::utility(&owner, &sql);
            }
            source.run_politely(&sql).await?;
        }
    }
    Ok(())
}

/// Fails unless the slot can send everything from `position` on. The source would skip a gap silently.
pub(crate) async fn ensure_intact(
    source: &mut Connection,
    name: &str,
    position: Lsn,
) -> anyhow::Result<()> {
    let sql = format!(
        "SELECT confirmed_flush_lsn <= '{position}' AND wal_status <> 'lost' \
         FROM pg_replication_slots WHERE slot_name = '{name}'"
    );
    ensure!(
        source.column(&sql).await? == ["t"],
        "changes are lost, because the source's slot {name} was dropped, advanced or invalidated. \
         Run the command with --abandon, and start again"
    );
    Ok(())
}

/// Returns how much WAL the slot retains, if it exists.
pub(crate) async fn retained(
    source: &mut Connection,
    name: &str,
) -> anyhow::Result<Option<String>> {
    let sql = format!(
        "SELECT pg_size_pretty(coalesce(pg_current_wal_lsn() - restart_lsn, 0)) \
         FROM pg_replication_slots WHERE slot_name = '{name}'"
    );
    Ok(source.column(&sql).await?.pop())
}

/// Returns how much the source has logged since `position`.
pub(crate) async fn lag(source: &mut Connection, position: Lsn) -> anyhow::Result<String> {
    let bytes = format!("greatest(pg_current_wal_lsn() - '{position}', 0)");
    source.value(&format!("SELECT pg_size_pretty({bytes})")).await
}

/// The source's contents at a position of its log.
pub(crate) struct Snapshot {
    /// Its transaction keeps the snapshot available.
    pub holder: Connection,
    pub name: String,
    /// The snapshot has exactly the transactions that committed before this.
    pub position: Lsn,
}

impl Snapshot {
    /// Takes a snapshot through a temporary slot. That waits for the source's open transactions.
    pub(crate) async fn take(source: &Endpoint) -> anyhow::Result<Snapshot> {
        let mut sender = source.connect_for_replication().await?;
        let slot = format!("meridian_snapshot_{:016x}", fastrand::u64(..));
        let sql =
            format!("CREATE_REPLICATION_SLOT {slot} TEMPORARY LOGICAL pgoutput EXPORT_SNAPSHOT");
        let [_, position, exported, _] = after_open_transactions(sender.row(&sql)).await?;
        let mut holder = source.connect().await?;
        holder.run(&import(&exported)).await?;
        let name = holder.value("SELECT pg_export_snapshot()").await?;
        sender.run(&format!("DROP_REPLICATION_SLOT {slot}")).await?;
        Ok(Snapshot { holder, name, position: position.parse()? })
    }

    /// Starts a transaction that reads `table` in this snapshot. Returns false, without a
    /// transaction, if [`lock`] does.
    pub(crate) async fn open(
        &self,
        reader: &mut Connection,
        table: &Table,
    ) -> anyhow::Result<bool> {
        reader.run(&import(&self.name)).await?;
        let is_intact = lock(reader, table).await?;
        if !is_intact {
            reader.run("ROLLBACK").await?;
        }
        Ok(is_intact)
    }
}

/// Locks a table for reading. Returns false if TRUNCATE or a rewrite has replaced its file since the
/// open transaction's snapshot, because PostgreSQL could then show an empty table.
pub(crate) async fn lock(reader: &mut Connection, table: &Table) -> anyhow::Result<bool> {
    let sql = format!(
        "LOCK TABLE ONLY {} IN ACCESS SHARE MODE; \
         SELECT relfilenode = pg_relation_filenode(oid) FROM pg_class WHERE oid = {}",
        table.name, table.oid
    );
    let outcome = reader.value(&sql).await;
    Ok(outcome.with_context(|| format!("cannot read {}", table.shown()))? == "t")
}

fn import(snapshot: &str) -> String {
    let begin = "BEGIN ISOLATION LEVEL REPEATABLE READ";
    format!("{begin}; SET TRANSACTION SNAPSHOT {}", literal(snapshot))
}

/// Awaits the creation of a slot, and explains a long wait.
pub(crate) async fn after_open_transactions<T>(creation: impl Future<Output = T>) -> T {
    let mut creation = std::pin::pin!(creation);
    if let Ok(outcome) = tokio::time::timeout(Duration::from_secs(5), &mut creation).await {
        return outcome;
    }
    eprintln!("Waiting for the source's open transactions to end. pg_stat_activity lists them.");
    creation.await
}
