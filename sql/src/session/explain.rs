//! EXPLAIN of a query, of EXECUTE or of a distribution.

use sql_exec::sink::ResultSink;
use sql_parse::{Ddl, ExplainFormat, ExplainOptions, Statement};
use sql_statement::context::explain::explain;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::portal::{current_of, listing};
use super::{Mode, Session};

/// Sends the plan of `statement`. `text` is the whole EXPLAIN statement.
pub(super) async fn run(
    session: &mut Session,
    options: &ExplainOptions,
    (statement, text): (&Statement, &str),
    mode: Mode<'_>,
    sink: &mut dyn ResultSink,
) -> SqlResult<()> {
    if let Statement::Ddl(Ddl::Distribute(change)) = statement {
        if options.analyze || options.format != ExplainFormat::Text {
            return Err(SqlError::unsupported("ANALYZE or FORMAT in EXPLAIN ALTER DATABASE"));
        }
        let mut cx = session.statement_context()?;
        let lines = sql_ddl::explain_distribution(&mut cx.editor(), change).await?;
        sink.columns(&[sql_statement::explain::column(options)])?;
        return lines.into_iter().try_for_each(|line| sink.row(&[Datum::text(line)]));
    }
    let call = match statement {
        Statement::Execute { name, arguments } => {
            Some(session.prepared_call(name, arguments).await?)
        }
        _ => None,
    };
    let (statement, text, types, params) = match &call {
        Some((prepared, arguments)) => {
            (prepared.statement(), prepared.text(), &prepared.types[..], &arguments.values[..])
        }
        None => (Some(statement), text, mode.types, mode.params),
    };
    let Some(Statement::Query(query)) = statement else {
        return Err(SqlError::unsupported("EXPLAIN of anything but a query"));
    };
    let is_plain = call.as_ref().is_none_or(|(_, arguments)| !arguments.may_have_written());
    session.ensure_open();
    session.set_alone(mode.last && (call.is_none() || options.network && is_plain));
    let started = session.engine.env.clock.monotonic();
    let plan = session.statement_context()?.plan(query, text, types).await?;
    let plan = session.statement_context()?.custom_plan(plan, params).await?;
    let planning_time = session.engine.env.clock.monotonic().saturating_sub(started);
    let positioned = match options.analyze {
        true => current_of::with_position(&session.portals, query, &plan, params)?,
        false => None,
    };
    let params = positioned.as_deref().unwrap_or(params);
    if options.analyze {
        if plan.parameters.len() > params.len() {
            let text = format!("there is no parameter ${}", params.len() + 1);
            return Err(SqlError::new(SqlState::UNDEFINED_PARAMETER, text));
        }
        if plan.writes {
            session.read_ahead().await?;
        }
        listing::capture(session, &plan);
    }
    let arguments = call.as_ref().map(|(_, arguments)| arguments);
    let column = sql_statement::explain::column(options);
    let node = session.node_for(&plan, params).await;
    if options.analyze {
        session.note_route(&plan, params);
    }
    let cx = &mut session.statement_context()?;
    let explained = explain(cx, &plan, params, arguments, options, planning_time).await?;
    // Other databases keep the output that existing programs parse.
    let has_regions = session.engine.regions().is_some();
    if options.analyze && mode.last && (has_regions || options.network) {
        // The implicit commit is often a write's only round trip, so it precedes the count.
        session.apply_call_effects(sink)?;
        session.finish_implicit(sink).await?;
    }
    let trips = session.recorder.round_trips();
    let mut rows = explained.rows(&plan, options, has_regions.then_some(trips.regions));
    if options.network {
        let place = node
            .map_or_else(|reason| format!("gateway ({reason})"), |node| format!("node {}", node.0));
        sql_statement::explain::add_network(&mut rows, options, &place, trips.nodes);
    }
    sink.columns(&[column])?;
    rows.into_iter().try_for_each(|row| sink.row(&[row]))
}
