//! Built-in versions of PostgreSQL extension functions: pgcrypto's digests, HMACs and random bytes,
//! all of uuid-ossp, and `uuidv4` and `uuidv7` from later PostgreSQL versions. CREATE EXTENSION accepts these
//! extensions as a no-op.
//!
//! PostgreSQL assigns extension functions the next free oids. Meridian uses fixed oids from the
//! range that PostgreSQL reserves for `initdb`.

use hmac::digest::block_api::BlockSizeUser;
use hmac::{KeyInit, Mac, SimpleHmac};
use md5::Md5;
use sha1::Sha1;
use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::signature::*;
use super::{EvalContext, Function};

/// Returns the bytes of a `text` or `bytea` argument.
pub(super) fn data(args: &[Datum], at: usize) -> SqlResult<&[u8]> {
    match args.get(at) {
        Some(Datum::Bytea(bytes)) => Ok(bytes),
        _ => text(args, at).map(str::as_bytes),
    }
}

fn hashed<H: Digest>(data: &[u8]) -> Vec<u8> {
    H::digest(data).to_vec()
}

fn keyed<H: Digest + BlockSizeUser>(key: &[u8], data: &[u8]) -> Vec<u8> {
    // A key may have any length.
    let Ok(mut mac) = <SimpleHmac<H> as KeyInit>::new_from_slice(key) else { return Vec::new() };
    mac.update(data);
    mac.finalize().into_bytes().to_vec()
}

/// The digest and HMAC functions of a hash algorithm.
type Hash = (fn(&[u8]) -> Vec<u8>, fn(&[u8], &[u8]) -> Vec<u8>);

fn hash(name: &str) -> SqlResult<Hash> {
    Ok(match name.to_ascii_lowercase().as_str() {
        "md5" => (hashed::<Md5>, keyed::<Md5>),
        "sha1" => (hashed::<Sha1>, keyed::<Sha1>),
        "sha224" => (hashed::<Sha224>, keyed::<Sha224>),
        "sha256" => (hashed::<Sha256>, keyed::<Sha256>),
        "sha384" => (hashed::<Sha384>, keyed::<Sha384>),
        "sha512" => (hashed::<Sha512>, keyed::<Sha512>),
        _ => {
            let text = format!("Cannot use \"{name}\": No such hash algorithm");
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
        }
    })
}

fn digest(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (plain, _) = hash(text(args, 1)?)?;
    Ok(Datum::Bytea(plain(data(args, 0)?).into()))
}

fn hmac(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (_, with_key) = hash(text(args, 2)?)?;
    Ok(Datum::Bytea(with_key(data(args, 1)?, data(args, 0)?).into()))
}

fn random_bytes(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let count = int(args, 0)?;
    if !(1..=1_024).contains(&count) {
        let text = "Length not in range";
        return Err(SqlError::new(SqlState::EXTERNAL_ROUTINE_EXCEPTION, text));
    }
    let bytes = std::iter::repeat_with(|| (ctx.random)().to_be_bytes()).flatten();
    Ok(Datum::Bytea(bytes.take(count as usize).collect()))
}

/// Sets the version and variant bits of a UUID.
fn versioned(mut bytes: [u8; 16], version: u8) -> Datum {
    bytes[6] = bytes[6] & 0x0f | version << 4;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    Datum::Uuid(bytes)
}

/// The namespaces of RFC 4122 differ in their fourth byte.
fn namespace(number: u8) -> Datum {
    let mut bytes = *b"\x6b\xa7\xb8\x10\x9d\xad\x11\xd1\x80\xb4\x00\xc0\x4f\xd4\x30\xc8";
    bytes[3] += number;
    Datum::Uuid(bytes)
}

fn named(args: &[Datum], hashed: fn(&[u8]) -> Vec<u8>, version: u8) -> SqlResult<Datum> {
    let (Some(Datum::Uuid(space)), name) = (args.first(), text(args, 1)?) else {
        return Err(SqlError::internal("namespace is not a uuid"));
    };
    let hash = hashed(&[space, name.as_bytes()].concat());
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&hash[..16]);
    Ok(versioned(bytes, version))
}

/// 100-nanosecond steps from the beginning of the Gregorian calendar to 2000-01-01.
const GREGORIAN: i64 = 0x01d3_bf7a_e1e2_4000;

