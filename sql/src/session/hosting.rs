//! A session that runs on a host, for the client of another node (`docs/internals/calls.md`).

use std::sync::Arc;

use sql_exec::sink::ResultSink;
use sql_plan::Plan;
use sql_statement::context::forwarding::{Changes, Destination, Draws, Identity, Tape};
use sql_statement::context::transaction::State;
use sql_statement::engine::SqlEngine;
use sql_values::error::SqlResult;
use txn::db::{CommitTicket, TicketSource, Trace};
use txn::trips::Trips;

use super::moving::Peer;
use super::{Session, shares};

/// A hosted session's way to its gateway.
pub trait Gateway: TicketSource {
    /// Announces that a transaction is about to commit. Without an `ending`, more statements follow.
    /// `is_first` is false if another has committed since the last [`Report`].
    fn expect_commit(&self, ending: Option<Ending<'_>>, is_first: bool);
}

/// All that a gateway needs to finish an exchange by itself, if its last commit succeeds.
pub struct Ending<'a> {
    /// The messages that are still in the connection's buffer.
    pub unsent: &'a [u8],
    /// The tag of the statement that commits. Empty if a Sync does.
    pub tag: &'a str,
    /// The session's state just before the commit.
    pub changes: Changes,
}

/// What a host tells the gateway at ReadyForQuery.
pub struct Report {
    /// The changes since the last report.
    pub changes: Changes,
    /// The draws since then, if a transaction is open.
    pub draws: Draws,
    /// When that transaction began, in microseconds since 2000.
    pub started: i64,
    /// What a successor needs of it.
    pub trace: Option<Trace>,
    /// A transaction has committed since the last report.
    pub has_committed: bool,
}

/// The state of a hosted session.
pub(super) struct Hosting {
    gateway: Arc<dyn Gateway>,
    peer: Peer,
    tape: Arc<Tape>,
    /// The gateway's ticket for a new transaction, until one takes its name.
    unused: Option<CommitTicket>,
    /// The running message is the last of its exchange, apart from a Sync.
    is_last_message: bool,
    /// The tag of the exchange's last statement, once that is about to commit.
    last_tag: Option<String>,
    /// The session's count of commits at the last report.
    commits: u64,
}

impl Session {
    /// Opens a session for another node's client. That node enforces the limits on connections, and
    /// each statement checks the role's present privileges here.
    pub fn for_gateway(
        node: &SqlEngine,
        identity: &Identity,
        gateway: Arc<dyn Gateway>,
    ) -> SqlResult<Session> {
        let mut session =
            Session::new(identity.engine(node)?, &identity.user, &identity.database, &[])?;
        (session.client.login, session.client.connection_id) =
            (identity.login(), identity.connection);
        shares::charge_login_role(&mut session);
        session.resources.serve(identity, gateway.clone());
        session.recorder.set_role(session.client.login.role());
        session.recorder.connect_guest(identity.connection);
        let entry = session.engine.activities.register(
            (identity.connection, true),
            &identity.user,
            (session.engine.database, identity.database.as_str().into()),
            identity.connected,
        );
        entry.set_role(session.client.login.role());
        session.client.activity = Some(entry);
        session.hosting = Some(Box::new(Hosting {
            gateway,
            peer: Peer::default(),
            tape: Tape::record(&mut session.engine),
            unused: None,
            is_last_message: false,
            last_tag: None,
            commits: 0,
        }));
        Ok(session)
    }

    /// Takes the session over from its gateway. Returns true if the settings have changed.
    pub fn arrive(&mut self, changes: Changes) -> SqlResult<bool> {
        let Some(mut hosting) = self.hosting.take() else { return Ok(false) };
        let has_user_schema = changes.has_user_schema;
        let imported = self.import(changes, &mut hosting.peer);
        self.resources.user_schemas.adopt(&self.engine, self.settings.user(), has_user_schema);
        self.hosting = Some(hosting);
        self.client.activity.iter().for_each(|entry| entry.set_away(false));
        imported
    }

    /// Begins an exchange, which has cost the client `trip`. A new transaction may take the name of
    /// the `unused` ticket.
    pub fn begin_exchange(&mut self, trip: Trips, unused: Option<CommitTicket>) {
        self.recorder.note_arrival(trip);
        if let Some(hosting) = &mut self.hosting {
            hosting.unused = unused;
        }
    }

    /// Says whether the next message ends its exchange, and whether it is a Sync.
    pub fn expect_message(&mut self, is_last: bool, is_sync: bool) {
        if let Some(hosting) = &mut self.hosting {
            hosting.is_last_message = is_last;
            hosting.last_tag = (is_last && is_sync).then(String::new);
        }
    }

    /// Returns what the gateway has to learn at the end of an exchange.
    pub fn report(&mut self) -> Option<Report> {
        let mut hosting = self.hosting.take()?;
        let (changes, draws) = (self.export(&mut hosting.peer), hosting.tape.take(&self.resources));
        let has_committed =
            std::mem::replace(&mut hosting.commits, self.retry.commits) != self.retry.commits;
        let (mut started, mut trace) = (0, None);
        if let State::Open(open) | State::Failed(Some(open)) = &mut self.state {
            // From now on, the gateway may continue the transaction.
            open.txn.commit_through(hosting.gateway.clone(), &mut None);
            (started, trace) = (open.started, Some(open.txn.trace()));
        }
        self.hosting = Some(hosting);
        Some(Report { changes, draws, started, trace, has_committed })
    }

    /// Gives the session back to its gateway. Returns its last statement.
    pub fn park(&mut self) -> String {
        let Some(entry) = &self.client.activity else { return String::new() };
        entry.set_away(true);
        entry.connected_and_query().1
    }

    /// Gives a transaction the name of the gateway's ticket, before its first lock needs one.
    pub(super) fn name_transaction_for(&mut self, plan: &Plan) {
        if let (Some(hosting), State::Open(open)) = (&mut self.hosting, &mut self.state)
            && hosting.unused.is_some()
            && Destination::is_writer(plan)
        {
            open.txn.commit_through(hosting.gateway.clone(), &mut hosting.unused);
        }
    }

    /// Notes the tag of a statement that is about to commit its transaction.
    pub(super) fn note_last_tag(&mut self, tag: &str) {
        if let Some(hosting) = &mut self.hosting
            && hosting.is_last_message
            && self.query.is_done()
        {
            hosting.last_tag = Some(tag.to_owned());
        }
    }

    /// Makes the commit that begins now wait for a ticket of the gateway.
    pub(super) fn involve_gateway(&mut self, sink: &dyn ResultSink) {
        let Some(mut hosting) = self.hosting.take() else { return };
        let tag = hosting.last_tag.take();
        if matches!(&self.state, State::Open(open) if open.txn.has_writes()) {
            // The gateway could not take over a job or an anchored session.
            let has_jobs = matches!(&self.state, State::Open(open) if !open.jobs.is_empty());
            let is_complete = !has_jobs && !self.is_anchored() && !self.will_listen();
            let ending = tag.as_deref().filter(|_| is_complete).zip(sink.unsent());
            let ending = ending.map(|(tag, unsent)| Ending {
                unsent,
                tag,
                changes: self.changes_for(&hosting.peer),
            });
            hosting.gateway.expect_commit(ending, hosting.commits == self.retry.commits);
            if let State::Open(open) = &mut self.state {
                open.txn.commit_through(hosting.gateway.clone(), &mut hosting.unused);
            }
        }
        self.hosting = Some(hosting);
    }

    /// True if the commit has prepared a LISTEN.
    fn will_listen(&self) -> bool {
        self.resources.listening.wake().is_some()
    }
}
