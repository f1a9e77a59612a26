//! Golden scripts that send individual requests to the transaction server.
//!
//! `a: begin` creates a transaction, and later `a:` lines are its requests. Each response ends with
//! the timestamps that changed. A blocked request is resent unless the line has `once=yes`. With
//! `[bg]` it runs in the background until `wait a`. `a: move` advances the read timestamp, as a
//! gateway does after `RetryAt`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use goldenscript::Command as Line;
use kv::clock::Timestamp;
use kv::rpc::RangeError;
use tokio::runtime::Runtime;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use txn::api::*;
use txn_testing::{LocalCluster, MAX_OFFSET};

use super::printer::{Printer, text};
use super::{Answer, cluster};

/// A cluster of one or two nodes, and its clients.
pub(super) struct World {
    runtime: Runtime,
    cluster: Arc<LocalCluster>,
    /// The target of lease transfers.
    heir: Arc<LocalCluster>,
    shown: Arc<Printer>,
    clients: BTreeMap<String, Arc<Mutex<Client>>>,
    /// Client names by connection ID, starting at 1.
    names: Vec<String>,
    running: BTreeMap<String, JoinHandle<String>>,
}

/// The gateway-side state of a transaction.
#[derive(Clone)]
struct Client {
    meta: TxnMeta,
    observed: Vec<ObservedTs>,
    can_forward: bool,
    /// The `retry_ts` of the last error.
    last_retry_ts: u64,
    /// The read timestamp before the last `move`.
    moved_from: u64,
    committed_at: u64,
    /// The last batch sent, by command name.
    sent: BTreeMap<String, Sent>,
}

#[derive(Clone)]
struct Sent {
    at: Bytes,
    batch: BatchRequest,
    /// Resend while the response is `Waiting`.
    again: bool,
}

fn key(key: &str) -> Bytes {
    Bytes::copy_from_slice(key.as_bytes())
}

fn strength(name: &str) -> Answer<LockStrength> {
    Ok(match name {
        "update" => LockStrength::Update,
        "no_key_update" => LockStrength::NoKeyUpdate,
        "share" => LockStrength::Share,
        "key_share" => LockStrength::KeyShare,
        other => return Err(format!("no strength {other}").into()),
    })
}

fn mode(line: &Line) -> Answer<Option<LockMode>> {
    let mut args = line.consume_args();
    let strength = strength(args.take_key("strength").unwrap_or("update"))? as i32;
    let policy = match args.take_key("policy").unwrap_or("block") {
        "block" => WaitPolicy::Block,
        "nowait" => WaitPolicy::Error,
        "skip" => WaitPolicy::Skip,
        other => return Err(format!("no policy {other}").into()),
    };
    let number = args.take_key("number").unwrap_or("1").parse()?;
    Ok(Some(LockMode { strength, policy: policy as i32, number, ..LockMode::default() }))
}

impl Client {
    fn new(number: u8, now: Timestamp) -> Client {
        let meta = TxnMeta {
            id: Bytes::from(vec![number; 16]),
            min_ts: now.raw(),
            read_ts: now.raw(),
            write_ts: now.raw(),
            global_limit: now.saturating_add(MAX_OFFSET).raw(),
            priority: 1,
            connection: number.into(),
            ..TxnMeta::default()
        };
        Client {
            // The start timestamp is the observed timestamp for the gateway's node.
            observed: vec![ObservedTs { node_id: 1, ts: meta.min_ts }],
            meta,
            can_forward: false,
            last_retry_ts: 0,
            moved_from: now.raw(),
            committed_at: 0,
            sent: BTreeMap::new(),
        }
    }

    fn put(&mut self, at: &str, value: &str) -> RequestKind {
        self.meta.sequence += 1;
        let value = (value != "-").then(|| key(value));
        RequestKind::Put(Put { key: key(at), value, sequence: self.meta.sequence, lock: None })
    }

