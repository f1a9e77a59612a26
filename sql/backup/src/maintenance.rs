//! Lists, verifies and expires backups.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use sql_statement::engine::SqlEngine;
use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::data_file::Reader;
use crate::errors::{notice, warning};
use crate::manifest::{Header, Manifest, Scope, id_prefix, manifest_path, pending_path, utc};
use crate::repository::Repository;
use crate::state;

/// The age after which an unfinished backup is not assumed to be another cluster's running job.
const ABANDONED_AFTER: Duration = Duration::from_secs(7 * 24 * 3_600);

/// Returns the backups, oldest first, and warns about those whose manifests are damaged.
pub(crate) async fn list(
    repository: &Repository,
    warnings: &mut Vec<SqlError>,
) -> SqlResult<Vec<Manifest>> {
    let mut manifests = Vec::new();
    for id in repository.backups().await? {
        match repository.manifest(&id).await {
            Err(error) if error.state == SqlState::DATA_CORRUPTED => {
                warnings.push(warning(error.message));
            }
            manifest => manifests.push(manifest?),
        }
    }
    Ok(manifests)
}

/// Describes the times between two chains that cannot be restored. Takes the backups oldest first.
/// Targets that have only full backups are omitted, because nobody expects more of them.
pub(crate) fn gaps(manifests: &[Manifest]) -> Vec<SqlError> {
    let headers = || manifests.iter().map(|manifest| &manifest.header);
    let increments = headers().filter(|header| !header.ancestors.is_empty());
    let continuous: BTreeSet<_> = increments.map(|header| header.scope.describe()).collect();
    let mut reached = BTreeMap::new();
    let mut gaps = Vec::new();
    for header in headers() {
        let targets = header.scope.describe();
        if let Some(from) = reached.insert(targets.clone(), header.end())
            && header.ancestors.is_empty()
            && from < header.end()
            && continuous.contains(&targets)
        {
            let from = utc(from);
            let to = utc(header.end());
            gaps.push(notice(format!(
                "no backup of {targets} covers the time from {from} to {to}"
            )));
        }
    }
    gaps
}

/// Reads every file of one backup's chain, or of all backups. Without the passphrase, an encrypted
/// file is only compared with its checksum.
pub(crate) async fn verify(
    repository: &Repository,
    id: Option<&str>,
    passphrase: Option<&str>,
) -> SqlResult<Vec<Manifest>> {
    let mut verified: BTreeMap<String, Manifest> = BTreeMap::new();
    for id in repository.named_or_all(id).await?.iter().rev() {
        if verified.contains_key(id) {
            continue;
        }
        let chain = repository.chain(id).await?;
        let is_readable = passphrase.is_some() || chain[0].header.encryption.is_none();
        let cipher =
            is_readable.then(|| chain[0].unlock(&repository.env, passphrase)).transpose()?;
        for manifest in chain {
            let id = manifest.header.id.clone();
            let files = match &cipher {
                Some(cipher) => manifest.open(cipher)?.files,
                None => manifest.files().to_vec(),
            };
            for file in files {
                let bytes = repository.read(&id, &file).await?;
                if let Some(cipher) = &cipher {
                    let mut reader = Reader::decode(&bytes, cipher, file.path(&id))?;
                    while reader.advance()? {}
                }
            }
            verified.insert(id, manifest);
        }
    }
    Ok(verified.into_values().collect())
}

/// Deletes whole chains, and returns their backups. It spares each scope's newest `keep` chains,
/// those with a backup younger than `older_than`, and those that a job uses.
pub(crate) async fn expire(
    engine: &SqlEngine,
    repository: &Repository,
    only: Option<&Scope>,
    (keep, older_than): (u64, Option<Duration>),
    warnings: &mut Vec<SqlError>,
) -> SqlResult<Vec<Manifest>> {
    let now = engine.env.clock.now();
    let in_use = state::backups_in_use(engine).await?;
    let mut spared: BTreeSet<String> = in_use.iter().map(|used| used.chain().to_owned()).collect();
    let mut manifests = list(repository, warnings).await?;
    manifests.retain(|manifest| only.is_none_or(|scope| *scope == manifest.header.scope));
    let mut visited = BTreeSet::new();
    let mut ranks = BTreeMap::new();
    for Manifest { header, .. } in manifests.iter().rev() {
        if !visited.insert(header.chain().to_owned()) {
            continue;
        }
        let rank = *ranks.entry(header.scope.describe()).and_modify(|n| *n += 1).or_insert(0);
        if rank < keep {
            // A damaged chain must not displace an intact one.
            repository.check_chain(&header.id).await?;
        }
        if rank < keep || older_than.is_some_and(|age| header.end().saturating_add(age) > now) {
            spared.insert(header.chain().to_owned());
        }
    }
    manifests.retain(|manifest| !spared.contains(manifest.header.chain()));
    let oldest = id_prefix(now.saturating_sub(ABANDONED_AFTER));
    let is_abandoned = |id: &str| id < oldest.as_str() && in_use.iter().all(|used| used.id != id);
    if let Err(error) = remove_pending_files(repository, &is_abandoned).await {
        warnings.push(warning(error.message));
    }
    // The oldest chain goes first, because a bucket may still lock newer files. Within a chain the
    // increments go first, so that an interruption leaves only usable backups.
    let mut dropped: Vec<&Header> =
        manifests.iter().rev().map(|manifest| &manifest.header).collect();
    dropped.sort_by(|a, b| a.chain().cmp(b.chain()));
    for Header { id, .. } in dropped {
        repository.put(&pending_path(id), Bytes::new()).await?;
        repository.delete(&manifest_path(id)).await?;
        repository.delete_data(id, &[]).await?;
        // Such a bucket also locks the new pending file. A later expiry removes it.
        if let Err(error) = repository.delete(&pending_path(id)).await {
            warnings.push(warning(error.message));
        }
    }
    let has_ended = |id: &str| is_abandoned(id) || manifests.iter().any(|it| it.header.id == id);
    if let Err(error) = repository.delete_uploads(&has_ended).await {
        warnings.push(warning(error.message));
    }
    Ok(manifests)
}

/// Deletes old pending files, and the data of those whose backups were never finished.
async fn remove_pending_files(
    repository: &Repository,
    is_abandoned: &(dyn Fn(&str) -> bool + Sync),
) -> SqlResult<()> {
    for id in repository.ids_in("pending").await? {
        if is_abandoned(&id) {
            if !repository.exists(&manifest_path(&id)).await? {
                repository.delete_data(&id, &[]).await?;
            }
            repository.delete(&pending_path(&id)).await?;
        }
    }
    Ok(())
}
