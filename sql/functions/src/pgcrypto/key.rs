//! OpenPGP RSA and ElGamal keys (RFC 4880, section 5.5) and public-key encrypted session keys
//! (sections 5.1 and 13.1).

use num_bigint::BigUint;
use sha1::{Digest, Sha1};
use sha2::Sha256;
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::packet::{Algorithm, Derivation, Reader, checksum, feed_back, number, packet, tag};
use super::{corrupt, failed, random_bytes};
use crate::EvalContext;
use crate::signature::*;

/// Algorithm IDs: the two RSA variants that can encrypt, and ElGamal.
const RSA: [u8; 2] = [1, 2];
const ELGAMAL: u8 = 16;
/// Work units charged for one modular exponentiation (a lower bound).
const POWER_WORK: usize = 100_000;

/// An encryption subkey.
pub(super) struct Key {
    id: [u8; 8],
    algorithm: u8,
    /// `n`, `e` for RSA; `p`, `g`, `y` for ElGamal.
    public: Vec<BigUint>,
    /// The rest of the packet, for a secret key.
    secret: Vec<u8>,
}

impl Key {
    /// Parses a key packet. Returns `None` for a signing-only key.
    fn read(body: &[u8]) -> SqlResult<Option<Key>> {
        let mut from = Reader(body);
        if from.byte()? != 4 {
            return Err(failed("Only V4 key packets are supported"));
        }
        from.take(4)?;
        let algorithm = from.byte()?;
        let count = match algorithm {
            _ if RSA.contains(&algorithm) => 2,
            ELGAMAL => 3,
            3 | 17 => return Ok(None),
            _ => return Err(failed("Unknown public-key encryption algorithm")),
        };
        let public = (0..count).map(|_| from.number()).collect::<SqlResult<Vec<_>>>()?;
        let open = &body[..body.len() - from.0.len()];
        let print = Sha1::new()
            .chain_update([0x99])
            .chain_update((open.len() as u16).to_be_bytes())
            .chain_update(open)
            .finalize();
        let id = *print.last_chunk().ok_or_else(corrupt)?;
        // This also prevents division by zero.
        if public[0].bits() < 64 {
            return Err(failed("Public key too short"));
        }
        Ok(Some(Key { id, algorithm, public, secret: from.0.to_vec() }))
    }

    /// Finds the single encryption subkey. `is_secret` optionally requires a secret or a public
    /// key.
    pub(super) fn among(
        ctx: &EvalContext<'_>,
        packets: &[u8],
        is_secret: Option<bool>,
    ) -> SqlResult<Key> {
        let mut from = Reader(packets);
        let mut has_main = false;
        let mut found = None;
        while let Some((tag, body)) = from.packet(ctx)? {
            match (tag, is_secret) {
                (tag::PUBLIC_KEY | tag::SECRET_KEY, _)
                    if std::mem::replace(&mut has_main, true) =>
                {
                    return Err(failed("Several keys given - pgcrypto does not handle keyring"));
                }
                (tag::PUBLIC_SUBKEY, Some(true)) => {
                    return Err(failed("Cannot decrypt with public key"));
                }
                (tag::SECRET_SUBKEY, Some(false)) => {
                    return Err(failed("Refusing to encrypt with secret key"));
                }
                (tag::PUBLIC_SUBKEY | tag::SECRET_SUBKEY, _) => {
                    let Some(key) = Key::read(&body)? else { continue };
                    if found.replace(key).is_some() {
                        return Err(failed("Several subkeys not supported"));
                    }
                }
                _ => {}
            }
        }
        found.ok_or_else(|| failed("No encryption key found"))
    }

    /// Returns the secret exponent: `d` for RSA, `x` for ElGamal.
    fn exponent(&self, ctx: &EvalContext<'_>, password: Option<&[u8]>) -> SqlResult<BigUint> {
        let mut from = Reader(&self.secret);
        let usage = from.byte()?;
        let numbers = match (usage, password) {
            (0, _) => from.0.to_vec(),
            (254 | 255, None) => return Err(failed("Need password for secret key")),
            (254 | 255, Some(password)) => {
                let algorithm = Algorithm::numbered(from.byte()?)?;
                let cipher = algorithm.with(&Derivation::read(&mut from)?.key(
                    ctx,
                    password,
                    algorithm.key,
                )?)?;
                let vector = from.take(cipher.size())?;
                let mut numbers = from.0.to_vec();
                feed_back(ctx, &*cipher, vector, &mut numbers, false)?;
                numbers
            }
            _ => return Err(failed("Corrupt key packet")),
        };
        let is_whole = match usage {
            254 => numbers
                .split_last_chunk::<20>()
                .is_some_and(|(all, hash)| Sha1::digest(all)[..] == *hash),
            _ => numbers.split_last_chunk().is_some_and(|(all, sum)| checksum(all) == *sum),
        };
        if is_whole { Reader(&numbers).number() } else { Err(corrupt()) }
    }

    fn power(
        &self,
        ctx: &EvalContext<'_>,
        base: &BigUint,
        exponent: &BigUint,
    ) -> SqlResult<BigUint> {
        ctx.spend(POWER_WORK)?;
        Ok(base.modpow(exponent, &self.public[0]))
    }

