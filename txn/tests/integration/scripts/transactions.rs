//! Golden scripts for whole transactions: reads, writes, waits, commits and recovery.
//!
//! A command such as `a: put k v` prints its result and the batches that the gateway sent. With
//! `[bg]` it runs in the background until `wait a`. With `[quiet]` it omits the batches, which long
//! waits repeat. `a: hold k` and `a: free k` take and release session locks. `meet commit lost`
//! injects a fault into the next batch that ends with such a request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use goldenscript::Command as Line;
use kv::api::Ranges;
use kv::clock::Timestamp;
use kv::env::Env;
use kv::placement::ZoneConfig;
use tokio::runtime::Runtime;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use txn::api::{BatchRequest, Change, RequestKind};
use txn::coordinator::{CommitDeadline, RowLock, Savepoint, TxnError};
use txn::db::{
    Access, Condition, Config, Db, Flush, Isolation, LockStrength, Replicate, SessionLocks,
    StatementOptions, Txn, TxnOptions, WaitLink, WaitPolicy, bulk,
};
use txn::feed::{Feed, FeedBatch, FeedOptions};
use txn::garbage::{Collector, GarbageConfig};
use txn::mvcc::Order;
use txn_testing::{CrashableScope, FaultTrigger, LocalCluster};

use super::printer::{Printer, since, text};
use super::{Answer, cluster};

/// One node, and transactions by name.
pub(super) struct World {
    runtime: Runtime,
    cluster: Arc<LocalCluster>,
    shown: Printer,
    txns: BTreeMap<String, Arc<Mutex<Open>>>,
    feeds: BTreeMap<String, Arc<Mutex<Feed>>>,
    running: BTreeMap<String, JoinHandle<String>>,
    seen: usize,
}

/// A transaction and its savepoints.
struct Open {
    txn: Txn,
    db: Db,
    gateway: Arc<CrashableScope>,
    savepoints: BTreeMap<String, Savepoint>,
    replicate: Replicate,
    session: Held,
}

/// Locks of a session, with their numbers, if it has any.
#[derive(Default)]
struct Held {
    locks: Option<SessionLocks>,
    numbers: BTreeMap<Bytes, u32>,
}

/// A script operation on a transaction.
enum Step {
    Get {
        keys: Vec<Bytes>,
        lock: Option<RowLock>,
    },
    Scan {
        span: (Bytes, Bytes),
        limit: usize,
        order: Order,
        lock: Option<RowLock>,
    },
    Put {
        key: Bytes,
        value: Option<Bytes>,
    },
    /// Deletes whole spans.
    Erase(Vec<(Bytes, Bytes)>),
    /// Sets the lock timeout.
    Timeout(Duration),
    /// Sets a commit deadline.
    Deadline(Timestamp),
    Flush,
    Send,
    /// Begins a READ COMMITTED statement.
    Statement,
    Repeat(String),
    Replicate,
    Hold {
        key: Bytes,
        lock: RowLock,
    },
    Free {
        key: Bytes,
    },
    Savepoint(String),
    RollbackTo(String),
    Commit,
    Rollback,
}

/// The lock that a line asks for.
fn lock(line: &Line) -> Answer<RowLock> {
    let mut args = line.consume_args();
    let strength = match args.take_key("strength").unwrap_or("update") {
        "update" => LockStrength::Update,
        "share" => LockStrength::Share,
        "key_share" => LockStrength::KeyShare,
        other => return Err(format!("no strength {other}").into()),
    };
    let policy = match args.take_key("policy").unwrap_or("block") {
        "block" => WaitPolicy::Block,
        "nowait" => WaitPolicy::Error,
        "skip" => WaitPolicy::Skip,
        other => return Err(format!("no policy {other}").into()),
    };
    Ok(RowLock { strength, policy, ..RowLock::UPDATE })
}

/// Formats a batch of feed changes.
fn given(begin: Timestamp, chunk: &FeedBatch) -> String {
    let mut shown = String::new();
    for Change { key, ts, value, .. } in &chunk.changes {
        let value = value.as_ref().map_or("deleted".into(), |value| text(value));
        let at = since(begin, Timestamp::from_raw(*ts));
        shown += &format!("{}={value} at {at}, ", key.escape_ascii());
    }
    shown + &format!("resolved {}", since(begin, chunk.resolved))
}

