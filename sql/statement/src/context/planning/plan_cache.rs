//! Finds a statement's plan in the node's cache, by its text or by its template.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use sql_parse::{Literals, Query, Script, Statement};
use sql_plan::{Plan, PlanOptions};
use sql_planner::bind::{Environment, literal_type};
use sql_planner::template;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, Held, SqlType, TextFormat};

use super::descriptors;
use crate::context::{SessionContext, StatementContext};
use crate::plan_cache::{PlanKey, Shape};

/// A template without a shared plan is tried at doubling intervals of up to this many statements.
const MAX_RETRY_INTERVAL: u32 = 1_024;

pub(in crate::context) fn key(
    cx: &StatementContext<'_>,
    text: &str,
    parameters: &[SqlType],
    shape: Shape,
) -> PlanKey {
    PlanKey { arguments: cx.arguments.clone(), ..client_key(&cx.session, text, parameters, shape) }
}

/// Returns the key of a statement outside any function.
fn client_key(
    session: &SessionContext<'_>,
    text: &str,
    parameters: &[SqlType],
    shape: Shape,
) -> PlanKey {
    let present = session.settings.present();
    // The binder checks `xml` literals. No statement's own text contains a NUL.
    let mut text = [text, if present.style.xml_documents { "\0document" } else { "" }].concat();
    if let stamp @ 1.. = present.planning.stamp() {
        text += &format!("\0options {stamp}");
    }
    PlanKey {
        database: session.engine.database,
        text,
        is_bound: false,
        search_path: present.search_path.clone(),
        shadows: present.shadows,
        dates: present.style.order,
        version: present.version,
        shape,
        parameters: parameters.to_vec(),
        arguments: None,
    }
}

/// Returns the settings and hints for a statement.
pub(in crate::context) fn options(cx: &StatementContext<'_>, text: &str) -> PlanOptions {
    let query_id = || sql_auth::normalize::planned_query_id(text);
    let options = cx.session.settings.present().planning.options(cx.session.database, &query_id);
    PlanOptions {
        time: Some(cx.session.statement_time),
        trusts_checks: true,
        tolerates_stale_entries: tolerates_stale_entries(cx),
        ..options
    }
}

/// See [`PlanOptions::tolerates_stale_entries`]. A function may have been called from a block.
pub(in crate::context) fn tolerates_stale_entries(cx: &StatementContext<'_>) -> bool {
    cx.open.txn.isolation() != txn::db::Isolation::Serializable
        || !(cx.open.explicit || cx.calls.is_nested())
}

/// Binds a plan, and also returns the owner of its types and of those in its key.
pub(super) fn owning<T>(
    parameters: &[SqlType],
    shape: &Shape,
    bind: impl FnOnce() -> T,
) -> (T, Held) {
    Held::collect(|| {
        parameters.iter().chain(shape.results()).for_each(|ty| ty.hold());
        bind()
    })
}

fn for_role(session: &SessionContext<'_>, key: &PlanKey) -> PlanKey {
    let role = session.identity.name(session.settings.present()).to_owned();
    PlanKey { shape: Shape::ForRole(role, Box::new(key.shape.clone())), ..key.clone() }
}

/// Caches a plan. A plan over a table with row security gets a second entry for the current role,
/// so that roles with different policies do not evict each other's plans.
pub(in crate::context) fn keep(cx: &StatementContext<'_>, key: PlanKey, plan: Arc<Plan>) {
    if !plan.row_security.is_empty() {
        cx.session.engine.keep(for_role(&cx.session, &key), plan.clone());
    }
    cx.session.engine.keep(key, plan);
}

fn unchecked(session: &SessionContext<'_>, key: &PlanKey) -> Option<Arc<Plan>> {
    let plan = session.engine.cached(key)?;
    match plan.row_security.is_empty() {
        true => Some(plan),
        false => session.engine.cached(&for_role(session, key)).or(Some(plan)),
    }
}

impl SessionContext<'_> {
    /// Returns the cached plan of a client's query that begins a transaction, and the parameters that its
    /// literals give. The plan may be outdated, and the role may have no right to run it.
    pub fn unchecked_plan(
        &self,
        (query, text): (&Query, &str),
        types: &[SqlType],
    ) -> Option<(Arc<Plan>, Vec<Datum>)> {
        let present = self.settings.present();
        let Some(literals) = &query.literals else {
            let mut key = client_key(self, text, types, Shape::Plain);
            key.describe(&query.source_map, present);
            return Some((unchecked(self, &key)?, Vec::new()));
        };
        let types = literal_types(literals).ok()?;
        let key = client_key(self, &literals.template, &types, Shape::Template(true));
        let plan = unchecked(self, &key)?;
        let format =
            || TextFormat::new(&present.time_zone, self.statement_time).with_style(present.style);
        let params = template::plain_parameters(&plan, literals, format)?;
        Some((plan, params))
    }
}

