//! Character encodings. Text is stored as UTF-8 and converted from and to single-byte encodings.

use std::borrow::Cow;
use std::sync::OnceLock;

use crate::error::{SqlError, SqlResult, SqlState};

/// How bytes become characters.
#[derive(Clone, Copy, Debug)]
enum Kind {
    /// Treated as UTF-8, without conversion.
    Same,
    /// An ISO 8859 encoding: control characters from 0x80 to 0x9f, and this table above them.
    Iso(&'static encoding_rs::Encoding),
    /// A code page. Its WHATWG table maps undefined bytes to control characters.
    Page(&'static encoding_rs::Encoding),
    /// Conversion is not supported.
    Absent,
}

/// PostgreSQL's encodings by number: name, aliases without punctuation, and kind.
#[rustfmt::skip]
static ALL: [(&str, &str, Kind); 42] = {
    use Kind::{Absent, Iso, Page, Same};
    use encoding_rs as web;
    [
        ("SQL_ASCII", "", Same),
        ("EUC_JP", "", Absent),
        ("EUC_CN", "", Absent),
        ("EUC_KR", "", Absent),
        ("EUC_TW", "", Absent),
        ("EUC_JIS_2004", "", Absent),
        ("UTF8", "unicode", Same),
        ("MULE_INTERNAL", "", Absent),
        ("LATIN1", "iso88591", Iso(&web::WINDOWS_1252_INIT)),
        ("LATIN2", "iso88592", Iso(&web::ISO_8859_2_INIT)),
        ("LATIN3", "iso88593", Iso(&web::ISO_8859_3_INIT)),
        ("LATIN4", "iso88594", Iso(&web::ISO_8859_4_INIT)),
        ("LATIN5", "iso88599", Iso(&web::WINDOWS_1254_INIT)),
        ("LATIN6", "iso885910", Iso(&web::ISO_8859_10_INIT)),
        ("LATIN7", "iso885913", Iso(&web::ISO_8859_13_INIT)),
        ("LATIN8", "iso885914", Iso(&web::ISO_8859_14_INIT)),
        ("LATIN9", "iso885915", Iso(&web::ISO_8859_15_INIT)),
        ("LATIN10", "iso885916", Iso(&web::ISO_8859_16_INIT)),
        ("WIN1256", "windows1256", Page(&web::WINDOWS_1256_INIT)),
        ("WIN1258", "windows1258 abc tcvn tcvn5712 vscii", Page(&web::WINDOWS_1258_INIT)),
        ("WIN866", "windows866 alt", Page(&web::IBM866_INIT)),
        ("WIN874", "windows874", Page(&web::WINDOWS_874_INIT)),
        ("KOI8R", "koi8", Page(&web::KOI8_R_INIT)),
        ("WIN1251", "windows1251 win", Page(&web::WINDOWS_1251_INIT)),
        ("WIN1252", "windows1252", Page(&web::WINDOWS_1252_INIT)),
        ("ISO_8859_5", "", Iso(&web::ISO_8859_5_INIT)),
        ("ISO_8859_6", "", Iso(&web::ISO_8859_6_INIT)),
        ("ISO_8859_7", "", Iso(&web::ISO_8859_7_INIT)),
        ("ISO_8859_8", "", Iso(&web::ISO_8859_8_INIT)),
        ("WIN1250", "windows1250", Page(&web::WINDOWS_1250_INIT)),
        ("WIN1253", "windows1253", Page(&web::WINDOWS_1253_INIT)),
        ("WIN1254", "windows1254", Page(&web::WINDOWS_1254_INIT)),
        // The WHATWG tables for this encoding and KOI8-U differ from PostgreSQL's.
        ("WIN1255", "windows1255", Absent),
        ("WIN1257", "windows1257", Page(&web::WINDOWS_1257_INIT)),
        ("KOI8U", "", Absent),
        ("SJIS", "shiftjis mskanji win932 windows932", Absent),
        ("BIG5", "win950 windows950", Absent),
        ("GBK", "win936 windows936", Absent),
        ("UHC", "win949 windows949", Absent),
        ("GB18030", "", Absent),
        ("JOHAB", "", Absent),
        ("SHIFT_JIS_2004", "", Absent),
    ]
};

/// The characters of the bytes from 0x80 on.
type Upper = [Option<char>; 128];

/// One of PostgreSQL's encodings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Encoding(usize);

impl Default for Encoding {
    fn default() -> Self {
        Encoding::UTF8
    }
}

impl Encoding {
    /// The database encoding.
    pub const UTF8: Encoding = Encoding(6);

    /// Looks up an encoding by name or alias, ignoring case and punctuation.
    pub fn named(name: &str) -> Option<Encoding> {
        let plain = |name: &str| {
            let letters = name.chars().filter(char::is_ascii_alphanumeric);
            letters.collect::<String>().to_ascii_lowercase()
        };
        let name = plain(name);
        let is_it = |(own, others, _): &(&str, &str, Kind)| {
            plain(own) == name || others.split_whitespace().any(|other| other == name)
        };
        ALL.iter().position(is_it).map(Encoding)
    }

    /// Looks up an encoding by number.
    pub fn numbered(number: i32) -> Option<Encoding> {
        usize::try_from(number).ok().filter(|at| *at < ALL.len()).map(Encoding)
    }

    /// Returns the encoding's number in the catalog.
    pub fn number(self) -> i32 {
        self.0 as i32
    }

    /// Returns the canonical name.
    pub fn name(self) -> &'static str {
        ALL[self.0].0
    }

    /// True if text in this encoding needs no conversion.
    #[inline]
    pub fn is_native(self) -> bool {
        self == Self::UTF8 || matches!(ALL[self.0].2, Kind::Same)
    }

    /// Fails with 0A000 if conversion is not supported.
    pub fn check(self) -> SqlResult<()> {
        self.upper().map(drop)
    }

    /// Returns the table for bytes from 0x80, or `None` if no conversion is needed.
    fn upper(self) -> SqlResult<Option<&'static Upper>> {
        static TABLES: [OnceLock<Upper>; ALL.len()] = [const { OnceLock::new() }; ALL.len()];
        let (web, has_controls) = match ALL[self.0].2 {
            Kind::Same => return Ok(None),
            Kind::Iso(web) => (web, true),
            Kind::Page(web) => (web, false),
            Kind::Absent => return Err(SqlError::unsupported(format!("encoding {}", self.name()))),
        };
        let of_byte = |byte: u8| match byte {
            ..0xa0 if has_controls => Some(char::from(byte)),
            _ => {
                let byte = [byte];
                let text = web.decode_without_bom_handling_and_without_replacement(&byte)?;
                text.chars().next().filter(|found| !found.is_control())
            }
        };
        let make = || std::array::from_fn(|at| of_byte(0x80 + at as u8));
        Ok(Some(TABLES[self.0].get_or_init(make)))
    }

