//! Functions, operators and casts of `point`, `box`, `polygon` and `circle`.
//!
//! A new function's name also belongs in [`sql_values::types::geometry::has_name`].

mod shapes;

use std::f64::consts::{SQRT_2, TAU};

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::geometry::{TOLERANCE, numbers};
use sql_values::types::{Datum, SqlType, TypeId};

use super::CastContext::{Assignment, Explicit};
use super::arithmetic::float_overflow;
use super::cast::by;
use super::operators::{infix, prefix};
use super::signature::*;
use super::{Cast, EvalContext, Function, Operator, ParamType, ScalarFn};
use shapes::{Circle, Point, Polygon, Rectangle, at_most, equal, less, product, quotient};

const POINT: ParamType = ParamType::Exact(SqlType::Point);
const BOX: ParamType = ParamType::Exact(SqlType::Box);
const POLYGON: ParamType = ParamType::Exact(SqlType::Polygon);
const CIRCLE: ParamType = ParamType::Exact(SqlType::Circle);

fn kind(args: &[Datum], at: usize) -> TypeId {
    match args.get(at) {
        Some(Datum::Packed(id, _)) => *id,
        _ => TypeId::Unknown,
    }
}

/// Reads a circle. A point counts as a circle of radius zero.
fn circle(args: &[Datum], at: usize) -> SqlResult<Circle> {
    let mut all = numbers(packed(args, at)?);
    let [x, y, radius] = std::array::from_fn(|_| all.next().unwrap_or(0.0));
    Ok(Circle { center: Point { x, y }, radius })
}

fn point(args: &[Datum], at: usize) -> SqlResult<Point> {
    Ok(circle(args, at)?.center)
}

fn bounds(args: &[Datum], at: usize) -> SqlResult<Rectangle> {
    Ok(Rectangle::around(kind(args, at), packed(args, at)?))
}

fn polygon(ctx: &EvalContext<'_>, args: &[Datum], at: usize) -> SqlResult<Polygon> {
    Polygon::of(ctx, packed(args, at)?)
}

/// Fails if a measure of finite shapes has overflowed.
fn checked(shapes: &[Datum], measure: f64) -> SqlResult<f64> {
    let is_finite = |shape: &Datum| matches!(shape, Datum::Packed(_, bytes) if numbers(bytes).all(f64::is_finite));
    if measure.is_finite() || !shapes.iter().all(is_finite) {
        Ok(measure)
    } else {
        Err(float_overflow())
    }
}

fn area(args: &[Datum], at: usize) -> SqlResult<f64> {
    let area = match kind(args, at) {
        TypeId::Circle => circle(args, at)?.area()?,
        _ => bounds(args, at).map(Rectangle::size).and_then(|size| product(size.x, size.y))?,
    };
    checked(&args[at..=at], area)
}

fn swapped(body: ScalarFn, ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    body(ctx, &[args[1].clone(), args[0].clone()])
}

/// Tests the bounding boxes of two values.
fn placed(args: &[Datum], test: fn(Rectangle, Rectangle) -> bool) -> SqlResult<Datum> {
    Ok(Datum::Bool(test(bounds(args, 0)?, bounds(args, 1)?)))
}

fn circles(args: &[Datum], test: fn(Circle, Circle) -> bool) -> SqlResult<Datum> {
    Ok(Datum::Bool(test(circle(args, 0)?, circle(args, 1)?)))
}

/// Tests that the coordinates which `pick` selects from two bounding boxes ascend.
fn ascends(
    args: &[Datum],
    is_strict: bool,
    pick: fn(Rectangle, Rectangle) -> (f64, f64),
) -> SqlResult<Datum> {
    let (first, second) = pick(bounds(args, 0)?, bounds(args, 1)?);
    // As in PostgreSQL, the positions of polygons have no tolerance.
    let slack = if kind(args, 0) == TypeId::Polygon { 0.0 } else { TOLERANCE };
    Ok(Datum::Bool(if is_strict { first + slack < second } else { first <= second + slack }))
}

const LEFT: ScalarFn = |_, args| ascends(args, true, |a, b| (a.high.x, b.low.x));
const RIGHT: ScalarFn = |_, args| ascends(args, true, |a, b| (b.high.x, a.low.x));
const BELOW: ScalarFn = |_, args| ascends(args, true, |a, b| (a.high.y, b.low.y));
const ABOVE: ScalarFn = |_, args| ascends(args, true, |a, b| (b.high.y, a.low.y));
const NOT_RIGHT: ScalarFn = |_, args| ascends(args, false, |a, b| (a.high.x, b.high.x));
const NOT_LEFT: ScalarFn = |_, args| ascends(args, false, |a, b| (b.low.x, a.low.x));
const NOT_ABOVE: ScalarFn = |_, args| ascends(args, false, |a, b| (a.high.y, b.high.y));
const NOT_BELOW: ScalarFn = |_, args| ascends(args, false, |a, b| (b.low.y, a.low.y));

