//! The `bit` and `bit varying` types.
//!
//! A value is packed in groups of eight bytes, the last padded with zeros. Each group is followed
//! by its number of valid bits, or [`MORE`] if another group follows. Byte order then matches
//! PostgreSQL's order: bit by bit, with a prefix sorting first.

use std::sync::Arc;

use bytes::{BufMut, BytesMut};

use super::definition::{Codec, Comparisons, Form, Modifier, TypeDef};
use super::wire::{invalid, too_short};
use super::{Datum, SqlType, TextFormat, TypeId};
use crate::error::{SqlError, SqlResult, SqlState};

/// Maximum declared length in bits.
pub const MAX_BITS: u32 = 83_886_080;

const GROUP: usize = 8;
const MORE: u8 = 0xff;

pub(super) static BIT: TypeDef = TypeDef {
    array_oid: 1561,
    category: 'V',
    functions: [(1564, "bit_in"), (1565, "bit_out"), (2456, "bit_recv"), (2457, "bit_send")],
    modifier: Some(&Modifier {
        with_typmod: |typmod| SqlType::Bit(length_of(typmod)),
        name: |ty| format!("bit({})", length(ty).unwrap_or(1)),
        of_stored: |length, _| Some(SqlType::Bit(Some(length))),
        functions: [(2919, "bittypmodin"), (2920, "bittypmodout")],
        ..LENGTH
    }),
    fit: Some(|value, ty, explicit| match (length(ty), value) {
        (Some(len), Datum::Packed(id, packed)) => {
            let mut bits = Bits::unpack(&packed);
            if bits.len == len as usize {
                return Ok(Datum::Packed(id, packed));
            }
            if !explicit {
                let text = format!("bit string length {} does not match type bit({len})", bits.len);
                return Err(SqlError::new(SqlState::STRING_DATA_LENGTH_MISMATCH, text));
            }
            bits.resize(len as usize);
            Ok(Datum::Packed(id, bits.pack()))
        }
        (_, value) => Ok(value),
    }),
    comparisons: Some(&Comparisons {
        less: (1595, "bitlt", 1786),
        less_equal: (1594, "bitle", 1788),
        equal: (1581, "biteq", 1784),
        greater_equal: (1592, "bitge", 1789),
        greater: (1593, "bitgt", 1787),
        not_equal: (1582, "bitne", 1785),
        order: (1596, "bitcmp"),
    }),
    examples: &["", "0", "00", "000000000", "01", "1", "10000000", "100000001", "11"],
    ..TypeDef::base(SqlType::Bit(None), 1560, "bit", Form::Packed, CODEC)
};

pub(super) static VARBIT: TypeDef = TypeDef {
    array_oid: 1563,
    name: "bit varying",
    category: 'V',
    preferred: true,
    functions: [
        (1579, "varbit_in"),
        (1580, "varbit_out"),
        (2458, "varbit_recv"),
        (2459, "varbit_send"),
    ],
    modifier: Some(&Modifier {
        with_typmod: |typmod| SqlType::Varbit(length_of(typmod)),
        name: |ty| format!("bit varying({})", length(ty).unwrap_or(1)),
        of_stored: |length, _| Some(SqlType::Varbit(Some(length))),
        functions: [(2902, "varbittypmodin"), (2921, "varbittypmodout")],
        ..LENGTH
    }),
    fit: Some(|value, ty, explicit| match (length(ty), value) {
        (Some(len), Datum::Packed(id, packed)) => {
            let mut bits = Bits::unpack(&packed);
            if bits.len <= len as usize {
                return Ok(Datum::Packed(id, packed));
            }
            if !explicit {
                let text = format!("bit string too long for type bit varying({len})");
                return Err(SqlError::new(SqlState::STRING_DATA_RIGHT_TRUNCATION, text));
            }
            bits.resize(len as usize);
            Ok(Datum::Packed(id, bits.pack()))
        }
        (_, value) => Ok(value),
    }),
    comparisons: Some(&Comparisons {
        less: (1671, "varbitlt", 1806),
        less_equal: (1670, "varbitle", 1808),
        equal: (1666, "varbiteq", 1804),
        greater_equal: (1668, "varbitge", 1809),
        greater: (1669, "varbitgt", 1807),
        not_equal: (1667, "varbitne", 1805),
        order: (1672, "varbitcmp"),
    }),
    examples: &["", "0", "00", "000000000", "01", "1", "10000000", "100000001", "11"],
    ..TypeDef::base(SqlType::Varbit(None), 1562, "varbit", Form::Packed, CODEC)
};

/// The shared part of the length modifiers.
const LENGTH: Modifier = Modifier {
    typmod: |ty| length(ty).map_or(-1, |length| length as i32),
    with_typmod: |_| SqlType::Unknown,
    name: |_| String::new(),
    stored: |ty| (length(ty).unwrap_or(0), 0),
    of_stored: |_, _| None,
    functions: [(0, ""); 2],
};

const CODEC: Codec = Codec {
    parse: |ty, text, _| Bits::parse(text).map(|bits| bits.datum(ty)),
    write: |value, ty, format, out| write(value, ty, format, out),
    receive: |ty, bytes, _| {
        let (len, bytes) = bytes.split_first_chunk::<4>().ok_or_else(too_short)?;
        let len = usize::try_from(i32::from_be_bytes(*len))
            .map_err(|_| invalid("invalid length in external bit string"))?;
        if bytes.len() != len.div_ceil(8) {
            return Err(too_short());
        }
        let mut bits = Bits { bytes: bytes.to_vec(), len };
        bits.clear_rest();
        Ok(bits.datum(ty))
    },
    send: |value, ty, out| send(value, ty, out),
};