    /// The requests of a line, and a key of the range that they are for.
    fn requests(&mut self, line: &Line, now: Timestamp) -> Answer<(Bytes, Vec<RequestKind>)> {
        let mut args = line.consume_args();
        let deadline = match args.take_key("deadline") {
            Some(_) => self.meta.write_ts,
            None => 0,
        };
        let mut positions: Vec<&str> = std::iter::from_fn(|| args.next_pos()).collect();
        let span = |ends: &[&str]| Span { start: key(ends[0]), end: key(ends[1]) };
        let keys = |names: &[&str]| names.iter().map(|name| key(name)).collect::<Vec<_>>();
        let end = EndTxn { commit: true, one_phase: true, deadline, ..EndTxn::default() };
        let locks = line.name == "lock";
        let anchor = args.take_key("at").map(key);
        let anchored = matches!(&line.name[..], "lock" | "put" | "commit" | "erase" | "abort");
        let mut at = positions.first().map(|at| key(at));
        let kinds = match &line.name[..] {
            "get" | "lock" => {
                let mode = if locks { mode(line)? } else { None };
                let get = |at: &&str| RequestKind::Get(Get { key: key(at), lock: locks, mode });
                positions.iter().map(get).collect()
            }
            "scan" => {
                let limit = args.take_key("limit").unwrap_or("0").parse()?;
                let reverse = args.take_key("order") == Some("descending");
                let lock = args.take_key("lock").is_some();
                let mode = if lock { mode(line)? } else { None };
                let span = span(&positions);
                vec![RequestKind::Scan(Scan { span, limit, lock, mode, reverse })]
            }
            "put" => {
                let mut kinds = vec![self.put(positions[0], positions[1])];
                if let Some(read) = args.take_key("get") {
                    kinds.push(RequestKind::Get(Get { key: key(read), lock: false, mode: None }));
                }
                kinds
            }
            "commit" => {
                let mut written = Vec::new();
                let mut kinds = Vec::new();
                while let Some((at, value)) = args.next_key() {
                    written.push(at);
                    kinds.push(self.put(at, value));
                }
                at = written.first().map(|at| key(at));
                written.append(&mut positions);
                kinds.push(RequestKind::EndTxn(EndTxn { keys: keys(&written), ..end }));
                kinds
            }
            "erase" => {
                let delete = DeleteSpan { span: span(&positions) };
                let end = EndTxn { keys: keys(&positions[2..]), ..end };
                vec![RequestKind::DeleteSpan(delete), RequestKind::EndTxn(end)]
            }
            "end" | "abort" => {
                let (commit, keys) = (line.name == "end", keys(&positions));
                at = None;
                vec![RequestKind::EndTxn(EndTxn { commit, one_phase: false, keys, ..end })]
            }
            "refresh" => {
                let (span, from_ts) = (span(&positions), self.moved_from);
                vec![RequestKind::Refresh(Refresh { span, from_ts, ..Refresh::default() })]
            }
            "beat" => {
                vec![RequestKind::Heartbeat(Heartbeat { now: now.raw(), is_committing: false })]
            }
            "collect" => {
                let (txn_id, anchor) = (self.meta.id.clone(), self.meta.anchor.clone());
                vec![RequestKind::CollectTxn(CollectTxn { txn_id, anchor })]
            }
            other => return Err(format!("no request {other}").into()),
        };
        if anchored && self.meta.anchor.is_empty() {
            self.meta.anchor = at.clone().or(anchor).ok_or("where?")?;
        }
        Ok((at.unwrap_or_else(|| self.meta.anchor.clone()), kinds))
    }

    /// Builds the request that releases locks and resolves intents.
    fn resolution(&self, line: &Line) -> Answer<Sent> {
        let mut args = line.consume_args();
        let number: Option<u32> = args.take_key("number").map(str::parse).transpose()?;
        let keys: Vec<Bytes> = std::iter::from_fn(|| args.next_pos()).map(key).collect();
        let at = keys.first().ok_or("which keys?")?.clone();
        let resolve = Resolve {
            txn_id: self.meta.id.clone(),
            keys,
            commit_ts: self.committed_at,
            rolled_back: number.map(|number| LockNumbers { first: number, last: number }),
            ..Resolve::default()
        };
        let requests = vec![Request { kind: Some(RequestKind::Resolve(Box::new(resolve))) }];
        Ok(Sent { at, batch: BatchRequest { requests, ..BatchRequest::default() }, again: false })
    }

