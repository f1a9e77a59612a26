//! Divides big work into parts that any node claims (`claim`).
//!
//! A job's runner or a statement is the *coordinator*. It posts a round of parts, invites other
//! nodes by a direct call, and works on parts itself. An invited node becomes a *helper*. Nobody
//! polls for rounds, so an idle cluster pays nothing.
//!
//! - DIVISION-1. A round succeeds only with exactly one result for each part.
//! - DIVISION-2. A helper stores a result only while the part's slot names it.
//! - DIVISION-3. The coordinator takes every free or expired part, so it needs no helper. A helper
//!   reports no error: it frees its part and leaves, and the coordinator meets any lasting error
//!   itself.
//! - DIVISION-4. Work on a part may be repeated, and may go on after its round has ended. The
//!   worker must make both harmless.

mod round;

mod parts;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, Either, join_all, select};
use sql_rows::{OrSql, row};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::{Access, Db, TxnError, TxnOptions};
use txn::{Env, Mutant, NodeId};

pub use self::parts::Cut;
use self::parts::PARTS_PER_NODE;
pub use self::round::{IndexArguments, Part, Round, Span, Totals, Work};
use crate::claim::{self, Claim, Claims, Heartbeat, Kind, Record};
use crate::codec;
use crate::keys::division as key;

/// The report (`txn::report`) that invites a node. Its argument goes to [`Helper::join`].
pub const INVITATION: &str = "divided work";
const INVITATION_TIMEOUT: Duration = Duration::from_secs(2);
/// The ranges in a round of a job. A job saves its progress between rounds.
const RANGES_PER_NODE: usize = 16;
const MAX_RANGES: usize = 1_024;
/// How long a node leaves parts to their preferred nodes, which need that time to join.
const GRACE: Duration = Duration::from_millis(250);
/// The longest wait of a node that has finished its own parts before it takes those of others.
const MAX_STEAL_DELAY: Duration = Duration::from_secs(2);
/// [`Team::cut_coarsely`] divides the work as if there were at least this many nodes.
const MIN_COARSE_PARTS: usize = 6;
/// The first and the longest pause of a node that finds nothing to claim.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LAST_PAUSE: Duration = Duration::from_millis(100);
/// The most rounds of dead coordinators that a new round discards.
const MAX_SWEPT: usize = 100;

const HEARTBEAT: u8 = 1;
const ROUND: u8 = 2;
const SLOT: u8 = 3;
const RESULT: u8 = 4;
/// The slot of a part that has a result, or that the coordinator has taken. It never expires.
const SETTLED: Heartbeat = Heartbeat { owner: 0, until: u64::MAX };

/// Does the work of one kind of round (DIVISION-4).
pub trait Worker: Send {
    /// Processes a part, and returns a message that [`codec::encode`] has encoded.
    fn work<'a>(&'a mut self, part: &'a Part) -> BoxFuture<'a, SqlResult<Bytes>>;
}

fn lost() -> SqlError {
    SqlError::new(SqlState::SERIALIZATION_FAILURE, "the claim on divided work was lost")
}

/// What a node can do next in a round.
enum Next {
    Claim(usize),
    /// The free parts belong to other nodes, which may still come.
    Yield,
    /// Every part has an owner, and some have no result yet.
    Wait,
    End,
}

/// One node's access to a posted round.
struct Board {
    claims: Arc<Claims>,
    id: u64,
}

/// Decides when a node takes the parts of others, whose rows it must read over the network.
struct Stealing {
    /// The monotonic time from which it does.
    from: Duration,
}

impl Stealing {
    fn new(now: Duration) -> Stealing {
        Stealing { from: now + GRACE }
    }

    /// Notes the time that the node spent on a part of its own. An equally fast node that started
    /// later claims its last part within that time. The first node to start, which is the
    /// coordinator, would otherwise do more than its share.
    fn note_own_part(&mut self, began: Duration, now: Duration) {
        self.from = self.from.max(now + now.saturating_sub(began).min(MAX_STEAL_DELAY));
    }
}

impl Board {
    fn now(&self) -> Duration {
        self.claims.env.clock.monotonic()
    }

    fn is_own(&self, part: &Part) -> bool {
        part.node == self.claims.env.node_id.0
    }

