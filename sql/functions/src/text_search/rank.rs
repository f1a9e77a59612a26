//! `ts_rank` and `ts_rank_cd`. Applications compare ranks with thresholds, so each step uses the
//! floating-point precision that yields PostgreSQL's numbers.

use std::f64::consts::LN_2;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::tsquery::{Connective, Node, Term, TsQuery};
use sql_values::types::tsvector::{Lexeme, MAX_POSITION, Position, TsVector};
use sql_values::types::{Array, Datum, TypeId};

use super::matching::{Searchable, names, satisfies};
use crate::signature::*;
use crate::{EvalContext, Function, ParamType};

const WEIGHTS: ParamType = ParamType::Exact(TypeId::Float4.array());
const DEFAULT_WEIGHTS: [f32; 4] = [0.1, 0.2, 0.4, 1.0];
/// The sum of `1 / n²` over all positive `n`.
const SERIES_LIMIT: f64 = 1.644_934_066_85;

/// The bits of the normalization argument, named after what they divide the rank by.
const LOG_LENGTH: i64 = 1;
const LENGTH: i64 = 2;
const COVER_DISTANCE: i64 = 4;
const LEXEMES: i64 = 8;
const LOG_LEXEMES: i64 = 16;
const RANK_PLUS_ONE: i64 = 32;

fn weights_of(given: &Array) -> SqlResult<[f32; 4]> {
    let refused = |state, what| SqlError::new(state, format!("array of weight {what}"));
    if given.is_nested() || given.is_empty() {
        return Err(refused(SqlState::ARRAY_SUBSCRIPT_ERROR, "must be one-dimensional"));
    }
    if given.len() < 4 {
        return Err(refused(SqlState::ARRAY_SUBSCRIPT_ERROR, "is too short"));
    }
    let mut weights = DEFAULT_WEIGHTS;
    for (weight, given) in weights.iter_mut().zip(given.iter()) {
        match given.as_f64() {
            None => {
                return Err(refused(SqlState::NULL_VALUE_NOT_ALLOWED, "must not contain nulls"));
            }
            Some(given @ 0.0..=1.0) => *weight = given as f32,
            Some(given) if given > 1.0 => {
                return Err(SqlError::new(
                    SqlState::INVALID_PARAMETER_VALUE,
                    "weight out of range",
                ));
            }
            Some(_) => {}
        }
    }
    Ok(weights)
}

fn is_stripped(lexeme: Lexeme<'_>) -> bool {
    lexeme.positions().len() == 0
}

/// A stripped lexeme counts as one occurrence at the last position.
fn occurrences(lexeme: Lexeme<'_>) -> impl Iterator<Item = Position> {
    lexeme.positions().chain(is_stripped(lexeme).then(|| Position::new(MAX_POSITION, 0)))
}

/// The arguments of a ranking function.
struct Ranking<'a> {
    weights: [f32; 4],
    document: TsVector<'a>,
    query: TsQuery<'a>,
    normalization: i64,
}

impl<'a> Ranking<'a> {
    fn of(args: &'a [Datum]) -> SqlResult<Self> {
        let (weights, args) = match args {
            [Datum::Array(weights), rest @ ..] => (weights_of(weights)?, rest),
            _ => (DEFAULT_WEIGHTS, args),
        };
        let document = TsVector::of(packed(args, 0)?);
        let query = TsQuery::of(packed(args, 1)?);
        let normalization = args.get(2).and_then(Datum::as_i64).unwrap_or(0);
        Ok(Ranking { weights, document, query, normalization })
    }

    fn weight(&self, position: Position) -> f32 {
        self.weights[usize::from(position.weight())]
    }

