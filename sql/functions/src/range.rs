//! Range and multirange functions. Most share one implementation by treating a range as a
//! one-element multirange.

use std::cmp::Ordering;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Array, Bound, Datum, Range, SqlType};

use super::signature::*;
use super::{Accumulator, EvalContext, Function, Operator, ParamType, SetRows, operators};

const RANGE: ParamType = ParamType::AnyRange;
const MULTIRANGE: ParamType = ParamType::AnyMultirange;

type Ends<'r> = (&'r Bound, &'r Bound);

fn invalid(text: &str) -> SqlError {
    SqlError::new(SqlState::DATA_EXCEPTION, text)
}

/// Returns the bounds of an argument's non-empty ranges, in order.
fn ends(args: &[Datum], at: usize) -> Vec<Ends<'_>> {
    match args.get(at) {
        Some(Datum::Array(ranges)) => ranges.iter().filter_map(bounds_of).collect(),
        Some(range) => bounds_of(range).into_iter().collect(),
        None => Vec::new(),
    }
}

fn bounds_of(range: &Datum) -> Option<Ends<'_>> {
    range.as_range()?.bounds.as_ref().map(|(lower, upper)| (lower, upper))
}

fn lower_order(a: &Bound, b: &Bound) -> Ordering {
    Range::order((a, true), (b, true))
}

fn upper_order(a: &Bound, b: &Bound) -> Ordering {
    Range::order((a, false), (b, false))
}

/// True if the upper bound lies before the lower bound.
fn ends_before(upper: &Bound, lower: &Bound) -> bool {
    Range::order((upper, false), (lower, true)).is_lt()
}

fn truth(value: bool) -> SqlResult<Datum> {
    Ok(Datum::Bool(value))
}

fn overlaps(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let a = ends(args, 0);
    let b = ends(args, 1);
    truth(a.iter().any(|a| b.iter().any(|b| !ends_before(a.1, b.0) && !ends_before(b.1, a.0))))
}

fn includes(a: &[Ends<'_>], b: &[Ends<'_>]) -> bool {
    let within = |b: &Ends<'_>| {
        a.iter().any(|a| lower_order(a.0, b.0).is_le() && upper_order(a.1, b.1).is_ge())
    };
    b.iter().all(within)
}

fn contains(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    truth(includes(&ends(args, 0), &ends(args, 1)))
}

fn contained(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    truth(includes(&ends(args, 1), &ends(args, 0)))
}

fn has(ranges: &[Ends<'_>], value: &Datum) -> SqlResult<Datum> {
    let at = Bound { value: Some(value.clone()), inclusive: true };
    truth(includes(ranges, &[(&at, &at)]))
}

fn contains_value(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    has(&ends(args, 0), &args[1])
}

fn value_contained(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    has(&ends(args, 1), &args[0])
}

/// Applies `test` to the outermost bounds of both arguments. False if either is empty.
fn outer(args: &[Datum], test: impl Fn(Ends<'_>, Ends<'_>) -> bool) -> SqlResult<Datum> {
    let a = ends(args, 0);
    let b = ends(args, 1);
    let around = |all: &[Ends<'_>]| -> Option<(Bound, Bound)> {
        Some((all.first()?.0.clone(), all.last()?.1.clone()))
    };
    let (Some(a), Some(b)) = (around(&a), around(&b)) else { return truth(false) };
    truth(test((&a.0, &a.1), (&b.0, &b.1)))
}

fn before(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    outer(args, |a, b| ends_before(a.1, b.0))
}

fn after(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    outer(args, |a, b| ends_before(b.1, a.0))
}

fn no_further(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    outer(args, |a, b| upper_order(a.1, b.1).is_le())
}

fn no_earlier(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    outer(args, |a, b| lower_order(a.0, b.0).is_ge())
}

fn adjacent(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    outer(args, |a, b| Range::touch(a.1, b.0) || Range::touch(b.1, a.0))
}

/// Returns the lower bound of a range or multirange.
fn lower(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(ends(args, 0).first().and_then(|ends| ends.0.value.clone()).unwrap_or(Datum::Null))
}

fn upper(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(ends(args, 0).last().and_then(|ends| ends.1.value.clone()).unwrap_or(Datum::Null))
}

fn is_empty(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    truth(ends(args, 0).is_empty())
}

fn lower_inc(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    truth(ends(args, 0).first().is_some_and(|ends| ends.0.inclusive))
}

fn upper_inc(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    truth(ends(args, 0).last().is_some_and(|ends| ends.1.inclusive))
}

fn lower_inf(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    truth(ends(args, 0).first().is_some_and(|ends| ends.0.value.is_none()))
}

fn upper_inf(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    truth(ends(args, 0).last().is_some_and(|ends| ends.1.value.is_none()))
}

fn order<const TEST: u8>(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let order = args[0].compare(&args[1]);
    truth(match TEST {
        0 => order.is_eq(),
        1 => order.is_ne(),
        2 => order.is_lt(),
        3 => order.is_le(),
        4 => order.is_ge(),
        _ => order.is_gt(),
    })
}

fn cmp(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Int4(args[0].compare(&args[1]) as i32))
}

