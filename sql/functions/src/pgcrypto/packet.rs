//! OpenPGP primitives, with their RFC 4880 sections: packets (4), multiprecision integers (3.2),
//! CFB mode (13.9) and string-to-key derivation (3.7).

use md5::Md5;
use num_bigint::BigUint;
use sha1::Sha1;
use sha2::digest::DynDigest;
use sha2::{Sha256, Sha384, Sha512};
use sql_values::error::SqlResult;

use super::cipher::{Keyed, keyed};
use super::{corrupt, failed};
use crate::EvalContext;

/// Tags of packets.
pub(super) mod tag {
    pub(crate) const PUBLIC_SESSION_KEY: u8 = 1;
    pub(crate) const SYMMETRIC_SESSION_KEY: u8 = 3;
    pub(crate) const SECRET_KEY: u8 = 5;
    pub(crate) const PUBLIC_KEY: u8 = 6;
    pub(crate) const SECRET_SUBKEY: u8 = 7;
    pub(crate) const COMPRESSED: u8 = 8;
    pub(crate) const ENCRYPTED: u8 = 9;
    pub(crate) const MARKER: u8 = 10;
    pub(crate) const LITERAL: u8 = 11;
    pub(crate) const PUBLIC_SUBKEY: u8 = 14;
    /// Encrypted and integrity-protected data.
    pub(crate) const PROTECTED: u8 = 18;
}

/// Maximum integer size. An exponentiation of this size takes half a second and cannot be
/// interrupted.
const NUMBER_BITS: usize = 8_192;

/// A byte reader that reports truncated input as corrupt.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn take(&mut self, count: usize) -> SqlResult<&'a [u8]> {
        self.0.split_off(..count).ok_or_else(corrupt)
    }

    /// Reads a big-endian unsigned integer of up to four bytes.
    pub(super) fn integer(&mut self, bytes: usize) -> SqlResult<usize> {
        Ok(self.take(bytes)?.iter().fold(0, |number, byte| number << 8 | usize::from(*byte)))
    }

    pub(super) fn byte(&mut self) -> SqlResult<u8> {
        Ok(self.take(1)?[0])
    }

    pub(super) fn number(&mut self) -> SqlResult<BigUint> {
        match self.integer(2)? {
            bits @ ..=NUMBER_BITS => Ok(BigUint::from_bytes_be(self.take(bits.div_ceil(8))?)),
            _ => Err(failed(format!("Keys of more than {NUMBER_BITS} bits are not supported"))),
        }
    }

    /// The next packet's tag and body; none at the end.
    pub(super) fn packet(&mut self, ctx: &EvalContext<'_>) -> SqlResult<Option<(u8, Vec<u8>)>> {
        let Ok(head) = self.byte() else { return Ok(None) };
        let mut body = Vec::new();
        loop {
            let (length, is_last) = match (head >> 6, head & 3) {
                (0 | 1, _) => return Err(corrupt()),
                // Old-format packet header.
                (2, 3) => (self.0.len(), true),
                (2, size) => (self.integer(1 << size)?, true),
                _ => match self.integer(1)? {
                    first @ ..192 => (first, true),
                    first @ ..224 => (((first - 192) << 8) + self.integer(1)? + 192, true),
                    255 => (self.integer(4)?, true),
                    first => (1 << (first & 31), false),
                },
            };
            let part = self.take(length)?;
            ctx.spend(1)?;
            ctx.reserve(length)?;
            body.extend(part);
            if is_last {
                return Ok(Some((if head >> 6 == 2 { head >> 2 & 15 } else { head & 63 }, body)));
            }
        }
    }
}

/// Encodes a packet. The length of any SQL value fits in four bytes.
pub(super) fn packet(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let mut out = vec![0xc0 | tag];
    match parts.iter().map(|part| part.len()).sum::<usize>() {
        length @ ..192 => out.push(length as u8),
        length @ ..8_384 => out.extend(((length - 192 + (192 << 8)) as u16).to_be_bytes()),
        length => out.extend([255].into_iter().chain((length as u32).to_be_bytes())),
    }
    parts.iter().for_each(|part| out.extend_from_slice(part));
    out
}

/// Encodes a multiprecision integer.
pub(super) fn number(number: &BigUint) -> Vec<u8> {
    [&(number.bits() as u16).to_be_bytes()[..], &number.to_bytes_be()].concat()
}

/// Returns the 16-bit checksum that follows a key.
pub(super) fn checksum(key: &[u8]) -> [u8; 2] {
    key.iter().fold(0u16, |sum, byte| sum.wrapping_add((*byte).into())).to_be_bytes()
}

/// An OpenPGP symmetric cipher.
#[derive(Clone, Copy)]
pub(super) struct Algorithm {
    pub(super) number: u8,
    /// The name in pgcrypto options.
    name: &'static str,
    /// Key length in bytes.
    pub(super) key: usize,
}

