//! Functions and operators of `inet` and `cidr`.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, Network, SqlType};

use super::signature::*;
use super::{EvalContext, Function, Operator, operators};

fn network(args: &[Datum], at: usize) -> SqlResult<Network> {
    let found = args.get(at).and_then(Network::of);
    found.ok_or_else(|| SqlError::internal("argument is not an inet"))
}

fn invalid(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
}

fn shown(network: Network, with_bits: bool) -> Datum {
    let address = network.address();
    Datum::text(if with_bits { format!("{address}/{}", network.bits) } else { address })
}

fn text(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(shown(network(args, 0)?, true))
}

fn host(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(shown(network(args, 0)?, false))
}

fn abbreviated(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let network = network(args, 0)?;
    Ok(shown(network, network.bits < network.width()))
}

/// Formats the first groups of an IPv6 address, eliding the longest run of zeros.
fn first_groups(network: Network, groups: usize) -> String {
    let group = |at: usize| network.number >> (112 - 16 * at) & 0xffff;
    let mut zeros = 0..0;
    let mut run = 0..0;
    for at in 0..groups {
        if group(at) == 0 {
            run = if run.is_empty() { at..at + 1 } else { run.start..run.end + 1 };
        }
        // As in PostgreSQL, a run that is not the longest so far is not reset.
        if (group(at) != 0 || at + 1 == groups) && run.len() > zeros.len() {
            zeros = std::mem::take(&mut run);
        }
    }
    let mut text = String::new();
    for at in 0..groups {
        if zeros.contains(&at) {
            let colons = usize::from(at == zeros.start) + usize::from(at + 1 == groups);
            text.extend(std::iter::repeat_n(':', colons));
            continue;
        }
        if !text.is_empty() {
            text.push(':');
        }
        text += &format!("{:x}", group(at));
    }
    text
}

/// Formats a network without its host part: `10.1/16`, `2001:db8/32`.
fn abbreviated_network(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let network = network(args, 0)?;
    if network.is_v6 {
        let groups = usize::from(network.bits).div_ceil(16).max(2);
        if groups == 8 || network.bits == 0 {
            return Ok(shown(network, true));
        }
        return Ok(Datum::text(format!("{}/{}", first_groups(network, groups), network.bits)));
    }
    let octets = usize::from(network.bits.max(1)).div_ceil(8);
    let octet = |at: usize| (network.number >> (24 - 8 * at) & 0xff).to_string();
    let octets: Vec<String> = (0..octets).map(octet).collect();
    Ok(Datum::text(format!("{}/{}", octets.join("."), network.bits)))
}

fn family(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Int4(if network(args, 0)?.is_v6 { 6 } else { 4 }))
}

fn masklen(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Int4(network(args, 0)?.bits.into()))
}

fn inet(network: Network) -> SqlResult<Datum> {
    Ok(network.datum(SqlType::Inet))
}

fn whole(network: Network, number: u128) -> SqlResult<Datum> {
    inet(Network { number, bits: network.width(), ..network })
}

fn broadcast(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let network = network(args, 0)?;
    inet(network.with_number(network.number | network.host_mask()))
}

fn netmask(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let network = network(args, 0)?;
    whole(network, all_ones(network) & !network.host_mask())
}

fn hostmask(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let network = network(args, 0)?;
    whole(network, network.host_mask())
}

fn all_ones(network: Network) -> u128 {
    u128::MAX >> (128 - u32::from(network.width()))
}

fn to_cidr(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(network(args, 0)?.network().datum(SqlType::Cidr))
}

/// Sets the mask length. -1 selects the full address width.
fn resized(args: &[Datum]) -> SqlResult<Network> {
    let network = network(args, 0)?;
    let bits = match int(args, 1)? {
        -1 => network.width(),
        bits => match u8::try_from(bits).ok().filter(|bits| *bits <= network.width()) {
            Some(bits) => bits,
            None => return Err(invalid(format!("invalid mask length: {bits}"))),
        },
    };
    Ok(Network { bits, ..network })
}

fn set_masklen(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    inet(resized(args)?)
}

fn set_masklen_of_network(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(resized(args)?.network().datum(SqlType::Cidr))
}

fn same_family(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bool(network(args, 0)?.is_v6 == network(args, 1)?.is_v6))
}

/// Returns the smallest network that contains both arguments.
fn merge(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let a = network(args, 0)?;
    let b = network(args, 1)?;
    if a.is_v6 != b.is_v6 {
        return Err(invalid("cannot merge addresses from different families"));
    }
    let common = (a.number ^ b.number).leading_zeros() as u8 - (128 - a.width());
    let bits = common.min(a.bits).min(b.bits);
    Ok(Network { bits, ..a }.network().datum(SqlType::Cidr))
}

fn within(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let a = network(args, 0)?;
    let b = network(args, 1)?;
    Ok(Datum::Bool(b.includes(a) && a.bits != b.bits))
}

fn within_or_equal(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bool(network(args, 1)?.includes(network(args, 0)?)))
}

fn around(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let a = network(args, 0)?;
    let b = network(args, 1)?;
    Ok(Datum::Bool(a.includes(b) && a.bits != b.bits))
}

fn around_or_equal(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    Ok(Datum::Bool(network(args, 0)?.includes(network(args, 1)?)))
}

