//! `inet` and `cidr`: IPv4 and IPv6 host and network addresses.
//!
//! Values sort by IP version, then network (a network before its subnets), then address. The packed
//! form is therefore the version, the prefix bits (each preceded by a 1 marker bit), and the full
//! address.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use bytes::BufMut;

use super::definition::{Codec, Comparisons, Form, TypeDef};
use super::text::invalid_syntax;
use super::{Datum, SqlType, TypeId, wire};
use crate::error::{SqlError, SqlResult, SqlState};

pub(super) static INET: TypeDef = TypeDef {
    array_oid: 1041,
    category: 'I',
    preferred: true,
    functions: [(910, "inet_in"), (911, "inet_out"), (2496, "inet_recv"), (2497, "inet_send")],
    comparisons: Some(&Comparisons {
        less: (921, "network_lt", 1203),
        less_equal: (922, "network_le", 1204),
        equal: (920, "network_eq", 1201),
        greater_equal: (924, "network_ge", 1206),
        greater: (923, "network_gt", 1205),
        not_equal: (925, "network_ne", 1202),
        order: (926, "network_cmp"),
    }),
    examples: &[
        "0.0.0.0/0",
        "1.2.3.4/8",
        "1.2.0.0/16",
        "1.2.3.0/24",
        "1.2.3.4/24",
        "1.2.3.4",
        "255.255.255.255",
        "::/0",
        "::1.2.3.4",
        "::ffff:1.2.3.4",
        "2001:db8::1/64",
    ],
    ..TypeDef::base(SqlType::Inet, 869, "inet", Form::Packed, CODEC)
};

pub(super) static CIDR: TypeDef = TypeDef {
    array_oid: 651,
    category: 'I',
    functions: [(1267, "cidr_in"), (1427, "cidr_out"), (2498, "cidr_recv"), (2499, "cidr_send")],
    examples: &["0.0.0.0/0", "10.0.0.0/8", "10.1.0.0/16", "10.1.2.3/32", "2001:db8::/32"],
    ..TypeDef::base(SqlType::Cidr, 650, "cidr", Form::Packed, CODEC)
};

const CODEC: Codec = Codec {
    parse: |ty, text, _| parse(ty, text).map(|network| network.datum(ty)),
    write: |value, ty, format, out| match Network::of(value) {
        Some(network) => {
            out.push_str(&network.address());
            if ty == SqlType::Cidr || network.bits < network.width() {
                out.push_str(&format!("/{}", network.bits));
            }
        }
        None => value.write_as_natural_type(ty, format, out),
    },
    receive: |ty, bytes, _| receive(ty, bytes).map(|network| network.datum(ty)),
    send: |value, ty, out| match Network::of(value) {
        Some(network) => {
            let address = network.bytes();
            out.put_slice(&[
                if network.is_v6 { WIRE_V6 } else { WIRE_V4 },
                network.bits,
                u8::from(ty == SqlType::Cidr),
                address.len() as u8,
            ]);
            out.put_slice(&address);
        }
        None => value.send_as_natural_type(ty, out),
    },
};

/// Address families in the binary format.
const WIRE_V4: u8 = 2;
const WIRE_V6: u8 = 3;

/// An address with its prefix length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Network {
    /// True for IPv6.
    pub is_v6: bool,
    /// The address as a number.
    pub number: u128,
    /// The prefix length.
    pub bits: u8,
}

impl SqlType {
    /// True for `inet`, `cidr` and domains over them.
    pub fn is_network(self) -> bool {
        matches!(self.underlying(), SqlType::Inet | SqlType::Cidr)
    }
}

impl Network {
    /// A host's address as an `inet`.
    pub fn host(address: IpAddr) -> Datum {
        let (is_v6, number, bits) = match address.to_canonical() {
            IpAddr::V4(address) => (false, address.to_bits().into(), 32),
            IpAddr::V6(address) => (true, address.to_bits(), 128),
        };
        Network { is_v6, number, bits }.datum(SqlType::Inet)
    }

    /// Unpacks an `inet` or `cidr` value.
    pub fn of(value: &Datum) -> Option<Network> {
        let Datum::Packed(TypeId::Inet | TypeId::Cidr, packed) = value else { return None };
        let is_v6 = packed.first()? == &6;
        let len = if is_v6 { 16 } else { 4 };
        let address = packed.get(packed.len().checked_sub(len)?..)?;
        let number = address.iter().fold(0, |number, byte| number << 8 | u128::from(*byte));
        // Count the marker bits to get the prefix length.
        let marked = |at: &u8| {
            packed.get(1 + usize::from(*at) / 4).is_some_and(|b| b >> (7 - 2 * (at % 4)) & 1 == 1)
        };
        let bits = (0..=len as u8 * 8).take_while(marked).count() as u8;
        Some(Network { is_v6, number, bits })
    }

    /// Packs the address as an `inet` or `cidr` value.
    pub fn datum(self, ty: SqlType) -> Datum {
        let width = self.width();
        let mut packed = vec![if self.is_v6 { 6 } else { 4 }];
        packed.resize(2 + usize::from(self.bits) / 4, 0);
        for at in 0..self.bits {
            let bit = (self.number >> (width - 1 - at) & 1) as u8;
            packed[1 + usize::from(at) / 4] |= (2 | bit) << (6 - 2 * (at % 4));
        }
        packed.extend(self.bytes());
        let id = if ty == SqlType::Cidr { TypeId::Cidr } else { TypeId::Inet };
        Datum::Packed(id, packed.into())
    }

