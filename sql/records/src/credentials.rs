//! The records of join tokens and revoked certificates. They hold no secret.
//!
//! Every revocation increments a counter in the same transaction. Nodes poll that one key, and read
//! the records only when it has changed.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use prost::Message;
use sql_rows::OrSql;
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{Db, Flush, TxnError, TxnHandle, TxnOptions};

use crate::{codec, keys};

/// The kinds of record.
const COUNTER: u8 = 0;
const CERTIFICATE: u8 = 1;
const TOKEN: u8 = 2;
/// The most revoked certificates, and the most unexpired tokens that are listed.
const MAX_RECORDS: usize = 10_000;
/// An expired token's record stays this long, so that every node's clock has passed the expiry.
const EXPIRY_MARGIN_SECONDS: u64 = 60;

/// An issued join token.
#[derive(Clone, PartialEq, Message)]
pub struct TokenRecord {
    /// The token's public ID.
    #[prost(string, tag = "1")]
    pub id: String,
    /// When it expires, in Unix seconds.
    #[prost(uint64, tag = "2")]
    pub expires: u64,
    /// An operator has revoked it.
    #[prost(bool, tag = "3")]
    pub is_revoked: bool,
    /// Identifies the process that has used a single-use token. Empty until then.
    #[prost(bytes = "vec", tag = "4")]
    pub nonce: Vec<u8>,
}

/// The revoked credentials as of one value of the counter.
pub struct Revoked {
    /// The number of revocations so far.
    pub changes: u64,
    /// The serial numbers of certificates.
    pub certificates: BTreeSet<String>,
    /// The IDs of tokens.
    pub tokens: BTreeSet<String>,
}

/// A change of the records.
#[derive(Clone)]
pub enum Change {
    /// Lists a token, unless it is listed.
    AddToken(TokenRecord),
    /// Revokes a token, and lists it if necessary.
    RevokeToken(TokenRecord),
    /// Gives a single-use token to the record's nonce. Fails if another nonce has it.
    UseToken(TokenRecord),
    /// Revokes the certificate with this serial number.
    RevokeCertificate(String),
}

async fn scan<M: Message + Default>(txn: &mut TxnHandle, kind: u8) -> Result<Vec<M>, TxnError> {
    let start = keys::credential(kind, "");
    let end = keys::credential(kind + 1, "");
    let rows = txn.scan(start, end, 2 * MAX_RECORDS).await?;
    rows.iter().map(|row| codec::decode_in_txn(&row.value)).collect()
}

async fn counter(txn: &mut TxnHandle) -> Result<u64, TxnError> {
    Ok(codec::get(txn, keys::credential(COUNTER, "")).await?.unwrap_or(0))
}

/// Reads the revoked credentials, unless the counter still equals `known`.
pub fn revoked_since(db: &Db, known: u64) -> BoxFuture<'_, SqlResult<Option<Revoked>>> {
    let read = db.run(TxnOptions::default(), move |txn| {
        Box::pin(async move {
            let changes = counter(txn).await?;
            if changes == known {
                return Ok::<_, TxnError>(None);
            }
            let certificates = scan::<String>(txn, CERTIFICATE).await?.into_iter().collect();
            let tokens = scan::<TokenRecord>(txn, TOKEN).await?.into_iter();
            let tokens = tokens.filter(|token| token.is_revoked).map(|token| token.id).collect();
            Ok(Some(Revoked { changes, certificates, tokens }))
        })
    });
    Box::pin(async move { read.await.or_sql() })
}

/// Reads the listed tokens, including some that have expired.
pub fn tokens(db: &Db) -> BoxFuture<'_, SqlResult<Vec<TokenRecord>>> {
    let read = db.run(TxnOptions::default(), |txn| Box::pin(scan::<TokenRecord>(txn, TOKEN)));
    Box::pin(async move { read.await.or_sql() })
}

/// Commits a change, which is idempotent. `now` is in Unix seconds.
pub fn apply(db: &Db, change: Change, now: u64) -> BoxFuture<'_, SqlResult<()>> {
    let write = db.run(TxnOptions::default(), move |txn| {
        let change = change.clone();
        Box::pin(async move {
            match change {
                Change::RevokeCertificate(serial) => revoke_certificate(txn, serial).await,
                Change::AddToken(token) | Change::UseToken(token) => merge(txn, token, now).await,
                Change::RevokeToken(token) => {
                    count_revocation(txn).await?;
                    merge(txn, TokenRecord { is_revoked: true, ..token }, now).await
                }
            }
        })
    });
    Box::pin(async move { write.await.or_sql()? })
}

async fn count_revocation(txn: &mut TxnHandle) -> Result<(), TxnError> {
    let changes = counter(txn).await? + 1;
    txn.put(keys::credential(COUNTER, ""), codec::encode(&changes))
}

fn too_many(what: &str) -> SqlError {
    let text = format!("a cluster can have at most {MAX_RECORDS} {what}");
    SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text)
}

async fn revoke_certificate(
    txn: &mut TxnHandle,
    serial: String,
) -> Result<SqlResult<()>, TxnError> {
    let all = scan::<String>(txn, CERTIFICATE).await?;
    if all.len() >= MAX_RECORDS && !all.contains(&serial) {
        return Ok(Err(too_many("revoked certificates")));
    }
    count_revocation(txn).await?;
    txn.put(keys::credential(CERTIFICATE, &serial), codec::encode(&serial)).map(Ok)
}

/// Combines a token's record with the stored one, and deletes the records of expired tokens.
async fn merge(
    txn: &mut TxnHandle,
    mut new: TokenRecord,
    now: u64,
) -> Result<SqlResult<()>, TxnError> {
    let mut old = None;
    let mut others = 0;
    for token in scan::<TokenRecord>(txn, TOKEN).await? {
        if token.id == new.id {
            old = Some(token);
        } else if token.expires.saturating_add(EXPIRY_MARGIN_SECONDS) < now {
            txn.flush(Flush::IfFull).await?;
            txn.delete(keys::credential(TOKEN, &token.id))?;
        } else {
            others += 1;
        }
    }
    let refused = |why| Ok(Err(SqlError::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, why)));
    let is_use = !new.nonce.is_empty();
    match old {
        Some(old) if is_use && old.is_revoked => return refused("the join token has been revoked"),
        Some(old) if is_use && !old.nonce.is_empty() && old.nonce != new.nonce => {
            return refused("the single-use join token has been used");
        }
        Some(old) => {
            new.is_revoked |= old.is_revoked;
            new.nonce = if is_use { new.nonce } else { old.nonce };
        }
        // Revocations have room of their own, so that a full list cannot prevent one.
        None if others >= MAX_RECORDS * (1 + usize::from(new.is_revoked)) => {
            return Ok(Err(too_many("unexpired join tokens")));
        }
        None => {}
    }
    txn.put(keys::credential(TOKEN, &new.id), codec::encode(&new)).map(Ok)
}