/// Returns the cached plan if it is valid for this transaction and role.
pub(in crate::context) async fn find(
    cx: &mut StatementContext<'_>,
    key: &PlanKey,
) -> SqlResult<Option<Arc<Plan>>> {
    let Some(plan) = unchecked(&cx.session, key) else { return Ok(None) };
    let has_other_types =
        plan.parameters.iter().zip(&key.parameters).any(|(old, new)| old.is_other_version_of(*new));
    let is_valid = !has_other_types && cx.may_reuse(&plan).await?;
    Ok(is_valid.then_some(plan))
}

fn literal_types(literals: &Literals) -> SqlResult<Vec<SqlType>> {
    literals.values.iter().map(literal_type).collect()
}

fn template_key(cx: &StatementContext<'_>, literals: &Literals) -> SqlResult<PlanKey> {
    let types = literal_types(literals)?;
    Ok(key(cx, &literals.template, &types, Shape::Template(tolerates_stale_entries(cx))))
}

impl StatementContext<'_> {
    /// Plans a query that has the syntax tree of its template. Returns the shared plan and its
    /// parameters, or else a plan of the query's own text.
    #[txn::boxed]
    pub async fn plan_template(
        &mut self,
        query: &Query,
        literals: &Literals,
    ) -> SqlResult<(Arc<Plan>, Vec<Datum>)> {
        let mut key = None;
        // A session with `debug_plan_without` is the reference of a test.
        if self.session.settings.present().without.is_none() {
            let wanted = template_key(self, literals)?;
            match find(self, &wanted).await? {
                Some(plan) => {
                    if plan.parameters.contains(&SqlType::RegClass) {
                        self.open.catalog.browse(&mut self.open.txn).await?;
                    }
                    let environment = Environment {
                        catalog: &self.view(),
                        functions: sql_functions::registry(),
                        parameters: &[],
                        arguments: None,
                        keeps_calls: false,
                    };
                    let values =
                        template::parameters(&plan, query, self.open.started, &environment);
                    if let Some(values) = values {
                        return Ok((plan, values));
                    }
                }
                None => key = Some(wanted),
            }
        }
        Ok((Box::pin(plan_original(self, query, literals, key)).await?, Vec::new()))
    }
}

/// Plans a query from its own text, and replaces its template's plan, which may be outdated.
pub(super) async fn plan_with_literals(
    cx: &mut StatementContext<'_>,
    query: &Query,
    literals: &Literals,
) -> SqlResult<Arc<Plan>> {
    let key = template_key(cx, literals)?;
    let key = cx.session.settings.present().without.is_none().then_some(key);
    Box::pin(plan_original(cx, query, literals, key)).await
}

/// Plans a query from its own text. With `template_key`, also tries to cache its template's plan.
async fn plan_original(
    cx: &mut StatementContext<'_>,
    query: &Query,
    literals: &Literals,
    template_key: Option<PlanKey>,
) -> SqlResult<Arc<Plan>> {
    let parsed = Script::read_one(&literals.source)?;
    let Statement::Query(original) = &parsed.statement else {
        return Err(SqlError::internal("a statement differs from its template"));
    };
    let (plan, is_reusable) = cx.plan_shaped(original, &parsed.text, &[], Shape::Plain).await?;
    let is_reusable = is_reusable && !cx.open.catalog.is_changing();
    let Some(key) = template_key.filter(|_| is_reusable) else { return Ok(plan) };
    let misses = literals.misses.fetch_add(1, Ordering::Relaxed) % MAX_RETRY_INTERVAL;
    if !(misses + 1).is_power_of_two() {
        return Ok(plan);
    }
    let options = options(cx, &parsed.text);
    let share = |environment: &Environment<'_>| {
        let (shared, types) =
            Held::collect(|| template::plan(query, original, &options, environment));
        Ok(shared.map(|mut shared| {
            shared.types = types;
            shared.statistics = environment.catalog.statistics_used();
            shared
        }))
    };
    cx.load_named(&parsed.text).await?;
    let (shared, absent_names) = descriptors::bind(cx, &key.parameters, share).await?;
    if let (Some(mut shared), Some(absent_names)) = (shared, absent_names) {
        shared.absent_names = absent_names;
        literals.misses.store(0, Ordering::Relaxed);
        keep(cx, key, Arc::new(shared));
    }
    Ok(plan)
}
