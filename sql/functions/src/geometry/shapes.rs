//! Plane geometry, with the tolerance that PostgreSQL's operators have.

use std::f64::consts::PI;

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::geometry::{TOLERANCE, extent, numbers, value};
use sql_values::types::{Datum, TypeId};

use crate::EvalContext;
use crate::arithmetic::{float_overflow, float_underflow};

/// The number of edges that count as one unit of work.
const EDGES_PER_UNIT: usize = 16;

pub(super) fn equal(a: f64, b: f64) -> bool {
    a == b || (a - b).abs() <= TOLERANCE
}

pub(super) fn less(a: f64, b: f64) -> bool {
    a + TOLERANCE < b
}

pub(super) fn at_most(a: f64, b: f64) -> bool {
    a <= b + TOLERANCE
}

/// Multiplies, and fails as `double precision` does if the result is out of range.
pub(super) fn product(a: f64, b: f64) -> SqlResult<f64> {
    let result = a * b;
    if result.is_infinite() && a.is_finite() && b.is_finite() {
        Err(float_overflow())
    } else if result == 0.0 && a != 0.0 && b != 0.0 {
        Err(float_underflow())
    } else {
        Ok(result)
    }
}

/// Like [`product`], for a division.
pub(super) fn quotient(a: f64, b: f64) -> SqlResult<f64> {
    let result = a / b;
    if b == 0.0 && !a.is_nan() {
        Err(SqlError::new(SqlState::DIVISION_BY_ZERO, "division by zero"))
    } else if result.is_infinite() && a.is_finite() {
        Err(float_overflow())
    } else if result == 0.0 && a != 0.0 && b.is_finite() {
        Err(float_underflow())
    } else {
        Ok(result)
    }
}

#[derive(Clone, Copy)]
pub(super) struct Point {
    pub(super) x: f64,
    pub(super) y: f64,
}

type Edge = (Point, Point);

impl Point {
    pub(super) fn datum(self) -> Datum {
        value(TypeId::Point, &[self.x, self.y])
    }

    pub(super) fn is_same(self, other: Point) -> bool {
        let pairs = [(self.x, other.x), (self.y, other.y)];
        // With a NaN there is no tolerance, and NaN equals NaN.
        match pairs.iter().any(|(a, b)| a.is_nan() || b.is_nan()) {
            true => pairs.iter().all(|(a, b)| a == b || a.is_nan() && b.is_nan()),
            false => pairs.iter().all(|(a, b)| equal(*a, *b)),
        }
    }

    pub(super) fn length(self) -> f64 {
        let x = self.x.abs();
        let y = self.y.abs();
        if x.is_infinite() || y.is_infinite() {
            return f64::INFINITY;
        }
        // Unlike `hypot`, this rounds as PostgreSQL does, and alike on every platform.
        let (long, short) = if x < y { (y, x) } else { (x, y) };
        if short == 0.0 { long } else { long * (1.0 + (short / long) * (short / long)).sqrt() }
    }

    pub(super) fn distance(self, other: Point) -> f64 {
        self.minus(other).length()
    }

    pub(super) fn plus(self, other: Point) -> Point {
        Point { x: self.x + other.x, y: self.y + other.y }
    }

    pub(super) fn minus(self, other: Point) -> Point {
        Point { x: self.x - other.x, y: self.y - other.y }
    }

    /// Multiplies as complex numbers, which rotates and scales.
    pub(super) fn times(self, by: Point) -> SqlResult<Point> {
        let x = product(self.x, by.x)? - product(self.y, by.y)?;
        Ok(Point { x, y: product(self.x, by.y)? + product(self.y, by.x)? })
    }

    pub(super) fn divided(self, by: Point) -> SqlResult<Point> {
        let square = product(by.x, by.x)? + product(by.y, by.y)?;
        let x = product(self.x, by.x)? + product(self.y, by.y)?;
        let y = product(self.y, by.x)? - product(self.x, by.y)?;
        Ok(Point { x: quotient(x, square)?, y: quotient(y, square)? })
    }

