//! One history per anomaly, and a comparison with an independent checker.

use std::time::Duration;

use super::*;
use crate::history::Recorder;
use crate::value::read_all;

/// Builds a history of concurrent transactions. A `fail` or `info` prefix sets the outcome.
fn overlapping(txns: &[&str]) -> History {
    recorded(txns, true)
}

/// Builds a history of sequential transactions.
fn in_turn(txns: &[&str]) -> History {
    recorded(txns, false)
}

fn recorded(txns: &[&str], overlap: bool) -> History {
    let now = Duration::ZERO;
    let mut recorder = Recorder::new(txns.len());
    let invoke = |recorder: &mut Recorder, worker: usize| {
        let text = txns[worker].trim_start_matches("fail ").trim_start_matches("info ");
        // A list on the outermost level would be taken for a history.
        let value = read_all(&format!("[{text}]")).expect("it is EDN").remove(0);
        recorder.invoke(worker, now, "txn", value.clone());
        value
    };
    let complete = |recorder: &mut Recorder, worker: usize, value| match txns[worker] {
        text if text.starts_with("fail") => recorder.fail(worker, now, "said so"),
        text if text.starts_with("info") => recorder.info(worker, now, "nobody knows"),
        _ => recorder.ok(worker, now, value),
    };
    if overlap {
        let values: Vec<_> = (0..txns.len()).map(|worker| invoke(&mut recorder, worker)).collect();
        for (worker, value) in values.into_iter().enumerate() {
            complete(&mut recorder, worker, value);
        }
    } else {
        for worker in 0..txns.len() {
            let value = invoke(&mut recorder, worker);
            complete(&mut recorder, worker, value);
        }
    }
    recorder.finish(now)
}

/// Returns the anomalies found and the models that allow them.
fn judged(history: &History) -> (String, String) {
    let analysis = analyse(history).expect("it can be judged");
    let found: Vec<String> = analysis.counts.keys().map(Phenomenon::to_string).collect();
    let short = ["rc", "rr", "si", "s", "lk", "ss"];
    let allowed =
        Model::ALL.into_iter().zip(short).filter(|((_, model), _)| analysis.allows(*model));
    let allowed: Vec<&str> = allowed.map(|(_, short)| short).collect();
    (found.join(" "), allowed.join(" "))
}

fn shows(history: &History, found: &str, allowed: &str) {
    assert_eq!(judged(history), (found.to_owned(), allowed.to_owned()));
}

#[test]
fn each_anomaly_of_lists_has_its_name() {
    let skew = ["[[:r 1 []] [:r 2 []] [:append 1 1]]", "[[:r 1 []] [:r 2 []] [:append 2 1]]"];
    shows(&overlapping(&skew), "G2-item", "rc si");
    let fork =
        ["[[:append 1 1]]", "[[:append 2 1]]", "[[:r 1 [1]] [:r 2 []]]", "[[:r 1 []] [:r 2 [1]]]"];
    shows(&overlapping(&fork), "G-nonadjacent", "rc");
    let lost = ["[[:r 1 []] [:append 1 1]]", "[[:r 1 []] [:append 1 2]]", "[[:r 1 [1 2]]]"];
    shows(&overlapping(&lost), "lost-update G-single", "rc");
    let writes = [
        "[[:append 1 1] [:append 2 1]]",
        "[[:append 1 2] [:append 2 2]]",
        "[[:r 1 [1 2]]]",
        "[[:r 2 [2 1]]]",
    ];
    shows(&overlapping(&writes), "G0", "");
    let circular = ["[[:append 1 1] [:r 2 [1]]]", "[[:append 2 1] [:r 1 [1]]]"];
    shows(&overlapping(&circular), "G1c", "");
    shows(&overlapping(&["fail [[:append 1 1]]", "[[:r 1 [1]]]"]), "G1a", "");
    shows(&overlapping(&["info [[:append 1 1]]", "[[:r 1 [1]]]"]), "", "rc rr si s lk ss");
    shows(&overlapping(&["[[:r 1 [7]]]"]), "garbage-read", "");
    shows(&overlapping(&["[[:append 1 1] [:r 1 [1 1]]]"]), "duplicate-elements", "");
    let orders = ["[[:append 1 1]]", "[[:append 1 2]]", "[[:r 1 [1 2]]]", "[[:r 1 [2]]]"];
    assert!(judged(&overlapping(&orders)).0.contains("incompatible-order"));
    let built = ["fail [[:append 1 1]]", "[[:append 1 2]]", "[[:r 1 [1 2]]]"];
    shows(&overlapping(&built), "G1a dirty-update", "");
    shows(&overlapping(&["[[:r 1 [1]] [:append 1 1]]"]), "future-read", "");
    let parts = ["[[:append 1 1] [:append 1 2]]", "[[:r 1 [1]]]", "[[:r 1 [1 2]]]"];
    shows(&overlapping(&parts), "G1b G-single", "");
    let moved = ["[[:r 1 []] [:r 1 [1]]]", "[[:append 1 1]]"];
    shows(&overlapping(&moved), "internal G-single", "rc");
}

