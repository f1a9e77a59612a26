//! Session features that show only in protocol messages or in the node's logs.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::harness::{Node, eventually, free};

struct Client(TcpStream);

impl Client {
    fn connect(node: &Node, encoding: &str) -> Client {
        let mut client = Client(TcpStream::connect(&node.sql).unwrap());
        client.0.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
        client
            .send(b"", format!("\0\x03\0\0user\0root\0client_encoding\0{encoding}\0\0").as_bytes());
        client.response();
        client
    }

    fn send(&mut self, tag: &[u8], body: &[u8]) {
        let length = u32::try_from(body.len() + 4).unwrap().to_be_bytes();
        self.0.write_all(&[tag, &length, body].concat()).unwrap();
    }

    /// Returns the tags and bodies up to ReadyForQuery or the end of the stream, read as Latin-1.
    fn response(&mut self) -> String {
        let (mut text, mut head) = (String::new(), [0; 5]);
        while head[0] != b'Z' && self.0.read_exact(&mut head).is_ok() {
            let mut body = vec![0; u32::from_be_bytes(head[1..].try_into().unwrap()) as usize - 4];
            self.0.read_exact(&mut body).unwrap();
            text.extend([head[0]].into_iter().chain(body).map(char::from));
        }
        text
    }

    #[track_caller]
    fn expect(&mut self, parts: &[&str]) {
        let response = self.response();
        assert!(parts.iter().all(|part| response.contains(part)), "{parts:?} in {response:?}");
    }

    fn query(&mut self, text: &str) -> &mut Client {
        let bytes: Vec<u8> = text.chars().map(|c| u8::try_from(c).unwrap()).chain([0]).collect();
        self.send(b"Q", &bytes);
        self
    }

    /// Runs a statement with one parameter and a limit of two rows. `format` is 1 for binary.
    fn execute(&mut self, text: &str, format: u8, value: &[u8]) -> &mut Client {
        self.send(b"P", format!("\0{text}\0\0\0").as_bytes());
        let length = u32::try_from(value.len()).unwrap().to_be_bytes();
        self.send(
            b"B",
            &[&[0, 0, 0, 1, 0, format, 0, 1][..], &length, value, &[0, 1, 0, format]].concat(),
        );
        self.send(b"E", &[0, 0, 0, 0, 2]);
        self.send(b"S", b"");
        self
    }
}

#[test]
fn text_is_converted_to_and_from_the_client_encoding() {
    let (directory, [sql, rpc]) = (tempfile::tempdir().unwrap(), free());
    let node = Node::start_or_join(&directory.path().join("store"), &sql, &rpc, None, &[]);
    node.sql("CREATE TABLE t (v text)");
    let mut client = Client::connect(&node, "iso-8859-1");
    client
        .query("INSERT INTO t VALUES ('é') RETURNING v AS ü, 1 AS ö")
        .expect(&["ü\0", "ö\0", "\x01é"]);
    client.execute("INSERT INTO t VALUES ($1) RETURNING v", 0, b"\xe4").expect(&["\x01ä"]);
    client
        .execute("INSERT INTO t VALUES ($1) RETURNING ROW(ARRAY[v, NULL])", 1, b"\xf1")
        .expect(&["\x01ñ"]);
    client.query("COPY t FROM STDIN").send(b"d", b"\xdf\n");
    client.send(b"c", b"");
    client.expect(&["COPY 1"]);
    assert_eq!(node.sql("SELECT v FROM t ORDER BY v"), "ß\nä\né\nñ\n");
    client.query("COPY t TO STDOUT; COPY t TO STDOUT (FORMAT binary)").expect(&["dß\n", "\x01ß"]);
    client.query("SELECT chr(8364)").expect(&["22P05"]);
    client.query("SELECT ('é' || chr(8364))::int").expect(&["\"é?\""]);
    client.query("SET client_encoding = utf8; SELECT 1 / 0").expect(&["client_encoding\0LATIN1"]);
    client.query("SET client_encoding = sql_ascii; SELECT chr(233)").expect(&["\x02Ã©"]);
    client.query("SET idle_session_timeout = 1").expect(&["SET"]);
    client.expect(&["57P05"]);
}

#[test]
fn a_prepared_call_commits_and_its_ddl_is_audited() {
    let (directory, [sql, rpc]) = (tempfile::tempdir().unwrap(), free());
    let audit = directory.path().join("audit");
    let flags = ["--audit-log", audit.to_str().unwrap()];
    let node = Node::start_or_join(&directory.path().join("store"), &sql, &rpc, None, &flags);
    node.sql(
        "CREATE PROCEDURE enrol(INOUT secret text) LANGUAGE plpgsql AS $$ BEGIN
           EXECUTE format('CREATE ROLE ann PASSWORD %L', secret); COMMIT; secret := 'done'; END $$",
    );
    Client::connect(&node, "utf8")
        .execute("CALL enrol($1)", 0, b"walrus")
        .expect(&["\x04doneCCALL"]);
    let log = eventually("the commit is audited", || {
        std::fs::read_to_string(&audit).ok().filter(|log| log.contains("\"commit\""))
    });
    let is_pending = |line: &str| line.contains("CREATE ROLE ann") && line.contains("pending");
    assert!(log.lines().any(is_pending) && !log.contains("walrus"), "{log}");
}
