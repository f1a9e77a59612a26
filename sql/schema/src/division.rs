//! Divides a job's work into spans that any node claims (`claim`).
//!
//! The job's runner is the *coordinator*. It posts a round of spans and works on them itself, while
//! *helpers* on other nodes claim some. Work on a span must be harmless if it is repeated or late.
//!
//! - W1. The coordinator receives one result for each span, in key order.
//! - W2. A helper stores a result only while the span's slot names it.
//! - W3. The coordinator takes every free or expired span, so it needs no helper. A helper reports
//!   no error: it lets its claim expire, and the coordinator does the work.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, Either, select};
use prost::Message;
use sql_rows::{OrSql, row};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::Env;
use txn::db::{Db, TxnError, TxnOptions};

use crate::claim::{Claim, Claims, Heartbeat, Kind, Record};
use crate::codec;
use crate::keys::division as key;

/// The most spans in a round. With the longest keys, they still fit into one value.
pub const MAX_SPANS: usize = 100;
const POLL: Duration = Duration::from_millis(100);
const HEARTBEAT: u8 = 1;
const ROUND: u8 = 2;
const SLOT: u8 = 3;
const RESULT: u8 = 4;
/// The slot of a span that has a result, or that the coordinator has taken. It never expires.
const SETTLED: Heartbeat = Heartbeat { owner: 0, until: u64::MAX };

/// A half-open span of keys.
#[derive(Clone, PartialEq, Message)]
pub struct Span {
    /// The first key.
    #[prost(bytes = "bytes", tag = "470")]
    pub start: Bytes,
    /// The end key.
    #[prost(bytes = "bytes", tag = "471")]
    pub end: Bytes,
    /// The node that can read the span most cheaply.
    #[prost(uint64, tag = "472")]
    pub node: u64,
}

/// The work on offer. It holds no credentials: helpers take their authority from the job.
#[derive(Clone, PartialEq, Message)]
pub struct Round {
    /// The job's table, or zero.
    #[prost(uint32, tag = "470")]
    pub table: u32,
    /// The job's ID.
    #[prost(uint32, tag = "471")]
    pub job: u32,
    /// The job's runner.
    #[prost(fixed64, optional, tag = "472")]
    pub runner: Option<u64>,
    /// Its meaning depends on the job's task.
    #[prost(bytes = "bytes", tag = "473")]
    pub arguments: Bytes,
    /// The coordinator's node.
    #[prost(uint64, tag = "474")]
    pub node: u64,
    /// At most [`MAX_SPANS`] disjoint spans, in ascending order.
    #[prost(message, repeated, tag = "475")]
    pub spans: Vec<Span>,
}

fn lost() -> SqlError {
    SqlError::new(SqlState::SERIALIZATION_FAILURE, "the claim on divided work was lost")
}

/// Returns the first free span after those before `from`, and prefers the spans of this node.
async fn free_span(
    claims: &Claims,
    (id, round): (u64, &Round),
    from: usize,
) -> SqlResult<Option<usize>> {
    let keys: Vec<Bytes> =
        (from..round.spans.len()).map(|at| key(SLOT, &[id, at as u64])).collect();
    let (mut txn, mut free) = (claims.db.begin(TxnOptions::default()), Vec::new());
    for (at, slot) in (from..).zip(txn.get_many(&keys).await.or_sql()?) {
        let slot = slot.map(|bytes| codec::decode::<Heartbeat>(&bytes)).transpose()?;
        if slot.is_none_or(|slot| slot.has_expired(txn.read_ts())) {
            free.push(at);
        }
    }
    Ok(free.into_iter().min_by_key(|at| round.spans[*at].node != claims.env.node_id.0))
}

/// Claims a span. Returns `None` if another node was faster. Fails if the round has ended.
async fn take(
    claims: &Arc<Claims>,
    (id, at): (u64, usize),
    settles: bool,
) -> SqlResult<Option<Arc<Claim>>> {
    let owner = claims.env.rng.next_u64() | 1;
    let claim = claims.claim(Kind::JOB_RUNNER, key(SLOT, &[id, at as u64]), owner);
    let written = claim.write(TxnOptions::default(), move |txn, term| {
        Box::pin(async move {
            // This read keeps a slot from outliving its round.
            txn.get(key(HEARTBEAT, &[id])).await?.ok_or(TxnError::DeadlineExceeded)?;
            let slot = codec::get::<Heartbeat>(txn, term.key.clone()).await?;
            if slot.is_some_and(|slot| !slot.has_expired(txn.read_ts())) {
                return Ok(None);
            }
            if settles { term.put(txn, &SETTLED) } else { term.put_heartbeat(txn) }.map(Some)
        })
    });
    let (written, _) = written.await.map_err(|_| lost())?;
    Ok(written.map(|()| claim))
}

/// What a coordinator does next.
pub enum Step<R> {
    /// Work on this span, and call [`Division::finish`] with its number.
    Work(usize, Span),
    /// Use the result of the next span (W1).
    Done(Span, R),
}

/// A coordinator's round. It is unusable after an error. Dropping it stops the helpers.
pub struct Division<R> {
    claims: Arc<Claims>,
    claim: Arc<Claim>,
    round: Round,
    delivered: usize,
    own: BTreeMap<usize, R>,
}

