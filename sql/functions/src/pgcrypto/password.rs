//! Password hashes: bcrypt (Provos and Mazières, 1999), and FreeBSD's MD5 crypt (Kamp, 1994) for
//! existing hashes.
//!
//! The libraries cannot be interrupted, so each hash is bounded to a few seconds. Its work is
//! reported first, which moves the thread's other tasks away (INTERRUPT-3).

use base64::Engine;
use base64::engine::{GeneralPurpose, general_purpose};
use sql_values::error::{SqlError, SqlResult, SqlState};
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
/// The highest cost that is computed.
const MAX_COST: i32 = 16;
/// The longest password for MD5 crypt, which reads it up to [`MD5_PASSES`] times.
const MAX_MD5_BYTES: usize = 1 << 20;
const MD5_PASSES: usize = 2_000;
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
    check_cost(cost)?;
    let bytes = random_bytes(ctx, 16);
    Ok(Datum::text(format!("$2a${cost:02}${}", LETTERS.encode(bytes))))
}

fn check_cost(cost: i32) -> SqlResult<()> {
    if cost <= MAX_COST {
        return Ok(());
    }
    let text = format!("the bcrypt cost {cost} exceeds the limit of {MAX_COST}");
    Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text))
}

/// Hashes a password.
pub(super) fn crypt(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    if let Some(setting) = text(args, 1)?.strip_prefix("$1$") {
        return by_md5(ctx, text(args, 0)?.as_bytes(), setting);
    }
    let Some(setting) = text(args, 1)?.strip_prefix("$2a$") else {
        return Err(SqlError::unsupported("a password's hash by anything but bf and md5"));
    };
    let parts = setting.split_once('$').and_then(|(cost, rest)| {
        let cost: i32 = Some(cost).filter(|cost| cost.len() == 2)?.parse().ok()?;
        let salt = <[u8; 16]>::try_from(LETTERS.decode(rest.get(..22)?).ok()?).ok()?;
        COSTS.contains(&cost).then_some((cost, salt))
    });
    let (cost, salt) = parts.ok_or_else(|| invalid("invalid salt"))?;
    let password: Vec<u8> = text(args, 0)?.bytes().chain([0]).take(PASSWORD_BYTES).collect();
    check_cost(cost)?;
    ctx.spend(ROUND_WORK << cost)?;
    let hash = bcrypt::bcrypt(cost.unsigned_abs(), salt, &password);
    // The last byte is left out.
    let salt = LETTERS.encode(salt);
    let hash = LETTERS.encode(&hash[..23]);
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
    if password.len() > MAX_MD5_BYTES {
        let text = "a password for an MD5 hash exceeds the limit of 1 MiB";
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text));
    }
    ctx.interrupt.spend_bytes(MD5_PASSES * password.len())?;
    let hash = md5crypt::md5crypt(password, salt.as_bytes());
    Ok(Datum::text(String::from_utf8_lossy(&hash).into_owned()))
}
