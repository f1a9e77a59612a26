//! Runs the statements of other nodes' sessions.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::Poll;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::future::{BoxFuture, FutureExt};
use prost::Message;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::{Database, DatabaseId};
use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::rights::BOOTSTRAP_ROLE;
use sql_catalog::function::{PendingRows, SlotCall};
use sql_exec::sink::{Notice, ResultSink};
use sql_parse::{Parsed, Prepare, Script, Statement};
use sql_plan::Plan;
use sql_schema::level::Level;
use sql_schema::store::{self, SchemaLocks};
use sql_schema::temporary::TemporarySchema;
use sql_system::session_objects::PreparedInfo;
use sql_system::settings::{Modes, Settings};
use sql_values::accounts::Payer;
use sql_values::error::{SqlError, SqlResult};
use sql_values::interrupt::Interrupt;
use sql_values::loaded::Holder;
use sql_values::types::{DatabaseLocale, Datum, SqlType};
use txn::api::{CallReply, Decline, StatementCall, StatementHost};
use txn::db::{LoanTerms, StatementOptions};

use super::deferred;
use super::kept::KeptPlans;
use super::records;
use super::wire::{self, Assigned, Call, Identity, Output, SequenceValue, UsedTable, Written};
use crate::admission::SessionScheduler;
use crate::context::authority::{LoginIdentity, SessionIdentity};
use crate::context::autocommit::{self, BlankState, LoneQuery};
use crate::context::explain::explain;
use crate::context::prepared::{PreparedStatement, SessionStatements, type_with_oid};
use crate::context::schema_change::DdlRunner;
use crate::context::slots::{SlotCaller, SlotFunctions};
use crate::context::transaction::{OpenTxn, runs_code};
use crate::context::{Guest, SessionContext, SessionResources, StatementContext};
use crate::engine::SqlEngine;
use crate::parse_cache::ParseCache;
use crate::plan_cache::Shape;

/// The most bytes of a result, with its notices.
const MAX_OUTPUT_BYTES: usize = 1 << 20;
/// How long a node tries to load the catalog for a statement that it has declined.
const WARM_UP_LIMIT: Duration = Duration::from_secs(5);
/// The most stand-ins that wait for another call, and the largest identity of one.
const MAX_IDLE: usize = 64;
const MAX_IDLE_BYTES: usize = 8 << 10;

/// A node's service for statement calls. It ends when dropped.
pub struct Host {
    engine: Arc<SqlEngine>,
    texts: ParseCache<Parsed>,
    /// The most recently used one is last.
    idle: Mutex<VecDeque<Box<StandIn>>>,
}

/// Takes the place of any session with one identity. Between calls it keeps only caches.
struct StandIn {
    identity: Bytes,
    engine: Arc<SqlEngine>,
    login: LoginIdentity,
    database: String,
    region: Option<String>,
    settings: Settings,
    resources: SessionResources,
    scheduler: SessionScheduler,
    interrupt: Interrupt,
    /// The name and OID of the session's temporary schema.
    temporary: Option<(Arc<str>, u32)>,
    plans: KeptPlans,
    blank: BlankState,
}

impl StandIn {
    fn new(node: &Arc<SqlEngine>, encoded: &[u8]) -> Option<Box<StandIn>> {
        let Identity {
            database_id,
            database,
            first_owner,
            role,
            user,
            region,
            settings,
            temporary,
            temporary_oid,
            locale,
        } = Identity::decode(encoded).ok()?;
        let engine = node.as_guest(Database {
            first_owner,
            locale: DatabaseLocale::of_stored(&locale).ok()?,
            ..Database::new(DatabaseId(database_id), &database)
        });
        let engine = engine.of_role(role);
        let (memory, scheduler) =
            (engine.memory.session(), SessionScheduler::new(&engine.admission, engine.database));
        scheduler.limit_by(&engine.limits);
        let mut settings = Settings::import(&user, settings).charged_to(&memory);
        let temporary = temporary.map(Arc::<str>::from);
        if temporary.is_some() {
            settings.set_temporary(temporary.clone());
        }
        Some(Box::new(StandIn {
            identity: Bytes::copy_from_slice(encoded),
            login: LoginIdentity::of_gateway(&user, role),
            settings,
            temporary: temporary.map(|name| (name, temporary_oid)),
            plans: KeptPlans::default(),
            blank: BlankState::default(),
            resources: SessionResources::new(engine.database, &memory),
            interrupt: Interrupt::new(scheduler.clone()),
            engine,
            database,
            region,
            scheduler,
        }))
    }

