//! Binds a statement or an expression, and acquires the descriptors that it uses.
//!
//! The binder reads a snapshot of the catalog and never waits. It runs again if the snapshot
//! (`sql_catalog_store::store::definitions`) or the statistics were outdated, if a table's row security
//! needs a decision, or if a stored query needs a [`respelling`].

use sql_catalog::CatalogView;
use sql_catalog::descriptor::Descriptor;
use sql_catalog_store::store::{Binding, Confirmation, QualifiedName, concurrent_change};
use sql_exec::ExecContext;
use sql_plan::Plan;
use sql_planner::bind::Environment;
use sql_settings::view::{PolicyDecisions, Respellings};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::SqlType;

use super::warm_up;
use crate::context::StatementContext;
use crate::context::privileges::row_security;
use crate::context::transaction::OpenTxn;
use crate::respelling;

/// Limit on the attempts that end with [`Confirmation::Unsettled`].
const MAX_UNSETTLED: usize = 16;

/// A result of the binder, with `StatementCatalog::absent_names`.
type Bound<T> = SqlResult<(T, Option<Vec<QualifiedName>>)>;

/// Runs `bind`, and acquires the objects that it has looked up.
pub(crate) async fn bind<T>(
    cx: &mut StatementContext<'_>,
    parameters: &[SqlType],
    bind: impl Fn(&Environment<'_>) -> SqlResult<T>,
) -> Bound<T> {
    attempt(cx, parameters, bind, |_| None).await
}

/// As [`bind`], for a whole statement. A cold node then also prepares for running the plan.
pub(super) async fn bind_plan(
    cx: &mut StatementContext<'_>,
    parameters: &[SqlType],
    planner: impl Fn(&Environment<'_>) -> SqlResult<Plan>,
) -> Bound<Plan> {
    attempt(cx, parameters, planner, |plan| Some(plan)).await
}

/// This is compiled for each caller, so all other work belongs in [`Attempts::accepts`].
async fn attempt<T>(
    cx: &mut StatementContext<'_>,
    parameters: &[SqlType],
    bind: impl Fn(&Environment<'_>) -> SqlResult<T>,
    as_plan: fn(&T) -> Option<&Plan>,
) -> Bound<T> {
    let mut attempts = Attempts::begin(cx).await?;
    loop {
        attempts.binding.begin_attempt();
        let (bound, absent_names, respellings) = {
            let view = cx.view().for_binding(&attempts.binding);
            let view = view.with_policies(&attempts.policies).with_interrupt(cx.session.interrupt);
            let view = view.with_respellings(&attempts.respellings);
            let bound = bind(&Environment {
                catalog: &view,
                functions: sql_functions::registry(),
                parameters,
                arguments: cx.arguments.as_deref(),
                keeps_calls: false,
            });
            let respellings = attempts.further_respellings(bound.as_ref().err(), &view);
            (bound.map(Box::new), view.absent_names(), respellings)
        };
        let outcome = bound.as_deref().map(as_plan);
        if attempts.accepts(cx, outcome).await? && !attempts.respell(respellings) {
            return Ok((*bound?, absent_names));
        }
    }
}

/// What the attempts to bind one statement have learned.
struct Attempts {
    binding: Binding,
    policies: PolicyDecisions,
    respellings: Respellings,
    has_refreshed: bool,
    /// An attempt has been repeated for newer statistics.
    has_replanned: bool,
    unsettled: usize,
}

impl Attempts {
    #[txn::boxed]
    async fn begin(cx: &mut StatementContext<'_>) -> SqlResult<Attempts> {
        if !cx.session.identity.is_first(cx.session.settings.present()) {
            // Name resolution skips the schemas that the role may not use, and depends on its name.
            let table = cx.roles().await?;
            if let Some(roles) = table.as_ref().and_then(|table| table.roles()) {
                cx.follow_renames(roles).await?;
            }
        }
        let mut policies = PolicyDecisions::default();
        policies.is_historical = cx.open.past().is_some();
        let binding = Binding::new(&cx.open.catalog);
        Ok(Attempts {
            binding,
            policies,
            respellings: Respellings::new(),
            has_refreshed: false,
            has_replanned: false,
            unsettled: 0,
        })
    }

    /// Returns the respellings that may avoid the attempt's `error`. Their lookups join the attempt's,
    /// so they count only if [`Self::accepts`] agrees.
    fn further_respellings(
        &self,
        error: Option<&SqlError>,
        catalog: &dyn CatalogView,
    ) -> Respellings {
        if !error.is_some_and(respelling::may_mend) {
            return Respellings::new();
        }
        let functions = sql_functions::registry();
        let environment = Environment {
            catalog,
            functions,
            parameters: &[],
            arguments: None,
            keeps_calls: false,
        };
        // The attempt has stopped at the first earlier form, and so has not found the objects behind
        // it. Binding a respelling finds them, and they may need their own respellings first.
        let mut tried = 0;
        loop {
            let objects = self.objects();
            if objects.len() == tried {
                return Respellings::new();
            }
            let further = respelling::further(&objects, &self.respellings, &environment);
            if !further.is_empty() {
                return further;
            }
            tried = objects.len();
        }
    }

    /// Returns the descriptors that the attempt has used so far, each once.
    fn objects(&self) -> Vec<Descriptor> {
        let mut objects = self.binding.found();
        // A historical read also applies the policies of today's descriptor.
        objects.extend(self.policies.made.values().flatten().map(|it| it.source.clone().into()));
        objects.sort_by_key(|it| (it.id, it.version));
        objects.dedup_by_key(|it| (it.id, it.version));
        objects
    }

    /// Gives the next attempt further respellings. Returns whether there are any.
    fn respell(&mut self, further: Respellings) -> bool {
        let has_any = !further.is_empty();
        for (object, texts) in further {
            self.respellings.entry(object).or_default().extend(texts);
        }
        has_any
    }

    /// Returns whether the last attempt's plan or error counts. If not, prepares the next attempt.
    #[txn::boxed]
    async fn accepts(
        &mut self,
        cx: &mut StatementContext<'_>,
        outcome: Result<Option<&Plan>, &SqlError>,
    ) -> SqlResult<bool> {
        let undecided = self.policies.take_wanted();
        // The binder stops at the first unknown name. A newer snapshot may have them all.
        let is_unknown = outcome.is_err() && self.binding.may_lack_objects();
        if is_unknown && cx.open.catalog.refreshes_early() && self.refresh(cx).await {
            return Ok(false);
        }
        if cx.open.catalog.leases_together(&cx.open.txn) {
            Box::pin(warm_up::for_binding(cx, &self.binding, outcome.ok().flatten())).await?;
        }
        let OpenTxn { txn, catalog, .. } = &mut *cx.open;
        let confirmation = catalog.confirm(txn, &mut self.binding, cx.session.interrupt).await?;
        self.unsettled += usize::from(confirmation == Confirmation::Unsettled);
        if self.unsettled == MAX_UNSETTLED {
            return Err(concurrent_change());
        }
        if confirmation != Confirmation::Confirmed {
            if self.binding.is_outdated() {
                self.refresh(cx).await;
            }
            return Ok(false);
        }
        catalog.check_one_version(txn).await?;
        if !undecided.is_empty() {
            for access in undecided {
                let decision = Box::pin(row_security::decide(cx, access)).await?;
                self.policies.made.insert(access, decision);
            }
            return Ok(false);
        }
        if let Ok(plan) = outcome {
            // A node loads a table's statistics with its first lease, and so after the first attempt.
            let is_informed = plan.is_none_or(|it| catalog.statistics.are_current(&it.statistics));
            return Ok(is_informed || std::mem::replace(&mut self.has_replanned, true));
        }
        // An index may have been added or renamed since an earlier statement leased its table.
        match catalog.refresh_leased(txn).await? {
            true => Ok(false),
            false if catalog.has_broken_reference() => Err(concurrent_change()),
            false => Ok(true),
        }
    }

    /// Refreshes the node's snapshot, at most once. Returns whether it has changed.
    async fn refresh(&mut self, cx: &mut StatementContext<'_>) -> bool {
        let OpenTxn { txn, catalog, .. } = &mut *cx.open;
        if std::mem::replace(&mut self.has_refreshed, true) {
            return false;
        }
        catalog.refresh_node_view(txn).await;
        self.binding.update(catalog)
    }
}

/// Fails if one of [`Plan::object_names`] names no object.
pub(crate) fn resolve_names(plan: &Plan, context: &ExecContext<'_>) -> SqlResult<()> {
    plan.object_names.iter().try_for_each(|(name, ty)| {
        context.eval.cast(name.clone(), SqlType::Text, *ty, true).map(drop)
    })
}
