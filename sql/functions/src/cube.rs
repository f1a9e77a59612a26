//! The `cube` and `earthdistance` extensions. A cube with fewer dimensions than another has zeros in
//! the missing ones.

use std::f64::consts::{PI, TAU};

use sql_catalog::function::CastContext::Implicit;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::cube::{Cube, EARTH_RADIUS, MAX_DIMENSIONS};
use sql_values::types::{Datum, SqlType, TypeId, geometry};

use super::cast::binary;
use super::operators::infix;
use super::signature::*;
use super::{Cast, EvalContext, Function, Operator, ParamType};

const CUBE: ParamType = ParamType::Exact(SqlType::Cube);
const EARTH: ParamType = ParamType::Exact(SqlType::Earth);
const POINT: ParamType = ParamType::Exact(SqlType::Point);
const FLOATS: ParamType = ParamType::Exact(TypeId::Float8.array());
/// The radius that `point <@> point` assumes.
const EARTH_RADIUS_MILES: f64 = 3_958.747_716;

type Value = SqlResult<Datum>;

fn cube(args: &[Datum], at: usize) -> SqlResult<Cube> {
    args.get(at).and_then(Cube::of).ok_or_else(|| SqlError::internal("argument is not a cube"))
}

fn made(pairs: impl IntoIterator<Item = [f64; 2]>) -> Value {
    Cube(pairs.into_iter().take(MAX_DIMENSIONS + 1).collect()).datum(SqlType::Cube)
}

fn bad_element(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::new("2202E"), text)
}

/// Returns the lower and the upper bound in a dimension.
fn bounds(cube: &Cube, at: usize) -> [f64; 2] {
    cube.0.get(at).map_or([0.0; 2], |&[a, b]| if a > b { [b, a] } else { [a, b] })
}

/// Returns the bounds of two cubes in each dimension that either has.
fn both(args: &[Datum]) -> SqlResult<impl Iterator<Item = ([f64; 2], [f64; 2])> + use<>> {
    let a = cube(args, 0)?;
    let b = cube(args, 1)?;
    Ok((0..a.0.len().max(b.0.len())).map(move |at| (bounds(&a, at), bounds(&b, at))))
}

fn elements(args: &[Datum], at: usize) -> SqlResult<&[Datum]> {
    match array(args, at)? {
        all if all.iter().any(Datum::is_null) => {
            Err(bad_element("cannot work with arrays containing NULLs"))
        }
        all => Ok(all),
    }
}

/// Makes a cube of one or two numbers, or adds them to a cube as its last dimension.
fn from_numbers(_: &EvalContext<'_>, args: &[Datum]) -> Value {
    let before = Cube::of(&args[0]);
    let added = [float(args, usize::from(before.is_some()))?, float(args, args.len() - 1)?];
    made(before.unwrap_or_default().0.into_iter().chain([added]))
}

fn from_arrays(_: &EvalContext<'_>, args: &[Datum]) -> Value {
    let first = elements(args, 0)?;
    let second = elements(args, args.len() - 1)?;
    if first.len() != second.len() {
        return Err(bad_element("UR and LL arrays must be of same length"));
    }
    made(first.iter().zip(second).map(|(a, b)| [a, b].map(|it| it.as_f64().unwrap_or_default())))
}

fn subset(_: &EvalContext<'_>, args: &[Datum]) -> Value {
    let whole = cube(args, 0)?;
    let pair = |at: &Datum| whole.0.get(usize::try_from(at.as_i64()? - 1).ok()?).copied();
    let pairs = elements(args, 1)?.iter().map(pair).collect::<Option<Vec<_>>>();
    made(pairs.ok_or_else(|| bad_element("Index out of bounds"))?)
}

fn bound<const SIDE: usize>(_: &EvalContext<'_>, args: &[Datum]) -> Value {
    let at = usize::try_from(int(args, 1)? - 1).unwrap_or(usize::MAX);
    Ok(Datum::Float8(bounds(&cube(args, 0)?, at)[SIDE]))
}

/// `->` counts through the first corner and then the second.
fn coordinate(_: &EvalContext<'_>, args: &[Datum]) -> Value {
    let all = cube(args, 0)?.0;
    let number = int(args, 1)?;
    let at = usize::try_from(number - 1).ok().filter(|at| *at < 2 * all.len());
    let at = at.ok_or_else(|| bad_element(format!("cube index {number} is out of bounds")))?;
    Ok(Datum::Float8(all[at % all.len()][at / all.len()]))
}

/// `~>` counts the lower and the upper bound of each dimension. A negative number negates the result.
fn ordered_coordinate(_: &EvalContext<'_>, args: &[Datum]) -> Value {
    let number = int(args, 1)?;
    let at = (number.unsigned_abs() as usize).checked_sub(1);
    let at = at.ok_or_else(|| bad_element("zero cube index is not defined"))?;
    let value = bounds(&cube(args, 0)?, at / 2)[at % 2];
    Ok(Datum::Float8(if number < 0 { -value } else { value }))
}

