//! Tests of `jsonb` documents and `jsonpath`.

use sql_values::error::SqlState;
use sql_values::types::json::{Document, Json, MAX_DEPTH, Writer};
use sql_values::types::jsonpath::Path;

fn shown(text: &str) -> String {
    let document = Document::parse(text).unwrap();
    let mut out = String::new();
    document.json().write(&mut out);
    out
}

#[test]
fn keys_are_unique_and_sorted_and_numbers_keep_their_scale() {
    let cases = [
        (
            " { \"bb\" : 1 , \"a\":[ 1.50,-0 , 1e3,1E-2], \"bb\":{} } ",
            r#"{"a": [1.50, 0, 1000, 0.01], "bb": {}}"#,
        ),
        (r#"{"b":1,"a":2,"b":3,"a":4}"#, r#"{"a": 4, "b": 3}"#),
        (
            r#"{"b":1,"a":{"d":1,"c":[{}]},"b":[{"z":1,"y":2}]}"#,
            r#"{"a": {"c": [{}], "d": 1}, "b": [{"y": 2, "z": 1}]}"#,
        ),
        (r#""\u00e9\ud83d\ude00\n\u0001\/""#, "\"é😀\\n\\u0001/\""),
        ("null", "null"),
    ];
    for (text, expected) in cases {
        assert_eq!(shown(text), expected);
        assert_eq!(shown(expected), expected);
    }
}

#[test]
fn nesting_is_limited() {
    let nested = |depth: usize| "[".repeat(depth) + &"]".repeat(depth);
    let deepest = Document::parse(&nested(MAX_DEPTH)).unwrap();
    assert!(deepest.json().compare(deepest.json()).is_eq());
    assert_eq!(shown(&nested(MAX_DEPTH)), nested(MAX_DEPTH));
    let error = Document::parse(&nested(MAX_DEPTH + 1)).unwrap_err();
    assert_eq!(error.state, SqlState::STATEMENT_TOO_COMPLEX);
    let mut writer = Writer::default();
    writer.array();
    writer.copy(deepest.json());
    writer.end();
    // Wrapping a copied value may exceed the depth limit, which applies again when its text is
    // parsed.
    assert!(writer.finish().is_ok());
}

#[test]
fn damaged_documents_do_not_panic() {
    let whole = Document::parse(r#"{"a":[1,"b",{"c":null}],"d":2.5}"#).unwrap().into_bytes();
    let mut state = 7u64;
    for _ in 0..20_000 {
        let mut next = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 33) as usize
        };
        let mut bytes = whole.to_vec();
        for _ in 0..1 + next() % 3 {
            let at = next() % bytes.len();
            bytes[at] = next() as u8 & 0x87;
        }
        bytes.truncate(next() % (bytes.len() + 1));
        let json = Json::of(&bytes);
        let mut out = String::new();
        json.write(&mut out);
        assert!(json.compare(json).is_eq());
        assert!(json.get("a").and_then(|a| a.at(-1)).is_none_or(|last| last.bytes().len() < 99));
    }
}

#[test]
fn deep_paths_are_refused_and_long_ones_round_trip() {
    for text in [
        "(".repeat(20_000) + "$",
        "-".repeat(20_000) + "1",
        "1".to_owned() + &"+1".repeat(20_000),
        "$".to_owned() + &"?(@".repeat(20_000),
        "$".to_owned() + &"[$".repeat(20_000),
        "$==1".to_owned() + &"&&$==1".repeat(20_000),
    ] {
        let error = Path::parse(&text).unwrap_err();
        assert_eq!(error.state, SqlState::STATEMENT_TOO_COMPLEX, "{}", &text[..10]);
    }
    let long = "$".to_owned() + &".a".repeat(20_000);
    let shown = Path::parse(&long).unwrap().to_string();
    assert_eq!(Path::parse(&shown).unwrap().to_string(), shown);
}

#[test]
fn the_measured_size_of_a_document_is_a_close_bound() {
    let long = format!("\"{}\"", "x".repeat(200));
    for item in ["1", "-1.5e300", "12345.67891", "[]", r#"{"b":null,"a":"\u00e9"}"#, long.as_str()]
    {
        let text = format!("[{}]", [item; 50].join(","));
        let size = Document::parse(&text).unwrap().into_bytes().len();
        assert!((size..2 * size).contains(&Document::parsed_bytes(&text)), "{item}");
    }
}

#[test]
fn integers_are_written_as_their_text_parses() {
    for value in [0, 1, -1, 9_999, 10_000, -10_001, 100_000_000, 100_000_007, i64::MIN, i64::MAX] {
        let mut writer = Writer::default();
        writer.integer(value);
        assert_eq!(writer.finish().unwrap(), Document::parse(&value.to_string()).unwrap());
    }
}

#[test]
fn numbers_sort_by_value() {
    let all = ["-2", "-1", "0", "0.0", "0.00001", "0.5", "1", "1.00", "1.5", "256", "1e4", "10001"];
    let read = |text: &str| (Document::parse(text).unwrap(), text.parse::<f64>().unwrap());
    for (a, x) in all.map(read) {
        for (b, y) in all.map(read) {
            assert_eq!(a.json().compare(b.json()), x.total_cmp(&y), "{x} and {y}");
        }
    }
}