    fn payer(&self) -> Payer {
        let role = self.login.role();
        if role == BOOTSTRAP_ROLE { Payer::Node } else { Payer::Role(role) }
    }

    fn context<'a>(&'a self, call: &Call, absent: &'a Absent) -> SessionContext<'a> {
        SessionContext {
            engine: &self.engine,
            settings: &self.settings,
            system_rows: |_, _, _, _| Err(SqlError::internal("a host reads no system table")),
            identity: SessionIdentity { connected: &self.login, definer: None },
            database: &self.database,
            connection_id: call.connection,
            statement_time: call.statement_time,
            interrupt: &self.interrupt,
            resources: &self.resources,
            temporary: None,
            ddl: absent,
            statements: absent,
            slots: absent,
        }
    }

    /// Prepares the session's state and the transaction as the gateway has them.
    fn begin(
        &mut self,
        call: &Call,
        lent: StatementCall,
    ) -> SqlResult<(Box<OpenTxn>, Arc<LoanTerms>)> {
        let isolation = wire::LEVELS[call.level as usize % wire::LEVELS.len()];
        let modes = Modes { read_only: call.read_only, isolation, deferrable: call.deferrable };
        let mut open = OpenTxn::begin(&self.engine, call.explicit, modes, call.transaction_time);
        (open.alone, open.restarts, open.statements) =
            (call.alone, call.restarts, usize::from(!call.is_first));
        let takes_snapshot = call.is_first || open.is_read_committed();
        let terms = open.txn.borrow_from(lent, takes_snapshot);
        if open.is_read_committed() {
            open.mark_statement()?;
        }
        let (is_first, is_read_only) = (call.is_first, call.read_only);
        open.catalog.set_statement(store::Statement {
            changes_schema: false,
            is_first,
            is_read_only,
        });
        open.catalog.set_temporary_schema(self.temporary.clone());
        open.constraints.restore_modes((call.defers_all, call.defers.clone()));
        // The first wait that ends declines the call, and the gateway waits for the rest.
        let lock_timeout = Some(self.admit(call, &terms));
        open.txn.configure(StatementOptions { lock_timeout, ..open.txn.options() });
        self.resources
            .sequences
            .replace_ahead(call.drawn.iter().map(SequenceValue::parts).collect());
        self.resources
            .sequences
            .note_values(call.last_values.iter().map(|it| (TableId(it.id), it.value)))?;
        Ok((open, terms))
    }

    /// Begins a statement's time, and returns how long it may wait for a lock.
    fn admit(&mut self, call: &Call, terms: &Arc<LoanTerms>) -> Duration {
        let limit = Duration::from_millis(call.time_limit_ms);
        self.scheduler.begin(&self.interrupt, call.may_queue, None, Some(limit));
        self.interrupt.set_timeout(Some(limit));
        self.resources.guest = Some(Guest { terms: terms.clone(), region: self.region.clone() });
        (limit / 2).min(self.settings.present().lock_timeout.unwrap_or(Duration::MAX) / 4)
    }

    /// True if a call could run without a transaction, as a session's own short query does.
    fn may_read_alone(&self, call: &Call) -> bool {
        call.may_end
            && call.explain.is_none()
            && call.max_rows.is_none()
            && self.temporary.is_none()
    }