/// As in PostgreSQL, the outer cube's additional dimensions do not count.
fn contains(outer: &Cube, inner: &Cube) -> Value {
    let mut all = (0..inner.0.len()).map(|at| (bounds(outer, at), bounds(inner, at)));
    Ok(Datum::Bool(!all.any(|(a, b)| a[0] > b[0] || a[1] < b[1])))
}

fn overlaps(_: &EvalContext<'_>, args: &[Datum]) -> Value {
    Ok(Datum::Bool(!both(args)?.any(|(a, b)| a[0] > b[1] || a[1] < b[0])))
}

/// Returns the gap between two cubes in each dimension.
fn gaps(args: &[Datum]) -> SqlResult<impl Iterator<Item = f64> + use<>> {
    Ok(both(args)?.map(|(a, b)| (b[0] - a[1]).max(a[0] - b[1]).max(0.0)))
}

fn distance(args: &[Datum]) -> SqlResult<f64> {
    Ok(gaps(args)?.fold(0.0, |sum, gap| sum + gap * gap).sqrt())
}

fn size(_: &EvalContext<'_>, args: &[Datum]) -> Value {
    let own = cube(args, 0)?;
    let volume = own.0.iter().map(|[a, b]| (b - a).abs()).product();
    Ok(Datum::Float8(if own.is_point() { 0.0 } else { volume }))
}

fn enlarged(own: &Cube, radius: f64, least: i64) -> Value {
    let least = if radius > 0.0 { least.clamp(0, MAX_DIMENSIONS as i64) as usize } else { 0 };
    made((0..own.0.len().max(least)).map(|at| {
        let [lower, upper] = bounds(own, at);
        let [lower, upper] = [lower - radius, upper + radius];
        // A negative radius shrinks a dimension to its middle at most.
        if lower > upper { [(lower + upper) / 2.0; 2] } else { [lower, upper] }
    }))
}

fn arc_of_chord(chord: f64) -> f64 {
    2.0 * EARTH_RADIUS * (chord / (2.0 * EARTH_RADIUS)).clamp(0.0, 1.0).asin()
}

fn chord_of_arc(arc: f64) -> f64 {
    2.0 * EARTH_RADIUS * (arc / (2.0 * EARTH_RADIUS)).clamp(0.0, PI / 2.0).sin()
}

fn on_earth(_: &EvalContext<'_>, args: &[Datum]) -> Value {
    let latitude = float(args, 0)?.to_radians();
    let longitude = float(args, 1)?.to_radians();
    let across = EARTH_RADIUS * latitude.cos();
    let place = [across * longitude.cos(), across * longitude.sin(), EARTH_RADIUS * latitude.sin()];
    let value = Cube(place.map(|number| [number; 2]).to_vec()).datum(SqlType::Earth)?;
    value.apply_modifier(SqlType::Earth, false)
}

/// Divides as the SQL function does, which `f64::to_degrees` does not.
fn degrees(radians: f64) -> Value {
    Ok(Datum::Float8(radians / 1.0_f64.to_radians()))
}

fn latitude(_: &EvalContext<'_>, args: &[Datum]) -> Value {
    degrees((bounds(&cube(args, 0)?, 2)[0] / EARTH_RADIUS).clamp(-1.0, 1.0).asin())
}

fn longitude(_: &EvalContext<'_>, args: &[Datum]) -> Value {
    let place = cube(args, 0)?;
    degrees(bounds(&place, 1)[0].atan2(bounds(&place, 0)[0]))
}

