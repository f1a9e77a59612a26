//! Finds the node that has a plan's data. A wrong choice costs only time.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::{TableDescriptor, TableId};
use sql_plan::node::Insert;
use sql_plan::{Effects, Node, Plan};
use sql_rows::strays::{self, Parent};
use sql_rows::{Spans, row};
use sql_values::stack::grow_stack;
use sql_values::types::Datum;
use txn::db::{Access, Db, Leaseholders, TxnOptions};
use txn::{NodeId, Timestamp};

use super::bound_keys::{BoundKeys, new_entries};
use crate::context::footprint::needs_values;
use crate::context::transaction::OpenTxn;
use crate::context::{SessionContext, StatementContext};
use crate::engine::SqlEngine;

/// A whole scan of more rows runs on all their leaseholders anyway, and is costly to repeat.
const LARGE_TABLE_ROWS: u64 = 100_000;

/// A schema change seldom rewrites only the later tables of a longer plan.
const MAX_LAYOUTS: usize = 8;

/// Another node's replica may have closed less time than this node's have.
const CLOSING_MARGIN: Duration = Duration::from_secs(2);

/// What a gateway's choice of a host has relied on.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Layouts {
    /// The tables of a plan, each with its version and with what decided where its rows lay.
    #[prost(uint64, repeated, tag = "1")]
    numbers: Vec<u64>,
    /// A key whose lease the host should have.
    #[prost(bytes = "bytes", tag = "2")]
    key: Bytes,
}

impl Layouts {
    /// A rewrite gives a large table another index. A small one keeps its index in other shards.
    fn of_table(table: &TableDescriptor) -> [u64; 3] {
        let shards = table.shards().map_or(0, |shards| shards.count);
        let layout = u64::from(table.primary_id().0) << 16 | u64::from(shards);
        [table.id.0.into(), table.version, layout]
    }

    /// True if this node has leased a later layout of a table.
    pub fn are_outdated(&self, engine: &SqlEngine) -> bool {
        self.numbers.as_chunks().0.iter().any(|&[id, version, layout]| {
            let leased = engine.leases.peek(engine.database.place(TableId(id as u32)));
            let now = leased.as_ref().and_then(|it| it.relation()).map(|it| Layouts::of_table(it));
            now.is_some_and(|[_, new_version, new]| new_version > version && new != layout)
        })
    }

    /// True if this node lacks the lease for which it was chosen.
    pub fn has_lease_moved(&self, engine: &SqlEngine) -> bool {
        let span = self.key.clone()..row::after(&self.key);
        engine.db.leaseholders(&span) != Leaseholders::One(engine.env.node_id)
    }

    /// Looks that lease up in the background. A gateway that forwards all its transactions and has no
    /// replica of the range would otherwise never hear of the move.
    pub fn find_lease(&self, engine: &SqlEngine) {
        let (db, key) = (engine.db.clone(), self.key.clone());
        let task = async move { drop(db.segment(key).await) };
        engine.env.tasks.spawn("find lease", Box::pin(task));
    }
}

/// The keys that a statement may use. Each caller looks up their present leaseholders.
#[derive(Clone, Debug)]
pub struct Destination {
    spans: Vec<Range<Bytes>>,
    /// Covers them all.
    pub cover: Range<Bytes>,
    /// The transaction has locked or written rows.
    pub writes: bool,
    /// The statement only reads one index, which takes no more requests from the gateway.
    pub is_one_read: bool,
    /// What the keys depend on, if they hold for all runs.
    pub layouts: Layouts,
    /// The table and the locator's entry of a row whose shard the keys lie in.
    parent: Option<(Arc<TableDescriptor>, Bytes)>,
}

impl Destination {
    /// Returns all keys of a database.
    pub fn of_database(database: DatabaseId) -> Destination {
        let cover = row::prefix_span(&row::database_prefix(database));
        Destination::of_spans(vec![cover], true).expect("there is a span")
    }

    /// True if a plan may lock or write rows.
    pub fn is_writer(plan: &Plan) -> bool {
        let locks = |node: &Node| match node {
            Node::Scan(scan) => scan.is_locking(),
            node => matches!(node, Node::LockRows(_)),
        };
        plan.writes || plan.root.contains(&locks)
    }

    /// True if the session takes its values of sequences from its node's blocks. They would no longer
    /// ascend if they came from two nodes.
    pub fn has_node_blocks(session: &SessionContext<'_>) -> bool {
        let size = session.settings.present().sequence_node_cache;
        size.map_or_else(|| session.engine.regions().is_some(), |size| size > 0)
    }

    /// True if a plan draws from such a block.
    pub fn draws_from_node(session: &SessionContext<'_>, plan: &Plan) -> bool {
        Destination::has_node_blocks(session)
            && plan.ctes.iter().chain([&plan.root]).any(|it| it.effects() == Effects::Sequence)
    }