fn write(value: &Datum, ty: SqlType, format: &TextFormat, out: &mut String) {
    match value {
        Datum::Packed(TypeId::Bit | TypeId::Varbit, packed) => {
            let bits = Bits::unpack(packed);
            out.extend((0..bits.len).map(|at| if bits.get(at) { '1' } else { '0' }));
        }
        other => other.write_as_natural_type(ty, format, out),
    }
}

fn send(value: &Datum, ty: SqlType, out: &mut BytesMut) {
    match value {
        Datum::Packed(TypeId::Bit | TypeId::Varbit, packed) => {
            let bits = Bits::unpack(packed);
            out.put_i32(bits.len as i32);
            out.put_slice(&bits.bytes);
        }
        other => other.send_as_natural_type(ty, out),
    }
}

/// The declared length.
fn length(ty: SqlType) -> Option<u32> {
    match ty {
        SqlType::Bit(length) | SqlType::Varbit(length) => length,
        _ => None,
    }
}

fn length_of(typmod: i32) -> Option<u32> {
    u32::try_from(typmod).ok().filter(|length| *length > 0)
}

/// An unpacked bit string.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bits {
    /// The bits, most significant first. Unused bits of the last byte are zero.
    pub bytes: Vec<u8>,
    /// How many bits there are.
    pub len: usize,
}

impl Bits {
    /// Creates a string of `len` zero bits.
    pub fn zeros(len: usize) -> Bits {
        Bits { bytes: vec![0; len.div_ceil(8)], len }
    }

    /// Parses binary digits, or hexadecimal digits after an `x`.
    pub fn parse(text: &str) -> SqlResult<Bits> {
        let (digits, base) = match text.as_bytes().first() {
            Some(b'b' | b'B') => (&text[1..], 1),
            Some(b'x' | b'X') => (&text[1..], 4),
            _ => (text, 1),
        };
        let mut bits = Bits::zeros(digits.chars().count() * base);
        for (place, digit) in digits.chars().enumerate() {
            let value =
                digit.to_digit(1 << base).filter(|_| digit.is_ascii()).ok_or_else(|| {
                    let what = if base == 1 { "binary" } else { "hexadecimal" };
                    let text = format!("\"{digit}\" is not a valid {what} digit");
                    SqlError::new(SqlState::INVALID_TEXT_REPRESENTATION, text)
                })?;
            for bit in 0..base {
                bits.set(place * base + bit, value >> (base - 1 - bit) & 1 == 1);
            }
        }
        Ok(bits)
    }

    /// Unpacks a datum, or returns `None` if it is not a bit string.
    pub fn of(value: &Datum) -> Option<Bits> {
        match value {
            Datum::Packed(TypeId::Bit | TypeId::Varbit, packed) => Some(Bits::unpack(packed)),
            _ => None,
        }
    }

    /// Packs the bits into a datum of type `ty`.
    pub fn datum(&self, ty: SqlType) -> Datum {
        let id = if matches!(ty, SqlType::Varbit(_)) { TypeId::Varbit } else { TypeId::Bit };
        Datum::Packed(id, self.pack())
    }

    /// Returns the bit at `at`.
    pub fn get(&self, at: usize) -> bool {
        self.bytes.get(at / 8).is_some_and(|byte| byte >> (7 - at % 8) & 1 == 1)
    }

    /// Sets the bit at `at`, which must be in bounds.
    pub fn set(&mut self, at: usize, bit: bool) {
        let mask = 0x80 >> (at % 8);
        match bit {
            true => self.bytes[at / 8] |= mask,
            false => self.bytes[at / 8] &= !mask,
        }
    }

    /// Returns bits `from..to`, clamped to the length.
    pub fn part(&self, from: usize, to: usize) -> Bits {
        let to = to.min(self.len);
        let mut part = Bits::zeros(to.saturating_sub(from));
        for at in 0..part.len {
            part.set(at, self.get(from + at));
        }
        part
    }

    /// Concatenates two bit strings.
    pub fn with(&self, other: &Bits) -> Bits {
        let mut all = Bits::zeros(self.len + other.len);
        all.bytes[..self.bytes.len()].copy_from_slice(&self.bytes);
        for at in 0..other.len {
            all.set(self.len + at, other.get(at));
        }
        all
    }

    /// Truncates or zero-pads on the right.
    pub fn resize(&mut self, len: usize) {
        self.bytes.resize(len.div_ceil(8), 0);
        self.len = len;
        self.clear_rest();
    }

    /// Clears the unused bits of the last byte.
    pub fn clear_rest(&mut self) {
        if let (Some(last), rest @ 1..) = (self.bytes.last_mut(), self.len % 8) {
            *last &= 0xff << (8 - rest);
        }
    }

    fn pack(&self) -> Arc<[u8]> {
        let mut out = Vec::with_capacity((self.bytes.len() / GROUP + 1) * (GROUP + 1));
        let mut groups = self.bytes.chunks(GROUP).peekable();
        if groups.peek().is_none() {
            out.resize(GROUP + 1, 0);
        }
        while let Some(group) = groups.next() {
            out.extend_from_slice(group);
            out.resize(out.len() + GROUP - group.len(), 0);
            let rest = self.len % (8 * GROUP);
            let last = if rest == 0 { 8 * GROUP } else { rest };
            out.push(if groups.peek().is_some() { MORE } else { last as u8 });
        }
        out.into()
    }

    fn unpack(packed: &[u8]) -> Bits {
        let mut bytes = Vec::with_capacity(packed.len());
        let mut len = 0;
        for group in packed.chunks(GROUP + 1) {
            let Some((count, group)) = group.split_last() else { break };
            bytes.extend_from_slice(group);
            len += if *count == MORE { 8 * GROUP } else { usize::from(*count) };
        }
        bytes.truncate(len.div_ceil(8));
        Bits { bytes, len }
    }
}
