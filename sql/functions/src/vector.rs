//! The functions, operators, casts and aggregates of the `vector` extension.

use sql_values::distance::Metric;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::vector::{
    check_dimensions, check_same_dimensions, dimensions, elements, from_elements, from_entries,
    rounded, sparse_entries,
};
use sql_values::types::{Bits, Datum, SqlType, TypeId};

use super::CastContext::{Assignment, Implicit};
use super::arithmetic::{float_overflow, float_underflow};
use super::cast::by;
use super::operators::infix;
use super::signature::*;
use super::{Accumulator, Cast, EvalContext, Function, Operator, ParamType};

const VECTOR: ParamType = ParamType::Exact(SqlType::Vector(None));
const HALFVEC: ParamType = ParamType::Exact(SqlType::HalfVec(None));
const SPARSEVEC: ParamType = ParamType::Exact(SqlType::SparseVec(None));
const BIT: ParamType = ParamType::Exact(SqlType::Bit(None));
const FLOAT4_ARRAY: ParamType = ParamType::Exact(TypeId::Float4.array());
const FLOAT8_ARRAY: ParamType = ParamType::Exact(TypeId::Float8.array());
const NUMERIC_ARRAY: ParamType = ParamType::Exact(TypeId::Numeric.array());

/// Returns the type and elements of a `vector` or `halfvec`.
fn dense(value: &Datum) -> SqlResult<(TypeId, Vec<f32>)> {
    match (value, elements(value)) {
        (Datum::Packed(id, _), Some(elements)) => Ok((*id, elements)),
        _ => Err(SqlError::internal("expected a dense vector")),
    }
}

fn built(ctx: &EvalContext<'_>, id: TypeId, elements: &[f32]) -> SqlResult<Datum> {
    ctx.reserve(9 * elements.len())?;
    from_elements(id, elements)
}

fn l2(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Metric::L2.between(&args[0], &args[1]).map(Datum::Float8)
}

fn l1(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Metric::L1.between(&args[0], &args[1]).map(Datum::Float8)
}

fn cosine(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Metric::Cosine.between(&args[0], &args[1]).map(Datum::Float8)
}

fn inner_product<const NEGATIVE: bool>(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let negative = Metric::NegativeInnerProduct.between(&args[0], &args[1])?;
    Ok(Datum::Float8(if NEGATIVE { negative } else { -negative }))
}

fn norm_of(value: &Datum) -> SqlResult<f64> {
    let add = |sum: f64, element: f32| sum + f64::from(element) * f64::from(element);
    Ok(f64::sqrt(match value {
        Datum::Packed(TypeId::SparseVec, bytes) => {
            sparse_entries(bytes).map(|(_, element)| element).fold(0.0, add)
        }
        _ => dense(value)?.1.into_iter().fold(0.0, add),
    }))
}

fn norm(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    norm_of(&args[0]).map(Datum::Float8)
}

fn normalize(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let norm = norm_of(&args[0])?;
    let scaled = |element: f32| (f64::from(element) / norm) as f32;
    match &args[0] {
        zero if norm == 0.0 => Ok(zero.clone()),
        sparse @ Datum::Packed(TypeId::SparseVec, bytes) => {
            ctx.reserve(bytes.len())?;
            let entries = sparse_entries(bytes).map(|(index, element)| (index, scaled(element)));
            from_entries(dimensions(sparse), entries.collect())
        }
        value => {
            let (id, elements) = dense(value)?;
            built(ctx, id, &elements.into_iter().map(scaled).collect::<Vec<_>>())
        }
    }
}

fn count_dimensions(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Int4(dimensions(&args[0]) as i32))
}

fn finite(id: TypeId, element: f32) -> SqlResult<f32> {
    Some(rounded(id, element)).filter(|element| element.is_finite()).ok_or_else(float_overflow)
}

fn arithmetic<const SIGN: char>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    check_same_dimensions(&args[0], &args[1])?;
    let (id, mut result) = dense(&args[0])?;
    for (a, b) in result.iter_mut().zip(dense(&args[1])?.1) {
        *a = match SIGN {
            '+' => finite(id, *a + b)?,
            '-' => finite(id, *a - b)?,
            _ if *a != 0.0 && b != 0.0 && rounded(id, *a * b) == 0.0 => {
                return Err(float_underflow());
            }
            _ => finite(id, *a * b)?,
        };
    }
    built(ctx, id, &result)
}