fn overlaps(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let a = network(args, 0)?;
    let b = network(args, 1)?;
    Ok(Datum::Bool(a.includes(b) || b.includes(a)))
}

fn not(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let network = network(args, 0)?;
    inet(network.with_number(!network.number & all_ones(network)))
}

fn bitwise(args: &[Datum], word: &str, with: fn(u128, u128) -> u128) -> SqlResult<Datum> {
    let a = network(args, 0)?;
    let b = network(args, 1)?;
    if a.is_v6 != b.is_v6 {
        return Err(invalid(format!("cannot {word} inet values of different sizes")));
    }
    inet(Network { number: with(a.number, b.number), bits: a.bits.max(b.bits), ..a })
}

fn and(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    bitwise(args, "AND", |a, b| a & b)
}

fn or(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    bitwise(args, "OR", |a, b| a | b)
}

fn out_of_range() -> SqlError {
    SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "result is out of range")
}

fn moved(network: Network, by: i128) -> SqlResult<Datum> {
    let number = match by {
        0.. => network.number.checked_add(by.unsigned_abs()),
        _ => network.number.checked_sub(by.unsigned_abs()),
    };
    let number = number.filter(|number| *number <= all_ones(network)).ok_or_else(out_of_range)?;
    inet(network.with_number(number))
}

fn add(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    moved(network(args, 0)?, int(args, 1)?.into())
}

fn add_to(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    moved(network(args, 1)?, int(args, 0)?.into())
}

fn subtract(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    // Negating `i64::MIN` wraps, as in PostgreSQL.
    moved(network(args, 0)?, int(args, 1)?.wrapping_neg().into())
}

fn distance(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let a = network(args, 0)?;
    let b = network(args, 1)?;
    if a.is_v6 != b.is_v6 {
        return Err(invalid("cannot subtract inet values of different sizes"));
    }
    let apart = i64::try_from(a.number.abs_diff(b.number)).map_err(|_| out_of_range())?;
    Ok(Datum::Int8(if a.number < b.number { -apart } else { apart }))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(598, "abbrev", &[INET], TEXT, abbreviated),
    scalar(599, "abbrev", &[CIDR], TEXT, abbreviated_network),
    scalar(605, "set_masklen", &[INET, INT4], INET, set_masklen),
    scalar(635, "set_masklen", &[CIDR, INT4], CIDR, set_masklen_of_network),
    scalar(683, "network", &[INET], CIDR, to_cidr),
    scalar(696, "netmask", &[INET], INET, netmask),
    scalar(697, "masklen", &[INET], INT4, masklen),
    scalar(698, "broadcast", &[INET], INET, broadcast),
    scalar(699, "host", &[INET], TEXT, host),
    scalar(711, "family", &[INET], INT4, family),
    scalar(730, "text", &[INET], TEXT, text),
    scalar(927, "network_sub", &[INET, INET], BOOL, within),
    scalar(928, "network_subeq", &[INET, INET], BOOL, within_or_equal),
    scalar(929, "network_sup", &[INET, INET], BOOL, around),
    scalar(930, "network_supeq", &[INET, INET], BOOL, around_or_equal),
    scalar(1362, "hostmask", &[INET], INET, hostmask),
    scalar(1715, "cidr", &[INET], CIDR, to_cidr),
    scalar(2627, "inetnot", &[INET], INET, not),
    scalar(2628, "inetand", &[INET, INET], INET, and),
    scalar(2629, "inetor", &[INET, INET], INET, or),
    scalar(2630, "inetpl", &[INET, INT8], INET, add),
    scalar(2631, "int8pl_inet", &[INT8, INET], INET, add_to),
    scalar(2632, "inetmi_int8", &[INET, INT8], INET, subtract),
    scalar(2633, "inetmi", &[INET, INET], INT8, distance),
    scalar(3551, "network_overlap", &[INET, INET], BOOL, overlaps),
    scalar(4063, "inet_merge", &[INET, INET], CIDR, merge),
    scalar(4071, "inet_same_family", &[INET, INET], BOOL, same_family),
];

/// Operators other than comparisons, which come from the type definition.
#[rustfmt::skip]
pub(super) static OPERATORS: &[Operator] = &[
    operators::infix(931, "<<", (INET, INET), BOOL, 927, (933, 0)),
    operators::infix(932, "<<=", (INET, INET), BOOL, 928, (934, 0)),
    operators::infix(933, ">>", (INET, INET), BOOL, 929, (931, 0)),
    operators::infix(934, ">>=", (INET, INET), BOOL, 930, (932, 0)),
    operators::prefix(2634, "~", INET, INET, 2627),
    operators::infix(2635, "&", (INET, INET), INET, 2628, (0, 0)),
    operators::infix(2636, "|", (INET, INET), INET, 2629, (0, 0)),
    operators::infix(2637, "+", (INET, INT8), INET, 2630, (2638, 0)),
    operators::infix(2638, "+", (INT8, INET), INET, 2631, (2637, 0)),
    operators::infix(2639, "-", (INET, INT8), INET, 2632, (0, 0)),
    operators::infix(2640, "-", (INET, INET), INT8, 2633, (0, 0)),
    operators::infix(3552, "&&", (INET, INET), BOOL, 3551, (3552, 0)),
];
