//! Of pgcrypto: hashes of passwords by bcrypt (Provos and Mazières, 1999), and bytes under a block cipher.

use aes::cipher::{BlockCipherDecrypt, BlockCipherEncrypt, KeyInit};
use aes::{Aes128, Aes192, Aes256};
use base64::Engine;
use base64::engine::{GeneralPurpose, general_purpose};
use blowfish::Blowfish;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::signature::*;
use super::{EvalContext, Function};

const LETTERS: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::BCRYPT,
    general_purpose::NO_PAD.with_decode_allow_trailing_bits(true),
);

/// Logarithms of the numbers of rounds that bcrypt has.
const COSTS: std::ops::RangeInclusive<i32> = 4..=31;
/// Bytes of a password that count.
const PASSWORD_BYTES: usize = 72;
/// Units of a statement's work that a round is: it takes about a tenth of a millisecond.
const ROUND_WORK: usize = 1_000;

fn invalid(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
}

fn salt(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    match text(args, 0)?.to_ascii_lowercase().as_str() {
        "bf" => {}
        weak @ ("des" | "xdes" | "md5") => {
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
    let bytes = [(ctx.random)().to_be_bytes(), (ctx.random)().to_be_bytes()].concat();
    Ok(Datum::text(format!("$2a${cost:02}${}", LETTERS.encode(bytes))))
}

/// The rounds are gone through here and not by a library, because there may be 2^31 and the statement can be stopped between them.
fn crypt(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let Some(setting) = text(args, 1)?.strip_prefix("$2a$") else {
        return Err(SqlError::unsupported("a password's hash by anything but bf"));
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

/// What a call of `encrypt` or `decrypt` asks for: `aes-cbc/pad:pkcs`.
struct Work<'a> {
    data: &'a [u8],
    vector: &'a [u8],
    is_chained: bool,
    is_padded: bool,
    is_forward: bool,
}

impl Work<'_> {
    /// None if the key or the data does not fit.
    fn by<C: KeyInit + BlockCipherEncrypt + BlockCipherDecrypt>(
        &self,
        key: &[u8],
    ) -> Option<Vec<u8>> {
        let (cipher, size) = (C::new_from_slice(key).ok()?, C::block_size());
        let mut data = self.data.to_vec();
        if self.is_padded && self.is_forward {
            let missing = size - data.len() % size;
            data.resize(data.len() + missing, missing as u8);
        }
        let mut before = filled(self.vector, size);
        let chain = |block: &mut [u8], before: &[u8]| {
            let pairs = block.iter_mut().zip(before).filter(|_| self.is_chained);
            pairs.for_each(|(byte, other)| *byte ^= other);
        };
        for block in data.chunks_mut(size) {
            if self.is_forward {
                chain(block, &before);
                cipher.encrypt_block(block.try_into().ok()?);
                before.copy_from_slice(block);
            } else {
                let hidden = block.to_vec();
                cipher.decrypt_block(block.try_into().ok()?);
                chain(block, &std::mem::replace(&mut before, hidden));
            }
        }
        if self.is_padded && !self.is_forward {
            let count =
                data.last().copied().filter(|count| (1..=size).contains(&(*count).into()))?;
            let padding = data.split_off(data.len() - usize::from(count));
            padding.iter().all(|byte| *byte == count).then_some(())?;
        }
        Some(data)
    }
}

/// So many of the bytes, with zeros for those that lack.
fn filled(bytes: &[u8], size: usize) -> Vec<u8> {
    bytes.iter().copied().chain(std::iter::repeat(0)).take(size).collect()
}

fn cipher<const IS_FORWARD: bool>(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let (data, key, said) = (bytes(args, 0)?, bytes(args, 1)?, text(args, args.len() - 1)?);
    let refused = |why: &str| invalid(format!("Cannot use \"{said}\": {why}"));
    let lower = said.to_ascii_lowercase();
    let (name, option) = lower.split_once('/').unwrap_or((&lower, "pad:pkcs"));
    let (name, mode) = name.split_once('-').unwrap_or((name, "cbc"));
    ctx.reserve(data.len())?;
    let work = Work {
        data,
        vector: if args.len() > 3 { bytes(args, 2)? } else { &[] },
        is_chained: mode == "cbc",
        is_padded: option == "pad:pkcs",
        is_forward: IS_FORWARD,
    };
    let done = match (name, mode, option) {
        ("aes" | "rijndael", "cbc" | "ecb", "pad:pkcs" | "pad:none") => match key.len() {
            ..=16 => work.by::<Aes128>(&filled(key, 16)),
            17..=24 => work.by::<Aes192>(&filled(key, 24)),
            _ => work.by::<Aes256>(&filled(key, 32)),
        },
        ("bf" | "blowfish" | "des" | "3des" | "cast5", ..) => {
            return Err(SqlError::unsupported(format!("the cipher {name}")));
        }
        _ => return Err(refused("No such cipher algorithm")),
    };
    done.map(|bytes| Datum::Bytea(bytes.into())).ok_or_else(|| {
        let (verb, noun) =
            if IS_FORWARD { ("encrypt", "Encryption") } else { ("decrypt", "Decryption") };
        let with_vector = if args.len() > 3 { "_iv" } else { "" };
        let text = format!("{verb}{with_vector} error: {noun} failed");
        SqlError::new(SqlState::EXTERNAL_ROUTINE_EXCEPTION, text)
    })
}

/// By oid, as those of `extension` are.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(15_531, "gen_salt", &[TEXT], TEXT, salt).volatile(),
    scalar(15_532, "gen_salt", &[TEXT, INT4], TEXT, salt).volatile(),
    scalar(15_533, "encrypt", &[BYTEA, BYTEA, TEXT], BYTEA, cipher::<true>),
    scalar(15_534, "decrypt", &[BYTEA, BYTEA, TEXT], BYTEA, cipher::<false>),
    scalar(15_535, "encrypt_iv", &[BYTEA, BYTEA, BYTEA, TEXT], BYTEA, cipher::<true>),
    scalar(15_536, "decrypt_iv", &[BYTEA, BYTEA, BYTEA, TEXT], BYTEA, cipher::<false>),
    scalar(15_537, "crypt", &[TEXT, TEXT], TEXT, crypt),
];
