//! Decides whether a backup extends a chain, and closes the chain that a full backup replaces.

use std::ops::Range;

use bytes::Bytes;
use sql_parse::BackupAction;
use sql_rows::OrSql;
use sql_statement::engine::SqlEngine;
use sql_values::error::{SqlResult, SqlState};
use txn::Mutant;
use txn::db::TxnOptions;

use super::{Execution, duration, keep};
use crate::encryption::Cipher;
use crate::errors::{invalid, notice, warning};
use crate::manifest::{Header, MAX_INCREMENTS, Manifest, id_prefix, new_id, utc};
use crate::spans::{self, Span};
use crate::state::chain_key;

/// What a new backup does with this cluster's last one of the same targets and location.
pub(super) enum Predecessor {
    /// It is an increment on top of it.
    Extend(Manifest),
    /// It is a full backup, and the intact chain ends.
    Close(Manifest),
    /// It is a full backup that leaves any other chain as it is.
    None,
}

/// Finds the backup before `new`, and tells the client why `new` cannot extend it.
pub(super) async fn find_predecessor(
    engine: &SqlEngine,
    execution: &mut Execution<'_>,
    new: &Header,
) -> SqlResult<Predecessor> {
    let Execution { command, repository, notices, .. } = execution;
    let oldest = duration(command, "full_after")?;
    let oldest = oldest.map(|age| id_prefix(new.end().saturating_sub(age))).unwrap_or_default();
    let mut txn = engine.db.begin(TxnOptions::default());
    let last = Box::pin(txn.get(chain_key(repository, &new.scope))).await.or_sql()?;
    let last = last.map(|id| String::from_utf8_lossy(&id).into_owned());
    if command.action != BackupAction::Incremental {
        // A full backup must succeed whatever the state of the earlier ones.
        if let Some(id) = last
            && let Ok(Manifest { header: old, .. }) = repository.manifest(&id).await
            && !old.ancestors.is_empty()
            && old.end < new.end
        {
            let hint = "To start a chain without a gap, use INTO LATEST IN with full_after = '0'.";
            notices.push(notice(gap_after(&old)).hint(hint));
        }
        return Ok(Predecessor::None);
    }
    let mut explain =
        |reason: &str| notices.push(notice(format!("taking a full backup: {reason}")));
    let Some(id) = last else {
        explain("this cluster has no earlier backup of these objects there");
        return Ok(Predecessor::None);
    };
    match repository.check_chain(&id).await {
        Err(error) if error.state == SqlState::DATA_CORRUPTED => {
            explain(&error.message);
            return Ok(Predecessor::None);
        }
        checked => checked?,
    }
    let parent = repository.manifest(&id).await?;
    let old = &parent.header;
    if new.end <= old.end {
        return Err(invalid(format!("an increment must end later than backup {id}")));
    } else if old.spans != new.spans && old.cluster_version < new.cluster_version {
        explain("backups hold more since the cluster was upgraded");
    } else if old.spans != new.spans {
        explain("the names now stand for other objects, or their rows lie in other shards");
    } else if old.ancestors.len() >= MAX_INCREMENTS || old.chain() < oldest.as_str() {
        explain("the chain has reached its maximum age or length");
    } else {
        return Ok(Predecessor::Extend(parent));
    }
    Ok(Predecessor::Close(parent))
}

fn gap_after(last: &Header) -> String {
    format!("the time from {} to this backup cannot be restored", utc(last.end()))
}

/// Makes `new` an increment on top of `parent`.
pub(super) fn increment(parent: Header, new: Header) -> Header {
    let Header { id, mut ancestors, end, encryption, .. } = parent;
    ancestors.push(id);
    Header { ancestors, start: end, encryption, ..new }
}

/// Plans the increment that covers the time from `last` to the `full` backup, whose spans are
/// `ranges`. Returns it with its key, unless it is useless or impossible.
pub(super) async fn close(
    engine: &SqlEngine,
    execution: &mut Execution<'_>,
    last: Manifest,
    full: &mut Header,
    ranges: Vec<Range<Bytes>>,
) -> SqlResult<Option<(Header, Cipher)>> {
    let env = &engine.env;
    let command = execution.command;
    // With `keep = 1`, the job would delete the increment at once.
    if keep(command)? == Some(1) || env.mutation(Mutant::BackupLeavesGap) {
        return Ok(None);
    }
    let mut give_up = |reason: String| {
        execution.notices.push(warning(gap_after(&last.header)).detail(reason));
        Ok(None)
    };
    // A new chain may have a new passphrase.
    let cipher = match last.unlock(env, command.option("encryption_passphrase")) {
        Err(error) => return give_up(error.message),
        Ok(cipher) => cipher,
    };
    let spans = match closing_spans(engine, &last.header, ranges).await {
        Err(error) if error.state == SqlState::SNAPSHOT_TOO_OLD => return give_up(error.message),
        spans => spans?,
    };
    let mut closing = increment(last.header, Header { spans, ..full.clone() });
    while closing.id == full.id {
        closing.id = new_id(env, full.end());
    }
    // Restores and expiry must take the full backup for the newer one.
    if closing.id > full.id {
        std::mem::swap(&mut closing.id, &mut full.id);
    }
    Ok(Some((closing, cipher)))
}

/// Returns the chain's spans, and those of `ranges` that were empty at its end. The changes since
/// then are all that such a span holds, as for a new partition or a recreated table.
async fn closing_spans(
    engine: &SqlEngine,
    last: &Header,
    ranges: Vec<Range<Bytes>>,
) -> SqlResult<Vec<Span>> {
    let mut txn = engine.db.begin(TxnOptions::default());
    txn.look_back(last.end()).or_sql()?;
    let mut all: Vec<_> = last.spans.iter().map(Span::range).collect();
    for range in ranges.into_iter().filter(|range| !spans::cover(&last.spans, range)) {
        if txn.scan(range.start.clone(), range.end.clone(), 1).await.or_sql()?.is_empty() {
            all.push(range);
        }
    }
    Ok(spans::merged(all))
}