    /// Returns the keys of a plan with any values, or why it should run on the client's node.
    pub fn of(
        session: &SessionContext<'_>,
        open: &OpenTxn,
        plan: &Plan,
    ) -> Result<Destination, &'static str> {
        let engine = session.engine;
        let writes = Destination::is_writer(plan);
        if open.past().is_some() {
            return Err("any replica serves a historical read");
        }
        if plan.tables.iter().any(|(id, _)| id.0 < FIRST_USER_OID) {
            return Err("the statement reads a system table");
        }
        if scans_large_table(plan) {
            return Err("the statement scans a large table");
        }
        if Destination::draws_from_node(session, plan) {
            return Err("the statement draws from this node's block of a sequence");
        }
        let mut uses = Uses::default();
        plan.ctes.iter().chain([&plan.root]).for_each(|root| uses.add(root));
        let is_one_read = !writes && uses.spans.len() == 1 && !uses.needs_rows;
        let mut spans = uses.spans;
        let known = |(id, _): &(TableId, u64)| open.catalog.known_by_id(*id);
        let objects = || plan.tables.iter().filter_map(known);
        let named = plan.required_privileges().iter();
        let mut named = named.filter_map(|it| open.catalog.known_by_id(it.table)?.relation());
        // Other values may select other partitions of a parent.
        if uses.has_partition && named.any(|table| table.is_partitioned()) {
            let tables = objects().filter_map(|object| object.relation());
            let partitions = tables.filter(|table| table.family.is_partition && table.is_stored());
            spans.extend(partitions.map(|table| Spans::of_table(table).cover()));
        }
        // The plan omits pruned partitions, and the tables of its functions.
        if !plan.pruned_parents.is_empty()
            || spans.is_empty() && objects().any(|object| object.is_routine_group())
        {
            spans = Destination::of_database(engine.database).spans;
        }
        let is_one_read = is_one_read && spans.len() == 1 && plan.pruned_parents.is_empty();
        let found = Destination::of_spans(spans, writes);
        let found = found.ok_or("the statement uses no table with a home")?;
        let tables = objects().filter_map(|object| object.relation()).filter(|it| it.is_stored());
        let numbers = tables.take(MAX_LAYOUTS).flat_map(|it| Layouts::of_table(it)).collect();
        let layouts = Layouts { numbers, ..found.layouts };
        Ok(Destination { is_one_read, layouts, ..found })
    }

    fn of_spans(spans: Vec<Range<Bytes>>, writes: bool) -> Option<Destination> {
        let cover = spans.iter().cloned().reduce(|a, b| a.start.min(b.start)..a.end.max(b.end))?;
        let layouts = Layouts { numbers: Vec::new(), key: cover.start.clone() };
        Some(Destination { spans, cover, writes, is_one_read: false, layouts, parent: None })
    }

    /// Returns the keys of one run of a plan. Evaluates the stable expressions that select them. The
    /// rows of a distributed table belong to the encoded `tenant`, if any, unless the plan names another.
    #[txn::boxed]
    pub async fn of_run(
        cx: &mut StatementContext<'_>,
        plan: &Plan,
        params: &[Datum],
        tenant: &[u8],
    ) -> Option<Destination> {
        let BoundKeys { spans, parent, .. } =
            BoundKeys::evaluated(cx, plan, params, tenant).await.ok()?;
        let mut found = Destination::of_spans(spans, Destination::is_writer(plan))?;
        if let Some((id, key)) = parent {
            // The parent is read for the role, and decides what its session does next.
            cx.check_needs(plan).await.ok()?;
            let engine = cx.session.engine;
            let table = engine.leases.peek(engine.database.place(id))?.into_relation()?;
            found.parent = strays::entry_of(&table, &key).map(|entry| (table, entry));
        }
        Some(found)
    }

    /// Like [`Destination::of_run`], for a plan that nobody has checked. Returns `None` if the keys depend on
    /// more than the values, or if this node does not know that the tables are unchanged.
    pub fn of_unchecked_run(
        engine: &SqlEngine,
        plan: &Plan,
        params: &[Datum],
        tenant: &[u8],
    ) -> Option<Destination> {
        let is_current = |(id, version): &(TableId, u64)| {
            engine.leases.peek(engine.database.place(*id)).is_some_and(|it| it.version == *version)
        };
        if needs_values(plan) || !plan.tables.iter().all(is_current) {
            return None;
        }
        let keys = BoundKeys::known(plan, params, tenant).filter(|it| it.parent.is_none())?;
        Destination::of_spans(keys.spans, Destination::is_writer(plan))
    }

    /// True if only [`Destination::beside_parent`] can narrow the keys.
    pub fn needs_parent(&self) -> bool {
        self.parent.is_some()
    }

    /// Reads the parent of the rows that the run inserts. Returns its shard, and its encoded tenant.
    pub async fn beside_parent(self, db: &Db) -> Option<(Destination, Vec<u8>)> {
        let (table, entry) = self.parent?;
        let read = async |at: Option<Timestamp>| {
            let mut txn = Box::new(db.begin(TxnOptions::default()));
            at.into_iter().try_for_each(|ts| txn.look_back(ts)).ok()?;
            txn.read(entry.clone(), Access::Peek).await.ok()?
        };
        // The tenant is only a guess, so any replica may answer. Only a new parent needs the leaseholder.
        let value = match db.closed_here().map(|ts| ts.saturating_sub(CLOSING_MARGIN)) {
            Some(closed) if let Some(value) = read(Some(closed)).await => value,
            _ => read(None).await?,
        };
        let Parent { tenant, .. } = Parent::of(&table, (&entry, &value)).ok()?;
        let rows = row::index_span(table.place(), table.primary_id());
        let shard = row::span_in_slot(&rows, table.shards()?.of_tenant(&tenant));
        Some((Destination::of_spans(vec![shard], self.writes)?, tenant))
    }

    /// True if the constants and parameters show that a run needs another node than `own`.
    pub fn needs_other_node(
        db: &Db,
        own: NodeId,
        (plan, params): (&Plan, &[Datum]),
        tenant: &[u8],
    ) -> bool {
        let found = BoundKeys::known(plan, params, tenant)
            .and_then(|it| Destination::of_spans(it.spans, false));
        found.is_some_and(|found| match found.leaseholders(db) {
            Leaseholders::One(node) => node != own,
            Leaseholders::Several => true,
            Leaseholders::Unknown => false,
        })
    }

    /// Returns the nodes that have the leases, as far as this node knows.
    pub fn leaseholders(&self, db: &Db) -> Leaseholders {
        match db.leaseholders(&self.cover) {
            Leaseholders::Several => {
                let each = self.spans.iter().map(|span| db.leaseholders(span));
                each.fold(Leaseholders::Unknown, Leaseholders::and)
            }
            found => found,
        }
    }

    /// Returns the node that has all the leases, or why there is none.
    pub fn leaseholder(&self, db: &Db) -> Result<NodeId, &'static str> {
        match self.leaseholders(db) {
            Leaseholders::One(node) => Ok(node),
            Leaseholders::Several => Err("the data has several leaseholders"),
            Leaseholders::Unknown => Err("this node has not located the data yet"),
        }
    }
}

