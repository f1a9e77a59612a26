//! `testdata/logic/regex_rules.slt` compares the results with PostgreSQL's.

use sql_catalog::function::EvalContext;
use sql_functions::regular::{
    Expression, Groups, Matches, Purpose, RegexOptions, cached_bytes, is_match,
};
use sql_values::case::CaseRules;
use sql_values::error::{SqlResult, SqlState};
use sql_values::interrupt::Interrupt;
use sql_values::memory::Pool;

use super::golden::context;

fn within<T>(work: u32, bytes: usize, run: impl FnOnce(&EvalContext<'_>) -> T) -> T {
    run(&context(&Interrupt::bounded(work), &Pool::new(bytes)))
}

/// Returns the groups of the first match.
fn find(ctx: &EvalContext<'_>, pattern: &str, text: &str) -> SqlResult<Option<Groups>> {
    let expression = Expression::of(ctx, pattern, RegexOptions::default(), Purpose::Find)?;
    let mut matches = Matches::new(ctx, &expression, text, 0)?;
    matches.next(ctx)?.map(|whole| matches.groups(ctx, whole)).transpose()
}

fn found(pattern: &str, text: &str) -> Option<String> {
    let groups = within(u32::MAX, usize::MAX, |ctx| find(ctx, pattern, text)).unwrap()?;
    Some(text[groups[0].clone()?].to_owned())
}

#[test]
fn lookarounds_and_backreferences() {
    for (pattern, text, expected) in [
        (r"(a|bc)\1", "abcbca", Some("bcbc")),
        (r"^(\w+)( \1)+$", "abc abc abc", Some("abc abc abc")),
        (r"^(\w+)( \1)+$", "abc abd abc", None),
        (r"(?i)(ab)\1", "xABab", Some("ABab")),
        (r"a(?=b)b*", "aabb", Some("abb")),
        (r"a(?!b)b*", "abac", Some("a")),
        (r"(?<=foo)b+", "bfoobar", Some("b")),
        (r"(?<![xy])y+", "xyyzyy", Some("yy")),
        (r"(^(?!aa)(?!bb))+", "bb x", None),
        (r"x(?=(a|b))(c|b)\1", "xbb", Some("xbb")),
        (r"(a*)*\1b", "aab", Some("aab")),
        (r"(.)\1{2,3}?", "abbbb", Some("bbb")),
        (r"[(?=](.)\1", "(aa", Some("(aa")),
    ] {
        assert_eq!(found(pattern, text).as_deref(), expected, "{pattern} in {text}");
    }
    let error = within(u32::MAX, usize::MAX, |ctx| find(ctx, r"(?=(a+))b\1", "")).unwrap_err();
    assert_eq!(error.message, "invalid regular expression: invalid backreference number");
}

#[test]
fn common_forms_that_postgresql_refuses_are_accepted() {
    for (pattern, text, expected) in [
        (r"^a{1,1000}\z", "aaa", "aaa"),
        (r"\p{Lu}\P{Lu}+", "aÉté", "Été"),
        (r"(?P<first>a)(?<second>b)\2", "abb", "abb"),
        (r"a(?i:b)c(?i)d", "aBCd aBcD", "aBcD"),
        (r"\x{e9}[a-z0-9-_]*+", "éa-_", "éa-_"),
        (r"^*[[:^digit:]]", "1a", "a"),
    ] {
        assert_eq!(found(pattern, text).as_deref(), Some(expected), "{pattern}");
    }
}

#[test]
fn the_fast_path_agrees_with_the_search() {
    let filler = "lorem ipsum dolor sit amet ".repeat(60);
    let texts = [
        String::new(),
        format!("abc{filler}abcabc{filler}x1y22z333"),
        format!("ä{filler}öß 12 αβγ"),
        "ab".repeat(1_000),
        "\n".repeat(2_000),
        filler,
    ];
    let patterns = r"abc a+ [0-9]+ ^lorem amet\s$ (ab)+$ x* d.l (ipsum|dolor) \mdolor\M [^a-z] \Yß\y
        i(p|t)+ β \s+l (a|ab)(c|bcd)? ^$ \Aa c\Z (?n)^$ (?i)ÖSS|Ä [\ud800-\udfff]";
    within(u32::MAX, usize::MAX, |ctx| {
        for pattern in patterns.split_whitespace() {
            let [quick, plain] = [Purpose::Test, Purpose::Find].map(|purpose| {
                Expression::of(ctx, pattern, RegexOptions::default(), purpose).unwrap()
            });
            assert!(quick.has_quick_test() && !plain.has_quick_test(), "{pattern}");
            for text in &texts {
                let expected = find(ctx, pattern, text).unwrap().is_some();
                assert_eq!(is_match(ctx, &quick, text).unwrap(), expected, "{pattern}");
                assert_eq!(is_match(ctx, &plain, text).unwrap(), expected, "{pattern}");
            }
        }
    });
}

#[test]
fn searches_that_would_take_hours_are_stopped() {
    let noise: String =
        (0..1_u64 << 18).map(|at| if (at * at / 7) % 3 == 0 { '0' } else { '1' }).collect();
    for (pattern, text) in [
        (r"(a*)*(a*)*(a*)*\1\2\3\1c".to_owned(), format!("{}bc", "a".repeat(20_000)).repeat(100)),
        (format!("{}$", "(a*)".repeat(3_000)), "a".repeat(100_000)),
        ("1[01]{200}x[01]{200}1".to_owned(), noise.repeat(8)),
        ("(?=1)".repeat(5_000), noise),
    ] {
        let error = within(2_000, usize::MAX, |ctx| find(ctx, &pattern, &text)).unwrap_err();
        assert_eq!(error.state, SqlState::PROGRAM_LIMIT_EXCEEDED, "{}", &pattern[..20]);
    }
}

#[test]
fn compiling_is_charged_and_the_cache_counts_bytes() {
    let state = |bytes, pattern: &str| {
        within(u32::MAX, bytes, |ctx| find(ctx, pattern, "a"))
            .map(drop)
            .map_err(|error| error.state)
    };
    assert_eq!(state(1 << 20, r"(?:\w{141}){141}"), Err(SqlState::OUT_OF_MEMORY));
    assert_eq!(
        state(usize::MAX, "((a{255}){255}){255}"),
        Err(SqlState::INVALID_REGULAR_EXPRESSION)
    );
    for number in 0..6 {
        state(32 << 20, &format!(r"(?=a)(?:\w{{400}}){{400}}{number}")).unwrap();
        assert!(cached_bytes() <= 16 << 20);
    }
}

#[test]
fn every_class_is_defined_under_every_collation() {
    let names =
        "alnum alpha ascii blank cntrl digit graph lower print punct space upper word xdigit";
    for rules in [CaseRules::Ascii, CaseRules::Database, CaseRules::Icu] {
        let options = RegexOptions::of("", rules).unwrap();
        for name in names.split(' ') {
            let pattern = format!("[[:{name}:]]");
            let compiles = within(u32::MAX, usize::MAX, |ctx| {
                Expression::of(ctx, &pattern, options, Purpose::Find).is_ok()
            });
            assert!(compiles, "{name} {rules:?}");
        }
    }
}