impl Open {
    async fn step(&mut self, step: Step, begin: Timestamp) -> Result<String, TxnError> {
        let value = |value: Option<Bytes>| value.map_or("nothing".into(), |value| text(&value));
        Ok(match step {
            Step::Get { keys, lock } if keys.len() == 1 => {
                let key = keys[0].clone();
                value(match lock {
                    Some(lock) => {
                        self.txn.with(self.replicate).read(key, Access::Lock(lock)).await?
                    }
                    None => self.txn.get(key).await?,
                })
            }
            Step::Get { keys, lock } => {
                let values = match lock {
                    Some(lock) => {
                        self.txn.with(self.replicate).read_many(&keys, Access::Lock(lock)).await?
                    }
                    None => self.txn.read_many(&keys, Access::Plain).await?,
                };
                values.into_iter().map(value).collect::<Vec<_>>().join(", ")
            }
            Step::Scan { span, limit, order, lock } => {
                let rows = self
                    .txn
                    .with(self.replicate)
                    .read_span(span, order, limit, lock.map_or(Access::Plain, Access::Lock))
                    .await?
                    .to_vec();
                let rows =
                    rows.iter().map(|row| format!("{}={}", text(&row.key), text(&row.value)));
                format!("[{}]", rows.collect::<Vec<_>>().join(" "))
            }
            Step::Put { key, value } => {
                match value {
                    Some(value) => self.txn.put(key, value)?,
                    None => self.txn.delete(key)?,
                }
                "buffered".into()
            }
            Step::Erase(spans) => {
                bulk::delete_spans(&mut self.txn, spans)?;
                "noted".into()
            }
            Step::Timeout(limit) => {
                self.txn.configure(StatementOptions {
                    lock_timeout: Some(limit),
                    ..self.txn.options()
                });
                "from now on".into()
            }
            Step::Deadline(at) => {
                self.txn.require(Condition::Before(CommitDeadline::new(at)));
                format!("before {}", since(begin, at))
            }
            Step::Flush => {
                self.txn.flush(Flush::Complete).await?;
                "written".into()
            }
            Step::Send => {
                self.txn.flush(Flush::Begin).await?;
                "in flight".into()
            }
            Step::Statement => {
                self.txn.begin_statement().await?;
                format!("at {}", since(begin, self.txn.read_ts()))
            }
            Step::Repeat(name) => {
                self.txn.repeat_statement(self.savepoints[&name]).await?;
                format!("again at {}", since(begin, self.txn.read_ts()))
            }
            Step::Replicate => {
                self.replicate = Replicate::Always;
                "from now on".into()
            }
            Step::Hold { key, lock } => {
                let timeout = Some(Duration::from_secs(60));
                let Held { locks, numbers } = &mut self.session;
                let locks = locks.get_or_insert_with(|| self.db.session_locks(0));
                self.txn.link_waits(WaitLink::Session(Some(locks.owner())));
                let number = locks.lock(&key, lock, timeout, Some(self.txn.meta())).await?;
                self.txn.link_waits(WaitLink::Session(Some(locks.owner())));
                numbers.insert(key, number);
                "held".into()
            }
            Step::Free { key } => {
                let Some(number) = self.session.numbers.remove(&key) else {
                    return Ok("not held".into());
                };
                let locks = self.session.locks.as_ref().expect("something is held");
                let _ = locks.unlock(number, &key).await;
                "free".into()
            }
            Step::Savepoint(name) => {
                let savepoint = self.txn.savepoint()?;
                self.savepoints.insert(name, savepoint);
                "marked".into()
            }
            Step::RollbackTo(name) => {
                self.txn.rollback_to(self.savepoints[&name])?;
                self.txn.released().await;
                "back".into()
            }
            Step::Commit => format!("committed at {}", since(begin, self.txn.commit().await?)),
            Step::Rollback => {
                self.txn.rollback();
                self.txn.released().await;
                "rolled back".into()
            }
        })
    }
}

/// The escaped key prefix of GC protections.
const PROTECTIONS: &str = "\\x02\\x01";