    async fn next(&self, parts: &[Part], stealing: &Stealing) -> SqlResult<Next> {
        let env = &self.claims.env;
        let keys: Vec<Bytes> = (0..parts.len()).map(|at| self.key(SLOT, at)).collect();
        let mut txn = self.claims.db.begin(TxnOptions::default());
        let mut free = Vec::new();
        let mut is_settled = true;
        for (at, slot) in
            txn.read_many(&keys, Access::Plain).await.or_sql()?.into_iter().enumerate()
        {
            let slot = slot.map(|bytes| codec::decode::<Heartbeat>(&bytes)).transpose()?;
            is_settled &= slot == Some(SETTLED);
            if slot.is_none_or(|slot| slot.has_expired(txn.read_ts())) {
                free.push(at);
            }
        }
        if free.is_empty() {
            return Ok(if is_settled { Next::End } else { Next::Wait });
        }
        if let Some(own) = free.iter().find(|at| self.is_own(&parts[**at])) {
            return Ok(Next::Claim(*own));
        }
        if self.now() < stealing.from {
            free.retain(|at| parts[*at].node == 0);
        }
        // A random choice keeps nodes from competing for one part.
        Ok(match free.len() {
            0 => Next::Yield,
            count => Next::Claim(free[env.rng.below(count as u64) as usize]),
        })
    }

    fn key(&self, kind: u8, at: usize) -> Bytes {
        key(kind, &[self.id, at as u64])
    }

    /// Claims a part, for good if it `settles`. Returns `None` if another node was faster, and
    /// fails if the round has ended.
    async fn take(&self, at: usize, settles: bool) -> SqlResult<Option<Arc<Claim>>> {
        let id = self.id;
        let owner = self.claims.env.rng.next_u64() | 1;
        let claim = self.claims.claim(Kind::DIVISION, self.key(SLOT, at), owner);
        let written = claim.write(TxnOptions::default(), move |txn, term| {
            Box::pin(async move {
                // This read keeps a slot from outliving its round.
                let round = codec::get::<Heartbeat>(txn, key(HEARTBEAT, &[id])).await?;
                if round.is_none_or(|round| round.has_expired(txn.read_ts())) {
                    return Err(TxnError::DeadlineExceeded);
                }
                let slot = codec::get::<Heartbeat>(txn, term.key.clone()).await?;
                if slot.is_some_and(|slot| !slot.has_expired(txn.read_ts())) {
                    return Ok(None);
                }
                if settles { term.put(txn, &SETTLED) } else { term.put_heartbeat(txn) }.map(Some)
            })
        });
        // After an unknown outcome, a settled slot may lack a worker, so the round must end
        // (DIVISION-1).
        let (written, _) = written.await.map_err(|_| lost())?;
        Ok(written.map(|()| claim))
    }

    async fn pause(&self, length: &mut Duration) {
        self.claims.env.clock.sleep(*length).await;
        *length = LAST_PAUSE.min(*length * 2);
    }
}

/// A coordinator's claim on its round. Dropping it stops the helpers at their next heartbeat.
struct Posted {
    claims: Arc<Claims>,
    claim: Arc<Claim>,
}

impl Drop for Posted {
    fn drop(&mut self) {
        let cleanup = discard(self.claims.db.clone(), self.claim.owner);
        self.claims.clean_up(Kind::DIVISION, Box::pin(cleanup));
    }
}

/// Deletes a round. It reads no slot, so that the helpers' renewals cannot starve it.
async fn discard(db: Db, id: u64) -> Result<(), TxnError> {
    db.run(TxnOptions::default(), move |txn| {
        Box::pin(async move {
            let round = codec::get::<Round>(txn, key(ROUND, &[id])).await?.unwrap_or_default();
            for at in 0..round.parts.len() as u64 {
                txn.delete(key(SLOT, &[id, at]))?;
                txn.delete(key(RESULT, &[id, at]))?;
            }
            txn.delete(key(ROUND, &[id]))?;
            txn.delete(key(HEARTBEAT, &[id]))
        })
    })
    .await
}

/// Discards the rounds of dead coordinators. Their rows disturb nobody, so each new round does this
/// in place of a periodic sweep.
async fn sweep(db: Db) -> Result<(), TxnError> {
    let span = row::prefix_span(&key(HEARTBEAT, &[]));
    let mut txn = db.begin(TxnOptions::default());
    let expired = claim::expired::<Heartbeat>(&mut txn, (span.start, span.end), MAX_SWEPT).await?;
    for (_, heartbeat) in expired {
        discard(db.clone(), heartbeat.owner).await?;
    }
    Ok(())
}

/// The nodes among which a coordinator can divide work.
pub struct Team {
    claims: Arc<Claims>,
    /// The known nodes, including this one and any that are down.
    nodes: Vec<u64>,
}

