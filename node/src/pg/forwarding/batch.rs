//! The outline of a client's messages up to ReadyForQuery. It reads keywords without parsing, so it may
//! be wrong about unusual texts. That costs a round trip, or changes the error after a host's failure.

use std::hash::{DefaultHasher, Hasher};

use sql::session::Session;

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
    pub(crate) fn of(statement: &[u8]) -> Verb {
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

/// Hashes a text without its numbers and strings.
fn hash_shape(text: &[u8], hasher: &mut DefaultHasher) {
    let is_in_name = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'$';
    let begins_number = |pair: &[u8; 2]| pair[1].is_ascii_digit() && !is_in_name(pair[0]);
    for mut piece in text.split(|byte| *byte == b'\'').step_by(2) {
        while let Some(before) = piece.array_windows().position(begins_number) {
            let digits =
                piece[before + 1..].iter().take_while(|byte| byte.is_ascii_digit()).count();
            hasher.write(&piece[..before + usize::from(piece[before] != b'-')]);
            piece = &piece[before + 1 + digits..];
        }
        hasher.write(piece);
    }
}

/// The received messages of one batch.
#[derive(Clone, Copy, Default)]
pub(crate) struct Batch {
    /// Their length.
    pub bytes: usize,
    /// The last is one that gets ReadyForQuery.
    pub is_whole: bool,
    /// A statement follows a COMMIT.
    pub outlasts_commit: bool,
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
        let mut batch = Batch::default();
        // Drivers parse a statement just before they bind it.
        let mut parsed = None;
        for (tag, body) in messages.take_while(|(tag, _)| *tag != b'X') {
            let mut strings = body.split(|byte| *byte == 0);
            batch.bytes += 5 + body.len();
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
        let mut follow = |verb| {
            self.outlasts_commit |= std::mem::replace(&mut self.last, verb) == Verb::Commit;
        };
        if is_script {
            let statements = text.split(|byte| *byte == b';').map(<[u8]>::trim_ascii);
            statements.filter(|it| !it.is_empty()).map(Verb::of).for_each(follow);
        } else {
            follow(verb);
        }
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
    fn a_rollback_to_a_savepoint_does_not_end_its_transaction() {
        assert_eq!(Verb::of(b" rollback;"), Verb::Rollback);
        assert_eq!(Verb::of(b"ROLLBACK WORK TO s"), Verb::Other);
        assert_eq!(Verb::of(b"End"), Verb::Commit);
    }
}
