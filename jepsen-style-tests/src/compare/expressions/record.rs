//! Records PostgreSQL's results for every function, aggregate, operator and cast in
//! `sql/testdata/logic/every_call.slt`, which runs without PostgreSQL.
//!
//! Each is called on a table that includes NULLs and boundary values. One record holds its results,
//! and one more covers each kind of error. Known differences (EXPRESSIONS-2, and `forms`) are
//! omitted.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use anyhow::Context;

use super::super::Run;
use super::registry::CallSyntax;
use super::{
    Answer, COLUMNS, Expression, ExpressionGenerator, ServerPair, forms, registry, table, values,
};
use crate::rng::SeedRng;

/// Bytes of a value that a record has at most.
const MAX_VALUE: usize = 200;

const HEAD: &str = "\
# Every function, aggregate, operator and cast over values of its types, NULL and their bounds among them, with PostgreSQL 15's answers.
# Made by `jepsen-style-tests compare --expressions --postgres … --record FILE`: not to be changed by hand.

statement ok
SET TimeZone = 'UTC'
";

/// Replaces a call's arguments with columns, where the table has their types.
fn over_columns(call: Expression) -> Expression {
    let Expression::Call(callable, mut arguments, gives) = call else { return call };
    if callable.is_variadic && arguments.len() == 1 {
        // A single argument may select a different overload.
        arguments.extend(arguments.first().cloned());
    }
    // These declare `anyelement` but accept only rows.
    let wants_row =
        matches!(&callable.how, CallSyntax::Function(name) if name.contains("_populate_record"));
    let column = |(at, argument): (usize, Expression)| {
        let of = if at == 0 && wants_row { "pair" } else { argument.gives() };
        let known = values::TYPES.iter().find(|(name, _)| *name == of);
        known.map_or(argument, |(of, _)| Expression::Column(of, at % COLUMNS))
    };
    Expression::Call(callable, arguments.into_iter().enumerate().map(column).collect(), gives)
}

/// The records of one call.
async fn records(both: &ServerPair, call: &Expression) -> anyhow::Result<String> {
    let (text, mut out) = (forms::text(call), String::new());
    let expected = both.expected(&text).await.with_context(|| format!("no answer to {text}"))?;
    let (mut left_out, mut states) = (Vec::new(), BTreeSet::new());
    for (row, expected) in expected.iter().enumerate() {
        let point = format!("SELECT {text} FROM v WHERE id = {row}");
        let given = both.given(&point).await;
        let may_differ =
            |ours: &Answer| forms::is_different(call) || ours.may_differ(expected, call);
        // Ignore PostgreSQL's internal (XX) and system (58) errors.
        let is_its_own = |state: &str| state.starts_with("XX") || state.starts_with("58");
        let is_aside = matches!(expected, Answer::Error(state, _) if is_its_own(state))
            || given.iter().any(|ours| !ours.is(expected) && may_differ(ours));
        match expected {
            Answer::Value(value) if !is_aside && value.iter().all(|v| v.len() <= MAX_VALUE) => {
                continue;
            }
            Answer::Error(state, _) if !is_aside && states.insert(state) => {
                write!(out, "\nstatement error {state}\n{point}\n")?;
            }
            _ => {}
        }
        left_out.push(row.to_string());
    }
    let filter = match left_out.is_empty() {
        true => String::new(),
        false => format!(" WHERE k NOT IN ({})", left_out.join(", ")),
    };
    let query = format!("SELECT json_agg({text}::text ORDER BY id)::text FROM v{filter}");
    if left_out.len() < expected.len() {
        let answer = both.theirs.rows(&query).await?.concat().concat();
        write!(out, "\nquery\n{query}\n----\n{answer}\n")?;
    }
    Ok(out)
}

/// The whole script.
///
/// # Errors
/// When a server cannot be reached, or PostgreSQL refuses a record's query.
pub async fn script(run: &Run) -> anyhow::Result<String> {
    let both = ServerPair::connect(run, 0).await?;
    for side in [&both.ours, &both.theirs] {
        side.must("SET TimeZone = 'UTC'").await?;
    }
    let known = registry::common(&both.ours, &both.theirs).await?;
    let mut out = HEAD.to_owned();
    table().iter().try_for_each(|statement| write!(out, "\nstatement ok\n{statement}\n"))?;
    for callable in &known {
        // Seed by signature, so that adding a function leaves the other records unchanged.
        let rng = SeedRng::stream(run.seed, &format!("{callable:?}"), 0);
        let maker = ExpressionGenerator { rng: &rng, known: &known, giving: &BTreeMap::new() };
        out += &records(&both, &over_columns(maker.call(callable, 0))).await?;
    }
    Ok(out)
}