impl Team {
    /// Returns `None` if this node must work alone. Sends nothing.
    pub fn new(db: &Db, env: &Env) -> Option<Team> {
        if db.begin(TxnOptions::default()).gateway().is_only_node() {
            return None;
        }
        let nodes = db.reports().nodes().into_iter().map(|node| node.0).collect();
        Some(Team { claims: Claims::new(db.clone(), env.clone()), nodes })
    }

    /// Returns the number of nodes.
    pub fn size(&self) -> usize {
        self.nodes.len()
    }

    /// Returns the weight of a part, if all parts together have the weight `total`.
    pub fn part_weight(&self, total: u64) -> u64 {
        parts::part_weight(total, self.size() * PARTS_PER_NODE)
    }

    /// Returns the least size in bytes for which ingested data gets a range of its own. A load of
    /// `total` bytes at `key` gets none if its ranges would only be merged again.
    pub fn bytes_worth_a_range(&self, key: &[u8], total: u64) -> u64 {
        let limits = self.claims.db.zone_config_at(key).size_limits(key);
        if limits.keeps_database && total <= limits.range / 2 {
            return u64::MAX;
        }
        (self.claims.db.default_zone_config().range_bytes_max / 64).max(1 << 16)
    }

    /// Returns the parts of a job's next round, from the start of ascending, disjoint spans.
    #[txn::boxed]
    pub async fn cut(&self, spans: &[Range<Bytes>]) -> SqlResult<Cut> {
        self.cut_into(spans, self.size() * PARTS_PER_NODE).await
    }

    /// Like [`Team::cut`], with one part for each node of a large cluster. For work whose parts
    /// each write to many ranges.
    #[txn::boxed]
    pub async fn cut_coarsely(&self, spans: &[Range<Bytes>]) -> SqlResult<Cut> {
        let count = self.size().max(MIN_COARSE_PARTS).min(self.size() * PARTS_PER_NODE);
        // A node with a few more leases than the mean would otherwise get a tiny second part.
        self.cut_into(spans, (count * 5).div_ceil(6)).await
    }

    async fn cut_into(&self, spans: &[Range<Bytes>], count: usize) -> SqlResult<Cut> {
        let limit = MAX_RANGES.min(self.size() * RANGES_PER_NODE);
        parts::by_range(&self.claims.db, spans, (count, limit)).await
    }

    /// Returns the parts of whole spans, for work that saves no progress.
    pub async fn cut_all(&self, spans: &[Range<Bytes>]) -> SqlResult<Vec<Part>> {
        let count = self.size() * PARTS_PER_NODE;
        Ok(parts::by_range(&self.claims.db, spans, (count, usize::MAX)).await?.parts)
    }

    /// Returns whether there are several parts, and other nodes that could take some.
    pub fn can_share(&self, parts: &[Part]) -> bool {
        parts.len() > 1 && !self.invitees(parts).is_empty()
    }

    /// Returns at most one other node for each part, starting with the preferred ones.
    fn invitees(&self, parts: &[Part]) -> Vec<u64> {
        let own = self.claims.env.node_id.0;
        // Different coordinators start with different nodes.
        let (before, after) = self.nodes.split_at(self.nodes.partition_point(|node| *node < own));
        let mut nodes = Vec::new();
        for node in parts.iter().map(|part| &part.node).chain(after).chain(before) {
            if ![0, own].contains(node) && !nodes.contains(node) && nodes.len() < parts.len() {
                nodes.push(*node);
            }
        }
        nodes
    }

    /// Stores a round, and invites helpers in the background.
    async fn post(&self, round: &Round) -> Result<Posted, TxnError> {
        let Claims { db, env, .. } = &*self.claims;
        let id = env.rng.next_u64();
        let claim = self.claims.claim(Kind::DIVISION, key(HEARTBEAT, &[id]), id);
        let posted = Posted { claims: self.claims.clone(), claim };
        posted.claim.create(key(ROUND, &[id]), codec::encode(round)).await?;
        let reports = db.reports().clone();
        let nodes = self.invitees(&round.parts);
        let invite = async move {
            let mut calls = Vec::new();
            for node in nodes {
                let argument = Bytes::copy_from_slice(&id.to_be_bytes());
                calls.push(reports.ask(NodeId(node), INVITATION, argument, INVITATION_TIMEOUT));
            }
            // Others take the parts of a node that does not come (DIVISION-3).
            join_all(calls).await;
        };
        env.tasks.spawn(Kind::DIVISION.name, Box::pin(invite));
        self.claims.clean_up(Kind::DIVISION, Box::pin(sweep(db.clone())));
        Ok(posted)
    }

