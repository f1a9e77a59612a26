//! Extracts the terms of stored values, and the terms that a condition requires of them.

use sql_catalog::function::EvalContext;
use sql_plan::KeyRange;
use sql_plan::search::{SearchOperator as O, TermKind as K};
use sql_rows::row::encode_key_datum;
use sql_values::error::{SqlError, SqlResult};
use sql_values::trigram;
use sql_values::types::json::{Json, text_of};
use sql_values::types::jsonpath::Path;
use sql_values::types::tsquery::{Connective, Node, TsQuery};
use sql_values::types::tsvector::TsVector;
use sql_values::types::{Datum, SqlType, hstore, ltree};

use super::exact::is_exact;
use super::interval::{self, Interval};
use super::json::{self, PathQuery};
use super::key::{MAX_TERM_BYTES, TermSpace};
use super::query::{MAX_DEPTH, Query};

/// The term of an array without elements.
const EMPTY_ARRAY: &[u8] = &[];
/// The approximate memory of a query's term.
const TERM_BYTES: usize = 256;

fn scalar_term(ty: SqlType, value: &Datum) -> SqlResult<Vec<u8>> {
    let mut term = Vec::new();
    encode_key_datum(&mut term, ty, value, false)?;
    Ok(term)
}

fn trigram_term(trigram: u32) -> [u8; 3] {
    let [_, term @ ..] = trigram.to_be_bytes();
    term
}

/// Emits the terms of a value that is not NULL, possibly with duplicates.
pub(super) fn of_value(
    kind: K,
    ty: SqlType,
    value: &Datum,
    emit: &mut dyn FnMut(&[u8]),
) -> SqlResult<()> {
    match (kind, value) {
        (K::Scalar, _) => emit(&scalar_term(ty, value)?),
        (K::Vector(_) | K::Bits(_), _) => emit(&[]),
        (K::Elements, Datum::Array(values)) if values.is_empty() => emit(EMPTY_ARRAY),
        (K::Elements, Datum::Array(values)) => {
            for value in values.iter() {
                emit(&scalar_term(ty.element().unwrap_or(ty), value)?);
            }
        }
        (K::JsonPaths, Datum::Packed(_, bytes)) => json::path_terms(Json::of(bytes), emit)?,
        (K::JsonPathsAndKeys, Datum::Packed(_, bytes)) => {
            json::key_terms(Json::of(bytes), emit);
            json::path_terms(Json::of(bytes), emit)?;
        }
        (K::Pairs, Datum::Packed(_, bytes)) => {
            for (key, value) in hstore::pairs(bytes) {
                emit(&json::key_term(key));
                emit(&json::pair_term(key, value));
            }
        }
        (K::LabelPath, Datum::Packed(_, path)) => emit(path),
        (K::Extents, Datum::Packed(id, bytes)) => super::extents::terms(*id, bytes, emit)?,
        (K::Lexemes, Datum::Packed(_, bytes)) => {
            TsVector::of(bytes).lexemes().for_each(|lexeme| emit(lexeme.word));
        }
        (K::Trigrams, Datum::Text(text)) => {
            trigram::of_text(text).into_iter().for_each(|trigram| emit(&trigram_term(trigram)));
        }
        (K::Range, _) => match Interval::of(ty, value)? {
            Some(interval) => interval.terms(emit),
            None => emit(interval::EMPTY),
        },
        _ => return Err(SqlError::internal(format!("cannot index {} as {kind:?}", ty.name()))),
    }
    Ok(())
}

/// Returns the query for a range of scalars.
pub(crate) fn of_range(space: &TermSpace, ty: SqlType, range: &KeyRange) -> SqlResult<Query> {
    if let Some(value) = range.equal.first() {
        return Ok(Query::term(space, &scalar_term(ty, value)?));
    }
    let term = |bound: &Option<(Datum, bool)>| {
        bound.as_ref().map_or(Ok(Vec::new()), |(value, _)| scalar_term(ty, value))
    };
    Ok(Query::spans(space, vec![space.between(&term(&range.lower)?, &term(&range.upper)?)]))
}

