//! Each check and each allowance, on traces that are written out and on deliberate bugs.

use std::collections::BTreeMap;

use kv::mutant::Mutant;

use super::accidents::{Accident, Difference};
use super::script::{Columns, Rule, SESSIONS, Step};
use super::trace::{Failure, Outcome, Problem, Rows, Trace, WaitGraph, deadlocked};
use super::verdict::{Allowance, Judge, Verdict};
use super::{Counts, ROUND, Script, Series, Tester, checks, shrink};

fn rows(columns: &str, rows: &[&str]) -> Rows {
    let words = |text: &str| text.split(' ').map(str::to_owned).collect();
    let (count, rows) = (rows.len() as u64, rows.iter().copied().map(words).collect());
    Rows { columns: words(columns), rows, count }
}

/// Parses steps such as `B: DELETE -> A+1 7`, which waits for A during one turn and returns the row
/// 7. A word of five characters is an SQLSTATE, and `@7` is the table's last content. `^7` sends the
/// step in turn 7.
fn run(text: &str) -> (Vec<Step>, Trace) {
    let session = |name| SESSIONS.iter().position(|it| *it == name).unwrap();
    let (mut steps, mut trace) = (Vec::new(), Trace::default());
    for (sent, line) in text.split("; ").enumerate() {
        let (step, result) = line.split_once(" -> ").unwrap_or((line, ""));
        steps.push(Step::new(session(&step[..1]), &step[3..]));
        let answer = Ok(Rows::default());
        let mut outcome = Outcome { sent, ended: sent, answer, blockers: BTreeMap::new() };
        for word in result.split_whitespace() {
            if let Some((name, turns)) = word.split_once('+') {
                outcome.ended += turns.parse::<usize>().unwrap();
                outcome.blockers.extend((sent..outcome.ended).map(|it| (it, vec![session(name)])));
            } else if let Some(row) = word.strip_prefix('@') {
                trace.contents.insert("t".into(), rows("rid", &[row]));
            } else if let Some(turn) = word.strip_prefix('^') {
                outcome.sent = turn.parse().unwrap();
                outcome.ended = outcome.sent;
            } else if word.len() == 5 {
                outcome.answer = Err(Failure::new(word, ""));
            } else {
                outcome.answer = Ok(rows("rid", &[word]));
            }
        }
        trace.outcomes.push(outcome);
    }
    (steps, trace)
}

/// PostgreSQL answers a schedule as the longest of `theirs` that it begins with, and otherwise
/// fails in every step.
fn verdict(ours: &str, theirs: &[&str]) -> Verdict {
    let (steps, ours) = run(ours);
    let reference = &mut |steps: Vec<Step>, _: &[usize]| {
        let known = theirs.iter().copied().map(run).filter(|known| steps.starts_with(&known.0));
        let failed: Vec<_> = steps.iter().map(|step| format!("{step} -> XX000")).collect();
        Ok(known.max_by_key(|known| known.0.len()).unwrap_or_else(|| run(&failed.join("; "))).1)
    };
    Judge { steps: &steps, ours: &ours, defers_checks: false, reference }.judge().unwrap().0
}

fn kind(verdict: Verdict) -> String {
    let Verdict::Differs(problem) = verdict else { panic!("{verdict:?}") };
    problem.kind
}

/// B's statement runs while A's update is open.
fn beside(statement: &str) -> String {
    format!("A: BEGIN; A: UPDATE -> 1; B: {statement}; A: COMMIT")
}

#[test]
fn rows_errors_waits_and_contents_are_compared() {
    for (ours, theirs, expected) in [
        ("A+1", "A+1 1", "other rows"),
        ("2", "1", "other rows"),
        ("A+1 40001", "A+1 1", "40001 instead of success"),
        ("1", "23503", "success instead of 23503"),
        ("23505", "23503", "23505 instead of 23503"),
        ("A+1 1", "1", "longer wait"),
        ("A+1 1", "55P03", "longer wait"),
        ("2", "A+1 1", "missing wait"),
        ("1 @1", "1 @2", "other contents"),
    ] {
        let [ours, theirs] = [ours, theirs].map(|result| beside(&format!("DELETE -> {result}")));
        assert_eq!(kind(verdict(&ours, &[&theirs])), expected, "{ours}");
        assert_eq!(verdict(&ours, &[&ours]), Verdict::Alike([].into()));
    }
}