    /// Masks a ciphertext, so that its sender cannot choose the input of the private-key
    /// exponentiation. Returns the masked value and the factor that unmasks the result.
    fn blind(
        &self,
        ctx: &EvalContext<'_>,
        ciphertext: BigUint,
        secret: &BigUint,
    ) -> SqlResult<(BigUint, BigUint)> {
        let modulus = &self.public[0];
        // Constant folding supplies no randomness, so the secret key also goes into the mask.
        let seed = Sha256::new()
            .chain_update(secret.to_bytes_be())
            .chain_update(random_bytes(ctx, 32))
            .chain_update(ciphertext.to_bytes_be());
        let stream: Vec<u8> = (0..=modulus.bits().div_ceil(256))
            .flat_map(|block| seed.clone().chain_update(block.to_be_bytes()).finalize())
            .collect();
        let nonce = BigUint::from_bytes_be(&stream) % modulus;
        let (mask, correction) = match &self.public[1..] {
            [g, y] => (self.power(ctx, g, &nonce)?, self.power(ctx, y, &nonce)?),
            _ => {
                let inverse = nonce.modinv(modulus).ok_or_else(corrupt)?;
                (self.power(ctx, &nonce, &self.public[1])?, inverse)
            }
        };
        Ok((ciphertext * mask % modulus, correction))
    }

    /// Builds a packet with the session key encrypted to this public key.
    pub(super) fn wrap(
        &self,
        ctx: &EvalContext<'_>,
        algorithm: Algorithm,
        key: &[u8],
    ) -> SqlResult<Vec<u8>> {
        let modulus = &self.public[0];
        let payload = [&[0, algorithm.number][..], key, &checksum(key)].concat();
        let size = modulus.bits().div_ceil(8) as usize;
        let padding = size.checked_sub(2 + payload.len()).filter(|padding| *padding >= 8);
        let padding = padding.ok_or_else(|| failed("Public key too short"))?;
        let padding = (0..padding).map(|_| 1 + ((ctx.random)() % 255) as u8);
        let padded = BigUint::from_bytes_be(
            &[2].into_iter().chain(padding).chain(payload).collect::<Vec<u8>>(),
        );
        let numbers = match &self.public[1..] {
            [g, y] => {
                let k = BigUint::from_bytes_be(&random_bytes(ctx, size - 1));
                [
                    number(&self.power(ctx, g, &k)?),
                    number(&(self.power(ctx, y, &k)? * padded % modulus)),
                ]
                .concat()
            }
            _ => number(&self.power(ctx, &padded, &self.public[1])?),
        };
        Ok(packet(tag::PUBLIC_SESSION_KEY, &[&[3], &self.id, &[self.algorithm], &numbers]))
    }

    /// Decrypts a session key packet and returns the message's cipher and key.
    pub(super) fn unwrap(
        &self,
        ctx: &EvalContext<'_>,
        body: &[u8],
        password: Option<&[u8]>,
    ) -> SqlResult<(Algorithm, Vec<u8>)> {
        let exponent = self.exponent(ctx, password)?;
        let modulus = &self.public[0];
        let mut from = Reader(body);
        let version = from.byte()?;
        let id = from.take(8)?;
        let algorithm = from.byte()?;
        if id != self.id && id != [0; 8] || (algorithm == ELGAMAL) != (self.algorithm == ELGAMAL) {
            return Err(failed("Wrong key"));
        }
        let padded = match self.algorithm {
            _ if version != 3 || exponent >= *modulus => return Err(corrupt()),
            ELGAMAL => {
                let (base, correction) = self.blind(ctx, from.number()?, &exponent)?;
                let inverse_secret = self.power(ctx, &base, &(modulus - 1u8 - exponent))?;
                inverse_secret * from.number()? % modulus * correction % modulus
            }
            _ => {
                let (base, correction) = self.blind(ctx, from.number()?, &exponent)?;
                self.power(ctx, &base, &exponent)? * correction % modulus
            }
        };
        let padded = padded.to_bytes_be();
        let end =
            padded.iter().position(|byte| *byte == 0).filter(|end| *end > 8 && padded[0] == 2);
        match end.and_then(|end| padded[end + 1..].split_last_chunk()) {
            Some(([algorithm, key @ ..], sum)) if checksum(key) == *sum => {
                Ok((Algorithm::numbered(*algorithm)?, key.to_vec()))
            }
            _ => Err(failed("Wrong key")),
        }
    }
}

/// `pgp_key_id`: returns the ID of a key, or of the key that a message is encrypted to.
pub(super) fn id(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let packets = bytes(args, 0)?;
    let shown = |id: &[u8]| id.iter().map(|byte| format!("{byte:02X}")).collect::<String>();
    let mut from = Reader(packets);
    Ok(Datum::text(loop {
        match from.packet(ctx)? {
            Some((tag::MARKER, _)) => {}
            Some((tag::SYMMETRIC_SESSION_KEY, _)) => break "SYMKEY".to_owned(),
            Some((tag::PUBLIC_SESSION_KEY, body)) => match body.get(1..9).ok_or_else(corrupt)? {
                [0, 0, 0, 0, 0, 0, 0, 0] => break "ANYKEY".to_owned(),
                id => break shown(id),
            },
            _ => break shown(&Key::among(ctx, packets, None)?.id),
        }
    }))
}
