//! Generates PostgreSQL protocol messages in random order, mostly well-formed.

use std::time::Duration;

use kv::env::Rng;

use super::texts::Texts;
use crate::rng::SeedRng;

/// The `statement_timeout` that a conversation begins with.
pub(super) const STATEMENT_TIME: Duration = Duration::from_secs(5);
const PROTOCOL: u32 = 196_608;
/// Requests for encryption, and to cancel something.
const OTHERS: [u32; 3] = [80_877_103, 80_877_104, 80_877_102];
/// Statement and portal names. There are few, so that they collide.
const NAMES: [&str; 4] = ["", "", "a", "b"];
/// Parameter type oids: unknown, numbers, text, an array, a composite type and an invalid one.
const TYPES: [u32; 10] = [0, 16, 20, 23, 25, 1007, 1700, 2249, 3802, 4_000_000_000];

/// Frames a message. The length excludes the tag.
fn framed(tag: u8, body: &[u8]) -> Vec<u8> {
    let length = (body.len() + 4) as u32;
    [&[tag][..], &length.to_be_bytes(), body].concat()
}

fn startup() -> Vec<u8> {
    let parameters = format!(
        "user\0root\0database\0defaultdb\0statement_timeout\0{}\0\0",
        STATEMENT_TIME.as_millis()
    );
    let body = [&PROTOCOL.to_be_bytes()[..], parameters.as_bytes()].concat();
    [&(body.len() as u32 + 4).to_be_bytes()[..], &body].concat()
}

fn text(value: &str) -> Vec<u8> {
    [value.as_bytes(), b"\0"].concat()
}

/// Encodes a session that runs each statement separately and terminates.
pub(super) fn opening(statements: &[String]) -> Vec<u8> {
    let queries = statements.iter().map(|statement| framed(b'Q', &text(statement)));
    [startup()].into_iter().chain(queries).chain([framed(b'X', b"")]).flatten().collect()
}

/// A conversation's bytes, and how many messages are in it.
pub(super) fn conversation(rng: &SeedRng, texts: &Texts) -> (Vec<u8>, u64) {
    let mut bytes = Vec::new();
    while rng.percent(3) {
        let code = *rng.pick(&OTHERS);
        bytes.extend([&8_u32.to_be_bytes()[..], &code.to_be_bytes()].concat());
    }
    let mut first = startup();
    if rng.percent(3) {
        change(rng, &mut first);
    }
    bytes.extend(first);
    let count = 1 + rng.below(30);
    for _ in 0..count {
        let (tag, mut body) = message(rng, texts);
        if rng.percent(10) {
            change(rng, &mut body);
        }
        let mut message = framed(tag, &body);
        if rng.percent(1) {
            change(rng, &mut message);
        }
        bytes.extend(message);
    }
    (bytes, count + 1)
}

/// Changes some bytes, or how many there are.
pub(super) fn change(rng: &SeedRng, bytes: &mut Vec<u8>) {
    for _ in 0..=rng.below(3) {
        let at = rng.below(bytes.len() as u64 + 1) as usize;
        let byte = match rng.below(3) {
            0 => *rng.pick(&[0, 1, 0x7f, 0x80, 0xff]),
            _ => rng.next_u64() as u8,
        };
        match rng.below(4) {
            0 => bytes.insert(at, byte),
            1 if at < bytes.len() => drop(bytes.remove(at)),
            2 => bytes.truncate(at.max(1)),
            _ if at < bytes.len() => bytes[at] = byte,
            _ => bytes.push(byte),
        }
    }
}

fn message(rng: &SeedRng, texts: &Texts) -> (u8, Vec<u8>) {
    let name = || text(rng.pick::<&str>(&NAMES));
    let list = |items: Vec<Vec<u8>>| {
        let count = (items.len() as u16).to_be_bytes().to_vec();
        [count].into_iter().chain(items).flatten().collect::<Vec<u8>>()
    };
    let some = |most: u64| 0..rng.below(most + 1);
    let formats = || list(some(2).map(|_| (rng.below(3) as u16).to_be_bytes().to_vec()).collect());
    match rng.below(20) {
        0..5 => (b'Q', text(&texts.any(rng))),
        5..9 => {
            let types = some(2).map(|_| rng.pick(&TYPES).to_be_bytes().to_vec()).collect();
            (b'P', [name(), text(&texts.any(rng)), list(types)].concat())
        }
        9..12 => {
            let values = some(2).map(|_| value(rng)).collect();
            (b'B', [name(), name(), formats(), list(values), formats()].concat())
        }
        12 => (b'D', [vec![*rng.pick(b"SP")], name()].concat()),
        13 | 14 => (b'E', [name(), (rng.below(3) as u32).to_be_bytes().to_vec()].concat()),
        15 | 16 => (b'S', Vec::new()),
        17 => (b'C', [vec![*rng.pick(b"SP")], name()].concat()),
        18 => (*rng.pick(b"Hcf"), text("why not")),
        _ => {
            (b'd', rng.pick(&["1\t2\n", "\\N\n", "a,b\n", "\\.\n", "PGCOPY\n"]).as_bytes().to_vec())
        }
    }
}

/// A parameter with its length; -1 is NULL.
fn value(rng: &SeedRng) -> Vec<u8> {
    let bytes: &[u8] = match rng.below(6) {
        0 => return (-1_i32).to_be_bytes().to_vec(),
        1 => b"1",
        2 => b"\0\0\0\x01",
        3 => b"\0\0\0\0\0\0\0\x07",
        4 => b"{1,2}",
        _ => b"{\"a\": [1, null]}",
    };
    [&(bytes.len() as u32).to_be_bytes()[..], bytes].concat()
}