    /// Fails if finite operands gave this point an infinite coordinate.
    pub(super) fn checked(self, operands: [Point; 2]) -> SqlResult<Point> {
        let is_finite = |point: &Point| point.x.is_finite() && point.y.is_finite();
        if is_finite(&self) || !operands.iter().all(is_finite) {
            Ok(self)
        } else {
            Err(float_overflow())
        }
    }

    fn dot(self, other: Point) -> f64 {
        self.x * other.x + self.y * other.y
    }

    fn cross(self, other: Point) -> f64 {
        self.x * other.y - self.y * other.x
    }

    /// Returns the point of an edge that is nearest to this one.
    fn nearest_on(self, edge: Edge) -> Point {
        let direction = edge.1.minus(edge.0);
        match self.minus(edge.0).dot(direction) / direction.dot(direction) {
            share if share >= 1.0 => edge.1,
            share if share > 0.0 => along(edge, share),
            _ => edge.0,
        }
    }

    fn distance_to(self, edge: Edge) -> f64 {
        self.distance(self.nearest_on(edge))
    }
}

/// The line `a·x + b·y + c = 0`, where `b` is -1 unless the line is vertical.
#[derive(Clone, Copy)]
struct Line {
    a: f64,
    b: f64,
    c: f64,
}

impl Line {
    /// Returns the line through a point that rises by `rise` over `run`.
    fn through(point: Point, rise: f64, run: f64) -> SqlResult<Line> {
        if run.abs() <= TOLERANCE {
            return Ok(Line { a: -1.0, b: 0.0, c: point.x });
        }
        let slope = if rise.abs() <= TOLERANCE { 0.0 } else { quotient(rise, run)? };
        Ok(Line { a: slope, b: -1.0, c: point.y - product(slope, point.x)? })
    }

    /// Returns the intersection, which is not finite for parallel lines.
    fn meet(self, other: Line) -> SqlResult<Point> {
        let (one, two) = if self.b == 0.0 { (other, self) } else { (self, other) };
        let determinant = one.a * two.b - two.a * one.b;
        if determinant == 0.0 {
            return Ok(Point { x: f64::NAN, y: f64::NAN });
        }
        let x = quotient(one.b * two.c - two.b * one.c, determinant)?;
        Ok(Point { x, y: -(product(one.a, x)? + one.c) / one.b })
    }
}

/// Like [`Point::distance_to`], but finds the nearest point by intersecting the edge with its
/// perpendicular, which rounds and leaves the range of `double precision` as PostgreSQL does.
fn reported_distance(point: Point, (from, to): Edge) -> SqlResult<f64> {
    let step = from.minus(to);
    let foot = Line::through(from, step.y, step.x)?.meet(Line::through(point, step.x, -step.y)?)?;
    if !equal(foot.distance(from) + foot.distance(to), from.distance(to)) {
        return Ok(point.distance(from).min(point.distance(to)));
    }
    Ok(point.distance([from, to].into_iter().find(|end| end.is_same(foot)).unwrap_or(foot)))
}

/// Fails if an edge passes a point so that deciding on which side leaves the range of
/// `double precision`. An edge that lies wholly to one side needs no such product.
fn check_passing(point: Point, (from, to): Edge) -> SqlResult<()> {
    let from = from.minus(point);
    let to = to.minus(point);
    let passes = less(from.y.min(to.y), 0.0) && less(0.0, from.y.max(to.y));
    let is_right = at_most(0.0, to.x) && less(0.0, from.x);
    let is_left = less(to.x, 0.0) && at_most(from.x, 0.0);
    if passes && !is_right && !is_left {
        product(to.x - from.x, to.y)?;
        product(to.y - from.y, to.x)?;
    }
    Ok(())
}

fn along((from, to): Edge, share: f64) -> Point {
    Point { x: from.x + (to.x - from.x) * share, y: from.y + (to.y - from.y) * share }
}

/// Returns the share of `edge` at which `other` crosses it.
fn crossing(edge: Edge, other: Edge) -> Option<f64> {
    let own = edge.1.minus(edge.0);
    let theirs = other.1.minus(other.0);
    let offset = other.0.minus(edge.0);
    let shares = [theirs, own].map(|direction| offset.cross(direction) / own.cross(theirs));
    shares.iter().all(|share| (0.0..=1.0).contains(share)).then_some(shares[0])
}