/// The haversine distance between two points of longitude and latitude.
fn miles(_: &EvalContext<'_>, args: &[Datum]) -> Value {
    let both = geometry::numbers(packed(args, 0)?).chain(geometry::numbers(packed(args, 1)?));
    let &[x1, y1, x2, y2] = both.map(|it| it / 360.0 * TAU).collect::<Vec<_>>().as_slice() else {
        return Err(SqlError::internal("argument is not a point"));
    };
    let east = (x1 - x2).abs();
    let east = (east.min(TAU - east) / 2.0).sin();
    let north = ((y1 - y2).abs() / 2.0).sin();
    let half_chord = (north * north + y1.cos() * y2.cos() * east * east).sqrt();
    Ok(Datum::Float8(2.0 * EARTH_RADIUS_MILES * half_chord.clamp(0.0, 1.0).asin()))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(15_010, "cube", &[FLOAT8], CUBE, from_numbers),
    scalar(15_011, "cube", &[FLOAT8, FLOAT8], CUBE, from_numbers),
    scalar(15_012, "cube", &[CUBE, FLOAT8], CUBE, from_numbers),
    scalar(15_013, "cube", &[CUBE, FLOAT8, FLOAT8], CUBE, from_numbers),
    scalar(15_014, "cube", &[FLOATS], CUBE, from_arrays),
    scalar(15_015, "cube", &[FLOATS, FLOATS], CUBE, from_arrays),
    scalar(15_016, "cube_dim", &[CUBE], INT4, |_, args| Ok(Datum::Int4(cube(args, 0)?.0.len() as i32))),
    scalar(15_017, "cube_ll_coord", &[CUBE, INT4], FLOAT8, bound::<0>),
    scalar(15_018, "cube_ur_coord", &[CUBE, INT4], FLOAT8, bound::<1>),
    scalar(15_019, "cube_coord", &[CUBE, INT4], FLOAT8, coordinate),
    scalar(15_020, "cube_coord_llur", &[CUBE, INT4], FLOAT8, ordered_coordinate),
    scalar(15_021, "cube_is_point", &[CUBE], BOOL, |_, args| Ok(Datum::Bool(cube(args, 0)?.is_point()))),
    scalar(15_022, "cube_size", &[CUBE], FLOAT8, size),
    scalar(15_023, "cube_subset", &[CUBE, INT4_ARRAY], CUBE, subset),
    scalar(15_024, "cube_union", &[CUBE, CUBE], CUBE, |_, args| made(both(args)?.map(|(a, b)| [a[0].min(b[0]), a[1].max(b[1])]))),
    scalar(15_025, "cube_inter", &[CUBE, CUBE], CUBE, |_, args| made(both(args)?.map(|(a, b)| [a[0].max(b[0]), a[1].min(b[1])]))),
    scalar(15_026, "cube_enlarge", &[CUBE, FLOAT8, INT4], CUBE, |_, args| enlarged(&cube(args, 0)?, float(args, 1)?, int(args, 2)?)),
    scalar(15_027, "cube_contains", &[CUBE, CUBE], BOOL, |_, args| contains(&cube(args, 0)?, &cube(args, 1)?)),
    scalar(15_028, "cube_contained", &[CUBE, CUBE], BOOL, |_, args| contains(&cube(args, 1)?, &cube(args, 0)?)),
    scalar(15_029, "cube_overlap", &[CUBE, CUBE], BOOL, overlaps),
    scalar(15_030, "cube_distance", &[CUBE, CUBE], FLOAT8, |_, args| distance(args).map(Datum::Float8)),
    scalar(15_031, "distance_taxicab", &[CUBE, CUBE], FLOAT8, |_, args| Ok(Datum::Float8(gaps(args)?.fold(0.0, |sum, gap| sum + gap)))),
    scalar(15_032, "distance_chebyshev", &[CUBE, CUBE], FLOAT8, |_, args| Ok(Datum::Float8(gaps(args)?.fold(0.0, f64::max)))),
    scalar(15_110, "earth", &[], FLOAT8, |_, _| Ok(Datum::Float8(EARTH_RADIUS))),
    scalar(15_111, "sec_to_gc", &[FLOAT8], FLOAT8, |_, args| Ok(Datum::Float8(arc_of_chord(float(args, 0)?)))),
    scalar(15_112, "gc_to_sec", &[FLOAT8], FLOAT8, |_, args| Ok(Datum::Float8(chord_of_arc(float(args, 0)?)))),
    scalar(15_113, "ll_to_earth", &[FLOAT8, FLOAT8], EARTH, on_earth),
    scalar(15_114, "latitude", &[EARTH], FLOAT8, latitude),
    scalar(15_115, "longitude", &[EARTH], FLOAT8, longitude),
    scalar(15_116, "earth_distance", &[EARTH, EARTH], FLOAT8, |_, args| Ok(Datum::Float8(arc_of_chord(distance(args)?)))),
    scalar(15_117, "earth_box", &[EARTH, FLOAT8], CUBE, |_, args| enlarged(&cube(args, 0)?, chord_of_arc(float(args, 1)?), 3)),
    scalar(15_118, "geo_distance", &[POINT, POINT], FLOAT8, miles),
];

/// Operators, by oid.
#[rustfmt::skip]
pub(super) static OPERATORS: &[Operator] = &[
    infix(15_060, "@>", (CUBE, CUBE), BOOL, 15_027, (15_061, 0)),
    infix(15_061, "<@", (CUBE, CUBE), BOOL, 15_028, (15_060, 0)),
    infix(15_062, "&&", (CUBE, CUBE), BOOL, 15_029, (15_062, 0)),
    infix(15_063, "->", (CUBE, INT4), FLOAT8, 15_019, (0, 0)),
    infix(15_064, "~>", (CUBE, INT4), FLOAT8, 15_020, (0, 0)),
    infix(15_065, "<->", (CUBE, CUBE), FLOAT8, 15_030, (15_065, 0)),
    infix(15_066, "<#>", (CUBE, CUBE), FLOAT8, 15_031, (15_066, 0)),
    infix(15_067, "<=>", (CUBE, CUBE), FLOAT8, 15_032, (15_067, 0)),
    infix(15_160, "<@>", (POINT, POINT), FLOAT8, 15_118, (15_160, 0)),
];

/// These stand for PostgreSQL's conversions between a domain and its base type.
pub(super) static CASTS: &[Cast] = &[binary(EARTH, CUBE, Implicit), binary(CUBE, EARTH, Implicit)];
