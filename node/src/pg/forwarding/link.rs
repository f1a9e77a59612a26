//! The host's end of a forwarded session: the requests fill and drain a stream, which a connection
//! reads and writes like a socket.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use futures::future::BoxFuture;
use kv::clock::Clock;
use prost::Message;
use sql::session::callback::{Answer, Callback, Callbacks, Guarantees, NumberedCallback};
use sql::session::{Addresses, Changes, Gateway, Layouts, Remote, TlsInfo};
use sql::types::tid::aliases::RowAliases;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{Notify, oneshot, watch};
use txn::db::{Warrant, WarrantSource};
use txn::trips::Trips;

use super::messages::{
    Action, CHUNK_BYTES, Ending, GATEWAY_SILENCE, Opening, PARKED_LIFETIME, Progress, Question,
    Reply, Report, Request,
};
use super::seal::seal;
use crate::pg::cancel::{Signal, Signals};
use crate::pg::codec::backend;

/// The gateway does not get a larger ending. It then cannot answer for a lost commit.
const MAX_ENDING_BYTES: usize = 4 * CHUNK_BYTES;

/// What a session must learn before the first message of an exchange.
pub(crate) struct Prelude {
    pub changes: Option<Box<Changes>>,
    pub is_chosen_by_key: bool,
    pub layouts: Layouts,
    pub trip: Trips,
    pub unused: Option<Warrant>,
}

/// The commit of the present exchange.
#[derive(Default)]
struct Commit {
    /// The last warrant of the gateway.
    warrant: Option<Warrant>,
    /// A commit has been sent under it.
    is_used: bool,
    /// The gateway has granted it for the present ending.
    is_granted: bool,
    /// See [`Question`].
    ending: Bytes,
    follows_commit: bool,
    wanted: Option<Warrant>,
    answer: Option<oneshot::Sender<Warrant>>,
}

/// A callback whose answer has not arrived.
struct Calling {
    number: u64,
    /// Absent once a reply has taken it.
    unsent: Option<Callback>,
    answer: oneshot::Sender<Answer>,
}

impl Calling {
    /// False if its statement has been cancelled.
    fn waits(&self) -> bool {
        !self.answer.is_closed()
    }
}

#[derive(Default)]
struct State {
    input: BytesMut,
    output: BytesMut,
    /// The connection, while it waits for input or for room.
    connection: Option<Waker>,
    exchange: u64,
    /// The bytes of the exchange's output that the gateway has taken.
    taken: u64,
    /// Counts the uses of the key.
    seals: u64,
    prelude: Option<Prelude>,
    calling: Option<Calling>,
    /// The number of callbacks so far.
    callbacks: u64,
    /// The effect that the exchange has announced last. It need not announce another of that kind.
    effect: Option<Callback>,
    commit: Commit,
    report: Option<Box<Report>>,
    /// The time of the gateway's last request.
    heard: Duration,
    /// The connection has run all the input.
    is_waiting: bool,
    /// A Touch has followed the gateway's last call for output, which then takes what there is.
    is_due: bool,
    /// The session is back on its gateway.
    is_parked: bool,
    /// The client has disconnected.
    has_hung_up: bool,
    /// The gateway is gone.
    is_closed: bool,
    /// The gateway may be continuing the open transaction.
    is_taken_over: bool,
    /// The host has left that to it.
    is_abandoned: bool,
    /// A user has ended the session, rather than the host's shutdown.
    is_terminated: bool,
    /// Set once the connection has ended.
    end: Option<Progress>,
}

impl State {
    fn wake_connection(&mut self) {
        self.connection.take().into_iter().for_each(Waker::wake);
    }

    fn has_news(&self) -> bool {
        self.is_waiting
            || self.is_due
            || self.end.is_some()
            || self.commit.wanted.is_some()
            || self.calling.as_ref().is_some_and(|it| it.unsent.is_some() && it.waits())
            || self.output.len() >= CHUNK_BYTES
    }