/// Returns the query for `column operator value`.
pub(crate) fn of_condition(
    space: &TermSpace,
    (kind, ty): (K, SqlType),
    operator: O,
    value: &Datum,
    ctx: &EvalContext<'_>,
) -> SqlResult<Query> {
    let term = |term: &[u8]| Query::term(space, term);
    let terms_as = |kind| -> SqlResult<Vec<Query>> {
        let mut all = std::collections::BTreeSet::new();
        of_value(kind, ty, value, &mut |term| _ = all.insert(term.to_vec()))?;
        ctx.reserve(all.len() * TERM_BYTES)?;
        Ok(all.iter().map(|one| term(one)).collect())
    };
    let like = |pattern: &str| {
        let trigrams = trigram::of_like_pattern(pattern).into_iter();
        Query::sample_of_all(trigrams.map(|trigram| term(&trigram_term(trigram))).collect())
    };
    Ok(match (kind, operator, value) {
        (_, _, Datum::Null) => Query::NOTHING,
        (K::Elements, O::Contains, Datum::Array(all)) if all.is_empty() => Query::Unrestricted,
        (K::Elements, O::Contains | O::Equals, _) => Query::all(terms_as(kind)?),
        (K::Elements, O::Overlaps, _) => Query::any(terms_as(kind)?),
        (K::Elements, O::ContainedBy, _) => {
            Query::any(vec![Query::any(terms_as(kind)?), term(EMPTY_ARRAY)])
        }
        (K::JsonPaths | K::JsonPathsAndKeys, O::Contains, _) => {
            match Query::all(terms_as(K::JsonPaths)?) {
                Query::Unrestricted => Query::all(terms_as(kind)?),
                query => query,
            }
        }
        (K::JsonPaths | K::JsonPathsAndKeys, O::PathExists, Datum::Packed(_, path)) => {
            PathQuery::new(space).exists(&Path::parse(text_of(path))?.expr)
        }
        (K::JsonPaths | K::JsonPathsAndKeys, O::Matches, Datum::Packed(_, path)) => {
            PathQuery::new(space).holds(&Path::parse(text_of(path))?.expr)
        }
        (K::Pairs, O::Contains, Datum::Packed(_, bytes)) => {
            let pairs = hstore::pairs(bytes);
            Query::all(pairs.map(|(key, value)| term(&json::pair_term(key, value))).collect())
        }
        (_, O::HasKey, Datum::Text(key)) => term(&json::key_term(key)),
        (_, O::HasAnyKey | O::HasAllKeys, Datum::Array(keys)) => {
            let keys = keys.iter().filter_map(|key| match key {
                Datum::Text(key) => Some(term(&json::key_term(key))),
                _ => None,
            });
            let combine = if operator == O::HasAnyKey { Query::any } else { Query::all };
            combine(keys.collect())
        }
        (K::Lexemes, _, Datum::Packed(_, bytes)) => {
            of_tsquery(space, TsQuery::of(bytes), is_exact((kind, ty), operator, value), 0)
        }
        (K::Trigrams, O::Equals, _) => Query::sample_of_all(terms_as(kind)?),
        (K::Trigrams, O::Like, Datum::Text(pattern)) => like(pattern),
        (K::Trigrams, O::ILike, Datum::Text(pattern)) => like(&without_context(pattern)),
        (K::Trigrams, O::Regex | O::IRegex, Datum::Text(regex)) => match like_patterns(regex) {
            Some(patterns) => Query::any(patterns.iter().map(|pattern| like(pattern)).collect()),
            None => Query::Unrestricted,
        },
        (K::Trigrams, O::Similar | O::WordSimilar | O::StrictWordSimilar, _) => {
            let terms = terms_as(kind)?;
            Query::at_least(shared_trigrams(operator, terms.len(), ctx), terms)
        }
        (K::LabelPath, _, Datum::Packed(_, bytes)) => of_label_path(space, operator, bytes),
        (K::Extents, _, Datum::Packed(id, bytes)) => {
            super::extents::overlapping(space, *id, bytes)?
        }
        (K::Range, ..) => of_range_operator(space, ty, operator, value)?,
        _ => Query::Unrestricted,
    })
}

/// Returns how many of a search string's trigrams a similar string must have.
fn shared_trigrams(operator: O, trigrams: usize, ctx: &EvalContext<'_>) -> usize {
    /// The operators compute in single precision.
    const ROUNDING: f64 = 1.0 - 1e-6;
    let threshold = ctx.session.setting(match operator {
        O::Similar => "pg_trgm.similarity_threshold",
        O::WordSimilar => "pg_trgm.word_similarity_threshold",
        _ => "pg_trgm.strict_word_similarity_threshold",
    });
    let threshold: f64 = threshold.and_then(|text| text.parse().ok()).unwrap_or(0.0);
    (threshold * ROUNDING * trigrams.max(1) as f64).ceil() as usize
}

