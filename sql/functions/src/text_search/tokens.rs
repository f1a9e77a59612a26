//! Splits text into the tokens of PostgreSQL's default parser.
//!
//! Each `Scanner` method recognizes one kind of token at a byte offset and returns its end. A URL
//! or hyphenated word is reported whole and then in parts.

use std::cell::Cell;

use sql_values::case::is_letter_or_digit;
use sql_values::error::SqlResult;
use sql_values::interrupt::Interrupt;
use sql_values::types::tsvector::is_space;
use unicode_normalization::char::is_combining_mark;

/// A kind of token, numbered as in `ts_token_type`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    AsciiWord = 1,
    Word,
    NumWord,
    Email,
    Url,
    Host,
    Scientific,
    Version,
    NumPart,
    Part,
    AsciiPart,
    Blank,
    Tag,
    Protocol,
    NumCompound,
    AsciiCompound,
    Compound,
    UrlPath,
    File,
    Decimal,
    Signed,
    Unsigned,
    Entity,
}

impl Kind {
    /// True if the token's parts follow it.
    pub(super) fn has_parts(self) -> bool {
        matches!(self, Kind::Url | Kind::NumCompound | Kind::AsciiCompound | Kind::Compound)
    }
}

/// The most `@` signs to look past when deciding whether a host name ends an email address.
const MAX_EMAIL_DEPTH: u8 = 6;
/// The number of scanned bytes that count as a unit of work.
const WORK_BYTES: usize = 128;

fn continues_word(c: char) -> bool {
    is_letter_or_digit(c) || !c.is_ascii() && is_combining_mark(c)
}

fn continues_xml_name(c: char) -> bool {
    is_letter_or_digit(c) || matches!(c, ':' | '_' | '.' | '-')
}

/// Chooses among the kinds for ASCII letters, any letters, and letters with digits.
fn classify(word: &str, [ascii, letters, mixed]: [Kind; 3]) -> Kind {
    match word.bytes().any(|byte| byte.is_ascii_digit()) {
        true => mixed,
        false if word.is_ascii() => ascii,
        false => letters,
    }
}

/// A token's kind and end.
type Found = (Kind, usize);

struct Scanner<'a> {
    text: &'a str,
    /// True inside a `script` or `style` element, whose content is blank.
    is_hidden: bool,
    /// Bytes examined, including by attempts that failed.
    work: Cell<usize>,
}