fn concatenate(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (id, first) = dense(&args[0])?;
    built(ctx, id, &[first, dense(&args[1])?.1].concat())
}

fn subvector(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let ((id, elements), start) = (dense(&args[0])?, int(args, 1)? - 1);
    let [from, to] =
        [start, start + int(args, 2)?].map(|at| at.clamp(0, elements.len() as i64) as usize);
    built(ctx, id, elements.get(from..to).unwrap_or_default())
}

fn quantize(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (_, elements) = dense(&args[0])?;
    let mut bits = Bits::zeros(elements.len());
    elements.iter().enumerate().for_each(|(at, element)| bits.set(at, *element > 0.0));
    Ok(bits.datum(SqlType::Bit(None)))
}

/// Counts the bits that are set in both arguments, and in either.
fn overlap(args: &[Datum]) -> SqlResult<(f64, f64)> {
    let both = Bits::of(&args[0]).zip(Bits::of(&args[1]));
    let (a, b) = both.ok_or_else(|| SqlError::internal("expected two bit strings"))?;
    if a.len != b.len {
        let text = format!("different bit lengths {} and {}", a.len, b.len);
        return Err(SqlError::new(SqlState::DATA_EXCEPTION, text));
    }
    let (both, either) =
        a.bytes.iter().zip(&b.bytes).fold((0u32, 0u32), |(both, either), (a, b)| {
            (both + (a & b).count_ones(), either + (a | b).count_ones())
        });
    Ok((both.into(), either.into()))
}

fn hamming(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    overlap(args).map(|(both, either)| Datum::Float8(either - both))
}

fn jaccard(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    overlap(args).map(|(both, either)| Datum::Float8(1.0 - both / either.max(1.0)))
}

/// Casts an array of numbers, or any vector, to a vector type.
fn convert(ctx: &EvalContext<'_>, value: &Datum, to: TypeId) -> SqlResult<Datum> {
    let elements = match value {
        Datum::Array(items) if items.is_nested() => {
            return Err(SqlError::new(SqlState::DATA_EXCEPTION, "array must be 1-D"));
        }
        Datum::Array(items) => {
            check_dimensions(to, items.len())?;
            let element = |item: &Datum| match item {
                Datum::Numeric(number) => {
                    // The conversion goes through text, which can be long.
                    ctx.spend(1 + item.shown_bytes(ctx.style) / 512)?;
                    finite(TypeId::Vector, number.to_f32())
                }
                _ => item.as_f64().map(|number| number as f32).ok_or_else(|| {
                    SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, "array must not contain nulls")
                }),
            };
            items.iter().map(element).collect::<SqlResult<_>>()?
        }
        Datum::Packed(TypeId::SparseVec, bytes) => {
            check_dimensions(to, dimensions(value))?;
            let mut elements = vec![0.0; dimensions(value)];
            sparse_entries(bytes).for_each(|(index, element)| elements[index as usize] = element);
            elements
        }
        _ => dense(value)?.1,
    };
    built(ctx, to, &elements)
}

fn to_vector(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    convert(ctx, &args[0], TypeId::Vector)
}

fn to_halfvec(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    convert(ctx, &args[0], TypeId::HalfVec)
}

fn to_sparsevec(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    convert(ctx, &args[0], TypeId::SparseVec)
}

fn to_array(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    ctx.reserve_elements(dimensions(&args[0]))?;
    Ok(Datum::Array(dense(&args[0])?.1.into_iter().map(Datum::Float4).collect()))
}

/// The state of `sum`, which rounds after each row, and of `avg`, which does not.
#[derive(Default)]
struct Total {
    is_mean: bool,
    first: Option<Datum>,
    sums: Vec<f64>,
    count: f64,
}