/// Returns the result type, which is passed as an extra trailing argument.
fn result_type(args: &[Datum]) -> SqlResult<SqlType> {
    let ty = args.last().and_then(Datum::as_i64).and_then(SqlType::numbered);
    ty.ok_or_else(|| SqlError::internal("missing range type argument"))
}

fn range_type(ty: SqlType) -> SqlType {
    ty.as_range().unwrap_or(ty)
}

/// Builds a multirange from pairs of bounds.
fn joined(all: &[Ends<'_>], ty: SqlType) -> SqlResult<Datum> {
    let one = |ends: &Ends<'_>| Range::new(range_type(ty), ends.0.clone(), ends.1.clone());
    Ok(Range::normal(all.iter().map(one).collect::<SqlResult<_>>()?))
}

/// Converts a multirange to a range. Fails with `refusal` if it has several.
fn single(ranges: Datum, ty: SqlType, refusal: &str) -> SqlResult<Datum> {
    match &ranges {
        Datum::Array(ranges) => match &**ranges {
            [] => Ok(Range::empty(ty).into()),
            [only] => Ok(only.clone()),
            _ => Err(invalid(refusal)),
        },
        _ => Err(SqlError::internal("expected a multirange value")),
    }
}

fn union_all(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    joined(&[ends(args, 0), ends(args, 1)].concat(), result_type(args)?)
}

fn union(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let refusal = "result of range union would not be contiguous";
    single(union_all(ctx, args)?, result_type(args)?, refusal)
}

fn intersect_all(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let a = ends(args, 0);
    let b = ends(args, 1);
    let mut common = Vec::new();
    for a in &a {
        for b in &b {
            let lower = if lower_order(a.0, b.0).is_ge() { a.0 } else { b.0 };
            let upper = if upper_order(a.1, b.1).is_le() { a.1 } else { b.1 };
            if !ends_before(upper, lower) {
                common.push((lower, upper));
            }
        }
    }
    joined(&common, result_type(args)?)
}

fn intersect(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    single(intersect_all(ctx, args)?, result_type(args)?, "")
}

fn minus_all(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    // A bound of the removed range bounds the remainder, with inclusivity inverted.
    let other = |bound: &Bound| Bound { value: bound.value.clone(), inclusive: !bound.inclusive };
    let own = |ends: Ends<'_>| (ends.0.clone(), ends.1.clone());
    let mut left: Vec<(Bound, Bound)> = ends(args, 0).into_iter().map(own).collect();
    for gone in ends(args, 1) {
        let mut next = Vec::with_capacity(left.len() + 1);
        for (lower, upper) in left {
            if ends_before(&upper, gone.0) || ends_before(gone.1, &lower) {
                next.push((lower, upper));
                continue;
            }
            if lower_order(&lower, gone.0).is_lt() {
                next.push((lower.clone(), other(gone.0)));
            }
            if upper_order(&upper, gone.1).is_gt() {
                next.push((other(gone.1), upper));
            }
        }
        left = next;
    }
    let left: Vec<Ends<'_>> = left.iter().map(|(lower, upper)| (lower, upper)).collect();
    joined(&left, result_type(args)?)
}

fn minus(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let refusal = "result of range difference would not be contiguous";
    single(minus_all(ctx, args)?, result_type(args)?, refusal)
}

/// Returns the smallest range that covers the arguments.
fn merge(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let ty = result_type(args)?;
    let all = [ends(args, 0), if args.len() > 2 { ends(args, 1) } else { Vec::new() }].concat();
    let lower = all.iter().map(|ends| ends.0).min_by(|a, b| lower_order(a, b));
    let upper = all.iter().map(|ends| ends.1).max_by(|a, b| upper_order(a, b));
    match (lower, upper) {
        (Some(lower), Some(upper)) => Range::new(ty, lower.clone(), upper.clone()).map(Datum::from),
        _ => Ok(Range::empty(ty).into()),
    }
}

/// `int4range(1, 5, '[]')`.
fn construct(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let ty = result_type(args)?;
    let flags = match args {
        [_, _, _] => "[)",
        [_, _, Datum::Text(flags), _] => flags,
        _ => return Err(invalid("range constructor flags argument must not be null")),
    };
    if !matches!(flags, "[]" | "[)" | "(]" | "()") {
        let text = "invalid range bound flags";
        return Err(SqlError::new(SqlState::SYNTAX_ERROR, text)
            .hint("Valid values are \"[]\", \"[)\", \"(]\", and \"()\"."));
    }
    let value = |at: usize| args.get(at).filter(|value| !value.is_null()).cloned();
    let lower = Bound { value: value(0), inclusive: flags.starts_with('[') };
    let upper = Bound { value: value(1), inclusive: flags.ends_with(']') };
    Range::new(ty, lower, upper).map(Datum::from)
}

fn construct_all(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    if let [Datum::Array(ranges), _] = args {
        if ranges.is_nested() {
            let text = "multiranges cannot be constructed from multidimensional arrays";
            return Err(SqlError::new(SqlState::CARDINALITY_VIOLATION, text));
        }
        if ranges.iter().any(Datum::is_null) {
            let text = "multirange values cannot contain null members";
            return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text));
        }
    }
    let all = if args.len() > 1 { ends(args, 0) } else { Vec::new() };
    joined(&all, result_type(args)?)
}