    /// Applies the requested divisors. `round` gives the precision of intermediate results.
    fn normalize(&self, mut rank: f64, log_unit: f64, spread: f64, round: fn(f64) -> f64) -> Datum {
        let lexemes = self.document.lexemes().len() as f64;
        let length = || {
            self.document.lexemes().map(|own| own.positions().len().max(1)).sum::<usize>() as f64
        };
        for bit in [LOG_LENGTH, LENGTH, COVER_DISTANCE, LEXEMES, LOG_LEXEMES, RANK_PLUS_ONE] {
            let divisor = match self.normalization & bit {
                LOG_LENGTH => f64::ln(length() + 1.0) / log_unit,
                LENGTH => length(),
                COVER_DISTANCE => spread,
                LEXEMES => lexemes,
                LOG_LEXEMES => f64::ln(lexemes + 1.0) / LN_2,
                RANK_PLUS_ONE => round(rank + 1.0),
                _ => continue,
            };
            rank = round(rank / divisor);
        }
        Datum::Float4(rank as f32)
    }

    /// Scores how often the terms occur. The nth occurrence counts `1 / n²`, except that the
    /// heaviest one counts fully.
    fn frequency(&self, ctx: &EvalContext<'_>, terms: &[Term<'a>]) -> SqlResult<f32> {
        let mut rank = 0f32;
        for lexeme in terms.iter().flat_map(|term| self.document.find(term.word, term.is_prefix)) {
            ctx.spend(1 + lexeme.positions().len() / 64)?;
            let mut sum = 0f32;
            let mut heaviest = -1f32;
            let mut its_share = 0f32;
            for (position, nth) in occurrences(lexeme).zip(1u32..) {
                let weight = self.weight(position);
                let share = weight / (nth * nth) as f32;
                sum += share;
                if weight > heaviest {
                    heaviest = weight;
                    its_share = share;
                }
            }
            rank = (f64::from(rank) + f64::from(heaviest + sum - its_share) / SERIES_LIMIT) as f32;
        }
        Ok(rank / terms.len() as f32)
    }

    /// Adds the score of each pair of occurrences of two lexemes, like independent probabilities.
    fn add_pairs(&self, one: Lexeme<'_>, other: Lexeme<'_>, rank: &mut Option<f32>) {
        for (a, b) in occurrences(one).flat_map(|a| occurrences(other).map(move |b| (a, b))) {
            let closeness = match a.number().abs_diff(b.number()) {
                0 if !is_stripped(one) && !is_stripped(other) => continue,
                0 | 101.. => 1e-30,
                apart => (1.0 / (1.005 + 0.05 * f64::exp(f64::from(apart) / 1.5 - 2.0))) as f32,
            };
            let score = f32::sqrt(self.weight(a) * self.weight(b) * closeness);
            let either =
                |old: f32| (1.0 - (1.0 - f64::from(old)) * (1.0 - f64::from(score))) as f32;
            *rank = Some(rank.map_or(score, either));
        }
    }

    /// Scores how close the terms are to each other.
    fn proximity(&self, ctx: &EvalContext<'_>, terms: &[Term<'a>]) -> SqlResult<f32> {
        let mut rank = None;
        let mut earlier = Vec::<Lexeme<'a>>::new();
        for term in terms {
            let mut last = None;
            for lexeme in self.document.find(term.word, term.is_prefix) {
                for other in &earlier {
                    ctx.spend(1 + lexeme.positions().len() * other.positions().len() / 64)?;
                    self.add_pairs(lexeme, *other, &mut rank);
                }
                last = Some(lexeme);
            }
            earlier.extend(last);
        }
        Ok(rank.unwrap_or(1e-20))
    }
}

fn rank(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let ranking = Ranking::of(args)?;
    let mut terms: Vec<Term<'_>> = ranking.query.terms().collect();
    terms.sort_by_key(|term| term.word);
    terms.dedup_by_key(|term| term.word);
    if terms.is_empty() || ranking.document.lexemes().len() == 0 {
        return Ok(Datum::Float4(0.0));
    }
    let rank = match ranking.query.node() {
        Node::Binary(Connective::And | Connective::Phrase(_), ..) if terms.len() > 1 => {
            ranking.proximity(ctx, &terms)?
        }
        _ => ranking.frequency(ctx, &terms)?,
    };
    Ok(ranking.normalize(rank.into(), LN_2, 1.0, |rank| f64::from(rank as f32)))
}

