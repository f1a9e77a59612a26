//! Functions that create, combine and apply `tsquery` values.

use std::collections::BTreeSet;

use sql_values::case::is_letter_or_digit;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::stack::grow_stack;
use sql_values::types::tsquery::{Connective, Node, Term, TsQuery, TsQueryBuilder, parse_with};
use sql_values::types::tsvector::{MAX_POSITION, TsVector, is_space};
use sql_values::types::{Datum, SqlType};

use super::configuration::{Configuration, current};
use super::document;
use super::matching::satisfies;
use crate::signature::*;
use crate::{EvalContext, Function};

/// An upper bound on a query's size for each byte of its text.
const GROWTH: usize = 10;

/// Replaces a term with its lexemes, as a phrase or a conjunction.
fn normalize(
    ctx: &EvalContext<'_>,
    configuration: &Configuration,
    term: Term<'_>,
    is_phrase: bool,
) -> SqlResult<TsQueryBuilder> {
    let mut query: SqlResult<TsQueryBuilder> = Ok(TsQueryBuilder::default());
    let text = String::from_utf8_lossy(term.word);
    let mut previous = None;
    configuration.analyze(&text, 0, (ctx.interrupt, ctx.session), &mut |word, position| {
        let connective = match previous.replace(position) {
            Some(previous) if is_phrase => {
                Connective::Phrase(MAX_POSITION.min(position - previous) as u16)
            }
            _ => Connective::And,
        };
        if let Ok(left) = &mut query {
            let left = std::mem::take(left);
            let right = TsQueryBuilder::term(Term { word: word.as_bytes(), ..term });
            query = right.and_then(|right| left.join(connective, right));
        }
    })?;
    ctx.spend(1).and(query)
}

fn source<'a>(ctx: &EvalContext<'_>, args: &'a [Datum]) -> SqlResult<(Configuration, &'a str)> {
    let (configuration, args) = Configuration::of_call(ctx, args)?;
    ctx.reserve(GROWTH * text(args, 0)?.len())?;
    Ok((configuration, text(args, 0)?))
}

fn plain(text: &str) -> Term<'_> {
    Term { word: text.as_bytes(), ..Term::default() }
}

/// Tells the client if a query that was made from `text` is empty. `has_terms` says whether the
/// text had any operand.
fn reported(ctx: &EvalContext<'_>, text: &str, has_terms: bool, query: Datum) -> Datum {
    if matches!(&query, Datum::Packed(_, bytes) if TsQuery::of(bytes).terms().next().is_none()) {
        let message = match has_terms {
            true => {
                "text-search query contains only stop words or doesn't contain lexemes, ignored"
                    .into()
            }
            false => format!("text-search query doesn't contain lexemes: \"{text}\""),
        };
        ctx.session.notice(SqlError::new(SqlState::SUCCESSFUL_COMPLETION, message));
    }
    query
}

fn of_operators(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (configuration, text) = source(ctx, args)?;
    let query = parse_with(text, &|term| normalize(ctx, &configuration, term, true))?;
    Ok(reported(ctx, text, !text.chars().all(is_space), query))
}

fn of_words<const PHRASE: bool>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (configuration, text) = source(ctx, args)?;
    let query = normalize(ctx, &configuration, plain(text), PHRASE)?.finish();
    Ok(reported(ctx, text, !text.is_empty(), query))
}

/// Returns the text after a leading `or`, if that is a word of its own and has a right operand.
fn after_or(text: &str) -> Option<&str> {
    let (word, rest) = text.split_at_checked(2)?;
    let operand = rest.strip_prefix(|c| !is_letter_or_digit(c) && !matches!(c, '-' | '_'))?;
    (word.eq_ignore_ascii_case("or") && !operand.chars().all(is_space)).then_some(rest)
}

/// Parses the syntax of search engines: words, quoted phrases, `or` and `-`. Any text is valid.
fn of_web_search(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let is_separator = |c: char| is_space(c) || "!&|()<".contains(c);
    let (configuration, text) = source(ctx, args)?;
    let mut rest = text;
    let mut alternatives = TsQueryBuilder::default();
    let mut required = TsQueryBuilder::default();
    while !rest.is_empty() {
        let operand = rest.trim_start_matches(|c| c == '-' || is_separator(c));
        let mut negations = rest[..rest.len() - operand.len()].matches('-');
        let (words, after) = match operand.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"').unwrap_or((quoted, "")),
            None => {
                let mut later = operand.char_indices().skip(1);
                let end = later.find(|(_, c)| is_separator(*c) || matches!(c, '"' | ':'));
                operand.split_at(end.map_or(operand.len(), |(at, _)| at))
            }
        };
        let query = normalize(ctx, &configuration, plain(words), true)?;
        let query = negations.try_fold(query, |query, _| query.negate())?;
        required = required.join(Connective::And, query)?;
        rest = after.trim_start_matches(is_separator);
        if let Some(after) = after_or(rest) {
            alternatives = alternatives.join(Connective::Or, std::mem::take(&mut required))?;
            rest = after;
        }
    }
    let query = alternatives.join(Connective::Or, required)?.finish();
    Ok(reported(ctx, text, !text.chars().all(is_separator), query))
}