    fn reply(&mut self) -> Reply {
        let mut reply = Reply::default();
        if let Some(Calling { number, unsent, .. }) = self.calling.as_mut().filter(|it| it.waits())
        {
            let callback = NumberedCallback { number: *number, callback: unsent.take() };
            reply.callback = Some(Box::new(callback));
            reply.set_progress(Progress::Running);
            return reply;
        }
        let commit = &mut self.commit;
        // The output stays, so that the gateway can still repeat the exchange (FORWARDING-2).
        if let Some(wanted) = commit.wanted.take() {
            let ending = commit.ending.clone();
            let follows_commit = commit.follows_commit;
            reply.question = Some(Question { wanted, ending, follows_commit });
            reply.returns_warrant = !commit.is_used;
            reply.set_progress(Progress::Asking);
            return reply;
        }
        // A host that stops just after ReadyForQuery has still finished the exchange.
        if self.end == Some(Progress::Abandoned) && self.report.is_none() {
            reply.set_progress(Progress::Abandoned);
            return reply;
        }
        reply.output = self.output.split_to(self.output.len().min(CHUNK_BYTES)).freeze();
        reply.has_more = !self.output.is_empty();
        self.taken += reply.output.len() as u64;
        reply.set_progress(match self.end {
            _ if reply.has_more => Progress::Running,
            Some(Progress::Ended) => Progress::Ended,
            None if !self.is_waiting => Progress::Running,
            _ => Progress::Waiting,
        });
        if reply.progress() == Progress::Waiting {
            reply.report = self.report.take();
            // The first commit of the exchange was also its last statement, so the report is about it.
            let is_only = !commit.ending.is_empty() && !commit.follows_commit;
            let has_committed = reply.report.as_ref().is_some_and(|it| it.has_committed);
            reply.returns_warrant = !commit.is_used || is_only && has_committed;
        } else {
            self.wake_connection();
        }
        reply
    }
}

/// A hosted session's connection to its gateway.
pub(crate) struct Link {
    state: Mutex<State>,
    news: Notify,
    closed: Notify,
    clock: Clock,
    signals: Signals,
    /// Raised once the client has disconnected and the connection has read all its input.
    pub hang_up: Arc<Signal>,
    addresses: Option<Addresses>,
    tls: Option<Arc<TlsInfo>>,
    system_user: Option<String>,
    /// See `seal`.
    key: Bytes,
    guarantees: Guarantees,
    /// The session's aliases of `ctid` values.
    pub aliases: OnceLock<RowAliases>,
    /// Changes when the gateway shows that it will settle none of its earlier warrants (WARRANT-5).
    concluded: watch::Sender<()>,
}