/// Consecutive occurrences of a query's terms, each with its lexeme.
struct Excerpt<'a>(&'a [(Position, &'a [u8])]);

impl Excerpt<'_> {
    fn find(&self, term: Term<'_>) -> impl Iterator<Item = u32> {
        let hits =
            self.0.iter().filter(move |hit| term.accepts(hit.0.weight()) && names(term, hit.1));
        hits.map(|hit| hit.0.number())
    }
}

impl Searchable for Excerpt<'_> {
    fn cost(&self, _: Term<'_>) -> usize {
        self.0.len()
    }

    fn contains(&self, term: Term<'_>) -> bool {
        self.find(term).next().is_some()
    }

    fn positions(&self, term: Term<'_>) -> Option<Vec<u32>> {
        Some(self.find(term).collect())
    }
}

/// Ranks by cover density. A cover is a shortest excerpt that satisfies the query. It scores the
/// harmonic mean of its weights, divided by one more than the number of other words in it.
fn rank_covers(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let ranking = Ranking::of(args)?;
    let mut hits = Vec::<(Position, &[u8])>::new();
    for term in ranking.query.terms() {
        let before = hits.len();
        for lexeme in ranking.document.find(term.word, term.is_prefix) {
            let accepted = lexeme.positions().filter(|position| term.accepts(position.weight()));
            hits.extend(accepted.map(|position| (position, lexeme.word)));
        }
        ctx.reserve_piece(size_of_val(&hits[before..]))?;
        ctx.spend(1 + ranking.document.cost(term) / 64)?;
    }
    hits.sort_unstable_by_key(|(position, word)| (position.number(), position.weight(), *word));
    hits.dedup();
    let covers = |first: usize, last: usize| {
        ctx.spend(1).and_then(|()| satisfies(ctx, &Excerpt(&hits[first..=last]), ranking.query))
    };
    let mut rank = 0.0;
    let mut count = 0u32;
    let mut nearness = 0.0;
    let mut previous = f64::MAX;
    let mut from = 0;
    let mut last = 0;
    while last < hits.len() {
        if !covers(from, last)? {
            last += 1;
            continue;
        }
        let mut first = last;
        while first > from && !covers(first, last)? {
            first -= 1;
        }
        let start = hits[first].0.number();
        let end = hits[last].0.number();
        let steps = (last - first) as u32;
        let inverses = hits[first..=last].iter().map(|hit| 1.0 / f64::from(ranking.weight(hit.0)));
        let others = (end - start).checked_sub(steps).unwrap_or(steps / 2);
        rank += f64::from(steps + 1) / inverses.sum::<f64>() / f64::from(others + 1);
        let middle = f64::from(start + end) / 2.0;
        if middle > previous {
            nearness += 1.0 / (middle - previous);
        }
        (previous, count, from, last) = (middle, count + 1, first + 1, first + 1);
    }
    if count == 0 {
        return Ok(Datum::Float4(0.0));
    }
    let spread = if nearness > 0.0 { f64::from(count) / nearness } else { 1.0 };
    Ok(ranking.normalize(rank, 1.0, spread, |rank| rank))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(3703, "ts_rank", &[WEIGHTS, TSVECTOR, TSQUERY, INT4], FLOAT4, rank),
    scalar(3704, "ts_rank", &[WEIGHTS, TSVECTOR, TSQUERY], FLOAT4, rank),
    scalar(3705, "ts_rank", &[TSVECTOR, TSQUERY, INT4], FLOAT4, rank),
    scalar(3706, "ts_rank", &[TSVECTOR, TSQUERY], FLOAT4, rank),
    scalar(3707, "ts_rank_cd", &[WEIGHTS, TSVECTOR, TSQUERY, INT4], FLOAT4, rank_covers),
    scalar(3708, "ts_rank_cd", &[WEIGHTS, TSVECTOR, TSQUERY], FLOAT4, rank_covers),
    scalar(3709, "ts_rank_cd", &[TSVECTOR, TSQUERY, INT4], FLOAT4, rank_covers),
    scalar(3710, "ts_rank_cd", &[TSVECTOR, TSQUERY], FLOAT4, rank_covers),
];
