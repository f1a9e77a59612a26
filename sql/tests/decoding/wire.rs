//! Parses `pgoutput` as a subscriber does, and shows every field that is not a position or an OID.

use std::collections::BTreeMap;

use bytes::Buf;

/// A row's values. Binary ones are in hexadecimal.
pub(crate) type Tuple = Vec<Option<String>>;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) is_key: bool,
    ty: u32,
    modifier: i32,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Parsed {
    Begin {
        commit: u64,
        time: i64,
        xid: u32,
    },
    Commit {
        commit: u64,
        end: u64,
        time: i64,
    },
    Type {
        oid: u32,
        name: String,
    },
    Relation {
        oid: u32,
        name: String,
        identity: char,
        columns: Vec<Column>,
    },
    /// An insert, update or delete, with its tagged tuples.
    Row {
        kind: char,
        relation: u32,
        tuples: Vec<(char, Tuple)>,
    },
    Truncate {
        flags: u8,
        relations: Vec<u32>,
    },
    Logical {
        flags: u8,
        lsn: u64,
        prefix: String,
        content: String,
    },
}

fn string(data: &mut &[u8]) -> String {
    let length = data.iter().position(|byte| *byte == 0).expect("a terminator");
    let text = String::from_utf8(data[..length].to_vec()).unwrap();
    data.advance(length + 1);
    text
}

fn qualified(data: &mut &[u8]) -> String {
    format!("{}.{}", string(data), string(data))
}

fn value(data: &mut &[u8]) -> Option<String> {
    let kind = data.get_u8();
    if kind == b'n' {
        return None;
    }
    let length = data.get_u32() as usize;
    let bytes = data.copy_to_bytes(length);
    Some(match kind {
        b't' => String::from_utf8(bytes.to_vec()).unwrap(),
        b'b' => format!("0x{bytes:x}"),
        _ => panic!("a value of kind {kind}"),
    })
}

pub(crate) fn parse(mut data: &[u8]) -> Parsed {
    let data = &mut data;
    let parsed = match data.get_u8() {
        b'B' => Parsed::Begin { commit: data.get_u64(), time: data.get_i64(), xid: data.get_u32() },
        b'C' => {
            assert_eq!(data.get_u8(), 0);
            Parsed::Commit { commit: data.get_u64(), end: data.get_u64(), time: data.get_i64() }
        }
        b'Y' => Parsed::Type { oid: data.get_u32(), name: qualified(data) },
        b'R' => {
            let (oid, name, identity) = (data.get_u32(), qualified(data), data.get_u8().into());
            let count = data.get_u16();
            let column = |_| Column {
                is_key: [false, true][usize::from(data.get_u8())],
                name: string(data),
                ty: data.get_u32(),
                modifier: data.get_i32(),
            };
            Parsed::Relation { oid, name, identity, columns: (0..count).map(column).collect() }
        }
        b'T' => {
            let (count, flags) = (data.get_u32(), data.get_u8());
            Parsed::Truncate { flags, relations: (0..count).map(|_| data.get_u32()).collect() }
        }
        b'M' => {
            let (flags, lsn, prefix) = (data.get_u8(), data.get_u64(), string(data));
            let length = data.get_u32() as usize;
            let content = String::from_utf8(data.copy_to_bytes(length).to_vec()).unwrap();
            Parsed::Logical { flags, lsn, prefix, content }
        }
        kind @ (b'I' | b'U' | b'D') => {
            let (relation, mut tuples) = (data.get_u32(), Vec::new());
            while !data.is_empty() {
                let (tag, count) = (data.get_u8().into(), data.get_u16());
                tuples.push((tag, (0..count).map(|_| value(data)).collect()));
            }
            Parsed::Row { kind: kind.into(), relation, tuples }
        }
        kind => panic!("a message of kind {kind}"),
    };
    assert!(data.is_empty(), "{parsed:?} has trailing bytes");
    parsed
}

/// Returns a line for each message. Relations and types appear by name, so they must have been
/// described.
pub(crate) fn show<'m>(messages: impl IntoIterator<Item = &'m [u8]>) -> Vec<String> {
    let mut names: BTreeMap<u32, String> = BTreeMap::new();
    let line = |message| match parse(message) {
        Parsed::Begin { .. } => "B".to_owned(),
        Parsed::Commit { .. } => "C".to_owned(),
        Parsed::Type { oid, name } => {
            names.insert(oid, name.clone());
            format!("Y {name}")
        }
        Parsed::Relation { oid, name, identity, columns } => {
            let column = |Column { name, is_key, ty, modifier }: &Column| {
                let ty = if *ty < 10_000 { ty.to_string() } else { names[ty].clone() };
                let modifier = if *modifier == -1 { String::new() } else { format!("/{modifier}") };
                format!("{}{name} {ty}{modifier}", if *is_key { "*" } else { "" })
            };
            let columns = Vec::from_iter(columns.iter().map(column)).join(", ");
            names.insert(oid, name.trim_start_matches("public.").to_owned());
            format!("R {name} {identity} ({columns})")
        }
        Parsed::Row { kind, relation, tuples } => {
            let tuple = |(tag, values): &(char, Tuple)| {
                let values = values.iter().map(|value| value.as_deref().unwrap_or("<null>"));
                format!(" {tag}({})", Vec::from_iter(values).join("|"))
            };
            format!("{kind} {}{}", names[&relation], String::from_iter(tuples.iter().map(tuple)))
        }
        Parsed::Logical { flags, prefix, content, .. } => format!("M {flags} {prefix} {content}"),
        Parsed::Truncate { flags, relations } => {
            let relations = Vec::from_iter(relations.iter().map(|oid| names[oid].as_str()));
            format!("T {} flags {flags}", relations.join(" "))
        }
    };
    messages.into_iter().map(line).collect()
}
