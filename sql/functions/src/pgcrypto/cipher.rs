//! Block ciphers and the raw `encrypt` and `decrypt` functions.

use aes::cipher::{BlockCipherDecrypt, BlockCipherEncrypt, KeyInit};
use aes::{Aes128, Aes192, Aes256};
use blowfish::Blowfish;
use cast5::Cast5;
use des::{Des, TdesEde3};
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::{failed, invalid};
use crate::EvalContext;
use crate::signature::*;

/// A keyed block cipher. Each block must have `size` bytes.
pub(super) trait Keyed {
    fn size(&self) -> usize;
    fn forward(&self, block: &mut [u8]);
    fn backward(&self, block: &mut [u8]);
}

impl<C: BlockCipherEncrypt + BlockCipherDecrypt> Keyed for C {
    fn size(&self) -> usize {
        C::block_size()
    }

    fn forward(&self, block: &mut [u8]) {
        self.encrypt_block(block.try_into().expect("a block has the cipher's size"));
    }

    fn backward(&self, block: &mut [u8]) {
        self.decrypt_block(block.try_into().expect("a block has the cipher's size"));
    }
}

/// Truncates or zero-pads to `size` bytes.
fn filled(bytes: &[u8], size: usize) -> Vec<u8> {
    bytes.iter().copied().chain(std::iter::repeat(0)).take(size).collect()
}

/// Creates the named cipher, truncating or padding the key to a supported size.
pub(super) fn keyed(name: &str, key: &[u8]) -> Option<Box<dyn Keyed>> {
    fn with<C: KeyInit + Keyed + 'static>(key: &[u8], size: usize) -> Option<Box<dyn Keyed>> {
        Some(Box::new(C::new_from_slice(&filled(key, size)).ok()?))
    }
    match (name, key.len()) {
        ("aes" | "rijndael", ..=16) => with::<Aes128>(key, 16),
        ("aes" | "rijndael", ..=24) => with::<Aes192>(key, 24),
        ("aes" | "rijndael", _) => with::<Aes256>(key, 32),
        // The Blowfish key schedule cycles through the key, so repeating a short key is equivalent.
        ("bf" | "blowfish", length @ 1..4) => with::<Blowfish>(&key.repeat(4), 4 * length),
        ("bf" | "blowfish", length) => with::<Blowfish>(key, length.clamp(4, 56)),
        ("cast5", length) => with::<Cast5>(key, length.clamp(5, 16)),
        ("des", _) => with::<Des>(key, 8),
        ("3des" | "des3", _) => with::<TdesEde3>(key, 24),
        _ => None,
    }
}

/// The mode of an `encrypt` or `decrypt` call, such as `aes-cbc/pad:pkcs`.
struct Mode<'a> {
    vector: &'a [u8],
    is_chained: bool,
    is_padded: bool,
    is_forward: bool,
}

impl Mode<'_> {
    /// Encrypts or decrypts. Returns `None` if the length or padding is invalid.
    fn apply(&self, cipher: &dyn Keyed, mut data: Vec<u8>) -> Option<Vec<u8>> {
        let size = cipher.size();
        if self.is_padded && self.is_forward {
            let missing = size - data.len() % size;
            data.resize(data.len() + missing, missing as u8);
        }
        if !data.len().is_multiple_of(size) {
            return None;
        }
        let mut before = filled(self.vector, size);
        let chain = |block: &mut [u8], before: &[u8]| {
            let pairs = block.iter_mut().zip(before).filter(|_| self.is_chained);
            pairs.for_each(|(byte, other)| *byte ^= other);
        };
        for block in data.chunks_mut(size) {
            if self.is_forward {
                chain(block, &before);
                cipher.forward(block);
                before.copy_from_slice(block);
            } else {
                let hidden = block.to_vec();
                cipher.backward(block);
                chain(block, &std::mem::replace(&mut before, hidden));
            }
        }
        if self.is_padded && !self.is_forward {
            let count =
                data.last().copied().filter(|count| (1..=size).contains(&(*count).into()))?;
            let padding = data.split_off(data.len() - usize::from(count));
            if !padding.iter().all(|byte| *byte == count) {
                return None;
            }
        }
        Some(data)
    }
}

pub(super) fn cipher<const IS_FORWARD: bool>(
    ctx: &EvalContext<'_>,
    args: &[Datum],
) -> SqlResult<Datum> {
    let data = bytes(args, 0)?;
    let key = bytes(args, 1)?;
    let algorithm = text(args, args.len() - 1)?;
    let lower = algorithm.to_ascii_lowercase();
    let (name, option) = lower.split_once('/').unwrap_or((&lower, "pad:pkcs"));
    let (name, chaining) = name.split_once('-').unwrap_or((name, "cbc"));
    let is_known = matches!((chaining, option), ("cbc" | "ecb", "pad:pkcs" | "pad:none"));
    let cipher = keyed(name, key).filter(|_| is_known);
    let cipher = cipher
        .ok_or_else(|| invalid(format!("Cannot use \"{algorithm}\": No such cipher algorithm")))?;
    ctx.reserve(data.len())?;
    let mode = Mode {
        vector: if args.len() > 3 { bytes(args, 2)? } else { &[] },
        is_chained: chaining == "cbc",
        is_padded: option == "pad:pkcs",
        is_forward: IS_FORWARD,
    };
    mode.apply(&*cipher, data.to_vec()).map(|bytes| Datum::Bytea(bytes.into())).ok_or_else(|| {
        let (verb, noun) =
            if IS_FORWARD { ("encrypt", "Encryption") } else { ("decrypt", "Decryption") };
        let with_vector = if args.len() > 3 { "_iv" } else { "" };
        failed(format!("{verb}{with_vector} error: {noun} failed"))
    })
}