    /// Runs a query without a transaction (REMOTE-4). Returns `None` if it must run in the ordinary way.
    async fn read_alone(&mut self, call: &Call, parsed: &Arc<Parsed>) -> Option<CallReply> {
        let kept = self.plans.find(parsed, call)?;
        let params = wire::take_values(&mut &call.params[..], &kept.types).ok()?;
        let generic = kept.plan.upgrade()?;
        let absent = Absent(Arc::default(), OnceLock::new());
        let query = LoneQuery::find(&self.context(call, &absent), generic, &params)?;
        (wire::fingerprint(&query.plan) == call.fingerprint).then_some(())?;
        let (limit, mut blank) = (self.admit(call, &absent.0), std::mem::take(&mut self.blank));
        let read = {
            let session = self.context(call, &absent);
            let read = pin!(query.read(&session, &mut blank, &params));
            session.engine.env.clock.timeout(limit, read).await
        };
        self.blank = blank;
        self.scheduler.end();
        // Another execution raises the notices again.
        let notices = self.resources.advisory.notices();
        let rows = match read {
            // The gateway waits for the rest.
            None => return Some(CallReply::default()),
            Some(Ok(Some(rows))) => rows,
            Some(Ok(None) | Err(_)) => return None,
        };
        let mut sink = Collector::new(None, &absent.0);
        sink.describe(&query.plan);
        (0..rows.len()).try_for_each(|at| sink.row(rows.row(at))).ok()?;
        let mut output = Output { count: rows.len() as u64, ..sink.finish() };
        output.notices.extend(notices.into_iter().map(Into::into));
        absent.0.declined().is_none().then(|| CallReply::of_read(output.encode_to_vec().into()))
    }
}

impl StatementHost for Host {
    fn run(self: Arc<Self>, call: StatementCall) -> BoxFuture<'static, CallReply> {
        Box::pin(async move { self.serve(call).await.unwrap_or_default() })
    }
}

impl Host {
    /// Begins to serve the calls that reach the node of `engine`.
    pub fn start(engine: &Arc<SqlEngine>) -> Arc<Host> {
        let host = Arc::new(Host {
            engine: engine.clone(),
            texts: ParseCache::default(),
            idle: Mutex::default(),
        });
        engine.db.set_statement_host(Arc::<Host>::downgrade(&host));
        host
    }