impl World {
    pub(super) fn new() -> World {
        let runtime = cluster::runtime();
        let (cluster, begin) = runtime.block_on(async {
            let cluster = LocalCluster::with_splits(&["m"]);
            let begin = cluster.env.clock.now();
            (cluster, begin)
        });
        let shown = Printer::new(begin);
        World {
            runtime,
            cluster,
            shown,
            txns: BTreeMap::new(),
            feeds: BTreeMap::new(),
            running: BTreeMap::new(),
            seen: 0,
        }
    }

    fn build(&mut self, cluster: impl FnOnce() -> Arc<LocalCluster>) {
        self.txns.clear();
        cluster::settle(&self.runtime);
        self.cluster = self.runtime.block_on(async { cluster() });
        self.shown = Printer::new(self.cluster.env.clock.now());
        self.seen = 0;
    }

    /// Formats the batches sent since the last call.
    fn sent(&mut self) -> String {
        let sent = self.cluster.sent();
        let mut lines: Vec<(String, usize)> = Vec::new();
        for batch in &sent[self.seen..] {
            let line = self.batch(batch);
            match lines.last_mut() {
                Some((last, count)) if *last == line => *count += 1,
                _ => lines.push((line, 1)),
            }
        }
        self.seen = sent.len();
        let shown = lines.into_iter().map(|(line, count)| match count {
            1 => format!("  {line}\n"),
            count => format!("  {line} ({count} times)\n"),
        });
        shown.collect()
    }

    fn batch(&self, batch: &BatchRequest) -> String {
        let requests = batch.requests.iter().filter_map(|request| request.kind.as_ref());
        let mut requests: Vec<String> = requests.map(|kind| self.request(kind)).collect();
        let checks = batch.checks.iter().cloned().map(RequestKind::Refresh);
        requests.extend(checks.map(|kind| format!("carrying {}", self.request(&kind))));
        match &batch.txn {
            // Feed requests print their own timestamps.
            Some(_) if requests.iter().any(|request| request.starts_with("changes")) => {
                requests.join(", ")
            }
            // The timestamps of the collector's protection requests are irrelevant.
            Some(_) if requests.iter().any(|request| request.contains(PROTECTIONS)) => {
                requests.join(", ")
            }
            Some(txn) => format!(
                "{} at {}: {}",
                self.shown.name(&txn.id),
                self.shown.ts(txn.read_ts),
                requests.join(", ")
            ),
            None => requests.join(", "),
        }
    }