    /// Runs a round, and returns the result of each part in their order (DIVISION-1).
    #[txn::boxed]
    pub async fn run(&self, round: &Round, worker: &mut dyn Worker) -> SqlResult<Vec<Bytes>> {
        let posted = match self.can_share(&round.parts) {
            // Without a record, such as one that is too large, no node is invited.
            true => self.post(round).await.ok(),
            false => None,
        };
        let Some(posted) = posted else {
            let mut results = Vec::new();
            for part in &round.parts {
                results.push(worker.work(part).await?);
            }
            return Ok(results);
        };
        let board = Board { claims: self.claims.clone(), id: posted.claim.owner };
        let mut stealing = Stealing::new(board.now());
        let mut own = vec![None; round.parts.len()];
        let mut pause = FIRST_PAUSE;
        loop {
            match board.next(&round.parts, &stealing).await? {
                Next::Claim(at) => {
                    if board.take(at, true).await?.is_some() {
                        let began = board.now();
                        own[at] = Some(worker.work(&round.parts[at]).await?);
                        if board.is_own(&round.parts[at]) {
                            stealing.note_own_part(began, board.now());
                        }
                    }
                }
                Next::Yield | Next::Wait => board.pause(&mut pause).await,
                Next::End => break,
            }
        }
        let keys: Vec<Bytes> = (0..own.len()).map(|at| board.key(RESULT, at)).collect();
        let mut txn = self.claims.db.begin(TxnOptions::default());
        let mut stored = txn.read_many(&keys, Access::Plain).await.or_sql()?;
        if self.claims.env.mutation(Mutant::DivisionDropsResults) {
            stored.fill(Some(codec::encode(&())));
        }
        own.into_iter().zip(stored).map(|(own, stored)| own.or(stored).ok_or_else(lost)).collect()
    }
}

/// A node's part in another node's round.
pub struct Helper {
    board: Board,
    /// The work on offer.
    pub round: Round,
}

impl Helper {
    /// Reads the round of an invitation. Returns `None` if it has ended.
    #[txn::boxed]
    pub async fn join(db: &Db, env: &Env, invitation: &[u8]) -> SqlResult<Option<Helper>> {
        let Ok(id) = invitation.try_into().map(u64::from_be_bytes) else { return Ok(None) };
        let mut txn = db.begin(TxnOptions::default());
        let round = codec::get::<Round>(&mut txn, key(ROUND, &[id])).await.or_sql()?;
        let board = Board { claims: Claims::new(db.clone(), env.clone()), id };
        Ok(round.map(|round| Helper { board, round }))
    }

    /// Claims parts and works on them, until none is free or one fails (DIVISION-3).
    #[txn::boxed]
    pub async fn run(&self, worker: &mut dyn Worker) -> SqlResult<()> {
        let board = &self.board;
        let mut pause = FIRST_PAUSE;
        let mut stealing = Stealing::new(board.now());
        loop {
            let at = match board.next(&self.round.parts, &stealing).await? {
                Next::Claim(at) => at,
                Next::Yield => {
                    board.pause(&mut pause).await;
                    continue;
                }
                Next::Wait | Next::End => return Ok(()),
            };
            let Some(claim) = board.take(at, false).await? else { continue };
            let began = board.now();
            let done = match select(worker.work(&self.round.parts[at]), claim.heartbeats()).await {
                Either::Left((result, _)) => result,
                Either::Right(_) => return Err(lost()),
            };
            if board.is_own(&self.round.parts[at]) {
                stealing.note_own_part(began, board.now());
            }
            let stored = match done {
                Ok(result) => store(&claim, board.key(RESULT, at), result).await.or_sql(),
                Err(error) => Err(error),
            };
            if stored.is_err() {
                free(&claim);
                return stored;
            }
        }
    }
}

/// Stores a helper's result and settles its part, unless the part has another owner by now
/// (DIVISION-2).
async fn store(claim: &Claim, key: Bytes, result: Bytes) -> Result<(), TxnError> {
    let stored = claim.write(TxnOptions::default(), move |txn, term| {
        let key = key.clone();
        let result = result.clone();
        Box::pin(async move {
            let Some(_) = term.own_heartbeat(txn).await? else { return Ok(None) };
            term.put(txn, &SETTLED)?;
            txn.put(key, result).map(Some)
        })
    });
    stored.await.map(drop)
}

/// Lets another node take a part at once.
fn free(claim: &Claim) {
    claim.release(TxnOptions::default(), |txn, term| {
        Box::pin(async move {
            match term.own_heartbeat(txn).await? {
                Some(_) => txn.delete(term.key),
                None => Ok(()),
            }
        })
    });
}
