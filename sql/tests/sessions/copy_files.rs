//! COPY of files as editors and spreadsheets save them, and the errors for those it cannot read.

use super::*;

const CSV: &str = "(format csv, header)";

async fn people() -> Session {
    let mut session = new_session();
    ok(&mut session, "create table people (id int not null, name varchar(9), joined date)").await;
    session
}

/// Sends the data one byte per message, so that every boundary is tried.
async fn load(session: &mut Session, options: &str, data: &[u8]) -> Result<(), SqlError> {
    let bytes: Vec<_> = data.chunks(1).collect();
    copy_chunks(session, &format!("copy people from stdin {options}"), &bytes).await.map(drop)
}

#[tokio::test(start_paused = true)]
async fn lines_end_in_lf_crlf_or_cr() {
    let mut session = people().await;
    for end in ["\n", "\r\n", "\r"] {
        for (options, lines) in [
            (CSV, ["\u{feff}id,name,joined", "1,Zoë,2024-03-04", "2,\"a\r\nb\","]),
            ("", ["1\tZoë\t2024-03-04", "2\ta\\r\\nb\t\\N", "\\."]),
        ] {
            for last in ["", end] {
                load(&mut session, options, (lines.join(end) + last).as_bytes()).await.unwrap();
                let rows = ok(&mut session, "select * from people order by id").await;
                assert_eq!(rows, ["1,Zoë,2024-03-04", "2,a\r\nb,", "SELECT 2"], "{end:?}");
                ok(&mut session, "delete from people").await;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_error_names_the_line_the_column_and_the_likely_cause() {
    let mut session = people().await;
    for (options, data, state, position, hint) in [
        (CSV, &b"\xff\xfei\0d\0"[..], "22021", "1", "UTF-16"),
        ("(header, encoding 'latin1')", b"i\0d\0", "22021", "1", "UTF-16"),
        (CSV, b"h\n1,Zo\xeb,\n", "22021", "2", "ENCODING"),
        (CSV, b"h\n1,a\0,\n", "22021", "2", "zero bytes"),
        (CSV, b"\"h\n1,a,", "22P04", "1: \"\"h\n1,a,\"", ""),
        (CSV, b"h\n1,a,\n2,b,45355\n", "22007", "3, column joined: \"45355\"", ""),
        (CSV, b"h\n1,far too long,\n", "22001", "2, column name: \"far too long\"", ""),
        (CSV, b"h\n,a,\n", "23502", "2: \",a,\"", ""),
        (CSV, b"h\n1;a;2024-03-04\n", "22P02", "2, column id: \"1;a;2024-03-04\"", "semicolons"),
        (CSV, b"h\n1,a\n", "22P04", "2: \"1,a\"", ""),
        (CSV, b"h\n1,a,\n\n", "22P04", "3: \"\"", "empty line"),
        (CSV, b"h\n1,a\rb,\n", "22P04", "2", "carriage return"),
        (CSV, b"h\r1,a\nb,\r", "22P04", "2", "newline"),
        ("csv", b"id,name,joined\n", "22P02", "1, column id: \"id\"", "HEADER"),
        ("csv", b"\xef\xbb\xbf1,a,\n", "22P02", "1, column id: \"\u{feff}1\"", "BOM"),
    ] {
        let error = load(&mut session, options, data).await.unwrap_err();
        assert!(error.hint.as_deref().unwrap_or("").contains(hint), "{error:?}");
        let context = error.object.and_then(|object| object.context).unwrap();
        assert_eq!(
            (error.state.as_str(), context),
            (state, format!("COPY people, line {position}"))
        );
    }
    for data in [&b""[..], b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0\xff\xffmore"] {
        assert_eq!(load(&mut session, "binary", data).await.unwrap_err().state.as_str(), "22P04");
    }
    assert_eq!(ok(&mut session, "select count(*) from people").await[0], "0");
}

#[tokio::test(start_paused = true)]
async fn copy_is_refused_before_any_data_moves() {
    let mut session = people().await;
    for (text, expected) in [
        ("copy (insert into people values (1)) to stdout", "0A000"),
        ("copy people to stdout (quote '#')", "0A000"),
        ("copy people to stdout (delimiter 'n')", "22023"),
        ("copy people to stdout (format csv, null ',')", "0A000"),
    ] {
        assert_eq!(state(&mut session, text).await, expected, "{text}");
    }
    ok(&mut session, "create role guest").await;
    ok(&mut session, "set role guest").await;
    assert_eq!(state(&mut session, "copy people from stdin").await, "42501");
}

#[tokio::test(start_paused = true)]
async fn the_binary_header_shares_the_first_message() {
    let mut session = people().await;
    for rows in [0, 2] {
        let text = format!("copy (select generate_series(1, {rows})) to stdout binary");
        // One message per row, the trailer and the command tag.
        assert_eq!(ok(&mut session, &text).await.len(), rows + 2);
    }
}

#[tokio::test(start_paused = true)]
async fn queries_that_differ_by_only_do_not_share_a_plan() {
    let mut session = people().await;
    ok(&mut session, "create table staff () inherits (people); insert into staff values (1)").await;
    assert_eq!(ok(&mut session, "copy (select id from people) to stdout").await, ["1", "COPY 1"]);
    assert_eq!(ok(&mut session, "copy (select id from only people) to stdout").await, ["COPY 0"]);
}
