//! Finds the node that has a plan's data. A wrong choice costs only time.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::locality::TableLocality;
use sql_catalog::descriptor::{ColumnId, TableDescriptor, TableId};
use sql_plan::{Effects, Expr, Node, Plan, node};
use sql_rows::row;
use sql_schema::store::TxnCatalog;
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType};
use txn::NodeId;
use txn::db::Leaseholders;

use super::wire::{fingerprint, is_untyped};
use crate::context::SessionContext;
use crate::context::transaction::runs_code;

/// A scan for more rows than this takes several requests.
const PAGE_ROWS: u64 = 100;
/// A whole scan of more rows would outlast a call.
const LARGE_TABLE_ROWS: u64 = 100_000;

pub(super) const SESSION_STATE: &str = "the statement uses state of the session";
pub(super) const SEVERAL: &str = "the data has several leaseholders";
pub(super) const NO_TABLE: &str = "the statement uses no table with a home";

/// The leaseholder to which a statement goes.
pub struct Site {
    /// The node.
    pub node: NodeId,
    /// The keys that the statement is most likely to write.
    pub(super) home: Range<Bytes>,
}

/// One use of a table by a plan.
struct Access {
    table: Arc<TableDescriptor>,
    span: Range<Bytes>,
    /// The primary key, if the plan names one row.
    key: Option<Vec<Expr>>,
    /// The least number of requests that a gateway would send for it.
    requests: usize,
    is_written: bool,
}

impl Access {
    fn keys(&self, session: &SessionContext<'_>, params: &[Datum]) -> Range<Bytes> {
        let value = |expr: &Expr| match expr {
            Expr::Const(value, _) => Some(value.clone()),
            Expr::Param(at, _) => params.get(*at).cloned(),
            _ => {
                let value = session.resources.sequences.peek_ahead(sequence_of(expr)?)?;
                match expr.ty() {
                    SqlType::Int2 => value.try_into().ok().map(Datum::Int2),
                    SqlType::Int4 => value.try_into().ok().map(Datum::Int4),
                    _ => Some(Datum::Int8(value)),
                }
            }
        };
        let key = self.key.as_ref().and_then(|key| {
            let values: Vec<Datum> = key.iter().map(value).collect::<Option<_>>()?;
            row::point_key(&self.table, self.table.primary()?, &values).ok()
        });
        let key = key.filter(|key| key.len() <= row::MAX_KEY_LEN);
        key.map_or_else(|| self.span.clone(), |key| key.clone()..row::after(&key))
    }
}

/// What the choice needs to know of a plan.
#[derive(Default)]
pub(super) struct Demand {
    /// Why the plan always runs on the gateway.
    obstacle: Option<&'static str>,
    /// The written ones come first.
    accesses: Vec<Access>,
    /// Covers them all.
    cover: Range<Bytes>,
    /// The requests that belong to no access.
    requests: usize,
    pub(super) runs_code: bool,
    /// It uses a sequence.
    pub(super) draws: bool,
    /// The sequences of its table from which an INSERT is sure to draw, once for each value.
    pub(super) sure_draws: Vec<TableId>,
    pub(super) fingerprint: u64,
}