    /// Converts to UTF-8, with at most three output bytes per input byte. UTF-8 input is not
    /// validated. Fails with 22P05 for an undefined byte.
    #[inline]
    pub fn decode(self, bytes: &[u8]) -> SqlResult<Cow<'_, [u8]>> {
        if self == Self::UTF8 { Ok(Cow::Borrowed(bytes)) } else { self.decode_other(bytes) }
    }

    fn decode_other(self, bytes: &[u8]) -> SqlResult<Cow<'_, [u8]>> {
        let Some(upper) = self.upper()? else { return Ok(Cow::Borrowed(bytes)) };
        let character = |byte: &u8| match byte.checked_sub(0x80) {
            None => Ok(char::from(*byte)),
            Some(at) => {
                upper[usize::from(at)].ok_or_else(|| untranslatable(&[*byte], self, Self::UTF8))
            }
        };
        Ok(Cow::Owned(bytes.iter().map(character).collect::<SqlResult<String>>()?.into_bytes()))
    }

    /// Converts from UTF-8. Fails with 22P05 for a character that the encoding lacks.
    pub fn encode(self, text: &str) -> SqlResult<Cow<'_, [u8]>> {
        let Some(upper) = self.upper()? else { return Ok(Cow::Borrowed(text.as_bytes())) };
        let byte = |character: char| {
            if character.is_ascii() {
                return Ok(character as u8);
            }
            let at = upper.iter().position(|known| *known == Some(character));
            let missing = || untranslatable(character.to_string().as_bytes(), Self::UTF8, self);
            at.map(|at| 0x80 + at as u8).ok_or_else(missing)
        };
        text.chars().map(byte).collect()
    }
}

fn untranslatable(bytes: &[u8], from: Encoding, to: Encoding) -> SqlError {
    let bytes: Vec<String> = bytes.iter().map(|byte| format!("{byte:#04x}")).collect();
    let text = format!(
        "character with byte sequence {} in encoding \"{}\" has no equivalent in encoding \"{}\"",
        bytes.join(" "),
        from.name(),
        to.name()
    );
    SqlError::new(SqlState::UNTRANSLATABLE_CHARACTER, text)
}