    fn idle(&self) -> MutexGuard<'_, VecDeque<Box<StandIn>>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take_idle(&self, identity: &Bytes) -> Option<Box<StandIn>> {
        let mut idle = self.idle();
        let at = idle.iter().rposition(|it| it.identity == *identity)?;
        idle.remove(at)
    }

    fn keep_idle(&self, stand_in: Box<StandIn>) {
        stand_in.resources.sequences.discard();
        stand_in.resources.advisory.release_notices();
        let mut idle = self.idle();
        if idle.len() >= MAX_IDLE {
            idle.pop_front();
        }
        idle.push_back(stand_in);
    }

    /// Returns `None` if the statement could not begin.
    async fn serve(self: &Arc<Self>, lent: StatementCall) -> Option<CallReply> {
        let call = Call::decode(lent.statement.clone()).ok()?;
        let idle = self.take_idle(&call.identity);
        let mut stand_in = idle.or_else(|| StandIn::new(&self.engine, &call.identity))?;
        let (types, payer) = (Holder::default(), stand_in.payer());
        let parsed = match call.checks.is_empty() {
            true => Some(self.parse(&call.text, call.has_template).ok()?),
            false => None,
        };
        let is_alone = stand_in.may_read_alone(&call);
        if let Some(parsed) = parsed.as_ref().filter(|_| is_alone) {
            let reply = {
                let read = pin!(stand_in.read_alone(&call, parsed).map(SqlResult::Ok));
                types.scope(payer).charge(read).await.ok()?
            };
            if reply.is_some() {
                self.keep_idle(stand_in);
                return reply;
            }
        }
        let (mut open, terms) = stand_in.begin(&call, lent).ok()?;
        let mut plans = std::mem::take(&mut stand_in.plans);
        let (absent, mut locks) = (Absent(terms.clone(), OnceLock::new()), SchemaLocks::default());
        let cx =
            &mut StatementContext::new(stand_in.context(&call, &absent), &mut open, &mut locks);
        let mut sink = Collector::new(call.max_rows, &terms);
        let ran = {
            let interrupt = cx.session.interrupt.clone();
            let statement = pin!(async {
                match &parsed {
                    Some(parsed) => {
                        self.run_statement(cx, (&call, parsed), &mut plans, is_alone, &mut sink)
                            .await
                    }
                    None => {
                        deferred::import(cx, &call.checks)?;
                        cx.settle_all().await.map(|()| 0)
                    }
                }
            });
            let statement = pin!(sql_parse::cancel::during(interrupt, statement));
            let mut charged = pin!(types.scope(payer).charge(statement));
            // A function may handle the error of a declined request, and would then go on in vain.
            let until_declined =
                std::future::poll_fn(|context| match charged.poll_unpin(context) {
                    Poll::Pending if terms.declined().is_some() => Poll::Ready(Ok(0)),
                    polled => polled,
                });
            self.engine
                .env
                .clock
                .timeout(Duration::from_millis(call.time_limit_ms), until_declined)
                .await
        };
        stand_in.scheduler.end();
        let mut output = sink.finish();
        if let Err(reason) = conclude(cx, ran, &mut output) {
            terms.decline(reason);
        }
        // A trigger that only a cascade reaches may have meant a temporary object.
        if stand_in.temporary.is_some()
            && open.catalog.uses().any(|it| runs_code(&open.catalog, it.id))
        {
            terms.decline(Decline::Session);
        }
        if call.max_rows.is_some() && output.error.is_some() {
            terms.decline(Decline::Error);
        }
        if terms.declined().is_some() {
            output = Output::default();
        }
        output.drawn =
            stand_in.resources.sequences.take_drawn().iter().map(SequenceValue::of).collect();
        let reply = end(&mut open, &call, &terms, &output).await;
        // A declined statement may have left anything behind.
        if terms.declined().is_none() && call.identity.len() <= MAX_IDLE_BYTES {
            stand_in.plans = plans;
            self.keep_idle(stand_in);
        } else if terms.declined() == Some(Decline::Schema) && self.engine.env.regions.are_several()
        {
            let task = self.clone().warm_up(stand_in, call, absent);
            self.engine.env.tasks.spawn("call-warm-up", Box::pin(task));
        }
        Some(reply)
    }

    /// Plans a declined statement, so that the next call finds all its names and leases here.
    async fn warm_up(self: Arc<Self>, stand_in: Box<StandIn>, mut call: Call, absent: Absent) {
        call.warm_tables.clear();
        stand_in.interrupt.set_timeout(Some(WARM_UP_LIMIT));
        let modes = stand_in.settings.present().modes;
        let mut open = OpenTxn::begin(&stand_in.engine, false, modes, call.transaction_time);
        let (types, mut locks) = (Holder::default(), SchemaLocks::default());
        let scope = types.scope(stand_in.payer());
        let cx =
            &mut StatementContext::new(stand_in.context(&call, &absent), &mut open, &mut locks);
        let work = pin!(async {
            let (parsed, mut plans) =
                (self.parse(&call.text, call.has_template)?, KeptPlans::default());
            let Some((plan, _)) = Self::plan(cx, (&call, &parsed), &mut plans).await else {
                return Ok(());
            };
            cx.check_needs(&plan).await
        });
        self.engine.env.clock.timeout(WARM_UP_LIMIT, scope.charge(work)).await;
    }

    fn parse(&self, text: &str, has_template: bool) -> SqlResult<Arc<Parsed>> {
        if !has_template {
            return self.texts.get(text, Script::read_one);
        }
        let shared = self.engine.shared_script(text).and_then(|mut script| script.next());
        shared.unwrap_or_else(|| Script::read_one(text)).map(Arc::new)
    }

    /// Returns `None` unless this node binds the statement as the gateway has.
    async fn plan(
        cx: &mut StatementContext<'_>,
        (call, parsed): (&Call, &Arc<Parsed>),
        plans: &mut KeptPlans,
    ) -> Option<(Arc<Plan>, Vec<Datum>)> {
        // A lease's commit leaves the region, whereas a gateway in this region can run the statement.
        if !call.warm_tables.is_empty()
            && cx.session.resources.guest.as_ref().and_then(|guest| guest.region.as_deref())
                != cx.session.engine.env.regions.own().as_deref()
            && cx.open.catalog.is_near()
        {
            let cold = cx.open.catalog.unleased(&mut call.warm_tables.iter().copied().map(TableId));
            cx.open.catalog.lease_together(cold).await;
        }
        let cold = call.warm_tables.iter().filter(|id| !cx.open.catalog.keep_warm(TableId(**id)));
        (cold.count() == 0).then_some(())?;
        let statement = match &parsed.statement {
            Statement::Explain { statement, .. } => &**statement,
            other => other,
        };
        let Statement::Query(query) = statement else { return None };
        let mut types = Vec::with_capacity(call.type_oids.len());
        for (&oid, &typmod) in call.type_oids.iter().zip(&call.typmods) {
            types.push(match oid {
                FIRST_USER_OID.. => Box::pin(type_with_oid(cx, oid)).await.ok()??,
                _ if typmod < 0 => SqlType::from_oid(oid)?,
                _ => SqlType::from_oid(oid)?.with_typmod(typmod),
            });
        }
        let params = wire::take_values(&mut &call.params[..], &types).ok()?;
        cx.defer_leaves();
        let kept = plans.find(parsed, call).and_then(|kept| kept.plan.upgrade());
        let mut plan = if let Some(plan) = kept
            && cx.may_reuse(&plan).await.ok()?
        {
            plan
        } else if call.has_template {
            cx.plan(query, &parsed.text, &types).await.ok()?
        } else {
            let (plan, is_plain) =
                cx.plan_shaped(query, &parsed.text, &types, Shape::Plain).await.ok()?;
            if is_plain {
                plans.keep(parsed, &types, &plan);
            }
            plan
        };
        if crate::context::footprint::needs_values(&plan) {
            plan = match cx.plan_for_values(plan, &params).await.ok()? {
                Some(plan) => plan,
                None => {
                    let plan = cx.plan(query, &parsed.text, &types).await.ok()?;
                    cx.custom_plan(plan, &params).await.ok()?
                }
            };
        }
        cx.defers_leaves = false;
        let agrees =
            wire::fingerprint(&plan) == call.fingerprint && plan.parameters.len() <= params.len();
        agrees.then_some((plan, params))
    }

    async fn run_statement(
        &self,
        cx: &mut StatementContext<'_>,
        (call, parsed): (&Call, &Arc<Parsed>),
        plans: &mut KeptPlans,
        is_lone_query: bool,
        sink: &mut Collector<'_>,
    ) -> SqlResult<u64> {
        let clock = &self.engine.env.clock;
        let started = call.explain.is_some().then(|| clock.monotonic());
        let Some((plan, params)) = Self::plan(cx, (call, parsed), plans).await else {
            sink.terms.decline(Decline::Schema);
            return Ok(0);
        };
        let mut count = 0;
        if let Some((text, started)) = call.explain.as_ref().zip(started) {
            let (took, parsed) =
                (clock.monotonic().saturating_sub(started), self.parse(text, false)?);
            let Statement::Explain { options, .. } = &parsed.statement else {
                return Err(SqlError::internal("a call has options that are not those of EXPLAIN"));
            };
            let explained = explain(cx, &plan, &params, None, options, took).await?;
            explained
                .rows(&plan, options, None)
                .into_iter()
                .try_for_each(|row| sink.row(&[row]))?;
        } else {
            sink.describe(&plan);
            count = cx.run(&plan, &params, sink).await?;
        }
        if let Some(kept) = plans.find(parsed, call).filter(|_| is_lone_query)
            && let Some(generic) = kept.plan.upgrade()
        {
            autocommit::remember(cx, generic, &params, &plan).await?;
        }
        if sink.terms.may_commit() && cx.open.constraints.are_waiting() {
            cx.settle_all().await?;
        }
        Ok(count)
    }
}

