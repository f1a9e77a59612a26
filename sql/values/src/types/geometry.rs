//! `point`, `box`, `polygon` and `circle`.
//!
//! A value is a sequence of big-endian `float8` numbers: `x y` for a point, the upper right and
//! then the lower left corner for a box, the vertices for a polygon, and `x y radius` for a circle.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use bytes::{BufMut, BytesMut};

use super::definition::{Codec, Form, TypeDef};
use super::float::parse_f64;
use super::text::{invalid_syntax, trim};
use super::{Datum, SqlType, TextFormat, TypeId, wire};
use crate::error::{SqlError, SqlResult, SqlState};

/// The operators treat coordinates that differ by no more than this as equal.
pub const TOLERANCE: f64 = 1e-6;

const CATEGORY: char = 'G';
const CODEC: Codec = Codec { parse, write, receive, send };

const fn geometric(ty: SqlType, oid: u32, name: &'static str) -> TypeDef {
    let base = TypeDef::base(ty, oid, name, Form::Packed, CODEC);
    TypeDef { align: 'd', category: CATEGORY, ordered: false, ..base }
}

pub(super) static POINT: TypeDef = TypeDef {
    array_oid: 1017,
    len: 16,
    functions: [(117, "point_in"), (118, "point_out"), (2428, "point_recv"), (2429, "point_send")],
    examples: &["(0,0)", "(1.5,-2)"],
    ..geometric(SqlType::Point, 600, "point")
};

pub(super) static BOX: TypeDef = TypeDef {
    array_oid: 1020,
    len: 32,
    functions: [(123, "box_in"), (124, "box_out"), (2484, "box_recv"), (2485, "box_send")],
    examples: &["(1,1),(0,0)", "(2.5,3),(-1,0)"],
    ..geometric(SqlType::Box, 603, "box")
};

pub(super) static POLYGON: TypeDef = TypeDef {
    array_oid: 1027,
    functions: [(347, "poly_in"), (348, "poly_out"), (2486, "poly_recv"), (2487, "poly_send")],
    examples: &["((0,0))", "((1,1),(2,3),(4,-0.5))"],
    ..geometric(SqlType::Polygon, 604, "polygon")
};

pub(super) static CIRCLE: TypeDef = TypeDef {
    array_oid: 719,
    len: 24,
    functions: [
        (1450, "circle_in"),
        (1451, "circle_out"),
        (2490, "circle_recv"),
        (2491, "circle_send"),
    ],
    examples: &["<(0,0),1>", "<(1,-2),0.5>"],
    ..geometric(SqlType::Circle, 718, "circle")
};

/// The geometric types.
pub const TYPES: [SqlType; 4] = [SqlType::Point, SqlType::Box, SqlType::Polygon, SqlType::Circle];

/// The names of the geometric functions, which include those of the types.
const NAMES: &str = "\
    area bound_box box box_above box_above_eq box_add box_below box_below_eq box_center \
    box_contain box_contain_pt box_contained box_distance box_div box_element box_eq box_ge \
    box_gt box_intersect box_le box_left box_lt box_mul box_overabove box_overbelow box_overlap \
    box_overleft box_overright box_right box_same box_send box_set_element box_sub center circle \
    circle_above circle_add_pt circle_below circle_center circle_contain circle_contain_pt \
    circle_contained circle_distance circle_div_pt circle_eq circle_ge circle_gt circle_le \
    circle_left circle_lt circle_mul_pt circle_ne circle_overabove circle_overbelow \
    circle_overlap circle_overleft circle_overright circle_right circle_same circle_send \
    circle_sub_pt close_pb diameter dist_bp dist_cpoint dist_cpoly dist_pb dist_pc dist_polyc \
    dist_polyp dist_ppoly height ishorizontal isvertical npoints on_pb point point_above \
    point_add point_below point_distance point_div point_element point_eq point_horiz point_left \
    point_mul point_ne point_right point_send point_set_element point_sub point_vert poly_above \
    poly_below poly_center poly_contain poly_contain_pt poly_contained poly_distance poly_left \
    poly_npoints poly_overabove poly_overbelow poly_overlap poly_overleft poly_overright \
    poly_right poly_same poly_send polygon pt_contained_circle pt_contained_poly radius slope \
    width";

