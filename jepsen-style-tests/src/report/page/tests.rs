//! What the page and the terminal show.

use std::time::Duration;

use super::*;
use crate::client::{Access, Answer, ClientOp};
use crate::history::{Recorder, Statement};
use crate::value::Value;

/// Builds a write skew: two transactions read each other's list and append to their own.
fn skewed() -> History {
    let ms = Duration::from_millis;
    let mut recorder = Recorder::new(2);
    recorder.nemesis(ms(1), "start-pause", Value::Int(2));
    let txn = |read: u64, key: u64| ClientOp::Txn {
        accesses: vec![Access::Read { key: read }, Access::Append { key, element: 1 }],
        pause: Duration::ZERO,
    };
    let ops = [txn(1, 2), txn(2, 1)];
    for (worker, op) in ops.iter().enumerate() {
        recorder.invoke(worker, ms(2), op.f(), op.value());
    }
    for (worker, op) in ops.iter().enumerate() {
        recorder.ok(worker, ms(8), op.ok_value(&Answer::Lists(vec![Some(vec![]), None])));
    }
    recorder.nemesis(ms(9), "stop-pause", Value::Int(2));
    recorder.finish(ms(9))
}

#[test]
fn page_is_self_contained() {
    let history = skewed();
    let promise = Guarantees { model: Model::Serializable, ..Guarantees::default() };
    let part = Part::judged(Workload::ListAppend, &history, &promise);
    let page = Page {
        title: "a <b> & c".into(),
        model: Model::Serializable,
        parts: vec![part],
        violations: vec![],
        warnings: vec![],
        availability: vec!["available during a pause".into()],
        replay: "run --seed 1".into(),
    };
    let html = page.html();
    for part in [
        "a &lt;b&gt; &amp; c",
        "G2-item",
        "class=\"cycle\"",
        "pause 2",
        "during a pause",
        "run --seed 1",
    ] {
        assert!(html.contains(part), "{part} is missing");
    }
    assert!(!html.contains("http") && !html.contains("<script") && !html.contains("NaN"));
    assert_eq!(html.matches("<svg").count(), html.matches("</svg>").count());
    let text = page.text();
    assert!(text.contains("list-append: INVALID, 1 violations"), "{text}");
    assert!(
        text.contains("consistent with read-committed, snapshot-isolation; not with"),
        "{text}"
    );
}

#[test]
fn a_stale_read_has_a_timeline() {
    let ms = Duration::from_millis;
    let of = |value: i64| Value::List(vec![Value::Int(7), Value::Int(value)]);
    let mut recorder = Recorder::new(2);
    recorder.invoke(1, ms(0), "write", of(3));
    for (at, f, value) in [(1, "write", 1), (3, "write", 2), (5, "read", 1)] {
        recorder.invoke(0, ms(at), f, of(value));
        recorder.ok(0, ms(at + 1), of(value));
    }
    let history = recorder.finish(ms(9));
    let part = Part::judged(Workload::Register, &history, &Guarantees::default());
    let html = page(part).html();
    let timeline = html.split_once("<svg class=\"timeline\"").expect("it has a timeline").1;
    let picture = timeline.split_once("</svg>").expect("the picture ends").0;
    let bars = picture.split("<rect class=\"").skip(1).filter_map(|bar| bar.split('"').next());
    assert_eq!(bars.collect::<Vec<_>>(), ["fits", "fits", "broken", "beside open"]);
    assert!(picture.contains("process 0: read 1"), "{picture}");
}

fn page(part: Part<'_>) -> Page<'_> {
    Page {
        title: String::new(),
        model: Model::LinearizableKeys,
        parts: vec![part],
        violations: vec![],
        warnings: vec![],
        availability: vec![],
        replay: String::new(),
    }
}

fn page_of(workload: Workload, history: &History) -> Page<'_> {
    page(Part::judged(workload, history, &Guarantees::default()))
}

#[test]
fn a_run_without_operations_has_a_page_too() {
    let html = page_of(Workload::ListAppend, &History::default()).html();
    assert!(!html.contains("NaN") && html.contains("nothing was committed"), "{html}");
}