impl Link {
    pub(crate) fn new(clock: Clock, signals: Signals, opening: &Opening) -> Arc<Link> {
        Arc::new(Link {
            state: Mutex::new(State { heard: clock.monotonic(), ..State::default() }),
            news: Notify::new(),
            closed: Notify::new(),
            clock,
            signals,
            hang_up: Arc::default(),
            addresses: opening.addresses(),
            tls: opening.tls(),
            system_user: opening.system_user.clone(),
            // A slice would keep the whole request.
            key: Bytes::copy_from_slice(&opening.key),
            guarantees: Guarantees::default(),
            aliases: OnceLock::new(),
            concluded: watch::Sender::new(()),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Applies a request. Returns its reply, unless the caller must [wake the connection](Link::take_reader)
    /// and await [`Link::reply`].
    pub(crate) fn receive(&self, mut request: Request) -> Option<Reply> {
        let (action, mut state) = (request.action(), self.state());
        state.heard = self.clock.monotonic();
        request.renewal.take().into_iter().for_each(|it| self.guarantees.renew(*it));
        state.is_due &= !matches!(action, Action::Exchange | Action::Continue);
        match action {
            Action::Exchange => {
                self.conclude();
                let Request { exchange, changes, input, warrant, is_warrant_unused, .. } = request;
                state.exchange = exchange;
                state.taken = 0;
                if !input.is_empty() {
                    let unused = warrant.clone().filter(|_| is_warrant_unused);
                    let before = Trips { nodes: request.node_trips, regions: request.region_trips };
                    let trip = before.then(Trips::one(true, request.is_distant));
                    let is_chosen_by_key = request.is_chosen_by_key;
                    let layouts = request.layouts;
                    state.prelude =
                        Some(Prelude { changes, is_chosen_by_key, layouts, trip, unused });
                    state.commit = Commit { warrant, ..Commit::default() };
                    state.effect = None;
                    state.is_waiting = false;
                    state.is_parked = false;
                    state.report = None;
                    state.input.extend_from_slice(&input);
                }
                return None;
            }
            Action::Continue => {
                // A request for more output has no warrant, and may arrive after the commit has asked for one.
                if let Some(warrant) = request.warrant
                    && let Some(answer) = state.commit.answer.take()
                {
                    // The statement may have been cancelled.
                    let _ = answer.send(warrant);
                }
                return None;
            }
            Action::Answer => {
                if let Some(answer) = request.answer
                    && let Some(calling) = state.calling.take_if(|it| it.number == answer.number)
                {
                    // The statement may have been cancelled.
                    let _ = calling.answer.send(*answer);
                }
            }
            Action::Cancel if request.exchange == state.exchange => self.signals.cancel.raise(),
            Action::Terminate => {
                state.is_terminated = true;
                self.interrupt();
            }
            // The request may have overtaken the last input.
            Action::HangUp if request.exchange == state.exchange => {
                state.has_hung_up = true;
                if state.input.is_empty() {
                    self.hang_up.raise();
                }
            }
            Action::Close => {
                self.conclude();
                self.close(&mut state);
            }
            Action::Touch => {
                state.is_due = true;
                self.news.notify_waiters();
            }
            Action::Cancel | Action::HangUp => {}
            // A cancelled statement would release locks.
            Action::TakeOver => {
                state.is_taken_over = true;
                self.closed.notify_one();
            }
        }
        let has_more = !state.output.is_empty();
        Some(Reply { progress: Progress::Running.into(), has_more, ..Reply::default() })
    }

    /// Returns the waker of a connection that has input to read.
    pub(crate) fn take_reader(&self) -> Option<Waker> {
        let mut state = self.state();
        if state.input.is_empty() { None } else { state.connection.take() }
    }

    /// Waits until the connection has news.
    pub(crate) async fn reply(&self) -> Reply {
        let mut reply = loop {
            // It receives each later `notify_waiters`, even before its first poll.
            let notified = self.news.notified();
            if let Some(mut state) = Some(self.state()).filter(|state| state.has_news()) {
                break state.reply();
            }
            notified.await;
        };
        // An alias exists before the output that shows it.
        reply.aliases = self.aliases.get().map(RowAliases::take_unreported).unwrap_or_default();
        reply
    }

    fn conclude(&self) {
        // Most exchanges have no cleanup that waits for this, and then it costs nothing.
        let _ = self.concluded.send(());
    }

    fn interrupt(&self) {
        self.signals.end.raise();
        self.signals.cancel.raise();
    }

    fn close(&self, state: &mut State) {
        state.is_closed = true;
        state.commit.answer = None;
        state.calling = None;
        state.wake_connection();
        self.interrupt();
        self.closed.notify_one();
    }

    /// Completes once the gateway has left the session, or has been silent for too long. Returns true if
    /// the connection must be dropped as it is.
    pub(crate) async fn left(&self) -> bool {
        loop {
            let left = {
                let mut state = self.state();
                let limit = if state.is_parked { PARKED_LIFETIME } else { GATEWAY_SILENCE };
                let left = (state.heard + limit).saturating_sub(self.clock.monotonic());
                if state.is_taken_over && state.end.is_none() {
                    return true;
                }
                if state.is_closed || state.is_taken_over || left.is_zero() {
                    self.close(&mut state);
                    return false;
                }
                left
            };
            // A parked session may resume at any time, and then has the shorter limit.
            self.clock.timeout(left.min(GATEWAY_SILENCE), self.closed.notified()).await;
        }
    }

    /// Returns what precedes the next message, and whether the stream has input after that message.
    pub(crate) fn before_message(&self) -> (Option<Prelude>, bool) {
        let mut state = self.state();
        (state.prelude.take(), !state.input.is_empty())
    }

    /// True while the stream has input that the connection has not read.
    pub(crate) fn has_input(&self) -> bool {
        !self.state().input.is_empty()
    }

    /// True while the session is back on its gateway, whose timeouts then apply.
    pub(crate) fn is_parked(&self) -> bool {
        self.state().is_parked
    }

    /// Adds a report to the reply that ends the exchange.
    pub(crate) fn report(&self, report: Option<Report>) {
        let mut state = self.state();
        state.is_parked = report.as_ref().is_some_and(|it| it.last_query.is_some());
        state.report = report.map(Box::new);
    }

    /// Returns true if the connection ends because its host is stopping, and then leaves the open
    /// transaction to the gateway.
    pub(crate) fn abandon_if_stopping(&self) -> bool {
        let mut state = self.state();
        let is_stopping = self.signals.must_end(true) && !state.is_terminated && !state.is_closed;
        state.is_abandoned = is_stopping;
        is_stopping
    }

    /// Records that the connection has ended, with or without a last word for the client.
    pub(crate) fn finish(&self, has_told_client: bool) {
        let mut state = self.state();
        // The gateway should not repeat a statement that its client has left.
        let is_over = has_told_client || state.has_hung_up && !state.is_abandoned;
        state.end = Some(if is_over { Progress::Ended } else { Progress::Abandoned });
        drop(state);
        self.news.notify_waiters();
    }
}

impl Remote for Link {
    fn cancel(&self) {
        self.signals.cancel.raise();
    }

    fn end(&self) {
        self.state().is_terminated = true;
        self.interrupt();
    }

    fn addresses(&self) -> Option<Addresses> {
        self.addresses
    }

    fn tls(&self) -> Option<&TlsInfo> {
        self.tls.as_deref()
    }

    fn system_user(&self) -> Option<String> {
        self.system_user.clone()
    }
}

impl Gateway for Link {
    fn expect_commit(&self, ending: Option<sql::session::Ending<'_>>, is_first: bool) {
        let mut state = self.state();
        let ending = ending.filter(|it| state.output.len() + it.unsent.len() <= MAX_ENDING_BYTES);
        let encode = |ending: sql::session::Ending<'_>| {
            let mut output = BytesMut::from(&state.output[..]);
            output.extend_from_slice(ending.unsent);
            if !ending.tag.is_empty() {
                backend::command_complete(&mut output, ending.tag);
            }
            let offset = state.taken;
            let output = output.freeze();
            Bytes::from(Ending { offset, output, changes: ending.changes }.encode_to_vec())
        };
        let ending = ending.map(encode).unwrap_or_default();
        state.commit.ending = ending;
        state.commit.follows_commit = !is_first;
        state.commit.is_granted = false;
    }
}

impl Callbacks for Link {
    fn send(&self, callback: Callback) -> BoxFuture<'_, Option<Answer>> {
        Box::pin(async move {
            let effect = matches!(callback, Callback::Effect(_)).then(|| callback.clone());
            let answered = {
                let mut state = self.state();
                if state.is_closed || effect.is_some() && state.effect == effect {
                    return (!state.is_closed).then(Answer::default);
                }
                let (answer, answered) = oneshot::channel();
                state.callbacks += 1;
                let number = state.callbacks;
                state.calling = Some(Calling { number, unsent: Some(callback), answer });
                answered
            };
            self.news.notify_waiters();
            let answer = answered.await.ok()?;
            if effect.is_some() {
                self.state().effect = effect;
            }
            Some(answer)
        })
    }

    fn guarantees(&self) -> &Guarantees {
        &self.guarantees
    }
}

impl WarrantSource for Link {
    fn has_taken_over(&self) -> bool {
        let state = self.state();
        state.is_taken_over || state.is_abandoned
    }

