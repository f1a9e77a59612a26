//! Tests that apply to every type, and those of the small families.

use std::collections::hash_map::DefaultHasher;
use std::hash::Hasher;

use sql_values::types::{
    Datum, Form, IntervalModifier, SqlType, TextFormat, TextStyle, TypeId, heap_bytes,
    partition_hash, place_between, places,
};

fn parsed(ty: SqlType, text: &str) -> Datum {
    Datum::parse_text(ty, text, &TextFormat::UTC).unwrap()
}

fn hash(ty: SqlType, value: &Datum) -> u64 {
    let mut hasher = DefaultHasher::new();
    ty.hash(value, &mut hasher);
    hasher.finish()
}

#[test]
fn equal_values_hash_alike() {
    let cases = [
        (SqlType::Numeric(None), "1.0", "1.000"),
        (SqlType::Float8, "0", "-0"),
        (SqlType::Float8, "NaN", "nan"),
        (SqlType::Char(None), "ab", "ab  "),
        (SqlType::Interval(None), "1 mon", "30 days"),
        (SqlType::Interval(None), "1 day", "24:00"),
        (TypeId::Numeric.array(), "{1.0,NULL}", "{1.00,NULL}"),
    ];
    for (ty, a, b) in cases {
        let (a, b) = (parsed(ty, a), parsed(ty, b));
        assert!(ty.compare(&a, &b).is_eq(), "{a:?} {b:?}");
        assert_eq!(hash(ty, &a), hash(ty, &b), "{a:?} {b:?}");
    }
    assert!(SqlType::Text.compare(&Datum::text("ab"), &Datum::text("ab ")).is_lt());
    assert!(
        SqlType::Float8.compare(&Datum::Float8(f64::NAN), &Datum::Float8(f64::INFINITY)).is_gt()
    );
}

#[test]
fn assignments_refuse_what_casts_cut() {
    let cases = [
        (SqlType::Varchar(Some(3)), "abcd", "abc", false),
        (SqlType::Varchar(Some(3)), "abc ", "abc", true),
        (SqlType::Varchar(Some(3)), "äöüß", "äöü", false),
        (SqlType::Char(Some(3)), "a", "a  ", true),
        (SqlType::Char(Some(3)), "abc   ", "abc", true),
        (SqlType::Char(Some(3)), "abcd", "abc", false),
    ];
    for (ty, text, expected, assignable) in cases {
        let cut = Datum::text(text).apply_modifier(ty, true).unwrap();
        assert_eq!(cut, Datum::text(expected));
        match Datum::text(text).apply_modifier(ty, false) {
            Ok(value) => assert!(assignable && value == cut, "{text}"),
            Err(error) => {
                assert!(!assignable, "{text}");
                assert_eq!(error.state.as_str(), "22001");
                assert_eq!(error.message, format!("value too long for type {}", ty.name()));
            }
        }
    }
    let error = parsed(SqlType::Numeric(None), "999.995")
        .apply_modifier(SqlType::Numeric(Some((5, 2))), true)
        .unwrap_err();
    assert_eq!(error.message, "numeric field overflow");
    assert_eq!(
        error.detail.as_deref(),
        Some("A field with precision 5, scale 2 must round to an absolute value less than 10^3.")
    );
}

#[test]
fn hostile_bytes_are_refused() {
    let mut state = 1u64;
    for _ in 0..20_000 {
        let mut next = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            state >> 33
        };
        let len = next() % 41;
        // Small numbers make lengths and counts that nearly fit.
        let mut byte = || if next() % 2 == 0 { next() as u8 & 3 } else { next() as u8 };
        let bytes: Vec<u8> = (0..len).map(|_| byte()).collect();
        for ty in SqlType::all() {
            // Every accepted value must be printable.
            if let Ok(value) = Datum::from_binary(ty, &bytes) {
                value.to_text(ty, &TextFormat::UTC);
            }
        }
    }
    let claims_too_much =
        [&[0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 23][..], &[0, 0x7f, 0x7f, 0x7f], &[0, 0, 0, 1]]
            .concat();
    let array = TypeId::Int4.array();
    assert_eq!(Datum::from_binary(array, &claims_too_much).unwrap_err().state.as_str(), "08P01");
    assert_eq!(Datum::from_binary(SqlType::Text, &[0xff]).unwrap_err().state.as_str(), "22021");
    assert_eq!(Datum::from_binary(SqlType::Int4, &[0; 5]).unwrap_err().state.as_str(), "22P03");
}