#[test]
fn real_time_counts_for_keys_and_for_all() {
    shows(
        &in_turn(&["[[:append 1 1]]", "[[:r 1 []]]"]),
        "stale-key G-single-realtime",
        "rc rr si s",
    );
    shows(&in_turn(&["[[:append 1 1]]", "[[:r 1 [1]]]"]), "", "rc rr si s lk ss");
    // Lost: it was acknowledged, and is not there.
    let lost = ["[[:append 1 1]]", "[[:append 1 2]]", "[[:r 1 [2]]]"];
    assert!(judged(&in_turn(&lost)).0.contains("stale-key"));
    // The reader sees the second of two writes to different keys, and not the first.
    let now = Duration::ZERO;
    let mut recorder = Recorder::new(2);
    let value = |text: &str| read_all(&format!("[{text}]")).expect("it is EDN").remove(0);
    recorder.invoke(0, now, "txn", value("[[:r 1 nil] [:r 2 nil]]"));
    for write in ["[[:append 1 1]]", "[[:append 2 1]]"] {
        recorder.invoke(1, now, "txn", value(write));
        recorder.ok(1, now, value(write));
    }
    recorder.ok(0, now, value("[[:r 1 []] [:r 2 [1]]]"));
    shows(&recorder.finish(now), "G-single-process", "rc rr si s lk");
}

#[test]
fn each_anomaly_of_registers_has_its_name() {
    let skew = ["[[:r 1 nil] [:r 2 nil] [:w 1 1]]", "[[:r 1 nil] [:r 2 nil] [:w 2 1]]"];
    shows(&overlapping(&skew), "G2-item", "rc si");
    let fork = ["[[:w 1 1]]", "[[:w 2 1]]", "[[:r 1 1] [:r 2 nil]]", "[[:r 1 nil] [:r 2 1]]"];
    shows(&overlapping(&fork), "G-nonadjacent", "rc");
    shows(&overlapping(&["[[:w 1 1] [:r 2 1]]", "[[:w 2 1] [:r 1 1]]"]), "G1c", "");
    shows(&overlapping(&["fail [[:w 1 1]]", "[[:r 1 1]]"]), "G1a", "");
    shows(&overlapping(&["[[:w 1 1] [:w 1 2]]", "[[:r 1 1]]"]), "G1b", "");
    shows(&overlapping(&["[[:w 1 1] [:r 1 nil]]"]), "internal", "rc");
    let stale = ["[[:w 1 1]]", "[[:w 1 2]]", "[[:r 1 1]]"];
    shows(&in_turn(&stale), "G0-realtime G-single-realtime", "rc rr si s lk");
    shows(&overlapping(&stale), "", "rc rr si s lk ss");
}