    fn request(&self, kind: &RequestKind) -> String {
        let key = |key: &Bytes| key.escape_ascii().to_string();
        match kind {
            RequestKind::Get(get) if get.lock => format!("get {} with lock", key(&get.key)),
            RequestKind::Get(get) => format!("get {}", key(&get.key)),
            RequestKind::Scan(scan) => {
                let (lock, back) = (scan.lock, scan.reverse);
                let lock = if lock { " with lock" } else { "" };
                let back = if back { " backwards" } else { "" };
                format!("scan {}..{}{back}{lock}", key(&scan.span.start), key(&scan.span.end))
            }
            RequestKind::DeleteSpan(delete) => {
                format!("erase {}..{}", key(&delete.span.start), key(&delete.span.end))
            }
            RequestKind::Put(put) => match &put.value {
                Some(value) => format!("put {}={} #{}", key(&put.key), text(value), put.sequence),
                None => format!("delete {} #{}", key(&put.key), put.sequence),
            },
            RequestKind::Refresh(refresh) => {
                let (span, from) = (&refresh.span, self.shown.ts(refresh.from_ts));
                format!("refresh {}..{} since {from}", key(&span.start), key(&span.end))
            }
            RequestKind::EndTxn(end) => {
                let verb = if end.commit { "commit" } else { "abort" };
                let phases = if end.one_phase { " in one phase" } else { "" };
                format!("{verb}{phases}")
            }
            RequestKind::Stage(stage) => {
                let writes: Vec<_> = stage.writes.iter().map(|write| key(&write.key)).collect();
                format!("commit once {} are there", writes.join(" "))
            }
            RequestKind::Recover(recover) => {
                let name = self.shown.name(&recover.txn_id);
                let outcome = if recover.committed { "committed" } else { "aborted" };
                format!("{name} was {outcome} at {}", self.shown.ts(recover.staged_ts))
            }
            RequestKind::QueryWrites(query) => {
                let writes: Vec<_> = query.writes.iter().map(|write| key(&write.key)).collect();
                format!("are {} there", writes.join(" "))
            }
            RequestKind::Heartbeat(_) => "heartbeat".into(),
            RequestKind::Changes(changes) => {
                let (span, from) = (&changes.span, self.shown.ts(changes.from_ts));
                let wait = if changes.wait_ms > 0 { ", as soon as there are some" } else { "" };
                format!("changes in {}..{} since {from}{wait}", key(&span.start), key(&span.end))
            }
            RequestKind::PushTxn(push) => format!("push {}", self.shown.name(&push.pushee.id)),
            RequestKind::Resolve(resolve) => {
                let keys: Vec<_> = resolve.keys.iter().map(key).collect();
                let how = match (&resolve.rolled_back, resolve.commit_ts) {
                    (Some(_), _) => "rolled back".into(),
                    (None, 0) => "aborted".into(),
                    (None, ts) => format!("committed at {}", self.shown.ts(ts)),
                };
                format!("resolve {} of {}: {how}", keys.join(" "), self.shown.name(&resolve.txn_id))
            }
            RequestKind::QueryTxn(query) => format!("query {}", self.shown.name(&query.txn_id)),
            RequestKind::CollectTxn(collect) => {
                format!("collect {}", self.shown.name(&collect.txn_id))
            }
            RequestKind::ReportWait(wait) => match wait.key.is_empty() {
                true => format!("goes on when {} does", self.shown.name(&wait.holder.id)),
                false => format!("waits for {}", self.shown.name(&wait.holder.id)),
            },
            other => format!("{other:?}"),
        }
    }

    fn step(&self, line: &Line) -> Answer<Step> {
        let mut args = line.consume_args();
        let mut next = || Bytes::from(args.next_pos().unwrap_or_default().to_owned());
        let name = || line.consume_args().next_pos().unwrap_or_default().to_owned();
        Ok(match &line.name[..] {
            "get" | "lock" => {
                let keys = std::iter::from_fn(|| args.next_pos()).map(|key| key.to_owned().into());
                let keys = keys.collect();
                Step::Get { keys, lock: (line.name == "lock").then(|| lock(line)).transpose()? }
            }
            "scan" => {
                let span = (next(), next());
                let limit = args.take_key("limit").map_or(Ok(100), str::parse)?;
                let back = args.take_key("order") == Some("descending");
                let order = if back { Order::Descending } else { Order::Ascending };
                let lock = args.take_key("lock").map(|_| lock(line)).transpose()?;
                Step::Scan { span, limit, order, lock }
            }
            "put" => Step::Put { key: next(), value: Some(next()) },
            "delete" => Step::Put { key: next(), value: None },
            "erase" => {
                let ends: Vec<Bytes> = std::iter::from_fn(|| args.next_pos())
                    .map(|key| key.to_owned().into())
                    .collect();
                let spans = ends.chunks(2).map(|span| (span[0].clone(), span[1].clone()));
                Step::Erase(spans.collect())
            }
            "timeout" => Step::Timeout(Duration::from_millis(name().parse()?)),
            "deadline" => Step::Deadline(self.shown.at(name().parse()?)),
            "flush" => Step::Flush,
            "send" => Step::Send,
            "statement" => Step::Statement,
            "repeat" => Step::Repeat(name()),
            "replicate" => Step::Replicate,
            "hold" => {
                let key = next();
                Step::Hold { key, lock: lock(line)? }
            }
            "free" => Step::Free { key: next() },
            "savepoint" => Step::Savepoint(name()),
            "rollback_to" => Step::RollbackTo(name()),
            "commit" => Step::Commit,
            "rollback" => Step::Rollback,
            other => return Err(format!("no command {other}").into()),
        })
    }

