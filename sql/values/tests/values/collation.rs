//! Tests of ICU sort keys.

use sql_values::types::{COLLATION_VERSION, IcuOrder};

const TEXTS: [&str; 18] = [
    "", " ", "-a", "a", "A", "ä", "a\u{308}", "ab", "a b", "a-c", "ß", "ss", "10", "9", "z",
    "日本", "😀", "\u{1}",
];

#[test]
fn keys_are_ordered_as_their_texts() {
    for locale in [
        "und",
        "sv",
        "und-u-kn-ka-shifted",
        "und-u-ks-level1",
        "fr-CA",
        "und-u-ks-identic",
        "en-u-ka-shifted-kv-symbol",
    ] {
        for is_deterministic in [true, false] {
            let order =
                IcuOrder::of_text(IcuOrder::new(locale, is_deterministic).unwrap().text()).unwrap();
            for (a, b) in TEXTS.iter().flat_map(|a| TEXTS.iter().map(move |b| (a, b))) {
                assert_eq!(
                    order.key(a).cmp(&order.key(b)),
                    order.compare(a, b),
                    "{locale} {a} {b}"
                );
                assert_eq!(order.text_in(&order.key(a)), is_deterministic.then_some(*a));
            }
        }
    }
}

/// Sort keys are persisted. An ICU upgrade that fails this test must raise `COLLATION_VERSION`.
#[test]
fn sort_keys_are_stable() {
    let mut sum = 0u64;
    for locale in ["und", "de@collation=phonebook", "sv_SE", "ja", "zh"] {
        let order = IcuOrder::new(locale, false).unwrap();
        for letter in (' '..='\u{9fff}').step_by(3) {
            let key = order.key(letter.encode_utf8(&mut [0; 4]));
            sum = key
                .iter()
                .fold(sum, |sum, byte| sum.wrapping_mul(1_099_511_628_211) ^ u64::from(*byte));
        }
    }
    assert_eq!((COLLATION_VERSION, sum), (1, 742_986_662_350_785_224));
}
