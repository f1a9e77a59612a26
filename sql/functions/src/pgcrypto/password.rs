//! Password hashes: bcrypt (Provos and Mazières, 1999), and FreeBSD's MD5 crypt (Kamp, 1994) for
//! existing hashes.

use base64::Engine;
use base64::engine::{GeneralPurpose, general_purpose};
use blowfish::Blowfish;
use md5::{Digest, Md5};
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::Datum;

use super::{invalid, random_bytes};
use crate::EvalContext;
use crate::signature::*;

const LETTERS: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::BCRYPT,
    general_purpose::NO_PAD.with_decode_allow_trailing_bits(true),
);

/// Valid bcrypt costs (base-2 logarithm of the number of rounds).
const COSTS: std::ops::RangeInclusive<i32> = 4..=31;
/// Number of password bytes that bcrypt uses.
const PASSWORD_BYTES: usize = 72;
/// Work units charged per round, which takes about 0.1 ms.
const ROUND_WORK: usize = 1_000;

pub(super) fn salt(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    match text(args, 0)?.to_ascii_lowercase().as_str() {
        "bf" => {}
        "md5" => {
            let salt = [(); 2]
                .map(|()| (ctx.random)() as u32)
                .into_iter()
                .flat_map(|half| letters(half, 4));
            return Ok(Datum::text(format!("$1${}", salt.collect::<String>())));
        }
        weak @ ("des" | "xdes") => {
            return Err(SqlError::unsupported(format!("a password's hash by {weak}")));
        }
        _ => return Err(invalid("gen_salt: Unknown salt algorithm")),
    }
    let cost = match args.get(1) {
        None | Some(Datum::Int4(0)) => 6,
        Some(_) => int4(args, 1)?,
    };
    if !COSTS.contains(&cost) {
        return Err(invalid("gen_salt: Incorrect number of rounds"));
    }
    let bytes = random_bytes(ctx, 16);
    Ok(Datum::text(format!("$2a${cost:02}${}", LETTERS.encode(bytes))))
}

/// Hashes a password. The up to 2^31 rounds run here, not in a library, so that the statement can
/// be cancelled between them.
pub(super) fn crypt(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    if let Some(setting) = text(args, 1)?.strip_prefix("$1$") {
        return by_md5(ctx, text(args, 0)?.as_bytes(), setting);
    }
    let Some(setting) = text(args, 1)?.strip_prefix("$2a$") else {
        return Err(SqlError::unsupported("a password's hash by anything but bf and md5"));
    };
    let parts = setting.split_once('$').and_then(|(cost, rest)| {
        let cost = Some(cost).filter(|cost| cost.len() == 2)?.parse().ok()?;
        Some((COSTS.contains(&cost).then_some(cost)?, LETTERS.decode(rest.get(..22)?).ok()?))
    });
    let (cost, salt) = parts.ok_or_else(|| invalid("invalid salt"))?;
    let password: Vec<u8> = text(args, 0)?.bytes().chain([0]).take(PASSWORD_BYTES).collect();
    let mut state = Blowfish::bc_init_state();
    state.salted_expand_key(&salt, &password);
    for _ in 0..1u32 << cost {
        ctx.spend(ROUND_WORK)?;
        state.bc_expand_key(&password);
        state.bc_expand_key(&salt);
    }
    let mut hash = Vec::new();
    for block in b"OrpheanBeholderScryDoubt".as_chunks::<8>().0 {
        let block = u64::from_be_bytes(*block);
        let halves = [(block >> 32) as u32, block as u32];
        let halves = (0..64).fold(halves, |halves, _| state.bc_encrypt(halves));
        hash.extend(halves.iter().flat_map(|half| half.to_be_bytes()));
    }
    // The last byte is left out.
    let (salt, hash) = (LETTERS.encode(salt), LETTERS.encode(&hash[..23]));
    Ok(Datum::text(format!("$2a${cost:02}${salt}{hash}")))
}

/// Encodes the low bits of `number` in the crypt alphabet, six per character.
fn letters(number: u32, count: usize) -> impl Iterator<Item = char> {
    let letter = move |at: usize| {
        base64::alphabet::CRYPT.as_str().as_bytes()[(number >> (6 * at)) as usize & 63]
    };
    (0..count).map(letter).map(char::from)
}

fn by_md5(ctx: &EvalContext<'_>, password: &[u8], setting: &str) -> SqlResult<Datum> {
    let salt = setting.split('$').next().unwrap_or_default();
    let salt = &salt[..salt.floor_char_boundary(8)];
    let other =
        Md5::new().chain_update(password).chain_update(salt).chain_update(password).finalize();
    let mut first = Md5::new().chain_update(password).chain_update("$1$").chain_update(salt);
    password.chunks(other.len()).for_each(|part| first.update(&other[..part.len()]));
    for bit in 0..usize::BITS - password.len().leading_zeros() {
        first.update([if password.len() >> bit & 1 == 1 { 0 } else { password[0] }]);
    }
    let mut hash = first.finalize();
    for round in 0..1_000 {
        ctx.interrupt.spend_bytes(password.len())?;
        let (head, tail) =
            if round % 2 == 1 { (password, &hash[..]) } else { (&hash[..], password) };
        let middle =
            [(3, salt.as_bytes()), (7, password)].into_iter().filter(|(but, _)| round % but != 0);
        let next =
            middle.fold(Md5::new().chain_update(head), |next, (_, part)| next.chain_update(part));
        hash = next.chain_update(tail).finalize();
    }
    let triples = [[0, 6, 12], [1, 7, 13], [2, 8, 14], [3, 9, 15], [4, 10, 5]];
    let triples = triples.map(|[a, b, c]| u32::from_be_bytes([0, hash[a], hash[b], hash[c]]));
    let shown = triples
        .into_iter()
        .flat_map(|triple| letters(triple, 4))
        .chain(letters(hash[11].into(), 2));
    Ok(Datum::text(format!("$1${salt}${}", shown.collect::<String>())))
}
