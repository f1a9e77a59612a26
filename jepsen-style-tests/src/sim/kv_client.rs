//! Operations as transactions over keys, which begin on a simulated node.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use crate::world::SimScope;
use bytes::{BufMut, Bytes, BytesMut};
use futures::future::LocalBoxFuture;
use kv::clock::Clock;
use kv::env::{Rng, TaskScope};
use kv::ids::NodeId;
use kv::keys::successor;
use kv::range::bootstrap::{DATA_PREFIX, KEYSPACE_END};
use node::node::Node;
use tokio::sync::oneshot;
use txn::api::{MAX_VALUE_BYTES, Row};
use txn::coordinator::{TxnError, TxnHandle};
use txn::db::{Db, Flush, RowLock, TxnOptions};
use txn::mvcc::Order;

use crate::client::{Access, Answer, ClientOp, Key, ReadMode, Side};
use crate::generator::ACCOUNTS;
use crate::rng::SeedRng;
use crate::sim::cluster::Cluster;
use crate::sql_client::Servers;
use crate::worker::{DbClient, Failure, MAX_ATTEMPTS, OP_TIMEOUT, retry_pause};

/// A client that runs its operations within the nodes.
pub struct KvClient {
    /// The nodes.
    pub cluster: Rc<Cluster>,
    /// Chooses gateways and equivalent forms of an operation.
    pub rng: SeedRng,
}

impl DbClient for KvClient {
    fn nodes(&self) -> Vec<NodeId> {
        self.cluster.nodes()
    }

    fn reach(&self, at: NodeId) -> LocalBoxFuture<'_, bool> {
        let is_up = self.cluster.node(at).is_some();
        Box::pin(std::future::ready(is_up))
    }

    fn execute<'a>(
        &'a self,
        at: NodeId,
        op: &'a ClientOp,
    ) -> LocalBoxFuture<'a, Result<Answer, Failure>> {
        let rng = SeedRng::stream(self.rng.next_u64(), "attempts", 0);
        let life = self.cluster.node(at);
        Box::pin(async move {
            let Some(life) = life else { return Err(Failure::Fail("it is down".into())) };
            execute(life, self.cluster.strict.get(), rng, op.clone()).await
        })
    }
}

/// Rows of a page of a scan backwards.
const PAGE_ROWS: usize = 5;
/// Where the data range is split: every workload gets several ranges.
const SPLITS: [&[u8]; 6] = [b"20", b"40", b"60", b"80", b"a0", b"c0"];

/// A value that must never be committed.
const WRONG: i64 = -1_000_000;

impl From<TxnError> for Failure {
    fn from(error: TxnError) -> Self {
        match error {
            TxnError::Ambiguous => Failure::Info(error.to_string()),
            _ => Failure::Fail(error.to_string()),
        }
    }
}

/// The bytes of a workload's key in the cluster.
fn key_bytes(key: Key) -> Bytes {
    let mut out = BytesMut::new();
    out.put_u8(DATA_PREFIX);
    out.put_slice(&key.bytes());
    out.freeze()
}

/// Where the ranges may be cut.
pub(super) fn split_keys() -> Vec<Bytes> {
    SPLITS.into_iter().map(|at| Bytes::from([&[DATA_PREFIX], at].concat())).collect()
}

/// Returns a byte of the transaction id, for per-transaction random choices.
fn id_byte(txn: &TxnHandle, at: usize) -> u8 {
    txn.meta().id.get(at).copied().unwrap_or_default()
}

/// Encodes a value. One transaction in 128 pads it to a log-uniform size up to the limit.
fn encode(txn: &TxnHandle, value: i64) -> Bytes {
    let mut text = value.to_string().into_bytes();
    if id_byte(txn, 3).is_multiple_of(128) {
        let bits =
            u32::from(id_byte(txn, 4)) * (usize::BITS - MAX_VALUE_BYTES.leading_zeros()) / 256;
        let bytes = (1 << bits) + (usize::from(id_byte(txn, 5)) << bits) / 256;
        text.resize(bytes.clamp(text.len(), MAX_VALUE_BYTES), b' ');
    }
    Bytes::from(text)
}

