//! Tokenizes date, time and interval input by PostgreSQL's rules. A token's first characters and
//! delimiters determine its kind.

/// Maximum input length, which bounds the parsing work.
const MAX_TEXT: usize = 256;
/// Maximum number of tokens.
const MAX_PIECES: usize = 25;

/// The kind of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Digits, perhaps with a point.
    Number,
    /// Numbers and names with delimiters between them: a date, or a zone's name.
    Date,
    /// Digits and colons.
    Time,
    /// A sign followed by digits: a UTC offset or an interval field.
    Signed,
    /// Letters.
    Word,
}

/// A token, in lower case.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Token {
    pub(super) kind: Kind,
    pub(super) text: String,
}

/// Tokenizer state.
struct Tokenizer<'a> {
    rest: &'a [u8],
    taken: String,
}

impl Tokenizer<'_> {
    fn peek(&self) -> u8 {
        self.rest.first().copied().unwrap_or(0)
    }

    fn take(&mut self) {
        if let Some((first, rest)) = self.rest.split_first() {
            self.taken.push(char::from(*first));
            self.rest = rest;
        }
    }

    fn take_while(&mut self, accept: impl Fn(u8) -> bool) {
        while !self.rest.is_empty() && accept(self.peek()) {
            self.take();
        }
    }

    /// Scans a token that starts with a digit.
    fn number(&mut self) -> Kind {
        self.take_while(|c| c.is_ascii_digit());
        let delimiter = self.peek();
        match delimiter {
            b':' => {
                self.take_while(|c| c.is_ascii_digit() || c == b':' || c == b'.');
                Kind::Time
            }
            b'-' | b'/' | b'.' => {
                self.take();
                if !self.peek().is_ascii_digit() {
                    self.take_while(|c| c.is_ascii_alphanumeric() || c == delimiter);
                    return Kind::Date;
                }
                let is_fraction = delimiter == b'.';
                self.take_while(|c| c.is_ascii_digit());
                if self.peek() == delimiter {
                    // A date has the same delimiter twice.
                    self.take_while(|c| c.is_ascii_digit() || c == delimiter);
                    return Kind::Date;
                }
                if is_fraction { Kind::Number } else { Kind::Date }
            }
            _ => Kind::Number,
        }
    }

    /// Scans a token that starts with a letter. With delimiters it is a date or a zone name. A
    /// known keyword ends before a following `+` or digit.
    fn word(&mut self, is_known: impl Fn(&str) -> bool) -> Kind {
        self.take_while(|c| c.is_ascii_alphabetic());
        let is_date = match self.peek() {
            b'-' | b'/' | b'.' => true,
            b'+' | b'0'..=b'9' => !is_known(&self.taken),
            _ => false,
        };
        if !is_date {
            return Kind::Word;
        }
        self.take_while(|c| c.is_ascii_alphanumeric() || b"+-/_.:".contains(&c));
        Kind::Date
    }
}

/// Tokenizes `text`, or returns `None` if it is invalid. `is_known` recognizes date keywords.
pub(super) fn pieces(text: &str, is_known: impl Fn(&str) -> bool) -> Option<Vec<Token>> {
    if text.len() > MAX_TEXT {
        return None;
    }
    let lower = text.to_ascii_lowercase();
    let mut cutter = Tokenizer { rest: lower.as_bytes(), taken: String::new() };
    let mut pieces = Vec::new();
    while !cutter.rest.is_empty() {
        let kind = match cutter.peek() {
            c if c.is_ascii_whitespace() || c == b'\x0b' => {
                cutter.rest = &cutter.rest[1..];
                continue;
            }
            b'0'..=b'9' => cutter.number(),
            b'.' => {
                cutter.take();
                cutter.take_while(|c| c.is_ascii_digit());
                Kind::Number
            }
            c if c.is_ascii_alphabetic() => cutter.word(&is_known),
            b'+' | b'-' => {
                cutter.take();
                while cutter.peek().is_ascii_whitespace() {
                    cutter.rest = &cutter.rest[1..];
                }
                if cutter.peek().is_ascii_digit() {
                    cutter.take_while(|c| c.is_ascii_digit() || b":.-".contains(&c));
                    Kind::Signed
                } else if cutter.peek().is_ascii_alphabetic() {
                    cutter.take_while(|c| c.is_ascii_alphabetic());
                    Kind::Word
                } else {
                    return None;
                }
            }
            // Other punctuation only separates tokens.
            c if c.is_ascii_punctuation() => {
                cutter.rest = &cutter.rest[1..];
                continue;
            }
            _ => return None,
        };
        if pieces.len() == MAX_PIECES {
            return None;
        }
        pieces.push(Token { kind, text: std::mem::take(&mut cutter.taken) });
    }
    Some(pieces)
}
