//! Converts the names and texts of backend messages to the client's encoding.

use bytes::{BufMut, BytesMut};
use sql::encoding::Encoding;

use super::backend;

/// The bytes that follow each name in a RowDescription.
const FIELD_BYTES: usize = 18;

/// Appends the message that `write` produces, converted to `encoding`. It must be a RowDescription
/// or a notification, or consist only of strings. A character that the encoding lacks becomes `?`.
pub fn recoded(out: &mut BytesMut, encoding: Encoding, write: impl FnOnce(&mut BytesMut)) {
    let start = out.len();
    write(out);
    if !encoding.is_native() {
        let message = out.split_off(start);
        convert(out, &message, encoding);
    }
}

fn convert(out: &mut BytesMut, message: &[u8], encoding: Encoding) {
    let Some((&[tag, ..], mut body)) = message.split_first_chunk::<5>() else { return };
    let (before, between) = match tag {
        b'T' => (2, FIELD_BYTES),
        b'A' => (4, 0),
        _ => (0, 0),
    };
    backend::message(out, tag, |out| {
        out.put_slice(body.split_off(..before).unwrap_or_default());
        while let Some(end) = body.iter().position(|byte| *byte == 0) {
            let text = String::from_utf8_lossy(body.split_off(..end).unwrap_or_default());
            for character in text.chars() {
                let buffer = &mut [0; 4];
                out.put_slice(
                    encoding.encode(character.encode_utf8(buffer)).as_deref().unwrap_or(b"?"),
                );
            }
            let Some(rest) = body.split_off(..=between) else { break };
            out.put_slice(rest);
        }
    });
}
