//! Renews schema leases and presences together, in one transaction of two requests. In a large
//! cluster a delegate does that for its nodes, and otherwise each node is its own delegate. After any
//! refusal or failure, the owner renews the claim by itself, and reads what it protects.
//!
//! - RENEWALS-1. A delegate replaces only the row that the owner has last written. A late renewal
//!   therefore revives no released claim, and overwrites no eviction.
//! - RENEWALS-2. It commits below that row's expiry. The claim has no gap, so what it protects is
//!   unchanged and need not be read again (CLAIM-5).
//! - RENEWALS-3. The owner extends its deadline only if the answer lists the renewal (CLAIM-2).
//! - RENEWALS-4. An owner asks only if the longest wait still leaves it time for a renewal of its
//!   own. One contended row can fail a delegate's whole transaction, but that costs no claim.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use prost::Message;
use sql_records::claim::{Claims, Record};
use txn::db::{Access, CommitDeadline, Condition, TxnError};
use txn::report::SharedCall;
use txn::{Mutant, Timestamp};

use crate::codec;

/// The time between a delegate's transactions.
const SPACING: Duration = Duration::from_secs(1);
/// The time limit of a delegate's transaction.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long an owner waits for its delegate.
const TIMEOUT: Duration = SPACING.saturating_add(COMMIT_TIMEOUT);
/// The time that an owner keeps for its own renewal after a failure (RENEWALS-4).
const RESERVE: Duration = Duration::from_millis(1_500);
const MIN_LEFT: Duration = TIMEOUT.saturating_add(RESERVE);
/// The most renewals in one transaction.
const MAX_RENEWALS: usize = 1_000;

/// A request to replace a claim's row.
#[derive(Clone, PartialEq, Message)]
struct Renewal {
    /// A random number that identifies it in the answer.
    #[prost(fixed64, tag = "1")]
    id: u64,
    #[prost(bytes = "bytes", tag = "2")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    old: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    new: Bytes,
    /// The expiry in `old`, as a raw timestamp.
    #[prost(fixed64, tag = "5")]
    expiry: u64,
    /// A key that must have no value.
    #[prost(bytes = "bytes", optional, tag = "6")]
    unless: Option<Bytes>,
}

/// A node's part in shared renewals, as an owner and as a delegate.
pub(crate) struct Renewals {
    claims: Arc<Claims>,
    call: SharedCall,
}

impl Renewals {
    pub(crate) fn new(claims: &Arc<Claims>) -> Self {
        let own = claims.clone();
        let call = SharedCall::new(
            claims.db.reports(),
            "sql.renewals",
            SPACING,
            Arc::new(move |inputs: Vec<Bytes>| -> BoxFuture<'static, Option<Bytes>> {
                let claims = own.clone();
                Box::pin(async move {
                    let renewals = inputs.into_iter().filter_map(|it| Renewal::decode(it).ok());
                    let renewals: Vec<Renewal> = renewals.collect();
                    let ids = apply(&claims, renewals).await.ok()?;
                    tracing::debug!(claims = ids.len(), "renewed claims together");
                    Some(ids.into_iter().flat_map(u64::to_be_bytes).collect::<Bytes>())
                })
            }),
        );
        Renewals { claims: claims.clone(), call }
    }

    /// Returns whether a claim with this expiry can wait for a shared renewal.
    pub(crate) fn accepts(&self, expiry: Timestamp) -> bool {
        let Claims { db, env, .. } = &*self.claims;
        db.reports().is_attached() && env.clock.now().saturating_add(MIN_LEFT) <= expiry
    }

    /// Asks the delegate to replace the record `old` with `new`, unless the key `unless` has a value.
    /// Returns whether that is known to have happened (RENEWALS-3).
    pub(crate) async fn renew<R: Record>(
        &self,
        key: Bytes,
        [old, new]: [R; 2],
        unless: Option<Bytes>,
    ) -> bool {
        let env = &self.claims.env;
        let expiry = old.expiry();
        if !self.accepts(expiry) {
            return false;
        }
        let id = env.rng.next_u64();
        let expiry = expiry.raw();
        let old = codec::encode(&old);
        let new = codec::encode(&new);
        let renewal = Renewal { id, key, old, new, expiry, unless };
        let answer = self.call.call(renewal.encode_to_vec().into(), TIMEOUT).await;
        answer.is_some_and(|ids| ids.chunks(size_of::<u64>()).any(|it| it == id.to_be_bytes()))
    }
}

