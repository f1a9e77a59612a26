//! OpenPGP messages encrypted with a password or a public key (RFC 4880, section 11.3).
//!
//! ```text
//! session key packet ‖
//! encrypted( random block ‖ its last two bytes ‖ [compressed] literal data ‖ [SHA-1 hash] )
//! ```
//!
//! Decryption verifies the hash before parsing the contents. It skips the two-byte quick check,
//! which would reveal two bytes of every block to an attacker (Mister and Zuccherato, 2005).

use miniz_oxide::deflate::{compress_to_vec, compress_to_vec_zlib};
use miniz_oxide::inflate::{
    TINFLStatus, decompress_to_vec_with_limit, decompress_to_vec_zlib_with_limit,
};
use sha1::{Digest, Sha1};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::Datum;

use super::cipher::Keyed;
use super::key::Key;
use super::packet::{Algorithm, Derivation, Reader, feed_back, packet, tag};
use super::{corrupt, failed, random_bytes};
use crate::EvalContext;
use crate::signature::*;

/// Header of the modification detection code (MDC) packet.
const HASH_HEAD: [u8; 2] = [0xd3, 20];
const ZIP: u8 = 1;
const ZLIB: u8 = 2;

/// The options argument, such as `compress-algo=1, cipher-algo=aes256`.
struct Options {
    cipher: Algorithm,
    /// Cipher for the session key, if that is separate from the password-derived key.
    key_cipher: Option<Algorithm>,
    has_session_key: bool,
    mode: u8,
    hash: u8,
    count: Option<u8>,
    compression: u8,
    level: u8,
    converts_lines: bool,
    is_protected: bool,
    is_unicode: bool,
}

impl Options {
    fn of(written: Option<&Datum>) -> SqlResult<Options> {
        let mut options = Options {
            cipher: Algorithm::AES_128,
            key_cipher: None,
            has_session_key: false,
            mode: 3,
            hash: Derivation::hash_named("sha1")?,
            count: None,
            compression: 0,
            level: 6,
            converts_lines: false,
            is_protected: true,
            is_unicode: false,
        };
        let Some(Datum::Text(written)) = written else { return Ok(options) };
        for option in
            written.to_ascii_lowercase().split(',').filter(|option| !option.trim().is_empty())
        {
            let (name, value) = option.split_once('=').ok_or_else(illegal)?;
            let (value, number) = (value.trim(), value.trim().parse::<usize>().unwrap_or(0));
            match (name.trim(), number) {
                ("cipher-algo", _) => options.cipher = Algorithm::named(value)?,
                ("s2k-cipher-algo", _) => options.key_cipher = Some(Algorithm::named(value)?),
                ("s2k-digest-algo", _) => options.hash = Derivation::hash_named(value)?,
                ("s2k-mode", 0 | 1 | 3) => options.mode = number as u8,
                ("s2k-count", 1_024..=65_011_712) => {
                    options.count = (0..=255).find(|count| Derivation::bytes(*count) >= number)
                }
                ("sess-key", _) => options.has_session_key = number != 0,
                ("compress-algo", ..=3) => options.compression = number as u8,
                ("compress-level", ..=9) => options.level = number as u8,
                ("convert-crlf", _) => options.converts_lines = number != 0,
                ("disable-mdc", _) => options.is_protected = number == 0,
                ("unicode-mode", _) => options.is_unicode = number != 0,
                // Ignore the options that only pgcrypto's own tests use.
                (name, _) if name == "debug" || name.starts_with("expect-") => {}
                _ => return Err(illegal()),
            }
        }
        Ok(options)
    }

    /// Returns the symmetric session key packet and the message key.
    fn under_password(
        &self,
        ctx: &EvalContext<'_>,
        password: &[u8],
    ) -> SqlResult<(Vec<u8>, Vec<u8>)> {
        let derivation = Derivation {
            mode: self.mode,
            hash: self.hash,
            salt: random_bytes(ctx, if self.mode == 0 { 0 } else { 8 }),
            // From 65,536 to 253,952 bytes.
            count: self.count.unwrap_or_else(|| 96 + ((ctx.random)() & 31) as u8),
        };
        let outer = self.key_cipher.filter(|_| self.has_session_key).unwrap_or(self.cipher);
        let mut key = derivation.key(ctx, password, outer.key)?;
        let mut session_key = Vec::new();
        if self.has_session_key {
            let cipher = outer.with(&key)?;
            key = random_bytes(ctx, self.cipher.key);
            session_key = [&[self.cipher.number][..], &key].concat();
            feed_back(ctx, &*cipher, &[], &mut session_key, true)?;
        }
        Ok((
            packet(
                tag::SYMMETRIC_SESSION_KEY,
                &[&[4, outer.number], &derivation.written(), &session_key],
            ),
            key,
        ))
    }

