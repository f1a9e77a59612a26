//! A running START_REPLICATION: passes on decoded changes, sends keepalives and stores confirmations.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use sql_monitoring::activity::SenderInfo;
use sql_replication::{Decoder, Event, Lsn, Position, Request};
use sql_statement::engine::{EPOCH_MS, SqlEngine};
use sql_values::encoding::Encoding;
use sql_values::error::{SqlError, SqlResult, SqlState};

use super::encoding::convert;
use super::holdings::{self, Held, check_right, limits, stored};

/// The shortest interval between two writes of a slot's position, and the longest between checks.
const STORE_INTERVAL: Duration = Duration::from_secs(1);
/// A write of the position is abandoned after this time, and tried again.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest silence towards the consumer, as while a large transaction is being read.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// A message to the consumer. Times are microseconds since 2000.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamMessage {
    /// A message of the output plugin (XLogData).
    Data {
        /// Its position.
        lsn: u64,
        /// When it was sent.
        time: i64,
        /// The plugin's output.
        data: Bytes,
    },
    /// A keepalive.
    Keepalive {
        /// Every transaction that commits below this position has been sent.
        lsn: u64,
        /// When it was sent.
        time: i64,
        /// The consumer must answer soon.
        wants_reply: bool,
    },
}

/// A consumer's standby status update. A position of zero is unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StandbyStatus {
    /// The consumer has received everything below this position.
    pub write_lsn: u64,
    /// It has stored everything below this position, which moves the slot.
    pub flush_lsn: u64,
    /// It has applied everything below this position.
    pub replay_lsn: u64,
    /// It asks for a keepalive.
    pub wants_reply: bool,
}

/// Why [`Sender::next`] stopped waiting.
enum Woken {
    Authorized(SqlResult<()>),
    Stored(SqlResult<()>),
    Decoded(SqlResult<Event>),
    Timer,
}

/// Times are monotonic.
pub(super) struct Sender {
    engine: Arc<SqlEngine>,
    /// The login role, which must keep its right to replicate.
    role: u32,
    /// A check of that right that is under way.
    authorizing: Option<BoxFuture<'static, SqlResult<()>>>,
    /// A write of the slot that is under way. It holds the slot's lock, and outlives the calls that
    /// poll it, so that frequent messages from the consumer cannot starve it.
    storing: Option<BoxFuture<'static, SqlResult<()>>>,
    held: Held,
    /// `None` once the slot's history has turned out to be missing.
    decoder: Option<Decoder>,
    encoding: Encoding,
    /// Why a message could not be converted. It ends the stream once the earlier ones are sent.
    failure: Option<SqlError>,
    /// What the consumer has confirmed.
    position: Position,
    /// Every transaction that commits below this has been sent (SESSION-REPLICATION-3).
    sent: Lsn,
    /// The position of the last message of the plugin.
    last_data: Lsn,
    /// The present when the stream began. Until it is sent, the stream is catching up.
    began: Lsn,
    info: SenderInfo,
    /// `wal_sender_timeout`.
    timeout: Option<Duration>,
    /// A keepalive is due, and whether it asks for a reply.
    keepalive: Option<bool>,
    has_asked_for_reply: bool,
    heard_at: Duration,
    spoke_at: Duration,
    stored_at: Duration,
    check_at: Duration,
}

/// Returns the time of a position in microseconds since 2000.
fn time_of(lsn: Lsn) -> i64 {
    (lsn.unix_millis() as i64 - EPOCH_MS) * 1_000
}

impl Sender {
    /// Starts decoding. `confirmed` is the slot's own position, which the request may exceed.
    pub(super) fn start(
        engine: &Arc<SqlEngine>,
        (held, confirmed): (Held, Position),
        request: Request,
        role: u32,
        timeout: Option<Duration>,
        encoding: Encoding,
    ) -> Sender {
        let now = engine.env.clock.monotonic();
        let sent = request.position.confirmed;
        let mut sender = Sender {
            engine: engine.clone(),
            role,
            authorizing: None,
            storing: None,
            held,
            decoder: Some(Decoder::open(engine, request)),
            encoding,
            failure: None,
            position: confirmed,
            sent,
            last_data: Lsn(0),
            began: Lsn::boundary_of(engine.env.clock.now()),
            info: SenderInfo::default(),
            timeout,
            // Consumers wait for a first message before they report that they are connected.
            keepalive: Some(false),
            has_asked_for_reply: false,
            heard_at: now,
            spoke_at: now,
            stored_at: now,
            check_at: now,
        };
        sender.update_info();
        sender
    }