/// Returns the query for an `ltree` column and a stored path or pattern.
fn of_label_path(space: &TermSpace, operator: O, bytes: &[u8]) -> Query {
    let descendants = |path: &[u8]| match path {
        [] => Query::Unrestricted,
        _ => Query::spans(space, vec![space.between(path, path)]),
    };
    match operator {
        O::Equals => Query::term(space, bytes),
        O::ContainedBy => descendants(bytes),
        O::Regex => descendants(&ltree::fixed_prefix(bytes)),
        O::Contains => {
            // Longer ancestors are truncated to the same term as the path itself.
            let short =
                ltree::ancestors(bytes).take_while(|it| it.len() < bytes.len().min(MAX_TERM_BYTES));
            Query::any(short.chain([bytes]).map(|path| Query::term(space, path)).collect())
        }
        _ => Query::Unrestricted,
    }
}

fn of_range_operator(
    space: &TermSpace,
    ty: SqlType,
    operator: O,
    value: &Datum,
) -> SqlResult<Query> {
    let is_collection = |ty: SqlType| ty.element().is_some() || ty.subtype().is_some();
    let interval = match value {
        // An element could not be told from a range.
        _ if ty.underlying().subtype().is_none_or(|it| is_collection(it.underlying())) => {
            return Ok(Query::Unrestricted);
        }
        Datum::Range(_) | Datum::Array(_) => Interval::of(ty, value)?,
        element => Some(Interval::of_element(ty, element)?),
    };
    let overlapping = |interval: Interval| Query::spans(space, interval.overlapping(space));
    let empty = Query::term(space, interval::EMPTY);
    Ok(match (operator, interval) {
        (O::Contains, None) => Query::Unrestricted,
        (O::ContainedBy | O::Equals, None) => empty,
        (_, None) => Query::NOTHING,
        (O::Contains | O::Equals, Some(it)) => overlapping(Interval { last: it.first, ..it }),
        (O::ContainedBy, Some(it)) => Query::any(vec![overlapping(it), empty]),
        (O::Adjacent, Some(it)) => overlapping(it.widened()),
        (_, Some(it)) => overlapping(it),
    })
}

fn of_tsquery(space: &TermSpace, query: TsQuery<'_>, may_negate: bool, depth: usize) -> Query {
    let is_or = |connective: &Connective| matches!(connective, Connective::Or);
    match query.node() {
        Node::Empty => Query::NOTHING,
        Node::Term(term) if term.is_prefix => {
            Query::spans(space, vec![space.between(term.word, term.word)])
        }
        Node::Term(term) => Query::term(space, term.word),
        Node::Binary(outer, left, right) if depth < MAX_DEPTH => {
            let mut stack = vec![right, left];
            let mut parts = Vec::new();
            while let Some(next) = stack.pop() {
                match next.node() {
                    Node::Binary(inner, left, right) if is_or(&inner) == is_or(&outer) => {
                        stack.extend([right, left]);
                    }
                    _ => parts.push(of_tsquery(space, next, may_negate, depth + 1)),
                }
            }
            if is_or(&outer) { Query::any(parts) } else { Query::all(parts) }
        }
        Node::Not(term) if may_negate => {
            Query::Without(Box::new(of_tsquery(space, term, false, depth)))
        }
        Node::Not(_) | Node::Binary(..) => Query::Unrestricted,
    }
}

/// Replaces the characters that ICU lowers differently from the index with wildcards.
fn without_context(pattern: &str) -> String {
    let varies = ['Σ', 'σ', 'ς', 'İ', '\u{307}'];
    // The wildcard must not take the place of an escaped character.
    match pattern.contains(varies) && pattern.contains('\\') {
        true => "%".to_owned(),
        false => pattern.replace(varies, "%"),
    }
}

/// Returns LIKE patterns, one of which matches wherever a regular expression does. Returns `None`
/// for groups, classes, counts and escapes.
fn like_patterns(regex: &str) -> Option<Vec<String>> {
    let pattern = |branch: &str| {
        let mut pattern = String::from("%");
        for c in branch.chars() {
            if matches!(c, '*' | '?') {
                pattern.pop();
            }
            pattern.push(if c.is_ascii_alphanumeric() { c } else { '%' });
        }
        pattern + "%"
    };
    let is_simple = !regex.contains(['(', '[', '{', '\\']) && !regex.starts_with('*');
    is_simple.then(|| regex.split('|').map(pattern).collect())
}