/// Microseconds from the Unix epoch to 2000-01-01.
const UNIX_EPOCH: i64 = 946_684_800_000_000;

/// Generates a version 1 UUID. The sub-microsecond digit and the node ID are random.
fn by_time(ctx: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    let random = (ctx.random)().to_be_bytes();
    let time = ((ctx.clock)() * 10 + i64::from(random[0] % 10) + GREGORIAN).to_be_bytes();
    let mut bytes = [0; 16];
    bytes[..4].copy_from_slice(&time[4..]);
    bytes[4..6].copy_from_slice(&time[2..4]);
    bytes[6..8].copy_from_slice(&time[..2]);
    bytes[8..10].copy_from_slice(&random[..2]);
    bytes[10..].copy_from_slice(&random[2..]);
    // The multicast bit prevents collisions with real MAC addresses.
    bytes[10] |= 1;
    Ok(versioned(bytes, 1))
}

fn by_lot(ctx: &EvalContext<'_>, _: &[Datum]) -> SqlResult<Datum> {
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&(ctx.random)().to_be_bytes());
    bytes[8..].copy_from_slice(&(ctx.random)().to_be_bytes());
    Ok(versioned(bytes, 4))
}

/// Generates a version 7 UUID: a microsecond timestamp followed by random bits. Values ascend as
/// the clock advances. An interval shifts the timestamp.
fn ascending(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let mut unix = (ctx.clock)().saturating_add(UNIX_EPOCH).max(0);
    if !args.is_empty() {
        let shifted = ctx.zone().add_interval(unix - UNIX_EPOCH, interval(args, 0)?)?;
        unix = shifted.saturating_add(UNIX_EPOCH);
        // The timestamp has 48 bits of milliseconds.
        if !(0..1_000 << 48).contains(&unix) {
            return Err(sql_values::types::datetime::timestamp_out_of_range());
        }
    }
    let millis = unix / 1_000;
    let micros = (unix % 1_000) as u16;
    let mut bytes = [0; 16];
    bytes[..6].copy_from_slice(&millis.to_be_bytes()[2..]);
    // The 12 bits after the version: 10 for microseconds, 2 random.
    let random = (ctx.random)();
    let fine = micros << 2 | (random >> 62) as u16;
    bytes[6..8].copy_from_slice(&fine.to_be_bytes());
    bytes[8..].copy_from_slice(&random.to_be_bytes());
    Ok(versioned(bytes, 7))
}

fn by_md5(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    named(args, hashed::<Md5>, 3)
}

fn by_sha1(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    named(args, hashed::<Sha1>, 5)
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(6428, "uuidv4", &[], UUID, by_lot).volatile(),
    scalar(15_500, "digest", &[TEXT, TEXT], BYTEA, digest),
    scalar(15_501, "digest", &[BYTEA, TEXT], BYTEA, digest),
    scalar(15_502, "hmac", &[TEXT, TEXT, TEXT], BYTEA, hmac),
    scalar(15_503, "hmac", &[BYTEA, BYTEA, TEXT], BYTEA, hmac),
    scalar(15_504, "gen_random_bytes", &[INT4], BYTEA, random_bytes).volatile(),
    scalar(15_510, "uuid_nil", &[], UUID, |_, _| Ok(Datum::Uuid([0; 16]))),
    scalar(15_511, "uuid_ns_dns", &[], UUID, |_, _| Ok(namespace(0))),
    scalar(15_512, "uuid_ns_url", &[], UUID, |_, _| Ok(namespace(1))),
    scalar(15_513, "uuid_ns_oid", &[], UUID, |_, _| Ok(namespace(2))),
    scalar(15_514, "uuid_ns_x500", &[], UUID, |_, _| Ok(namespace(4))),
    scalar(15_515, "uuid_generate_v1", &[], UUID, by_time).volatile(),
    scalar(15_516, "uuid_generate_v1mc", &[], UUID, by_time).volatile(),
    scalar(15_517, "uuid_generate_v3", &[UUID, TEXT], UUID, by_md5),
    scalar(15_518, "uuid_generate_v4", &[], UUID, by_lot).volatile(),
    scalar(15_519, "uuid_generate_v5", &[UUID, TEXT], UUID, by_sha1),
    scalar(15_520, "uuidv7", &[], UUID, ascending).volatile(),
    scalar(15_521, "uuidv7", &[INTERVAL], UUID, ascending).volatile(),
];
