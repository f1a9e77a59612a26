//! Keeps secrets out of the backups that should not hold them.
//!
//! Only a cluster backup holds password verifiers. A scheduled statement can contain a password, a
//! bucket's keys or the passphrase of other backups in plain text, so it also needs encryption.

use bytes::Bytes;
use sql_catalog_store::schedules::Schedule;
use sql_catalog_store::{codec, image};
use sql_rows::row::SYSTEM_PREFIX;
use sql_values::error::SqlResult;

use crate::manifest::Header;

/// Replaces a statement with secrets, because the masked text would run with the masks as values.
/// Restores recognize this text, so it is part of the format.
pub(crate) const OMITTED_STATEMENT: &str = "DO $$BEGIN RAISE EXCEPTION \
    'the backup omitted the secrets of this schedule: drop it and create it again'; END$$";

/// Returns the value to write in place of one whose secrets the backup must not hold.
pub(crate) fn removed(header: &Header, key: &[u8], value: &[u8]) -> SqlResult<Option<Bytes>> {
    let is_cluster = header.scope.is_cluster();
    if key.first() != Some(&SYSTEM_PREFIX) || is_cluster && header.encryption.is_some() {
        return Ok(None);
    }
    let schedules = image::schedule_span(None);
    if !(&schedules.start[..]..&schedules.end[..]).contains(&key) {
        return if is_cluster { Ok(None) } else { image::without_logins(key, value) };
    }
    let schedule: Schedule = codec::decode(value)?;
    let has_secrets = schedule.ttl_table.is_none() && schedule.statement != schedule.description;
    let public = Schedule { statement: OMITTED_STATEMENT.to_owned(), ..schedule };
    Ok(has_secrets.then(|| codec::encode(&public)))
}