/// Parses operations that run one after another. Each is its outcome, two values and an error.
fn sequential(ops: &[(&str, String, String, &str)]) -> History {
    let entries = ops.iter().enumerate().map(|(process, (kind, asked, got, error))| {
        format!(
            "{{:type :invoke, :process {process}, :value {asked}}}\n\
             {{:type :{kind}, :process {process}, :value {got}, :error \"{error}\"}}\n"
        )
    });
    History::read(&String::from_iter(entries)).expect("it is a history")
}

#[test]
fn a_rare_kind_is_shown_and_indexed_beside_a_frequent_one() {
    let read = |key| ("ok", format!("[[:r {key} nil]]"), format!("[[:r {key} [7]]]"), "");
    let mut ops = Vec::from_iter((0..20).map(read));
    ops.push(("fail", "[[:append 19 7]]".into(), "[[:append 19 7]]".into(), "refused"));
    let history = sequential(&ops);
    let page = page_of(Workload::ListAppend, &history);
    let (text, html) = (page.text(), page.html());
    for expected in ["\n  G1a: 1\n    = Aborted read", "\n  G1a: T1 read 7", "\n  and 15 more\n"] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
    assert!(html.contains("<a href=\"#w0-G1a\">G1a</a>") && html.contains("Aborted read"));
    for link in html.split("href=\"#").skip(1).filter_map(|rest| rest.split('"').next()) {
        assert_eq!(html.matches(&format!(" id=\"{link}\"")).count(), 1, "{link}");
    }
    assert_eq!(html.matches("<details open>").count(), 2);
}

#[test]
fn similar_errors_are_one_cause_and_stay_text() {
    let append = |key: usize| format!("[[:append {key} 1]]");
    let errors = [
        ("fail", "40001 key 1 <b> (first)"),
        ("fail", "40001 key 22 <b> (second)"),
        ("fail", "40003 key 1 <b>"),
        ("info", "timeout\u{1b}[2J"),
    ];
    let op = |(key, (kind, error))| (kind, append(key), append(key), error);
    let history = sequential(&Vec::from_iter(errors.into_iter().enumerate().map(op)));
    let page = page_of(Workload::ListAppend, &history);
    let (text, html) = (page.text(), page.html());
    let expected = "  cause of 2 failed: 40001 key 1 <b> (first)\n  \
        cause of 1 failed: 40003 key 1 <b>\n  cause of 1 unknown: timeout\\u{1b}[2J\n";
    assert!(text.contains(expected), "{text}");
    assert!(html.contains("40001 key 1 &lt;b&gt; (first)") && !html.contains("(second)"));
}

#[test]
fn the_sql_of_a_violation_is_interleaved_and_survives_its_file() {
    let (ms, mut recorder) = (Duration::from_millis, Recorder::new(3));
    let statement = |text: &str, at: u64| {
        let answer = Some((at * 1_000_000 + 5, format!("result {at}")));
        Statement { text: text.to_owned(), sent_ns: at * 1_000_000, answer }
    };
    let sql = [[("a < 1", 2), ("third", 4)], [("second", 3), ("fourth", 5)], [("other", 2); 2]];
    (0..3).for_each(|worker| recorder.invoke(worker, ms(1), "generate", Value::Nil));
    for (worker, number) in [7, 7, 8].into_iter().enumerate() {
        recorder.sent(worker, sql[worker].map(|(text, at)| statement(text, at)).into());
        recorder.ok(worker, ms(9), Value::Int(number));
    }
    let history = recorder.finish(ms(9));
    let html = page_of(Workload::Sequence, &history).html();
    let table = html.split_once("<table class=\"sql\">").expect("it has SQL").1;
    let cells = table.split("<code>").skip(1).filter_map(|cell| cell.split('<').next());
    let expected = "a &lt; 1, result 2, second, result 3, third, result 4, fourth, result 5";
    assert_eq!(Vec::from_iter(cells).join(", "), expected);

    let mut file = Vec::new();
    history.write_statements(&mut file).expect("memory takes it");
    let file = String::from_utf8(file).expect("it is text");
    let mut read = History::from_ops(history.ops().to_vec()).expect("it is a history");
    assert_eq!(read.read_statements(&file), Ok(()));
    assert_eq!(read, history);
    assert_eq!(skewed().read_statements(&file), Err("line 1 belongs to another history".into()));
}
