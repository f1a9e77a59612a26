//! Join tokens and pre-shared secrets.
//!
//! A token is never transmitted. Both ends derive the same Ed25519 key from it and run mutual TLS
//! with that key as the only trust anchor. The client names the token by its public ID in the
//! server name (SNI).
//!
//! An issued token reads `mrd1-EXPIRY-NONCE-SECRET`, in hexadecimal. Its ID is `EXPIRY-NONCE`, and
//! its secret is an HMAC of the ID under the CA's key. Any node with that key can therefore check
//! a token without stored state or a quorum, and the holder cannot change the expiry.
//!
//! The nonce of a single-use token is longer. The ID thus tells every node that it must consult the
//! cluster's record, in which the first process to use the token leaves a random nonce.

use std::fmt;
use std::str::FromStr;

use rcgen::{CertificateParams, KeyPair};
use ring::hmac;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::PkiError;

const PREFIX: &str = "mrd1-";
/// The ID of the pre-shared secret.
const SHARED: &str = "shared";
/// The domain of the server names that select a token.
const DOMAIN: &str = ".token.meridian.invalid";
/// Anyone who reaches the port can test guesses offline, so a secret must be long and random.
const MIN_SHARED_CHARS: usize = 32;
const SECRET_BYTES: usize = 20;
const NONCE_BYTES: usize = 4;
const SINGLE_USE_NONCE_BYTES: usize = 8;
/// The PKCS #8 encoding of an Ed25519 key, up to its 32-byte seed (RFC 8410).
const ED25519_HEADER: [u8; 16] = [48, 46, 2, 1, 0, 48, 5, 6, 3, 43, 101, 112, 4, 34, 4, 32];

/// The public part of an issued token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TokenId {
    text: String,
    /// When the token expires.
    pub expires: u64,
    /// Whether the token admits only one node.
    pub is_single_use: bool,
}

impl TokenId {
    /// Draws a new ID.
    pub(super) fn new(expires: u64, is_single_use: bool) -> Result<TokenId, PkiError> {
        let nonce =
            random_secret(if is_single_use { SINGLE_USE_NONCE_BYTES } else { NONCE_BYTES })?;
        Ok(TokenId { text: format!("{expires:x}-{nonce}"), expires, is_single_use })
    }

    /// Returns `None` if the text is not the ID of an issued token.
    pub fn parse(text: &str) -> Option<TokenId> {
        let (expiry, nonce) = text.split_once('-')?;
        let expires = u64::from_str_radix(expiry, 16).ok()?;
        let is_single_use = nonce.len() == 2 * SINGLE_USE_NONCE_BYTES;
        let is_valid = nonce.chars().all(|c| c.is_ascii_hexdigit())
            && (is_single_use || nonce.len() == 2 * NONCE_BYTES);
        is_valid.then(|| TokenId { text: text.to_owned(), expires, is_single_use })
    }

    /// The ID as commands show it.
    pub fn as_str(&self) -> &str {
        &self.text
    }
}

/// A credential for joining a cluster: an issued token or a pre-shared secret.
#[derive(Clone)]
pub struct Token {
    id: String,
    secret: String,
    expires: Option<u64>,
}

impl Token {
    /// Computes the token with this ID, or `None` if that is not the ID of an issued token.
    pub(super) fn derive(ca_key: &PrivateKeyDer<'_>, id: &str) -> Option<Token> {
        let key = hmac::Key::new(hmac::HMAC_SHA256, ca_key.secret_der());
        let tag = hmac::sign(&key, format!("{PREFIX}{id}").as_bytes());
        Token::issued(id, hex(&tag.as_ref()[..SECRET_BYTES]))
    }

    fn issued(id: &str, secret: String) -> Option<Token> {
        let expires = Some(TokenId::parse(id)?.expires);
        let is_hex = secret.chars().all(|c| c.is_ascii_hexdigit());
        let is_whole = is_hex && secret.len() == 2 * SECRET_BYTES;
        is_whole.then(|| Token { id: id.to_owned(), secret, expires })
    }

    /// When the token expires. A pre-shared secret does not.
    pub fn expires(&self) -> Option<u64> {
        self.expires
    }

    /// The ID of an issued token. A pre-shared secret has none.
    pub fn issued_id(&self) -> Option<TokenId> {
        TokenId::parse(&self.id)
    }

    /// The secret text for `--token`. It must never reach a log.
    pub fn reveal(&self) -> String {
        match self.expires {
            Some(_) => format!("{PREFIX}{}-{}", self.id, self.secret),
            None => self.secret.clone(),
        }
    }

    pub(super) fn id(&self) -> &str {
        &self.id
    }

    pub(super) fn server_name(&self) -> String {
        format!("{}{DOMAIN}", self.id)
    }

    /// The token ID that a server name selects, if any.
    pub(super) fn id_in(server_name: &str) -> Option<&str> {
        server_name.strip_suffix(DOMAIN)
    }

    /// Derives the self-signed certificate that both ends present and trust.
    pub(super) fn certificate(
        &self,
    ) -> Result<(CertificateDer<'static>, PrivateKeyDer<'static>), PkiError> {
        let secret = hmac::Key::new(hmac::HMAC_SHA256, self.secret.as_bytes());
        let seed = hmac::sign(&secret, self.server_name().as_bytes());
        let key = KeyPair::try_from([&ED25519_HEADER[..], seed.as_ref()].concat());
        let key = key.map_err(PkiError::new)?;
        let mut params = CertificateParams::new([self.server_name()]).map_err(PkiError::new)?;
        // The name is part of the protocol, so it must not depend on the library's default.
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(rcgen::DnType::CommonName, "Meridian token");
        Ok((params.self_signed(&key).map_err(PkiError::new)?.into(), key.into()))
    }
}

impl FromStr for Token {
    type Err = PkiError;

    fn from_str(text: &str) -> Result<Token, PkiError> {
        let text = text.trim();
        if text.contains(PREFIX) {
            let parts = text.strip_prefix(PREFIX).and_then(|rest| rest.rsplit_once('-'));
            let token = parts.and_then(|(id, secret)| Token::issued(id, secret.to_owned()));
            let why = "the join token is incomplete or has extra characters: copy it again";
            return token.ok_or_else(|| PkiError::new(why));
        }
        if text.len() < MIN_SHARED_CHARS || !text.chars().all(|c| c.is_ascii_graphic()) {
            return Err(PkiError(format!(
                "expected a join token ({PREFIX}...) or a pre-shared secret of at least \
                 {MIN_SHARED_CHARS} random ASCII characters without spaces (openssl rand -hex 32)"
            )));
        }
        Ok(Token { id: SHARED.to_owned(), secret: text.to_owned(), expires: None })
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token").field("expires", &self.expires).finish_non_exhaustive()
    }
}

/// Draws `bytes` bytes from the operating system and returns them in hexadecimal.
pub fn random_secret(bytes: usize) -> Result<String, PkiError> {
    let mut secret = vec![0; bytes];
    getrandom::fill(&mut secret).map_err(PkiError::new)?;
    Ok(hex(&secret))
}

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