fn decode(value: Option<Bytes>) -> Option<i64> {
    let bytes = value?;
    let (number, blanks) = bytes.split_at(bytes.iter().take_while(|byte| **byte != b' ').count());
    assert!(blanks.is_empty() || blanks[1..] == blanks[..blanks.len() - 1], "a value is damaged");
    let text = std::str::from_utf8(number).expect("only numbers are written");
    Some(text.parse().expect("only numbers are written"))
}

/// Reads a key. A third of the non-locking transactions use a one-row reverse scan, whose read span
/// extends from that row to the key, even if the key is absent.
async fn read(txn: &mut TxnHandle, key: Key, mode: ReadMode) -> Result<Option<i64>, TxnError> {
    let key = key_bytes(key);
    Ok(decode(match mode {
        ReadMode::Plain if txn.meta().id.first().is_some_and(|byte| byte % 3 == 0) => {
            let (start, end) = (Bytes::from_static(&[DATA_PREFIX]), successor(&key));
            let last = txn
                .read_span((start, end), Order::Descending, 1, txn::db::Access::Plain)
                .await?
                .to_vec()
                .pop();
            last.filter(|row| row.key == key).map(|row| row.value)
        }
        ReadMode::Plain => txn.get(key).await?,
        ReadMode::Locking => txn.read(key, txn::db::Access::FOR_UPDATE).await?,
    }))
}

/// Stores a value, deleting the row for zero so that deletes are exercised.
async fn store(txn: &mut TxnHandle, key: Key, value: i64) -> Result<(), TxnError> {
    write(txn, key, (value != 0).then_some(value)).await
}

/// Writes a key, sometimes with a rolled-back write before or after.
async fn write(txn: &mut TxnHandle, key: Key, value: Option<i64>) -> Result<(), TxnError> {
    let (detours, is_first) = (id_byte(txn, 1).is_multiple_of(4), id_byte(txn, 2) & 2 == 0);
    if detours && is_first {
        roll_back_savepoint(txn, key).await?;
    }
    match value {
        None => txn.delete(key_bytes(key))?,
        // Keep permanent rows small, because snapshots carry them.
        Some(value) if matches!(key, Key::Item(..) | Key::Element(..)) => {
            txn.put(key_bytes(key), Bytes::from(value.to_string()))?;
        }
        Some(value) => txn.put(key_bytes(key), encode(txn, value))?,
    }
    txn.flush(Flush::IfFull).await?;
    if detours && !is_first {
        roll_back_savepoint(txn, key).await?;
    }
    Ok(())
}

/// Writes a wrong value and rolls back to a savepoint. It must leave no trace, even if flushed.
async fn roll_back_savepoint(txn: &mut TxnHandle, key: Key) -> Result<(), TxnError> {
    let mark = txn.savepoint()?;
    txn.put(key_bytes(key), encode(txn, WRONG))?;
    txn.flush(Flush::IfFull).await?;
    txn.rollback_to(mark)?;
    if id_byte(txn, 2).is_multiple_of(2) {
        txn.release(mark)?;
    }
    Ok(())
}

/// The accounts that have a row, from a scan over all workloads' rows.
async fn scan_accounts(txn: &mut TxnHandle) -> Result<Vec<(u64, i64)>, TxnError> {
    let (start, end) = (Bytes::from_static(&[DATA_PREFIX]), Bytes::from_static(KEYSPACE_END));
    Ok(accounts_of(txn.scan(start, end, usize::MAX).await?))
}