    /// A feed: `f: subscribe a z from=5 behind=3000`, `f: next`.
    fn of_feed(&mut self, name: &str, line: &Line, goes_on: bool) -> Answer<Option<String>> {
        if line.name == "subscribe" {
            let mut args = line.consume_args();
            let mut next = || Bytes::from(args.next_pos().unwrap_or_default().to_owned());
            let span = next()..next();
            let from = match args.take_key("from") {
                Some(ms) => self.shown.at(ms.parse()?),
                None => self.cluster.env.clock.now(),
            };
            let behind = Duration::from_millis(args.take_key("behind").unwrap_or("0").parse()?);
            let db = Db::new(self.cluster.env.clone(), self.cluster.clone(), Config::default());
            let feed = db.subscribe(span, from, FeedOptions { behind });
            let from = self.shown.ts(from.raw());
            self.feeds.insert(name.into(), Arc::new(Mutex::new(feed)));
            return Ok(Some(format!("from {from}\n")));
        }
        let Some(feed) = self.feeds.get(name).filter(|_| line.name == "next").cloned() else {
            return Ok(None);
        };
        let begin = self.shown.begin();
        let run = async move {
            match feed.lock().await.next().await {
                Ok(chunk) => given(begin, &chunk),
                Err(error) => format!("error: {error}"),
            }
        };
        if goes_on {
            self.running.insert(name.into(), self.runtime.spawn(run));
            cluster::settle(&self.runtime);
            return Ok(Some(self.sent()));
        }
        let answer = self.runtime.block_on(run);
        Ok(Some(format!("{answer}\n{}", self.sent())))
    }

    fn of_txn(&mut self, name: &str, line: &Line, goes_on: bool) -> Answer<String> {
        if line.name == "begin" {
            let gateway = Arc::new(CrashableScope::default());
            let env = Env { tasks: gateway.clone(), ..self.cluster.env.clone() };
            // Scripts default to two-phase commit. `staged=8` enables parallel commit for up to 8
            // writes.
            let staged_writes = line.consume_args().take_key("staged").unwrap_or("0").parse()?;
            let config = Config { staged_writes, ..Config::default() };
            let db = Db::new(env, self.cluster.clone(), config);
            let isolation = match line.consume_args().next_pos().unwrap_or("serializable") {
                "serializable" => Isolation::Serializable,
                "snapshot" => Isolation::Snapshot,
                "read_committed" => Isolation::ReadCommitted,
                other => return Err(format!("no level {other}").into()),
            };
            let as_of = line.consume_args().take_key("as_of").map(str::parse).transpose()?;
            let as_of = as_of.map(|ms: u64| self.shown.at(ms));
            let commit_wait = line.consume_args().take_key("wait").is_some();
            let options = TxnOptions { isolation, as_of, commit_wait, ..TxnOptions::default() };
            let txn = db.begin(options);
            let at = self.shown.ts(txn.read_ts().raw());
            self.shown.call(&txn.meta().id, name);
            // Transactions with the same name share a session.
            let before = self.txns.remove(name).and_then(Arc::into_inner).map(Mutex::into_inner);
            let session = before.map(|before| before.session).unwrap_or_default();
            let replicate = Replicate::ByOptions;
            let open = Open { txn, db, gateway, savepoints: BTreeMap::new(), replicate, session };
            self.txns.insert(name.into(), Arc::new(Mutex::new(open)));
            return Ok(format!("at {at}\n"));
        }
        let (step, begin) = (self.step(line)?, self.shown.begin());
        let open = self.txns.get(name).ok_or("begin it first")?.clone();
        let run = async move {
            match open.lock().await.step(step, begin).await {
                Ok(answer) => answer,
                Err(error) => format!("error: {error}"),
            }
        };
        if goes_on {
            self.running.insert(name.into(), self.runtime.spawn(run));
            cluster::settle(&self.runtime);
            return Ok(self.sent());
        }
        let answer = self.runtime.block_on(run);
        cluster::settle(&self.runtime);
        Ok(format!("{answer}\n{}", self.sent()))
    }
}

impl Drop for World {
    fn drop(&mut self) {
        let runtime = self.runtime.handle().clone();
        let _within = runtime.enter();
        self.txns.clear();
    }
}

impl goldenscript::Runner for World {
    type Command = Line;