fn copied(ctx: &EvalContext<'_>, args: &[Datum], at: usize) -> SqlResult<TsQueryBuilder> {
    ctx.reserve(2 * packed(args, at)?.len())?;
    Ok(TsQuery::of(packed(args, at)?).into())
}

fn join(ctx: &EvalContext<'_>, args: &[Datum], connective: Connective) -> SqlResult<Datum> {
    Ok(copied(ctx, args, 0)?.join(connective, copied(ctx, args, 1)?)?.finish())
}

fn phrase(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    join(ctx, args, Connective::phrase(args.get(2).and_then(Datum::as_i64).unwrap_or(1))?)
}

fn count_nodes(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Int4(TsQuery::of(packed(args, 0)?).nodes().count() as i32))
}

/// Tests whether the argument at `OUTER` has all the words of the other.
fn contains<const OUTER: usize>(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let words: BTreeSet<_> =
        TsQuery::of(packed(args, OUTER)?).terms().map(|own| own.word).collect();
    let mut inner = TsQuery::of(packed(args, 1 - OUTER)?).terms();
    Ok(Datum::Bool(inner.all(|term| words.contains(term.word))))
}

/// Returns the part of a query that an index can search for, which is empty if there is none.
fn without_negations(query: TsQuery<'_>) -> SqlResult<TsQueryBuilder> {
    match query.node() {
        Node::Empty | Node::Not(_) => Ok(TsQueryBuilder::default()),
        Node::Term(term) => TsQueryBuilder::term(term),
        Node::Binary(connective, left, right) => {
            let left = without_negations(left)?;
            let right = without_negations(right)?;
            match (left.is_empty() || right.is_empty(), connective) {
                (true, Connective::Or) => Ok(TsQueryBuilder::default()),
                (true, _) => left.join(Connective::And, right),
                (false, _) => left.join(connective, right),
            }
        }
    }
}

fn query_tree(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let bytes = packed(args, 0)?;
    match grow_stack(|| without_negations(TsQuery::of(bytes)))? {
        rest if rest.is_empty() && !bytes.is_empty() => Ok(Datum::text("T")),
        rest => ctx.output(SqlType::TsQuery, &rest.finish()).map(Datum::text),
    }
}

fn matches<const DOCUMENT: usize>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let document = packed(args, DOCUMENT)?;
    let query = packed(args, 1 - DOCUMENT)?;
    ctx.spend(query.len() / 256)?;
    satisfies(ctx, &TsVector::of(document), TsQuery::of(query)).map(Datum::Bool)
}

fn text_matches(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let query = match &args[1] {
        Datum::Text(_) => of_words::<false>(ctx, &args[1..])?,
        query => query.clone(),
    };
    matches::<0>(ctx, &[document::of_text(ctx, &args[..1])?, query])
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(3634, "ts_match_vq", &[TSVECTOR, TSQUERY], BOOL, matches::<0>),
    scalar(3635, "ts_match_qv", &[TSQUERY, TSVECTOR], BOOL, matches::<1>),
    scalar(3669, "tsquery_and", &[TSQUERY, TSQUERY], TSQUERY, |ctx, args| join(ctx, args, Connective::And)),
    scalar(3670, "tsquery_or", &[TSQUERY, TSQUERY], TSQUERY, |ctx, args| join(ctx, args, Connective::Or)),
    scalar(3671, "tsquery_not", &[TSQUERY], TSQUERY, |ctx, args| Ok(copied(ctx, args, 0)?.negate()?.finish())),
    scalar(3672, "numnode", &[TSQUERY], INT4, count_nodes),
    scalar(3673, "querytree", &[TSQUERY], TEXT, query_tree),
    scalar(3691, "tsq_mcontains", &[TSQUERY, TSQUERY], BOOL, contains::<0>),
    scalar(3692, "tsq_mcontained", &[TSQUERY, TSQUERY], BOOL, contains::<1>),
    scalar(3746, "to_tsquery", &[REGCONFIG, TEXT], TSQUERY, of_operators),
    scalar(3747, "plainto_tsquery", &[REGCONFIG, TEXT], TSQUERY, of_words::<false>),
    scalar(3750, "to_tsquery", &[TEXT], TSQUERY, of_operators).stable(),
    scalar(3751, "plainto_tsquery", &[TEXT], TSQUERY, of_words::<false>).stable(),
    scalar(3759, "get_current_ts_config", &[], REGCONFIG, |ctx, _| current(ctx)).stable(),
    scalar(3760, "ts_match_tt", &[TEXT, TEXT], BOOL, text_matches).stable(),
    scalar(3761, "ts_match_tq", &[TEXT, TSQUERY], BOOL, text_matches).stable(),
    scalar(5001, "phraseto_tsquery", &[TEXT], TSQUERY, of_words::<true>).stable(),
    scalar(5003, "tsquery_phrase", &[TSQUERY, TSQUERY], TSQUERY, phrase),
    scalar(5004, "tsquery_phrase", &[TSQUERY, TSQUERY, INT4], TSQUERY, phrase),
    scalar(5006, "phraseto_tsquery", &[REGCONFIG, TEXT], TSQUERY, of_words::<true>),
    scalar(5007, "websearch_to_tsquery", &[REGCONFIG, TEXT], TSQUERY, of_web_search),
    scalar(5009, "websearch_to_tsquery", &[TEXT], TSQUERY, of_web_search).stable(),
];
