//! The functions and operators of the `pg_trgm` extension.

use sql_catalog::function::{ExecutorRequest, SettingChange};
use sql_values::error::SqlResult;
use sql_values::trigram::{for_each, of_text};
use sql_values::types::Datum;

use super::operators::infix;
use super::signature::*;
use super::{Body, EvalContext, Function, Operator, ParamType};

const TEXTS: &[ParamType] = &[TEXT, TEXT];

/// The measures of similarity, which also index [`THRESHOLDS`].
const WHOLE: usize = 0;
const WORD: usize = 1;
const STRICT_WORD: usize = 2;

/// The setting of each measure, with its default.
const THRESHOLDS: [(&str, f64); 3] = [
    ("pg_trgm.similarity_threshold", 0.3),
    ("pg_trgm.word_similarity_threshold", 0.6),
    ("pg_trgm.strict_word_similarity_threshold", 0.5),
];

/// Divides the size of two sets' intersection by the size of their union.
fn ratio(shared: usize, left: usize, right: usize) -> f32 {
    if shared == 0 { 0.0 } else { shared as f32 / (left + right - shared) as f32 }
}

fn whole_similarity(a: &str, b: &str) -> f32 {
    let a = of_text(a);
    let b = of_text(b);
    let (few, many) = if a.len() < b.len() { (&a, &b) } else { (&b, &a) };
    let shared = few.iter().filter(|trigram| many.binary_search(trigram).is_ok()).count();
    ratio(shared, a.len(), b.len())
}

/// A trigram at one place in a document.
struct Occurrence {
    is_shared: bool,
    ends_word: bool,
    /// The neighboring places with the same trigram.
    previous: Option<u32>,
    next: u32,
}

fn occurrences(query: &[u32], document: &str) -> Vec<Occurrence> {
    let mut all = Vec::with_capacity(document.len() + 1);
    let mut places: Vec<u64> = Vec::with_capacity(document.len() + 1);
    for_each(document, |trigram, ends_word| {
        let is_shared = query.binary_search(&trigram).is_ok();
        places.push(u64::from(trigram) << 32 | all.len() as u64);
        all.push(Occurrence { is_shared, ends_word, previous: None, next: u32::MAX });
    });
    places.sort_unstable();
    for pair in places.windows(2).filter(|pair| pair[0] >> 32 == pair[1] >> 32) {
        let earlier = pair[0] as u32;
        let later = pair[1] as u32;
        all[earlier as usize].next = later;
        all[later as usize].previous = Some(earlier);
    }
    all
}

/// A run of a document's trigrams, with the numbers of its distinct and shared ones.
#[derive(Clone, Copy)]
struct Extent {
    start: usize,
    distinct: usize,
    shared: usize,
}

/// Finds the run of the document's trigrams that is most similar to the query. A strict run
/// consists of whole words. The start never moves back, so the result is PostgreSQL's rather than
/// always the optimum.
fn word_similarity(
    ctx: &EvalContext<'_>,
    query: &str,
    document: &str,
    is_strict: bool,
) -> SqlResult<f32> {
    let query = of_text(query);
    let all = occurrences(&query, document);
    let Some(first) = all.iter().position(|one| is_strict || one.is_shared) else { return Ok(0.0) };
    let score = |extent: Extent| ratio(extent.shared, query.len(), extent.distinct);
    let mut extent = Extent { start: first, distinct: 0, shared: 0 };
    let mut best = 0f32;
    for (end, added) in all.iter().enumerate().skip(first) {
        if added.previous.is_none_or(|at| (at as usize) < extent.start) {
            extent.distinct += 1;
            extent.shared += usize::from(added.is_shared);
        }
        let may_end = if is_strict { added.ends_word } else { added.is_shared };
        if !may_end || extent.shared == 0 {
            continue;
        }
        ctx.spend((end - extent.start) / 256)?;
        let mut shorter = extent;
        for dropped in &all[extent.start..end] {
            shorter.start += 1;
            if dropped.next as usize > end {
                shorter.distinct -= 1;
                shorter.shared -= usize::from(dropped.is_shared);
            }
            if (!is_strict || dropped.ends_word) && score(shorter) > score(extent) {
                extent = shorter;
            }
        }
        best = best.max(score(extent));
    }
    Ok(best)
}

/// Measures the similarity of the argument at `query` to the other one.
fn measure(ctx: &EvalContext<'_>, args: &[Datum], kind: usize, query: usize) -> SqlResult<f32> {
    let (query, document) = (text(args, query)?, text(args, 1 - query)?);
    ctx.reserve((query.len() + document.len()) * if kind == WHOLE { 4 } else { 24 })?;
    match kind {
        WHOLE => Ok(whole_similarity(query, document)),
        _ => word_similarity(ctx, query, document, kind == STRICT_WORD),
    }
}

fn threshold(ctx: &EvalContext<'_>, kind: usize) -> f64 {
    let (name, default) = THRESHOLDS[kind];
    ctx.session.setting(name).and_then(|value| value.parse().ok()).unwrap_or(default)
}

