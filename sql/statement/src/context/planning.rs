//! Plans and binds queries, and checks that a cached plan still fits the catalog.

mod called_objects;
pub(super) mod descriptors;
mod lookup;
mod plan_cache;
mod validity;
mod warm_up;

use std::sync::Arc;

use sql_catalog::CatalogPreload;
use sql_catalog::descriptor::definition::FIRST_USER_OID;
use sql_catalog::descriptor::{Descriptor, Header, TableDescriptor, TableId};
use sql_catalog_store::store::concurrent_change;
use sql_parse::{self as parse, Query};
use sql_plan::{Expr, Plan, PlanOptions};
use sql_planner::Output;
use sql_planner::bind::{self, Environment};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::{Datum, SqlType};
use txn::Mutant;

use super::StatementContext;
use super::footprint::Footprint;
use super::footprint::pruned::{Acquisition, Selection};
use super::footprint::reached::Reached;
use super::names::has_names;
use super::transaction::OpenTxn;
use crate::boxed::pin_in_place;
use crate::plan_cache::Shape;

impl StatementContext<'_> {
    /// Returns the plan of a query, from the cache if its tables are still the same.
    #[txn::boxed]
    pub async fn plan(
        &mut self,
        query: &Query,
        text: &str,
        parameters: &[SqlType],
    ) -> SqlResult<Arc<Plan>> {
        if let Some(literals) = &query.literals {
            return plan_cache::plan_with_literals(self, query, literals).await;
        }
        self.plan_shaped(query, text, parameters, Shape::Plain).await.map(|(plan, _)| plan)
    }

    /// Returns the plan and whether table versions alone decide its reuse: it is cacheable and
    /// needs no other catalog data.
    #[txn::boxed]
    pub async fn plan_shaped(
        &mut self,
        query: &Query,
        text: &str,
        parameters: &[SqlType],
        shape: Shape,
    ) -> SqlResult<(Arc<Plan>, bool)> {
        let present = self.session.settings.present();
        let shape = match (shape, present.without) {
            (Shape::Plain, Some(what)) => Shape::Without(what),
            (shape, _) => shape,
        };
        let mut key = plan_cache::key(self, text, parameters, shape.clone());
        key.describe(&query.source_map, present);
        if let Some(plan) = plan_cache::find(self, &key).await? {
            let shows_names = self.load_names(&plan, has_names(text)).await?;
            return Ok((plan, !shows_names));
        }
        let names_objects = self.load_named(text).await?;
        let options = plan_cache::options(self, text);
        let (mut plan, is_cacheable) =
            self.bind_shaped(query, parameters, &shape, &options).await?;
        let shows_names = self.load_names(&plan, names_objects).await?;
        if shows_names {
            plan.looks_up = plan.looks_up.max(CatalogPreload::Objects);
        }
        let plan = Arc::new(plan);
        // An uncommitted version may be rolled back and its number reused.
        let may_keep = !self.open.catalog.is_changing() && is_cacheable;
        if may_keep {
            plan_cache::keep(self, key, plan.clone());
        }
        Ok((plan, may_keep && !shows_names))
    }

    /// Browses the catalog if `text` mentions an OID alias type, and returns whether it does. The
    /// binder then acquires no object that a literal only names, and so waits for no change of it.
    pub(super) async fn load_named(&mut self, text: &str) -> SqlResult<bool> {
        let has_names = has_names(text);
        if has_names {
            self.open.catalog.browse(&mut self.open.txn).await?;
        }
        Ok(has_names)
    }

    /// Loads the catalog if the plan may display OIDs as names, and returns whether it may.
    pub(super) async fn load_names(&mut self, plan: &Plan, in_text: bool) -> SqlResult<bool> {
        // A query of system tables alone loads what it needs whenever it runs.
        let is_system = |(id, _): &(TableId, u64)| id.0 < FIRST_USER_OID;
        if plan.looks_up >= CatalogPreload::Objects
            && !plan.tables.is_empty()
            && plan.tables.iter().all(is_system)
        {
            return Ok(false);
        }
        let mut shows = in_text || plan.columns.iter().any(|column| column.ty.holds_names());
        // Partitions have the columns of their parents.
        let tables = plan.variants.common_tables.as_ref().unwrap_or(&plan.tables);
        for (id, _) in tables.iter().filter(|(id, _)| id.0 >= FIRST_USER_OID) {
            // The plan has acquired the tables that it accesses.
            let OpenTxn { txn, catalog, .. } = &mut *self.open;
            let table = catalog.glance(txn, *id).await?.and_then(Descriptor::into_relation);
            let view = table.as_ref().and_then(|table| table.view());
            shows |= view.is_some_and(|view| has_names(&view.query));
            let mut columns = table.iter().flat_map(|table| &table.columns);
            shows |= columns.any(|column| column.ty.holds_names());
        }
        if shows {
            self.open.catalog.browse(&mut self.open.txn).await?;
        }
        Ok(shows)
    }

    /// Acquires the tables of a plan, and returns whether they are as the plan assumes (CONTEXT-1).
    pub async fn is_current(&mut self, plan: &Plan) -> SqlResult<bool> {
        plan.types.hold();
        let mut is_renewed = false;
        for (schema, name) in &plan.absent_names {
            let OpenTxn { txn, catalog, .. } = &mut *self.open;
            if catalog.lacks_overloads(schema, name) {
                continue;
            }
            if plan.absent_names.len() > 1 && !std::mem::replace(&mut is_renewed, true) {
                catalog.renew_overloads(txn, &plan.absent_names).await?;
            }
            if !catalog.lacks_overloads(schema, name)
                && catalog.descriptor(txn, schema, name).await?.is_some()
            {
                return Ok(false);
            }
        }
        // A session with `debug_plan_without` is the reference of a test.
        if let Some(footprint) = Footprint::of(plan)
            && self.session.settings.present().without.is_none()
            && self.open.catalog.acquire_shared(&mut self.open.txn, &footprint.tables)
        {
            return Ok(true);
        }
        let cold = warm_up::cold_tables(self, plan);
        if !cold.is_empty() {
            pin_in_place(|| warm_up::for_plan(self, plan, cold)).await?;
        }
        let (written, selection) = match self.defers_leaves {
            true => (Reached::targets(plan), Selection::Fixed),
            false => (Reached::by(plan, &[]), Selection::By(&[])),
        };
        pin_in_place(|| self.acquire_tables(plan, &written, selection)).await
    }

    /// Makes planning in this context acquire none of the partitions that the parameters decide
    /// about. [`Self::plan_for_values`] must precede the execution if
    /// [`super::footprint::needs_values`] is true.
    pub fn defer_leaves(&mut self) {
        self.defers_leaves = true;
    }

    /// Acquires the partitions that a run with these parameters uses. Returns false if the
    /// statement must be planned again.
    pub(super) async fn acquire_leaves(
        &mut self,
        plan: &Plan,
        params: &[Datum],
    ) -> SqlResult<bool> {
        self.defers_leaves = false;
        self.acquire_tables(plan, &Reached::by(plan, params), Selection::By(params)).await
    }

    /// Acquires a plan's tables, the `written` ones as a writer. Returns whether they are current.
    async fn acquire_tables(
        &mut self,
        plan: &Plan,
        written: &Reached,
        selection: Selection<'_>,
    ) -> SqlResult<bool> {
        let common = plan.variants.common_tables.as_ref();
        let tables =
            common.filter(|_| !matches!(selection, Selection::By(_))).unwrap_or(&plan.tables);
        let mut acquisition = Acquisition::new(plan, tables, written, selection);
        for (id, version) in tables.iter().filter(|(id, _)| id.0 >= FIRST_USER_OID) {
            let OpenTxn { txn, catalog, .. } = &mut *self.open;
            let table = acquisition.table(catalog, txn, (*id, *version)).await?;
            let is_same = |table: &Header| {
                table.version == *version
                    || self.session.engine.env.mutation(Mutant::PlanOfOldSchema)
            };
            if !table.as_deref().is_some_and(is_same) {
                if written.tables.contains(id) {
                    // A default partition changes when its parent gains another one.
                    self.open.catalog.recheck_children();
                }
                return Ok(false);
            }
        }
        written.keeps_defaults(&mut self.open.catalog, &mut self.open.txn).await
    }

    /// Binds a query.
    pub(super) async fn bind(&mut self, query: &Query, parameters: &[SqlType]) -> SqlResult<Plan> {
        let options = PlanOptions::default();
        self.bind_shaped(query, parameters, &Shape::Plain, &options).await.map(|(plan, _)| plan)
    }

    /// Binds a query and returns whether `is_current` can validate its names later.
    async fn bind_shaped(
        &mut self,
        query: &Query,
        parameters: &[SqlType],
        shape: &Shape,
        options: &PlanOptions,
    ) -> SqlResult<(Plan, bool)> {
        let output = match shape {
            Shape::Plain => Output::Plain,
            Shape::Without(what) => Output::Without(*what),
            Shape::Template(_) | Shape::ForRole(..) => {
                return Err(SqlError::internal("only a cache key"));
            }
            Shape::WithKeys => Output::WithKeys,
            Shape::As(types) => Output::As(types),
            Shape::Value(ty) => Output::Value(*ty),
        };
        let plan = |environment: &Environment<'_>| {
            let (plan, types) = plan_cache::owning(parameters, shape, || {
                sql_planner::plan_with(query, output, options, environment)
            });
            let mut plan = plan?;
            plan.types = types;
            plan.statistics = environment.catalog.statistics_used();
            Ok(plan)
        };
        let mut attempts = 0;
        let needed = self.open.catalog.looked_up();
        loop {
            // The binder may have seen descriptors that were only browsed. Each attempt acquires one.
            let (mut bound, absent) = descriptors::bind_plan(self, parameters, &plan).await?;
            // Naming a table, as in `pg_relation_size('t')`, needs no privilege and must block nobody.
            let mut unused = &self.open.catalog.looked_up() - &needed;
            for (id, _) in &bound.tables {
                unused.remove(id);
            }
            unused.into_iter().for_each(|id| self.open.catalog.release_looked_up(id));
            if self.is_current(&bound).await? {
                self.open.catalog.check_one_version(&self.open.txn).await?;
                let is_cacheable = absent.is_some();
                bound.absent_names = absent.unwrap_or_default();
                return Ok((bound, is_cacheable));
            }
            attempts += 1;
            if attempts > bound.tables.len() {
                return Err(concurrent_change());
            }
        }
    }

    /// Binds a stored condition over the columns of a table, whose descriptor need not be written.
    #[txn::boxed]
    pub async fn bind_condition(
        &mut self,
        text: &str,
        table: &Arc<TableDescriptor>,
    ) -> SqlResult<Expr> {
        let expression = parse::parse_expression(text)?;
        self.bind_with(&[], |environment| bind::bind_check(&expression, table, environment)).await
    }

    /// Runs a binding closure, and acquires the descriptors that it has used.
    pub async fn bind_with<T>(
        &mut self,
        parameters: &[SqlType],
        bind: impl Fn(&Environment<'_>) -> SqlResult<T>,
    ) -> SqlResult<T> {
        descriptors::bind(self, parameters, bind).await.map(|(bound, _)| bound)
    }
}
