//! Converts a compared value to the type of a key column, as the cross-type operators compare them.

use std::cmp::Ordering;

use sql_values::types::datetime::{DAY, SECOND, is_infinite};
use sql_values::types::{Datum, Form, SqlType, Zone};

/// How well key ranges express a comparison between a key column and a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyMatch {
    /// The ranges contain exactly the matching keys.
    Exact,
    /// The ranges may contain other keys, and one value may equal several keys. Local times are
    /// not in the order of their instants where a time zone's offset changes.
    Lossy,
}

impl KeyMatch {
    /// Returns `None` if values of type `value` cannot be converted to keys of type `key`.
    pub fn of(key: SqlType, value: SqlType) -> Option<KeyMatch> {
        use Form as F;
        match (key.form(), value.form()) {
            (F::Record, _) => None,
            _ if !key.has_canonical_keys() => None,
            (F::Date | F::Timestamp, F::TimestampTz) => Some(KeyMatch::Lossy),
            (F::Int2 | F::Int4 | F::Int8, F::Int2 | F::Int4 | F::Int8 | F::Numeric)
            | (F::Int2 | F::Int4, F::Float8)
            | (F::Float4 | F::Float8, F::Float4 | F::Float8)
            | (F::Date | F::Timestamp | F::TimestampTz, F::Date | F::Timestamp)
            | (F::Text, F::Text)
            | (F::Oid, F::Oid) => Some(KeyMatch::Exact),
            // The value is already a collation sort key.
            (_, F::Bytea) if key.text_order().is_some() => Some(KeyMatch::Exact),
            _ => (key.base() == value.base()).then_some(KeyMatch::Exact),
        }
    }
}

/// The position of a value among the values of a key type.
enum Position {
    At(Datum),
    /// The nearest smaller and greater values, where they exist.
    Between(Option<Datum>, Option<Datum>),
}

/// Appends the values of type `ty` that equal `value`.
pub(super) fn equal_keys(ty: SqlType, value: Datum, zone: &dyn Fn() -> Zone, out: &mut Vec<Datum>) {
    let mut add = |value| {
        if let Position::At(key) = position(ty, value, zone) {
            out.push(key);
        }
    };
    match local_times(ty, &value, zone) {
        Some(times) => times.into_iter().map(Datum::Timestamp).for_each(add),
        None if value.is_null() => {}
        None => add(value),
    }
}

/// Converts a lower or upper bound to type `ty`. Returns `None` if no value satisfies it.
pub(super) fn bound(
    ty: SqlType,
    value: Datum,
    is_lower: bool,
    inclusive: bool,
    zone: &dyn Fn() -> Zone,
) -> Option<(Datum, bool)> {
    let loosest = |values: &[Datum]| {
        let each = |value: &Datum| bound(ty, value.clone(), is_lower, inclusive, zone);
        values.iter().filter_map(each).max_by(|a, b| {
            let order = ty.compare(&a.0, &b.0);
            if is_lower { order.reverse() } else { order }.then(a.1.cmp(&b.1))
        })
    };
    if let Some(times) = local_times(ty, &value, zone) {
        return loosest(&times.map(Datum::Timestamp));
    }
    match value {
        Datum::Null => None,
        Datum::Array(elements) if !matches!(ty.form(), Form::Array | Form::Multirange) => {
            loosest(&elements)
        }
        value => match position(ty, value, zone) {
            Position::At(key) => Some((key, inclusive)),
            Position::Between(below, above) => Some((if is_lower { above } else { below }?, true)),
        },
    }
}

/// For an instant that is compared with a key of local times, returns its local time under each
/// offset in force around it. No offset change exceeds a day.
fn local_times(ty: SqlType, value: &Datum, zone: &dyn Fn() -> Zone) -> Option<[i64; 3]> {
    let (Datum::TimestampTz(instant), Form::Date | Form::Timestamp) = (value, ty.form()) else {
        return None;
    };
    if is_infinite(*instant) {
        return Some([*instant; 3]);
    }
    let zone = zone();
    Some([-2 * DAY, 0, 2 * DAY].map(|shift| {
        let offset = zone.offset_at(instant.saturating_add(shift));
        instant.saturating_add(i64::from(offset) * SECOND)
    }))
}

