//! Encrypts the endings that receipts store.
//!
//! An ending has results, settings and the texts of statements, such as a key of `pgp_sym_encrypt`. A
//! receipt reaches the disks of all replicas. Its key stays in the memory of the gateway and the host.

use bytes::Bytes;
use kv::env::Rng;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

/// Returns the key of a new hosted session.
pub(crate) fn new_key(rng: &dyn Rng) -> Bytes {
    (0..CHACHA20_POLY1305.key_len() / 8).flat_map(|_| rng.next_u64().to_le_bytes()).collect()
}

fn cipher(key: &[u8]) -> Option<LessSafeKey> {
    UnboundKey::new(&CHACHA20_POLY1305, key).ok().map(LessSafeKey::new)
}

fn nonce(number: u64) -> Nonce {
    let mut bytes = [0; NONCE_LEN];
    bytes[..8].copy_from_slice(&number.to_le_bytes());
    Nonce::assume_unique_for_key(bytes)
}

/// Encrypts an ending. Each use of a key must have a `number` of its own.
pub(crate) fn seal(key: &[u8], number: u64, ending: &[u8]) -> Option<Bytes> {
    let mut sealed = Vec::with_capacity(ending.len() + CHACHA20_POLY1305.tag_len() + 8);
    sealed.extend_from_slice(ending);
    cipher(key)?.seal_in_place_append_tag(nonce(number), Aad::empty(), &mut sealed).ok()?;
    sealed.extend(number.to_le_bytes());
    Some(sealed.into())
}

/// Returns `None` unless [`seal`] has made these bytes with this key.
pub(crate) fn open(key: &[u8], sealed: &[u8]) -> Option<Bytes> {
    let (body, number) = sealed.split_last_chunk()?;
    let mut body = body.to_vec();
    let nonce = nonce(u64::from_le_bytes(*number));
    Some(Bytes::copy_from_slice(cipher(key)?.open_in_place(nonce, Aad::empty(), &mut body).ok()?))
}