#[test]
fn cycle_is_explained_step_by_step() {
    let skew = ["[[:r 1 []] [:append 2 1]]", "[[:r 2 []] [:append 1 1]]"];
    let analysis = analyse(&overlapping(&skew)).expect("it can be judged");
    let expected = "G2-item: T1 before T2 before T1\n  \
        T1: [0..2] process 0: read 1: [], append 1 to 2\n  \
        T2: [1..3] process 1: read 2: [], append 1 to 1\n  \
        rw: T2 appended 1 to key 1 after the [] that was read by T1\n  \
        rw: T1 appended 1 to key 2 after the [] that was read by T2";
    assert_eq!(analysis.verdict(Model::Serializable), Verdict::Invalid(vec![expected.into()]));
    assert_eq!(analysis.verdict(Model::SnapshotIsolation), Verdict::Valid);
}

#[test]
fn uninformative_history_is_unknown() {
    let unknown =
        |history: &History| matches!(check(history, Model::Serializable), Verdict::Unknown(_));
    assert!(unknown(&overlapping(&[])));
    assert!(unknown(&overlapping(&["fail [[:append 1 1]]"])));
    assert!(unknown(&overlapping(&["[[:append 1 1]]", "[[:append 1 1]]"])));
    assert!(unknown(&overlapping(&["[[:append 1 1]]", "[[:w 2 1]]"])));
    assert!(unknown(&overlapping(&["[[:cas 1 1]]"])));
}

/// Compares verdicts with the `adya` crate, on serializable histories and four weaker kinds.
#[test]
fn independent_checker_agrees_on_a_thousand_histories() {
    use adya::r#gen::{GenOpts, Kind as Objects};
    use adya::sim::{Isolation, SimOpts};
    let levels = [
        Isolation::Serializable,
        Isolation::Serializable,
        Isolation::Serializable,
        Isolation::Serializable,
        Isolation::SnapshotIsolation,
        Isolation::ReadCommitted,
        Isolation::ReadUncommitted,
        Isolation::LostUpdate,
    ];
    let (mut invalid, mut differences) = (0, Vec::new());
    for seed in 0..1_000 {
        let isolation = levels[seed as usize % levels.len()];
        let lists = seed % 3 > 0;
        let kind = if lists { Objects::ListAppend } else { Objects::RwRegister };
        let generator = GenOpts { kind, key_count: 3, ..GenOpts::default() };
        let options = SimOpts { isolation, txns: 40, r#gen: generator, seed, ..SimOpts::default() };
        let text = adya::sim::run(&options);
        let analysis = analyse(&History::read(&text).expect("it is a history")).expect("of lists");
        let history = adya::History::from_json(&text).expect("it is a history");
        for (name, model) in Model::ALL {
            if model == Model::LinearizableKeys {
                continue;
            }
            let options = adya::Opts {
                models: vec![name.into()],
                wfr_keys: true,
                linearizable_keys: model == Model::StrictSerializable,
                ..adya::Opts::default()
            };
            let workload =
                if lists { adya::Workload::ListAppend } else { adya::Workload::RwRegister };
            let report = adya::check(&history, workload, &options);
            let expected = report.valid != adya::Valid::False;
            invalid += u64::from(!expected);
            // `adya` allows internal anomalies under repeatable read.
            let counts = |phenomenon: &&Phenomenon| {
                model != Model::RepeatableRead || **phenomenon != Phenomenon::Internal
            };
            let found: Vec<&Phenomenon> = analysis.counts.keys().filter(counts).collect();
            let allows = !found.iter().any(|phenomenon| model.forbids(**phenomenon));
            if allows != expected {
                let (ours, theirs) = (&found, report.anomaly_types);
                let what = format!("{isolation:?} {seed}, {name}: {ours:?}, and adya: {theirs:?}");
                differences.push(what);
            }
        }
    }
    assert!(
        differences.is_empty(),
        "{} differences\n{}",
        differences.len(),
        differences.join("\n")
    );
    assert!(invalid > 500, "only {invalid} verdicts were against a history");
}
