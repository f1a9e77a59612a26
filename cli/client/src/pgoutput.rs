//! The messages of PostgreSQL's replication stream, with version 1 of `pgoutput` inside.

use std::fmt;
use std::str::FromStr;

use anyhow::{Context, bail};
use bytes::Buf;

/// A position in the write-ahead log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lsn(pub u64);

impl fmt::Display for Lsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:X}/{:X}", self.0 >> 32, self.0 & 0xffff_ffff)
    }
}

impl FromStr for Lsn {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Lsn> {
        let half = |text| u32::from_str_radix(text, 16).map(u64::from);
        let (high, low) = text.split_once('/').context("invalid log position")?;
        Ok(Lsn(half(high)? << 32 | half(low)?))
    }
}

/// A value in a change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cell {
    /// NULL.
    Null,
    /// A TOAST value that the update did not change, and that the log therefore lacks.
    Unchanged,
    /// A value in text form.
    Text(String),
}

/// The values of a row.
pub type Tuple = Vec<Cell>;

/// A table as it was when the following changes were made.
#[derive(Debug, PartialEq)]
pub struct Relation {
    /// The table's OID in the source.
    pub oid: u32,
    /// The name of the table's schema.
    pub schema: String,
    /// The table's name.
    pub name: String,
    /// The published columns.
    pub columns: Vec<RelationColumn>,
}

/// A column of a [`Relation`].
#[derive(Debug, PartialEq)]
pub struct RelationColumn {
    /// Whether the column belongs to the replica identity.
    pub is_identity: bool,
    /// The column's name.
    pub name: String,
    /// The OID of its type.
    pub type_oid: u32,
    /// Its type's modifier, or -1.
    pub modifier: i32,
}

/// A change of one row.
#[derive(Debug, PartialEq)]
pub enum Change {
    /// The new row.
    Insert(Tuple),
    /// The old row is present if its identity changed, or if that is the whole row.
    Update(Option<Tuple>, Tuple),
    /// The old row's identity.
    Delete(Tuple),
}

/// A message of the stream.
#[derive(Debug, PartialEq)]
pub enum Message {
    /// All transactions that committed before this position have been sent.
    Keepalive(Lsn),
    /// A transaction whose commit record starts at this position.
    Begin(Lsn),
    /// The end of the commit record.
    Commit(Lsn),
    /// The definition of a table.
    Relation(Relation),
    /// A change in the table with this OID.
    Change(u32, Change),
    /// The OIDs of truncated tables.
    Truncate(Vec<u32>),
    /// The name of a type or an origin.
    Other,
}

/// What a consumer that only counts needs of a message.
pub enum Outline {
    /// A position, and whether the server asks for a status.
    Keepalive(Lsn, bool),
    /// The end of the commit record, and its time in microseconds since 2000.
    Commit(Lsn, i64),
    /// An insert, update or delete.
    Change,
    /// Any other message.
    Other,
}

/// Like [`parse`], without reading any values.
pub fn outline(mut data: &[u8]) -> anyhow::Result<Outline> {
    let data = &mut data;
    if data.try_get_u8()? == b'k' {
        let (lsn, _) = (Lsn(data.try_get_u64()?), data.try_get_i64()?);
        return Ok(Outline::Keepalive(lsn, data.try_get_u8()? == 1));
    }
    take(data, 24)?;
    Ok(match data.try_get_u8()? {
        b'C' => {
            take(data, 9)?;
            Outline::Commit(Lsn(data.try_get_u64()?), data.try_get_i64()?)
        }
        b'I' | b'U' | b'D' => Outline::Change,
        _ => Outline::Other,
    })
}