fn unnest(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let ranges: Array = array(args, 0)?.clone();
    Ok(Box::new((0..).map_while(move |at: usize| ranges.get(at).map(|r| Ok(vec![r.clone()])))))
}

/// `range_agg`, of ranges and of multiranges.
#[derive(Default)]
struct Union {
    ranges: Vec<Range>,
    has_value: bool,
}

impl Accumulator for Union {
    fn add(&mut self, _: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        match args.first() {
            Some(Datum::Range(range)) => self.ranges.push((**range).clone()),
            Some(Datum::Array(ranges)) => {
                self.ranges.extend(ranges.iter().filter_map(Datum::as_range).cloned());
            }
            _ => return Ok(()),
        }
        self.has_value = true;
        Ok(())
    }

    fn held(&self) -> usize {
        self.ranges.len() * 4 * size_of::<Range>()
    }

    fn finish(&mut self, _: &EvalContext<'_>) -> SqlResult<Datum> {
        let ranges = std::mem::take(&mut self.ranges);
        Ok(if self.has_value { Range::normal(ranges) } else { Datum::Null })
    }
}

/// `range_intersect_agg`.
#[derive(Default)]
struct Intersection(Option<Datum>);

impl Accumulator for Intersection {
    fn add(&mut self, ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<()> {
        let Some(next) = args.first().filter(|value| !value.is_null()) else { return Ok(()) };
        self.0 = Some(match (self.0.take(), next) {
            (None, next) => next.clone(),
            (Some(before), Datum::Range(range)) => {
                let number = Datum::Int8(range.ty.def().ty.number());
                intersect(ctx, &[before, next.clone(), number])?
            }
            (Some(before), next) => {
                // A multirange carries no type, so take it from a member range.
                let first = |value: &Datum| match value {
                    Datum::Array(ranges) => ranges.first().map(Datum::natural_type),
                    _ => None,
                };
                match first(&before).or_else(|| first(next)) {
                    Some(ty) => {
                        intersect_all(ctx, &[before, next.clone(), Datum::Int8(ty.number())])?
                    }
                    None => before,
                }
            }
        });
        Ok(())
    }

    fn finish(&mut self, _: &EvalContext<'_>) -> SqlResult<Datum> {
        Ok(self.0.take().unwrap_or(Datum::Null))
    }
}

fn range_agg() -> Box<dyn Accumulator> {
    Box::<Union>::default()
}

fn range_intersect_agg() -> Box<dyn Accumulator> {
    Box::<Intersection>::default()
}

macro_rules! constructors {
    ($($name:literal $variant:ident $of:expr, $two:literal $three:literal; $multi:literal $multi_variant:ident $none:literal $one:literal $many:literal $id:ident;)*) => {
        /// Constructor functions, named after their types.
        #[rustfmt::skip]
        pub(super) static CONSTRUCTORS: &[Function] = &[$(
            scalar($two, $name, &[$of, $of], ParamType::Exact(SqlType::$variant), construct).lenient().with_type(),
            scalar($three, $name, &[$of, $of, TEXT], ParamType::Exact(SqlType::$variant), construct).lenient().with_type(),
            scalar($none, $multi, &[], ParamType::Exact(SqlType::$multi_variant), construct_all).with_type(),
            scalar($one, $multi, &[ParamType::Exact(SqlType::$variant)], ParamType::Exact(SqlType::$multi_variant), construct_all).with_type(),
            scalar($many, $multi, &[ParamType::Exact(sql_values::types::TypeId::$id.array())], ParamType::Exact(SqlType::$multi_variant), construct_all).variadic().with_type(),
        )*];
    };
}

constructors! {
    "int4range" Int4Range INT4, 3840 3841; "int4multirange" Int4Multirange 4280 4281 4282 Int4Range;
    "numrange" NumRange NUMERIC, 3844 3845; "nummultirange" NumMultirange 4283 4284 4285 NumRange;
    "tsrange" TsRange TIMESTAMP, 3933 3934; "tsmultirange" TsMultirange 4286 4287 4288 TsRange;
    "tstzrange" TstzRange TIMESTAMPTZ, 3937 3938; "tstzmultirange" TstzMultirange 4289 4290 4291 TstzRange;
    "daterange" DateRange DATE, 3941 3942; "datemultirange" DateMultirange 4292 4293 4294 DateRange;
    "int8range" Int8Range INT8, 3945 3946; "int8multirange" Int8Multirange 4295 4296 4297 Int8Range;
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    set(1293, "unnest", &[MULTIRANGE], RANGE, unnest, &["unnest"]),
    scalar(3848, "lower", &[RANGE], ANY_ELEMENT, lower),
    scalar(3849, "upper", &[RANGE], ANY_ELEMENT, upper),
    scalar(3850, "isempty", &[RANGE], BOOL, is_empty),
    scalar(3851, "lower_inc", &[RANGE], BOOL, lower_inc),
    scalar(3852, "upper_inc", &[RANGE], BOOL, upper_inc),
    scalar(3853, "lower_inf", &[RANGE], BOOL, lower_inf),
    scalar(3854, "upper_inf", &[RANGE], BOOL, upper_inf),
    scalar(3855, "range_eq", &[RANGE, RANGE], BOOL, order::<0>),
    scalar(3856, "range_ne", &[RANGE, RANGE], BOOL, order::<1>),
    scalar(3857, "range_overlaps", &[RANGE, RANGE], BOOL, overlaps),
    scalar(3858, "range_contains_elem", &[RANGE, ANY_ELEMENT], BOOL, contains_value),
    scalar(3859, "range_contains", &[RANGE, RANGE], BOOL, contains),
    scalar(3860, "elem_contained_by_range", &[ANY_ELEMENT, RANGE], BOOL, value_contained),
    scalar(3861, "range_contained_by", &[RANGE, RANGE], BOOL, contained),
    scalar(3862, "range_adjacent", &[RANGE, RANGE], BOOL, adjacent),
    scalar(3863, "range_before", &[RANGE, RANGE], BOOL, before),
    scalar(3864, "range_after", &[RANGE, RANGE], BOOL, after),
    scalar(3865, "range_overleft", &[RANGE, RANGE], BOOL, no_further),
    scalar(3866, "range_overright", &[RANGE, RANGE], BOOL, no_earlier),
    scalar(3867, "range_union", &[RANGE, RANGE], RANGE, union).with_type(),
    scalar(3868, "range_intersect", &[RANGE, RANGE], RANGE, intersect).with_type(),
    scalar(3869, "range_minus", &[RANGE, RANGE], RANGE, minus).with_type(),
    scalar(3870, "range_cmp", &[RANGE, RANGE], INT4, cmp),
    scalar(3871, "range_lt", &[RANGE, RANGE], BOOL, order::<2>),
    scalar(3872, "range_le", &[RANGE, RANGE], BOOL, order::<3>),
    scalar(3873, "range_ge", &[RANGE, RANGE], BOOL, order::<4>),
    scalar(3874, "range_gt", &[RANGE, RANGE], BOOL, order::<5>),
    scalar(4057, "range_merge", &[RANGE, RANGE], RANGE, merge).with_type(),
    scalar(4228, "range_merge", &[MULTIRANGE], RANGE, merge).with_type(),
    scalar(4235, "lower", &[MULTIRANGE], ANY_ELEMENT, lower),
    scalar(4236, "upper", &[MULTIRANGE], ANY_ELEMENT, upper),
    scalar(4237, "isempty", &[MULTIRANGE], BOOL, is_empty),
    scalar(4238, "lower_inc", &[MULTIRANGE], BOOL, lower_inc),
    scalar(4239, "upper_inc", &[MULTIRANGE], BOOL, upper_inc),
    scalar(4240, "lower_inf", &[MULTIRANGE], BOOL, lower_inf),
    scalar(4241, "upper_inf", &[MULTIRANGE], BOOL, upper_inf),
    scalar(4244, "multirange_eq", &[MULTIRANGE, MULTIRANGE], BOOL, order::<0>),
    scalar(4245, "multirange_ne", &[MULTIRANGE, MULTIRANGE], BOOL, order::<1>),
    scalar(4246, "range_overlaps_multirange", &[RANGE, MULTIRANGE], BOOL, overlaps),
    scalar(4247, "multirange_overlaps_range", &[MULTIRANGE, RANGE], BOOL, overlaps),
    scalar(4248, "multirange_overlaps_multirange", &[MULTIRANGE, MULTIRANGE], BOOL, overlaps),
    scalar(4249, "multirange_contains_elem", &[MULTIRANGE, ANY_ELEMENT], BOOL, contains_value),
    scalar(4250, "multirange_contains_range", &[MULTIRANGE, RANGE], BOOL, contains),
    scalar(4251, "multirange_contains_multirange", &[MULTIRANGE, MULTIRANGE], BOOL, contains),
    scalar(4252, "elem_contained_by_multirange", &[ANY_ELEMENT, MULTIRANGE], BOOL, value_contained),
    scalar(4253, "range_contained_by_multirange", &[RANGE, MULTIRANGE], BOOL, contained),
    scalar(4254, "multirange_contained_by_multirange", &[MULTIRANGE, MULTIRANGE], BOOL, contained),
    scalar(4255, "range_adjacent_multirange", &[RANGE, MULTIRANGE], BOOL, adjacent),
    scalar(4256, "multirange_adjacent_multirange", &[MULTIRANGE, MULTIRANGE], BOOL, adjacent),
    scalar(4257, "multirange_adjacent_range", &[MULTIRANGE, RANGE], BOOL, adjacent),
    scalar(4258, "range_before_multirange", &[RANGE, MULTIRANGE], BOOL, before),
    scalar(4259, "multirange_before_range", &[MULTIRANGE, RANGE], BOOL, before),
    scalar(4260, "multirange_before_multirange", &[MULTIRANGE, MULTIRANGE], BOOL, before),
    scalar(4261, "range_after_multirange", &[RANGE, MULTIRANGE], BOOL, after),
    scalar(4262, "multirange_after_range", &[MULTIRANGE, RANGE], BOOL, after),
    scalar(4263, "multirange_after_multirange", &[MULTIRANGE, MULTIRANGE], BOOL, after),
    scalar(4264, "range_overleft_multirange", &[RANGE, MULTIRANGE], BOOL, no_further),
    scalar(4265, "multirange_overleft_range", &[MULTIRANGE, RANGE], BOOL, no_further),
    scalar(4266, "multirange_overleft_multirange", &[MULTIRANGE, MULTIRANGE], BOOL, no_further),
    scalar(4267, "range_overright_multirange", &[RANGE, MULTIRANGE], BOOL, no_earlier),
    scalar(4268, "multirange_overright_range", &[MULTIRANGE, RANGE], BOOL, no_earlier),
    scalar(4269, "multirange_overright_multirange", &[MULTIRANGE, MULTIRANGE], BOOL, no_earlier),
    scalar(4270, "multirange_union", &[MULTIRANGE, MULTIRANGE], MULTIRANGE, union_all).with_type(),
    scalar(4271, "multirange_minus", &[MULTIRANGE, MULTIRANGE], MULTIRANGE, minus_all).with_type(),
    scalar(4272, "multirange_intersect", &[MULTIRANGE, MULTIRANGE], MULTIRANGE, intersect_all).with_type(),
    scalar(4273, "multirange_cmp", &[MULTIRANGE, MULTIRANGE], INT4, cmp),
    scalar(4274, "multirange_lt", &[MULTIRANGE, MULTIRANGE], BOOL, order::<2>),
    scalar(4275, "multirange_le", &[MULTIRANGE, MULTIRANGE], BOOL, order::<3>),
    scalar(4276, "multirange_ge", &[MULTIRANGE, MULTIRANGE], BOOL, order::<4>),
    scalar(4277, "multirange_gt", &[MULTIRANGE, MULTIRANGE], BOOL, order::<5>),
    scalar(4298, "multirange", &[RANGE], MULTIRANGE, construct_all).with_type(),
    aggregate(4301, "range_agg", &[RANGE], MULTIRANGE, range_agg),
    aggregate(4389, "range_intersect_agg", &[MULTIRANGE], MULTIRANGE, range_intersect_agg),
    aggregate(4450, "range_intersect_agg", &[RANGE], RANGE, range_intersect_agg),
    scalar(4541, "range_contains_multirange", &[RANGE, MULTIRANGE], BOOL, contains),
    scalar(4542, "multirange_contained_by_range", &[MULTIRANGE, RANGE], BOOL, contained),
    aggregate(6227, "range_agg", &[MULTIRANGE], MULTIRANGE, range_agg),
];

/// Operators to register, listed by oid.
#[rustfmt::skip]
pub(super) static OPERATORS: &[Operator] = &[
    operators::infix(2860, "=", (MULTIRANGE, MULTIRANGE), BOOL, 4244, (2860, 2861)),
    operators::infix(2861, "<>", (MULTIRANGE, MULTIRANGE), BOOL, 4245, (2861, 2860)),
    operators::infix(2862, "<", (MULTIRANGE, MULTIRANGE), BOOL, 4274, (2865, 2864)),
    operators::infix(2863, "<=", (MULTIRANGE, MULTIRANGE), BOOL, 4275, (2864, 2865)),
    operators::infix(2864, ">=", (MULTIRANGE, MULTIRANGE), BOOL, 4276, (2863, 2862)),
    operators::infix(2865, ">", (MULTIRANGE, MULTIRANGE), BOOL, 4277, (2862, 2863)),
    operators::infix(2866, "&&", (RANGE, MULTIRANGE), BOOL, 4246, (2867, 0)),
    operators::infix(2867, "&&", (MULTIRANGE, RANGE), BOOL, 4247, (2866, 0)),
    operators::infix(2868, "&&", (MULTIRANGE, MULTIRANGE), BOOL, 4248, (2868, 0)),
    operators::infix(2869, "@>", (MULTIRANGE, ANY_ELEMENT), BOOL, 4249, (2872, 0)),
    operators::infix(2870, "@>", (MULTIRANGE, RANGE), BOOL, 4250, (2873, 0)),
    operators::infix(2871, "@>", (MULTIRANGE, MULTIRANGE), BOOL, 4251, (2874, 0)),
    operators::infix(2872, "<@", (ANY_ELEMENT, MULTIRANGE), BOOL, 4252, (2869, 0)),
    operators::infix(2873, "<@", (RANGE, MULTIRANGE), BOOL, 4253, (2870, 0)),
    operators::infix(2874, "<@", (MULTIRANGE, MULTIRANGE), BOOL, 4254, (2871, 0)),
    operators::infix(2875, "&<", (RANGE, MULTIRANGE), BOOL, 4264, (0, 0)),
    operators::infix(2876, "&<", (MULTIRANGE, RANGE), BOOL, 4265, (0, 0)),
    operators::infix(2877, "&<", (MULTIRANGE, MULTIRANGE), BOOL, 4266, (0, 0)),
    operators::infix(3585, "&>", (RANGE, MULTIRANGE), BOOL, 4267, (0, 0)),
    operators::infix(3882, "=", (RANGE, RANGE), BOOL, 3855, (3882, 3883)),
    operators::infix(3883, "<>", (RANGE, RANGE), BOOL, 3856, (3883, 3882)),
    operators::infix(3884, "<", (RANGE, RANGE), BOOL, 3871, (3887, 3886)),
    operators::infix(3885, "<=", (RANGE, RANGE), BOOL, 3872, (3886, 3887)),
    operators::infix(3886, ">=", (RANGE, RANGE), BOOL, 3873, (3885, 3884)),
    operators::infix(3887, ">", (RANGE, RANGE), BOOL, 3874, (3884, 3885)),
    operators::infix(3888, "&&", (RANGE, RANGE), BOOL, 3857, (3888, 0)),
    operators::infix(3889, "@>", (RANGE, ANY_ELEMENT), BOOL, 3858, (3891, 0)),
    operators::infix(3890, "@>", (RANGE, RANGE), BOOL, 3859, (3892, 0)),
    operators::infix(3891, "<@", (ANY_ELEMENT, RANGE), BOOL, 3860, (3889, 0)),
    operators::infix(3892, "<@", (RANGE, RANGE), BOOL, 3861, (3890, 0)),
    operators::infix(3893, "<<", (RANGE, RANGE), BOOL, 3863, (3894, 0)),
    operators::infix(3894, ">>", (RANGE, RANGE), BOOL, 3864, (3893, 0)),
    operators::infix(3895, "&<", (RANGE, RANGE), BOOL, 3865, (0, 0)),
    operators::infix(3896, "&>", (RANGE, RANGE), BOOL, 3866, (0, 0)),
    operators::infix(3897, "-|-", (RANGE, RANGE), BOOL, 3862, (3897, 0)),
    operators::infix(3898, "+", (RANGE, RANGE), RANGE, 3867, (3898, 0)),
    operators::infix(3899, "-", (RANGE, RANGE), RANGE, 3869, (0, 0)),
    operators::infix(3900, "*", (RANGE, RANGE), RANGE, 3868, (3900, 0)),
    operators::infix(4035, "&>", (MULTIRANGE, RANGE), BOOL, 4268, (0, 0)),
    operators::infix(4142, "&>", (MULTIRANGE, MULTIRANGE), BOOL, 4269, (0, 0)),
    operators::infix(4179, "-|-", (RANGE, MULTIRANGE), BOOL, 4255, (4180, 0)),
    operators::infix(4180, "-|-", (MULTIRANGE, RANGE), BOOL, 4257, (4179, 0)),
    operators::infix(4198, "-|-", (MULTIRANGE, MULTIRANGE), BOOL, 4256, (4198, 0)),
    operators::infix(4392, "+", (MULTIRANGE, MULTIRANGE), MULTIRANGE, 4270, (4392, 0)),
    operators::infix(4393, "-", (MULTIRANGE, MULTIRANGE), MULTIRANGE, 4271, (0, 0)),
    operators::infix(4394, "*", (MULTIRANGE, MULTIRANGE), MULTIRANGE, 4272, (4394, 0)),
    operators::infix(4395, "<<", (RANGE, MULTIRANGE), BOOL, 4258, (4399, 0)),
    operators::infix(4396, "<<", (MULTIRANGE, RANGE), BOOL, 4259, (4398, 0)),
    operators::infix(4397, "<<", (MULTIRANGE, MULTIRANGE), BOOL, 4260, (4400, 0)),
    operators::infix(4398, ">>", (RANGE, MULTIRANGE), BOOL, 4261, (4396, 0)),
    operators::infix(4399, ">>", (MULTIRANGE, RANGE), BOOL, 4262, (4395, 0)),
    operators::infix(4400, ">>", (MULTIRANGE, MULTIRANGE), BOOL, 4263, (4397, 0)),
    operators::infix(4539, "@>", (RANGE, MULTIRANGE), BOOL, 4541, (4540, 0)),
    operators::infix(4540, "<@", (MULTIRANGE, RANGE), BOOL, 4542, (4539, 0)),
];