fn areas(args: &[Datum], test: fn(f64, f64) -> bool) -> SqlResult<Datum> {
    Ok(Datum::Bool(test(area(args, 0)?, area(args, 1)?)))
}

const AREA_EQUAL: ScalarFn = |_, args| areas(args, equal);
const AREA_LESS: ScalarFn = |_, args| areas(args, less);
const AREA_AT_MOST: ScalarFn = |_, args| areas(args, at_most);
const AREA_GREATER: ScalarFn = |_, args| areas(args, |a, b| less(b, a));
const AREA_AT_LEAST: ScalarFn = |_, args| areas(args, |a, b| at_most(b, a));

fn is_vertical(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bool(equal(point(args, 0)?.x, point(args, 1)?.x)))
}

fn is_horizontal(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bool(equal(point(args, 0)?.y, point(args, 1)?.y)))
}

fn slope(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let a = point(args, 0)?;
    let b = point(args, 1)?;
    Ok(Datum::Float8(match (equal(a.x, b.x), equal(a.y, b.y)) {
        (true, _) => f64::INFINITY,
        (_, true) => 0.0,
        _ => (a.y - b.y) / (a.x - b.x),
    }))
}

fn box_has(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bool(bounds(args, 0)?.has(point(args, 1)?)))
}

fn circle_has(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    circles(args, |circle, point| circle.center.distance(point.center) <= circle.radius)
}

fn circle_contains(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    circles(args, |a, b| at_most(a.center.distance(b.center), a.radius - b.radius))
}

fn polygon_has(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let is_near = bounds(args, 0)?.overlaps(bounds(args, 1)?);
    Ok(Datum::Bool(is_near && polygon(ctx, args, 0)?.has(point(args, 1)?)?))
}

fn polygon_contains(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let fits = bounds(args, 0)?.contains(bounds(args, 1)?);
    Ok(Datum::Bool(fits && polygon(ctx, args, 0)?.contains(ctx, &polygon(ctx, args, 1)?)?))
}

fn polygons_overlap(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let is_near = bounds(args, 0)?.overlaps(bounds(args, 1)?);
    Ok(Datum::Bool(is_near && polygon(ctx, args, 0)?.gap(ctx, &polygon(ctx, args, 1)?)? == 0.0))
}

/// Turns a negative distance into zero, and keeps NaN.
fn distance(args: &[Datum], signed: f64) -> SqlResult<Datum> {
    checked(args, if signed < 0.0 { 0.0 } else { signed }).map(Datum::Float8)
}

/// The distance between points or circles.
fn round_distance(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let a = circle(args, 0)?;
    let b = circle(args, 1)?;
    distance(args, a.center.distance(b.center) - (a.radius + b.radius))
}

fn box_distance(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let point = point(args, 1)?;
    distance(args, bounds(args, 0)?.nearest(point).distance(point))
}

/// The distance from a polygon to a point or circle.
fn polygon_distance(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let Circle { center, radius } = circle(args, 1)?;
    distance(args, polygon(ctx, args, 0)?.distance(center)? - radius)
}

fn center(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(match kind(args, 0) {
        TypeId::Box => bounds(args, 0)?.center()?.datum(),
        TypeId::Polygon => polygon(ctx, args, 0)?.circle().center.datum(),
        _ => point(args, 0)?.datum(),
    })
}

fn count_points(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Int4((packed(args, 0)?.len() / size_of::<Point>()) as i32))
}

fn intersection(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let a = bounds(args, 0)?;
    let b = bounds(args, 1)?;
    let high = Point { x: a.high.x.min(b.high.x), y: a.high.y.min(b.high.y) };
    let low = Point { x: a.low.x.max(b.low.x), y: a.low.y.max(b.low.y) };
    Ok(if a.overlaps(b) { Rectangle { high, low }.datum() } else { Datum::Null })
}

fn bound_box(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let corners = [packed(args, 0)?, packed(args, 1)?].concat();
    Ok(Rectangle::around(TypeId::Polygon, &corners).datum())
}

/// Applies an operation with the second argument to a point, a box's corners or a circle's center.
fn transformed(
    args: &[Datum],
    apply: fn(Point, Point) -> SqlResult<Point>,
    radius: fn(f64, Point) -> SqlResult<f64>,
) -> SqlResult<Datum> {
    let by = point(args, 1)?;
    let moved = |point: Point| apply(point, by)?.checked([point, by]);
    Ok(match kind(args, 0) {
        TypeId::Box => {
            let Rectangle { high, low } = bounds(args, 0)?;
            Rectangle { high: moved(high)?, low: moved(low)? }.datum()
        }
        TypeId::Circle => {
            let old = circle(args, 0)?;
            Circle { center: moved(old.center)?, radius: radius(old.radius, by)? }.datum()
        }
        _ => moved(point(args, 0)?)?.datum(),
    })
}