impl Accumulator for Total {
    fn add(&mut self, _: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        let [value @ Datum::Packed(..)] = args else { return Ok(()) };
        check_same_dimensions(self.first.get_or_insert_with(|| value.clone()), value)?;
        let (id, elements) = dense(value)?;
        self.sums.resize(elements.len(), 0.0);
        for (sum, element) in self.sums.iter_mut().zip(elements) {
            *sum = match self.is_mean {
                true => *sum + f64::from(element),
                false => finite(id, *sum as f32 + element)?.into(),
            };
        }
        self.count += 1.0;
        Ok(())
    }

    fn finish(&mut self, _: &EvalContext<'_>) -> SqlResult<Datum> {
        let Some(Datum::Packed(id, _)) = &self.first else { return Ok(Datum::Null) };
        let divisor = if self.is_mean { self.count } else { 1.0 };
        from_elements(*id, &self.sums.iter().map(|sum| (sum / divisor) as f32).collect::<Vec<_>>())
    }

    fn held(&self) -> usize {
        12 * self.sums.len()
    }

    fn goes_on(&self) -> bool {
        true
    }
}

fn total<const MEAN: bool>() -> Box<dyn Accumulator> {
    Box::new(Total { is_mean: MEAN, ..Total::default() })
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(14_630, "l2_distance", &[VECTOR, VECTOR], FLOAT8, l2),
    scalar(14_631, "vector_negative_inner_product", &[VECTOR, VECTOR], FLOAT8, inner_product::<true>),
    scalar(14_632, "cosine_distance", &[VECTOR, VECTOR], FLOAT8, cosine),
    scalar(14_633, "l1_distance", &[VECTOR, VECTOR], FLOAT8, l1),
    scalar(14_634, "inner_product", &[VECTOR, VECTOR], FLOAT8, inner_product::<false>),
    scalar(14_635, "vector_norm", &[VECTOR], FLOAT8, norm),
    scalar(14_636, "l2_normalize", &[VECTOR], VECTOR, normalize),
    scalar(14_637, "array_to_vector", &[INT4_ARRAY], VECTOR, to_vector),
    scalar(14_638, "array_to_vector", &[FLOAT4_ARRAY], VECTOR, to_vector),
    scalar(14_639, "array_to_vector", &[FLOAT8_ARRAY], VECTOR, to_vector),
    scalar(14_640, "array_to_vector", &[NUMERIC_ARRAY], VECTOR, to_vector),
    scalar(14_641, "vector_to_halfvec", &[VECTOR], HALFVEC, to_halfvec),
    scalar(14_642, "vector_to_sparsevec", &[VECTOR], SPARSEVEC, to_sparsevec),
    scalar(14_643, "vector_to_float4", &[VECTOR], FLOAT4_ARRAY, to_array),
    scalar(14_644, "vector_add", &[VECTOR, VECTOR], VECTOR, arithmetic::<'+'>),
    scalar(14_645, "vector_sub", &[VECTOR, VECTOR], VECTOR, arithmetic::<'-'>),
    scalar(14_646, "vector_mul", &[VECTOR, VECTOR], VECTOR, arithmetic::<'*'>),
    scalar(14_647, "vector_concat", &[VECTOR, VECTOR], VECTOR, concatenate),
    scalar(14_648, "vector_dims", &[VECTOR], INT4, count_dimensions),
    scalar(14_649, "subvector", &[VECTOR, INT4, INT4], VECTOR, subvector),
    scalar(14_650, "binary_quantize", &[VECTOR], BIT, quantize),
    aggregate(14_651, "sum", &[VECTOR], VECTOR, total::<false>),
    aggregate(14_652, "avg", &[VECTOR], VECTOR, total::<true>),
    scalar(14_730, "l2_distance", &[HALFVEC, HALFVEC], FLOAT8, l2),
    scalar(14_731, "halfvec_negative_inner_product", &[HALFVEC, HALFVEC], FLOAT8, inner_product::<true>),
    scalar(14_732, "cosine_distance", &[HALFVEC, HALFVEC], FLOAT8, cosine),
    scalar(14_733, "l1_distance", &[HALFVEC, HALFVEC], FLOAT8, l1),
    scalar(14_734, "inner_product", &[HALFVEC, HALFVEC], FLOAT8, inner_product::<false>),
    scalar(14_735, "l2_norm", &[HALFVEC], FLOAT8, norm),
    scalar(14_736, "l2_normalize", &[HALFVEC], HALFVEC, normalize),
    scalar(14_737, "array_to_halfvec", &[INT4_ARRAY], HALFVEC, to_halfvec),
    scalar(14_738, "array_to_halfvec", &[FLOAT4_ARRAY], HALFVEC, to_halfvec),
    scalar(14_739, "array_to_halfvec", &[FLOAT8_ARRAY], HALFVEC, to_halfvec),
    scalar(14_740, "array_to_halfvec", &[NUMERIC_ARRAY], HALFVEC, to_halfvec),
    scalar(14_741, "halfvec_to_vector", &[HALFVEC], VECTOR, to_vector),
    scalar(14_742, "halfvec_to_sparsevec", &[HALFVEC], SPARSEVEC, to_sparsevec),
    scalar(14_743, "halfvec_to_float4", &[HALFVEC], FLOAT4_ARRAY, to_array),
    scalar(14_744, "halfvec_add", &[HALFVEC, HALFVEC], HALFVEC, arithmetic::<'+'>),
    scalar(14_745, "halfvec_sub", &[HALFVEC, HALFVEC], HALFVEC, arithmetic::<'-'>),
    scalar(14_746, "halfvec_mul", &[HALFVEC, HALFVEC], HALFVEC, arithmetic::<'*'>),
    scalar(14_747, "halfvec_concat", &[HALFVEC, HALFVEC], HALFVEC, concatenate),
    scalar(14_748, "vector_dims", &[HALFVEC], INT4, count_dimensions),
    scalar(14_749, "subvector", &[HALFVEC, INT4, INT4], HALFVEC, subvector),
    scalar(14_750, "binary_quantize", &[HALFVEC], BIT, quantize),
    aggregate(14_751, "sum", &[HALFVEC], HALFVEC, total::<false>),
    aggregate(14_752, "avg", &[HALFVEC], HALFVEC, total::<true>),
    scalar(14_830, "l2_distance", &[SPARSEVEC, SPARSEVEC], FLOAT8, l2),
    scalar(14_831, "sparsevec_negative_inner_product", &[SPARSEVEC, SPARSEVEC], FLOAT8, inner_product::<true>),
    scalar(14_832, "cosine_distance", &[SPARSEVEC, SPARSEVEC], FLOAT8, cosine),
    scalar(14_833, "l1_distance", &[SPARSEVEC, SPARSEVEC], FLOAT8, l1),
    scalar(14_834, "inner_product", &[SPARSEVEC, SPARSEVEC], FLOAT8, inner_product::<false>),
    scalar(14_835, "l2_norm", &[SPARSEVEC], FLOAT8, norm),
    scalar(14_836, "l2_normalize", &[SPARSEVEC], SPARSEVEC, normalize),
    scalar(14_837, "array_to_sparsevec", &[INT4_ARRAY], SPARSEVEC, to_sparsevec),
    scalar(14_838, "array_to_sparsevec", &[FLOAT4_ARRAY], SPARSEVEC, to_sparsevec),
    scalar(14_839, "array_to_sparsevec", &[FLOAT8_ARRAY], SPARSEVEC, to_sparsevec),
    scalar(14_840, "array_to_sparsevec", &[NUMERIC_ARRAY], SPARSEVEC, to_sparsevec),
    scalar(14_841, "sparsevec_to_vector", &[SPARSEVEC], VECTOR, to_vector),
    scalar(14_842, "sparsevec_to_halfvec", &[SPARSEVEC], HALFVEC, to_halfvec),
    scalar(14_900, "hamming_distance", &[BIT, BIT], FLOAT8, hamming),
    scalar(14_901, "jaccard_distance", &[BIT, BIT], FLOAT8, jaccard),
];