    fn conclusion(&self) -> BoxFuture<'static, bool> {
        let mut concluded = self.concluded.subscribe();
        Box::pin(async move { concluded.changed().await.is_ok() })
    }

    fn obtain(&self, wanted: Warrant) -> BoxFuture<'_, Option<Warrant>> {
        Box::pin(async move {
            let granted = {
                let mut state = self.state();
                state.seals += 1;
                let is_closed = state.is_closed;
                let seals = state.seals;
                let commit = &mut state.commit;
                if commit.is_granted && commit.warrant.as_ref().is_some_and(|it| it.allows(&wanted))
                {
                    return commit.warrant.clone();
                }
                // The gateway takes a receipt for the whole story of the exchange.
                if !commit.ending.is_empty()
                    && !commit.follows_commit
                    && let Some(warrant) = &commit.warrant
                    && let Some(sealed) = seal(&self.key, seals, &commit.ending)
                    && let Some(warrant) = warrant.for_commit(&wanted, &sealed)
                {
                    commit.is_used = true;
                    return Some(warrant);
                }
                if is_closed {
                    return None;
                }
                let (answer, granted) = oneshot::channel();
                commit.warrant = None;
                commit.wanted = Some(wanted);
                commit.answer = Some(answer);
                granted
            };
            self.news.notify_waiters();
            let warrant = granted.await.ok()?;
            let commit = &mut self.state().commit;
            commit.warrant = Some(warrant.clone());
            commit.is_used = true;
            commit.is_granted = true;
            if commit.follows_commit {
                // The gateway now knows that it cannot repeat the exchange.
                self.conclude();
            }
            Some(warrant)
        })
    }
}