    fn batch(&mut self, line: &Line, now: Timestamp) -> Answer<Sent> {
        if line.name == "resolve" {
            return self.resolution(line);
        }
        if line.name == "again" {
            let name = line.consume_args().next_pos().ok_or("what?")?;
            return Ok(self.sent.get(name).ok_or("it was not sent")?.clone());
        }
        let (at, kinds) = self.requests(line, now)?;
        let mut txn = self.meta.clone();
        let mut args = line.consume_args();
        // Read as of an earlier sequence number.
        if let Some(sequence) = args.take_key("after") {
            txn.sequence = sequence.parse()?;
        }
        let batch = BatchRequest {
            txn: Some(txn),
            observed: self.observed.clone(),
            can_forward: self.can_forward,
            requests: kinds.into_iter().map(|kind| Request { kind: Some(kind) }).collect(),
            max_wait_ms: Some(300),
            ..BatchRequest::default()
        };
        let sent = Sent { at, batch, again: args.take_key("once").is_none() };
        self.sent.insert(line.name.clone(), sent.clone());
        Ok(sent)
    }

    /// Sends a batch and formats the response.
    async fn ask(&mut self, cluster: &LocalCluster, shown: &Printer, sent: Sent) -> String {
        let Sent { at, mut batch, again } = sent;
        let response = loop {
            match cluster.try_send(&at, batch.clone()).await {
                Ok(response) => match &response.error {
                    Some(error) if again && error.kind() == ErrorKind::Waiting => {
                        batch.tickets = error.ticket.clone().into_iter().collect();
                    }
                    _ => break response,
                },
                Err(refusal) => return format!("no answer: {:?}", RangeError::reason(&refusal)),
            }
        };
        if let Some(error) = &response.error {
            self.last_retry_ts = error.retry_ts;
            return refused(shown, error, &response.locked);
        }
        let ends = matches!(
            batch.requests.last().and_then(|request| request.kind.as_ref()),
            Some(RequestKind::EndTxn(_))
        );
        let first = if ends { batch.requests.len() - 1 } else { 0 };
        let answers = batch.requests.iter().zip(response.responses).skip(first);
        let mut lines = Vec::new();
        for (request, answer) in answers {
            if let Some(record) = &answer.record {
                self.committed_at = self.committed_at.max(record.commit_ts);
            }
            lines.push(answered(shown, request.kind.as_ref().expect("made above"), answer));
        }
        let mut line = lines.join(", ");
        if batch.txn.is_some() {
            let times = [
                ("reads", &mut self.meta.read_ts, response.read_ts),
                ("writes", &mut self.meta.write_ts, response.write_ts),
            ];
            for (what, before, now) in times {
                if std::mem::replace(before, now) != now && !ends {
                    line += &format!("; {what} at {}", shown.ts(now));
                }
            }
        }
        line
    }
}

/// Formats a batch error.
fn refused(shown: &Printer, error: &BatchError, locked: &[Bytes]) -> String {
    let mut line = format!("refused: {:?}", error.kind());
    if error.retry_ts > 0 {
        line += &format!(" {}", shown.ts(error.retry_ts));
    }
    if let Some(ticket) = &error.ticket {
        let link = if error.kind() == ErrorKind::Waiting { " for" } else { ":" };
        line += &format!("{link} {}", text(&ticket.key));
    }
    if error.waited_ms > 0 {
        line += &format!(" after {} ms", error.waited_ms);
    }
    if !locked.is_empty() {
        let locked: Vec<_> = locked.iter().map(|key| text(key)).collect();
        line += &format!(", has locked {}", locked.join(" "));
    }
    line
}

/// Formats the response to one request.
fn answered(shown: &Printer, kind: &RequestKind, answer: Response) -> String {
    let (skipped, resume) = (answer.skipped, answer.resume.clone());
    match kind {
        RequestKind::Get(_) if skipped => "left out".into(),
        RequestKind::Get(_) => {
            let rows = answer.into_rows().expect("the server's rows are whole").to_vec();
            rows.first().map_or("nothing".into(), |row| text(&row.value))
        }
        RequestKind::Scan(_) => {
            let rows = answer.into_rows().expect("the server's rows are whole").to_vec();
            let rows: Vec<_> =
                rows.iter().map(|row| format!("{}={}", text(&row.key), text(&row.value))).collect();
            let rest = match resume.is_empty() {
                true => String::new(),
                false => format!(" and more from {}", resume.escape_ascii()),
            };
            format!("[{}]{rest}", rows.join(" "))
        }
        RequestKind::Put(_) => "written".into(),
        RequestKind::Refresh(_) => "as it was".into(),
        _ => match answer.record {
            Some(record) if record.commit_ts > 0 => {
                format!("{:?} at {}", record.status(), shown.ts(record.commit_ts))
            }
            Some(record) => format!("{:?}", record.status()),
            None => "done".into(),
        },
    }
}

