//! AES-256-GCM under a key that PBKDF2-HMAC-SHA256 derives from a passphrase.

use std::num::NonZeroU32;

use prost::Message;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::pbkdf2;
use sql_values::error::SqlResult;
use txn::Env;

use crate::errors::refused;

/// Limits the time that a manifest can make a node spend.
const MAX_ITERATIONS: u32 = 10_000_000;

/// How a chain's key follows from its passphrase.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Derivation {
    #[prost(bytes = "vec", tag = "1")]
    salt: Vec<u8>,
    #[prost(uint32, tag = "2")]
    iterations: u32,
}

/// A chain's key, or none if it is not encrypted.
#[derive(Clone, Copy, Default)]
pub(crate) struct Cipher(pub(crate) Option<[u8; 32]>);

fn random<const N: usize>(env: &Env) -> [u8; N] {
    std::array::from_fn(|_| env.rng.next_u64() as u8)
}

impl Derivation {
    pub(crate) fn new(env: &Env, iterations: u32) -> Self {
        Derivation { salt: random::<16>(env).to_vec(), iterations }
    }

    pub(crate) fn cipher(&self, env: &Env, passphrase: &str) -> SqlResult<Cipher> {
        let rounds = NonZeroU32::new(self.iterations).filter(|n| n.get() <= MAX_ITERATIONS);
        let rounds = rounds.ok_or_else(|| refused("the backup has invalid key parameters"))?;
        env.tasks.hand_over();
        let mut key = [0; 32];
        let passphrase = passphrase.as_bytes();
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, rounds, &self.salt, passphrase, &mut key);
        Ok(Cipher(Some(key)))
    }
}

impl Cipher {
    fn key(&self) -> Option<LessSafeKey> {
        let key = UnboundKey::new(&AES_256_GCM, &self.0?).expect("the key has 256 bits");
        Some(LessSafeKey::new(key))
    }

    /// Encrypts `data` and appends the tag and the nonce. The tag also covers `context`.
    pub(crate) fn seal(&self, env: &Env, context: &[u8], mut data: Vec<u8>) -> Vec<u8> {
        if let Some(key) = self.key() {
            let bytes = random::<NONCE_LEN>(env);
            let nonce = Nonce::assume_unique_for_key(bytes);
            key.seal_in_place_append_tag(nonce, Aad::from(context), &mut data)
                .expect("a file is far below the 64 GiB that GCM allows");
            data.extend(bytes);
        }
        data
    }

    /// Returns `None` unless [`Cipher::seal`] made `data` with this key and context.
    pub(crate) fn open(&self, context: &[u8], mut data: Vec<u8>) -> Option<Vec<u8>> {
        if let Some(key) = self.key() {
            let (sealed, nonce) = data.split_last_chunk_mut::<NONCE_LEN>()?;
            let nonce = Nonce::assume_unique_for_key(*nonce);
            let length = key.open_in_place(nonce, Aad::from(context), sealed).ok()?.len();
            data.truncate(length);
        }
        Some(data)
    }
}
