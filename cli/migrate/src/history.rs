//! Proves that the source's log still contains all that the target has taken from it.
//!
//! A source that is restored from a snapshot, or replaced by a standby that lagged, writes other
//! transactions at positions that the target has already passed. Its slot would skip them silently,
//! and positions alone cannot show that once the log has grown again.
//!
//! The source therefore keeps the latest *mark*, a position of its log, in a sequence, which goes back
//! together with the log. The target stores a position only after a mark at or beyond it has committed.
//! An attempt makes marks only on the connection on which [`ensure_unbroken`] has succeeded, and a
//! restore ends that connection.
//!
//! A table would enter other people's publications, and each change of the catalog would cost every
//! logical slot of the source a snapshot.

use anyhow::{Context, ensure};
use cli_client::pgoutput::Lsn;

use crate::connection::Connection;
use crate::state::{State, copies};

const REMEDY: &str = "Run the command with --abandon, and start again";

/// Creates the sequence, in a schema of the migration's name. Any role that dumps the source can read it.
pub(crate) async fn begin(source: &mut Connection, name: &str) -> anyhow::Result<()> {
    remove(source, name).await?;
    let sql = format!(
        "CREATE SCHEMA {name}; CREATE SEQUENCE {name}.mark; \
         GRANT USAGE ON SCHEMA {name} TO PUBLIC; GRANT SELECT ON SEQUENCE {name}.mark TO PUBLIC"
    );
    source.run(&sql).await
}

pub(crate) async fn remove(source: &mut Connection, name: &str) -> anyhow::Result<()> {
    source.run(&format!("DROP SCHEMA IF EXISTS {name} CASCADE")).await
}

/// Makes a mark after all commits so far. Its own commit also flushes asynchronous commits, which the
/// stream would not have reached yet. No transaction may be open.
pub(crate) async fn mark(source: &mut Connection, state: &State) -> anyhow::Result<Lsn> {
    let end = "(pg_current_wal_insert_lsn() - '0/0')::bigint";
    let sql = format!("SELECT setval('{}.mark', {end})", state.name());
    let mark = Lsn(source.value(&sql).await?.parse()?);
    // Otherwise a follower would take the mark as reached, without reading the stream.
    ensure!(mark > state.position, "{}", went_back(state.position));
    Ok(mark)
}

/// Fails unless the source's log contains the stored position, and that of each table's copy.
pub(crate) async fn ensure_unbroken(
    source: &mut Connection,
    target: &mut Connection,
    state: &State,
) -> anyhow::Result<()> {
    let name = state.name();
    let sql = format!("SELECT pg_sequence_last_value(to_regclass('{name}.mark'))");
    let mark = source.value(&sql).await?.parse().ok().with_context(|| {
        format!(
            "the source lacks the sequence {name}.mark, so its log may have gone back. It was \
             restored, the sequence was dropped, or an earlier release began this migration. {REMEDY}"
        )
    })?;
    let positions = copies(target).await?.into_values().map(|(position, _)| position);
    let latest = positions.fold(state.position, Lsn::max);
    ensure!(Lsn(mark) >= latest, "{}", went_back(latest));
    Ok(())
}

fn went_back(position: Lsn) -> String {
    format!(
        "the source's log has gone back to before {position}, as after a restore or a failover, so \
         the target may lack its later changes, and have some that it has lost. {REMEDY}"
    )
}
