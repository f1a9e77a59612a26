//! The outline of a client's messages up to ReadyForQuery. It reads keywords without parsing, so it may
//! be wrong about unusual texts. That costs a round trip, or changes the error after a host's failure.

use std::hash::{DefaultHasher, Hasher};

use bytes::Buf;
use sql::session::{SentValue, Session};

/// A key is looked for among this many values, and is no longer than this.
const MAX_VALUES: usize = 64;
const MAX_VALUE_BYTES: usize = 256;

/// What a statement does to its transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Verb {
    /// BEGIN or SET, which say nothing about the transaction's data.
    Prepare,
    Commit,
    /// Of the whole transaction.
    Rollback,
    /// INSERT, UPDATE or DELETE.
    Write,
    #[default]
    Other,
}

impl Verb {
    fn of(statement: &[u8]) -> Verb {
        let mut words =
            statement.split(|byte| !byte.is_ascii_alphabetic()).filter(|it| !it.is_empty());
        let first = words.next().unwrap_or_default();
        let is = |keyword: &str| first.eq_ignore_ascii_case(keyword.as_bytes());
        if is("begin") || is("start") || is("set") {
            Verb::Prepare
        } else if is("commit") || is("end") {
            Verb::Commit
        } else if (is("rollback") || is("abort"))
            && !words.take(2).any(|word| word.eq_ignore_ascii_case(b"to"))
        {
            Verb::Rollback
        } else if is("insert") || is("update") || is("delete") {
            Verb::Write
        } else {
            Verb::Other
        }
    }
}

/// Passes on the pieces of a text, and whether each is a number or a string.
fn split_literals(text: &[u8], mut take: impl FnMut(&[u8], bool)) {
    let is_in_name = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'$';
    for (at, mut piece) in text.split(|byte| *byte == b'\'').enumerate() {
        let is_string = at % 2 == 1;
        let begins_number = |pair: &[u8; 2]| pair[1].is_ascii_digit() && !is_in_name(pair[0]);
        while !is_string && let Some(before) = piece.array_windows().position(begins_number) {
            let digits =
                piece[before + 1..].iter().take_while(|byte| byte.is_ascii_digit()).count();
            let (start, end) = (before + usize::from(piece[before] != b'-'), before + 1 + digits);
            take(&piece[..start], false);
            take(&piece[start..end], true);
            piece = &piece[end..];
        }
        take(piece, is_string);
    }
}

/// Hashes a text without its numbers and strings.
fn hash_shape(text: &[u8], hasher: &mut DefaultHasher) {
    split_literals(text, |piece, is_literal| {
        if !is_literal {
            hasher.write(piece);
        }
    });
}

/// Passes on the parameters of a Bind message, and whether each is binary. Stops at a malformed one.
fn split_parameters(body: &[u8], mut take: impl FnMut(&[u8], bool)) -> Option<()> {
    let mut rest = body.splitn(3, |byte| *byte == 0).nth(2)?;
    let count = usize::from(rest.try_get_u16().ok()?);
    let formats = rest.split_off(..2 * count)?;
    for at in 0..usize::from(rest.try_get_u16().ok()?).min(MAX_VALUES) {
        // NULL has a negative length.
        let length = usize::try_from(rest.try_get_i32().ok()?).unwrap_or(0);
        // A single format applies to all.
        take(rest.split_off(..length)?, formats.get(2 * at + 1).or(formats.get(1)) == Some(&1));
    }
    Some(())
}

/// Returns the parameters of a batch's first statement, and then the literals of a text that comes with it.
pub(crate) fn values<'a>(messages: impl Iterator<Item = (u8, &'a [u8])>) -> Vec<SentValue> {
    let (mut all, mut text) = (Vec::new(), None);
    let mut add = |value: &[u8], is_binary: bool| {
        if all.len() < MAX_VALUES {
            let value = if value.len() <= MAX_VALUE_BYTES { value.to_vec() } else { Vec::new() };
            all.push((value, is_binary));
        }
    };
    for (tag, body) in messages {
        match tag {
            b'P' => text = body.split(|byte| *byte == 0).nth(1),
            b'Q' => text = Some(body),
            b'B' => _ = split_parameters(body, &mut add),
            _ => {}
        }
        if matches!(tag, b'Q' | b'B') {
            break;
        }
    }
    split_literals(text.unwrap_or_default(), |piece, is_literal| {
        if is_literal {
            add(piece, false);
        }
    });
    all
}

