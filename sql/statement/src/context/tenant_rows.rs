//! Deletes or replaces one tenant's rows, by ordinary statements in the client's transaction.
//!
//! - TENANT-ROWS-1. No other row changes: no trigger fires, and no foreign key runs its action.
//! - TENANT-ROWS-2. Foreign keys are checked after the last table, so tables may refer to each other
//!   in any order.
//! - TENANT-ROWS-3. The role owns the database and all tables of its tenants. The statements
//!   therefore need no privilege, and see all rows.
//! - TENANT-ROWS-4. The parents of the tables that lie through a foreign key are locked and listed before
//!   any write. Their children thus go with them, wherever they lie.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use sql_catalog::CatalogPreload;
use sql_catalog::descriptor::distribution::{Distribution, Kind, widest};
use sql_catalog::descriptor::{ColumnId, Descriptor, TableDescriptor, TableId};
use sql_catalog_store::databases;
use sql_exec::sink::ResultSink;
use sql_plan::{Node, node};
use sql_rows::{Row, row};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::Reservation;
use sql_values::shares::Tenant;
use sql_values::types::{Datum, SqlType, TextFormat};
use txn::db::TxnOptions;

use super::roles::exemption::{Exemption, exempt};
use super::{RunMode, RunResult, StatementContext, by_id, quote, snapshots};
use crate::sinks::Collected;

/// The most values of one statement.
const MAX_VALUES: usize = 30_000;

/// One tenant's part of a table.
pub struct TenantTable {
    /// The table.
    pub table: Arc<TableDescriptor>,
    /// The position of the column that shows whose a row is.
    pub column: usize,
    /// The values that the tenant's rows have there.
    pub owner: Owner,
}

/// What a tenant's rows have in one column.
pub enum Owner {
    /// The tenant itself.
    Tenant(Datum),
    /// The key of one of the tenant's rows in this column of this table (DISTRIBUTION-5).
    Parent((TableId, ColumnId), Arc<Keys>),
}

/// The keys of a tenant's rows in one table.
#[derive(Default)]
pub struct Keys {
    values: Vec<Datum>,
    /// Their memory stays accounted for.
    _memory: Option<Reservation>,
}

/// Converts a key to its [`widest`] type.
fn widened(value: &Datum) -> Datum {
    value.as_i64().map_or_else(|| value.clone(), Datum::Int8)
}

impl Keys {
    /// Takes the first values of some rows, which `memory` accounts for. The column has this type.
    pub fn new(rows: Vec<Row>, ty: SqlType, memory: Reservation) -> Arc<Keys> {
        let mut values = Vec::from_iter(rows.iter().filter_map(|row| row.first()).map(widened));
        values.sort_unstable_by(|a, b| widest(ty).compare(a, b));
        Arc::new(Keys { values, _memory: Some(memory) })
    }
}

impl TenantTable {
    /// Converts a tenant's text for the column at this position. No row has a tenant that its column
    /// cannot hold.
    pub fn new(table: &Arc<TableDescriptor>, column: usize, tenant: &str) -> SqlResult<Self> {
        let ty = table.columns[column].ty.base();
        let owner = Owner::Tenant(Datum::parse_text(ty, tenant, &TextFormat::UTC)?);
        Ok(TenantTable { table: table.clone(), column, owner })
    }

    /// Returns the part of a table that lies through a column. It has no rows until it gets its keys.
    fn through(table: &Arc<TableDescriptor>, column: ColumnId) -> Option<Self> {
        let key = table.key_of_column(column)?;
        let owner = Owner::Parent((key.target, key.target_columns[0]), Arc::default());
        Some(TenantTable { table: table.clone(), column: table.position(column)?, owner })
    }

