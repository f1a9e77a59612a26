//! SCRAM-SHA-256 verifiers (RFC 5802), in the text format of `pg_authid.rolpassword`.

use base64::prelude::{BASE64_STANDARD, Engine};
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;

/// The start of a verifier's text.
pub const PREFIX: &str = "SCRAM-SHA-256$";
/// The length of a new salt.
pub const SALT_BYTES: usize = 16;
/// PostgreSQL's default. Clients repeat this work for every connection.
const ITERATIONS: u32 = 4_096;
const MAX_ITERATIONS: u32 = 1_000_000;
const MAX_SALT_BYTES: usize = 128;

pub(crate) type Key = [u8; 32];

/// What the server stores to check a password.
#[derive(Clone)]
pub struct Verifier {
    pub(crate) iterations: u32,
    pub(crate) salt: Vec<u8>,
    stored_key: Key,
    server_key: Key,
}

/// Returns a number that is stable for a name and unpredictable without `key`.
pub fn mock_number(key: &[u8], name: &str) -> usize {
    // Clients see the first bytes, as the salt of a mock verifier.
    let [.., high, middle, low] = hmac(key, name.as_bytes());
    u32::from_be_bytes([0, high, middle, low]) as usize
}

impl Verifier {
    /// Hashes a password with a random salt.
    pub fn new(password: &str, salt: [u8; SALT_BYTES]) -> Verifier {
        Verifier::derive(password, &salt, ITERATIONS)
    }

    fn derive(password: &str, salt: &[u8], iterations: u32) -> Verifier {
        // As in PostgreSQL, a password that SASLprep rejects or empties is used as it is.
        let prepared = stringprep::saslprep(password).ok().filter(|text| !text.is_empty());
        let password = prepared.as_deref().unwrap_or(password);
        let mut salted = Key::default();
        pbkdf2::pbkdf2_hmac::<Sha256>(password.as_bytes(), salt, iterations, &mut salted);
        Verifier {
            iterations,
            salt: salt.to_vec(),
            stored_key: Sha256::digest(hmac(&salted, b"Client Key")).into(),
            server_key: hmac(&salted, b"Server Key"),
        }
    }

    /// Returns a verifier that no password matches, for a role that has none. Its salt is stable
    /// for the name and unpredictable without `key`, so a client cannot tell it from a real one.
    pub fn mock(key: &[u8], role: &str) -> Verifier {
        let salt = hmac(key, role.as_bytes())[..SALT_BYTES].to_vec();
        Verifier { iterations: ITERATIONS, salt, stored_key: [0; 32], server_key: [0; 32] }
    }

    /// Parses `SCRAM-SHA-256$iterations:salt$stored key:server key`.
    pub fn parse(text: &str) -> Option<Verifier> {
        let (parameters, keys) = text.strip_prefix(PREFIX)?.split_once('$')?;
        let (iterations, salt) = parameters.split_once(':')?;
        let (stored_key, server_key) = keys.split_once(':')?;
        let salt = BASE64_STANDARD.decode(salt).ok();
        Some(Verifier {
            iterations: iterations.parse().ok().filter(|n| (1..=MAX_ITERATIONS).contains(n))?,
            salt: salt.filter(|salt| (1..=MAX_SALT_BYTES).contains(&salt.len()))?,
            stored_key: decode_key(stored_key)?,
            server_key: decode_key(server_key)?,
        })
    }

    /// Returns the text that [`Verifier::parse`] reads.
    pub fn encode(&self) -> String {
        let [salt, stored_key, server_key] = [&self.salt[..], &self.stored_key, &self.server_key]
            .map(|bytes| BASE64_STANDARD.encode(bytes));
        format!("{PREFIX}{}:{salt}${stored_key}:{server_key}", self.iterations)
    }

    /// Checks a plaintext password.
    pub fn matches(&self, password: &str) -> bool {
        let derived = Verifier::derive(password, &self.salt, self.iterations);
        derived.stored_key.ct_eq(&self.stored_key).into()
    }

    /// Returns the server's signature of `transcript` if the client's proof is valid.
    pub(crate) fn check_proof(&self, transcript: &[u8], proof: &Key) -> Option<Key> {
        let signature = hmac(&self.stored_key, transcript);
        let client_key: Key = std::array::from_fn(|at| proof[at] ^ signature[at]);
        let stored_key: Key = Sha256::digest(client_key).into();
        bool::from(stored_key.ct_eq(&self.stored_key)).then(|| hmac(&self.server_key, transcript))
    }
}

/// Fills a salt, nonce or key from a cryptographic generator.
pub fn random_bytes<const N: usize>(mut next: impl FnMut() -> u64) -> [u8; N] {
    std::array::from_fn(|_| next() as u8)
}

pub(crate) fn decode_key(text: &str) -> Option<Key> {
    BASE64_STANDARD.decode(text).ok()?.try_into().ok()
}

fn hmac(key: &[u8], message: &[u8]) -> Key {
    let mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC accepts keys of any length");
    mac.chain_update(message).finalize().into_bytes().into()
}