#[test]
fn a_restart_needs_a_replay_with_the_same_result_and_a_reason_to_wait() {
    let later = |result| format!("A: BEGIN; A: UPDATE -> 1; A: COMMIT; B: DELETE -> {result}");
    let (ours, waited) = (beside("DELETE -> A+1 2"), beside("DELETE -> A+1 1"));
    assert_eq!(
        verdict(&ours, &[&waited, &later("2")]),
        Verdict::Alike([Allowance::Restart].into())
    );
    assert_eq!(kind(verdict(&ours, &[&waited, &later("3")])), "other rows");
    assert_eq!(kind(verdict(&ours, &[&waited, &later("2 @9")])), "other contents");
    assert_eq!(kind(verdict(&ours, &[&beside("DELETE -> 2"), &later("2")])), "longer wait");
}

#[test]
fn restarts_combine_in_any_order() {
    let ours = beside("UPDATE -> A+2 2; C: DELETE -> A+1 23514");
    let theirs = beside("UPDATE -> A+2 1; C: DELETE -> 23514");
    let later = |result| {
        format!("A: BEGIN; A: UPDATE -> 1; A: COMMIT; C: DELETE -> 23514; B: UPDATE -> {result}")
    };
    let only_c = "A: BEGIN; A: UPDATE -> 1; B: UPDATE -> A+1 1; A: COMMIT; C: DELETE -> 3";
    let judge = |result| verdict(&ours, &[&theirs, only_c, &later(result)]);
    assert_eq!(judge(2), Verdict::Alike([Allowance::Restart].into()));
    assert!(matches!(judge(3), Verdict::Differs(_)));
}

#[test]
fn only_the_reads_of_an_undone_transaction_need_no_serial_order() {
    let judge = |end: &str| {
        let ours = format!("{} -> {end}", beside("INSERT -> 2 @5"));
        let serial = format!("B: INSERT -> 2 @5; A: BEGIN; A: UPDATE -> 9; A: COMMIT -> {end}");
        verdict(&ours, &[&beside("INSERT -> A+1 23505"), &serial])
    };
    assert_eq!(judge("23505"), Verdict::Alike([Allowance::SerialOrder].into()));
    assert_eq!(kind(judge("")), "missing wait");
}

#[test]
fn a_step_may_overtake_one_statement_of_a_transaction_that_does_not_commit() {
    let judge = |end: &str, inserted, their_end: &str| {
        let script =
            |result| beside(&format!("SELECT -> 5; A: INSERT -> 2; B: DELETE -> {result}"));
        let later = format!(
            "A: BEGIN; A: UPDATE -> 1; B: SELECT -> 5; B: DELETE -> 3; A: INSERT -> {inserted}; \
             A: COMMIT -> {their_end}"
        );
        verdict(&format!("{} -> {end}", script("3")), &[&script("A+1 23505"), &later])
    };
    assert_eq!(judge("23505", 2, "23505"), Verdict::Alike([Allowance::SerialOrder].into()));
    assert_eq!(kind(judge("23505", 2, "")), "23505 instead of success");
    assert_eq!(kind(judge("23505", 4, "23505")), "missing wait");
    assert_eq!(kind(judge("", 2, "")), "missing wait");
}

#[test]
fn an_early_refusal_must_hold_however_the_other_transaction_ends() {
    let (ours, stand_in) = (beside("INSERT -> 23505"), beside("SELECT 1 / 0 -> 22012"));
    let judge = |after_commit, after_rollback| {
        let committed = beside(&format!("INSERT -> A+1 {after_commit}"));
        let undone =
            beside(&format!("INSERT -> A+1 {after_rollback}")).replace("COMMIT", "ROLLBACK");
        let serial = "B: INSERT -> 23505; A: BEGIN; A: UPDATE -> 1; A: COMMIT";
        verdict(&ours, &[&committed, &undone, &stand_in, serial])
    };
    assert_eq!(judge("23505", "23505"), Verdict::Alike([Allowance::ShorterWait].into()));
    assert_eq!(kind(judge("1", "23505")), "missing wait");
    assert_eq!(kind(judge("23505", "1")), "missing wait");
}

#[test]
fn a_write_that_does_not_wait_needs_a_serial_order() {
    let (ours, theirs) = (beside("DELETE -> 2 @5"), beside("DELETE -> A+1 3"));
    let serial =
        |content| format!("B: DELETE -> 2 @{content}; A: BEGIN; A: UPDATE -> 1; A: COMMIT");
    let allowed = Verdict::Alike([Allowance::SerialOrder].into());
    assert_eq!(verdict(&ours, &[&theirs, &serial(5)]), allowed);
    assert_eq!(kind(verdict(&ours, &[&theirs, &serial(6)])), "missing wait");
}