    /// True if a row with this value in the column belongs to the tenant.
    pub fn matches(&self, value: &Datum) -> bool {
        let ty = self.table.columns[self.column].ty;
        !value.is_null()
            && match &self.owner {
                Owner::Tenant(tenant) => ty.compare(value, tenant).is_eq(),
                Owner::Parent(_, keys) => {
                    let value = widened(value);
                    keys.values.binary_search_by(|key| widest(ty).compare(key, &value)).is_ok()
                }
            }
    }

    /// Returns the position of this table's key, if any of `parts` belongs to the tenant through it.
    pub fn key_for(&self, parts: &[TenantTable]) -> Option<usize> {
        parts.iter().find_map(|part| match part.owner {
            Owner::Parent((table, key), _) if table == self.table.id => self.table.position(key),
            _ => None,
        })
    }

    /// Gives the keys of the tenant's rows in a table to those of `parts` that belong to it through them.
    pub fn give_keys(parts: &mut [TenantTable], parent: TableId, keys: &Arc<Keys>) {
        for part in parts {
            if let Owner::Parent((table, _), own) = &mut part.owner
                && *table == parent
            {
                *own = keys.clone();
            }
        }
    }

    /// Returns the tables among a database's objects that may have rows of a tenant. Those that others
    /// refer to come first, and a parent always precedes the tables that lie through it.
    pub fn all_in<'d>(
        objects: impl Iterator<Item = &'d Descriptor>,
        tenant: &str,
    ) -> SqlResult<Vec<TenantTable>> {
        let objects = Vec::from_iter(objects);
        let distribution = distribution_in(objects.iter().copied())?;
        let mut remaining = Vec::new();
        let mut refusal = None;
        for table in objects.iter().filter_map(|it| it.relation()).filter(|it| !it.is_partitioned())
        {
            match distribution.classify(table).0 {
                Kind::Tenant(id) if let Some(column) = table.position(id) => {
                    match TenantTable::new(table, column, tenant) {
                        Ok(part) => remaining.push(part),
                        Err(error) => refusal = Some(error),
                    }
                }
                Kind::Through(id, _) => remaining.extend(TenantTable::through(table, id)),
                _ => {}
            }
        }
        remaining.sort_by_key(|part| distribution.depth(part.table.id));
        let has_tenant = remaining.iter().any(|part| matches!(part.owner, Owner::Tenant(_)));
        if let Some(error) = refusal.filter(|_| !has_tenant) {
            return Err(error);
        }
        let mut ordered = Vec::new();
        while !remaining.is_empty() {
            let tables = remaining.iter().map(|it| &it.table);
            let waiting = tables.flat_map(|it| it.family.parents.iter().copied().chain([it.id]));
            let waiting = BTreeSet::from_iter(waiting);
            let is_ready = |TenantTable { table, .. }: &mut TenantTable| {
                let mut targets = table.foreign_keys.iter().map(|key| key.target);
                targets.all(|id| id == table.id || !waiting.contains(&id))
            };
            let count = ordered.len();
            ordered.extend(remaining.extract_if(.., is_ready));
            if ordered.len() == count {
                // The foreign keys have a cycle.
                ordered.push(remaining.remove(0));
            }
        }
        Ok(ordered)
    }

    fn name(&self, column: usize) -> String {
        quote(&self.table.columns[column].name)
    }

    /// Returns the table, as `t`.
    fn target(&self) -> String {
        format!("only {} as t", by_id(&self.table))
    }

    /// Returns the condition for the tenant's rows in `t`.
    fn condition(&self) -> String {
        match self.owner {
            Owner::Tenant(_) => format!("t.{} = $1", self.name(self.column)),
            Owner::Parent(..) => {
                format!("t.{} in (select pg_catalog.unnest($1))", self.name(self.column))
            }
        }
    }

    /// Returns the parameter of [`Self::condition`].
    fn parameter(&self) -> SqlResult<(SqlType, Datum)> {
        let ty = self.table.columns[self.column].ty;
        Ok(match &self.owner {
            Owner::Tenant(tenant) => (ty.base(), tenant.clone()),
            Owner::Parent(_, keys) => {
                let ty =
                    widest(ty).array_of().ok_or_else(|| SqlError::internal("no array type"))?;
                (ty, Datum::Array(keys.values.iter().cloned().collect()))
            }
        })
    }

    /// Locks the tenant's rows, and returns the columns at these positions.
    async fn lock(&self, cx: &mut StatementContext<'_>, columns: &[usize]) -> SqlResult<Held> {
        let list = joined(columns, ", ", |at| self.name(*at));
        let query =
            format!("select {list} from {} where {} for update", self.target(), self.condition());
        let mut found = Held { rows: Vec::new(), memory: hold(cx) };
        Box::pin(self.run(cx, &query, (&[], &[]), &mut found)).await?;
        Ok(found)
    }

    /// Runs a statement whose first parameter is that of [`Self::condition`], and leaves its checks queued. The further
    /// parameters are `rows`, which have these `columns`.
    async fn run(
        &self,
        cx: &mut StatementContext<'_>,
        text: &str,
        (columns, rows): (&[usize], &[Row]),
        sink: &mut dyn ResultSink,
    ) -> SqlResult<u64> {
        let ty = |at: &usize| self.table.columns[*at].ty.base();
        let of_rows = rows.iter().flat_map(|_| columns);
        let (first_type, first) = self.parameter()?;
        let types = Vec::from_iter([first_type].into_iter().chain(of_rows.map(ty)));
        let values = Vec::from_iter([first].into_iter().chain(rows.iter().flatten().cloned()));
        let cx = &mut exempt(cx, Exemption::NamedTables);
        let bound = cx.bind(&sql_parse::parse_query(text)?, &types).await;
        let mut plan = bound.map_err(|error| SqlError { position: None, ..error })?;
        if let Node::Insert(node::Insert { rules, .. })
        | Node::Update(node::Update { rules, .. })
        | Node::Delete(node::Delete { rules, .. }) = &mut plan.root
        {
            rules.fires.clear();
            rules.shows = None;
        }
        cx.load_names(&plan, false).await?;
        snapshots::begin_plan(cx.open, cx.session.engine, &plan, &values).await?;
        if plan.looks_up > CatalogPreload::Nothing {
            cx.open.catalog.load(&mut cx.open.txn, plan.looks_up).await?;
        }
        cx.check_leases().await?;
        match Box::pin(cx.execute_plan(&values, &plan, RunMode::Run(sink))).await {
            Ok(RunResult::Count(count)) => Ok(count),
            Ok(_) => Err(SqlError::internal("expected a row count")),
            Err(error) => Err(Box::pin(cx.redact(error)).await),
        }
    }

    /// Runs the statement that `text` makes of a VALUES list, until all `rows` have been in one.
    async fn write(
        &self,
        cx: &mut StatementContext<'_>,
        (columns, rows): (&[usize], &[Row]),
        text: impl Fn(&str) -> String,
    ) -> SqlResult<u64> {
        let mut count = 0;
        for rows in rows.chunks(MAX_VALUES / columns.len().max(1)) {
            let list = |row: usize| {
                let first = 2 + row * columns.len();
                format!("({})", joined(first..first + columns.len(), ", ", |it| format!("${it}")))
            };
            let text = text(&format!("values {}", joined(0..rows.len(), ", ", list)));
            count +=
                Box::pin(self.run(cx, &text, (columns, rows), &mut Collected::default())).await?;
        }
        Ok(count)
    }

    /// Deletes the rows, and returns their number.
    #[txn::boxed]
    pub async fn delete(&self, cx: &mut StatementContext<'_>) -> SqlResult<u64> {
        let text = format!("delete from {} where {}", self.target(), self.condition());
        self.run(cx, &text, (&[], &[]), &mut Collected::default()).await
    }

    /// Makes the rows equal to `wanted`, which have the `columns` at these positions. Writes only those
    /// that differ, and returns their number. Other columns keep their values, or get their defaults.
    #[txn::boxed]
    pub async fn replace(
        &self,
        cx: &mut StatementContext<'_>,
        columns: &[usize],
        wanted: Vec<Row>,
    ) -> SqlResult<u64> {
        let list = joined(columns, ", ", |at| self.name(*at));
        let (target, condition) = (self.target(), self.condition());
        let present = self.lock(cx, columns).await?;
        let place = |id| columns.iter().position(|at| self.table.columns[*at].id == id);
        let declared = self.table.primary_key().map(|index| &index.key);
        let key: Option<Vec<usize>> =
            declared.and_then(|key| key.iter().map(|(id, _)| place(*id)).collect());
        let mut count = 0;
        let inserted = match key {
            Some(key) => {
                let Difference { deleted, updated, assigned, inserted } =
                    Difference::between(present.rows, wanted, &key)?;
                let all = Vec::from_iter(0..columns.len());
                let source = |values: &str, places: &[usize]| {
                    format!("({values}) as v ({})", joined(places, ", ", |it| format!("c{it}")))
                };
                let pair = |it: &usize| format!("{} = v.c{it}", self.name(columns[*it]));
                let same = joined(&key, " and ", |it| format!("t.{}", pair(it)));
                let of_key = Vec::from_iter(key.iter().map(|it| columns[*it]));
                let delete = |values: &str| {
                    let source = source(values, &key);
                    format!("delete from {target} using {source} where {same} and {condition}")
                };
                count += self.write(cx, (&of_key, &deleted), delete).await?;
                let update = |values: &str| {
                    let (set, source) = (joined(&assigned, ", ", pair), source(values, &all));
                    format!("update {target} set {set} from {source} where {same} and {condition}")
                };
                count += self.write(cx, (columns, &updated), update).await?;
                inserted
            }
            // Without a key, no statement can tell equal rows apart.
            None if sorted(&present.rows)? == sorted(&wanted)? => Vec::new(),
            None => {
                count += self.delete(cx).await?;
                wanted
            }
        };
        let limits = &cx.session.engine.limits;
        if !inserted.is_empty() && limits.checks_sizes() {
            let owner = Tenant::Role(self.table.rights.own.owner);
            limits.check_size(&[Tenant::Database(self.table.database.0), owner], false).await?;
        }
        let table = by_id(&self.table);
        let insert =
            |values: &str| format!("insert into {table} ({list}) overriding system value {values}");
        Ok(count + self.write(cx, (columns, &inserted), insert).await?)
    }
}

