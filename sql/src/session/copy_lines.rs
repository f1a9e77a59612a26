//! COPY's text and CSV formats.

use std::borrow::Cow;
use std::iter::Peekable;
use std::str::Bytes;

use sql_parse::{CopyHeader, CopyOptions};
use sql_values::encoding::Encoding;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::checked_text;

/// A field of a line. `None` is NULL.
pub type Field<'l> = Option<Cow<'l, str>>;

/// COPY format options.
#[derive(Clone, Debug)]
pub struct Dialect {
    /// Use `copy_binary` instead of lines.
    pub(super) binary: bool,
    pub(super) csv: bool,
    pub(super) delimiter: char,
    pub(super) null: String,
    pub(super) quote: char,
    pub(super) escape: char,
    pub(super) header: CopyHeader,
    /// All supported encodings are ASCII-safe, so lines are split before conversion.
    pub(super) encoding: Encoding,
}

impl Dialect {
    /// Builds the format from COPY FROM or COPY TO options.
    pub fn new(options: &CopyOptions, from: bool, client: Encoding) -> SqlResult<Dialect> {
        let csv = match options.format.as_deref() {
            None | Some("text" | "binary") => false,
            Some("csv") => true,
            Some(other) => {
                let text = format!("COPY format \"{other}\" not recognized");
                return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
            }
        };
        let binary = options.format.as_deref() == Some("binary");
        for (given, what, state) in [
            (options.delimiter.is_some(), "DELIMITER", SqlState::SYNTAX_ERROR),
            (options.null.is_some(), "NULL", SqlState::SYNTAX_ERROR),
            (options.default.is_some(), "DEFAULT", SqlState::SYNTAX_ERROR),
            (options.header != CopyHeader::None, "HEADER", SqlState::FEATURE_NOT_SUPPORTED),
        ] {
            if binary && given {
                return Err(SqlError::new(state, format!("cannot specify {what} in BINARY mode")));
            }
        }
        let one = |value: &Option<String>, default: char, what: &str| match value {
            None => Ok(default),
            Some(text) => {
                let mut chars = text.chars();
                match (chars.next(), chars.next()) {
                    (Some(c), None) if c.is_ascii() && c != '\n' && c != '\r' => Ok(c),
                    _ => {
                        let text = format!("COPY {what} must be a single one-byte character");
                        Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text))
                    }
                }
            }
        };
        let quote = one(&options.quote, '"', "quote")?;
        let refused = |text: String| Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
        for (given, what, is_of_from) in [
            (options.force_quote.is_some(), "quote", false),
            (options.force_not_null.is_some(), "not null", true),
            (options.force_null.is_some(), "null", true),
        ] {
            if given && !csv {
                return refused(format!("COPY force {what} available only in CSV mode"));
            }
            if given && from != is_of_from {
                let verb = if is_of_from { "FROM" } else { "TO" };
                return refused(format!("COPY force {what} only available using COPY {verb}"));
            }
        }
        for (given, name) in [(&options.quote, "quote"), (&options.escape, "escape")] {
            if given.is_some() && !csv {
                return refused(format!("COPY {name} available only in CSV mode"));
            }
        }
        if options.header == CopyHeader::Match && !from {
            return refused("cannot use \"match\" with HEADER in COPY TO".to_owned());
        }
        let encoding = options.encoding.as_deref().map_or(Some(client), Encoding::named);
        let encoding = encoding.ok_or_else(|| {
            let text = "argument to option \"encoding\" must be a valid encoding name";
            SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
        })?;
        encoding.check()?;
        let dialect = Dialect {
            // The binary format ignores the ENCODING option.
            encoding: if options.format.as_deref() == Some("binary") { client } else { encoding },
            binary,
            csv,
            delimiter: one(&options.delimiter, if csv { ',' } else { '\t' }, "delimiter")?,
            null: options.null.clone().unwrap_or(if csv { "" } else { "\\N" }.to_owned()),
            quote,
            escape: one(&options.escape, quote, "escape")?,
            header: options.header,
        };
        dialect.check_unambiguous()?;
        dialect.check_input_options(options, from)?;
        Ok(dialect)
    }

    /// Validates DEFAULT, ON_ERROR and REJECT_LIMIT.
    fn check_input_options(&self, options: &CopyOptions, from: bool) -> SqlResult<()> {
        let invalid = |text: &str| Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
        let refused = |text: &str| Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
        let ignores = options.ignores_errors == Some(true);
        if options.ignores_errors.is_some() && !from {
            return invalid("COPY ON_ERROR cannot be used with COPY TO");
        } else if ignores && self.binary {
            let text = "only ON_ERROR STOP is allowed in BINARY mode";
            return Err(SqlError::new(SqlState::SYNTAX_ERROR, text));
        } else if options.reject_limit.is_some() && !ignores {
            return invalid("COPY REJECT_LIMIT requires ON_ERROR to be set to IGNORE");
        }
        let Some(default) = &options.default else { return Ok(()) };
        if default.contains(['\r', '\n']) {
            invalid("COPY default representation cannot use newline or carriage return")
        } else if !from {
            refused("COPY DEFAULT cannot be used with COPY TO")
        } else if default.contains(self.delimiter) {
            refused("COPY delimiter character must not appear in the DEFAULT specification")
        } else if self.csv && default.contains(self.quote) {
            refused("CSV quote character must not appear in the DEFAULT specification")
        } else if *default == self.null {
            refused("NULL specification and DEFAULT specification cannot be the same")
        } else {
            Ok(())
        }
    }

    /// Refuses options under which written data could not be read back.
    fn check_unambiguous(&self) -> SqlResult<()> {
        let invalid = |text: &str| Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
        let refused = |text: &str| Err(SqlError::new(SqlState::FEATURE_NOT_SUPPORTED, text));
        if self.null.contains(['\r', '\n']) {
            invalid("COPY null representation cannot use newline or carriage return")
        } else if !self.csv && matches!(self.delimiter, '\\' | '.' | 'a'..='z' | '0'..='9') {
            invalid(&format!("COPY delimiter cannot be \"{}\"", self.delimiter))
        } else if self.csv && self.delimiter == self.quote {
            invalid("COPY delimiter and quote must be different")
        } else if self.null.contains(self.delimiter) {
            refused("COPY delimiter must not appear in the NULL specification")
        } else if self.csv && self.null.contains(self.quote) {
            refused("CSV quote character must not appear in the NULL specification")
        } else {
            Ok(())
        }
    }

    /// Splits a line into fields. A line without quotes or escapes is not copied.
    pub fn split<'l>(&self, line: &'l str) -> SqlResult<Vec<Field<'l>>> {
        let special = if self.csv { self.quote as u8 } else { b'\\' };
        let bytes = line.as_bytes();
        let delimiter = self.delimiter as u8;
        let has_special = memchr::memchr(special, bytes).is_some();
        let mut fields = Vec::with_capacity(16);
        let mut start = 0;
        for end in memchr::memchr_iter(delimiter, bytes).chain([bytes.len()]) {
            let raw = &line[start..end];
            let is_null = raw == self.null;
            // The NULL marker may contain a backslash, unless that escapes the delimiter.
            if has_special && raw.as_bytes().contains(&special) && (!is_null || raw.ends_with('\\'))
            {
                let fields = if self.csv { split_csv(line, self) } else { split_text(line, self) };
                return Ok(fields?.into_iter().map(|field| field.map(Cow::Owned)).collect());
            }
            fields.push((!is_null).then_some(Cow::Borrowed(raw)));
            start = end + 1;
        }
        Ok(fields)
    }
}