#[test]
fn do_nothing_may_skip_a_row_early_if_the_schedule_is_alike_without_that_row() {
    let insert = |rows| format!("INSERT VALUES {rows} ON CONFLICT DO NOTHING");
    let script = |rows, result: &str, seen| {
        beside(&format!("{} -> {result}; A: SELECT -> {seen}", insert(rows)))
    };
    let judge = |after_commit, seen| {
        let waited = |result| beside(&format!("{} -> A+1 {result}", insert("(1), (2)")));
        let (committed, undone) = (waited(after_commit), waited(2).replace("COMMIT", "ROLLBACK"));
        let (plain, without) = (script("(1), (2)", "A+2 2", 4), script("(2)", "2", seen));
        verdict(&script("(1), (2)", "2", 3), &[&plain, &committed, &undone, &without])
    };
    assert_eq!(judge(2, 3), Verdict::Alike([Allowance::ShorterWait].into()));
    assert_eq!(kind(judge(2, 4)), "missing wait");
    assert_eq!(kind(judge(1, 3)), "missing wait");
}

#[test]
fn a_query_that_postgresql_gets_only_after_a_needless_wait_is_undefined() {
    let ours = beside("INSERT -> 2; B: SELECT -> 3");
    let theirs = beside("INSERT -> A+1 2; B: SELECT -> ^4 4") + " -> ^3";
    let judge = |after_commit| {
        let committed = beside(&format!("INSERT -> A+1 {after_commit}"));
        let undone = beside("INSERT -> A+1 2").replace("COMMIT", "ROLLBACK");
        verdict(&ours, &[&theirs, &committed, &undone])
    };
    assert_eq!(judge(2), Verdict::Undefined(3));
    assert_eq!(kind(judge(1)), "missing wait");
}

#[test]
fn only_a_wait_for_an_unfinished_statement_on_several_rows_is_undefined() {
    let judge = |waiter: &str, wait: &str| {
        let script = |wait| beside(&format!("{waiter} -> A+2 1; C: DELETE -> {wait} 2"));
        verdict(&script(wait), &[&script("")])
    };
    assert_eq!(judge("UPDATE", "B+1"), Verdict::Undefined(3));
    assert_eq!(kind(judge("UPDATE", "A+1")), "longer wait");
    assert_eq!(kind(judge("UPDATE /* one row */", "B+1")), "longer wait");
}

#[test]
fn a_delay_does_not_hide_a_wait_for_an_unfinished_statement() {
    let ours = |wait| beside(&format!("DELETE -> A+2 23502; C: INSERT -> {wait}+1 23505"));
    let theirs = [
        &beside("DELETE -> 23502; C: INSERT -> 23505")[..],
        "A: BEGIN; A: UPDATE -> 1; C: INSERT -> 23505; A: COMMIT; B: DELETE -> 23502",
        "A: BEGIN; A: UPDATE -> 1; A: COMMIT; B: DELETE -> 23502; C: INSERT",
    ];
    assert_eq!(verdict(&ours("B"), &theirs), Verdict::Undefined(3));
    assert_eq!(kind(verdict(&ours("A"), &theirs)), "23505 instead of success");
}

#[test]
fn a_key_counts_as_unchanged_only_if_its_assignment_has_no_effect() {
    let update = |rest: &str| beside(&format!("UPDATE t SET {rest}"));
    let (ours, waited) = (update("u = 2 -> 1 @5"), update("u = 2 -> A+1 1 @6"));
    let undone = waited.replace("COMMIT", "ROLLBACK");
    let judge = |without: &str| verdict(&ours, &[&waited, &undone, &update(without)]);
    assert_eq!(judge("rid = t.rid -> 1 @5"), Verdict::Alike([Allowance::UnchangedKey].into()));
    assert_eq!(kind(judge("rid = t.rid -> 1 @7")), "missing wait");
    assert_eq!(kind(judge("rid = t.rid -> A+1 1 @5")), "missing wait");
}

