//! Moves a session's state between its gateway and a host (`docs/internals/calls.md`).
//!
//! - MOVING-1. One node at a time runs the session. Each side remembers what the other has, as a
//!   [`Peer`], and sends only the [`Changes`].
//! - MOVING-2. A session leaves a node only without a transaction, or in a [`Block`].
//! - MOVING-3. A session with state that `Changes` lacks is *anchored*, and stays where it is.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use sql_parse::Statement;
use sql_plan::Plan;
use sql_settings::settings::{Change, SettingsEpoch};
use sql_statement::context::forwarding::{Block, Changes, Destination, Draws, Identity};
use sql_statement::context::sequences::UsedSequences;
use sql_statement::context::transaction::State;
use sql_statement::engine::SqlEngine;
use sql_values::error::SqlResult;
use sql_values::types::Datum;
use txn::NodeId;
use txn::db::{Replay, Trace};

use super::context::session_context;
use super::portal::statements::KnownStatements;
use super::{Session, TxnStatus};

/// The state that the session's other side has (MOVING-1).
#[derive(Default)]
pub struct Peer {
    settings: Option<SettingsEpoch>,
    statements: KnownStatements,
    sequences: UsedSequences,
}

/// What a gateway has learned from the plans of a batch that it runs itself.
#[derive(Default)]
pub(super) enum Survey {
    /// It has not asked.
    #[default]
    Off,
    /// No plan has had a destination so far.
    Searching { has_planned: bool },
    /// A plan must run on this node.
    Stays,
    /// That of the first plan that had one.
    Found(Box<Destination>),
}

/// Where a session's settings want its transactions to run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Placement {
    /// On the client's node.
    Here,
    /// On the leaseholder of their data.
    Leaseholder,
    /// On a host, even if that is the client's node.
    AnyHost,
}

impl Session {
    /// Returns the node's engine, as the session uses it.
    pub fn engine(&self) -> &Arc<SqlEngine> {
        &self.engine
    }

    /// Returns where the next transaction should run.
    pub fn placement(&self) -> Placement {
        let present = self.settings.present();
        // A lock that is replicated at once must outlive its leaseholder.
        if present.never_runs_remotely || present.synchronous_locks {
            Placement::Here
        } else if present.always_runs_remotely {
            Placement::AnyHost
        } else if self.recorder.counts_round_trips() {
            Placement::Leaseholder
        } else {
            Placement::Here
        }
    }

    /// True if the session has state that cannot leave this node (MOVING-3).
    pub fn is_anchored(&self) -> bool {
        // No `..` here: each new field needs a decision.
        let Session {
            // `Identity` or `Changes` has these.
            client: _,
            statements: _,
            // Each node has its own accounts, statistics and caches.
            engine: _,
            audit: _,
            recorder: _,
            scheduler: _,
            blank: _,
            spare: _,
            interrupt: _,
            memory: _,
            types: _,
            horizon: _,
            survey: _,
            hosting: _,
            // These end with their statement or transaction, which moves only as a `Block`.
            state: _,
            events: _,
            schema_locks: _,
            has_changed_schemas: _,
            transaction_timer: _,
            query: _,
            copy: _,
            retry: _,
            failed_without_savepoint: _,
            running: _,
            nested_ddl: _,
            // The node counts the commits for `inject_faults`, which the settings show.
            faults: _,
            // These may hold something that cannot move.
            settings,
            defaults,
            resources,
            temporary,
            portals,
            slots,
            replication,
            run_identity,
        } = self;
        resources.are_anchored()
            || defaults.is_pending()
            || settings.present().faults.is_some()
            || temporary.is_some()
            || portals.values().any(|portal| portal.hold)
            || slots.changes() > 0
            || replication.is_some()
            || run_identity.is_some()
    }

    /// Returns the open block, if it can begin again on another node.
    pub(super) fn movable_block(&self) -> Option<Block> {
        let State::Open(open) = &self.state else { return None };
        // Drivers run BEGIN in the unnamed portal, and leave that open.
        let are_done = self.portals.iter().all(|(name, portal)| {
            let is_control = matches!(portal.prepared.statement(), Some(Statement::Control(_)));
            name.is_empty() && (portal.end.is_some() || is_control && portal.tag.is_none())
        });
        // A block keeps the locks of the tables that its statements have read.
        let has_tables = open.statements > 0 && open.catalog.uses().next().is_some();
        let is_blank = are_done
            && !has_tables
            && self.schema_locks.is_empty()
            && !self.resources.transaction_id.is_assigned();
        is_blank.then(|| Block::of(open))?
    }