fn position(ty: SqlType, value: Datum, zone: &dyn Fn() -> Zone) -> Position {
    match (ty.form(), value) {
        (Form::Int2, value) => integer(&value, i16::MAX.into(), |key| Datum::Int2(key as i16)),
        (Form::Int4, value) => integer(&value, i32::MAX.into(), |key| Datum::Int4(key as i32)),
        (Form::Int8, value) => integer(&value, i64::MAX, Datum::Int8),
        (Form::Float8, Datum::Float4(value)) => Position::At(Datum::Float8(value.into())),
        (Form::Float4, Datum::Float8(value)) => {
            let near = value as f32;
            let (below, above) = match f64::from(near).partial_cmp(&value) {
                None | Some(Ordering::Equal) => return Position::At(Datum::Float4(near)),
                Some(Ordering::Less) => (near, near.next_up()),
                Some(Ordering::Greater) => (near.next_down(), near),
            };
            Position::Between(Some(Datum::Float4(below)), Some(Datum::Float4(above)))
        }
        (Form::Date, Datum::Timestamp(micros)) => match (micros, micros.div_euclid(DAY) as i32) {
            (i64::MIN, _) => Position::At(Datum::Date(i32::MIN)),
            (i64::MAX, _) => Position::At(Datum::Date(i32::MAX)),
            (_, day) if micros % DAY == 0 => Position::At(Datum::Date(day)),
            (_, day) => Position::Between(Some(Datum::Date(day)), Some(Datum::Date(day + 1))),
        },
        (Form::Timestamp | Form::TimestampTz, Datum::Date(day)) => {
            let midnight = match day {
                i32::MIN => i64::MIN,
                i32::MAX => i64::MAX,
                day => finite(i64::from(day).saturating_mul(DAY)),
            };
            position(ty, Datum::Timestamp(midnight), zone)
        }
        (Form::TimestampTz, Datum::Timestamp(local)) if is_infinite(local) => {
            Position::At(Datum::TimestampTz(local))
        }
        (Form::TimestampTz, Datum::Timestamp(local)) => {
            let offset = i64::from(zone().offset_for_local(local)) * SECOND;
            Position::At(Datum::TimestampTz(finite(local.saturating_sub(offset))))
        }
        // Partition bounds are strings, which the sort key of a deterministic collation contains.
        // A `character` key would lose the bound's trailing blanks.
        (Form::Text, Datum::Bytea(key)) => {
            let text = ty.text_order().and_then(|order| order.text_in(&key).map(Datum::text));
            Position::At(text.unwrap_or(Datum::Bytea(key)))
        }
        (_, value) => Position::At(value),
    }
}

fn finite(micros: i64) -> i64 {
    micros.clamp(i64::MIN + 1, i64::MAX - 1)
}

/// Locates a number among the integers from `-max - 1` to `max`.
fn integer(value: &Datum, max: i64, key: fn(i64) -> Datum) -> Position {
    let min = -max - 1;
    let order = |candidate: i64| Datum::Int8(candidate).compare(value);
    let (mut low, mut high) = match value.as_i64() {
        Some(value) => (value.clamp(min, max), value.clamp(min, max)),
        None => (min, max),
    };
    // Bisection by the operators' own order also covers NaN and the infinities.
    while low < high {
        let middle = ((i128::from(low) + i128::from(high)) >> 1) as i64;
        if order(middle).is_lt() { low = middle + 1 } else { high = middle }
    }
    match order(low) {
        Ordering::Equal => Position::At(key(low)),
        Ordering::Less => Position::Between(Some(key(low)), None),
        Ordering::Greater => Position::Between((low > min).then(|| key(low - 1)), Some(key(low))),
    }
}