    /// Builds the plaintext: a literal packet, optionally compressed.
    fn content(&self, ctx: &EvalContext<'_>, value: &Datum) -> SqlResult<Vec<u8>> {
        let literal = |kind: u8, data: &[u8]| packet(tag::LITERAL, &[&[kind, 0, 0, 0, 0, 0], data]);
        let kind = if self.is_unicode { b'u' } else { b't' };
        let length = data(value)?.len();
        // The data ends up in four copies, and CRLF conversion can double it.
        (0..4)
            .try_for_each(|_| ctx.reserve(if self.converts_lines { 2 * length } else { length }))?;
        let literal = match value {
            Datum::Text(text) if self.converts_lines => {
                literal(kind, text.replace('\n', "\r\n").as_bytes())
            }
            Datum::Text(text) => literal(kind, text.as_bytes()),
            other => literal(b'b', data(other)?),
        };
        let compressed = match self.compression {
            _ if self.compression == 0 || self.level == 0 => return Ok(literal),
            ZIP => compress_to_vec(&literal, self.level),
            ZLIB => compress_to_vec_zlib(&literal, self.level),
            _ => return Err(unknown_compression()),
        };
        Ok(packet(tag::COMPRESSED, &[&[self.compression], &compressed]))
    }
}

fn data(value: &Datum) -> SqlResult<&[u8]> {
    crate::extension::data(std::slice::from_ref(value), 0)
}

fn illegal() -> SqlError {
    failed("Illegal argument to function")
}

fn unknown_compression() -> SqlError {
    failed("Unsupported compression algorithm")
}

/// Runs CFB for a packet without an MDC, resynchronizing after the random prefix.
fn in_two_parts(
    ctx: &EvalContext<'_>,
    cipher: &dyn Keyed,
    body: &mut [u8],
    is_forward: bool,
) -> SqlResult<()> {
    let (head, rest) = body.split_at_mut_checked(cipher.size() + 2).ok_or_else(corrupt)?;
    let before = head.to_vec();
    feed_back(ctx, cipher, &[], head, is_forward)?;
    feed_back(ctx, cipher, if is_forward { &head[2..] } else { &before[2..] }, rest, is_forward)
}

/// `pgp_sym_encrypt` and `pgp_pub_encrypt`, of a text or of bytes.
pub(super) fn encrypt(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let options = Options::of(args.get(2))?;
    let (mut message, key) = match &args[1] {
        Datum::Text(password) if password.is_empty() => return Err(illegal()),
        Datum::Text(password) => options.under_password(ctx, password.as_bytes())?,
        public => {
            let key = random_bytes(ctx, options.cipher.key);
            (Key::among(ctx, data(public)?, Some(false))?.wrap(ctx, options.cipher, &key)?, key)
        }
    };
    let cipher = options.cipher.with(&key)?;
    let mut body = random_bytes(ctx, cipher.size());
    body.extend_from_within(cipher.size() - 2..);
    body.extend(options.content(ctx, &args[0])?);
    if options.is_protected {
        body.extend(HASH_HEAD);
        body.extend(Sha1::digest(&body));
        feed_back(ctx, &*cipher, &[], &mut body, true)?;
        message.extend(packet(tag::PROTECTED, &[&[1], &body]));
    } else {
        in_two_parts(ctx, &*cipher, &mut body, true)?;
        message.extend(packet(tag::ENCRYPTED, &[&body]));
    }
    Ok(Datum::Bytea(message.into()))
}

/// Recovers the message's cipher and key from a symmetric session key packet.
fn by_password(
    ctx: &EvalContext<'_>,
    body: &[u8],
    password: &[u8],
) -> SqlResult<(Algorithm, Vec<u8>)> {
    let mut from = Reader(body.strip_prefix(&[4]).ok_or_else(corrupt)?);
    let outer = Algorithm::numbered(from.byte()?)?;
    let key = Derivation::read(&mut from)?.key(ctx, password, outer.key)?;
    let mut session_key = from.0.to_vec();
    feed_back(ctx, &*outer.with(&key)?, &[], &mut session_key, false)?;
    match session_key.split_first() {
        Some((inner, key)) => Ok((Algorithm::numbered(*inner)?, key.to_vec())),
        None => Ok((outer, key)),
    }
}