/// Like `scan_accounts`, but in reverse and paginated.
async fn scan_accounts_back(txn: &mut TxnHandle) -> Result<Vec<(u64, i64)>, TxnError> {
    let (start, mut end) = (Bytes::from_static(&[DATA_PREFIX]), Bytes::from_static(KEYSPACE_END));
    let mut accounts = Vec::new();
    loop {
        let rows = txn
            .read_span((start.clone(), end), Order::Descending, PAGE_ROWS, txn::db::Access::Plain)
            .await?
            .to_vec();
        let last = rows.last().filter(|_| rows.len() == PAGE_ROWS).map(|row| row.key.clone());
        accounts.extend(accounts_of(rows));
        match last {
            Some(last) => end = last,
            None => return Ok(accounts),
        }
    }
}

fn accounts_of(rows: Vec<Row>) -> Vec<(u64, i64)> {
    let account = |row: Row| Some((Key::account_of(&row.key[1..])?, decode(Some(row.value))?));
    rows.into_iter().filter_map(account).collect()
}

/// The body of an operation's transaction, up to its commit.
async fn body(txn: &mut TxnHandle, clock: &Clock, op: &ClientOp) -> Result<Answer, Failure> {
    match *op {
        ClientOp::Txn { ref accesses, pause } => {
            let mut lists = Vec::with_capacity(accesses.len());
            for (place, access) in accesses.iter().enumerate() {
                if place + 1 == accesses.len() {
                    clock.sleep(pause).await;
                }
                lists.push(match *access {
                    Access::Append { key, element } => access_list(txn, key, Some(element)).await?,
                    Access::Read { key } => access_list(txn, key, None).await?,
                    Access::Put { key, value } => {
                        write(txn, Key::Cell(key), Some(value)).await?;
                        None
                    }
                    Access::Get { key } => {
                        Some(Vec::from_iter(read(txn, Key::Cell(key), ReadMode::Plain).await?))
                    }
                });
            }
            Ok(Answer::Lists(lists))
        }
        ClientOp::Hold { lock, pause } => {
            read(txn, Key::Lock(lock), ReadMode::Locking).await?;
            let locked = clock.monotonic();
            clock.sleep(pause).await;
            Ok(Answer::Held(locked, clock.monotonic()))
        }
        ClientOp::Store { lock } => {
            write(txn, Key::Lock(lock), Some(1)).await?;
            Ok(Answer::Done)
        }
        ClientOp::Add { set, element } => {
            write(txn, Key::Element(set, element.unsigned_abs()), Some(element)).await?;
            Ok(Answer::Done)
        }
        ClientOp::ReadSet { set } => {
            let mut elements = Vec::new();
            for half in 0..2 {
                elements.extend(values_below(txn, Key::Element(set, half)).await?);
            }
            Ok(Answer::Elements(elements))
        }
        ClientOp::Increment { counter } => {
            let value = read(txn, Key::Counter(counter), ReadMode::Plain).await?.unwrap_or(0) + 1;
            write(txn, Key::Counter(counter), Some(value)).await?;
            Ok(Answer::Counted(value))
        }
        ClientOp::Claim { key, side, .. } => {
            for side in [Side::A, Side::B] {
                if !values_below(txn, Key::Claim(key, side)).await?.is_empty() {
                    return Err(Failure::Fail("taken".into()));
                }
            }
            let mut row = key_bytes(Key::Claim(key, side)).to_vec();
            row.extend(b"/row");
            txn.put(row.into(), Bytes::from_static(b"1"))?;
            Ok(Answer::Done)
        }
        ClientOp::Read { key } => {
            Ok(Answer::Register(read(txn, Key::Register(key), ReadMode::Plain).await?))
        }
        ClientOp::Write { key, value } => {
            write(txn, Key::Register(key), Some(value)).await?;
            Ok(Answer::Done)
        }
        ClientOp::Cas { key, old, new } => {
            if read(txn, Key::Register(key), ReadMode::Plain).await? != Some(old) {
                return Err(Failure::Fail("mismatch".into()));
            }
            write(txn, Key::Register(key), Some(new)).await?;
            Ok(Answer::Done)
        }
        ClientOp::Transfer { from, to, amount, mode, pause } => {
            let (from, to) = (Key::Account(from), Key::Account(to));
            let paying = read(txn, from, mode).await?.unwrap_or(0);
            let receiving = read(txn, to, mode).await?.unwrap_or(0);
            clock.sleep(pause).await;
            if paying < amount {
                return Err(Failure::Fail("insufficient funds".into()));
            }
            store(txn, from, paying - amount).await?;
            store(txn, to, receiving + amount).await?;
            Ok(Answer::Done)
        }
        ClientOp::ReadAccounts { scan } => {
            let mut rows: BTreeMap<u64, i64> = (0..ACCOUNTS).map(|account| (account, 0)).collect();
            if scan {
                rows.extend(scan_accounts(txn).await?);
            } else {
                for (account, balance) in &mut rows {
                    let found = read(txn, Key::Account(*account), ReadMode::Plain).await?;
                    *balance = found.unwrap_or(0);
                }
            }
            let rows = rows.into_iter().map(|(account, balance)| (account, Some(balance)));
            Ok(Answer::Accounts(rows.collect()))
        }
        ClientOp::ReadTotal => {
            let rows = scan_accounts_back(txn).await?;
            Ok(Answer::Total(rows.into_iter().map(|(_, balance)| balance).sum()))
        }
        ClientOp::ReadPair { pair } => {
            let (a, b) = read_pair(txn, pair, ReadMode::Plain).await?;
            Ok(Answer::Pair { a, b, wrote: None })
        }
        ClientOp::Deposit { pair, side, mode, pause }
        | ClientOp::Withdraw { pair, side, mode, pause } => {
            let (a, b) = read_pair(txn, pair, mode).await?;
            clock.sleep(pause).await;
            let wrote = op.pair_write(a, b);
            if let Some(value) = wrote {
                let key = if side == Side::A { Key::PairA(pair) } else { Key::PairB(pair) };
                store(txn, key, value).await?;
            }
            Ok(Answer::Pair { a, b, wrote })
        }
        ClientOp::HoldAdvisory { .. }
        | ClientOp::Enqueue { .. }
        | ClientOp::Dequeue
        | ClientOp::ReadQueue
        | ClientOp::Generate
        | ClientOp::Copy { .. }
        | ClientOp::Alter => Err(Failure::Fail("it takes SQL".into())),
    }
}