const ADD: ScalarFn = |_, args| transformed(args, |a, b| Ok(a.plus(b)), |radius, _| Ok(radius));
const SUBTRACT: ScalarFn =
    |_, args| transformed(args, |a, b| Ok(a.minus(b)), |radius, _| Ok(radius));
const MULTIPLY: ScalarFn =
    |_, args| transformed(args, Point::times, |radius, by| product(radius, by.length()));
const DIVIDE: ScalarFn =
    |_, args| transformed(args, Point::divided, |radius, by| quotient(radius, by.length()));

fn circle_around_box(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let rectangle = bounds(args, 0)?;
    let center = rectangle.center()?;
    Ok(Circle { center, radius: center.distance(rectangle.high) }.datum())
}

fn inscribed_box(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let Circle { center, radius } = circle(args, 0)?;
    let half = Point { x: radius / SQRT_2, y: radius / SQRT_2 };
    Ok(Rectangle { high: center.plus(half), low: center.minus(half) }.datum())
}

fn inscribed_polygon(ctx: &EvalContext<'_>, count: i32, circle: Circle) -> SqlResult<Datum> {
    let Circle { center, radius } = circle;
    if equal(radius, 0.0) {
        let text = "cannot convert circle with radius zero to polygon";
        return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
    }
    if count < 2 {
        let text = "must request at least 2 points";
        return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
    }
    // The vertices, their numbers and their bytes exist at once.
    ctx.reserve(3 * size_of::<Point>() * count as usize)?;
    let mut vertices = Vec::with_capacity(count as usize);
    for at in 0..count {
        ctx.spend(1)?;
        let angle = TAU / f64::from(count) * f64::from(at);
        vertices
            .push(Point { x: center.x - radius * angle.cos(), y: center.y + radius * angle.sin() });
    }
    Ok(Polygon(vertices).datum())
}

/// `value[index]`: a coordinate of a point, or a corner of a box.
fn element(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let all: Vec<f64> = numbers(packed(args, 0)?).collect();
    Ok(match (all.as_slice(), int(args, 1)?) {
        ([x, _], 0) | ([_, x], 1) => Datum::Float8(*x),
        ([x, y, _, _], 0) | ([_, _, x, y], 1) => Point { x: *x, y: *y }.datum(),
        _ => Datum::Null,
    })
}