/// Decrypts a packet, verifies its MDC if present, and returns the inner packets.
fn opened(
    ctx: &EvalContext<'_>,
    cipher: &dyn Keyed,
    tag: u8,
    mut body: Vec<u8>,
) -> SqlResult<Vec<u8>> {
    let size = cipher.size();
    if tag == tag::ENCRYPTED {
        in_two_parts(ctx, cipher, &mut body, false)?;
    } else {
        if body.first() != Some(&1) {
            return Err(corrupt());
        }
        body.remove(0);
        feed_back(ctx, cipher, &[], &mut body, false)?;
        let (hashed, hash) = body.split_last_chunk::<20>().ok_or_else(corrupt)?;
        let is_whole = Sha1::digest(hashed)[..] == *hash;
        let length =
            hashed.strip_suffix(&HASH_HEAD).filter(|_| is_whole).ok_or_else(corrupt)?.len();
        body.truncate(length);
    }
    body.drain(..body.len().min(size + 2));
    Ok(body)
}

/// Decompresses a packet, doubling the output limit until the data fits or memory runs out.
fn inflated(ctx: &EvalContext<'_>, body: &[u8]) -> SqlResult<Vec<u8>> {
    let (inflate, data): (fn(&[u8], usize) -> _, _) =
        match body.split_first().ok_or_else(corrupt)? {
            (0, plain) => return Ok(plain.to_vec()),
            (&ZIP, data) => (decompress_to_vec_with_limit, data),
            (&ZLIB, data) => (decompress_to_vec_zlib_with_limit, data),
            _ => return Err(unknown_compression()),
        };
    let mut room = 4 * body.len();
    loop {
        ctx.reserve(room)?;
        match inflate(data, room) {
            Err(error) if error.status == TINFLStatus::HasMoreOutput => room *= 2,
            done => return done.map_err(|_| corrupt()),
        }
    }
}

/// Returns the format and data of the single literal packet. Allows one level of compression.
fn literal(ctx: &EvalContext<'_>, packets: &[u8], may_inflate: bool) -> SqlResult<(u8, Vec<u8>)> {
    let mut from = Reader(packets);
    match (from.packet(ctx)?, from.0) {
        (Some((tag::COMPRESSED, body)), []) if may_inflate => {
            literal(ctx, &inflated(ctx, &body)?, false)
        }
        (Some((tag::LITERAL, mut body)), []) => {
            let mut head = Reader(&body);
            let kind = head.byte()?;
            let name = head.integer(1)?;
            // Skip the file name and the date.
            head.take(name + 4)?;
            Ok((kind, body.split_off(name + 6)))
        }
        _ => Err(corrupt()),
    }
}

/// `pgp_sym_decrypt` and `pgp_pub_decrypt`, to a text or to bytes.
pub(super) fn decrypt<const IS_TEXT: bool>(
    ctx: &EvalContext<'_>,
    args: &[Datum],
) -> SqlResult<Datum> {
    let (secret, options) = match &args[1] {
        Datum::Text(_) => (None, Options::of(args.get(2))?),
        secret => (Some(Key::among(ctx, data(secret)?, Some(true))?), Options::of(args.get(3))?),
    };
    let mut from = Reader(bytes(args, 0)?);
    let mut key = None;
    let mut content = None;
    while let Some((tag, body)) = from.packet(ctx)? {
        match (tag, &secret, &key) {
            (tag::MARKER, ..) => {}
            (tag::SYMMETRIC_SESSION_KEY, None, None) => {
                key = Some(by_password(ctx, &body, data(&args[1])?)?)
            }
            (tag::PUBLIC_SESSION_KEY, Some(secret), None) => {
                key = Some(secret.unwrap(ctx, &body, args.get(2).map(data).transpose()?)?);
            }
            (tag::ENCRYPTED | tag::PROTECTED, _, Some((algorithm, key))) if content.is_none() => {
                content = Some(opened(ctx, &*algorithm.with(key)?, tag, body)?);
            }
            _ => return Err(corrupt()),
        }
    }
    let (kind, data) = literal(ctx, &content.ok_or_else(corrupt)?, true)?;
    if !IS_TEXT {
        return Ok(Datum::Bytea(data.into()));
    }
    if !matches!(kind, b't' | b'u') {
        return Err(failed("Not text data"));
    }
    let text = String::from_utf8(data).ok().filter(|text| !text.contains('\0'));
    let text = text.ok_or_else(|| {
        SqlError::new(
            SqlState::CHARACTER_NOT_IN_REPERTOIRE,
            "invalid byte sequence for encoding \"UTF8\"",
        )
    })?;
    Ok(Datum::text(if options.converts_lines { text.replace("\r\n", "\n") } else { text }))
}
