//! Frontend messages.

use bytes::Bytes;
use sql::encoding::Encoding;
use sql::error::{SqlError, SqlResult, SqlState};

use super::fields::{Fields, violation};
use super::{Frame, MAX_MESSAGE_BYTES};

/// Wire format of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// As text.
    Text,
    /// As the type's binary form.
    Binary,
}

/// The target of Describe or Close.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A prepared statement.
    Statement,
    /// A portal.
    Portal,
}

/// Values for a statement's parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bind {
    /// The portal to make; empty for the unnamed one.
    pub portal: String,
    /// The source prepared statement.
    pub statement: String,
    /// Formats of the values: none (all text), one for all, or one for each.
    pub formats: Vec<Format>,
    /// The values; `None` is NULL.
    pub values: Vec<Option<Bytes>>,
    /// Formats of the result columns: none (all text), one for all, or one for each.
    pub result_formats: Vec<Format>,
}

/// A message of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// Statements as text.
    Query(String),
    /// Prepare a statement.
    Parse {
        /// Statement name; empty for the unnamed statement.
        name: String,
        /// SQL text.
        text: String,
        /// Parameter type OIDs. Missing or zero entries are inferred.
        types: Vec<u32>,
    },
    /// Give values to a statement's parameters.
    Bind(Bind),
    /// Describe a statement or portal.
    Describe(Kind, String),
    /// Run a portal.
    Execute {
        /// Portal name.
        portal: String,
        /// Row limit; zero means unlimited.
        max_rows: u32,
    },
    /// Close a statement or portal.
    Close(Kind, String),
    /// Send buffered output.
    Flush,
    /// The end of a batch.
    Sync,
    /// Some data of COPY.
    CopyData(Bytes),
    /// End of COPY data.
    CopyDone,
    /// Abort COPY with this reason.
    CopyFail(String),
    /// A fast-path call of the function with this OID. The arguments have no names.
    FunctionCall(u32, Bind),
    /// A password message, which is valid only during login.
    Password,
    /// Close the connection.
    Terminate,
}

impl Message {
    /// Returns the message's heap size in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            Message::Parse { name, text, types } => name.len() + text.len() + 4 * types.len(),
            Message::Bind(bind) => {
                let values = bind.values.iter().flatten().map(Bytes::len).sum::<usize>();
                let names = bind.portal.len() + bind.statement.len();
                let formats = bind.formats.len() + bind.result_formats.len();
                values + names + formats + size_of::<Option<Bytes>>() * bind.values.len()
            }
            Message::Query(text) | Message::CopyFail(text) => text.len(),
            Message::Describe(_, name) | Message::Close(_, name) => name.len(),
            Message::Execute { portal, .. } => portal.len(),
            Message::CopyData(data) => data.len(),
            _ => 0,
        }
    }

    /// Decodes a message. The stream's framing stays valid after an error.
    ///
    /// Fails with 54000 if the message was discarded as too long.
    pub fn decode(frame: Frame) -> SqlResult<Message> {
        Self::decode_from(frame, Encoding::UTF8)
    }

    /// Like [`Message::decode`], for a client with another encoding.
    pub fn decode_from(frame: Frame, encoding: Encoding) -> SqlResult<Message> {
        if let Some(length) = frame.thrown_away {
            let text = format!("a message of {length} bytes is too long");
            let detail = format!(
                "A message has at most {MAX_MESSAGE_BYTES} bytes, unless it has parameters or COPY \
                 data and fits in the free part of --sql-memory."
            );
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text).detail(detail));
        }
        let mut fields = Fields::encoded(frame.body, encoding);
        let message = match frame.tag {
            b'Q' => Message::Query(fields.string()?),
            b'P' => {
                let name = fields.string()?;
                let text = fields.string()?;
                let count = fields.count(4)?;
                let types = (0..count).map(|_| fields.u32()).collect::<SqlResult<_>>()?;
                Message::Parse { name, text, types }
            }
            b'B' => Message::Bind(bind(&mut fields)?),
            b'D' => {
                let kind = kind(&mut fields, "DESCRIBE")?;
                Message::Describe(kind, fields.string()?)
            }
            b'C' => {
                let kind = kind(&mut fields, "CLOSE")?;
                Message::Close(kind, fields.string()?)
            }
            b'E' => {
                let portal = fields.string()?;
                // A negative limit means unlimited, as in PostgreSQL.
                let max_rows = u32::try_from(fields.i32()?).unwrap_or(0);
                Message::Execute { portal, max_rows }
            }
            b'H' => Message::Flush,
            b'S' => Message::Sync,
            b'c' => Message::CopyDone,
            b'f' => Message::CopyFail(fields.string()?),
            b'X' => Message::Terminate,
            b'd' => return Ok(Message::CopyData(fields.rest())),
            b'F' => {
                let oid = fields.u32()?;
                let arguments = values(&mut fields)?;
                let result_formats = vec![format(&mut fields)?];
                Message::FunctionCall(oid, Bind { result_formats, ..arguments })
            }
            b'p' => return Ok(Message::Password),
            other => return Err(violation(format!("invalid frontend message type {other}"))),
        };
        fields.end()?;
        Ok(message)
    }
}

fn bind(fields: &mut Fields) -> SqlResult<Bind> {
    let portal = fields.string()?;
    let statement = fields.string()?;
    let values = values(fields)?;
    Ok(Bind { portal, statement, result_formats: formats(fields)?, ..values })
}

/// Decodes the formats and values that Bind and FunctionCall have in common.
fn values(fields: &mut Fields) -> SqlResult<Bind> {
    let formats = formats(fields)?;
    let count = fields.count(4)?;
    let mut values = Vec::with_capacity(count);
    for _ in 0..count {
        values.push(match fields.i32()? {
            -1 => None,
            length => {
                let length = usize::try_from(length)
                    .map_err(|_| violation("invalid length of a parameter value"))?;
                Some(fields.bytes(length)?)
            }
        });
    }
    if formats.len() > 1 && formats.len() != count {
        let what =
            format!("bind message has {} parameter formats but {count} parameters", formats.len());
        return Err(violation(what));
    }
    let (portal, statement, result_formats) = Default::default();
    Ok(Bind { portal, statement, formats, values, result_formats })
}

fn formats(fields: &mut Fields) -> SqlResult<Vec<Format>> {
    (0..fields.count(2)?).map(|_| format(fields)).collect()
}

fn format(fields: &mut Fields) -> SqlResult<Format> {
    match fields.i16()? {
        0 => Ok(Format::Text),
        1 => Ok(Format::Binary),
        other => Err(violation(format!("unsupported format code: {other}"))),
    }
}

fn kind(fields: &mut Fields, message: &str) -> SqlResult<Kind> {
    match fields.u8()? {
        b'S' => Ok(Kind::Statement),
        b'P' => Ok(Kind::Portal),
        other => Err(violation(format!("invalid {message} message subtype {other}"))),
    }
}