impl World {
    pub(super) fn new() -> World {
        let runtime = cluster::runtime();
        let (cluster, heir, begin) = runtime.block_on(async {
            let cluster = LocalCluster::new();
            let begin = cluster.env.clock.now();
            (cluster, LocalCluster::new(), begin)
        });
        let shown = Arc::new(Printer::new(begin));
        let (clients, running) = (BTreeMap::new(), BTreeMap::new());
        World { runtime, cluster, heir, shown, clients, names: Vec::new(), running }
    }

    fn client(&self, name: &str) -> Answer<&Arc<Mutex<Client>>> {
        self.clients.get(name).ok_or_else(|| "begin it first".into())
    }

    fn peek(&self, name: &str) -> Answer<Client> {
        let client = self.client(name)?.clone();
        Ok(self.runtime.block_on(async { client.lock().await.clone() }))
    }

    fn begin(&mut self, name: &str, line: &Line) -> Answer<String> {
        let mut args = line.consume_args();
        // Copy an existing transaction, to replay requests that its gateway sent earlier.
        if let Some(other) = args.take_key("as") {
            let client = self.peek(other)?;
            self.clients.insert(name.into(), Arc::new(Mutex::new(client)));
            return Ok(String::new());
        }
        let mut now = self.cluster.env.clock.now();
        // Simulate a gateway whose clock is ahead.
        if let Some(ms) = args.take_key("ahead") {
            now = now.saturating_add(Duration::from_millis(ms.parse()?));
        }
        if let Some(other) = args.take_key("with") {
            now = Timestamp::from_raw(self.peek(other)?.meta.min_ts);
        }
        self.names.push(name.into());
        let mut client = Client::new(self.names.len() as u8, now);
        client.can_forward = args.take_key("forward").is_some();
        // Start without an observed timestamp.
        if args.take_key("unsure").is_some() {
            client.observed.clear();
        }
        if let Some(priority) = args.take_key("priority") {
            client.meta.priority = priority.parse()?;
        }
        let at = self.shown.ts(now.raw());
        Arc::make_mut(&mut self.shown).call(&client.meta.id, name);
        self.clients.insert(name.into(), Arc::new(Mutex::new(client)));
        Ok(format!("at {at}\n"))
    }

    /// Runs the commands that send no request.
    fn alone(&mut self, client: &Arc<Mutex<Client>>, line: &Line) -> Option<String> {
        let mut client = self.runtime.block_on(client.lock());
        match &line.name[..] {
            "move" => {
                let mut to = client.last_retry_ts.max(client.meta.write_ts);
                if line.consume_args().next_pos() == Some("now") {
                    to = self.cluster.env.clock.now().raw();
                }
                client.moved_from = client.meta.read_ts;
                (client.meta.read_ts, client.meta.write_ts) = (to, to);
                Some(format!("to {}\n", self.shown.ts(to)))
            }
            // A rollback may restore writes up to this sequence number.
            "savepoint" => {
                client.meta.keep = client.meta.sequence;
                Some(String::new())
            }
            _ => None,
        }
    }

    fn of_client(&mut self, name: &str, line: &Line, goes_on: bool) -> Answer<String> {
        if line.name == "begin" {
            return self.begin(name, line);
        }
        let client = self.client(name)?.clone();
        if let Some(answer) = self.alone(&client, line) {
            return Ok(answer);
        }
        let sent = match &line.name[..] {
            "push" => self.push(name, line)?,
            _ => {
                let now = self.cluster.env.clock.now();
                self.runtime.block_on(client.lock()).batch(line, now)?
            }
        };
        let (cluster, shown) = (self.cluster.clone(), self.shown.clone());
        let run = async move { client.lock().await.ask(&cluster, &shown, sent).await };
        if goes_on {
            self.running.insert(name.into(), self.runtime.spawn(run));
            cluster::settle(&self.runtime);
            return Ok(String::new());
        }
        Ok(self.runtime.block_on(run) + "\n")
    }