    /// True if the next statement may run on another node (MOVING-2).
    pub fn may_leave(&self) -> bool {
        let is_free = matches!(self.state, State::Idle) || self.movable_block().is_some();
        is_free && !self.is_anchored()
    }

    /// Describes the session for a host.
    pub fn identity(&self) -> Identity {
        let connected = self.client.activity.as_ref().map_or(0, |it| it.connected_and_query().0);
        Identity::of(&session_context!(self), connected)
    }

    /// Returns the state that `peer` lacks.
    pub(super) fn changes_for(&self, peer: &Peer) -> Changes {
        let has_settings = peer.settings.as_ref() == Some(&self.settings.present().epoch);
        let seed = *self.resources.generator.lock().unwrap_or_else(PoisonError::into_inner);
        let mut changes = Changes {
            settings: if has_settings { Vec::new() } else { self.settings.export() },
            sequences: Some(self.resources.sequences.export()).filter(|it| *it != peer.sequences),
            seed: seed.into_iter().flatten().collect(),
            block: self.movable_block(),
            ..Changes::default()
        };
        self.statements.export(&peer.statements, &mut changes);
        changes
    }

    /// Returns the state that `peer` lacks, for a caller that sends it there.
    pub(super) fn export(&self, peer: &mut Peer) -> Changes {
        let changes = self.changes_for(peer);
        if let Some(sequences) = &changes.sequences {
            peer.sequences.clone_from(sequences);
        }
        self.note_known(peer);
        changes
    }

    fn note_known(&self, peer: &mut Peer) {
        peer.settings = Some(self.settings.present().epoch.clone());
        self.statements.note_known(&mut peer.statements);
    }

    /// Applies the changes of the node that has run the session, in place of the open block. Returns
    /// true if they include the settings.
    pub fn import(&mut self, changes: Changes, peer: &mut Peer) -> SqlResult<bool> {
        let Changes { settings, statements, closed, sequences, seed, block, has_user_schema: _ } =
            changes;
        let has_settings = !settings.is_empty();
        if has_settings {
            self.settings.import(settings)?;
        }
        self.statements.import(statements, &closed)?;
        if let Some(sequences) = sequences {
            peer.sequences.clone_from(&sequences);
            self.resources.sequences.import(sequences);
        }
        *self.resources.generator.lock().unwrap_or_else(PoisonError::into_inner) =
            seed.try_into().ok();
        self.replace_block(block);
        self.note_known(peer);
        Ok(has_settings)
    }

    /// Gives up the transaction without ending its settings, because another node continues it.
    fn replace_block(&mut self, block: Option<Block>) {
        self.portals.clear();
        self.retry.end_transaction(true);
        self.retry.scope = None;
        self.recorder.hand_over();
        self.state = block.map_or(State::Idle, |block| State::Open(block.open(&self.engine)));
    }

    /// Leaves the session to a host, after [`Session::may_leave`]. Returns the state that it lacks.
    pub fn leave(&mut self, peer: &mut Peer) -> Changes {
        let has_user_schema = self.resources.user_schemas.known(self.settings.user());
        let changes = Changes { has_user_schema, ..self.export(peer) };
        // A Parse message may have taken leases, for which the block's own DDL would wait.
        self.replace_block(changes.block);
        self.client.activity.iter().for_each(|entry| entry.set_away(true));
        changes
    }

    /// Takes the session back from its host. `query` is its last statement there.
    pub fn come_back(&mut self, query: &str) {
        if let Some(entry) = &self.client.activity {
            entry.begin(self.engine.now(), query, None, &self.settings.present().application);
            entry.set_away(false);
        }
    }

    /// Drops what a lost host may have used without reporting it.
    pub fn forget_lost_host(&self) {
        self.resources.sequences.forget_cached();
    }

    /// Ends the transaction that a lost host was running. Returns the parameters to report.
    pub fn end_lost_transaction(&mut self, committed: bool) -> Vec<Change> {
        self.replace_block(None);
        self.settings.end_transaction(committed)
    }

    /// Fails the block that a lost host was running. No savepoint can recover it.
    pub fn fail_lost_block(&mut self) {
        self.replace_block(None);
        (self.state, self.failed_without_savepoint) = (State::Failed(None), false);
    }

    /// Opens the successor of a lost block that `started` then. Returns false if that has lost a lock.
    pub async fn begin_replay(&mut self, started: i64, last: &Trace) -> bool {
        self.ensure_open_since(started);
        self.step_replay(Replay::Begin(last)).await
    }

