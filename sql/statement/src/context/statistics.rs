//! Runs ANALYZE, and loads the statistics that a query of system tables shows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sql_catalog::descriptor::roles::Authority;
use sql_catalog::descriptor::{Descriptor, TableDescriptor, TableId};
use sql_catalog::function::Statistic;
use sql_catalog::system;
use sql_catalog_store::statistics::{DEFAULT_TARGET, Record, Sampler, has_rows};
use sql_parse::Maintained;
use sql_plan::{Expr, Node, Plan};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::Memory;
use sql_values::stack::grow_stack;
use sql_values::types::{Datum, SqlType};

use super::privileges::history;
use super::transaction::OpenTxn;
use super::{StatementContext, undefined};
use crate::sampled_expression::compile;

/// The columns of system tables that show a table's summary.
const SUMMARY_COLUMNS: [&str; 6] = [
    "reltuples",
    "relpages",
    "n_live_tup",
    "n_mod_since_analyze",
    "last_analyze",
    "last_autoanalyze",
];

/// Analyzes the named tables with their partitions and children, or else all tables that the role
/// may analyze. Returns warnings about the tables that it skipped.
#[txn::boxed]
pub async fn analyze(
    cx: &mut StatementContext<'_>,
    names: &[Maintained],
) -> SqlResult<Vec<SqlError>> {
    super::loads::apply_loads(cx).await?;
    let mut warnings = Vec::new();
    let target = cx.session.settings.get("default_statistics_target");
    let target = target.and_then(|target| target.parse().ok()).unwrap_or(DEFAULT_TARGET);
    let engine = cx.session.engine;
    let memory = &engine.memory;
    let interrupt = cx.session.interrupt;
    for (table, columns) in tables_to_analyze(cx, names, &mut warnings).await? {
        let sampler = Sampler { target, columns: &columns, memory, interrupt, compiler: compile };
        let OpenTxn { txn, catalog, .. } = &mut *cx.open;
        if txn.writes().has_only_read {
            match Box::pin(engine.leases.statistics().analyze(table.place(), sampler)).await {
                Err(error) if error.state == SqlState::LOCK_NOT_AVAILABLE => {
                    warnings.push(skipped(&table, "lock not available"));
                }
                result => result?,
            }
        } else if let Some(table) = catalog.table_by_id(txn, table.id).await? {
            // Another transaction would miss this one's writes, or wait for them.
            Box::pin(catalog.statistics.analyze(txn, &table, sampler)).await?;
        }
    }
    Ok(warnings)
}

/// Returns the named tables that the role may vacuum, and warnings about the others.
#[txn::boxed]
pub async fn tables_to_vacuum(
    cx: &mut StatementContext<'_>,
    names: &[Maintained],
) -> SqlResult<(Vec<Maintained>, Vec<SqlError>)> {
    let role = cx.current_role().await?.bound;
    let roles = if role.is_some() { cx.roles().await? } else { None };
    let database = roles.as_ref().and_then(|roles| roles.roles()).map(|roles| &roles.database);
    let mut allowed = Vec::new();
    let mut warnings = Vec::new();
    for named in names {
        let mark = cx.open.catalog.mark_locks();
        let table = cx.find_table(&named.name).await?.ok_or_else(|| undefined(&named.name))?;
        let is_allowed = role.as_ref().is_none_or(|role| {
            role.may_maintain(&table.rights.own) || database.is_some_and(|rights| role.owns(rights))
        });
        if is_allowed {
            allowed.push(named.clone());
        } else {
            cx.open.catalog.release_leases(&mut cx.open.txn, mark);
            warnings.push(skipped(&table, "only table or database owner can vacuum it"));
        }
    }
    Ok((allowed, warnings))
}