impl Demand {
    pub(super) fn of<'p>(plan: &'p Plan, catalog: &TxnCatalog) -> &'p Demand {
        plan.compiled.demand_or_init(|| Demand::new(plan, catalog))
    }

    fn new(plan: &Plan, catalog: &TxnCatalog) -> Demand {
        let runs_code = plan.tables.iter().any(|(id, _)| runs_code(catalog, *id));
        let requests = 2 * usize::from(runs_code);
        let mut demand =
            Demand { runs_code, requests, fingerprint: fingerprint(plan), ..Demand::default() };
        for root in plan.ctes.iter().chain([&plan.root]) {
            demand.add(plan, root);
            demand.draws |= root.effects() == Effects::Sequence;
            match root.effects() {
                Effects::Sequence | Effects::Session => demand.requests += 1,
                Effects::None | Effects::Tables => {}
            }
        }
        if let Node::Insert(insert) = &plan.root
            && let Node::Values(values) = &*insert.input
        {
            let owner = |id| Some(catalog.known_by_id(id)?.sequence()?.owner?.table);
            let all = values.rows.iter().flatten().filter_map(sequence_of);
            demand.sure_draws = all.filter(|id| owner(*id) == Some(insert.table.id)).collect();
        }
        let results = plan.columns.iter().map(|column| &column.ty).filter(|ty| !is_untyped(**ty));
        if plan.tables.iter().any(|(id, _)| id.0 < FIRST_USER_OID) {
            demand.obstacle = Some("the statement reads a system table");
        } else if results.chain(&plan.parameters).any(|ty| ty.may_show_names()) {
            demand.obstacle =
                Some("a value is an object's name, or a parameter is an untyped record");
        } else if demand.accesses.is_empty() && !runs_code {
            demand.obstacle = Some(NO_TABLE);
        }
        demand.accesses.sort_by_key(|access| !access.is_written);
        let spans = demand.accesses.iter().map(|access| access.span.clone());
        let cover = spans.reduce(|a, b| a.start.min(b.start)..a.end.max(b.end));
        // A function may use any table of the database.
        demand.cover =
            cover.unwrap_or_else(|| row::prefix_span(&row::database_prefix(catalog.database())));
        demand
    }

    fn add(&mut self, plan: &Plan, node: &Node) {
        match node {
            Node::Scan(scan) => self.add_scan(plan, scan),
            Node::Insert(node::Insert { table, leaves, .. })
            | Node::Update(node::Update { table, leaves, .. })
            | Node::Delete(node::Delete { table, leaves, .. })
            | Node::Merge(node::Merge { table, leaves, .. }) => match leaves {
                Some(leaves) => {
                    leaves.all.iter().for_each(|it| self.add_write(node, table, &it.table))
                }
                None => self.add_write(node, table, table),
            },
            Node::Apply(_) | Node::RecursiveUnion(_) | Node::LockRows(_) => self.requests += 1,
            _ => {}
        }
        grow_stack(|| {
            node.inputs(&mut |input, _| self.add(plan, input));
            node.subplans().into_iter().for_each(|subplan| self.add(plan, subplan));
        });
    }

    fn add_scan(&mut self, plan: &Plan, scan: &node::Scan) {
        let table = &scan.table;
        // Any replica serves a reference table.
        if table.locality() == TableLocality::Global && !scan.is_locking() {
            return;
        }
        let rows = plan.statistics.iter().find(|it| it.table == table.id).and_then(|it| it.rows);
        let is_whole = scan.spans.is_empty() && scan.limit.is_none() && scan.search.is_none();
        let has_limit = || plan.root.contains(&|node| matches!(node, Node::Limit(_)));
        if is_whole && rows > Some(LARGE_TABLE_ROWS) && !has_limit() {
            self.obstacle = Some("the statement scans a large table");
        }
        let index = table.index(scan.index).filter(|index| index.unique);
        let point = match (&scan.spans[..], index) {
            ([span], Some(index)) if span.is_point(index.key.len()) => Some(span),
            _ => None,
        };
        let is_primary = table.primary().is_some_and(|primary| primary.id == scan.index);
        let has_rows = scan.search.is_none() && (is_primary || scan.is_index_only());
        let is_page = scan.filter.is_none() && scan.limit.is_some_and(|rows| rows <= PAGE_ROWS);
        self.accesses.push(Access {
            table: table.clone(),
            span: if has_rows {
                row::index_span(table.place(), scan.index)
            } else {
                row::table_span(table.place())
            },
            key: point.filter(|_| is_primary).map(|it| it.exprs().into_iter().cloned().collect()),
            requests: if has_rows && (point.is_some() || is_page) { 1 } else { 2 },
            is_written: scan.is_locking(),
        });
    }

    /// Adds what a write of `table`, which is `target` or its partition, needs beside its scans.
    fn add_write(&mut self, node: &Node, target: &TableDescriptor, table: &Arc<TableDescriptor>) {
        let Some(primary) = table.primary() else { return };
        let position = |id: &ColumnId| {
            let name = &table.columns[table.position(*id)?].name;
            target.columns.iter().position(|column| column.name == *name)
        };
        let changes = |id: &ColumnId| match node {
            Node::Update(update) => update.assignments.iter().any(|it| Some(it.0) == position(id)),
            _ => true,
        };
        let mut add = |span, key, requests, is_written| {
            self.accesses.push(Access { table: table.clone(), span, key, requests, is_written });
        };
        if let Node::Insert(insert) = node {
            let key: Option<Vec<Expr>> = match &*insert.input {
                Node::Values(values) if values.rows.len() == 1 => primary
                    .key
                    .iter()
                    .map(|(id, _)| values.rows[0].get(position(id)?).cloned())
                    .collect(),
                _ => None,
            };
            // A hidden row ID is not checked for duplicates.
            let has_key = !table.columns.iter().any(|column| column.is_row_id());
            let mut span = row::index_span(table.place(), primary.id);
            // A sequence's next value usually follows all stored keys.
            if key.as_ref().and_then(|key| key.first()).is_some_and(|it| sequence_of(it).is_some())
                && primary.buckets == 0
                && primary.key.first().is_some_and(|(_, descends)| !descends)
            {
                span.start = [&span.start[..], &[u8::MAX]].concat().into();
            }
            add(span, key, has_key.into(), true);
        }
        for index in table.indexes.iter().filter(|index| index.id != primary.id) {
            if index.key.iter().any(|(id, _)| changes(id)) {
                add(row::index_span(table.place(), index.id), None, index.unique.into(), false);
            }
        }
        for key in table.foreign_keys.iter().filter(|_| !matches!(node, Node::Delete(_))) {
            if key.columns.iter().any(changes) {
                add(row::table_span(table.database.place(key.target)), None, 1, false);
            }
        }
        let is_referenced = table.references.iter().any(|key| key.columns.iter().any(changes));
        self.requests += usize::from(is_referenced && !matches!(node, Node::Insert(_)));
    }

    /// Returns the site, or the reason to stay on the gateway. `is_pruned` names the partitions that
    /// the parameters rule out, and `commits` says that the call would save the commit's request.
    pub(super) fn site(
        &self,
        session: &SessionContext<'_>,
        params: &[Datum],
        is_pruned: &dyn Fn(TableId) -> bool,
        commits: bool,
    ) -> Result<Site, &'static str> {
        self.obstacle.map_or(Ok(()), Err)?;
        let (db, own) = (&session.engine.db, session.engine.env.node_id);
        let used = || self.accesses.iter().filter(|access| !is_pruned(access.table.id));
        let home =
            || used().next().map_or_else(|| self.cover.clone(), |it| it.keys(session, params));
        if session.settings.present().always_runs_remotely {
            return Ok(Site { node: own, home: home() });
        }
        let requests: usize = used().take(8).map(|access| access.requests).sum();
        if requests + self.requests + usize::from(commits) < 2 {
            return Err("the statement needs only one request");
        }
        let mut found = db.leaseholders(&self.cover);
        if found == Leaseholders::Several && !self.accesses.is_empty() {
            found = used().fold(Leaseholders::Unknown, |found, access| match found {
                Leaseholders::Several => found,
                _ => found.and(db.leaseholders(&access.keys(session, params))),
            });
        }
        match found {
            Leaseholders::One(node) if node == own => Err("this node is the leaseholder"),
            Leaseholders::One(node) => Ok(Site { node, home: home() }),
            Leaseholders::Several => Err(SEVERAL),
            Leaseholders::Unknown => Err("this node has not located the data yet"),
        }
    }
}