    /// Returns the address width in bits.
    pub fn width(self) -> u8 {
        if self.is_v6 { 128 } else { 32 }
    }

    /// Returns the mask of the host bits.
    pub fn host_mask(self) -> u128 {
        let all = u128::MAX >> (128 - u32::from(self.width()));
        all.checked_shr(self.bits.into()).unwrap_or(0)
    }

    /// Replaces the address. `number` must fit the address width.
    pub fn with_number(self, number: u128) -> Network {
        Network { number, ..self }
    }

    /// Returns whether this network contains or equals another.
    pub fn includes(self, inner: Network) -> bool {
        self.is_v6 == inner.is_v6
            && self.bits <= inner.bits
            && (self.number ^ inner.number) & !self.host_mask() == 0
    }

    /// Clears the host bits.
    pub fn network(self) -> Network {
        self.with_number(self.number & !self.host_mask())
    }

    fn bytes(self) -> Vec<u8> {
        let bytes = self.number.to_be_bytes();
        bytes[if self.is_v6 { 0 } else { 12 }..].to_vec()
    }

    /// The address as text.
    pub fn address(self) -> String {
        if !self.is_v6 {
            return Ipv4Addr::from(self.number as u32).to_string();
        }
        // Print IPv4-compatible addresses in dotted form.
        if self.number >> 32 == 0 && self.number >> 16 != 0 {
            return format!("::{}", Ipv4Addr::from(self.number as u32));
        }
        Ipv6Addr::from(self.number).to_string()
    }
}

fn parse(ty: SqlType, text: &str) -> SqlResult<Network> {
    let invalid = || invalid_syntax(ty.def().name, text);
    let is_cidr = ty == SqlType::Cidr;
    let (address, bits) = match text.split_once('/') {
        Some((address, bits)) => {
            let is_number = bits.len() <= 3 && bits.bytes().all(|byte| byte.is_ascii_digit());
            (address, Some(bits.parse::<u8>().ok().filter(|_| is_number).ok_or_else(invalid)?))
        }
        None => (text, None),
    };
    let network = if address.contains(':') {
        let number: Ipv6Addr = address.parse().map_err(|_| invalid())?;
        Network { is_v6: true, number: number.into(), bits: bits.unwrap_or(128) }
    } else {
        let octet = |part: &str| {
            let is_number =
                (1..=3).contains(&part.len()) && part.bytes().all(|b| b.is_ascii_digit());
            part.parse::<u8>().ok().filter(|_| is_number)
        };
        let octets: Option<Vec<u8>> = address.split('.').map(octet).collect();
        let octets = octets.filter(|octets| octets.len() <= 4).ok_or_else(invalid)?;
        // Only networks may leave octets out.
        if octets.len() < 4 && bits.is_none() && !is_cidr {
            return Err(invalid());
        }
        let written = octets.len() as u8 * 8;
        let bits = bits.unwrap_or_else(|| match octets[0] {
            _ if octets.len() == 4 => 32,
            224 if octets.len() == 1 => 4,
            // Default to the classful prefix length.
            240.. => 32,
            192..224 => written.max(24),
            128..192 => written.max(16),
            _ => written.max(8),
        });
        let number = (0..4)
            .fold(0u32, |number, at| number << 8 | u32::from(octets.get(at).copied().unwrap_or(0)));
        Network { is_v6: false, number: number.into(), bits }
    };
    if network.bits > network.width() {
        return Err(invalid());
    }
    if is_cidr && network.number & network.host_mask() != 0 {
        let error = SqlError::new(
            SqlState::INVALID_TEXT_REPRESENTATION,
            format!("invalid cidr value: \"{text}\""),
        );
        return Err(error.detail("Value has bits set to right of mask."));
    }
    Ok(network)
}

fn receive(ty: SqlType, bytes: &[u8]) -> SqlResult<Network> {
    let name = if ty == SqlType::Cidr { "cidr" } else { "inet" };
    let [family, bits, _, len, address @ ..] = bytes else { return Err(wire::too_short()) };
    let is_v6 = match *family {
        WIRE_V4 => false,
        WIRE_V6 => true,
        _ => {
            return Err(wire::invalid(format!(
                "invalid address family in external \"{name}\" value"
            )));
        }
    };
    let number = address.iter().fold(0, |number, byte| number << 8 | u128::from(*byte));
    let network = Network { is_v6, number, bits: *bits };
    if *bits > network.width() {
        return Err(wire::invalid(format!("invalid bits in external \"{name}\" value")));
    }
    if usize::from(*len) != address.len() || address.len() != usize::from(network.width()) / 8 {
        return Err(wire::invalid(format!("invalid length in external \"{name}\" value")));
    }
    if ty == SqlType::Cidr && number & network.host_mask() != 0 {
        let error = wire::invalid("invalid external \"cidr\" value");
        return Err(error.detail("Value has bits set to right of mask."));
    }
    Ok(network)
}
