//! Finds the node that should run a session's next transaction (`docs/internals/calls.md`).

use std::collections::BTreeSet;
use std::time::Duration;

use futures::FutureExt;
use sql_parse::{Parsed, Query, Statement};
use sql_plan::Plan;
use sql_statement::context::footprint::needs_values;
use sql_statement::context::forwarding::Destination;
use sql_statement::context::transaction::State;
use sql_values::types::{Datum, SqlType};
use txn::NodeId;
use txn::db::Leaseholders;
use txn::trips::Trips;

use super::context::session_context;
use super::portal::parameters::{self, Value};
use super::{Session, TxnStatus};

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
    /// That of the first plan that had one, and the session's count of commits before that plan.
    Found(Box<Destination>, u64),
}

/// No timeout or cancel request ends the read of a parent, because its statement has not begun.
const PARENT_WAIT: Duration = Duration::from_millis(250);

/// The most statements whose guesses a session remembers as wrong.
const MAX_WRONG_GUESSES: usize = 256;

/// Decides whether a statement's rows probably belong to the session's last tenant. The statement that
/// begins a request seldom has the tenant of the one before it, and the others usually do.
#[derive(Default)]
pub(super) struct Guesses {
    /// The key of the statement that was located last, and the session's tenant before it ran.
    last: Option<(u64, Vec<u8>)>,
    /// The statements whose latest run has changed the tenant.
    wrong: BTreeSet<u64>,
}