/// Returns the sequence if the expression is its next value, possibly cast.
fn sequence_of(expr: &Expr) -> Option<TableId> {
    let Expr::Call { function, args, .. } = expr else { return None };
    function.built_in()?;
    match &args[..] {
        [Expr::Const(Datum::Oid(id), _)] if &*function.name == "nextval" => Some(TableId(*id)),
        [inner] if matches!(expr.ty(), SqlType::Int2 | SqlType::Int4) => {
            sequence_of(inner).filter(|_| inner.ty() == SqlType::Int8)
        }
        _ => None,
    }
}

/// Returns the other node that holds the leases of all these tables, if there is one.
pub(super) fn site_of_tables(session: &SessionContext<'_>, tables: &[TableId]) -> Option<Site> {
    let engine = session.engine;
    let span = |id: &TableId| row::table_span(engine.database.place(*id));
    let (home, own) = (span(tables.first()?), engine.env.node_id);
    let holders = tables.iter().map(|id| engine.db.leaseholders(&span(id)));
    match holders.fold(Leaseholders::Unknown, Leaseholders::and) {
        _ if session.settings.present().always_runs_remotely => Some(Site { node: own, home }),
        Leaseholders::One(node) if node != own => Some(Site { node, home }),
        _ => None,
    }
}

/// Returns the node to which a query that has run before would now go, unless it stays here.
pub fn other_site(session: &SessionContext<'_>, plan: &Plan, params: &[Datum]) -> Option<Site> {
    let demand = plan.compiled.demand::<Demand>();
    let demand = demand.filter(|_| !session.settings.present().never_runs_remotely)?;
    demand.site(session, params, &|_| false, false).ok()
}