/// Commits the transaction if the call allows that, or else hands it back.
async fn end(open: &mut OpenTxn, call: &Call, terms: &LoanTerms, output: &Output) -> CallReply {
    let (encoded, mut committed) = (Bytes::from(output.encode_to_vec()), None);
    // The gateway writes notifications, which belong to another range. A changed setting may affect
    // the commit, and may exceed the session's memory.
    let is_complete = output.notifications.is_empty() && output.assigned.is_empty();
    if output.error.is_none() && is_complete && terms.declined().is_none() {
        if terms.may_commit() && open.txn.take_over_commit(&encoded).await {
            committed = open.commit(None).await.ok();
        } else if call.may_end && open.txn.has_only_read() && open.commit(None).await.is_ok() {
            return CallReply::of_read(encoded);
        }
    }
    open.txn.hand_back(encoded, committed).await
}

/// Adds the statement's effects to `output`, or returns why the gateway cannot take them over.
fn conclude(
    cx: &StatementContext<'_>,
    ran: Option<SqlResult<u64>>,
    output: &mut Output,
) -> Result<(), Decline> {
    let (open, resources) = (&*cx.open, cx.session.resources);
    match ran.filter(|_| cx.session.interrupt.check().is_ok()).ok_or(Decline::TooLong)? {
        Ok(count) => output.count = count,
        Err(error) if error.is_retryable() => return Err(Decline::Conflict),
        // Errors of resources, waits and the system may not recur on the gateway.
        Err(error)
            if error.position.is_some() || error.state.as_str().starts_with(['5', '7', 'X']) =>
        {
            return Err(Decline::Error);
        }
        Err(error) => *output = Output { error: Some(error.into()), ..Output::default() },
    }
    if open.has_function_cursors()
        || open.txn.generation() > 0
        || resources.is_seeded()
        || !resources.first_runs.is_empty()
    {
        return Err(Decline::Session);
    }
    output.notices.extend(resources.advisory.notices().into_iter().map(Into::into));
    if output.error.is_none() {
        output.assigned = open.assignments.so_far().iter().map(Assigned::of).collect();
    }
    output.deferred = deferred::export(cx).ok_or(Decline::Session)?;
    for message in open.notes.notifications() {
        output.notifications.extend([message.0.clone(), message.1.clone()]);
    }
    output.is_needless = !open.txn.has_read();
    for table in open.catalog.uses() {
        output.is_needless &=
            open.catalog.known_by_id(table.id).is_some_and(|it| !it.is_relation());
        let (is_written, has_row_locks) =
            (table.level == Level::Writes, table.level == Level::RowLocks);
        output.tables.push(UsedTable {
            id: table.id.0,
            version: table.version,
            is_written,
            has_row_locks,
        });
    }
    for (id, rows) in open.catalog.statistics.changes() {
        output.written.push(Written { id: id.0, growth: rows.growth, modified: rows.modified });
    }
    if output.encoded_len() > MAX_OUTPUT_BYTES { Err(Decline::TooLarge) } else { Ok(()) }
}