/// The keys that the nodes of a plan read and write, apart from their checks and triggers.
#[derive(Default)]
struct Uses {
    spans: Vec<Range<Bytes>>,
    has_partition: bool,
    /// A scan fetches rows from another index.
    needs_rows: bool,
}

impl Uses {
    fn add(&mut self, node: &Node) {
        match node {
            // Any replica serves a plain read of a reference table.
            Node::Scan(scan) if scan.table.is_reference() && !scan.is_locking() => {}
            Node::Scan(scan) => {
                let table = &scan.table;
                let has_rows = scan.index == table.primary_id() || scan.is_index_only();
                self.has_partition |= table.family.is_partition;
                self.needs_rows |= !has_rows || scan.search.is_some();
                self.spans.push(match has_rows && scan.search.is_none() {
                    true => Spans::of_index(table, scan.index).cover(),
                    false => Spans::of_table(table).cover(),
                });
            }
            Node::Insert(insert) => self.add_insert(insert),
            _ => {}
        }
        grow_stack(|| {
            node.inputs(&mut |input, _| self.add(input));
            node.subplans().into_iter().for_each(|subplan| self.add(subplan));
        });
    }

    fn add_insert(&mut self, insert: &Insert) {
        let table = &insert.table;
        self.has_partition |= table.family.is_partition || insert.leaves.is_some();
        if insert.leaves.is_none() {
            self.spans.extend(table.indexes.iter().map(|index| new_entries(insert, index)));
        }
    }
}

fn scans_large_table(plan: &Plan) -> bool {
    let is_large = |node: &Node| {
        let Node::Scan(scan) = node else { return false };
        let stamp = plan.statistics.iter().find(|it| it.table == scan.table.id);
        let is_whole = scan.spans.is_empty() && scan.limit.is_none() && scan.search.is_none();
        is_whole && stamp.and_then(|it| it.rows) > Some(LARGE_TABLE_ROWS)
    };
    plan.root.contains(&is_large) && !plan.root.contains(&|node| matches!(node, Node::Limit(_)))
}