impl<R: Message + Default> Division<R> {
    /// Offers a round to other nodes. The caller checks `Gate::DividedWork`.
    pub async fn post(db: &Db, env: &Env, round: Round) -> SqlResult<Self> {
        let (claims, id) = (Claims::new(db.clone(), env.clone()), env.rng.next_u64());
        let claim = claims.claim(Kind::JOB_RUNNER, key(HEARTBEAT, &[id]), id);
        claim.create(key(ROUND, &[id]), codec::encode(&round)).await.map_err(|_| lost())?;
        Ok(Division { claims, claim, round, delivered: 0, own: BTreeMap::new() })
    }

    /// Waits for the next step. Returns `None` at the end.
    pub async fn step(&mut self) -> SqlResult<Option<Step<R>>> {
        let (id, next) = (self.claim.owner, self.delivered);
        while let Some(span) = self.round.spans.get(next).cloned() {
            let mut txn = self.claims.db.begin(TxnOptions::default());
            let stored =
                codec::get::<R>(&mut txn, key(RESULT, &[id, next as u64])).await.or_sql()?;
            if let Some(result) = self.own.remove(&next).or(stored) {
                self.delivered += 1;
                return Ok(Some(Step::Done(span, result)));
            }
            let Some(at) = free_span(&self.claims, (id, &self.round), next).await? else {
                self.claims.env.clock.sleep(POLL).await;
                continue;
            };
            if take(&self.claims, (id, at), true).await?.is_some() {
                return Ok(Some(Step::Work(at, self.round.spans[at].clone())));
            }
        }
        Ok(None)
    }

    /// Keeps the result of [`Step::Work`] until its turn.
    pub fn finish(&mut self, at: usize, result: R) {
        self.own.insert(at, result);
    }
}

impl<R> Drop for Division<R> {
    fn drop(&mut self) {
        let cleanup = discard(self.claims.db.clone(), self.claim.owner);
        self.claims.clean_up(Kind::JOB_RUNNER, Box::pin(cleanup));
    }
}

/// Deletes a round. It reads no slot, so that the helpers' renewals cannot starve it.
async fn discard(db: Db, id: u64) -> Result<(), TxnError> {
    db.run(TxnOptions::default(), move |txn| {
        Box::pin(async move {
            let round = codec::get::<Round>(txn, key(ROUND, &[id])).await?.unwrap_or_default();
            for at in 0..round.spans.len() as u64 {
                txn.delete(key(SLOT, &[id, at]))?;
                txn.delete(key(RESULT, &[id, at]))?;
            }
            txn.delete(key(ROUND, &[id]))?;
            txn.delete(key(HEARTBEAT, &[id]))
        })
    })
    .await
}

/// Joins one of the rounds of other nodes. Discards the rounds of dead coordinators.
#[txn::boxed]
pub async fn join(db: &Db, env: &Env) -> SqlResult<Option<Helper>> {
    let span = row::prefix_span(&key(HEARTBEAT, &[]));
    let (mut txn, mut live) = (db.begin(TxnOptions::default()), Vec::new());
    for row in txn.scan(span.start, span.end, 1_000).await.or_sql()? {
        let heartbeat: Heartbeat = codec::decode(&row.value)?;
        match heartbeat.has_expired(txn.read_ts()) {
            true => discard(db.clone(), heartbeat.owner).await.or_sql()?,
            false => live.push(heartbeat.owner),
        }
    }
    if live.is_empty() {
        return Ok(None);
    }
    let id = live[env.rng.below(live.len() as u64) as usize];
    let round = codec::get::<Round>(&mut txn, key(ROUND, &[id])).await.or_sql()?;
    let claims = Claims::new(db.clone(), env.clone());
    Ok(round.filter(|round| round.node != env.node_id.0).map(|round| Helper { claims, id, round }))
}

/// A node's part in another node's round.
pub struct Helper {
    claims: Arc<Claims>,
    id: u64,
    /// The work on offer.
    pub round: Round,
}

impl Helper {
    /// Claims spans and runs `work` on each, until none is free.
    pub async fn run<'w, R: Message>(
        &self,
        mut work: impl FnMut(Span) -> BoxFuture<'w, SqlResult<R>>,
    ) -> SqlResult<()> {
        while let Some(at) = free_span(&self.claims, (self.id, &self.round), 0).await? {
            let Some(claim) = take(&self.claims, (self.id, at), false).await? else { continue };
            let working = work(self.round.spans[at].clone());
            let value = match select(working, claim.heartbeats()).await {
                Either::Left((result, _)) => codec::encode(&result?),
                Either::Right(_) => return Err(lost()),
            };
            let result = key(RESULT, &[self.id, at as u64]);
            let stored = claim.write(TxnOptions::default(), move |txn, term| {
                let (result, value) = (result.clone(), value.clone());
                Box::pin(async move {
                    // The span may have another owner by now (W2).
                    let Some(_) = term.own_heartbeat(txn).await? else { return Ok(None) };
                    term.put(txn, &SETTLED)?;
                    txn.put(result, value).map(Some)
                })
            });
            stored.await.or_sql()?;
        }
        Ok(())
    }
}
