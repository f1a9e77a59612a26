//! Shows the messages of both plugins as text without IDs and positions.

use std::collections::BTreeMap;

use anyhow::{Context, Result, bail, ensure};
use bytes::Buf;

/// A longer value is shown by its start and its length.
const SHOWN_CHARS: usize = 400;

/// A message of a stream.
pub(super) enum Line {
    Begin,
    Commit,
    /// A description. Servers repeat these at different times, so each change shows its own.
    Schema,
    Change(String),
}

fn shortened(text: &str) -> String {
    if text.len() <= SHOWN_CHARS {
        return text.to_owned();
    }
    // FNV-1a.
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
    let (start, hash) = (text.chars().take(SHOWN_CHARS), text.bytes().fold(0, step));
    format!("{}... ({} bytes, {hash:x})", String::from_iter(start), text.len())
}

pub(super) fn test_decoding(data: &[u8]) -> Line {
    match data {
        b"BEGIN" => Line::Begin,
        b"COMMIT" => Line::Commit,
        _ => Line::Change(shortened(&String::from_utf8_lossy(data))),
    }
}

fn text(data: &mut &[u8], length: usize) -> Result<String> {
    let bytes = data.split_off(..length).context("a message ends early")?;
    Ok(String::from_utf8_lossy(bytes).into_owned())
}

fn name(data: &mut &[u8]) -> Result<String> {
    let length = data.iter().position(|byte| *byte == 0).context("a name has no end")?;
    let name = text(data, length)?;
    data.advance(1);
    Ok(name)
}

fn counted(data: &mut &[u8]) -> Result<String> {
    let length = data.try_get_u32()? as usize;
    text(data, length)
}

fn tuple(data: &mut &[u8]) -> Result<String> {
    let (kind, mut values) = (char::from(data.try_get_u8()?), Vec::new());
    for _ in 0..data.try_get_u16()? {
        values.push(match data.try_get_u8()? {
            b't' => format!("'{}'", counted(data)?),
            other => char::from(other).to_string(),
        });
    }
    Ok(format!(" {kind}({})", values.join(", ")))
}

/// Remembers the relations that a stream of `pgoutput` has described.
#[derive(Default)]
pub(super) struct Renderer {
    relations: BTreeMap<u32, String>,
}

impl Renderer {
    fn relation(&self, data: &mut &[u8]) -> Result<&str> {
        Ok(self
            .relations
            .get(&data.try_get_u32()?)
            .context("a relation was not described")?
            .as_str())
    }

    fn describe(&mut self, data: &mut &[u8]) -> Result<()> {
        let (oid, schema, table) = (data.try_get_u32()?, name(data)?, name(data)?);
        let (identity, mut columns) = (char::from(data.try_get_u8()?), Vec::new());
        for _ in 0..data.try_get_u16()? {
            let (key, column) = (data.try_get_u8()?, name(data)?);
            let (ty, modifier) = (data.try_get_u32()?, data.try_get_i32()?);
            columns.push(format!("{column}:{key}:{ty}:{modifier}"));
        }
        self.relations.insert(oid, format!("{schema}.{table} {identity} [{}]", columns.join(" ")));
        Ok(())
    }

    /// Shows a message. The tables must have only built-in types.
    pub(super) fn pgoutput(&mut self, mut data: &[u8]) -> Result<Line> {
        let data = &mut data;
        let kind = char::from(data.try_get_u8()?);
        let shown = match kind {
            'B' => return Ok(Line::Begin),
            'C' => return Ok(Line::Commit),
            'R' => return self.describe(data).map(|()| Line::Schema),
            'I' | 'U' | 'D' => {
                let mut shown = self.relation(data)?.to_owned();
                while !data.is_empty() {
                    shown += &tuple(data)?;
                }
                shown
            }
            'T' => {
                let count = data.try_get_u32()?;
                let mut shown = data.try_get_u8()?.to_string();
                for _ in 0..count {
                    shown = shown + " " + self.relation(data)?;
                }
                shown
            }
            'M' => {
                let (flags, _lsn) = (data.try_get_u8()?, data.try_get_u64()?);
                format!("{flags} {} {}", name(data)?, counted(data)?)
            }
            other => bail!("a message of kind {other}"),
        };
        ensure!(data.is_empty(), "a message has {} bytes too many", data.len());
        Ok(Line::Change(shortened(&format!("{kind} {shown}"))))
    }
}