async fn tables_to_analyze(
    cx: &mut StatementContext<'_>,
    names: &[Maintained],
    warnings: &mut Vec<SqlError>,
) -> SqlResult<Vec<(Arc<TableDescriptor>, Vec<String>)>> {
    let role = cx.current_role().await?.bound;
    let roles = if role.is_some() { cx.roles().await? } else { None };
    let database = roles.as_ref().and_then(|roles| roles.roles()).map(|roles| &roles.database);
    let may_analyze = |table: &TableDescriptor| {
        role.as_ref().is_none_or(|role| {
            role.may_maintain(&table.rights.own) || database.is_some_and(|rights| role.owns(rights))
        })
    };
    if names.is_empty() {
        cx.open.catalog.browse(&mut cx.open.txn).await?;
        let own_schema = cx.session.settings.present().temporary.as_deref();
        let tables = cx.open.catalog.known().filter_map(Descriptor::relation).filter(|table| {
            let is_visible = !table.is_temporary() || own_schema == Some(table.schema.as_str());
            has_rows(table) && is_visible && may_analyze(table)
        });
        return Ok(tables.map(|table| (table.clone(), Vec::new())).collect());
    }
    let mut unvisited = Vec::new();
    let mut alone = Vec::new();
    for Maintained { name, only, columns } in names {
        let mark = cx.open.catalog.mark_locks();
        let table = cx.find_table(name).await?.ok_or_else(|| undefined(name))?;
        if !may_analyze(&table) {
            cx.open.catalog.release_leases(&mut cx.open.txn, mark);
            warnings.push(skipped(&table, "only table or database owner can analyze it"));
        } else if table.is_stored() {
            check_columns(&table, columns)?;
            if *only { alone.push((table, columns)) } else { unvisited.push((table, columns)) }
        } else if !table.is_virtual() {
            warnings.push(skipped(&table, "cannot analyze non-tables or special system tables"));
        }
    }
    let mut tables = BTreeMap::new();
    while let Some((table, columns)) = unvisited.pop() {
        if tables.insert((table.id, columns), table.clone()).is_none() {
            for child in &table.family.children {
                let child = cx.open.catalog.table_by_id(&mut cx.open.txn, child.table).await?;
                unvisited.extend(child.map(|child| (child, columns)));
            }
        }
    }
    tables.extend(alone.into_iter().map(|(table, columns)| ((table.id, columns), table)));
    tables.retain(|_, table| has_rows(table));
    Ok(tables.into_iter().map(|((_, columns), table)| (table, columns.clone())).collect())
}

fn check_columns(table: &TableDescriptor, names: &[String]) -> SqlResult<()> {
    for (at, name) in names.iter().enumerate() {
        let (state, fault) = if !table.columns.iter().any(|it| !it.hidden && it.name == *name) {
            (SqlState::UNDEFINED_COLUMN, "does not exist")
        } else if names[..at].contains(name) {
            (SqlState::DUPLICATE_COLUMN, "appears more than once")
        } else {
            continue;
        };
        let text = format!("column \"{name}\" of relation \"{}\" {fault}", table.name);
        return Err(SqlError::new(state, text));
    }
    Ok(())
}

fn skipped(table: &TableDescriptor, reason: &str) -> SqlError {
    SqlError::new(SqlState::WARNING, format!("skipping \"{}\" --- {reason}", table.name))
}

/// Returns the name or OID that an expression consists of, apart from conversions to OID types.
fn given_key<'e>(expr: &'e Expr, params: &'e [Datum]) -> Option<&'e Datum> {
    let value = match expr {
        Expr::Const(value, _) => value,
        Expr::Param(at, _) => params.get(*at)?,
        Expr::Cast { input, ty: SqlType::Oid | SqlType::RegClass, .. } => given_key(input, params)?,
        Expr::Call { function, args, ty: SqlType::Oid | SqlType::RegClass }
            if matches!(&*function.name, "oid" | "regclass" | "to_regclass")
                && let [input] = &args[..] =>
        {
            given_key(input, params)?
        }
        _ => return None,
    };
    matches!(value, Datum::Text(_) | Datum::Oid(_)).then_some(value)
}

/// Returns false if a [`given_key`] means neither a table nor one of its indexes. A text may be
/// qualified, quoted or a number.
fn may_select(key: &Datum, table: &TableDescriptor) -> bool {
    let indexes = table.indexes.iter().map(|index| (index.oid, &index.name));
    let mut relations = indexes.chain([(table.id.0, &table.name)]);
    match key {
        Datum::Oid(wanted) => relations.any(|(oid, _)| oid == *wanted),
        Datum::Text(text) => {
            let fold = |text: &str| text.replace('"', "").to_ascii_lowercase();
            let text = fold(text);
            text.trim().parse::<u32>().is_ok()
                || relations.any(|(_, name)| !name.is_empty() && text.contains(&fold(name)))
        }
        _ => true,
    }
}