#[test]
fn an_undone_assignment_has_no_effect_if_its_commit_would_have_none() {
    let run = |set: &str, lock: &str| {
        format!("A: BEGIN; A: UPDATE t SET {set} -> 1; B: SELECT NOWAIT -> {lock}; A: ROLLBACK")
    };
    let commit = |set: &str, content: &str| {
        format!("A: BEGIN; A: UPDATE t SET {set} -> 1; A: COMMIT -> @{content}")
    };
    let (theirs, without) = (run("u = 2", "55P03"), run("rid = t.rid", "1"));
    let judge = |content| {
        let commits = [commit("u = 2", "5"), commit("rid = t.rid", content)];
        verdict(&run("u = 2", "1"), &[&theirs, &without, &commits[0], &commits[1]])
    };
    assert_eq!(judge("5"), Verdict::Alike([Allowance::UnchangedKey].into()));
    assert_eq!(kind(judge("6")), "success instead of 55P03");
}

#[test]
fn a_success_in_place_of_a_violation_needs_a_serial_order() {
    let (ours, theirs) = (beside("INSERT -> A+1 2 @5"), beside("INSERT -> A+1 23503"));
    let serial =
        |content| format!("B: INSERT -> 2 @{content}; A: BEGIN; A: UPDATE -> 1; A: COMMIT");
    let allowed = Verdict::Alike([Allowance::SerialOrder].into());
    assert_eq!(verdict(&ours, &[&theirs, &serial(5)]), allowed);
    assert_eq!(kind(verdict(&ours, &[&theirs, &serial(6)])), "success instead of 23503");
    let at_once = beside("INSERT -> 23503");
    assert_eq!(kind(verdict(&ours, &[&at_once, &serial(5)])), "longer wait");
}

/// Explains a difference in the third step. PostgreSQL runs like Meridian the variants that contain
/// `mark`.
fn accident(ours: &str, theirs: &str, mark: &str) -> Option<&'static str> {
    let ((steps, ours), theirs) = (run(ours), run(theirs).1);
    let text = "setup: CREATE TABLE t (rid int REFERENCES p)\nrow: t (7)\nrow: t (8)\nA: SELECT";
    let mut script: Script = text.parse().unwrap();
    script.schedule.steps = steps;
    let problem = Problem::new("", Some(2), String::new());
    let compare = &mut |variant: &Script| {
        Ok(match variant.annotated(|_| Vec::new()).contains(mark) {
            true => (Verdict::Alike([].into()), ours.clone()),
            false => (Verdict::Differs(problem.clone()), theirs.clone()),
        })
    };
    let difference =
        Difference { script: &script, problem: &problem, ours: &ours, theirs: &theirs };
    let (Accident::Alike(name) | Accident::UpTo(_, name)) = difference.explain(compare).unwrap()?;
    Some(name)
}

#[test]
fn a_variant_must_have_meridians_outcome_and_excuses_no_longer_wait() {
    for (statement, mark, [ours, theirs], [other, its], expected) in [
        ("INSERT", "slow_t", ["A+1 1", "A+1 23503"], ["A+1 1", "23503"], "a slower statement"),
        (
            "SELECT FOR KEY SHARE",
            "SELECT FOR SHARE",
            ["2", "1"],
            ["A+1 2", "1"],
            "the version under FOR KEY SHARE",
        ),
        (
            "SELECT FOR KEY SHARE",
            "old.rid IN (8)",
            ["2", "1"],
            ["A+1 2", "1"],
            "the version under FOR KEY SHARE",
        ),
        ("DELETE", "skip_first", ["23502", "23503"], ["23502", "1"], "the order of rows"),
    ] {
        let script = |result| beside(&format!("{statement} -> {result}"));
        assert_eq!(accident(&script(ours), &script(theirs), mark), Some(expected));
        assert_eq!(accident(&script(ours), &script(theirs), "no variant"), None);
        assert_eq!(accident(&script(other), &script(its), mark), None, "{statement}");
    }
}

#[test]
fn for_key_share_need_not_wait_because_of_a_lock_that_has_ended() {
    let explain = |first: &str, end: &str| {
        let script = |result| format!("{first}; B: SELECT FOR KEY SHARE -> {result}; {end}");
        accident(&script("1"), &script("A+1 2"), "SELECT FOR NO KEY UPDATE")
    };
    assert_eq!(
        explain("C: SELECT FOR UPDATE; A: BEGIN", "A: COMMIT"),
        Some("the version under FOR KEY SHARE")
    );
    assert_eq!(explain("A: BEGIN; A: SELECT FOR UPDATE", "A: COMMIT"), None);
}

#[test]
fn nowait_may_return_either_version_but_must_not_refuse_a_lock() {
    let explain = |ours| {
        let script = |result| beside(&format!("SELECT FOR KEY SHARE NOWAIT -> {result}"));
        accident(&script(ours), &script("1"), "FOR SHARE")
    };
    assert_eq!(explain("2"), Some("the version under FOR KEY SHARE"));
    assert_eq!(explain("55P03"), None);
}

