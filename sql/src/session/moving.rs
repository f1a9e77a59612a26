//! Moves a session's state between its gateway and a host (`docs/internals/calls.md`).
//!
//! - MOVING-1. One node at a time runs the session. Each side remembers what the other has, as a
//!   [`Peer`], and sends only the [`Changes`].
//! - MOVING-2. A session leaves a node only without a transaction, or in a [`Block`].
//! - MOVING-3. A session with state that `Changes` lacks stays on its gateway. A host leaves all such
//!   state there (CALLBACK-1), so a session always returns when its transaction ends.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError};

use sql_parse::Statement;
use sql_settings::settings::SettingsEpoch;
use sql_statement::context::forwarding::{Block, Changes, Holdings, Identity, MovedSchema};
use sql_statement::context::sequences::UsedSequences;
use sql_statement::context::transaction::{OpenTxn, State};
use sql_statement::engine::SqlEngine;
use sql_values::error::SqlResult;

use super::Session;
use super::context::session_context;
use super::portal::statements::KnownStatements;

/// The state that the session's other side has (MOVING-1).
#[derive(Default)]
pub struct Peer {
    settings: Option<SettingsEpoch>,
    statements: KnownStatements,
    sequences: UsedSequences,
    /// This node's number for the temporary objects that it has.
    shadows: Option<u64>,
}

impl Session {
    /// Returns the node's engine, as the session uses it.
    pub fn engine(&self) -> &Arc<SqlEngine> {
        &self.engine
    }

    /// True if the session has state that cannot leave this node (MOVING-3).
    pub(super) fn must_stay(&self) -> bool {
        // No `..` here: each new field needs a decision.
        let Session {
            // `Identity` or `Changes` has these.
            client: _,
            statements: _,
            temporary: _,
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
            guesses: _,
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
            portals,
            slots,
            replication,
            run_identity,
        } = self;
        resources.must_stay()
            || defaults.is_pending()
            || settings.present().faults.is_some()
            || portals.values().any(|portal| portal.hold)
            || slots.changes() > 0
            || replication.is_some()
            || run_identity.is_some()
    }

    /// Returns the open block, if it can begin again on another node.
    pub(super) fn movable_block(&self) -> Option<&OpenTxn> {
        let State::Open(open) = &self.state else { return None };
        // Drivers run BEGIN in the unnamed portal, and leave that open.
        let are_done = self.portals.iter().all(|(name, portal)| {
            let is_control = matches!(portal.prepared.statement(), Some(Statement::Control(_)));
            name.is_empty() && (portal.end.is_some() || is_control && portal.tag.is_none())
        });
        // A block keeps the locks of the tables that its statements have read.
        let has_tables = !open.has_only_savepoints() && open.catalog.uses().next().is_some();
        let is_blank = are_done
            && !has_tables
            && self.schema_locks.is_empty()
            && !self.resources.transaction_id.is_assigned();
        (is_blank && Block::can_move(open)).then_some(open)
    }

    /// True if the next statement may run on another node (MOVING-2).
    pub fn may_leave(&self) -> bool {
        let is_free = matches!(self.state, State::Idle) || self.movable_block().is_some();
        is_free && !self.must_stay()
    }

    /// Describes the session for a host.
    pub fn identity(&self) -> Identity {
        let connected = self.client.activity.as_ref().map_or(0, |it| it.connected_and_query().0);
        Identity::of(&session_context!(self), connected)
    }

    /// Returns the state that `peer` lacks. With `is_committing`, assumes that the commit succeeds.
    pub(super) fn changes_for(&self, peer: &Peer, is_committing: bool) -> Changes {
        let cursors: BTreeMap<_, _> = self.portals.positions(is_committing).collect();
        let unreported = self.defaults.unreported.iter().cloned();
        let has_settings = peer.settings.as_ref() == Some(&self.settings.present().epoch);
        let has_objects = peer.shadows == Some(self.settings.present().shadows);
        let seed = *self.resources.generator.lock().unwrap_or_else(PoisonError::into_inner);
        let mut changes = Changes {
            settings: if has_settings { Vec::new() } else { self.settings.export() },
            sequences: Some(self.resources.sequences.export()).filter(|it| *it != peer.sequences),
            seed: seed.into_iter().flatten().collect(),
            block: self.movable_block().map(Block::of),
            holdings: Some(self.resources.holdings(cursors)),
            first_runs: self.resources.first_runs.export(),
            unreported: unreported.flat_map(<[String; 2]>::from).collect(),
            tenant: self.resources.tenant.get(),
            temporary: self.temporary.as_ref().filter(|_| !has_objects).map(MovedSchema::of),
            ..Changes::default()
        };
        self.statements.export(&peer.statements, &mut changes);
        changes
    }