impl Scanner<'_> {
    /// Returns zero at the end of the text.
    fn byte(&self, at: usize) -> u8 {
        self.text.as_bytes().get(at).copied().unwrap_or(0)
    }

    fn skip(&self, at: usize, is_wanted: impl Fn(char) -> bool) -> usize {
        let end = self.text.len() - self.text[at..].trim_start_matches(is_wanted).len();
        self.work.set(self.work.get() + end - at + 1);
        end
    }

    /// Like `skip`, but requires one character.
    fn some(&self, at: usize, is_wanted: impl Fn(char) -> bool) -> Option<usize> {
        Some(self.skip(at, is_wanted)).filter(|end| *end > at)
    }

    fn after(&self, at: usize, symbols: &[u8]) -> Option<usize> {
        symbols.contains(&self.byte(at)).then_some(at + 1)
    }

    fn digits(&self, at: usize) -> Option<usize> {
        self.some(at, |c| c.is_ascii_digit())
    }

    fn exponent(&self, at: usize) -> Option<Found> {
        let at = self.after(at, b"eE")?;
        Some((Kind::Scientific, self.digits(self.after(at, b"+-").unwrap_or(at))?))
    }

    /// Continues an integer as a decimal number or a version.
    fn fraction(&self, at: usize) -> Option<Found> {
        let group = |at: &usize| self.digits(self.after(*at, b".")?);
        let end = group(&at)?;
        let version = std::iter::successors(group(&end), group).last();
        let version = version.map(|end| (Kind::Version, end));
        version.or_else(|| self.exponent(end)).or(Some((Kind::Decimal, end)))
    }

    fn signed(&self, start: usize) -> Option<Found> {
        let end = self.digits(start + 1)?;
        match self.fraction(end).or_else(|| self.exponent(end)) {
            Some((Kind::Version, _)) => Some((Kind::Blank, start + 1)),
            found => found.or(Some((Kind::Signed, end))),
        }
    }

    /// Continues a name as an email address.
    fn email(&self, at: usize, depth: u8) -> Option<Found> {
        let host = self.after(at, b"@").filter(|_| depth < MAX_EMAIL_DEPTH)?;
        let (kind, end) = self.host(host, depth + 1)?;
        (kind == Kind::Host).then_some((Kind::Email, end))
    }

    /// Finds an email address, or the longest host name. That ends in a dot, two or more letters
    /// and an optional port.
    fn host(&self, start: usize, depth: u8) -> Option<Found> {
        if self.digits(start).is_some_and(|end| self.exponent(end).is_some()) {
            return None;
        }
        let label = |at| self.some(at, |c| c.is_ascii_alphanumeric());
        let mut end = label(start)?;
        let mut longest = None;
        while let Some(next) = self.after(end, b".-_").and_then(label) {
            let is_alphabetic = self.skip(end + 1, |c| c.is_ascii_alphabetic()) == next;
            if self.byte(end) == b'.' && next - end > 2 && is_alphabetic {
                longest = Some(next);
            }
            end = next;
        }
        let with_port = |end| self.after(end, b":").and_then(|at| self.digits(at)).unwrap_or(end);
        self.email(end, depth).or_else(|| Some((Kind::Host, with_port(longest?))))
    }

    fn url_path(&self, at: usize) -> Option<usize> {
        self.some(self.after(at, b"/")?, |c| c.is_ascii_graphic() && !"\"<>\\^`{|}".contains(c))
    }

    /// Finds a file name with any number of extensions.
    fn file_name(&self, at: usize) -> Option<usize> {
        let piece = |at: usize| {
            let end = self.some(at, |c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-'));
            end.filter(|_| self.byte(at) != b'-')
        };
        std::iter::successors(piece(at), |end| piece(self.after(*end, b".")?)).last()
    }

    /// Finds the longest path whose first component starts here. A path ends in a name or `..`.
    fn path(&self, mut at: usize) -> Option<Found> {
        let mut longest = None;
        loop {
            let name = self.after(at, b".~").unwrap_or(at);
            let ends_parent =
                |rest: &str| rest.chars().next().is_none_or(|c| c == '/' || is_space(c));
            let parent = self.text[at..].strip_prefix("..").is_some_and(ends_parent);
            let end = if parent { Some(at + 2) } else { self.file_name(name) };
            longest = end.or(longest);
            match self.after(end.unwrap_or(name), b"/") {
                Some(next) if next > at + 1 => at = next,
                _ => return longest.map(|end| (Kind::File, end)),
            }
        }
    }

    /// Continues a word as a file name or path.
    fn file(&self, at: usize) -> Option<Found> {
        match self.byte(at) {
            b'/' => self.path(at + 1),
            b'.' => self.file_name(at + 1).and_then(|_| self.path(at + 1)),
            _ => None,
        }
    }

    /// Continues a word with hyphens and further words, which must not be numbers.
    fn compound(&self, start: usize, at: usize) -> Option<Found> {
        let part = |at: &usize| {
            let at = self
                .after(*at, b"-")
                .filter(|at| self.text[*at..].starts_with(is_letter_or_digit))?;
            self.some(self.digits(at).unwrap_or(at), continues_word)
        };
        let end = std::iter::successors(part(&at), part).last()?;
        let kinds = [Kind::AsciiCompound, Kind::Compound, Kind::NumCompound];
        Some((classify(&self.text[start..end], kinds), end))
    }

    /// Finds the token that starts with a letter or digit.
    fn word(&self, start: usize) -> Found {
        let end = self.skip(start, continues_word);
        let digits = self.digits(start);
        if let Some(found) = digits.and_then(|end| self.exponent(end)) {
            return found;
        }
        let kind = match digits == Some(end) {
            true => Kind::Unsigned,
            false => classify(&self.text[start..end], [Kind::AsciiWord, Kind::Word, Kind::NumWord]),
        };
        let longer = self.after(end, b".-_@:/").and_then(|_| {
            self.host(start, 0).or_else(|| match (kind, self.byte(end)) {
                (Kind::Unsigned, b'/') => self.file(end),
                (Kind::Unsigned, _) => self.fraction(end),
                (_, b'-') => self.compound(start, end),
                (Kind::Word, _) => None,
                (Kind::NumWord, b'@') => self.email(end, 0),
                (Kind::AsciiWord, b':') => {
                    self.text[end..].starts_with("://").then_some((Kind::Protocol, end + 3))
                }
                _ => self.file(end),
            })
        });
        longer.unwrap_or((kind, end))
    }

    fn entity(&self, at: usize) -> Option<usize> {
        let end = match (self.byte(at), self.byte(at + 1)) {
            (b'#', b'x' | b'X') => self.some(at + 2, |c| c.is_ascii_hexdigit())?,
            (b'#', _) => self.digits(at + 1)?,
            (b'a'..=b'z' | b'A'..=b'Z' | b':' | b'_', _) => self.skip(at, continues_xml_name),
            _ => return None,
        };
        self.after(end, b";")
    }

    fn attributes(&self, mut at: usize) -> Option<usize> {
        loop {
            at = self.skip(at, |c| {
                c.is_ascii_alphanumeric() || is_space(c) || "=-_#/:.&?%~".contains(c)
            });
            let quote @ (b'"' | b'\'') = self.byte(at) else { return self.after(at, b">") };
            let is_plain = |c: char| c != char::from(quote) && c != '\\';
            at = self.skip(at + 1, is_plain);
            while self.byte(at) == b'\\' {
                at = self.skip(self.text.ceil_char_boundary(at + 2), is_plain);
            }
            at = self.after(at, &[quote])?;
        }
    }

    fn tag(&mut self, at: usize) -> Option<usize> {
        let name = match (self.byte(at), self.byte(at + 1)) {
            (b'!', b'-') => {
                let rest = self.text[at..].strip_prefix("!--")?;
                let len = rest.find("-->");
                *self.work.get_mut() += len.unwrap_or(rest.len());
                return Some(at + len? + "!---->".len());
            }
            (b'!', b'D' | b'd') | (b'?', b'x') => return self.attributes(at + 2),
            (b'/', b'a'..=b'z' | b'A'..=b'Z') => at + 1,
            (b'a'..=b'z' | b'A'..=b'Z' | b':' | b'_', _) => at,
            _ => return None,
        };
        let end = self.skip(name, continues_xml_name);
        if !self.text[end..].starts_with(|c| c == '>' || is_space(c)) {
            return self.after(self.after(end, b"/")?, b">");
        }
        if ["script", "style"].iter().any(|own| own.eq_ignore_ascii_case(&self.text[name..end])) {
            self.is_hidden = name == at;
        }
        self.attributes(end)
    }

    fn token(&mut self, start: usize, first: char) -> Found {
        let found = match first {
            '<' => self.tag(start + 1).map(|end| (Kind::Tag, end)),
            _ if self.is_hidden => None,
            '-' | '+' => self.signed(start),
            '&' => self.entity(start + 1).map(|end| (Kind::Entity, end)),
            '/' => self.path(start + 1),
            '~' => self.path(start),
            '.' => self.after(start + 1, b"./").and_then(|_| self.path(start)),
            _ => is_letter_or_digit(first).then(|| self.word(start)),
        };
        let is_blank = |c| match c {
            '<' => false,
            '-' | '+' | '&' | '/' => self.is_hidden,
            _ => self.is_hidden || !is_letter_or_digit(c),
        };
        found.unwrap_or_else(|| (Kind::Blank, self.skip(start + first.len_utf8(), is_blank)))
    }
}

