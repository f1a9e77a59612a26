//! Converts the names and values in the messages of `pgoutput` to the consumer's encoding.

use bytes::{BufMut, Bytes};
use sql_values::encoding::Encoding;
use sql_values::error::{SqlError, SqlResult};

/// Fails with 22P05 for a character that the encoding lacks, and with 0A000 for a binary value.
pub(super) fn convert(message: Bytes, encoding: Encoding) -> SqlResult<Bytes> {
    if encoding.is_native() {
        return Ok(message);
    }
    let mut work = Conversion { rest: &message, out: Vec::with_capacity(message.len()), encoding };
    match work.number(1)? as u8 {
        b'Y' => {
            work.number(4)?;
            work.name()?;
            work.name()?;
        }
        b'R' => {
            work.number(4)?;
            work.name()?;
            work.name()?;
            work.number(1)?;
            for _ in 0..work.number(2)? {
                work.number(1)?;
                work.name()?;
                work.number(8)?;
            }
        }
        b'I' | b'U' | b'D' => {
            work.number(4)?;
            while !work.rest.is_empty() {
                work.number(1)?;
                (0..work.number(2)?).try_for_each(|_| work.value())?;
            }
        }
        // As in PostgreSQL, only the prefix of a logical message is text.
        b'M' => {
            work.number(1)?;
            work.number(8)?;
            work.name()?;
        }
        _ => {}
    }
    work.out.extend_from_slice(work.rest);
    Ok(work.out.into())
}

struct Conversion<'a> {
    rest: &'a [u8],
    out: Vec<u8>,
    encoding: Encoding,
}

fn malformed() -> SqlError {
    SqlError::internal("a message of pgoutput is malformed")
}

fn big_endian(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

impl<'a> Conversion<'a> {
    fn take(&mut self, length: usize) -> SqlResult<&'a [u8]> {
        self.rest.split_off(..length).ok_or_else(malformed)
    }

    fn text(&mut self, length: usize) -> SqlResult<&'a str> {
        str::from_utf8(self.take(length)?).map_err(|_| malformed())
    }

    /// Copies a number of this many bytes, and returns it.
    fn number(&mut self, length: usize) -> SqlResult<u64> {
        let bytes = self.take(length)?;
        self.out.extend_from_slice(bytes);
        Ok(big_endian(bytes))
    }

    fn name(&mut self) -> SqlResult<()> {
        let length = self.rest.iter().position(|byte| *byte == 0).ok_or_else(malformed)?;
        let name = self.text(length + 1)?;
        self.out.extend_from_slice(&self.encoding.encode(name)?);
        Ok(())
    }

    fn value(&mut self) -> SqlResult<()> {
        match self.number(1)? as u8 {
            b't' => {
                let length = big_endian(self.take(4)?) as usize;
                let text = self.text(length)?;
                let bytes = self.encoding.encode(text)?;
                self.out.put_u32(bytes.len() as u32);
                self.out.extend_from_slice(&bytes);
                Ok(())
            }
            b'b' => Err(SqlError::unsupported(format!(
                "binary replication with client_encoding {}",
                self.encoding.name()
            ))),
            _ => Ok(()),
        }
    }
}
