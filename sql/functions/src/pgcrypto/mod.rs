//! pgcrypto's password hashes, ciphers and OpenPGP subset (RFC 4880). Digests are in `extension`.
//!
//! As in pgcrypto, there are no signatures. Private-key operations are blinded, but the arithmetic
//! is not constant-time. DES-based `crypt`, which uses only eight characters, is not supported.

mod armor;
mod cipher;
mod key;
mod message;
mod packet;
mod password;

use sql_values::error::{SqlError, SqlState};
use sql_values::types::SqlType;

use super::signature::*;
use super::{EvalContext, Function};

fn invalid(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
}

fn failed(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::EXTERNAL_ROUTINE_EXCEPTION, text)
}

/// Returns one error for wrong keys and corrupt data, so that it cannot serve as an oracle.
fn corrupt() -> SqlError {
    failed("Wrong key or corrupt data")
}

fn random_bytes(ctx: &EvalContext<'_>, count: usize) -> Vec<u8> {
    std::iter::repeat_with(|| (ctx.random)().to_be_bytes()).flatten().take(count).collect()
}

/// Registry entries. The oids come from the same range as those in `extension`.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(15_531, "gen_salt", &[TEXT], TEXT, password::salt).volatile(),
    scalar(15_532, "gen_salt", &[TEXT, INT4], TEXT, password::salt).volatile(),
    scalar(15_533, "encrypt", &[BYTEA, BYTEA, TEXT], BYTEA, cipher::cipher::<true>),
    scalar(15_534, "decrypt", &[BYTEA, BYTEA, TEXT], BYTEA, cipher::cipher::<false>),
    scalar(15_535, "encrypt_iv", &[BYTEA, BYTEA, BYTEA, TEXT], BYTEA, cipher::cipher::<true>),
    scalar(15_536, "decrypt_iv", &[BYTEA, BYTEA, BYTEA, TEXT], BYTEA, cipher::cipher::<false>),
    scalar(15_537, "crypt", &[TEXT, TEXT], TEXT, password::crypt),
    scalar(15_540, "pgp_sym_encrypt", &[TEXT, TEXT], BYTEA, message::encrypt).volatile(),
    scalar(15_541, "pgp_sym_encrypt", &[TEXT, TEXT, TEXT], BYTEA, message::encrypt).volatile(),
    scalar(15_542, "pgp_sym_decrypt", &[BYTEA, TEXT], TEXT, message::decrypt::<true>),
    scalar(15_543, "pgp_sym_decrypt", &[BYTEA, TEXT, TEXT], TEXT, message::decrypt::<true>),
    scalar(15_544, "pgp_pub_encrypt", &[TEXT, BYTEA], BYTEA, message::encrypt).volatile(),
    scalar(15_545, "pgp_pub_encrypt", &[TEXT, BYTEA, TEXT], BYTEA, message::encrypt).volatile(),
    scalar(15_546, "pgp_pub_decrypt", &[BYTEA, BYTEA], TEXT, message::decrypt::<true>),
    scalar(15_547, "pgp_pub_decrypt", &[BYTEA, BYTEA, TEXT], TEXT, message::decrypt::<true>),
    scalar(15_548, "pgp_pub_decrypt", &[BYTEA, BYTEA, TEXT, TEXT], TEXT, message::decrypt::<true>),
    scalar(15_549, "pgp_sym_encrypt_bytea", &[BYTEA, TEXT], BYTEA, message::encrypt).volatile(),
    scalar(15_550, "pgp_sym_encrypt_bytea", &[BYTEA, TEXT, TEXT], BYTEA, message::encrypt).volatile(),
    scalar(15_551, "pgp_sym_decrypt_bytea", &[BYTEA, TEXT], BYTEA, message::decrypt::<false>),
    scalar(15_552, "pgp_sym_decrypt_bytea", &[BYTEA, TEXT, TEXT], BYTEA, message::decrypt::<false>),
    scalar(15_553, "pgp_pub_encrypt_bytea", &[BYTEA, BYTEA], BYTEA, message::encrypt).volatile(),
    scalar(15_554, "pgp_pub_encrypt_bytea", &[BYTEA, BYTEA, TEXT], BYTEA, message::encrypt).volatile(),
    scalar(15_555, "pgp_pub_decrypt_bytea", &[BYTEA, BYTEA], BYTEA, message::decrypt::<false>),
    scalar(15_556, "pgp_pub_decrypt_bytea", &[BYTEA, BYTEA, TEXT], BYTEA, message::decrypt::<false>),
    scalar(15_557, "pgp_pub_decrypt_bytea", &[BYTEA, BYTEA, TEXT, TEXT], BYTEA, message::decrypt::<false>),
    scalar(15_558, "pgp_key_id", &[BYTEA], TEXT, key::id),
    scalar(15_559, "armor", &[BYTEA], TEXT, armor::armor),
    scalar(15_560, "armor", &[BYTEA, TEXT_ARRAY, TEXT_ARRAY], TEXT, armor::armor),
    scalar(15_561, "dearmor", &[TEXT], BYTEA, armor::dearmor),
    set(15_562, "pgp_armor_headers", &[TEXT], RECORD, armor::headers, &["key", "value"]).columns(&[SqlType::Text, SqlType::Text]),
];