    pub(super) fn info(&self) -> SenderInfo {
        self.info.clone()
    }

    /// Waits for messages. Without `has_room` it returns none, but still stores confirmations and
    /// detects a silent consumer. Cancel-safe.
    pub(super) async fn next(&mut self, has_room: bool) -> SqlResult<Vec<StreamMessage>> {
        if let Some(error) = &self.failure {
            return Err(error.clone());
        }
        loop {
            let now = self.engine.env.clock.monotonic();
            if now >= self.check_at {
                self.check(now)?;
            }
            if let Some(wants_reply) = self.keepalive.take_if(|_| has_room) {
                self.spoke_at = now;
                self.update_info();
                let lsn = self.sent.0;
                let time = self.engine.now();
                return Ok(vec![StreamMessage::Keepalive { lsn, time, wants_reply }]);
            }
            match self.wait(has_room, self.check_at.saturating_sub(now)).await {
                Woken::Timer => {}
                Woken::Authorized(result) => {
                    self.authorizing = None;
                    // The next check repeats one that failed while the cluster was unavailable.
                    if let Err(error) = result
                        && error.state == SqlState::INSUFFICIENT_PRIVILEGE
                    {
                        return Err(error);
                    }
                }
                Woken::Stored(result) => {
                    self.storing = None;
                    // The next write repeats one that failed while the cluster was unavailable.
                    if let Err(error) = result
                        && error.state.as_str().starts_with("55")
                    {
                        return Err(error);
                    }
                }
                Woken::Decoded(Ok(Event::Progress(lsn) | Event::End(lsn))) => {
                    self.sent = self.sent.max(lsn);
                    self.keepalive.get_or_insert(false);
                }
                Woken::Decoded(Ok(Event::Messages(messages))) => return Ok(self.send(messages)),
                Woken::Decoded(Err(error)) if holdings::is_loss(&error) => {
                    let held = self.held.clone();
                    let mark = async move { Err(held.lock().await.lose().await) };
                    self.decoder = None;
                    self.storing = Some(Box::pin(mark));
                }
                Woken::Decoded(Err(error)) => return Err(error),
            }
        }
    }

    async fn wait(&mut self, has_room: bool, longest: Duration) -> Woken {
        let mut timer = self.engine.env.clock.sleep(longest);
        let storing = &mut self.storing;
        let decoder = self.decoder.as_mut().filter(|_| has_room);
        let authorizing = &mut self.authorizing;
        let mut decoded = pin!(async move {
            match decoder {
                Some(decoder) => decoder.next().await,
                None => std::future::pending().await,
            }
        });
        poll_fn(|context| {
            if let Some(Poll::Ready(result)) = authorizing.as_mut().map(|it| it.poll_unpin(context))
            {
                return Poll::Ready(Woken::Authorized(result));
            }
            if let Some(Poll::Ready(result)) = storing.as_mut().map(|it| it.poll_unpin(context)) {
                return Poll::Ready(Woken::Stored(result));
            }
            if let Poll::Ready(event) = decoded.as_mut().poll(context) {
                return Poll::Ready(Woken::Decoded(event));
            }
            timer.as_mut().poll(context).map(|()| Woken::Timer)
        })
        .await
    }

    fn send(&mut self, messages: Vec<sql_replication::Message>) -> Vec<StreamMessage> {
        let time = self.engine.now();
        let mut out = Vec::with_capacity(messages.len());
        for message in messages {
            let lsn = message.wire_lsn().0;
            match convert(message.data, self.encoding) {
                Ok(data) => out.push(StreamMessage::Data { lsn, time, data }),
                Err(error) => {
                    self.failure = Some(error);
                    break;
                }
            }
            self.last_data = message.lsn;
            if message.kind.is_last() {
                self.sent = self.sent.max(message.lsn);
            }
        }
        self.spoke_at = self.engine.env.clock.monotonic();
        self.update_info();
        out
    }