/// Operators other than comparisons, which come from the type definitions.
#[rustfmt::skip]
pub(super) static OPERATORS: &[Operator] = &[
    infix(14_670, "<->", (VECTOR, VECTOR), FLOAT8, 14_630, (14_670, 0)),
    infix(14_671, "<#>", (VECTOR, VECTOR), FLOAT8, 14_631, (14_671, 0)),
    infix(14_672, "<=>", (VECTOR, VECTOR), FLOAT8, 14_632, (14_672, 0)),
    infix(14_673, "<+>", (VECTOR, VECTOR), FLOAT8, 14_633, (14_673, 0)),
    infix(14_674, "+", (VECTOR, VECTOR), VECTOR, 14_644, (14_674, 0)),
    infix(14_675, "-", (VECTOR, VECTOR), VECTOR, 14_645, (0, 0)),
    infix(14_676, "*", (VECTOR, VECTOR), VECTOR, 14_646, (14_676, 0)),
    infix(14_677, "||", (VECTOR, VECTOR), VECTOR, 14_647, (0, 0)),
    infix(14_770, "<->", (HALFVEC, HALFVEC), FLOAT8, 14_730, (14_770, 0)),
    infix(14_771, "<#>", (HALFVEC, HALFVEC), FLOAT8, 14_731, (14_771, 0)),
    infix(14_772, "<=>", (HALFVEC, HALFVEC), FLOAT8, 14_732, (14_772, 0)),
    infix(14_773, "<+>", (HALFVEC, HALFVEC), FLOAT8, 14_733, (14_773, 0)),
    infix(14_774, "+", (HALFVEC, HALFVEC), HALFVEC, 14_744, (14_774, 0)),
    infix(14_775, "-", (HALFVEC, HALFVEC), HALFVEC, 14_745, (0, 0)),
    infix(14_776, "*", (HALFVEC, HALFVEC), HALFVEC, 14_746, (14_776, 0)),
    infix(14_777, "||", (HALFVEC, HALFVEC), HALFVEC, 14_747, (0, 0)),
    infix(14_870, "<->", (SPARSEVEC, SPARSEVEC), FLOAT8, 14_830, (14_870, 0)),
    infix(14_871, "<#>", (SPARSEVEC, SPARSEVEC), FLOAT8, 14_831, (14_871, 0)),
    infix(14_872, "<=>", (SPARSEVEC, SPARSEVEC), FLOAT8, 14_832, (14_872, 0)),
    infix(14_873, "<+>", (SPARSEVEC, SPARSEVEC), FLOAT8, 14_833, (14_873, 0)),
    infix(14_910, "<~>", (BIT, BIT), FLOAT8, 14_900, (14_910, 0)),
    infix(14_911, "<%>", (BIT, BIT), FLOAT8, 14_901, (14_911, 0)),
];