/// Checks that I/O, ordering and hashing are consistent for every type and its array type.
#[test]
fn examples_of_every_type_round_trip_and_sort() {
    for ty in SqlType::all() {
        let examples: Vec<String> = match ty.element() {
            Some(element) if matches!(ty, SqlType::Array(_)) => {
                let texts = element.def().examples.iter();
                let values = texts.map(|text| vec![parsed(element, text)]);
                values.map(|v| Datum::Array(v.into()).to_text(ty, &TextFormat::UTC)).collect()
            }
            _ => ty.def().examples.iter().map(|text| (*text).to_owned()).collect(),
        };
        assert!(!examples.is_empty() || ty.element().unwrap_or(ty).def().pseudo, "{ty:?}");
        let mut before: Option<Datum> = None;
        for text in examples {
            let value = parsed(ty, &text);
            assert_eq!(value.to_text(ty, &TextFormat::UTC), text, "{ty:?}");
            let again = Datum::from_binary(ty, &value.to_binary(ty)).unwrap();
            assert!(ty.compare(&again, &value).is_eq(), "{ty:?} {text}");
            assert_eq!(again.to_text(ty, &TextFormat::UTC), text, "{ty:?}");
            assert_eq!(hash(ty, &again), hash(ty, &value), "{ty:?} {text}");
            if let Some(before) = before.replace(value.clone()) {
                assert!(ty.compare(&before, &value).is_lt(), "{ty:?} {text}");
                assert!(ty.compare(&value, &before).is_gt(), "{ty:?} {text}");
            }
            // Without a known type, a value is printed by its natural type, so the forms must
            // agree.
            let shares_form = matches!(ty.form(), Form::Padded | Form::Multirange);
            assert_eq!(value.natural_type().form() == ty.form(), !shares_form, "{ty:?}");
        }
    }
}

/// Oids and names must be unique.
#[test]
fn type_oids_and_names_are_unique() {
    let mut oids = std::collections::BTreeSet::new();
    let mut names = std::collections::BTreeSet::new();
    for id in TypeId::ALL {
        let def = id.def();
        assert_eq!(TypeId::of(def.ty), Some(*id));
        assert_eq!(def.ty.typmod(), -1);
        assert!(oids.insert(def.oid), "{id:?}");
        assert!(def.array_oid == 0 || oids.insert(def.array_oid), "{id:?}");
        let others = def.aliases.iter().chain([&def.name]);
        assert!(others.into_iter().all(|name| names.insert(*name)), "{id:?}");
        let modifier = def.modifier.map_or(&[][..], |modifier| &modifier.functions);
        // As in PostgreSQL, `refcursor` uses the I/O functions of `text`.
        if *id == TypeId::Refcursor {
            assert_eq!(def.functions, TypeId::Text.def().functions);
            continue;
        }
        // All range types share their I/O functions.
        let is_range = matches!(def.form, Form::Range | Form::Multirange);
        let functions = if is_range { &[][..] } else { &def.functions };
        // Oid 0 means no function. For example, `trigger` has no send function.
        for (oid, name) in functions.iter().chain(modifier).filter(|(oid, _)| *oid > 0) {
            assert!(oids.insert(*oid) && names.insert(name), "{id:?} {name}");
        }
    }
}

#[test]
fn every_type_is_found_again_by_its_oid_and_names() {
    for ty in SqlType::all() {
        assert_ne!(ty.oid(), 0, "{ty:?}");
        assert_eq!(SqlType::from_oid(ty.oid()), Some(ty));
        assert_eq!(SqlType::from_any_name(&ty.name()), Some(ty), "{}", ty.name());
        if ty != SqlType::InternalChar && !matches!(ty, SqlType::Array(_)) {
            assert_eq!(SqlType::from_any_name(&ty.typname()), Some(ty), "{}", ty.typname());
        }
        if let Some(array) = ty.array() {
            assert_eq!(array.element(), Some(ty));
        }
    }
    assert_eq!(SqlType::from_oid(0), None);
    assert_eq!(SqlType::from_name("int[]").map(SqlType::oid), Some(1007));
    assert_eq!(TypeId::Text.array().typname(), "_text");
}

fn interval(fields: i32, digits: i32) -> SqlType {
    SqlType::Interval(IntervalModifier::of_typmod((fields << 16) | digits))
}