fn gap(a: Edge, b: Edge) -> SqlResult<f64> {
    if crossing(a, b).is_some() {
        return Ok(0.0);
    }
    let ends = [(a.0, b), (a.1, b), (b.0, a), (b.1, a)];
    least_of(ends.into_iter().map(|(end, edge)| reported_distance(end, edge)))
}

fn least_of(mut distances: impl Iterator<Item = SqlResult<f64>>) -> SqlResult<f64> {
    distances.try_fold(f64::NAN, |least, distance| Ok(least.min(distance?)))
}

/// A box, or the bounding box of another value.
#[derive(Clone, Copy)]
pub(super) struct Rectangle {
    pub(super) high: Point,
    pub(super) low: Point,
}

impl Rectangle {
    pub(super) fn around(id: TypeId, bytes: &[u8]) -> Rectangle {
        // An assignment to a corner may have inverted a box, and operators take it as it is.
        if id == TypeId::Box {
            let mut all = numbers(bytes);
            let [high, low] = std::array::from_fn(|_| Point {
                x: all.next().unwrap_or(f64::NAN),
                y: all.next().unwrap_or(f64::NAN),
            });
            return Rectangle { high, low };
        }
        let [x, y] = [0, 1].map(|axis| extent(id, bytes, axis));
        Rectangle { high: Point { x: x.1, y: y.1 }, low: Point { x: x.0, y: y.0 } }
    }

    pub(super) fn datum(self) -> Datum {
        value(TypeId::Box, &[self.high.x, self.high.y, self.low.x, self.low.y])
    }

    pub(super) fn size(self) -> Point {
        self.high.minus(self.low)
    }

    pub(super) fn center(self) -> SqlResult<Point> {
        let sum = self.high.plus(self.low).checked([self.high, self.low])?;
        Ok(Point { x: quotient(sum.x, 2.0)?, y: quotient(sum.y, 2.0)? })
    }

    pub(super) fn corners(self) -> [Point; 4] {
        let Rectangle { high, low } = self;
        [low, Point { x: low.x, y: high.y }, high, Point { x: high.x, y: low.y }]
    }

    pub(super) fn overlaps(self, other: Rectangle) -> bool {
        let reaches = |a: Point, b: Point| at_most(a.x, b.x) && at_most(a.y, b.y);
        reaches(self.low, other.high) && reaches(other.low, self.high)
    }

    pub(super) fn contains(self, other: Rectangle) -> bool {
        let reaches = |a: Point, b: Point| at_most(a.x, b.x) && at_most(a.y, b.y);
        reaches(self.low, other.low) && reaches(other.high, self.high)
    }

    /// As in PostgreSQL, this test has no tolerance.
    pub(super) fn has(self, point: Point) -> bool {
        (self.low.x..=self.high.x).contains(&point.x)
            && (self.low.y..=self.high.y).contains(&point.y)
    }

    pub(super) fn nearest(self, point: Point) -> Point {
        let within =
            |it: f64, low: f64, high: f64| if it.is_nan() { it } else { it.max(low).min(high) };
        Point {
            x: within(point.x, self.low.x, self.high.x),
            y: within(point.y, self.low.y, self.high.y),
        }
    }
}

#[derive(Clone, Copy)]
pub(super) struct Circle {
    pub(super) center: Point,
    pub(super) radius: f64,
}

impl Circle {
    pub(super) fn datum(self) -> Datum {
        value(TypeId::Circle, &[self.center.x, self.center.y, self.radius])
    }

    pub(super) fn area(self) -> SqlResult<f64> {
        product(product(self.radius, self.radius)?, PI)
    }
}

/// A polygon with at least one vertex.
pub(super) struct Polygon(pub(super) Vec<Point>);

impl Polygon {
    pub(super) fn of(ctx: &EvalContext<'_>, bytes: &[u8]) -> SqlResult<Polygon> {
        ctx.reserve(bytes.len())?;
        let pairs = numbers(bytes).step_by(2).zip(numbers(bytes).skip(1).step_by(2));
        Ok(Polygon(pairs.map(|(x, y)| Point { x, y }).collect()))
    }

