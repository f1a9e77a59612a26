//! `time with time zone`: a time of day with a UTC offset.
//!
//! The packed form is the UTC time followed by the offset in seconds west, each with its sign bit
//! flipped, so that byte order matches PostgreSQL's order.

use bytes::{BufMut, BytesMut};

use super::definition::{DIGITS, digits, digits_of, seconds};
use super::{DAY, SECOND, parse_timetz, round_micros, write_offset, write_time};
use crate::error::{SqlError, SqlState};
use crate::types::definition::{Codec, Comparisons, Form, Modifier, TypeDef};
use crate::types::{Datum, SqlType, TypeId, wire};

pub(in crate::types) static TIMETZ: TypeDef = TypeDef {
    array_oid: 1270,
    name: "time with time zone",
    len: 12,
    align: 'd',
    category: 'D',
    functions: [
        (1350, "timetz_in"),
        (1351, "timetz_out"),
        (2472, "timetz_recv"),
        (2473, "timetz_send"),
    ],
    modifier: Some(&Modifier {
        with_typmod: |typmod| SqlType::TimeTz(digits_of(typmod)),
        name: |ty| format!("time({}) with time zone", digits(ty).unwrap_or(0)),
        of_stored: |digits, _| Some(SqlType::TimeTz(digits_of(i32::try_from(digits).ok()?))),
        functions: [(2911, "timetztypmodin"), (2912, "timetztypmodout")],
        ..DIGITS
    }),
    fit: Some(|value, ty, _| match (ty, TimeTz::of(&value)) {
        (SqlType::TimeTz(Some(digits)), Some(time)) => {
            Ok(TimeTz { micros: round_micros(time.micros, digits), ..time }.into())
        }
        _ => Ok(value),
    }),
    measure: seconds,
    comparisons: Some(&Comparisons {
        less: (1354, "timetz_lt", 1552),
        less_equal: (1355, "timetz_le", 1553),
        equal: (1352, "timetz_eq", 1550),
        greater_equal: (1356, "timetz_ge", 1555),
        greater: (1357, "timetz_gt", 1554),
        not_equal: (1353, "timetz_ne", 1551),
        order: (1358, "timetz_cmp"),
    }),
    examples: &["00:00:00+02", "00:00:00+00", "12:30:00.5+01", "12:00:00-05:30", "24:00:00-08"],
    ..TypeDef::base(SqlType::TimeTz(None), 1266, "timetz", Form::Packed, CODEC)
};

const CODEC: Codec = Codec {
    parse: |_, text, format| parse_timetz(text, format).map(Datum::from),
    write: |value, ty, format, out| match TimeTz::of(value) {
        Some(time) => {
            write_time(out, time.micros);
            write_offset(out, time.east);
        }
        None => value.write_as_natural_type(ty, format, out),
    },
    receive: |_, bytes, _| {
        let bytes = wire::exactly::<12>(bytes)?;
        let (time, zone) = bytes.split_at(8);
        let micros = i64::from_be_bytes(wire::exactly(time)?);
        let west = i32::from_be_bytes(wire::exactly(zone)?);
        if !(0..=DAY).contains(&micros) {
            return Err(SqlError::new(SqlState::DATETIME_FIELD_OVERFLOW, "time out of range"));
        }
        if west.unsigned_abs() >= 16 * 3600 {
            let text = "time zone displacement out of range";
            return Err(SqlError::new(SqlState::INVALID_TIME_ZONE_DISPLACEMENT_VALUE, text));
        }
        Ok(TimeTz { micros, east: -west }.into())
    },
    send: |value, ty, out: &mut BytesMut| match TimeTz::of(value) {
        Some(time) => {
            out.put_i64(time.micros);
            out.put_i32(-time.east);
        }
        None => value.send_as_natural_type(ty, out),
    },
};

/// A time of day in a zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeTz {
    /// Microseconds since local midnight.
    pub micros: i64,
    /// Seconds that the zone is east of UTC.
    pub east: i32,
}

impl TimeTz {
    /// Unpacks a datum, or returns `None` if it has another type.
    pub fn of(value: &Datum) -> Option<TimeTz> {
        let Datum::Packed(TypeId::TimeTz, packed) = value else { return None };
        let (utc, west) = packed.split_first_chunk::<8>()?;
        let utc = i64::from_be_bytes(*utc) ^ i64::MIN;
        let west = i32::from_be_bytes(west.try_into().ok()?) ^ i32::MIN;
        Some(TimeTz { micros: utc - i64::from(west) * SECOND, east: -west })
    }
}

impl From<TimeTz> for Datum {
    fn from(time: TimeTz) -> Datum {
        let utc = time.micros - i64::from(time.east) * SECOND;
        let mut packed = [0; 12];
        packed[..8].copy_from_slice(&(utc ^ i64::MIN).to_be_bytes());
        packed[8..].copy_from_slice(&(-time.east ^ i32::MIN).to_be_bytes());
        Datum::Packed(TypeId::TimeTz, packed.as_slice().into())
    }
}