    fn run(&mut self, line: &Line, context: &goldenscript::Context) -> Answer<String> {
        let mut shown = self.run_line(line, context)?;
        if context.tags.contains("quiet") {
            let unindented = shown.lines().filter(|line| !line.starts_with("  "));
            shown = unindented.map(|line| format!("{line}\n")).collect();
        }
        Ok(shown)
    }
}

impl World {
    fn run_line(&mut self, line: &Line, context: &goldenscript::Context) -> Answer<String> {
        // The paused clock applies only inside the runtime.
        let runtime = self.runtime.handle().clone();
        let _within = runtime.enter();
        if let Some(name) = &context.prefix {
            if let Some(answer) = self.of_feed(name, line, context.tags.contains("bg"))? {
                return Ok(answer);
            }
            return self.of_txn(name, line, context.tags.contains("bg"));
        }
        let world = (&self.runtime, &self.cluster);
        if let Some(answer) = cluster::command(world, &self.shown, line)? {
            return Ok(answer + &self.sent());
        }
        let mut args = line.consume_args();
        let first = args.next_pos().unwrap_or_default();
        match &line.name[..] {
            "wait" => {
                let run = self.running.remove(first).ok_or("nothing runs")?;
                let answer = self.runtime.block_on(run)?;
                cluster::settle(&self.runtime);
                return Ok(format!("{first}: {answer}\n{}", self.sent()));
            }
            // Crashes the transaction's gateway.
            "crash" => {
                if let Some(run) = self.running.remove(first) {
                    run.abort();
                }
                let gone = self.txns.remove(first).ok_or("no such transaction")?;
                self.runtime.block_on(async { gone.lock().await.gateway.crash() });
                // Skip the rollback on drop.
                std::mem::forget(gone);
            }
            // Starts the garbage collector on the transaction's gateway.
            "collector" => {
                let gateway = self.txns.get(first).ok_or("no such transaction")?.clone();
                let db = self.runtime.block_on(async { gateway.lock().await.db.clone() });
                let age = Duration::from_millis(args.take_key("age").unwrap_or("1").parse()?);
                let abandoned_after = Duration::from_secs(10);
                let collector = Collector {
                    env: self.cluster.env.clone(),
                    config: GarbageConfig { abandoned_after, ..GarbageConfig::with_age(age) },
                    ranges: self.cluster.clone(),
                    server: self.cluster.server().clone(),
                    db,
                };
                self.runtime.spawn(collector.run());
            }
            // Replaces all zone configurations with one that sets a span's GC age.
            "rule" => {
                let end = args.next_pos().ok_or("up to where?")?;
                let span = Bytes::from(first.to_owned())..Bytes::from(end.to_owned());
                let garbage_seconds = Some(args.take_key("seconds").ok_or("how long?")?.parse()?);
                self.cluster.reload_zone_configs(vec![(
                    span,
                    ZoneConfig { garbage_seconds, ..ZoneConfig::default() },
                )]);
            }
            // The next answer gets lost.
            "lose" => self.cluster.lose_answers(1),
            "twice" => self.cluster.deliver_twice(),
            // Cancels a background operation.
            "interrupt" => {
                self.running.remove(first).ok_or("nothing runs")?.abort();
                cluster::settle(&self.runtime);
                return Ok(self.sent());
            }
            "meet" => self.cluster.meet(FaultTrigger {
                request: first.into(),
                fate: args.next_pos().ok_or("what?")?.parse()?,
                times: args.take_key("times").unwrap_or("1").parse()?,
            }),
            // Replaces the cluster with one split at these keys.
            "ranges" => {
                let mut splits = Vec::from([first]);
                splits.extend(std::iter::from_fn(|| args.next_pos()));
                splits.retain(|key| !key.is_empty());
                self.build(|| LocalCluster::with_splits(&splits));
            }
            "mutant" => {
                let mutant = cluster::mutant(first)?;
                self.build(|| LocalCluster::with_mutant(mutant));
            }
            // Replaces the cluster with two nodes that share no memory, split at this key.
            "pair" => {
                let mutant = args.take_key("mutant").map(cluster::mutant).transpose()?;
                self.build(|| LocalCluster::pair_with(first, mutant));
            }
            other => return Err(format!("no command {other}").into()),
        }
        Ok(String::new())
    }
}