#[test]
fn modifiers_are_postgresqls() {
    let cases = [
        (SqlType::Numeric(Some((10, 2))), 655_366, "numeric(10,2)"),
        (SqlType::Numeric(Some((3, -2))), 198_658, "numeric(3,-2)"),
        (SqlType::Varchar(Some(20)), 24, "character varying(20)"),
        (SqlType::Char(Some(1)), 5, "character(1)"),
        (SqlType::Time(Some(0)), 0, "time(0) without time zone"),
        (SqlType::TimestampTz(Some(3)), 3, "timestamp(3) with time zone"),
        (interval(1032, 1), (1032 << 16) | 1, "interval day to hour(1)"),
        (interval(0x7fff, 2), (0x7fff << 16) | 2, "interval(2)"),
        (interval(4, 0xffff), (4 << 16) | 0xffff, "interval year"),
        (SqlType::Varchar(Some(2)).array_of().unwrap(), 6, "character varying(2)[]"),
        (SqlType::Time(Some(3)).array_of().unwrap(), 3, "time(3) without time zone[]"),
    ];
    for (ty, typmod, name) in cases {
        assert_eq!(ty.typmod(), typmod);
        assert_eq!(ty.base().with_typmod(typmod), ty);
        assert_eq!(ty.name(), name);
    }
    assert_eq!(SqlType::Int4.typmod(), -1);
    assert_eq!(SqlType::Varchar(Some(5)).with_typmod(-1), SqlType::Varchar(None));
}

#[test]
fn the_estimate_covers_the_text_of_every_type_at_every_depth() {
    for ty in SqlType::all() {
        for example in ty.def().examples {
            let Ok(mut value) = Datum::parse_text(ty, example, &TextFormat::UTC) else {
                continue;
            };
            for depth in 0..8 {
                let text = value.to_text(value.natural_type(), &TextFormat::UTC);
                let estimate = value.shown_bytes(TextStyle::DEFAULT);
                assert!(text.len() <= estimate, "{example} at depth {depth}: {estimate}");
                value = Datum::record(vec![value, Datum::text("a \"b\"")]);
            }
        }
    }
}

#[test]
fn a_record_that_repeats_its_parts_is_measured_without_visiting_them() {
    let mut value = Datum::Int4(1);
    for _ in 0..100 {
        value = Datum::record(vec![value; 10]);
    }
    assert_eq!((heap_bytes(&value), value.record_depth()), (1 << 36, 100));
}

#[test]
fn there_is_always_a_place_between_two() {
    for count in [0, 1, 2, 99, 100, 5_000] {
        let mut places = places(count);
        assert!(places.is_sorted_by(|a, b| a < b), "{count}");
        let mut state = 3usize;
        for _ in 0..2_000 {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695);
            // Insert at random, and repeatedly at the front, at the end and after the first
            // key.
            let at = match state >> 60 {
                0..4 => 0,
                4..8 => places.len(),
                8..12 => places.len().min(1),
                _ => (state >> 33) % (places.len() + 1),
            };
            let low = at.checked_sub(1).map_or(&[][..], |at| &places[at]);
            let place = place_between(low, places.get(at).map(Vec::as_slice));
            places.insert(at, place);
        }
        assert!(places.is_sorted_by(|a, b| a < b), "{count}");
        assert!(places.iter().all(|place| place.last() > Some(&2) && !place.contains(&0)));
    }
}

/// Expected values come from PostgreSQL 15's `satisfies_hash_partition` with modulus 10.
#[test]
fn partition_hashes_match_postgresql() {
    let rest = |value: Datum| partition_hash(&[value]) % 10;
    assert_eq!([1, 2, -5, 100_000].map(|value| rest(Datum::Int4(value))), [0, 6, 9, 9]);
    assert_eq!([1, 2, -5, 100_000].map(|value| rest(Datum::Int8(value))), [0, 6, 9, 9]);
    let texts = ["", "a", "abcdefghijkl", "abcdefghijklmnopq"];
    assert_eq!(texts.map(|text| rest(Datum::text(text))), [6, 2, 1, 2]);
    let numeric = |text| {
        let parsed = Datum::parse_text(SqlType::Numeric(None), text, &TextFormat::UTC);
        rest(parsed.unwrap())
    };
    let numbers = ["0", "1", "-12345.6700", "0.0001", "100000000"];
    assert_eq!(numbers.map(numeric), [7, 5, 5, 0, 3]);
    assert_eq!(partition_hash(&[Datum::Null]), 0);
}
