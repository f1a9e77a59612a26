//! Lists in square brackets, as pandas, DuckDB and JSON write them into a CSV field.

use crate::number::Number;

/// The most dimensions that an array can have.
const MAX_DEPTH: usize = 6;

/// Returns the SQL array for a list, or `None` if the text is no list.
pub(crate) fn to_array(text: &str) -> Option<String> {
    let mut rest = text;
    let mut out = String::new();
    list(&mut rest, 1, &mut out)?;
    rest.is_empty().then_some(out)
}

enum Item<'t> {
    /// A nested list or a quoted string, as SQL.
    Written(String),
    Bare(&'t str),
}

fn list<'t>(rest: &mut &'t str, depth: usize, out: &mut String) -> Option<()> {
    *rest = rest.strip_prefix('[').filter(|_| depth <= MAX_DEPTH)?.trim_start();
    let mut items: Vec<Item<'t>> = Vec::new();
    while !rest.starts_with(']') {
        if !items.is_empty() {
            *rest = rest.strip_prefix(',')?.trim_start();
        }
        items.push(item(rest, depth)?);
        *rest = rest.trim_start();
    }
    *rest = &rest[1..];
    // Python quotes all strings, so beside another unquoted word `None` is one too.
    let is_python = items.iter().all(|item| match item {
        Item::Written(_) => true,
        Item::Bare(word) => {
            ["None", "True", "False", "nan", "inf", "-inf"].contains(word)
                || Number::parse_any(word).is_some()
        }
    });
    let items: Vec<String> = items
        .into_iter()
        .map(|item| match item {
            Item::Written(text) => text,
            Item::Bare("NULL" | "null") => "NULL".to_owned(),
            Item::Bare("None") if is_python => "NULL".to_owned(),
            Item::Bare(word) => quoted(word),
        })
        .collect();
    out.extend(["{", items.join(",").as_str(), "}"]);
    Some(())
}

fn item<'t>(rest: &mut &'t str, depth: usize) -> Option<Item<'t>> {
    match rest.chars().next()? {
        '[' => {
            let mut inner = String::new();
            list(rest, depth + 1, &mut inner)?;
            Some(Item::Written(inner))
        }
        quote @ ('\'' | '"') => Some(Item::Written(quoted(&string(rest, quote)?))),
        _ => {
            let text: &'t str = rest;
            let (word, after) = text.split_at(text.find([',', ']'])?);
            *rest = after;
            let is_plain = !word.is_empty() && !word.contains(['[', '{', '}', '\'', '"']);
            is_plain.then_some(Item::Bare(word.trim_end()))
        }
    }
}

/// Reads a quoted string with the escapes of Python and JSON.
fn string(rest: &mut &str, quote: char) -> Option<String> {
    let text = *rest;
    let mut chars = text[1..].chars();
    let mut units = Vec::<u16>::new();
    loop {
        let c = match chars.next()? {
            c if c == quote => break,
            '\\' => match chars.next()? {
                c @ ('\\' | '\'' | '"' | '/') => c,
                'b' => '\u{8}',
                'f' => '\u{c}',
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'x' => char::from_u32(hexadecimal(&mut chars, 2)?)?,
                'U' => char::from_u32(hexadecimal(&mut chars, 8)?)?,
                // JSON writes some characters as two of these.
                'u' => {
                    units.push(u16::try_from(hexadecimal(&mut chars, 4)?).ok()?);
                    continue;
                }
                _ => return None,
            },
            c => c,
        };
        units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
    }
    *rest = chars.as_str();
    String::from_utf16(&units).ok()
}

fn hexadecimal(chars: &mut std::str::Chars<'_>, digits: usize) -> Option<u32> {
    (0..digits).try_fold(0, |value: u32, _| Some(value << 4 | chars.next()?.to_digit(16)?))
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}
