//! The options of COPY FROM since PostgreSQL 16, with PostgreSQL 18's answers.

use super::ingestion::ingested;
use super::*;

/// Returns the notices and the tag of `COPY t FROM STDIN`.
async fn copy(session: &mut Session, options: &str, data: &str) -> Result<Vec<String>, SqlError> {
    let output = copy_chunks(session, &format!("copy t from stdin {options}"), &[data]).await?;
    Ok(output.notices.into_iter().map(|notice| notice.message).chain(output.lines).collect())
}

async fn with_table(columns: &str) -> (Arc<LocalCluster>, Session) {
    let cluster = LocalCluster::new();
    let mut session = session(&engine(&cluster));
    ok(&mut session, "create domain positive int not null default 9 check (value > 0)").await;
    ok(&mut session, &format!("create table t ({columns})")).await;
    (cluster, session)
}

fn skipping(line: u32, column: &str, value: &str) -> String {
    format!(
        "skipping row due to data type incompatibility at line {line} for column \"{column}\": {value}"
    )
}

#[tokio::test(start_paused = true)]
async fn invalid_values_skip_their_rows() {
    let (_, mut session) = with_table("a int, b varchar(2), c positive, d regclass").await;
    let data = "1,a,1,t\nx,a,1,t\n3,abc,1,t\n4,a,0,t\n5,a,,t\n6,a,1,missing\n7,,2,\n";
    let options = "(format csv, on_error ignore, log_verbosity verbose)";
    let expected = [
        skipping(2, "a", "\"x\""),
        skipping(3, "b", "\"abc\""),
        skipping(4, "c", "\"0\""),
        skipping(5, "c", "null input"),
        skipping(6, "d", "\"missing\""),
        "5 rows were skipped due to data type incompatibility".to_owned(),
        "COPY 2".to_owned(),
    ];
    assert_eq!(copy(&mut session, options, data).await.unwrap(), expected);
    let options = "(format csv, on_error ignore, reject_limit 5)";
    assert_eq!(copy(&mut session, options, data).await.unwrap(), expected[5..]);
    let options = "(format csv, on_error ignore, log_verbosity silent) where a > 1";
    assert_eq!(copy(&mut session, options, data).await.unwrap(), ["COPY 1"]);
    let error = copy(&mut session, "(format csv, on_error ignore, reject_limit 4)", data).await;
    assert!(error.unwrap_err().message.starts_with("skipped more than REJECT_LIMIT (4) rows"));
    assert_eq!(ok(&mut session, "select sum(a) from t").await[0], "23");
}

#[tokio::test(start_paused = true)]
async fn other_errors_and_wrong_options_stop_the_copy() {
    let (_, mut session) = with_table("a int primary key check (a > 0), b int default 1").await;
    for (options, data, state) in [
        ("(on_error ignore)", "0\t1\n", "23514"),
        ("(on_error ignore)", "\\N\t1\n", "23502"),
        ("(on_error ignore)", "1\t1\n1\t2\n", "23505"),
        ("(on_error ignore)", "1\n", "22P04"),
        ("(on_error ignore)", "1\t1\t1\n", "22P04"),
        ("(on_error stop)", "x\t1\n", "22P02"),
        ("(on_error skip)", "", "22023"),
        ("(on_error ignore, format binary)", "", "42601"),
        ("(reject_limit 1)", "", "22023"),
        ("(on_error ignore, reject_limit 0)", "", "22023"),
        ("(log_verbosity loud)", "", "22023"),
        ("(default 'D')", "D\t1\n", "22P04"),
        ("(default '\\N')", "", "0A000"),
        ("(default 'D', format binary)", "", "42601"),
        ("(default 'D') where a > 0", "", "0A000"),
    ] {
        assert_eq!(
            copy(&mut session, options, data).await.unwrap_err().state.as_str(),
            state,
            "{options}"
        );
    }
    assert_eq!(state(&mut session, "copy t to stdout (on_error stop)").await, "22023");
    assert_eq!(state(&mut session, "copy t to stdout (default 'D')").await, "0A000");
}

#[tokio::test(start_paused = true)]
async fn markers_select_defaults_and_stars_select_all_columns() {
    let columns =
        "a serial primary key, b text default 'x', c positive, g int generated always as (a * 2)";
    let (_, mut session) = with_table(columns).await;
    copy(&mut session, "(default '\\D')", "\\D\t\\D\t\\D\n7\t\\\\D\t1\n").await.unwrap();
    let options = "(format csv, default 'D', on_error ignore)";
    copy(&mut session, options, "D,D,0\nD,\"D\",D\n").await.unwrap();
    copy(&mut session, "(format csv, force_not_null *)", "8,,1\n").await.unwrap();
    copy(&mut session, "csv force null *", "9,\"\",1\n").await.unwrap();
    let rows = ok(&mut session, "select a, coalesce(b, '-'), c, g from t order by a").await;
    assert_eq!(rows, ["1,x,9,2", "2,D,9,4", "7,\\D,1,14", "8,,1,16", "9,-,1,18", "SELECT 5"]);
    assert_eq!(ok(&mut session, "copy t to stdout csv").await[0], "1,x,9");
}

#[tokio::test(start_paused = true)]
async fn a_load_skips_rows_and_bounds_its_notices() {
    let (cluster, mut session) = with_table("a int primary key, b int default 3").await;
    ok(&mut session, "set ingest_threshold = 40").await;
    let good: String = (1..=100).map(|a| format!("{a},D\n")).collect();
    let options = "(format csv, default 'D', on_error ignore, log_verbosity verbose)";
    let error = copy(&mut session, options, &format!("x,1\n{good}y,1\n5,1\nz,1\n")).await;
    let context = error.unwrap_err().object.and_then(|object| object.context);
    assert_eq!(context.as_deref(), Some("COPY t, line 103"));
    let output = copy(&mut session, options, &("x,1\n".repeat(1_200) + &good)).await.unwrap();
    assert_eq!(output.len(), 1_002);
    assert_eq!(output[999], skipping(1_000, "a", "\"x\""));
    assert!(output[1_000].starts_with("1200 rows were skipped"));
    assert_eq!(ok(&mut session, "select sum(b) from t").await[0], "300");
    assert_eq!(ingested(&cluster).await, 1);
}