    /// Returns false if the replay has ended its transaction.
    pub async fn step_replay(&mut self, step: Replay<'_>) -> bool {
        match &mut self.state {
            State::Open(open) | State::Failed(Some(open)) => open.txn.replay(step).await.is_ok(),
            State::Failed(None) | State::Idle => false,
        }
    }

    /// Makes the next statements use these values before they draw any. Returns the engine that
    /// [`Session::end_draws`] restores.
    pub fn repeat_draws(&mut self, draws: Draws) -> Arc<SqlEngine> {
        let own = self.engine.clone();
        draws.repeat(&mut self.engine, &self.resources);
        own
    }

    /// Discards the values that the statements have not used.
    pub fn end_draws(&mut self, own: Arc<SqlEngine>) {
        self.engine = own;
        Draws::default().repeat(&mut self.engine, &self.resources);
    }

    /// Rolls back a replay that has given other results.
    pub fn undo_replay(&mut self) {
        if let State::Open(open) | State::Failed(Some(open)) = &mut self.state {
            open.txn.rollback();
        }
        self.resources.advisory.roll_back(None);
        self.resources.transaction_id.release();
        self.schema_locks.clear();
        self.audit.end_transaction(false);
        self.events.end_transaction(&self.engine.events, &self.client, false);
        self.replace_block(None);
    }

    /// Begins to look for the destination of the next batch.
    pub fn begin_survey(&mut self) {
        self.survey = Survey::Searching { has_planned: false };
    }

    pub(super) fn is_surveying(&self) -> bool {
        matches!(self.survey, Survey::Searching { .. })
    }

    /// Returns the destination of the batch, if it has one. Returns `None` if the batch has not shown that.
    pub fn end_survey(&mut self) -> Option<Option<Destination>> {
        match std::mem::take(&mut self.survey) {
            Survey::Off | Survey::Searching { has_planned: false } => None,
            _ if self.status() == TxnStatus::Failed => None,
            Survey::Found(found) if !self.is_anchored() => Some(Some(*found)),
            _ => Some(None),
        }
    }

    /// See [`Destination::has_node_blocks`].
    pub fn has_node_blocks(&self) -> bool {
        Destination::has_node_blocks(&session_context!(self))
    }

    /// Returns the `statement_timeout`.
    pub fn statement_timeout(&self) -> Option<Duration> {
        self.settings.present().statement_timeout
    }

    /// Returns the node that runs a transaction which begins with `plan`, or why that is the client's.
    pub(super) fn node_for(&self, plan: &Plan, params: &[Datum]) -> Result<NodeId, &'static str> {
        let own = self.engine.env.node_id;
        let State::Open(open) = &self.state else { return Err("no transaction is open") };
        if self.hosting.is_some() {
            return Ok(own);
        } else if self.placement() == Placement::Here {
            let has_peers = self.recorder.counts_round_trips();
            return Err(if has_peers {
                "a setting keeps it here"
            } else {
                "the cluster has one node"
            });
        } else if self.is_anchored() {
            return Err("the session has state that cannot move");
        } else if open.explicit && open.statements > 0 {
            return Err("the block has begun here");
        }
        let destination = Destination::of(&session_context!(self), open, plan, params)?;
        let node = destination.leaseholder(&self.engine.db).or_else(|reason| {
            let row = destination.of_own_row().filter(|_| !open.explicit);
            row.ok_or(reason)?.leaseholder(&self.engine.db)
        })?;
        if node == own { Err("this node is the leaseholder") } else { Ok(node) }
    }

    /// Notes a plan that is about to run as a statement of the client.
    pub(super) fn note_route(&mut self, plan: &Plan, params: &[Datum]) {
        if self.hosting.is_some() {
            return self.name_transaction_for(plan);
        }
        let (session, State::Open(open)) = (&session_context!(self), &self.state) else { return };
        match &mut self.survey {
            Survey::Off | Survey::Stays => {}
            _ if Destination::draws_from_node(session, plan) => self.survey = Survey::Stays,
            Survey::Found(found) => found.writes |= Destination::is_writer(plan),
            Survey::Searching { has_planned } => match Destination::of(session, open, plan, params)
            {
                Ok(found) => {
                    // The host can take its leases before the next run arrives there.
                    if let Ok(node) = found.leaseholder(&self.engine.db) {
                        let ids: Vec<_> = plan.tables.iter().map(|(id, _)| *id).collect();
                        self.engine.leases.announce(node, self.engine.database, &ids, &[]);
                    }
                    self.survey = Survey::Found(Box::new(found));
                }
                Err(_) => *has_planned = true,
            },
        }
    }
}