    /// Applies the timeouts, checks that the role may still use the slot, and starts a write if one
    /// is due.
    fn check(&mut self, now: Duration) -> SqlResult<()> {
        let period = self.timeout.map_or(STORE_INTERVAL, |timeout| STORE_INTERVAL.min(timeout / 4));
        self.check_at = now + period.max(Duration::from_millis(10));
        let silence = now.saturating_sub(self.heard_at);
        if self.timeout.is_some_and(|timeout| silence >= timeout) {
            let text = "terminating walsender process due to replication timeout";
            return Err(SqlError::new(SqlState::new("08006"), text));
        }
        if self.timeout.is_some_and(|timeout| silence >= timeout / 2) && !self.has_asked_for_reply {
            self.keepalive = Some(true);
            self.has_asked_for_reply = true;
        } else if now.saturating_sub(self.spoke_at) >= KEEPALIVE_INTERVAL {
            self.keepalive.get_or_insert(false);
        }
        let engine = self.engine.clone();
        let role = self.role;
        let right = async move { check_right(&engine, role, "use replication slots").await };
        self.authorizing.get_or_insert_with(|| Box::pin(right));
        if self.storing.is_some() {
            return Ok(());
        }
        let Ok(mut owned) = self.held.clone().try_lock_owned() else { return Ok(()) };
        owned.check()?;
        owned.advance(stored(self.position), limits(&self.engine).retention);
        if owned.needs_store() && now >= self.stored_at + STORE_INTERVAL {
            let clock = self.engine.env.clock.clone();
            let store =
                async move { clock.timeout(STORE_TIMEOUT, owned.store()).await.unwrap_or(Ok(())) };
            self.storing = Some(Box::pin(store));
            self.stored_at = now;
        }
        Ok(())
    }

    /// Takes a status update, or with `None` another sign of life.
    pub(super) fn hear(&mut self, status: Option<StandbyStatus>) {
        let clock = &self.engine.env.clock;
        self.heard_at = clock.monotonic();
        self.has_asked_for_reply = false;
        let Some(status) = status else { return };
        // Some consumers confirm one past a message. A position in the future would skip commits.
        let highest = Lsn(self.sent.max(self.last_data).0 + 1).max(Lsn::boundary_of(clock.now()));
        self.position.confirmed = self.position.confirmed.max(Lsn(status.flush_lsn).min(highest));
        if status.wants_reply {
            self.keepalive.get_or_insert(false);
        }
        self.info.write_lsn = status.write_lsn;
        self.info.flush_lsn = status.flush_lsn;
        self.info.replay_lsn = status.replay_lsn;
        self.info.reply_time = Some(self.engine.now());
        self.update_info();
    }

    fn update_info(&mut self) {
        let sent = self.sent;
        let last_data = self.last_data;
        let info = &mut self.info;
        let state = if sent < self.began { "catchup" } else { "streaming" };
        state.clone_into(&mut info.state);
        info.sent_lsn = sent.max(last_data).0;
        for (until, reported) in [
            (&mut info.written_until, Lsn(info.write_lsn)),
            (&mut info.flushed_until, Lsn(info.flush_lsn)),
            (&mut info.replayed_until, Lsn(info.replay_lsn)),
        ] {
            // A consumer that has every change is as current as the sender, without confirming the
            // keepalives since.
            let reached = if reported >= last_data { sent } else { reported };
            if reported != Lsn(0) {
                *until = (*until).max(Some(time_of(reached)));
            }
        }
    }

    /// Stores the last confirmation and gives up the slot.
    pub(super) async fn end(self) -> SqlResult<()> {
        let Sender { engine, storing, held, decoder, position, .. } = self;
        drop((storing, decoder));
        held.lock().await.advance(stored(position), limits(&engine).retention);
        holdings::release(held).await
    }
}