/// The stream of a hosted connection.
pub(crate) struct Pipe(pub Arc<Link>);

impl AsyncRead for Pipe {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut state = self.0.state();
        if state.input.is_empty() && !state.is_closed {
            state.is_waiting = true;
            state.connection = Some(context.waker().clone());
            drop(state);
            self.0.news.notify_waiters();
            return Poll::Pending;
        }
        let count = state.input.len().min(buffer.remaining());
        buffer.put_slice(&state.input[..count]);
        state.input.advance(count);
        if state.has_hung_up && state.input.is_empty() {
            self.0.hang_up.raise();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Pipe {
    /// Takes all the bytes or none, so that the output consists of whole messages.
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.0.state();
        if state.is_closed {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if state.output.len() >= CHUNK_BYTES {
            state.connection = Some(context.waker().clone());
            return Poll::Pending;
        }
        state.output.extend_from_slice(bytes);
        if state.output.len() >= CHUNK_BYTES {
            self.0.news.notify_waiters();
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use futures::poll;

    use super::*;
    use crate::real::RealTime;

    #[tokio::test]
    async fn a_commit_waits_for_its_warrant_beyond_a_request_for_output() {
        let clock = Clock::new(Arc::new(RealTime::new()), Duration::from_millis(500));
        let link = Link::new(clock, Signals::default(), &Opening::default());
        let resume =
            |warrant| Request { action: Action::Continue.into(), warrant, ..Request::default() };
        let mut granted = link.obtain(Warrant::default());
        assert!(poll!(&mut granted).is_pending());
        link.receive(resume(None));
        assert!(poll!(&mut granted).is_pending());
        link.receive(resume(Some(Warrant::default())));
        assert_eq!(granted.await, Some(Warrant::default()));
    }
}