/// Returns whether a geometric type or function has this name. A user's object can be older than
/// these, and hides them.
pub fn has_name(name: &str) -> bool {
    static ALL: LazyLock<BTreeSet<&str>> = LazyLock::new(|| NAMES.split(' ').collect());
    ALL.contains(name)
}

impl SqlType {
    /// True for the geometric types and domains over them. Their `=` and `<` compare areas.
    pub fn is_geometric(self) -> bool {
        self.category() == CATEGORY
    }

    /// Returns the character between the elements of an array of this type (`typdelim`).
    pub fn delimiter(self) -> char {
        if self.underlying() == SqlType::Box { ';' } else { ',' }
    }
}

/// Returns the numbers in a value's bytes.
pub fn numbers(bytes: &[u8]) -> impl Iterator<Item = f64> + '_ {
    bytes.as_chunks::<8>().0.iter().map(|number| f64::from_be_bytes(*number))
}

/// Returns two numbers in descending order. NaN is the greatest.
fn descending(a: f64, b: f64) -> [f64; 2] {
    if a < b || b.is_nan() { [b, a] } else { [a, b] }
}

/// Creates a value from its numbers. Any two opposite corners describe a box.
pub fn value(id: TypeId, numbers: &[f64]) -> Datum {
    let pack = |all: &[f64]| all.iter().flat_map(|number| number.to_be_bytes()).collect();
    match (id, numbers) {
        (TypeId::Box, &[x1, y1, x2, y2]) => {
            let ([right, left], [top, bottom]) = (descending(x1, x2), descending(y1, y2));
            Datum::Packed(id, pack(&[right, top, left, bottom]))
        }
        _ => Datum::Packed(id, pack(numbers)),
    }
}

/// Returns the least and greatest coordinate of a value on the x axis (0) or the y axis (1).
pub fn extent(id: TypeId, bytes: &[u8], axis: usize) -> (f64, f64) {
    let mut along = numbers(bytes).skip(axis).step_by(2);
    let first = along.next().unwrap_or(f64::NAN);
    if id == TypeId::Circle {
        let radius = numbers(bytes).nth(2).unwrap_or(f64::NAN);
        return (first - radius, first + radius);
    }
    along.fold((first, first), |(least, greatest), number| {
        (descending(least, number)[1], descending(greatest, number)[0])
    })
}

/// Reads the numbers of a literal.
struct Reader<'t> {
    rest: &'t str,
    numbers: Vec<f64>,
    /// An error that says more than "invalid syntax".
    out_of_range: Option<SqlError>,
}

impl Reader<'_> {
    fn eat(&mut self, sign: char) -> bool {
        let after = trim(self.rest).strip_prefix(sign);
        self.rest = after.unwrap_or(self.rest);
        after.is_some()
    }

    fn expect(&mut self, sign: char) -> Option<()> {
        self.eat(sign).then_some(())
    }

    fn number(&mut self) -> Option<()> {
        let end = self.rest.find([',', '(', ')', '<', '>']).unwrap_or(self.rest.len());
        let (number, rest) = self.rest.split_at(end);
        self.rest = rest;
        match parse_f64(number) {
            Ok(number) => self.numbers.push(number),
            Err(error) => {
                let is_range = error.state == SqlState::NUMERIC_VALUE_OUT_OF_RANGE;
                self.out_of_range = is_range.then_some(error);
                return None;
            }
        }
        Some(())
    }

    fn point(&mut self) -> Option<()> {
        let is_enclosed = self.eat('(');
        self.number()?;
        self.expect(',')?;
        self.number()?;
        if is_enclosed { self.expect(')') } else { Some(()) }
    }

    /// Takes an opening parenthesis, unless it belongs to the first point.
    fn open(&mut self, may_be_flat: bool) -> bool {
        let inner = trim(self.rest).strip_prefix('(').map(trim);
        let is_outer = |inner: &str| inner.starts_with('(') || may_be_flat && !inner.contains('(');
        inner.is_some_and(is_outer) && self.eat('(')
    }

    fn points(&mut self) -> Option<()> {
        let is_enclosed = self.open(true);
        self.point()?;
        while self.eat(',') {
            self.point()?;
        }
        if is_enclosed { self.expect(')') } else { Some(()) }
    }

    fn circle(&mut self) -> Option<()> {
        let is_enclosed = self.eat('<') || self.open(false);
        self.point()?;
        self.eat(',');
        self.number()?;
        (!is_enclosed || self.eat('>') || self.eat(')')).then_some(())
    }
}