impl Algorithm {
    pub(super) const AES_128: Algorithm = Algorithm { number: 7, name: "aes128", key: 16 };
    const ALL: [Algorithm; 7] = [
        Algorithm { number: 2, name: "3des", key: 24 },
        Algorithm { number: 3, name: "cast5", key: 16 },
        Algorithm { number: 4, name: "bf", key: 16 },
        Algorithm::AES_128,
        Algorithm { name: "aes", ..Algorithm::AES_128 },
        Algorithm { number: 8, name: "aes192", key: 24 },
        Algorithm { number: 9, name: "aes256", key: 32 },
    ];

    pub(super) fn named(name: &str) -> SqlResult<Algorithm> {
        let found = Algorithm::ALL.into_iter().find(|known| known.name == name);
        found.ok_or_else(|| failed("Unsupported cipher algorithm"))
    }

    pub(super) fn numbered(number: u8) -> SqlResult<Algorithm> {
        Algorithm::ALL.into_iter().find(|known| known.number == number).ok_or_else(corrupt)
    }

    pub(super) fn with(self, key: &[u8]) -> SqlResult<Box<dyn Keyed>> {
        let name = if self.name.starts_with("aes") { "aes" } else { self.name };
        keyed(name, key).filter(|_| key.len() == self.key).ok_or_else(corrupt)
    }
}

/// Encrypts or decrypts in CFB mode. A short IV is zero-padded.
pub(super) fn feed_back(
    ctx: &EvalContext<'_>,
    cipher: &dyn Keyed,
    vector: &[u8],
    data: &mut [u8],
    is_forward: bool,
) -> SqlResult<()> {
    let mut register = vector.to_vec();
    register.resize(cipher.size(), 0);
    for block in data.chunks_mut(cipher.size()) {
        ctx.spend(1)?;
        cipher.forward(&mut register);
        for (byte, mask) in block.iter_mut().zip(&mut register) {
            let hidden = if is_forward { *byte ^ *mask } else { *byte };
            (*byte, *mask) = (*byte ^ *mask, hidden);
        }
    }
    Ok(())
}

/// Hash algorithm IDs and their names in pgcrypto options.
const HASHES: [(u8, &str); 6] =
    [(1, "md5"), (2, "sha1"), (2, "sha-1"), (8, "sha256"), (9, "sha384"), (10, "sha512")];

/// A string-to-key specifier, which derives a key from a password.
pub(super) struct Derivation {
    /// 0 is simple, 1 is salted, 3 is iterated and salted.
    pub(super) mode: u8,
    pub(super) hash: u8,
    pub(super) salt: Vec<u8>,
    /// How many bytes are hashed in mode 3: see [`Derivation::bytes`].
    pub(super) count: u8,
}

impl Derivation {
    pub(super) fn hash_named(name: &str) -> SqlResult<u8> {
        let found = HASHES.into_iter().find(|(_, known)| *known == name);
        Ok(found.ok_or_else(|| failed("Unsupported digest algorithm"))?.0)
    }

    /// Decodes a count to the number of bytes to hash.
    pub(super) fn bytes(count: u8) -> usize {
        (16 + usize::from(count & 15)) << ((count >> 4) + 6)
    }

    pub(super) fn read(from: &mut Reader<'_>) -> SqlResult<Derivation> {
        let mode = from.byte()?;
        let hash = from.byte()?;
        let (salt, count) = match mode {
            0 => (&[][..], 0),
            1 => (from.take(8)?, 0),
            3 => (from.take(8)?, from.byte()?),
            _ => return Err(failed("Bad S2K mode")),
        };
        Ok(Derivation { mode, hash, salt: salt.to_vec(), count })
    }

    pub(super) fn written(&self) -> Vec<u8> {
        [&[self.mode, self.hash][..], &self.salt, &[self.count][..usize::from(self.mode == 3)]]
            .concat()
    }

    pub(super) fn key(
        &self,
        ctx: &EvalContext<'_>,
        password: &[u8],
        size: usize,
    ) -> SqlResult<Vec<u8>> {
        let mut hash: Box<dyn DynDigest> = match self.hash {
            1 => Box::new(Md5::default()),
            2 => Box::new(Sha1::default()),
            8 => Box::new(Sha256::default()),
            9 => Box::new(Sha384::default()),
            10 => Box::new(Sha512::default()),
            _ => return Err(failed("Unsupported digest algorithm")),
        };
        ctx.reserve(password.len())?;
        let unit = [&self.salt, password].concat();
        let total =
            if self.mode == 3 { Derivation::bytes(self.count).max(unit.len()) } else { unit.len() };
        let units = unit.repeat(1 + 4_096 / (1 + unit.len()));
        let mut key = Vec::new();
        for zeros in 0..size.div_ceil(hash.output_size()) {
            hash.update(&vec![0; zeros]);
            for done in (0..total).step_by(units.len().max(1)) {
                ctx.interrupt.spend_bytes(units.len())?;
                hash.update(&units[..units.len().min(total - done)]);
            }
            key.extend(hash.finalize_reset());
        }
        key.truncate(size);
        Ok(key)
    }
}