/// Splits a line of the text format. A field is compared with the NULL marker before it is
/// unescaped, so the marker need not be valid text itself.
fn split_text(line: &str, dialect: &Dialect) -> SqlResult<Vec<Option<String>>> {
    let mut escaped = false;
    let fields = line.split(|c| {
        let ends_field = c == dialect.delimiter && !escaped;
        escaped = c == '\\' && !escaped;
        ends_field
    });
    fields.map(|raw| (raw != dialect.null).then(|| unescape(raw)).transpose()).collect()
}

/// Replaces backslash escapes. Numeric escapes are bytes, which together must be valid text.
fn unescape(raw: &str) -> SqlResult<String> {
    if !raw.contains('\\') {
        return Ok(raw.to_owned());
    }
    let mut value = Vec::with_capacity(raw.len());
    let mut bytes = raw.bytes().peekable();
    while let Some(byte) = bytes.next() {
        if byte != b'\\' {
            value.push(byte);
            continue;
        }
        let Some(escaped) = bytes.next() else { break };
        value.push(match escaped {
            b'0'..=b'7' => numeric_escape(escaped - b'0', 8, &mut bytes),
            b'x' if bytes.peek().is_some_and(u8::is_ascii_hexdigit) => {
                numeric_escape(0, 16, &mut bytes)
            }
            b'b' => 0x08,
            b'f' => 0x0c,
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'v' => 0x0b,
            other => other,
        });
    }
    checked_text(&value)?;
    String::from_utf8(value).map_err(|error| SqlError::internal(error.to_string()))
}

/// Appends up to two more digits to `value`. Octal values above 255 wrap.
fn numeric_escape(mut value: u8, radix: u8, bytes: &mut Peekable<Bytes<'_>>) -> u8 {
    for _ in 0..2 {
        let digit = bytes.peek().and_then(|byte| char::from(*byte).to_digit(radix.into()));
        let Some(digit) = digit else { break };
        bytes.next();
        value = value.wrapping_mul(radix).wrapping_add(digit as u8);
    }
    value
}

/// The values of a line of CSV; none is NULL, which is never quoted.
fn split_csv(line: &str, dialect: &Dialect) -> SqlResult<Vec<Option<String>>> {
    let mut values = Vec::new();
    let mut value = String::new();
    let mut was_quoted = false;
    let mut chars = line.chars().peekable();
    loop {
        match chars.next() {
            Some(c) if c == dialect.quote => {
                was_quoted = true;
                loop {
                    match chars.next() {
                        Some(c)
                            if c == dialect.escape
                                && chars.peek().is_some_and(|next| {
                                    *next == dialect.quote || *next == dialect.escape
                                }) =>
                        {
                            value.extend(chars.next());
                        }
                        Some(c) if c == dialect.quote => break,
                        Some(c) => value.push(c),
                        None => {
                            let text = "unterminated CSV quoted field";
                            return Err(SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, text));
                        }
                    }
                }
            }
            Some(c) if c == dialect.delimiter => {
                let null = !was_quoted && value == dialect.null;
                values.push((!null).then(|| std::mem::take(&mut value)));
                value.clear();
                was_quoted = false;
            }
            Some(c) => value.push(c),
            None => {
                let null = !was_quoted && value == dialect.null;
                values.push((!null).then_some(value));
                return Ok(values);
            }
        }
    }
}