fn id_of(ty: SqlType) -> TypeId {
    TypeId::of(ty).unwrap_or(TypeId::Polygon)
}

fn parse(ty: SqlType, text: &str, _: &TextFormat) -> SqlResult<Datum> {
    let id = id_of(ty);
    let mut reader = Reader { rest: text, numbers: Vec::new(), out_of_range: None };
    let is_valid = match id {
        TypeId::Point => reader.point().is_some(),
        TypeId::Box => reader.points().is_some() && reader.numbers.len() == 4,
        TypeId::Circle => reader.circle().is_some() && !has_negative_radius(&reader.numbers),
        _ => reader.points().is_some(),
    };
    if is_valid && trim(reader.rest).is_empty() {
        return Ok(value(id, &reader.numbers));
    }
    Err(reader.out_of_range.unwrap_or_else(|| invalid_syntax(id.def().name, text)))
}

fn has_negative_radius(circle: &[f64]) -> bool {
    circle.get(2).is_some_and(|radius| *radius < 0.0)
}

fn write(value: &Datum, ty: SqlType, format: &TextFormat, out: &mut String) {
    let Datum::Packed(id, bytes) = value else {
        return value.write_as_natural_type(ty, format, out);
    };
    let (open, close) = match id {
        TypeId::Polygon => ("(", ")"),
        TypeId::Circle => ("<", ">"),
        _ => ("", ""),
    };
    out.push_str(open);
    for (at, number) in numbers(bytes).enumerate() {
        let is_x = at % 2 == 0;
        let is_radius = *id == TypeId::Circle && at == 2;
        out.push_str(if at > 0 { "," } else { "" });
        out.push_str(if is_x && !is_radius { "(" } else { "" });
        Datum::Float8(number).write_text(SqlType::Float8, format, out);
        out.push_str(if is_x { "" } else { ")" });
    }
    out.push_str(close);
}

fn receive(ty: SqlType, mut bytes: &[u8], _: u8) -> SqlResult<Datum> {
    let id = id_of(ty);
    let mut len = usize::try_from(id.def().len).unwrap_or(0);
    if id == TypeId::Polygon {
        let (count, rest) = bytes.split_first_chunk::<4>().ok_or_else(wire::too_short)?;
        let count = usize::try_from(i32::from_be_bytes(*count)).ok().filter(|count| *count > 0);
        let text = "invalid number of points in external \"polygon\" value";
        (len, bytes) = (count.ok_or_else(|| wire::invalid(text))?.saturating_mul(16), rest);
    }
    let (own, rest) = bytes.split_at_checked(len).ok_or_else(wire::too_short)?;
    wire::check_consumed(rest)?;
    let all: Vec<f64> = numbers(own).collect();
    if id == TypeId::Circle && has_negative_radius(&all) {
        return Err(wire::invalid("invalid radius in external \"circle\" value"));
    }
    Ok(value(id, &all))
}

fn send(value: &Datum, ty: SqlType, out: &mut BytesMut) {
    let Datum::Packed(id, bytes) = value else { return value.send_as_natural_type(ty, out) };
    if *id == TypeId::Polygon {
        out.put_u32((bytes.len() / 16) as u32);
    }
    out.put_slice(bytes);
}
