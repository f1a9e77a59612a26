//! A session that runs on a host, for the client of another node (`docs/internals/calls.md`).

use std::sync::Arc;

use sql_exec::sink::ResultSink;
use sql_plan::Plan;
use sql_statement::context::callback::Callbacks;
use sql_statement::context::forwarding::{Changes, Destination, Draws, Identity, Layouts};
use sql_statement::context::transaction::State;
use sql_statement::engine::SqlEngine;
use sql_values::error::SqlResult;
use sql_values::types::Datum;
use txn::db::{Checkpoint, Warrant, WarrantSource};
use txn::trips::Trips;

use super::moving::Peer;
use super::{Session, shares};

/// A hosted session's way to its gateway.
pub trait Gateway: WarrantSource + Callbacks {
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
    pub checkpoint: Option<Checkpoint>,
    /// A transaction has committed since the last report.
    pub has_committed: bool,
    /// A transaction that came here by its first keys has needed another node's. Any other came here
    /// for outdated [`Layouts`].
    pub has_strayed: bool,
    /// See [`Layouts::has_lease_moved`].
    pub has_lease_moved: bool,
}

/// The state of a hosted session.
pub(super) struct Hosting {
    gateway: Arc<dyn Gateway>,
    peer: Peer,
    /// The gateway has chosen this node by the keys of the transaction's first query.
    is_chosen_by_key: bool,
    /// See [`Report`] for these two.
    has_strayed: bool,
    has_lease_moved: bool,
    /// The gateway's warrant for a new transaction, until one takes its name.
    unused: Option<Warrant>,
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
        session.client.login = identity.login();
        session.client.connection_id = identity.connection;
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
        session.resources.record_draws(&mut session.engine);
        session.hosting = Some(Box::new(Hosting {
            gateway,
            peer: Peer::default(),
            is_chosen_by_key: false,
            has_strayed: false,
            has_lease_moved: false,
            unused: None,
            is_last_message: false,
            last_tag: None,
            commits: 0,
        }));
        Ok(session)
    }

    /// Takes the session over from its gateway, which has relied on `layouts`. Returns true if the
    /// settings have changed.
    pub fn arrive(
        &mut self,
        changes: Changes,
        (is_chosen_by_key, layouts): (bool, &Layouts),
    ) -> SqlResult<bool> {
        let Some(mut hosting) = self.hosting.take() else { return Ok(false) };
        hosting.is_chosen_by_key = is_chosen_by_key;
        hosting.has_strayed = layouts.are_outdated(&self.engine);
        hosting.has_lease_moved = layouts.has_lease_moved(&self.engine);
        let has_user_schema = changes.has_user_schema;
        let imported = self.import(changes, &mut hosting.peer);
        self.resources.user_schemas.adopt(&self.engine, self.settings.user(), has_user_schema);
        self.hosting = Some(hosting);
        self.client.activity.iter().for_each(|entry| entry.set_away(false));
        imported
    }

    /// Begins an exchange, which has cost the client `trip`. A new transaction may take the name of
    /// the `unused` warrant.
    pub fn begin_exchange(&mut self, trip: Trips, unused: Option<Warrant>) {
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

    /// True if no statement follows the running one before a host's report.
    pub(super) fn is_ending_exchange(&self) -> bool {
        self.hosting.as_ref().is_some_and(|it| it.is_last_message) && self.query.is_done()
    }

    /// Returns what the gateway has to learn at the end of an exchange.
    pub fn report(&mut self) -> Option<Report> {
        let mut hosting = self.hosting.take()?;
        let changes = self.export(&mut hosting.peer);
        let mut draws = self.resources.take_draws();
        self.defaults.unreported.clear();
        let has_committed =
            std::mem::replace(&mut hosting.commits, self.retry.commits) != self.retry.commits;
        let mut started = 0;
        let mut checkpoint = None;
        if let State::Open(open) | State::Failed(Some(open)) = &mut self.state {
            // From now on, the gateway may continue the transaction.
            Warrant::require(&mut open.txn, hosting.gateway.clone(), &mut None);
            started = open.started;
            checkpoint = Some(Checkpoint::of(&open.txn));
        } else {
            draws = Draws::default();
        }
        let Hosting { has_strayed, has_lease_moved, .. } = *hosting;
        self.hosting = Some(hosting);
        Some(Report {
            changes,
            draws,
            started,
            checkpoint,
            has_committed,
            has_strayed,
            has_lease_moved,
        })
    }

    /// Gives the session back to its gateway. Returns its last statement.
    pub fn park(&mut self) -> String {
        // The gateway has the held cursors, and keeps a session that has any.
        self.portals.clear();
        let Some(entry) = &self.client.activity else { return String::new() };
        entry.set_away(true);
        entry.connected_and_query().1
    }

    /// Notes a plan that is about to run. A transaction takes the name of the gateway's warrant before
    /// its first lock needs one.
    pub(super) fn note_hosted_plan(&mut self, plan: &Plan, params: &[Datum]) {
        let (Some(hosting), State::Open(open)) = (&mut self.hosting, &mut self.state) else {
            return;
        };
        if hosting.unused.is_some() && Destination::is_writer(plan) {
            Warrant::require(&mut open.txn, hosting.gateway.clone(), &mut hosting.unused);
        }
        if hosting.is_chosen_by_key && !(hosting.has_strayed || hosting.has_lease_moved) {
            let db = &self.engine.db;
            let own = self.engine.env.node_id;
            let tenant = self.resources.tenant.get();
            hosting.has_strayed = Destination::needs_other_node(db, own, (plan, params), &tenant);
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

    /// Makes the commit that begins now wait for a warrant of the gateway.
    pub(super) fn involve_gateway(&mut self, sink: &dyn ResultSink) {
        let Some(mut hosting) = self.hosting.take() else { return };
        let tag = hosting.last_tag.take();
        if matches!(&self.state, State::Open(open) if open.txn.writes().has_writes) {
            // The gateway could not take over a job.
            let has_jobs = matches!(&self.state, State::Open(open) if !open.jobs.is_empty());
            let ending = tag.as_deref().filter(|_| !has_jobs).zip(sink.unsent());
            let ending = ending.map(|(tag, unsent)| Ending {
                unsent,
                tag,
                changes: self.changes_for(&hosting.peer, true),
            });
            hosting.gateway.expect_commit(ending, hosting.commits == self.retry.commits);
            if let State::Open(open) = &mut self.state {
                Warrant::require(&mut open.txn, hosting.gateway.clone(), &mut hosting.unused);
            }
        }
        self.hosting = Some(hosting);
    }
}