    /// Returns the state that `peer` lacks, for a caller that sends it there.
    pub(super) fn export(&self, peer: &mut Peer) -> Changes {
        let changes = self.changes_for(peer, false);
        if let Some(sequences) = &changes.sequences {
            peer.sequences.clone_from(sequences);
        }
        self.note_known(peer);
        changes
    }

    fn note_known(&self, peer: &mut Peer) {
        peer.settings = Some(self.settings.present().epoch.clone());
        peer.shadows = Some(self.settings.present().shadows);
        self.statements.note_known(&mut peer.statements);
    }

    /// Applies the changes of the node that has run the session, in place of the open block. Returns
    /// true if they include the settings.
    pub fn import(&mut self, changes: Changes, peer: &mut Peer) -> SqlResult<bool> {
        let Changes {
            settings,
            statements,
            closed,
            sequences,
            seed,
            block,
            holdings,
            first_runs,
            unreported,
            tenant,
            temporary,
            has_user_schema: _,
        } = changes;
        self.resources.tenant.set(tenant);
        temporary.into_iter().for_each(|schema| self.import_temporary(schema));
        holdings.into_iter().for_each(|holdings| self.import_holdings(holdings));
        self.resources.first_runs.import(first_runs);
        let unreported = unreported.as_chunks::<2>().0.iter().cloned();
        self.defaults.unreported.extend(unreported.map(<(String, String)>::from));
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
        self.replace_block(block.as_ref())?;
        self.note_known(peer);
        Ok(has_settings)
    }

    fn import_temporary(&mut self, moved: MovedSchema) {
        if self.temporary.as_ref().is_none_or(|own| own.oid() != moved.oid)
            && let Some(schema) = self.resources.borrow_temporary(&self.engine, moved)
        {
            self.settings.set_temporary(Some(schema.name().clone()));
            self.temporary = Some(schema);
        }
        self.forget_temporary_objects();
    }

    /// Notes that another node may have changed the objects of the temporary schema.
    pub(super) fn forget_temporary_objects(&mut self) {
        let Some(schema) = &self.temporary else { return };
        schema.forget_count();
        // This node's plan cache may outlast a copy of the session, and with it any counter.
        self.settings.set_shadows(self.engine.leases.env().rng.next_u64());
    }

    /// Applies that part of a host's changes. The caller must then [`Session::release_uncounted`].
    pub fn import_holdings(&mut self, holdings: Holdings) {
        let positions = self.resources.import_holdings(holdings);
        self.portals.arrivals.keep(&positions);
    }

    /// Releases the advisory locks that the session no longer counts.
    pub async fn release_uncounted(&mut self) {
        self.resources.advisory.settled(&self.engine.env.clock).await;
    }

    /// Gives up the transaction without ending its settings, because another node continues it.
    pub(super) fn give_up_block(&mut self) {
        let is_blank = self.movable_block().is_some();
        self.portals.clear();
        self.retry.end_transaction(true);
        self.retry.scope = None;
        self.recorder.hand_over();
        // The transaction that takes its place, here or after the session's return, uses its allocations.
        if is_blank && let State::Open(open) = std::mem::take(&mut self.state) {
            self.spare.keep(open);
        }
        self.state = State::Idle;
    }

    fn replace_block(&mut self, block: Option<&Block>) -> SqlResult<()> {
        self.give_up_block();
        if let Some(block) = block {
            self.state = State::Open(block.open(&self.engine, &mut self.spare, &self.settings)?);
        }
        Ok(())
    }

    /// Leaves the session to a host, after [`Session::may_leave`]. Returns the state that it lacks.
    pub fn leave(&mut self, peer: &mut Peer) -> SqlResult<Changes> {
        let has_user_schema = self.resources.user_schemas.known(self.settings.user());
        let changes = Changes { has_user_schema, ..self.export(peer) };
        // A Parse message may have taken leases, for which the block's own DDL would wait.
        self.replace_block(changes.block.as_ref())?;
        self.client.activity.iter().for_each(|entry| entry.set_away(true));
        Ok(changes)
    }

    /// Takes the session back from its host. `query` is its last statement there.
    pub fn come_back(&mut self, query: &str) {
        if let Some(entry) = &self.client.activity {
            entry.begin(self.engine.now(), query, None, &self.settings.present().application);
            entry.set_away(false);
        }
    }
}