/// Appends to or reads a list. As in SQL, a third use a row per element; the rest use one value.
async fn access_list(
    txn: &mut TxnHandle,
    key: u64,
    element: Option<i64>,
) -> Result<Option<Vec<i64>>, TxnError> {
    if key % 3 == 2 {
        let list = values_below(txn, Key::Item(key, 0)).await?;
        let Some(element) = element else { return Ok(Some(list)) };
        write(txn, Key::Item(key, list.len() as u64 + 1), Some(element)).await?;
        return Ok(None);
    }
    let key = key_bytes(Key::List(key));
    let text = match (element, id_byte(txn, 6) % 4) {
        (Some(_), 0) => txn.read(key.clone(), txn::db::Access::FOR_UPDATE).await?,
        (Some(_), 2) => txn.get_for_blind_update(key.clone(), RowLock::UPDATE, &|_| true).await?,
        (_, 1) => txn.scan(key.clone(), successor(&key), 1).await?.pop().map(|row| row.value),
        _ => txn.get(key.clone()).await?,
    };
    let text = text.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default();
    match element {
        None => {
            let elements = text.split(',').filter(|element| !element.is_empty());
            Ok(Some(elements.map(|element| element.parse().unwrap_or(i64::MIN)).collect()))
        }
        Some(element) => {
            let comma = if text.is_empty() { "" } else { "," };
            txn.put(key, Bytes::from(format!("{text}{comma}{element}")))?;
            txn.flush(Flush::IfFull).await?;
            Ok(None)
        }
    }
}