/// The statistics that a plan reads through system tables.
#[derive(Default)]
struct Shown {
    /// It reads the summaries of all tables.
    summaries: bool,
    /// The names and OIDs that select the other tables whose summaries it reads.
    summarized: Vec<Datum>,
    /// The names of the tables whose distributions it reads. `None` stands for all tables.
    distributions: BTreeSet<Option<Arc<str>>>,
}

impl Shown {
    fn add(&mut self, node: &Node, params: &[Datum]) {
        if let Node::VirtualScan(scan) = node {
            let column = |slot: usize| {
                let at = scan.columns.get(slot).and_then(|id| scan.table.position(*id));
                at.map_or("", |at| scan.table.columns[at].name.as_str())
            };
            if (0..scan.columns.len()).any(|slot| SUMMARY_COLUMNS.contains(&column(slot))) {
                let key = scan.equalities().into_iter().find_map(|(slot, value)| {
                    let is_key = matches!(column(slot), "oid" | "relid" | "relname");
                    given_key(value, params).filter(|_| is_key)
                });
                self.summaries |= key.is_none();
                self.summarized.extend(key.cloned());
            }
            if matches!(
                scan.table.name.as_str(),
                "pg_stats" | "pg_stats_ext" | "pg_stats_ext_exprs"
            ) {
                let name = scan.equalities().into_iter().find_map(|(slot, value)| {
                    let value = match value {
                        Expr::Const(value, _) => value,
                        Expr::Param(at, _) => params.get(*at)?,
                        _ => return None,
                    };
                    let Datum::Text(name) = value else { return None };
                    (column(slot) == "tablename").then(|| name.clone())
                });
                self.distributions.insert(name);
            }
        }
        grow_stack(|| {
            node.inputs(&mut |input, _| self.add(input, params));
            node.subplans().into_iter().for_each(|plan| self.add(plan, params));
        });
    }
}

/// Reads the statistics of the loaded descriptors, if the plan shows any. `memory` limits their
/// size.
pub(super) async fn load(
    open: &mut OpenTxn,
    plan: &Plan,
    params: &[Datum],
    memory: &Memory,
    role: &Option<Arc<Authority>>,
) -> SqlResult<BTreeMap<TableId, Record>> {
    let mut shown = Shown::default();
    plan.ctes.iter().chain([&plan.root]).for_each(|node| shown.add(node, params));
    // The `pg_stat_get_…` functions read this view without a scan.
    let mut read = plan.tables.iter().filter_map(|(id, _)| system::table_by_id(*id));
    shown.summaries |= read.any(|table| table.name == Statistic::TABLES);
    if !shown.summaries && shown.summarized.is_empty() && shown.distributions.is_empty() {
        return Ok(BTreeMap::new());
    }
    let mut tables = Vec::new();
    let mut with_columns = BTreeSet::new();
    for table in
        open.catalog.known().filter_map(Descriptor::relation).filter(|table| has_rows(table))
    {
        if shown
            .distributions
            .iter()
            .any(|name| name.as_deref().is_none_or(|name| name == table.name))
        {
            with_columns.insert(table.id);
        } else if !shown.summaries && !shown.summarized.iter().any(|key| may_select(key, table)) {
            continue;
        }
        tables.push(table.place());
    }
    if let Some(role) = role {
        for id in &with_columns {
            let old = open.catalog.known_by_id(*id).and_then(Descriptor::relation);
            let Some(old) = old.cloned() else { continue };
            if !history::may_see_statistics(open, &old, role).await? {
                tables.retain(|table| table.id != *id);
            }
        }
    }
    if tables.is_empty() {
        return Ok(BTreeMap::new());
    }
    let OpenTxn { txn, catalog, .. } = open;
    catalog
        .statistics
        .read(txn, &tables, &with_columns, &mut memory.statement(usize::MAX).reserve())
        .await
}