/// Returns the distribution among a database's objects. Fails with 55000 if there is none.
pub fn distribution_in<'d>(
    objects: impl Iterator<Item = &'d Descriptor>,
) -> SqlResult<Distribution> {
    let objects = Vec::from_iter(objects);
    let mut found = objects.iter().find_map(|it| it.distribution()).cloned().ok_or_else(|| {
        let text = "the database is not distributed by tenant";
        SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text)
            .hint("Use ALTER DATABASE ... DISTRIBUTE BY first.")
    })?;
    found.follow_keys(objects.iter().filter_map(|it| it.relation()).map(|table| &**table));
    Ok(found)
}

/// Begins the statement `name`: checks TENANT-ROWS-3, and returns the tenant's tables.
#[txn::boxed]
pub async fn begin(
    cx: &mut StatementContext<'_>,
    name: &str,
    tenant: &str,
) -> SqlResult<Vec<TenantTable>> {
    cx.check_not_read_only(name)?;
    cx.current_role = cx.current_role().await?;
    let engine = cx.session.engine;
    let all = databases::all(&mut engine.db.begin(TxnOptions::default())).await?;
    let database = all.iter().find(|it| it.id == engine.database);
    let database = database.ok_or_else(|| databases::unknown(cx.session.database))?;
    let roles = cx.roles().await?;
    let rights = roles.as_ref().and_then(Descriptor::roles).map(|roles| roles.of(database));
    cx.current_role
        .check_owner(&rights.unwrap_or_default(), &format!("database {}", database.name))?;
    cx.open.catalog.browse(&mut cx.open.txn).await?;
    let mut tables = TenantTable::all_in(cx.open.catalog.known(), tenant)?;
    tables.iter().try_for_each(|it| cx.current_role.check_owns(&it.table))?;
    // TENANT-ROWS-4.
    for at in 0..tables.len() {
        let Some(key) = tables[at].key_for(&tables) else { continue };
        let Held { rows, memory } = tables[at].lock(cx, &[key]).await?;
        let parent = tables[at].table.clone();
        TenantTable::give_keys(
            &mut tables,
            parent.id,
            &Keys::new(rows, parent.columns[key].ty, memory),
        );
    }
    Ok(tables)
}