impl Guesses {
    /// Returns the tenant to assume for a statement that is about to run, or nothing.
    fn before(&mut self, statement: u64, tenant: Vec<u8>) -> Vec<u8> {
        if self.wrong.len() >= MAX_WRONG_GUESSES {
            self.wrong.clear();
        }
        match self.last.replace((statement, tenant.clone())) {
            Some((last, before)) if before != tenant && !before.is_empty() => {
                self.wrong.insert(last)
            }
            Some((last, _)) => self.wrong.remove(&last),
            None => false,
        };
        if self.wrong.contains(&statement) { Vec::new() } else { tenant }
    }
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
            // A gateway could not tell which of several commits a lost host has reached.
            Survey::Found(found, commits) if self.retry.commits <= commits + 1 => {
                Some((!self.must_stay()).then_some(*found))
            }
            _ => Some(None),
        }
    }

    /// See [`Destination::has_node_blocks`].
    pub fn has_node_blocks(&self) -> bool {
        Destination::has_node_blocks(&session_context!(self))
    }

    /// Returns the keys of the first query of a simple query's text. Here and below, `statement` is equal
    /// for the runs of one statement.
    pub fn locate_text(&mut self, statement: u64, text: &str) -> Option<Destination> {
        let script = self.engine.shared_script(text).or_else(|| self.script(text).ok())?;
        let is_control = |parsed: &Parsed| matches!(parsed.statement, Statement::Control(_));
        let first = script.map_while(Result::ok).find(|parsed| !is_control(parsed))?;
        self.locate(statement, &first, &[], &[])
    }

    /// Returns the keys of a statement that a Parse message is about to prepare, with these values.
    pub fn locate_unprepared(
        &mut self,
        statement: u64,
        text: &str,
        oids: &[u32],
        values: &[Value],
    ) -> Option<Destination> {
        let ty = |oid: &u32| SqlType::from_oid(*oid).unwrap_or(SqlType::Unknown);
        let types: Vec<_> = oids.iter().map(ty).collect();
        let parsed = self.engine.shared_query(text)?;
        self.locate(statement, &parsed, &types, values)
    }

    /// Returns the keys of a prepared statement with these values.
    pub fn locate_prepared(
        &mut self,
        statement: u64,
        name: &str,
        values: &[Value],
    ) -> Option<Destination> {
        let prepared = self.statements.named(name).ok()?;
        self.locate(statement, prepared.parsed.as_ref()?, &prepared.types, values)
    }

    /// Narrows a destination that [needs a parent](Destination::needs_parent), and makes that row's
    /// tenant the session's last. Gives up on any error, which the query then meets here.
    pub async fn locate_parent(&mut self, run: Destination) -> Option<Destination> {
        let read = std::pin::pin!(run.beside_parent(&self.engine.db));
        let read = self.recorder.meter().measure(read);
        let (found, tenant) = self.engine.env.clock.timeout(PARENT_WAIT, read).await??;
        self.resources.tenant.set(tenant);
        Some(found)
    }

    /// Returns the round trips that locating the next batch has taken.
    pub fn trips_of_locating(&self) -> Trips {
        self.recorder.round_trips()
    }

    /// Finds a query's keys from its cached plan. If that does not suffice, plans it in a transaction of its
    /// own, which leaves no trace in the session. Gives up on any error and on any wait: the query then runs
    /// here, and loads what the next one needs.
    fn locate(
        &mut self,
        statement: u64,
        parsed: &Parsed,
        types: &[SqlType],
        values: &[Value],
    ) -> Option<Destination> {
        let Statement::Query(query) = &parsed.statement else { return None };
        if parsed.as_of.is_some() || self.lacks_schema_of_user() {
            return None;
        }
        let tenant = self.guesses.before(statement, self.resources.tenant.get());
        if let Some((plan, literals)) =
            session_context!(self).unchecked_plan((query, &parsed.text), types)
            // Only a transaction keeps the users' types that decoding a value may need.
            && plan.types.is_empty()
            && let Some(params) = self.parameters_of(query, (&plan, literals), values)
            && let found @ Some(_) =
                Destination::of_unchecked_run(&self.engine, &plan, &params, &tenant)
        {
            return found;
        }
        let block = std::mem::take(&mut self.state);
        let payer = self.payer();
        let found = {
            let planned = std::pin::pin!(async {
                Ok(self.plan_keys(&tenant, (query, &parsed.text), types, values).await)
            });
            payer.charge(planned).now_or_never().and_then(Result::ok).flatten()
        };
        if let State::Open(open) = std::mem::replace(&mut self.state, block) {
            self.spare.keep(open);
        }
        drop(self.resources.advisory.notices());
        found
    }

    /// Returns the parameters of a run: the values of a template's literals, or else the client's `values`.
    fn parameters_of(
        &self,
        query: &Query,
        (plan, literals): (&Plan, Vec<Datum>),
        values: &[Value],
    ) -> Option<Vec<Datum>> {
        let (format, encoding) = (self.text_format(), self.encoding());
        let decode = |(value, ty): (&Value, &SqlType)| {
            parameters::decode(value, *ty, &format, encoding).ok()
        };
        let params = match query.literals {
            Some(_) => literals,
            None => values.iter().zip(&plan.parameters).map(decode).collect::<Option<_>>()?,
        };
        (params.len() >= plan.parameters.len()).then_some(params)
    }

    async fn plan_keys(
        &mut self,
        tenant: &[u8],
        (query, text): (&Query, &str),
        types: &[SqlType],
        values: &[Value],
    ) -> Option<Destination> {
        self.begin_statement(None).await.ok()?;
        let mut cx = self.statement_context().ok()?;
        cx.defer_leaves();
        let (mut plan, literals) = match &query.literals {
            Some(literals) => cx.plan_template(query, literals).await.ok()?,
            None => (cx.plan(query, text, types).await.ok()?, Vec::new()),
        };
        let params = self.parameters_of(query, (&plan, literals), values)?;
        if needs_values(&plan) {
            let mut cx = self.statement_context().ok()?;
            cx.defer_leaves();
            plan = cx.plan_for_values(plan, &params).await.ok()??;
        }
        Destination::of_run(&mut self.statement_context().ok()?, &plan, &params, tenant).await
    }

    /// Returns the node that runs a transaction which begins with `plan`, or why that is the client's.
    pub(super) async fn node_for(
        &mut self,
        plan: &Plan,
        params: &[Datum],
    ) -> Result<NodeId, &'static str> {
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
        } else if self.must_stay() {
            return Err("the session has state that cannot move");
        } else if open.explicit && !open.has_only_savepoints() {
            return Err("the block has begun here");
        }
        let mut destination = Destination::of(&session_context!(self), open, plan)?;
        let tenant = self.resources.tenant.get();
        if destination.leaseholders(&self.engine.db) == Leaseholders::Several
            && (open.explicit || !destination.is_one_read)
            && let Ok(mut cx) = self.statement_context()
            && let Some(run) = Destination::of_run(&mut cx, plan, params, &tenant).await
        {
            destination = run;
        }
        let node = destination.leaseholder(&self.engine.db)?;
        if node == own { Err("this node is the leaseholder") } else { Ok(node) }
    }

    /// Notes a plan that is about to run as a statement of the client.
    pub(super) fn note_route(&mut self, plan: &Plan, params: &[Datum]) {
        if self.hosting.is_some() {
            return self.note_hosted_plan(plan, params);
        }
        let (session, State::Open(open)) = (&session_context!(self), &self.state) else { return };
        match &mut self.survey {
            Survey::Off | Survey::Stays => {}
            _ if Destination::draws_from_node(session, plan) => self.survey = Survey::Stays,
            Survey::Found(found, _) => found.writes |= Destination::is_writer(plan),
            Survey::Searching { has_planned } => match Destination::of(session, open, plan) {
                Ok(found) => {
                    // The host can take its leases before the next run arrives there.
                    if let Ok(node) = found.leaseholder(&self.engine.db) {
                        let ids: Vec<_> = plan.tables.iter().map(|(id, _)| *id).collect();
                        self.engine.leases.announce(node, self.engine.database, &ids, &[]);
                    }
                    self.survey = Survey::Found(Box::new(found), self.retry.commits);
                }
                Err(_) => *has_planned = true,
            },
        }
    }
}
