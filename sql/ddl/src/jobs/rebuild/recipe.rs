//! What a build stages, and how it derives the entries from stored rows.

use bytes::Bytes;
use sql_catalog::descriptor::{ColumnId, IndexId};
use sql_catalog_store::staging::change_log_of;
use sql_planner::bind::as_generated;
use sql_records::jobs::Job;
use sql_rows::{Row, row};
use sql_statement::context::editor::{CatalogEditor, DataEditor};
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use crate::change::Table;
use crate::computed::computed;
use crate::jobs::backfill;
use crate::{index_values, rows, xmin};

pub(super) struct Recipe {
    /// The descriptor at the start.
    pub(super) table: Table,
    pub(super) replaced: Vec<IndexId>,
    /// The prefix of the change log, which is also the key of the token (REBUILD-2).
    pub(super) log: Bytes,
    /// The hidden columns to compute.
    computed: Vec<ColumnId>,
    /// The mark of the staged rows (TRANSITION-3), if they become visible before their transition ends.
    mark: Option<i64>,
}

impl Recipe {
    /// Returns `None` if the job must work in batches.
    pub(super) fn of(job: &Job, table: &Table) -> Option<Recipe> {
        let mut recipe = Recipe {
            table: table.clone(),
            replaced: Vec::new(),
            log: row::index_prefix(table.place(), change_log_of(job.id)).into(),
            computed: Vec::new(),
            mark: None,
        };
        if let Some(transition) = backfill::transition_of(job, table) {
            recipe.mark = transition.mark.filter(|_| !job.parts.is_empty());
            if recipe.mark.is_some() || !transition.moves_rows {
                recipe.replaced.push(table.primary_id());
            }
            recipe.replaced.extend(table.building.iter().map(|index| index.id));
            recipe.computed.extend(backfill::shadow_columns(transition));
            return Some(recipe);
        }
        let index = &table.building[backfill::building_of(job, table)?];
        // Another build may be reading the rows, or may overwrite their amendments.
        if table.building.len() > 1 && !index_values::left_to_job(table, index).is_empty() {
            return None;
        }
        recipe.replaced.push(index.id);
        Some(recipe)
    }

    /// Returns whether two recipes of one job give the same entries.
    pub(super) fn is_like(&self, other: &Recipe) -> bool {
        let [one, two] = [self, other].map(|Recipe { table, replaced, computed, .. }| {
            (table.used_column_ids(), table.primary_id(), &table.columns, replaced, computed)
        });
        one == two
    }

    /// Returns whether the stored rows need no conversion.
    pub(super) fn is_plain(&self) -> bool {
        let checks = self.table.layout.transition.iter().any(|next| !next.checks.is_empty());
        self.computed.is_empty() && self.mark.is_none() && !checks
    }

    /// Decodes stored rows, gives them their hidden values, and checks them against the new schema.
    pub(super) async fn convert(
        &self,
        cx: &mut DataEditor<'_>,
        stored: &[&[u8]],
    ) -> SqlResult<Vec<Row>> {
        let table = &self.table;
        let rows = stored.iter().map(|value| xmin::decode_row(table, value));
        let rows = rows.collect::<SqlResult<Vec<Row>>>()?;
        let mut rows = computed(cx, table, &self.computed, &rows).await?.unwrap_or(rows);
        if let Some(transition) = &table.layout.transition {
            let mark = self.mark.map_or(Datum::Null, Datum::Int8);
            rows.iter_mut().filter_map(|row| row.last_mut()).for_each(|last| *last = mark.clone());
            backfill::check_next_form(cx, table, transition, &rows).await?;
        }
        Ok(rows)
    }

    /// Returns whether converting a row again yields the same entries.
    pub(super) async fn is_repeatable(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<bool> {
        let table = &self.table;
        for (at, column) in table.columns.iter().enumerate() {
            if self.computed.contains(&column.id)
                && let Some(text) = table.generation(column)
            {
                let value = rows::generated_value(cx, table, &text, &column.name, column.ty);
                if !as_generated(table, at, value.await?).is_immutable() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Returns whether converting a row again yields the same keys, which a round relies on.
    pub(super) async fn has_stable_keys(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<bool> {
        Ok(self.table.building.is_empty() || self.is_repeatable(cx).await?)
    }
}