/// Ends the statement (TENANT-ROWS-2).
#[txn::boxed]
pub async fn finish(cx: &mut StatementContext<'_>) -> SqlResult<()> {
    cx.settle_without_actions().await?;
    cx.check_leases().await
}

/// Returns the account for the rows of one table, which only the node's memory limits.
pub fn hold(cx: &StatementContext<'_>) -> Reservation {
    cx.session.engine.memory.statement(usize::MAX).reserve()
}

fn joined<T>(
    items: impl IntoIterator<Item = T>,
    separator: &str,
    show: impl Fn(T) -> String,
) -> String {
    Vec::from_iter(items.into_iter().map(show)).join(separator)
}

/// Encodes values so that they are equal only if their text is, unlike 1.0 and 1.00.
fn exact<'v>(values: impl IntoIterator<Item = &'v Datum>) -> SqlResult<Vec<Option<Bytes>>> {
    let encode = |it: &Datum| (!it.is_null()).then(|| row::encode_datum(it)).transpose();
    values.into_iter().map(encode).collect()
}

fn sorted(rows: &[Row]) -> SqlResult<Vec<Vec<Option<Bytes>>>> {
    let mut all = rows.iter().map(exact).collect::<SqlResult<Vec<_>>>()?;
    all.sort_unstable();
    Ok(all)
}

