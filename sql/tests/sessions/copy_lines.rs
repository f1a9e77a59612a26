//! How COPY splits lines of the text and CSV formats.

use std::borrow::Cow;

use sql::encoding::Encoding;
use sql::error::SqlResult;
use sql::session::copy_lines::Dialect;
use sql_parse::CopyOptions;

fn dialect(format: &str) -> Dialect {
    let options = CopyOptions { format: Some(format.into()), ..CopyOptions::default() };
    Dialect::new(&options, true, Encoding::UTF8).expect("a known format")
}

fn split(line: &str, dialect: &Dialect) -> SqlResult<Vec<Option<String>>> {
    Ok(dialect.split(line)?.into_iter().map(|field| field.map(Cow::into_owned)).collect())
}

#[test]
fn text_has_escapes_and_nulls() {
    let values = split("a\\tb\t\\N\t\t\\\\N", &dialect("text")).unwrap();
    let wanted = [Some("a\tb"), None, Some(""), Some("\\N")];
    assert_eq!(values, wanted.map(|value| value.map(str::to_owned)));
}

#[test]
fn text_has_numeric_escapes() {
    let values = split("\\x41\\101\\x4g\t\\xg\\8\t\\xc3\\xa4\\303\\266", &dialect("text"));
    let wanted = ["AA\u{4}g", "xg8", "äö"].map(|value| Some(value.to_owned()));
    assert_eq!(values.unwrap(), wanted);
    for text in ["\\xff", "\\0", "\\xc3"] {
        assert_eq!(split(text, &dialect("text")).unwrap_err().state.as_str(), "22021");
    }
}

#[test]
fn csv_has_an_escape_of_its_own() {
    let escape = Some("\\".to_owned());
    let options = CopyOptions { format: Some("csv".into()), escape, ..CopyOptions::default() };
    let dialect = Dialect::new(&options, true, Encoding::UTF8).unwrap();
    let values = split("\"a\\\"b\\\\\\c\",\\", &dialect).unwrap();
    let wanted = [Some("a\"b\\\\c"), Some("\\")];
    assert_eq!(values, wanted.map(|value| value.map(str::to_owned)));
}

#[test]
fn csv_has_quotes_and_nulls() {
    let values = split("1,,\"\",\"a \"\"b\"\", c\"", &dialect("csv")).unwrap();
    let wanted = [Some("1"), None, Some(""), Some("a \"b\", c")];
    assert_eq!(values, wanted.map(|value| value.map(str::to_owned)));
    assert_eq!(split("\"a", &dialect("csv")).unwrap_err().state.as_str(), "22P04");
}
