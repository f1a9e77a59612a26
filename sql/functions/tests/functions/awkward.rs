//! Large and awkward values of every type. Each type gets those of the texts below that it can
//! parse, so a new type is covered without a change here.

use std::collections::BTreeMap;

use sql_values::types::{Array, Datum, Dimension, Form, SqlType, TextFormat};

use super::bounds::extreme;

/// Pieces that mean something to a pattern, a template or a parser. Each is repeated.
const PIECES: &[&str] = &[
    "a", "ab", "a ", "é", "ΐ", "a\u{301}", "\u{301}", "ǆ ", " ", "\n", "9", "0", "1,", "1.", "-",
    "%a", "%", "_", "a*", "(a*)", "(a|b)?", "\\w", "(?=a)", "\\&", "\\1", "\\", "(", "[", "{",
    "\"", "'", "%s", "%1$s", "%99999s", "Month", "RN", "<a ", "<a>", "a@", "a-", "a.", "a/",
    "&amp", "a & ", "a or ", "=",
];

/// Short texts that select a function's mode, and patterns that expand.
const WORDS: &[&str] = &[
    "",
    "a",
    ",",
    "g",
    "i",
    "hex",
    "base64",
    "escape",
    "day",
    "epoch",
    "UTC",
    "english",
    "sha512",
    "md5",
    "aes",
    "bf",
    "NFKD",
    "UTF8",
    "LATIN1",
    "SELECT",
    "$2a$31$aaaaaaaaaaaaaaaaaaaaaa",
    "_zzzzaaaa",
    "(a*)*\\1b",
    "(?:\\w{140}){140}",
    "((a{255}){255}){255}",
    "a[ab]{200}c",
    "(a|aa)*$",
    "%2000000000s",
    "MaxWords=100000,MinWords=99999,MaxFragments=100000",
    "s2k-count=65011712",
];

fn list(count: usize, separator: &str, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(separator)
}

/// Returns texts of about `size` bytes that are valid for some type.
fn literals(size: usize) -> Vec<String> {
    let (count, depth) = (size / 8, (size / 16).min(900));
    let same = |separator: &str, item: &str| list(count, separator, |_| item.to_owned());
    vec![
        list(count, " ", |at| format!("w{at}:{}", at % 16_000 + 1)),
        list(count / 64, " ", |at| {
            format!("w{at}:{}", list(250, ",", |it| (it + at + 1).to_string()))
        }),
        same(" <-> ", "w:*"),
        same(" & ", "w:*"),
        list(count, " | ", |at| format!("w{at}")),
        list(count, " & ", |at| format!("!w{at}:*")),
        format!("{}w{}", "(w:* <-> ".repeat(depth), ")".repeat(depth)),
        format!("[{}]", list(count, ",", |at| at.to_string())),
        format!("[{}]", same(",", "1e131000")),
        format!("[{}]", list(count / 2, ",", |at| format!("{{\"a\":[{at}]}}"))),
        format!("[{}]", list(count, ",", |at| format!("\"w{at}\""))),
        format!("{{{}}}", list(count, ",", |at| format!("\"w{at}\":{at}"))),
        format!("{}1{}", "[".repeat(depth), "]".repeat(depth)),
        format!("{}1{}", "{\"a\":".repeat(depth), "}".repeat(depth)),
        format!("\"{}\"", "a".repeat(size)),
        "$.**.**.**.**".to_owned(),
        "$[*] ? (@ == $[*] || exists($[*] ? (@ > $[*])))".to_owned(),
        "$.** ? (@ like_regex \"(a*)*\\\\1b\")".to_owned(),
        "$[*].double() * 1e131000".to_owned(),
        format!("$[{}]", same(",", "0 to last")),
        list(count, ",", |at| format!("w{at}=>v")),
        same(".", "a"),
        list(count, ".", |at| format!("w{at}")),
        format!("{}.b", same(".", "*")),
        format!("{}.b", list(20, ".", |_| "*.a".to_owned())),
        list(count, "|", |at| format!("w{at}%@*")),
        "01".repeat(size),
        format!("{}1", "0".repeat(size)),
        format!("{{{}}}", list(count, ",", |at| format!("[{},{})", 3 * at, 3 * at + 1))),
        format!("{{{}}}/1000000000", list(count, ",", |at| format!("{}:1", at + 1))),
        list(count, " ", |at| (at % 100).to_string()),
        "1e131000".to_owned(),
        "1e-16000".to_owned(),
        "-1".to_owned(),
        "0".to_owned(),
        "1".to_owned(),
        "2".to_owned(),
        "30000".to_owned(),
        "100000000".to_owned(),
        "NaN".to_owned(),
        "294276-12-31".to_owned(),
        "4713-01-01 BC".to_owned(),
    ]
}