/// Returns, in key order, the values of rows that share all but the last part of `key`.
async fn values_below(txn: &mut TxnHandle, key: Key) -> Result<Vec<i64>, TxnError> {
    let mut start = key_bytes(key).to_vec();
    match key {
        Key::Claim(..) => start.push(b'/'),
        _ => start.truncate(start.iter().rposition(|byte| *byte == b'/').map_or(0, |at| at + 1)),
    }
    let mut end = start.clone();
    // End the span at the byte after `/`.
    end.pop();
    end.push(b'/' + 1);
    let rows = txn.scan(start.into(), end.into(), usize::MAX).await?;
    Ok(rows.into_iter().filter_map(|row| decode(Some(row.value))).collect())
}

async fn read_pair(txn: &mut TxnHandle, pair: u64, mode: ReadMode) -> Result<(i64, i64), Failure> {
    let a = read(txn, Key::PairA(pair), mode).await?.unwrap_or(0);
    let b = read(txn, Key::PairB(pair), mode).await?.unwrap_or(0);
    Ok((a, b))
}

/// Runs an operation through a gateway, with fresh attempts after serialization failures.
async fn attempts(
    (db, commit_wait): (Db, bool),
    clock: Clock,
    rng: SeedRng,
    op: ClientOp,
) -> Result<Answer, Failure> {
    let mut attempt = 0;
    loop {
        attempt += 1;
        let mut txn =
            db.begin(TxnOptions { priority: attempt, commit_wait, ..TxnOptions::default() });
        let error = match body(&mut txn, &clock, &op).await {
            Ok(answer) => match txn.commit().await {
                Ok(_) => return Ok(ago(answer, clock.monotonic())),
                Err(error) => error.into(),
            },
            Err(error) => error,
        };
        let asks = |why: &str| RETRY_PREFIXES.iter().any(|prefix| why.starts_with(prefix));
        let retry = matches!(&error, Failure::Fail(why) if asks(why));
        if !retry || attempt == MAX_ATTEMPTS {
            txn.rollback();
            return Err(error);
        }
        txn.rollback();
        drop(txn);
        clock.sleep(retry_pause(&rng)).await;
    }
}

/// Converts node clock readings in an answer to durations before `now`.
fn ago(answer: Answer, now: Duration) -> Answer {
    match answer {
        Answer::Held(locked, committing) => {
            Answer::Held(now.saturating_sub(locked), now.saturating_sub(committing))
        }
        other => other,
    }
}

/// How serialization failures and deadlocks begin.
const RETRY_PREFIXES: [&str; 2] = ["could not serialize", "deadlock detected"];

/// Runs an operation as a node task, which a crash aborts.
async fn execute(
    (node, scope): (Node, SimScope),
    commit_wait: bool,
    rng: SeedRng,
    op: ClientOp,
) -> Result<Answer, Failure> {
    let (sender, answer) = oneshot::channel();
    let (db, clock) = ((node.db().clone(), commit_wait), node.env().clock.clone());
    drop(node);
    let work = async move {
        // The client may have given up.
        let _ = sender.send(attempts(db, clock, rng, op).await);
    };
    scope.spawn("client", Box::pin(work));
    match tokio::time::timeout(OP_TIMEOUT, answer).await {
        Ok(Ok(result)) => result,
        Ok(Err(_)) => Err(Failure::Info("the node crashed".into())),
        Err(_) => Err(Failure::Info("timeout".into())),
    }
}

/// Writes the first rows.
pub async fn load(node: &Node, rows: &[(Key, i64)]) -> Result<(), TxnError> {
    loop {
        let mut txn = node.db().begin(TxnOptions::default());
        for (key, value) in rows {
            txn.put(key_bytes(*key), Bytes::from(value.to_string()))?;
        }
        match txn.commit().await {
            Ok(_) => return Ok(()),
            // Retrying is safe because no client has started.
            Err(TxnError::Unavailable | TxnError::RangeUnavailable(_) | TxnError::Ambiguous) => {}
            Err(error) if error.is_retry() => {}
            Err(error) => return Err(error),
        }
    }
}
