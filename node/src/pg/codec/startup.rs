//! The first packet of a connection.

use bytes::Bytes;
use sql::error::{SqlError, SqlResult, SqlState};

use super::fields::{Fields, violation};

/// Versions of the protocol that are spoken: 3.0 and 3.2. There is no 3.1.
pub const MAX_MINOR: u16 = 2;
pub(crate) const SSL_REQUEST: u32 = 80_877_103;
pub(crate) const GSSENC_REQUEST: u32 = 80_877_104;
const CANCEL_REQUEST: u32 = 80_877_102;
/// Longest key of a cancel request in version 3.2.
const MAX_CANCEL_KEY_BYTES: usize = 256;

/// A client's first packet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StartupPacket {
    /// Requests TLS.
    Ssl,
    /// Requests GSSAPI encryption.
    GssEnc,
    /// Cancels another connection's statement.
    Cancel {
        /// The connection.
        pid: u32,
        /// The secret cancel key.
        key: Bytes,
    },
    /// Requests a session.
    Session {
        /// Minor version of protocol 3 that it asks for.
        minor: u16,
        /// `user`, `database` and settings, in its order.
        parameters: Vec<(String, String)>,
    },
}

/// Decodes the body of the first packet.
pub fn decode(body: Bytes) -> SqlResult<StartupPacket> {
    let mut fields = Fields::new(body);
    let code = fields.u32()?;
    match code {
        SSL_REQUEST => fields.end().map(|()| StartupPacket::Ssl),
        GSSENC_REQUEST => fields.end().map(|()| StartupPacket::GssEnc),
        CANCEL_REQUEST => {
            let pid = fields.u32()?;
            let key = fields.rest();
            if key.is_empty() || key.len() > MAX_CANCEL_KEY_BYTES {
                return Err(violation("invalid length of query cancel packet"));
            }
            Ok(StartupPacket::Cancel { pid, key })
        }
        _ => {
            let major = code >> 16;
            let minor = code & 0xffff;
            if major != 3 {
                let what = format!(
                    "unsupported frontend protocol {major}.{minor}: server supports 3.0 to \
                     3.{MAX_MINOR}"
                );
                return Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, what));
            }
            let parameters = parameters(fields)?;
            Ok(StartupPacket::Session { minor: minor as u16, parameters })
        }
    }
}

fn parameters(mut fields: Fields) -> SqlResult<Vec<(String, String)>> {
    let mut parameters = Vec::new();
    loop {
        let name = fields.string()?;
        if name.is_empty() {
            fields.end().map_err(|_| {
                violation("invalid startup packet layout: expected terminator as last byte")
            })?;
            return Ok(parameters);
        }
        parameters.push((name, fields.string()?));
    }
}
