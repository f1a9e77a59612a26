//! `\sf` and `\sv`: the statement that recreates a function or a view, in psql's layout.

use std::io::Write;

use anyhow::{Context, ensure};
use postgres_protocol::escape::escape_literal;

use crate::Shell;
use crate::pager::Output;
use crate::statement::fetch;

/// Gives NULL for a relation that is no view.
const VIEW: &str = r"SELECT CASE WHEN c.relkind = 'v' THEN concat('CREATE OR REPLACE VIEW ',
    quote_ident(n.nspname), '.', quote_ident(c.relname),
    E'\n WITH (' || (SELECT string_agg(split_part(o, '=', 1) || '='
    || quote_literal(split_part(o, '=', 2)), ', ') FROM unnest(c.reloptions) AS o
    WHERE o NOT LIKE 'check_option=%') || ')',
    E' AS\n', rtrim(pg_get_viewdef(c.oid, true), ';'),
    CASE WHEN 'check_option=local' = ANY (c.reloptions) THEN E'\n WITH LOCAL CHECK OPTION'
    WHEN 'check_option=cascaded' = ANY (c.reloptions) THEN E'\n WITH CASCADED CHECK OPTION' END)
    END FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid =";

/// The first line of a function's body starts with one of these.
const BODY_STARTS: [&str; 3] = ["AS ", "BEGIN ", "RETURN "];

/// Runs `\sf` or `\sv`. With `+` it numbers the lines. Returns false after reporting a failure.
pub(crate) fn show(shell: &mut Shell<'_>, command: &str, name: &str) -> anyhow::Result<bool> {
    let is_view = command.starts_with("sv");
    let usage = if is_view { "VIEW" } else { "FUNCTION[(TYPE, ...)]" };
    ensure!(!name.is_empty(), "usage: \\{command} {usage}");
    let literal = escape_literal(name);
    let query = match (is_view, name.contains('(')) {
        (true, _) => format!("{VIEW} {literal}::regclass::oid"),
        (false, true) => format!("SELECT pg_get_functiondef({literal}::regprocedure::oid)"),
        (false, false) => format!("SELECT pg_get_functiondef({literal}::regproc::oid)"),
    };
    let Some(found) = fetch(shell, &query)? else { return Ok(false) };
    let text = found.rows.into_iter().flatten().flatten().next();
    let kind = if is_view { "view" } else { "function with a definition" };
    let text = text.with_context(|| format!("{name} is not a {kind}"))?;
    let mut out = Output::open(shell)?;
    // A function's numbers start at its body, as do those of its error messages.
    let mut number = 0;
    for line in text.split_terminator('\n') {
        if is_view || number > 0 || BODY_STARTS.iter().any(|start| line.starts_with(start)) {
            number += 1;
        }
        match (command.ends_with('+'), number) {
            (false, _) => writeln!(out, "{line}")?,
            (true, 0) => writeln!(out, "{:7} {line}", "")?,
            (true, _) => writeln!(out, "{number:<7} {line}")?,
        }
    }
    out.close(shell)?;
    Ok(true)
}