#[test]
fn only_a_statement_without_rows_may_keep_fewer_locks() {
    let explain = |holder: &str| {
        let script =
            |row| format!("A: BEGIN; A: {holder}; B: SELECT SKIP LOCKED -> {row}; A: COMMIT");
        accident(&script("1"), &script(""), "$undone$")
    };
    assert_eq!(explain("SELECT FOR UPDATE"), Some("locks on rows that are not returned"));
    assert_eq!(explain("SELECT FOR UPDATE -> 1"), None);
    assert_eq!(explain("INSERT ON CONFLICT DO UPDATE"), None);
}

#[test]
fn a_refused_lock_may_be_that_of_a_repeated_check() {
    let [ours, theirs] = ["1", "55P03"].map(|it| beside(&format!("SELECT NOWAIT -> {it}")));
    assert_eq!(accident(&ours, &theirs, "tgqual"), Some("a repeated foreign key check"));
    assert_eq!(accident(&ours, &theirs, "no variant"), None);
}

#[test]
fn a_join_may_lock_either_table_first() {
    let explain = |clause: &str, mark| {
        let join = format!("SELECT * FROM v t JOIN p s ON true FOR UPDATE {clause}");
        let script = |wait| format!("A: BEGIN; A: {join}; B: DELETE -> {wait} 1; A: COMMIT");
        accident(&script("A+1"), &script(""), mark)
    };
    for order in ["FROM (SELECT * FROM v) t JOIN", "FROM (SELECT * FROM p) s JOIN"] {
        assert_eq!(explain("SKIP LOCKED", order), Some("the order of a join's locks"));
        assert_eq!(explain("OF t SKIP LOCKED", order), None);
    }
}

#[test]
fn a_lock_has_one_holder_until_it_is_released() {
    let is_found = |rest: &str, has_faults| {
        let text = format!("A: BEGIN; A: SAVEPOINT s; A: SELECT FOR SHARE -> 1; {rest}");
        let (steps, trace) = run(&text);
        checks::locks(&steps, &trace.outcomes, has_faults).is_some()
    };
    for (rest, without_faults, with_faults) in [
        ("B: SELECT FOR UPDATE -> 1; A: COMMIT", true, true),
        ("B: BEGIN; B: UPDATE RETURNING -> 1; A: COMMIT; B: COMMIT", true, true),
        ("A: RELEASE s; B: DELETE FROM -> 1; A: COMMIT", true, true),
        (
            "A: SAVEPOINT t; A: X -> 23505; A: ROLLBACK TO t; B: DELETE FROM -> 1; A: COMMIT",
            true,
            true,
        ),
        ("B: SELECT FOR UPDATE -> 1; A: COMMIT -> 40001", true, false),
        ("B: SELECT FOR UPDATE -> 1; A: ROLLBACK", true, false),
        ("B: SELECT FOR SHARE -> 1; A: COMMIT", false, false),
        ("B: SELECT FOR UPDATE -> 2; A: COMMIT", false, false),
        ("B: SELECT FOR UPDATE -> A+1 1; A: COMMIT", false, false),
        ("A: ROLLBACK TO s; B: SELECT FOR UPDATE -> 1; A: COMMIT", false, false),
        ("A: X -> 23505; B: SELECT FOR UPDATE -> 1; A: COMMIT", false, false),
    ] {
        assert_eq!(
            [false, true].map(|it| is_found(rest, it)),
            [without_faults, with_faults],
            "{rest}"
        );
    }
}

#[test]
fn each_rule_can_be_broken() {
    let contents = [("t".to_owned(), rows("a b c", &["1 NULL 3", "2 NULL 3", "4 1 1"]))].into();
    let of = |list| Columns::new("t", list);
    let is_broken = |rule, result: &[&str]| {
        checks::rule(&rule, &contents, &rows("a", result)).unwrap().is_some()
    };
    assert!(is_broken(Rule::Unique(of("c")), &[]));
    assert!(!is_broken(Rule::Unique(of("b, c")), &[]));
    assert!(is_broken(Rule::References(of("c"), of("a")), &[]));
    assert!(!is_broken(Rule::References(of("b"), of("a")), &[]));
    let index = || Rule::Index("i".into(), of("c"));
    assert!(is_broken(index(), &["1", "3"]) && is_broken(index(), &["1", "2", "3", "3"]));
    assert!(!is_broken(index(), &["1", "3", "3"]));
    assert!(is_broken(Rule::Empty(String::new()), &["1"]));
    assert!(checks::rule(&Rule::Unique(of("d")), &contents, &Rows::default()).is_err());
}