/// The awkward values of each type.
pub(super) struct Awkward {
    size: usize,
    literals: Vec<String>,
    known: BTreeMap<SqlType, Vec<Datum>>,
}

impl Awkward {
    pub(super) fn new(size: usize) -> Awkward {
        Awkward { size, literals: literals(size), known: BTreeMap::new() }
    }

    pub(super) fn of(&mut self, ty: SqlType) -> &[Datum] {
        if !self.known.contains_key(&ty) {
            let values = self.make(ty);
            self.known.insert(ty, values);
        }
        &self.known[&ty]
    }

    fn texts(&self) -> impl Iterator<Item = String> {
        let repeated = PIECES.iter().map(|piece| piece.repeat(self.size / piece.len()));
        // A needle that almost matches everywhere.
        let needle = format!("{}b", "a".repeat(self.size / 2));
        let words = WORDS.iter().map(|word| (*word).to_owned());
        repeated.chain([needle]).chain(words).chain(self.literals.iter().cloned())
    }

    fn arrays(&mut self, element: SqlType) -> Vec<Datum> {
        let count = self.size / 8;
        let distinct = |at: usize| {
            let parsed = Datum::parse_text(element, &at.to_string(), &TextFormat::UTC);
            parsed.unwrap_or(Datum::Null)
        };
        let (ascending, descending) =
            ((1..=count).map(distinct), (count..2 * count).rev().map(distinct));
        let mut lists: Vec<Vec<Datum>> =
            vec![ascending.collect(), descending.collect(), Vec::new()];
        lists.push(vec![Datum::Null; count]);
        for value in self.of(element).iter().step_by(3) {
            // Together, the elements are about as large as one value.
            let copies = count / (1 + sql_values::memory::heap_bytes(value) / 32);
            lists.extend([vec![value.clone(); copies.max(4)], vec![value.clone(); 2]]);
        }
        let rows = Dimension { len: count as i32 / 2, lower: i32::MAX - count as i32 };
        let table =
            Array::shaped(lists[0].clone(), vec![rows, Dimension { len: 2, lower: i32::MIN }]);
        lists.into_iter().map(Array::from).chain(table).map(Datum::Array).collect()
    }

    fn make(&mut self, ty: SqlType) -> Vec<Datum> {
        if let Some(element) = ty.element() {
            return self.arrays(element);
        }
        let parse = |text: &str| Datum::parse_text(ty, text, &TextFormat::UTC).ok();
        let mut values: Vec<Datum> = match ty.form() {
            Form::Text | Form::Padded if parse("a").is_some() => {
                return self.texts().filter_map(|it| parse(&it)).collect();
            }
            Form::Bytea => {
                return self.texts().map(|it| Datum::Bytea(it.into_bytes().into())).collect();
            }
            Form::Record => {
                let nest = |inner| Datum::record(vec![inner, Datum::text("\"")]);
                vec![(0..40).fold(Datum::Null, |inner, _| nest(inner))]
            }
            _ => self.literals.iter().filter_map(|text| parse(text)).collect(),
        };
        values.extend(ty.def().examples.iter().take(3).filter_map(|text| parse(text)));
        values.extend((0..3).map(|nth| extreme(ty, nth)));
        values
    }
}