    /// Builds a push of another transaction.
    fn push(&self, name: &str, line: &Line) -> Answer<Sent> {
        let pushee = self.peek(line.consume_args().next_pos().ok_or("whom?")?)?.meta;
        let at = pushee.anchor.clone();
        let push = RequestKind::PushTxn(Box::new(PushTxn { pushee, ..PushTxn::default() }));
        let requests = vec![Request { kind: Some(push) }];
        let txn = Some(self.peek(name)?.meta);
        Ok(Sent {
            at,
            batch: BatchRequest { txn, requests, ..BatchRequest::default() },
            again: false,
        })
    }

    /// Lists the held and awaited locks.
    fn locks(&self) -> Answer<String> {
        let span = Span { start: key("\x01"), end: key("\x7f") };
        let range = self.cluster.range_of(b"\x01");
        let span = Span { end: span.end.min(range.end), ..span };
        let show = RequestKind::ShowLocks(ShowLocks { span });
        let requests = vec![Request { kind: Some(show) }];
        let request = BatchRequest { requests, ..BatchRequest::default() };
        let response = self.runtime.block_on(self.cluster.try_send(b"\x01", request));
        let response = response.map_err(|refusal| refusal.message)?.responses.remove(0);
        let mut out = String::new();
        for lock in response.locks {
            let name = &self.names[lock.connection as usize - 1];
            let verb = if lock.granted { "has" } else { "waits for" };
            out += &format!("{name} {verb} {}: {:?}\n", text(&lock.key), lock.strength());
        }
        Ok(if out.is_empty() { "no locks\n".into() } else { out })
    }

    /// Replaces the cluster.
    fn build(&mut self, line: &Line) -> Answer<()> {
        let mut args = line.consume_args();
        let mutant = args.take_key("mutant").map(cluster::mutant);
        let (mutant, pair) = (mutant.transpose()?, args.take_key("pair"));
        let build = || match (mutant, pair) {
            (Some(mutant), _) => LocalCluster::with_mutant(mutant),
            (None, Some(split)) => LocalCluster::pair(split),
            (None, None) => LocalCluster::new(),
        };
        (self.cluster, self.heir) = self.runtime.block_on(async { (build(), build()) });
        self.shown = Arc::new(Printer::new(self.cluster.env.clock.now()));
        self.clients.clear();
        Ok(())
    }
}

impl goldenscript::Runner for World {
    type Command = Line;

    fn run(&mut self, line: &Line, context: &goldenscript::Context) -> Answer<String> {
        // The paused clock applies only inside the runtime.
        let runtime = self.runtime.handle().clone();
        let _within = runtime.enter();
        if let Some(name) = &context.prefix {
            return self.of_client(name, line, context.tags.contains("bg"));
        }
        let world = (&self.runtime, &self.cluster);
        if let Some(answer) = cluster::command(world, &self.shown, line)? {
            return Ok(answer);
        }
        let mut args = line.consume_args();
        let first = args.next_pos().unwrap_or_default();
        match &line.name[..] {
            "wait" => {
                let run = self.running.remove(first).ok_or("nothing runs")?;
                return Ok(format!("{first}: {}\n", self.runtime.block_on(run)?));
            }
            // Reports whether the request is still pending.
            "waiting" => {
                let run = self.running.get(first).ok_or("nothing runs")?;
                return Ok(if run.is_finished() { "no\n" } else { "yes\n" }.into());
            }
            // Cancels the request.
            "drop" => {
                self.running.remove(first).ok_or("nothing runs")?.abort();
                cluster::settle(&self.runtime);
            }
            "cluster" => self.build(line)?,
            "locks" => return self.locks(),
            // Clears the cache of finished transactions.
            "forget" => self.cluster.server().forget_ended(),
            // From now on commits are answered before they are applied.
            "answer_first" => self.cluster.answer_first(),
            "first_lease" => self.cluster.delay_first_lease(first.as_bytes()),
            // Merges the range at this key, as if served by another node, into its left neighbour.
            "merge" => self.cluster.merge(first.as_bytes()),
            // Transfers the lease to another node, which receives all further requests.
            "hand_over" => {
                let summary =
                    self.runtime.block_on(self.cluster.prepare_transfer(first.as_bytes()));
                self.heir.take_over(first.as_bytes(), summary);
                std::mem::swap(&mut self.cluster, &mut self.heir);
            }
            other => return Err(format!("no command {other}").into()),
        }
        Ok(String::new())
    }
}
