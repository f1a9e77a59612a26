//! `pg_rewrite`, which has a `_RETURN` rule for each view.

use std::sync::Arc;

use sql_catalog::descriptor::TableDescriptor;
use sql_catalog::function::EvalContext;
use sql_catalog::system::rule_oid;
use sql_planner::bind::view_column_sources;
use sql_settings::view::for_definitions;
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::{Builder, letter, lookup, text};

pub(super) fn rules(rows: &mut Builder<'_>, ctx: &EvalContext<'_>) -> SqlResult<()> {
    for view in lookup::relations(rows, ctx)?.iter().filter(|table| table.view().is_some()) {
        ctx.spend(1)?;
        add_row!(
            rows,
            [
                ("oid", Datum::Oid(rule_oid(view))),
                ("rulename", text("_RETURN")),
                ("ev_class", Datum::Oid(view.id.0)),
                ("ev_type", letter('1')),
                ("ev_enabled", letter('O')),
                ("is_instead", Datum::Bool(true)),
                ("ev_action", text(action(view, ctx))),
            ]
        );
    }
    Ok(())
}

/// Returns the part of PostgreSQL's query tree that names the source of each column. PostgREST
/// parses it to find the keys of views.
fn action(view: &Arc<TableDescriptor>, ctx: &EvalContext<'_>) -> String {
    // One view that no longer binds must not make the catalog unreadable.
    let sources = view_column_sources(view, &for_definitions(ctx.catalog)).unwrap_or_default();
    let columns = view.columns.iter().filter(|column| !column.hidden);
    let entries = columns.zip(sources).map(|(own, source)| {
        let (table, column) = source.map_or((0, 0), |(table, column)| (table.0, column.0));
        format!("{{TARGETENTRY :resno {} :resorigtbl {table} :resorigcol {column}}}", own.id.0)
    });
    format!("({{QUERY :targetList ({})}})", entries.collect::<Vec<_>>().join(" "))
}
