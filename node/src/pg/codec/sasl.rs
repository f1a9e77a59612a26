//! The messages of authentication: SASL, and the cleartext exchange that carries a token.

use bytes::{BufMut, Bytes, BytesMut};
use sql::error::SqlResult;

use super::backend::message;
use super::fields::Fields;

/// AuthenticationSASL.
pub fn offer(out: &mut BytesMut, mechanisms: &[&str]) {
    authentication(out, 10, &(mechanisms.join("\0") + "\0\0"));
}

/// AuthenticationSASLContinue.
pub fn challenge(out: &mut BytesMut, data: &str) {
    authentication(out, 11, data);
}

/// AuthenticationSASLFinal.
pub fn outcome(out: &mut BytesMut, data: &str) {
    authentication(out, 12, data);
}

/// AuthenticationCleartextPassword.
pub fn request_cleartext(out: &mut BytesMut) {
    authentication(out, 3, "");
}

/// Decodes PasswordMessage. Unlike other decoders, it never quotes invalid bytes in an error.
pub fn cleartext(body: &[u8]) -> String {
    String::from_utf8_lossy(body.strip_suffix(&[0]).unwrap_or(body)).into_owned()
}

fn authentication(out: &mut BytesMut, code: u32, data: &str) {
    message(out, b'R', |out| {
        out.put_u32(code);
        out.put_slice(data.as_bytes());
    });
}

/// Decodes SASLInitialResponse into the mechanism and the client's first message.
pub fn initial_response(body: Bytes) -> SqlResult<(String, Bytes)> {
    let mut fields = Fields::new(body);
    let mechanism = fields.string()?;
    let length = fields.u32()?;
    let data = fields.bytes(length as usize)?;
    fields.end().map(|()| (mechanism, data))
}