/// `value[index] = part`. As in PostgreSQL, a NULL value or part changes nothing.
fn with_element(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    if args[1].is_null() {
        let text = "array subscript in assignment must not be null";
        return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text));
    }
    if args[0].is_null() || args[2].is_null() {
        return Ok(args[0].clone());
    }
    let part: Vec<f64> = match &args[2] {
        Datum::Packed(_, bytes) => numbers(bytes).collect(),
        _ => vec![float(args, 2)?],
    };
    let mut all: Vec<f64> = numbers(packed(args, 0)?).collect();
    let at = usize::try_from(int(args, 1)?).unwrap_or(usize::MAX);
    let Some(place) = all.chunks_exact_mut(part.len().max(1)).nth(at) else {
        return Err(SqlError::new(SqlState::ARRAY_SUBSCRIPT_ERROR, "array subscript out of range"));
    };
    place.iter_mut().zip(part).for_each(|(old, new)| *old = new);
    // Sorting a box here would misplace a corner that the same statement assigns next.
    Ok(Datum::Packed(kind(args, 0), all.iter().flat_map(|number| number.to_be_bytes()).collect()))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(115, "box_above_eq", &[BOX, BOX], BOOL, |_, args| placed(args, |a, b| at_most(b.high.y, a.low.y))),
    scalar(116, "box_below_eq", &[BOX, BOX], BOOL, |_, args| placed(args, |a, b| at_most(a.high.y, b.low.y))),
    scalar(125, "box_overlap", &[BOX, BOX], BOOL, |_, args| placed(args, Rectangle::overlaps)),
    scalar(126, "box_ge", &[BOX, BOX], BOOL, AREA_AT_LEAST),
    scalar(127, "box_gt", &[BOX, BOX], BOOL, AREA_GREATER),
    scalar(128, "box_eq", &[BOX, BOX], BOOL, AREA_EQUAL),
    scalar(129, "box_lt", &[BOX, BOX], BOOL, AREA_LESS),
    scalar(130, "box_le", &[BOX, BOX], BOOL, AREA_AT_MOST),
    scalar(131, "point_above", &[POINT, POINT], BOOL, ABOVE),
    scalar(132, "point_left", &[POINT, POINT], BOOL, LEFT),
    scalar(133, "point_right", &[POINT, POINT], BOOL, RIGHT),
    scalar(134, "point_below", &[POINT, POINT], BOOL, BELOW),
    scalar(135, "point_eq", &[POINT, POINT], BOOL, |_, args| Ok(Datum::Bool(point(args, 0)?.is_same(point(args, 1)?)))),
    scalar(136, "on_pb", &[POINT, BOX], BOOL, |ctx, args| swapped(box_has, ctx, args)),
    scalar(138, "box_center", &[BOX], POINT, center),
    scalar(186, "box_same", &[BOX, BOX], BOOL, |_, args| placed(args, |a, b| a.high.is_same(b.high) && a.low.is_same(b.low))),
    scalar(187, "box_contain", &[BOX, BOX], BOOL, |_, args| placed(args, Rectangle::contains)),
    scalar(188, "box_left", &[BOX, BOX], BOOL, LEFT),
    scalar(189, "box_overleft", &[BOX, BOX], BOOL, NOT_RIGHT),
    scalar(190, "box_overright", &[BOX, BOX], BOOL, NOT_LEFT),
    scalar(191, "box_right", &[BOX, BOX], BOOL, RIGHT),
    scalar(192, "box_contained", &[BOX, BOX], BOOL, |_, args| placed(args, |a, b| b.contains(a))),
    scalar(193, "box_contain_pt", &[BOX, POINT], BOOL, box_has),
    scalar(227, "poly_center", &[POLYGON], POINT, center),
    scalar(339, "poly_same", &[POLYGON, POLYGON], BOOL, |ctx, args| polygon(ctx, args, 0)?.is_same(ctx, &polygon(ctx, args, 1)?).map(Datum::Bool)),
    scalar(340, "poly_contain", &[POLYGON, POLYGON], BOOL, polygon_contains),
    scalar(341, "poly_left", &[POLYGON, POLYGON], BOOL, LEFT),
    scalar(342, "poly_overleft", &[POLYGON, POLYGON], BOOL, NOT_RIGHT),
    scalar(343, "poly_overright", &[POLYGON, POLYGON], BOOL, NOT_LEFT),
    scalar(344, "poly_right", &[POLYGON, POLYGON], BOOL, RIGHT),
    scalar(345, "poly_contained", &[POLYGON, POLYGON], BOOL, |ctx, args| swapped(polygon_contains, ctx, args)),
    scalar(346, "poly_overlap", &[POLYGON, POLYGON], BOOL, polygons_overlap),
    scalar(357, "dist_bp", &[BOX, POINT], FLOAT8, box_distance),
    scalar(364, "dist_pb", &[POINT, BOX], FLOAT8, |ctx, args| swapped(box_distance, ctx, args)),
    scalar(367, "close_pb", &[POINT, BOX], POINT, |_, args| Ok(bounds(args, 1)?.nearest(point(args, 0)?).datum())),
    scalar(728, "dist_cpoly", &[CIRCLE, POLYGON], FLOAT8, |ctx, args| swapped(polygon_distance, ctx, args)),
    scalar(729, "poly_distance", &[POLYGON, POLYGON], FLOAT8, |ctx, args| distance(args, polygon(ctx, args, 0)?.gap(ctx, &polygon(ctx, args, 1)?)?)),
    scalar(785, "dist_polyc", &[POLYGON, CIRCLE], FLOAT8, polygon_distance),
    scalar(975, "area", &[BOX], FLOAT8, |_, args| area(args, 0).map(Datum::Float8)),
    scalar(976, "width", &[BOX], FLOAT8, |_, args| checked(args, bounds(args, 0)?.size().x).map(Datum::Float8)),
    scalar(977, "height", &[BOX], FLOAT8, |_, args| checked(args, bounds(args, 0)?.size().y).map(Datum::Float8)),
    scalar(978, "box_distance", &[BOX, BOX], FLOAT8, |_, args| distance(args, bounds(args, 0)?.center()?.distance(bounds(args, 1)?.center()?))),
    scalar(980, "box_intersect", &[BOX, BOX], BOX, intersection),
    scalar(988, "point_ne", &[POINT, POINT], BOOL, |_, args| Ok(Datum::Bool(!point(args, 0)?.is_same(point(args, 1)?)))),
    scalar(989, "point_vert", &[POINT, POINT], BOOL, is_vertical),
    scalar(990, "point_horiz", &[POINT, POINT], BOOL, is_horizontal),
    scalar(991, "point_distance", &[POINT, POINT], FLOAT8, round_distance),
    scalar(992, "slope", &[POINT, POINT], FLOAT8, slope),
    scalar(1146, "circle_add_pt", &[CIRCLE, POINT], CIRCLE, ADD),
    scalar(1147, "circle_sub_pt", &[CIRCLE, POINT], CIRCLE, SUBTRACT),
    scalar(1148, "circle_mul_pt", &[CIRCLE, POINT], CIRCLE, MULTIPLY),
    scalar(1149, "circle_div_pt", &[CIRCLE, POINT], CIRCLE, DIVIDE),
    scalar(1406, "isvertical", &[POINT, POINT], BOOL, is_vertical),
    scalar(1407, "ishorizontal", &[POINT, POINT], BOOL, is_horizontal),
    scalar(1416, "point", &[CIRCLE], POINT, center),
    scalar(1421, "box", &[POINT, POINT], BOX, |_, args| Ok(Rectangle { high: point(args, 0)?, low: point(args, 1)? }.datum())),
    scalar(1422, "box_add", &[BOX, POINT], BOX, ADD),
    scalar(1423, "box_sub", &[BOX, POINT], BOX, SUBTRACT),
    scalar(1424, "box_mul", &[BOX, POINT], BOX, MULTIPLY),
    scalar(1425, "box_div", &[BOX, POINT], BOX, DIVIDE),
    scalar(1428, "poly_contain_pt", &[POLYGON, POINT], BOOL, polygon_has),
    scalar(1429, "pt_contained_poly", &[POINT, POLYGON], BOOL, |ctx, args| swapped(polygon_has, ctx, args)),
    scalar(1440, "point", &[FLOAT8, FLOAT8], POINT, |_, args| Ok(Point { x: float(args, 0)?, y: float(args, 1)? }.datum())),
    scalar(1441, "point_add", &[POINT, POINT], POINT, ADD),
    scalar(1442, "point_sub", &[POINT, POINT], POINT, SUBTRACT),
    scalar(1443, "point_mul", &[POINT, POINT], POINT, MULTIPLY),
    scalar(1444, "point_div", &[POINT, POINT], POINT, DIVIDE),
    scalar(1445, "poly_npoints", &[POLYGON], INT4, count_points),
    scalar(1446, "box", &[POLYGON], BOX, |_, args| Ok(bounds(args, 0)?.datum())),
    scalar(1448, "polygon", &[BOX], POLYGON, |_, args| Ok(Polygon(bounds(args, 0)?.corners().into()).datum())),
    scalar(1452, "circle_same", &[CIRCLE, CIRCLE], BOOL, |_, args| circles(args, |a, b| a.center.is_same(b.center) && equal(a.radius, b.radius))),
    scalar(1453, "circle_contain", &[CIRCLE, CIRCLE], BOOL, circle_contains),
    scalar(1454, "circle_left", &[CIRCLE, CIRCLE], BOOL, LEFT),
    scalar(1455, "circle_overleft", &[CIRCLE, CIRCLE], BOOL, NOT_RIGHT),
    scalar(1456, "circle_overright", &[CIRCLE, CIRCLE], BOOL, NOT_LEFT),
    scalar(1457, "circle_right", &[CIRCLE, CIRCLE], BOOL, RIGHT),
    scalar(1458, "circle_contained", &[CIRCLE, CIRCLE], BOOL, |ctx, args| swapped(circle_contains, ctx, args)),
    scalar(1459, "circle_overlap", &[CIRCLE, CIRCLE], BOOL, |_, args| circles(args, |a, b| at_most(a.center.distance(b.center), a.radius + b.radius))),
    scalar(1460, "circle_below", &[CIRCLE, CIRCLE], BOOL, BELOW),
    scalar(1461, "circle_above", &[CIRCLE, CIRCLE], BOOL, ABOVE),
    scalar(1462, "circle_eq", &[CIRCLE, CIRCLE], BOOL, AREA_EQUAL),
    scalar(1463, "circle_ne", &[CIRCLE, CIRCLE], BOOL, |_, args| Ok(Datum::Bool((area(args, 0)? - area(args, 1)?).abs() > TOLERANCE))),
    scalar(1464, "circle_lt", &[CIRCLE, CIRCLE], BOOL, AREA_LESS),
    scalar(1465, "circle_gt", &[CIRCLE, CIRCLE], BOOL, AREA_GREATER),
    scalar(1466, "circle_le", &[CIRCLE, CIRCLE], BOOL, AREA_AT_MOST),
    scalar(1467, "circle_ge", &[CIRCLE, CIRCLE], BOOL, AREA_AT_LEAST),
    scalar(1468, "area", &[CIRCLE], FLOAT8, |_, args| area(args, 0).map(Datum::Float8)),
    scalar(1469, "diameter", &[CIRCLE], FLOAT8, |_, args| checked(args, 2.0 * circle(args, 0)?.radius).map(Datum::Float8)),
    scalar(1470, "radius", &[CIRCLE], FLOAT8, |_, args| Ok(Datum::Float8(circle(args, 0)?.radius))),
    scalar(1471, "circle_distance", &[CIRCLE, CIRCLE], FLOAT8, round_distance),
    scalar(1472, "circle_center", &[CIRCLE], POINT, center),
    scalar(1473, "circle", &[POINT, FLOAT8], CIRCLE, |_, args| Ok(Circle { center: point(args, 0)?, radius: float(args, 1)? }.datum())),
    scalar(1474, "circle", &[POLYGON], CIRCLE, |ctx, args| Ok(polygon(ctx, args, 0)?.circle().datum())),
    scalar(1475, "polygon", &[INT4, CIRCLE], POLYGON, |ctx, args| inscribed_polygon(ctx, int4(args, 0)?, circle(args, 1)?)),
    scalar(1476, "dist_pc", &[POINT, CIRCLE], FLOAT8, round_distance),
    scalar(1477, "circle_contain_pt", &[CIRCLE, POINT], BOOL, circle_has),
    scalar(1478, "pt_contained_circle", &[POINT, CIRCLE], BOOL, |ctx, args| swapped(circle_has, ctx, args)),
    scalar(1479, "circle", &[BOX], CIRCLE, circle_around_box),
    scalar(1480, "box", &[CIRCLE], BOX, inscribed_box),
    scalar(1534, "point", &[BOX], POINT, center),
    scalar(1540, "point", &[POLYGON], POINT, center),
    scalar(1542, "center", &[BOX], POINT, center),
    scalar(1543, "center", &[CIRCLE], POINT, center),
    scalar(1544, "polygon", &[CIRCLE], POLYGON, |ctx, args| inscribed_polygon(ctx, 12, circle(args, 0)?)),
    scalar(1556, "npoints", &[POLYGON], INT4, count_points),
    scalar(2562, "box_below", &[BOX, BOX], BOOL, BELOW),
    scalar(2563, "box_overbelow", &[BOX, BOX], BOOL, NOT_ABOVE),
    scalar(2564, "box_overabove", &[BOX, BOX], BOOL, NOT_BELOW),
    scalar(2565, "box_above", &[BOX, BOX], BOOL, ABOVE),
    scalar(2566, "poly_below", &[POLYGON, POLYGON], BOOL, BELOW),
    scalar(2567, "poly_overbelow", &[POLYGON, POLYGON], BOOL, NOT_ABOVE),
    scalar(2568, "poly_overabove", &[POLYGON, POLYGON], BOOL, NOT_BELOW),
    scalar(2569, "poly_above", &[POLYGON, POLYGON], BOOL, ABOVE),
    scalar(2587, "circle_overbelow", &[CIRCLE, CIRCLE], BOOL, NOT_ABOVE),
    scalar(2588, "circle_overabove", &[CIRCLE, CIRCLE], BOOL, NOT_BELOW),
    scalar(3275, "dist_ppoly", &[POINT, POLYGON], FLOAT8, |ctx, args| swapped(polygon_distance, ctx, args)),
    scalar(3290, "dist_cpoint", &[CIRCLE, POINT], FLOAT8, round_distance),
    scalar(3292, "dist_polyp", &[POLYGON, POINT], FLOAT8, polygon_distance),
    scalar(4067, "bound_box", &[BOX, BOX], BOX, bound_box),
    scalar(4091, "box", &[POINT], BOX, |_, args| Ok(bounds(args, 0)?.datum())),
    scalar(13_601, "point_element", &[POINT, INT4], FLOAT8, element),
    scalar(13_602, "box_element", &[BOX, INT4], POINT, element),
    scalar(13_603, "point_set_element", &[POINT, INT4, FLOAT8], POINT, with_element).lenient(),
    scalar(13_604, "box_set_element", &[BOX, INT4, POINT], BOX, with_element).lenient(),
];