/// Commits the renewals that RENEWALS-1 and RENEWALS-2 allow, and returns their IDs.
async fn apply(claims: &Claims, mut renewals: Vec<Renewal>) -> Result<Vec<u64>, TxnError> {
    // A claim that is about to expire must not fail the commit for the others.
    let soon = claims.env.clock.now().saturating_add(COMMIT_TIMEOUT);
    renewals.retain(|renewal| soon < Timestamp::from_raw(renewal.expiry));
    renewals.truncate(MAX_RENEWALS);
    let renewals = Arc::new(renewals);
    let is_unchecked = claims.env.mutation(Mutant::RenewalUnchecked);
    let applied = claims.db.run(claims.with_timeout(COMMIT_TIMEOUT), move |txn| {
        let renewals = renewals.clone();
        Box::pin(async move {
            let mut keys = Vec::new();
            for renewal in renewals.iter() {
                keys.push(renewal.key.clone());
                keys.extend(renewal.unless.clone());
            }
            let mut values = txn.read_many(&keys, Access::Plain).await?.into_iter();
            let mut ids = Vec::new();
            for renewal in renewals.iter() {
                let is_same = values.next().flatten().as_ref() == Some(&renewal.old);
                let is_barred = renewal.unless.is_some() && values.next().flatten().is_some();
                if (is_same || is_unchecked) && !is_barred {
                    txn.put(renewal.key.clone(), renewal.new.clone())?;
                    txn.require(Condition::Before(CommitDeadline::new(Timestamp::from_raw(
                        renewal.expiry,
                    ))));
                    ids.push(renewal.id);
                }
            }
            Ok::<_, TxnError>(ids)
        })
    });
    applied.await
}

#[cfg(test)]
mod tests {
    use txn::Env;
    use txn::db::{Config, Db, TxnOptions};
    use txn_testing::LocalCluster;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_delegate_renews_only_unchanged_claims() {
        for mutant in [None, Some(Mutant::RenewalUnchecked)] {
            let cluster = LocalCluster::new();
            let env = Env { mutant, ..cluster.env.clone() };
            let db = Db::new(env.clone(), cluster.clone(), Config::default());
            let mut txn = db.begin(TxnOptions::default());
            for (key, value) in [("a", "old"), ("b", "evicted"), ("d", "old"), ("e", "old")] {
                txn.put(key.into(), value.into()).unwrap();
            }
            txn.commit().await.unwrap();
            let renewal = |id, key: &'static str, seconds, unless: Option<&'static str>| Renewal {
                id,
                key: key.into(),
                old: "old".into(),
                new: "new".into(),
                expiry: env.clock.now().saturating_add(Duration::from_secs(seconds)).raw(),
                unless: unless.map(Bytes::from),
            };
            let renewals = vec![
                renewal(1, "d", 5, Some("b")),
                renewal(2, "a", 5, Some("free")),
                renewal(3, "b", 5, None),
                renewal(4, "released", 5, None),
                renewal(5, "e", 0, None),
            ];
            let ids = apply(&Claims::new(db.clone(), env.clone()), renewals).await.unwrap();
            assert_eq!(ids, if mutant.is_none() { vec![2] } else { vec![2, 3, 4] });
            let keys = ["a", "d", "e"].map(Bytes::from);
            let values =
                db.begin(TxnOptions::default()).read_many(&keys, Access::Plain).await.unwrap();
            assert_eq!(values, ["new", "old", "old"].map(|value| Some(Bytes::from(value))));
        }
    }
}