/// Encodes a result of bounded size.
struct Collector<'a> {
    output: Output,
    values: BytesMut,
    bytes: usize,
    /// The positions of the columns of untyped records.
    untyped: Vec<usize>,
    max_rows: Option<u64>,
    terms: &'a LoanTerms,
}

impl<'a> Collector<'a> {
    fn new(max_rows: Option<u64>, terms: &'a LoanTerms) -> Self {
        let values = BytesMut::with_capacity(256);
        Collector {
            output: Output::default(),
            values,
            bytes: 0,
            untyped: Vec::new(),
            max_rows,
            terms,
        }
    }

    fn describe(&mut self, plan: &Plan) {
        let is_untyped = |at: &usize| wire::is_untyped(plan.columns[*at].ty);
        self.untyped = (0..plan.columns.len()).filter(is_untyped).collect();
    }

    fn append(&mut self, row: &[Datum]) -> Result<(), Decline> {
        // Count first, because a value that shares its parts can be far larger when encoded.
        self.bytes += sql_values::memory::row_bytes(row);
        if self.bytes > MAX_OUTPUT_BYTES || self.max_rows == Some(self.output.rows) {
            return Err(Decline::TooLarge);
        }
        let mut row = Cow::Borrowed(row);
        for &at in &self.untyped {
            let packed = records::pack(&row[at]).map_err(|_| Decline::Record)?;
            row.to_mut()[at] = packed;
        }
        wire::append_values(&mut self.values, &row).map_err(|_| Decline::TooLarge)
    }