/// The writes that turn some rows into others.
#[derive(Default)]
struct Difference {
    /// Only their keys.
    deleted: Vec<Row>,
    updated: Vec<Row>,
    /// The places in which any updated row differs.
    assigned: BTreeSet<usize>,
    inserted: Vec<Row>,
}

impl Difference {
    /// `key` has the places of the values that identify a row.
    fn between(present: Vec<Row>, wanted: Vec<Row>, key: &[usize]) -> SqlResult<Difference> {
        let key_of = |row: &Row| Row::from_iter(key.iter().map(|at| row[*at].clone()));
        let mut unmatched = BTreeMap::new();
        for row in present {
            unmatched.insert(exact(&key_of(&row))?, row);
        }
        let mut difference = Difference::default();
        for row in wanted {
            let Some(old) = unmatched.remove(&exact(&key_of(&row))?) else {
                difference.inserted.push(row);
                continue;
            };
            let (old, new) = (exact(&old)?, exact(&row)?);
            if old != new {
                difference.assigned.extend((0..new.len()).filter(|at| old[*at] != new[*at]));
                difference.updated.push(row);
            }
        }
        difference.deleted = unmatched.values().map(key_of).collect();
        Ok(difference)
    }
}

/// Collects rows, and accounts for them.
struct Held {
    rows: Vec<Row>,
    memory: Reservation,
}

impl ResultSink for Held {
    fn row(&mut self, row: &[Datum]) -> SqlResult<()> {
        self.memory.grow_row(row)?;
        self.rows.push(row.to_vec());
        Ok(())
    }

    fn can_discard(&self) -> bool {
        true
    }

    fn discard(&mut self) {
        self.rows.clear();
    }
}