#[test]
fn faults_excuse_lost_connections_but_no_internal_error() {
    let is_found = |code| {
        let outcomes = run(&format!("A: X -> {code}")).1.outcomes;
        [false, true].map(|has_faults| checks::errors(&outcomes, has_faults).is_some())
    };
    assert_eq!(["XX000", "54000"].map(is_found), [[true, true]; 2]);
    assert_eq!(["08006", "40003"].map(is_found), [[true, false]; 2]);
    assert_eq!(["23505", "40001"].map(is_found), [[false, false]; 2]);
}

#[test]
fn a_session_behind_a_cycle_is_not_part_of_it() {
    let graph = WaitGraph::from([(0, vec![1]), (1, vec![4, 2]), (2, vec![0]), (3, vec![0])]);
    assert_eq!(deadlocked(&graph), [0, 1, 2]);
}

#[test]
fn generated_scripts_survive_their_text_form() {
    let series = Series {
        seed: 1,
        nodes: None,
        sessions: None,
        compares: true,
        has_faults: false,
        distributes: false,
    };
    for script in (0..300).map(|round| series.script(round * ROUND)) {
        let text = script.annotated(|_| vec!["a note".into()]);
        assert_eq!(text.parse::<Script>().unwrap(), script);
    }
}

#[test]
fn a_bad_script_is_refused_with_its_cause() {
    for (line, cause) in [
        ("X: SELECT", "line 2: unknown label"),
        ("layout: nodes=0", "1 to 5 nodes"),
        ("layout: batch_requests=0", "at least 1"),
        ("A: BEGIN", "each block needs"),
        ("", "no steps"),
    ] {
        let error = format!("setup: CREATE TABLE t (a int)\n{line}").parse::<Script>().unwrap_err();
        assert!(format!("{error:#}").contains(cause), "{error:#}");
    }
}

#[test]
fn deliberate_bugs_are_found_shrunk_and_replayed() {
    let script: Script = "
        setup: CREATE TABLE t (rid int PRIMARY KEY, u int UNIQUE)
          unique: t (u)
        setup: CREATE TABLE unused (n int)
        row: t (1, 1)
        row: t (2, 2)
        A: SET default_transaction_isolation = serializable
        B: SET default_transaction_isolation = serializable
        A: BEGIN
        A: SELECT * FROM t WHERE rid = 1 FOR UPDATE
        C: UPDATE t SET u = 1 WHERE rid = 2
        B: BEGIN
        B: SELECT * FROM t WHERE rid = 1 FOR UPDATE
        B: COMMIT
        A: COMMIT"
        .parse()
        .unwrap();
    let counts = &mut Counts::new();
    assert!(Tester::new(None, None).unwrap().test(&script, counts).unwrap().is_none());
    assert!(counts["steps that waited"] > 0);
    for (mutant, group, dropped) in [
        (Mutant::LockHeldTwice, "two holders of a lock in SELECT", "C: "),
        (Mutant::UniqueKeyTaken, "duplicate key", "A: "),
    ] {
        let tester = &mut Tester::new(None, Some(mutant)).unwrap();
        let found = tester.test(&script, counts).unwrap().expect(group);
        let text = shrink(tester, found, true).to_string();
        assert!(!text.contains(dropped) && !text.contains("unused"), "{text}");
        tester.stop_cluster();
        assert_eq!(tester.test(&text.parse().unwrap(), counts).unwrap().unwrap().group(), group);
    }
}

#[test]
fn the_rollback_of_a_declined_call_leaves_the_writes_of_its_gateway() {
    let script: Script = "
        layout: nodes=1 batch_requests=2 flush_keys=2 max_locks=3 max_page_rows=2
        setup: CREATE TABLE p (id int PRIMARY KEY, n int)
          empty: SELECT count(*) FROM p HAVING count(*) <> 3
        setup: CREATE INDEX ON p (n)
        meridian: ALTER DATABASE defaultdb SET remote_execution = always
        A: SET default_transaction_isolation = serializable
        A: DELETE FROM p; INSERT INTO p VALUES (1, 1), (2, 2), (3, 3)"
        .parse()
        .unwrap();
    let found = Tester::new(None, None).unwrap().test(&script, &mut Counts::new()).unwrap();
    assert_eq!(found.map(|it| it.to_string()), None);
}