/// Parses the contents of one CopyData message.
pub fn parse(mut data: &[u8]) -> anyhow::Result<Message> {
    let data = &mut data;
    match data.try_get_u8()? {
        b'k' => return Ok(Message::Keepalive(Lsn(data.try_get_u64()?))),
        b'w' => take(data, 24)?,
        tag => bail!("unknown replication message {tag}"),
    };
    Ok(match data.try_get_u8()? {
        b'B' => Message::Begin(Lsn(data.try_get_u64()?)),
        b'C' => {
            take(data, 9)?;
            Message::Commit(Lsn(data.try_get_u64()?))
        }
        b'R' => Message::Relation(relation(data)?),
        b'I' => Message::Change(data.try_get_u32()?, Change::Insert(tuple(data)?)),
        b'D' => Message::Change(data.try_get_u32()?, Change::Delete(tuple(data)?)),
        b'U' => {
            let oid = data.try_get_u32()?;
            let old = (data.first() != Some(&b'N')).then(|| tuple(data)).transpose()?;
            Message::Change(oid, Change::Update(old, tuple(data)?))
        }
        b'T' => {
            let count = data.try_get_u32()?;
            take(data, 1)?;
            Message::Truncate((0..count).map(|_| data.try_get_u32()).collect::<Result<_, _>>()?)
        }
        b'Y' | b'O' => Message::Other,
        tag => bail!("unknown pgoutput message {tag}"),
    })
}

/// Returns a message that lets the source release its log before `stored`.
pub fn status(received: Lsn, stored: Lsn, wants_keepalive: bool) -> Vec<u8> {
    let fields = [received.0, stored.0, stored.0, 0].into_iter().flat_map(u64::to_be_bytes);
    std::iter::once(b'r').chain(fields).chain([wants_keepalive.into()]).collect()
}

fn take<'a>(data: &mut &'a [u8], length: usize) -> anyhow::Result<&'a [u8]> {
    data.split_off(..length).context("a replication message is truncated")
}

fn name(data: &mut &[u8]) -> anyhow::Result<String> {
    let length = data.iter().position(|byte| *byte == 0).unwrap_or(data.len());
    Ok(str::from_utf8(&take(data, length + 1)?[..length])?.to_owned())
}

fn relation(data: &mut &[u8]) -> anyhow::Result<Relation> {
    let oid = data.try_get_u32()?;
    let schema = name(data)?;
    let table = name(data)?;
    take(data, 1)?;
    let mut columns = Vec::new();
    for _ in 0..data.try_get_u16()? {
        columns.push(RelationColumn {
            is_identity: data.try_get_u8()? & 1 == 1,
            name: name(data)?,
            type_oid: data.try_get_u32()?,
            modifier: data.try_get_i32()?,
        });
    }
    Ok(Relation { oid, schema, name: table, columns })
}

/// Reads a tuple after the byte that gives its kind.
fn tuple(data: &mut &[u8]) -> anyhow::Result<Tuple> {
    take(data, 1)?;
    let count = data.try_get_u16()?;
    let cell = |_| match data.try_get_u8()? {
        b'n' => Ok(Cell::Null),
        b'u' => Ok(Cell::Unchanged),
        b't' => {
            let length = data.try_get_u32()? as usize;
            Ok(Cell::Text(str::from_utf8(take(data, length)?)?.to_owned()))
        }
        kind => bail!("unknown kind of value {kind}"),
    };
    (0..count).map(cell).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_is_parsed_and_every_prefix_of_it_is_an_error() {
        let body = b"U\0\0\0\x07K\0\x02t\0\0\0\x011nN\0\x02t\0\0\0\x012u";
        let data = [&b"w"[..], &[0; 24], body].concat();
        let text = |value: &str| Cell::Text(value.to_owned());
        let (old, new) = (vec![text("1"), Cell::Null], vec![text("2"), Cell::Unchanged]);
        assert_eq!(parse(&data).unwrap(), Message::Change(7, Change::Update(Some(old), new)));
        assert!((0..data.len()).all(|end| parse(&data[..end]).is_err()));
    }

    #[test]
    fn positions_use_the_notation_of_postgresql() {
        assert_eq!("1A/B374D848".parse::<Lsn>().unwrap(), Lsn(0x1a_b374_d848));
        assert_eq!(Lsn(0x1a_0000_0008).to_string(), "1A/8");
    }
}
