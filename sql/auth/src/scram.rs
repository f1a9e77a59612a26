//! The server side of SCRAM-SHA-256 and SCRAM-SHA-256-PLUS (RFC 5802, RFC 7677).

use base64::prelude::{BASE64_STANDARD, Engine};
use sql_values::error::{SqlError, SqlResult, SqlState};

use crate::verifier::{Verifier, decode_key};

const PLAIN: &str = "SCRAM-SHA-256";
const PLUS: &str = "SCRAM-SHA-256-PLUS";

/// Returns the mechanisms to offer, best first. `binding` is the connection's
/// `tls-server-end-point` data (RFC 5929), if it has any.
pub fn mechanisms(binding: Option<&[u8]>) -> &'static [&'static str] {
    if binding.is_some() { &[PLUS, PLAIN] } else { &[PLAIN] }
}

/// Encodes random bytes as the server's part of the nonce.
pub fn nonce(random: [u8; 18]) -> String {
    BASE64_STANDARD.encode(random)
}

/// An exchange that waits for the client's proof.
pub struct Exchange {
    verifier: Verifier,
    client_first: String,
    server_first: String,
    /// The `c` and `r` attributes that the client must send.
    channel: String,
    nonce: String,
}

impl Exchange {
    /// Reads the client's first message.
    pub fn begin(
        verifier: Verifier,
        mechanism: &str,
        message: &[u8],
        binding: Option<&[u8]>,
        server_nonce: &str,
    ) -> SqlResult<Exchange> {
        if !mechanisms(binding).contains(&mechanism) {
            let text = "client selected an invalid SASL authentication mechanism";
            return Err(SqlError::new(SqlState::PROTOCOL_VIOLATION, text));
        }
        let Some((flag, bare)) = utf8(message)?.split_once(",,") else {
            return Err(malformed("Expected a header without an authorization identity."));
        };
        let bound: &[u8] = match (mechanism, flag, binding) {
            (PLUS, "p=tls-server-end-point", Some(data)) => data,
            (PLAIN, "n", _) | (PLAIN, "y", None) => &[],
            // The client supports binding but did not see the offer, so something removed it.
            (PLAIN, "y", Some(_)) => return Err(binding_error("negotiation error")),
            _ => return Err(malformed("The channel binding flag does not fit the mechanism.")),
        };
        let mut attributes = bare.split(',');
        // The role comes from the startup packet, so this name is ignored.
        attribute(attributes.next(), "n=")?;
        let client_nonce = attribute(attributes.next(), "r=")?;
        if client_nonce.is_empty() || !client_nonce.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(malformed("The nonce is not printable."));
        }
        let nonce = format!("{client_nonce}{server_nonce}");
        let salt = BASE64_STANDARD.encode(&verifier.salt);
        Ok(Exchange {
            client_first: bare.to_owned(),
            server_first: format!("r={nonce},s={salt},i={}", verifier.iterations),
            channel: BASE64_STANDARD.encode([flag.as_bytes(), b",,", bound].concat()),
            nonce,
            verifier,
        })
    }

    /// Returns the server's first message.
    pub fn challenge(&self) -> &str {
        &self.server_first
    }

    /// Reads the client's final message. Returns the server's, or `None` for a wrong password.
    pub fn finish(self, message: &[u8]) -> SqlResult<Option<String>> {
        let parts = utf8(message)?.rsplit_once(",p=");
        let Some((signed, Some(proof))) = parts.map(|(signed, proof)| (signed, decode_key(proof)))
        else {
            return Err(malformed("The proof is missing or malformed."));
        };
        let mut attributes = signed.split(',');
        if attribute(attributes.next(), "c=")? != self.channel {
            return Err(binding_error("check failed"));
        }
        if attribute(attributes.next(), "r=")? != self.nonce {
            return Err(malformed("The nonce does not match."));
        }
        let transcript = format!("{},{},{signed}", self.client_first, self.server_first);
        let signature = self.verifier.check_proof(transcript.as_bytes(), &proof);
        Ok(signature.map(|signature| format!("v={}", BASE64_STANDARD.encode(signature))))
    }
}

fn utf8(message: &[u8]) -> SqlResult<&str> {
    str::from_utf8(message).map_err(|_| malformed("The message is not UTF-8."))
}

fn attribute<'a>(next: Option<&'a str>, name: &str) -> SqlResult<&'a str> {
    let value = next.and_then(|next| next.strip_prefix(name));
    value.ok_or_else(|| malformed(&format!("Expected the attribute \"{name}\".")))
}

/// The detail never quotes the message, in which a confused client may have sent its password.
fn malformed(detail: &str) -> SqlError {
    SqlError::new(SqlState::PROTOCOL_VIOLATION, "malformed SCRAM message").detail(detail)
}

fn binding_error(what: &str) -> SqlError {
    let text = format!("SCRAM channel binding {what}");
    SqlError::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, text)
}

#[cfg(test)]
mod tests;