/// The received messages of one batch.
#[derive(Clone, Copy, Default)]
pub(crate) struct Batch {
    /// Their length.
    pub bytes: usize,
    /// The last is one that gets ReadyForQuery.
    pub is_whole: bool,
    /// They only prepare, describe or close something.
    pub is_passive: bool,
    /// The number of Bind and Query messages.
    pub statements: usize,
    /// The verb of the first statement, and that of the last.
    pub first: Verb,
    pub last: Verb,
    /// If it was asked for, identifies the statements up to the first that may use data.
    pub key: Option<u64>,
}

impl Batch {
    /// Reads messages until a batch ends. The key begins with the `seed`, and needs one.
    pub(crate) fn read<'a>(
        messages: impl Iterator<Item = (u8, &'a [u8])>,
        session: &Session,
        mut seed: Option<u64>,
    ) -> Batch {
        let mut batch = Batch { is_passive: true, ..Batch::default() };
        // Drivers parse a statement just before they bind it.
        let mut parsed = None;
        for (tag, body) in messages.take_while(|(tag, _)| *tag != b'X') {
            let mut strings = body.split(|byte| *byte == 0);
            batch.bytes += 5 + body.len();
            batch.is_passive &= matches!(tag, b'P' | b'D' | b'C' | b'H');
            match (tag, strings.next()) {
                (b'P', name) => parsed = name.zip(strings.next()),
                (b'B', _) => match (strings.next().unwrap_or_default(), parsed) {
                    (name, Some((own, text))) if name == own => batch.add(text, false, &mut seed),
                    (name, _) => {
                        let name = str::from_utf8(name).unwrap_or_default();
                        let add = |text: &str| batch.add(text.as_bytes(), false, &mut seed);
                        // Only the host knows a statement that the open block has prepared.
                        if session.with_statement_text(name, add).is_none() {
                            batch.add(b"", false, &mut None);
                        }
                    }
                },
                (b'Q', text) => batch.add(text.unwrap_or_default(), true, &mut seed),
                _ => {}
            }
            if matches!(tag, b'Q' | b'S' | b'F') {
                batch.is_whole = true;
                break;
            }
        }
        batch
    }

    /// Adds a statement, or with `is_script` possibly several.
    fn add(&mut self, text: &[u8], is_script: bool, seed: &mut Option<u64>) {
        let verb = Verb::of(text);
        if self.statements == 0 {
            self.first = verb;
        }
        self.statements += 1;
        let statements = text.rsplit(|byte| *byte == b';');
        self.last = match is_script {
            true => {
                statements.map(<[u8]>::trim_ascii).find(|it| !it.is_empty()).map_or(verb, Verb::of)
            }
            false => verb,
        };
        if let Some(earlier) = seed.take() {
            let mut hasher = DefaultHasher::new();
            hasher.write_u64(earlier);
            hash_shape(text, &mut hasher);
            // A BEGIN or a SET may change where the next statement reads.
            let uses_data = matches!(verb, Verb::Write | Verb::Other);
            let next = if is_script || uses_data { &mut self.key } else { seed };
            *next = Some(hasher.finish());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape(text: &str) -> u64 {
        let mut hasher = DefaultHasher::new();
        hash_shape(text.as_bytes(), &mut hasher);
        hasher.finish()
    }

    #[test]
    fn a_shape_ignores_literals_but_not_names() {
        let first = shape("SELECT v FROM t1 WHERE k = 7 AND s = 'a' AND p = $1");
        assert_eq!(first, shape("SELECT v FROM t1 WHERE k = -123 AND s = 'it''s' AND p = $1"));
        assert_ne!(first, shape("SELECT v FROM t2 WHERE k = 7 AND s = 'a' AND p = $1"));
        assert_ne!(first, shape("SELECT v FROM t1 WHERE k = 7 AND s = 'a' AND p = $2"));
    }

    #[test]
    fn parameters_precede_literals() {
        let parse = b"\0UPDATE t1 SET s = 'a', v = v + -2 WHERE k = $1 AND n = $2\0\0\0";
        let bind = b"\0\0\0\x01\0\x01\0\x02\0\0\0\x02\0\x07\xff\xff\xff\xff\0\0";
        let found = values([(b'P', &parse[..]), (b'B', &bind[..])].into_iter());
        let expected = [(&b"\0\x07"[..], true), (b"", true), (b"a", false), (b"-2", false)];
        assert_eq!(found, expected.map(|(value, is_binary)| (value.to_vec(), is_binary)));
        assert!(values([(b'B', &bind[..13])].into_iter()).is_empty());
    }

    #[test]
    fn a_rollback_to_a_savepoint_does_not_end_its_transaction() {
        assert_eq!(Verb::of(b" rollback;"), Verb::Rollback);
        assert_eq!(Verb::of(b"ROLLBACK WORK TO s"), Verb::Other);
        assert_eq!(Verb::of(b"End"), Verb::Commit);
    }
}