/// Casts.
pub(super) static CASTS: &[Cast] = &[
    by(INT4_ARRAY, VECTOR, Assignment, 14_637),
    by(FLOAT4_ARRAY, VECTOR, Assignment, 14_638),
    by(FLOAT8_ARRAY, VECTOR, Assignment, 14_639),
    by(NUMERIC_ARRAY, VECTOR, Assignment, 14_640),
    by(VECTOR, HALFVEC, Implicit, 14_641),
    by(VECTOR, SPARSEVEC, Implicit, 14_642),
    by(VECTOR, FLOAT4_ARRAY, Implicit, 14_643),
    by(INT4_ARRAY, HALFVEC, Assignment, 14_737),
    by(FLOAT4_ARRAY, HALFVEC, Assignment, 14_738),
    by(FLOAT8_ARRAY, HALFVEC, Assignment, 14_739),
    by(NUMERIC_ARRAY, HALFVEC, Assignment, 14_740),
    by(HALFVEC, VECTOR, Assignment, 14_741),
    by(HALFVEC, SPARSEVEC, Implicit, 14_742),
    by(HALFVEC, FLOAT4_ARRAY, Assignment, 14_743),
    by(INT4_ARRAY, SPARSEVEC, Assignment, 14_837),
    by(FLOAT4_ARRAY, SPARSEVEC, Assignment, 14_838),
    by(FLOAT8_ARRAY, SPARSEVEC, Assignment, 14_839),
    by(NUMERIC_ARRAY, SPARSEVEC, Assignment, 14_840),
    by(SPARSEVEC, VECTOR, Assignment, 14_841),
    by(SPARSEVEC, HALFVEC, Assignment, 14_842),
];