/// Visits the tokens of a text in order.
pub(super) fn for_each<'a>(
    text: &'a str,
    interrupt: &Interrupt,
    visit: &mut dyn FnMut(Kind, &'a str),
) -> SqlResult<()> {
    let mut scanner = Scanner { text, is_hidden: false, work: Cell::new(0) };
    let mut start = 0;
    while let Some(first) = text[start..].chars().next() {
        let (kind, mut end) = scanner.token(start, first);
        if kind == Kind::Host
            && let Some(path_end) = scanner.url_path(end)
        {
            visit(Kind::Url, &text[start..path_end]);
            visit(Kind::Host, &text[start..end]);
            visit(Kind::UrlPath, &text[end..path_end]);
            end = path_end;
        } else {
            visit(kind, &text[start..end]);
        }
        if kind.has_parts() {
            // A hyphen between the word and a number is not a sign.
            if scanner.byte(end) == b'-' && text[end + 1..].starts_with(continues_word) {
                end += 1;
            }
            for piece in text[start..end].split_inclusive('-') {
                let part = piece.trim_end_matches('-');
                visit(classify(part, [Kind::AsciiPart, Kind::Part, Kind::NumPart]), part);
                if part.len() < piece.len() {
                    visit(Kind::Blank, "-");
                }
            }
        }
        if scanner.work.get() >= WORK_BYTES {
            interrupt.spend((scanner.work.take() / WORK_BYTES) as u32)?;
        }
        start = end;
    }
    Ok(())
}