/// Operators, listed by oid.
#[rustfmt::skip]
pub(super) static OPERATORS: &[Operator] = &[
    infix(433, "@>", (BOX, POINT), BOOL, 193, (511, 0)),
    infix(485, "<<", (POLYGON, POLYGON), BOOL, 341, (0, 0)),
    infix(486, "&<", (POLYGON, POLYGON), BOOL, 342, (0, 0)),
    infix(487, "&>", (POLYGON, POLYGON), BOOL, 343, (0, 0)),
    infix(488, ">>", (POLYGON, POLYGON), BOOL, 344, (0, 0)),
    infix(489, "<@", (POLYGON, POLYGON), BOOL, 345, (490, 0)),
    infix(490, "@>", (POLYGON, POLYGON), BOOL, 340, (489, 0)),
    infix(491, "~=", (POLYGON, POLYGON), BOOL, 339, (491, 0)),
    infix(492, "&&", (POLYGON, POLYGON), BOOL, 346, (492, 0)),
    infix(493, "<<", (BOX, BOX), BOOL, 188, (0, 0)),
    infix(494, "&<", (BOX, BOX), BOOL, 189, (0, 0)),
    infix(495, "&>", (BOX, BOX), BOOL, 190, (0, 0)),
    infix(496, ">>", (BOX, BOX), BOOL, 191, (0, 0)),
    infix(497, "<@", (BOX, BOX), BOOL, 192, (498, 0)),
    infix(498, "@>", (BOX, BOX), BOOL, 187, (497, 0)),
    infix(499, "~=", (BOX, BOX), BOOL, 186, (499, 0)),
    infix(500, "&&", (BOX, BOX), BOOL, 125, (500, 0)),
    infix(501, ">=", (BOX, BOX), BOOL, 126, (505, 504)),
    infix(502, ">", (BOX, BOX), BOOL, 127, (504, 505)),
    infix(503, "=", (BOX, BOX), BOOL, 128, (503, 0)),
    infix(504, "<", (BOX, BOX), BOOL, 129, (502, 501)),
    infix(505, "<=", (BOX, BOX), BOOL, 130, (501, 502)),
    infix(506, ">^", (POINT, POINT), BOOL, 131, (0, 0)),
    infix(507, "<<", (POINT, POINT), BOOL, 132, (0, 0)),
    infix(508, ">>", (POINT, POINT), BOOL, 133, (0, 0)),
    infix(509, "<^", (POINT, POINT), BOOL, 134, (0, 0)),
    infix(510, "~=", (POINT, POINT), BOOL, 135, (510, 713)),
    infix(511, "<@", (POINT, BOX), BOOL, 136, (433, 0)),
    prefix(513, "@@", BOX, POINT, 138),
    infix(517, "<->", (POINT, POINT), FLOAT8, 991, (517, 0)),
    infix(606, "<->", (BOX, POINT), FLOAT8, 357, (615, 0)),
    infix(615, "<->", (POINT, BOX), FLOAT8, 364, (606, 0)),
    infix(706, "<->", (BOX, BOX), FLOAT8, 978, (706, 0)),
    infix(712, "<->", (POLYGON, POLYGON), FLOAT8, 729, (712, 0)),
    infix(713, "<>", (POINT, POINT), BOOL, 988, (713, 510)),
    infix(731, "+", (POINT, POINT), POINT, 1441, (731, 0)),
    infix(732, "-", (POINT, POINT), POINT, 1442, (0, 0)),
    infix(733, "*", (POINT, POINT), POINT, 1443, (733, 0)),
    infix(734, "/", (POINT, POINT), POINT, 1444, (0, 0)),
    infix(756, "<@", (POINT, POLYGON), BOOL, 1429, (757, 0)),
    infix(757, "@>", (POLYGON, POINT), BOOL, 1428, (756, 0)),
    infix(758, "<@", (POINT, CIRCLE), BOOL, 1478, (759, 0)),
    infix(759, "@>", (CIRCLE, POINT), BOOL, 1477, (758, 0)),
    infix(800, ">^", (BOX, BOX), BOOL, 115, (0, 0)),
    infix(801, "<^", (BOX, BOX), BOOL, 116, (0, 0)),
    infix(802, "?#", (BOX, BOX), BOOL, 125, (0, 0)),
    infix(803, "#", (BOX, BOX), BOX, 980, (0, 0)),
    infix(804, "+", (BOX, POINT), BOX, 1422, (0, 0)),
    infix(805, "-", (BOX, POINT), BOX, 1423, (0, 0)),
    infix(806, "*", (BOX, POINT), BOX, 1424, (0, 0)),
    infix(807, "/", (BOX, POINT), BOX, 1425, (0, 0)),
    infix(808, "?-", (POINT, POINT), BOOL, 990, (808, 0)),
    infix(809, "?|", (POINT, POINT), BOOL, 989, (809, 0)),
    prefix(971, "@@", POLYGON, POINT, 227),
    infix(1383, "<->", (POLYGON, CIRCLE), FLOAT8, 785, (1523, 0)),
    prefix(1420, "@@", CIRCLE, POINT, 1472),
    infix(1500, "=", (CIRCLE, CIRCLE), BOOL, 1462, (1500, 1501)),
    infix(1501, "<>", (CIRCLE, CIRCLE), BOOL, 1463, (1501, 1500)),
    infix(1502, "<", (CIRCLE, CIRCLE), BOOL, 1464, (1503, 1505)),
    infix(1503, ">", (CIRCLE, CIRCLE), BOOL, 1465, (1502, 1504)),
    infix(1504, "<=", (CIRCLE, CIRCLE), BOOL, 1466, (1505, 1503)),
    infix(1505, ">=", (CIRCLE, CIRCLE), BOOL, 1467, (1504, 1502)),
    infix(1506, "<<", (CIRCLE, CIRCLE), BOOL, 1454, (0, 0)),
    infix(1507, "&<", (CIRCLE, CIRCLE), BOOL, 1455, (0, 0)),
    infix(1508, "&>", (CIRCLE, CIRCLE), BOOL, 1456, (0, 0)),
    infix(1509, ">>", (CIRCLE, CIRCLE), BOOL, 1457, (0, 0)),
    infix(1510, "<@", (CIRCLE, CIRCLE), BOOL, 1458, (1511, 0)),
    infix(1511, "@>", (CIRCLE, CIRCLE), BOOL, 1453, (1510, 0)),
    infix(1512, "~=", (CIRCLE, CIRCLE), BOOL, 1452, (1512, 0)),
    infix(1513, "&&", (CIRCLE, CIRCLE), BOOL, 1459, (1513, 0)),
    infix(1514, "|>>", (CIRCLE, CIRCLE), BOOL, 1461, (0, 0)),
    infix(1515, "<<|", (CIRCLE, CIRCLE), BOOL, 1460, (0, 0)),
    infix(1516, "+", (CIRCLE, POINT), CIRCLE, 1146, (0, 0)),
    infix(1517, "-", (CIRCLE, POINT), CIRCLE, 1147, (0, 0)),
    infix(1518, "*", (CIRCLE, POINT), CIRCLE, 1148, (0, 0)),
    infix(1519, "/", (CIRCLE, POINT), CIRCLE, 1149, (0, 0)),
    infix(1520, "<->", (CIRCLE, CIRCLE), FLOAT8, 1471, (1520, 0)),
    prefix(1521, "#", POLYGON, INT4, 1445),
    infix(1522, "<->", (POINT, CIRCLE), FLOAT8, 1476, (3291, 0)),
    infix(1523, "<->", (CIRCLE, POLYGON), FLOAT8, 728, (1383, 0)),
    infix(1559, "##", (POINT, BOX), POINT, 367, (0, 0)),
    infix(2570, "<<|", (BOX, BOX), BOOL, 2562, (0, 0)),
    infix(2571, "&<|", (BOX, BOX), BOOL, 2563, (0, 0)),
    infix(2572, "|&>", (BOX, BOX), BOOL, 2564, (0, 0)),
    infix(2573, "|>>", (BOX, BOX), BOOL, 2565, (0, 0)),
    infix(2574, "<<|", (POLYGON, POLYGON), BOOL, 2566, (0, 0)),
    infix(2575, "&<|", (POLYGON, POLYGON), BOOL, 2567, (0, 0)),
    infix(2576, "|&>", (POLYGON, POLYGON), BOOL, 2568, (0, 0)),
    infix(2577, "|>>", (POLYGON, POLYGON), BOOL, 2569, (0, 0)),
    infix(2589, "&<|", (CIRCLE, CIRCLE), BOOL, 2587, (0, 0)),
    infix(2590, "|&>", (CIRCLE, CIRCLE), BOOL, 2588, (0, 0)),
    infix(3276, "<->", (POINT, POLYGON), FLOAT8, 3275, (3289, 0)),
    infix(3289, "<->", (POLYGON, POINT), FLOAT8, 3292, (3276, 0)),
    infix(3291, "<->", (CIRCLE, POINT), FLOAT8, 3290, (1522, 0)),
    infix(4161, "|>>", (POINT, POINT), BOOL, 131, (0, 0)),
    infix(4162, "<<|", (POINT, POINT), BOOL, 134, (0, 0)),
];

/// Casts.
pub(super) static CASTS: &[Cast] = &[
    by(POINT, BOX, Assignment, 4091),
    by(BOX, POINT, Explicit, 1534),
    by(BOX, POLYGON, Assignment, 1448),
    by(BOX, CIRCLE, Explicit, 1479),
    by(POLYGON, POINT, Explicit, 1540),
    by(POLYGON, BOX, Explicit, 1446),
    by(POLYGON, CIRCLE, Explicit, 1474),
    by(CIRCLE, POINT, Explicit, 1416),
    by(CIRCLE, BOX, Explicit, 1480),
    by(CIRCLE, POLYGON, Explicit, 1544),
];