fn similarity<const KIND: usize>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    measure(ctx, args, KIND, 0).map(Datum::Float4)
}

fn distance<const KIND: usize, const QUERY: usize>(
    ctx: &EvalContext<'_>,
    args: &[Datum],
) -> SqlResult<Datum> {
    Ok(Datum::Float4(1.0 - measure(ctx, args, KIND, QUERY)?))
}

fn is_similar<const KIND: usize, const QUERY: usize>(
    ctx: &EvalContext<'_>,
    args: &[Datum],
) -> SqlResult<Datum> {
    Ok(Datum::Bool(f64::from(measure(ctx, args, KIND, QUERY)?) >= threshold(ctx, KIND)))
}

fn show_trigrams(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    ctx.reserve(4 * text(args, 0)?.len())?;
    let mut trigrams = of_text(text(args, 0)?);
    ctx.reserve_elements(trigrams.len())?;
    // PostgreSQL lists them in the order of signed bytes.
    trigrams.sort_unstable_by_key(|trigram| trigram ^ 0x80_8080);
    let shown = trigrams.into_iter().map(|trigram| {
        let [_, bytes @ ..] = trigram.to_be_bytes();
        match bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b' ') {
            true => Datum::text(String::from_utf8_lossy(&bytes)),
            false => Datum::text(format!("0x{trigram:06x}")),
        }
    });
    Ok(Datum::Array(shown.collect()))
}

fn set_limit(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    let name = THRESHOLDS[WHOLE].0.to_owned();
    let value = (float(args, 0)? as f32).to_string();
    Ok(ExecutorRequest::Setting(Box::new(SettingChange { name, value: Some(value), local: false })))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(14_200, "similarity_op", TEXTS, BOOL, is_similar::<WHOLE, 0>).stable(),
    scalar(14_201, "word_similarity_op", TEXTS, BOOL, is_similar::<WORD, 0>).stable(),
    scalar(14_202, "word_similarity_commutator_op", TEXTS, BOOL, is_similar::<WORD, 1>).stable(),
    scalar(14_203, "strict_word_similarity_op", TEXTS, BOOL, is_similar::<STRICT_WORD, 0>).stable(),
    scalar(14_204, "strict_word_similarity_commutator_op", TEXTS, BOOL, is_similar::<STRICT_WORD, 1>).stable(),
    scalar(14_205, "similarity_dist", TEXTS, FLOAT4, distance::<WHOLE, 0>),
    scalar(14_206, "word_similarity_dist_op", TEXTS, FLOAT4, distance::<WORD, 0>),
    scalar(14_207, "word_similarity_dist_commutator_op", TEXTS, FLOAT4, distance::<WORD, 1>),
    scalar(14_208, "strict_word_similarity_dist_op", TEXTS, FLOAT4, distance::<STRICT_WORD, 0>),
    scalar(14_209, "strict_word_similarity_dist_commutator_op", TEXTS, FLOAT4, distance::<STRICT_WORD, 1>),
    scalar(14_210, "similarity", TEXTS, FLOAT4, similarity::<WHOLE>),
    scalar(14_211, "word_similarity", TEXTS, FLOAT4, similarity::<WORD>),
    scalar(14_212, "strict_word_similarity", TEXTS, FLOAT4, similarity::<STRICT_WORD>),
    scalar(14_213, "show_trgm", &[TEXT], TEXT_ARRAY, show_trigrams),
    scalar(14_214, "show_limit", &[], FLOAT4, |ctx, _| Ok(Datum::Float4(threshold(ctx, WHOLE) as f32))).stable(),
    function(14_215, "set_limit", &[FLOAT4], FLOAT4, Body::Request(set_limit)).volatile(),
];

/// Operators, by oid.
#[rustfmt::skip]
pub(super) static OPERATORS: &[Operator] = &[
    infix(14_250, "%", (TEXT, TEXT), BOOL, 14_200, (14_250, 0)),
    infix(14_251, "<%", (TEXT, TEXT), BOOL, 14_201, (14_252, 0)),
    infix(14_252, "%>", (TEXT, TEXT), BOOL, 14_202, (14_251, 0)),
    infix(14_253, "<<%", (TEXT, TEXT), BOOL, 14_203, (14_254, 0)),
    infix(14_254, "%>>", (TEXT, TEXT), BOOL, 14_204, (14_253, 0)),
    infix(14_255, "<->", (TEXT, TEXT), FLOAT4, 14_205, (14_255, 0)),
    infix(14_256, "<<->", (TEXT, TEXT), FLOAT4, 14_206, (14_257, 0)),
    infix(14_257, "<->>", (TEXT, TEXT), FLOAT4, 14_207, (14_256, 0)),
    infix(14_258, "<<<->", (TEXT, TEXT), FLOAT4, 14_208, (14_259, 0)),
    infix(14_259, "<->>>", (TEXT, TEXT), FLOAT4, 14_209, (14_258, 0)),
];
