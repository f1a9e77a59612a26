//! Parses `pgoutput` messages of protocol 1 whose values are integers. It shares no code with the
//! sender.

use anyhow::{Context, Result, bail, ensure};
use bytes::Buf;

pub(super) type Tuple = Vec<Option<i64>>;

pub(super) enum Message {
    Begin {
        commit: u64,
    },
    Commit {
        commit: u64,
    },
    Relation {
        oid: u32,
        name: String,
        columns: Vec<String>,
    },
    Insert {
        oid: u32,
        new: Tuple,
    },
    /// `old` is present if the key has changed.
    Update {
        oid: u32,
        old: Option<Tuple>,
        new: Tuple,
    },
    Delete {
        oid: u32,
        old: Tuple,
    },
    Truncate {
        oids: Vec<u32>,
    },
}

fn take<'d>(data: &mut &'d [u8], count: usize) -> Result<&'d [u8]> {
    data.split_off(..count).context("a message ends early")
}

fn string(data: &mut &[u8]) -> Result<String> {
    let end = data.iter().position(|byte| *byte == 0).context("a string has no end")?;
    Ok(std::str::from_utf8(&take(data, end + 1)?[..end])?.to_owned())
}

/// Parses a tuple that starts with the letter `kind`.
fn tuple(data: &mut &[u8], kind: u8) -> Result<Tuple> {
    ensure!(data.try_get_u8()? == kind, "expected a tuple of kind {}", char::from(kind));
    let count = data.try_get_u16()?;
    let value = |_| match data.try_get_u8()? {
        b'n' => Ok(None),
        b't' => {
            let length = data.try_get_u32()? as usize;
            Ok(Some(std::str::from_utf8(take(data, length)?)?.parse()?))
        }
        other => bail!("a value of kind {}", char::from(other)),
    };
    (0..count).map(value).collect()
}

fn relation(data: &mut &[u8]) -> Result<Message> {
    let (oid, _schema, name) = (data.try_get_u32()?, string(data)?, string(data)?);
    let (_identity, count) = (data.try_get_u8()?, data.try_get_u16()?);
    let mut columns = Vec::new();
    for _ in 0..count {
        let (_flags, name, _type) = (data.try_get_u8()?, string(data)?, take(data, 8)?);
        columns.push(name);
    }
    Ok(Message::Relation { oid, name, columns })
}

impl Message {
    pub(super) fn parse(mut data: &[u8]) -> Result<Message> {
        let data = &mut data;
        let message = match data.try_get_u8()? {
            b'B' => {
                let (commit, _time_and_xid) = (data.try_get_u64()?, take(data, 12)?);
                Message::Begin { commit }
            }
            b'C' => {
                let (_flags, commit) = (data.try_get_u8()?, data.try_get_u64()?);
                let _end_and_time = take(data, 16)?;
                Message::Commit { commit }
            }
            b'R' => relation(data)?,
            b'I' => Message::Insert { oid: data.try_get_u32()?, new: tuple(data, b'N')? },
            b'U' => {
                let oid = data.try_get_u32()?;
                let old = data.starts_with(b"K").then(|| tuple(data, b'K')).transpose()?;
                Message::Update { oid, old, new: tuple(data, b'N')? }
            }
            b'D' => Message::Delete { oid: data.try_get_u32()?, old: tuple(data, b'K')? },
            b'T' => {
                let (count, _options) = (data.try_get_u32()?, data.try_get_u8()?);
                let oids = (0..count).map(|_| data.try_get_u32());
                Message::Truncate { oids: oids.collect::<Result<_, _>>()? }
            }
            other => bail!("a message of kind {}", char::from(other)),
        };
        ensure!(data.is_empty(), "a message has {} bytes too many", data.len());
        Ok(message)
    }
}