    fn finish(self) -> Output {
        Output { values: self.values.freeze(), ..self.output }
    }
}

impl ResultSink for Collector<'_> {
    /// Keeps OIDs from becoming names, because only the gateway knows the client's formats.
    fn is_binary(&self, _: usize) -> bool {
        true
    }

    fn row(&mut self, row: &[Datum]) -> SqlResult<()> {
        if let Err(reason) = self.append(row) {
            self.terms.decline(reason);
            return Err(SqlError::internal("the result does not fit in a reply"));
        }
        self.output.rows += 1;
        Ok(())
    }

    fn notice(&mut self, notice: Notice) -> SqlResult<()> {
        self.output.notices.push(notice.into());
        Ok(())
    }

    fn can_discard(&self) -> bool {
        true
    }

    fn discard(&mut self) {
        (self.output, self.bytes) = (Output::default(), 0);
        self.values.clear();
    }
}

/// The services that only the real session has (REMOTE-2).
struct Absent(Arc<LoanTerms>, OnceLock<TemporarySchema>);

impl Absent {
    fn refuse<T>(&self) -> SqlResult<T> {
        self.0.decline(Decline::Session);
        Err(SqlError::internal("the statement needs its session"))
    }
}

impl DdlRunner for Absent {
    fn run<'f>(
        &'f self,
        _: &'f mut StatementContext<'_>,
        _: &'f Parsed,
        _: (&'f [SqlType], &'f [Datum]),
    ) -> BoxFuture<'f, SqlResult<(u64, Vec<SqlError>)>> {
        Box::pin(async { self.refuse() })
    }

    fn new_temporary(&self) -> &OnceLock<TemporarySchema> {
        &self.1
    }
}

impl SessionStatements for Absent {
    fn prepare<'f>(
        &'f self,
        _: &'f mut StatementContext<'_>,
        _: &'f Prepare,
    ) -> BoxFuture<'f, SqlResult<()>> {
        Box::pin(async { self.refuse() })
    }

    fn deallocate(&self, _: Option<&str>) -> SqlResult<()> {
        self.refuse()
    }

    fn find<'f>(
        &'f self,
        _: &'f mut StatementContext<'_>,
        _: &'f str,
    ) -> BoxFuture<'f, SqlResult<Arc<dyn PreparedStatement>>> {
        Box::pin(async { self.refuse() })
    }

    fn list(&self) -> Vec<PreparedInfo> {
        self.refuse().unwrap_or_default()
    }
}

impl SlotFunctions for Absent {
    fn call<'f>(&'f self, _: SlotCaller<'f>, _: SlotCall) -> PendingRows<'f> {
        Box::pin(async { self.refuse() })
    }
}