    pub(super) fn datum(&self) -> Datum {
        let all: Vec<f64> = self.0.iter().flat_map(|point| [point.x, point.y]).collect();
        value(TypeId::Polygon, &all)
    }

    fn edges(&self) -> impl Iterator<Item = Edge> + '_ {
        self.0.iter().copied().zip(self.0.iter().copied().cycle().skip(1))
    }

    /// Accounts for one pass over the edges.
    fn spend(&self, ctx: &EvalContext<'_>) -> SqlResult<()> {
        ctx.spend(1 + self.0.len() / EDGES_PER_UNIT)
    }

    /// Returns the circle around the mean of the vertices, with their mean distance as its radius.
    pub(super) fn circle(&self) -> Circle {
        let count = self.0.len() as f64;
        let sum = self.0.iter().fold(Point { x: 0.0, y: 0.0 }, |sum, point| sum.plus(*point));
        let center = Point { x: sum.x / count, y: sum.y / count };
        let radius = self.0.iter().map(|point| point.distance(center)).sum::<f64>() / count;
        Circle { center, radius }
    }

    /// True for a point on the boundary, or with a winding number other than zero.
    pub(super) fn has(&self, point: Point) -> SqlResult<bool> {
        let mut winding = 0;
        for (from, to) in self.edges() {
            check_passing(point, (from, to))?;
            if point.distance_to((from, to)) <= TOLERANCE {
                return Ok(true);
            }
            let side = to.minus(from).cross(point.minus(from));
            winding += i32::from(from.y <= point.y && point.y < to.y && side > 0.0);
            winding -= i32::from(to.y <= point.y && point.y < from.y && side < 0.0);
        }
        Ok(winding != 0)
    }

    pub(super) fn distance(&self, point: Point) -> SqlResult<f64> {
        if self.has(point)? {
            return Ok(0.0);
        }
        least_of(self.edges().map(|edge| reported_distance(point, edge)))
    }

    /// Returns the distance to another polygon, which is zero if they overlap.
    pub(super) fn gap(&self, ctx: &EvalContext<'_>, other: &Polygon) -> SqlResult<f64> {
        let has_first =
            |a: &Polygon, b: &Polygon| b.0.first().map_or(Ok(false), |first| a.has(*first));
        if has_first(self, other)? || has_first(other, self)? {
            return Ok(0.0);
        }
        let mut least = f64::NAN;
        for edge in self.edges() {
            other.spend(ctx)?;
            least = least.min(least_of(other.edges().map(|theirs| gap(edge, theirs)))?);
            if least <= TOLERANCE {
                return Ok(0.0);
            }
        }
        Ok(least)
    }

    pub(super) fn contains(&self, ctx: &EvalContext<'_>, other: &Polygon) -> SqlResult<bool> {
        for edge in other.edges() {
            // The boundary cuts the edge into pieces, each of which is wholly inside or outside.
            let mut cuts = vec![0.0, 1.0];
            let length = edge.0.distance(edge.1);
            for own in self.edges() {
                cuts.extend(crossing(edge, own));
                if length > 0.0 && own.0.distance_to(edge) <= TOLERANCE {
                    cuts.push((edge.0.distance(own.0) / length).min(1.0));
                }
            }
            cuts.sort_by(f64::total_cmp);
            let middles = cuts.windows(2).map(|piece| along(edge, (piece[0] + piece[1]) / 2.0));
            for point in middles.chain([edge.0]) {
                self.spend(ctx)?;
                if !self.has(point)? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// True if both have the same vertices in the same cycle, in either direction.
    pub(super) fn is_same(&self, ctx: &EvalContext<'_>, other: &Polygon) -> SqlResult<bool> {
        let count = self.0.len();
        if count != other.0.len() {
            return Ok(false);
        }
        for start in (0..count).filter(|start| other.0[*start].is_same(self.0[0])) {
            self.spend(ctx)?;
            let fits = |at: usize, theirs: usize| self.0[at].is_same(other.0[theirs % count]);
            if (0..count).all(|at| fits(at, start + at))
                || (0..count).all(|at| fits(at, start + count - at))
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
