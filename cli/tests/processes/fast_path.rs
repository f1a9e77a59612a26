//! Large objects through the fast-path protocol, as libpq and JDBC use it.

use crate::disconnect::Raw;
use crate::harness::Node;

const LO_CREATE: u32 = 715;
const LO_OPEN: u32 = 952;
const LO_READ: u32 = 954;
const LO_WRITE: u32 = 955;
const READ_WRITE: &[u8] = &[0, 6, 0, 0];

/// Calls a function with binary arguments. Returns its result or the error's SQLSTATE.
fn call(client: &mut Raw, function: u32, arguments: &[&[u8]]) -> Result<Vec<u8>, String> {
    let mut body = function.to_be_bytes().to_vec();
    body.extend([0, 1, 0, 1, 0, arguments.len() as u8]);
    for argument in arguments {
        body.extend((argument.len() as u32).to_be_bytes().iter().chain(*argument));
    }
    body.extend([0, 1]);
    client.send(b'F', &body);
    response(client)
}

fn response(client: &mut Raw) -> Result<Vec<u8>, String> {
    let (tag, body) = client.receive();
    assert_eq!(client.receive().0, b'Z');
    if tag == b'V' {
        return Ok(body[4..].to_vec());
    }
    let state = body.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(b"C"));
    Err(String::from_utf8_lossy(state.unwrap()).into_owned())
}

#[test]
fn fast_path_calls_stream_a_large_object() {
    let node = Node::temporary();
    // Waits until the node accepts connections.
    node.sql("SELECT 1");
    let (client, oid) = (&mut Raw::connect(&node), 7u32.to_be_bytes());
    assert_eq!(call(client, LO_CREATE, &[&oid]), Ok(oid.to_vec()));
    assert!(node.sql("SELECT 'found ' || oid FROM pg_largeobject_metadata").contains("found 7"));

    assert_eq!(call(client, LO_CREATE, &[]), Err("08P01".into()));
    assert_eq!(call(client, 1, &[]), Err("0A000".into()));
    client.send(b'F', b"\0");
    assert_eq!(response(client), Err("08P01".into()));

    client.query("BEGIN");
    client.wait();
    let data: Vec<u8> = (0..50_000u32).map(|n| (n % 251) as u8).collect();
    let writer = call(client, LO_OPEN, &[&oid, READ_WRITE]).unwrap();
    for piece in data.chunks(7_000) {
        call(client, LO_WRITE, &[&writer, piece]).unwrap();
    }
    let reader = call(client, LO_OPEN, &[&oid, READ_WRITE]).unwrap();
    for piece in data.chunks(30_000) {
        assert_eq!(call(client, LO_READ, &[&reader, &30_000u32.to_be_bytes()]).unwrap(), piece);
    }
    assert_eq!(call(client, LO_WRITE, &[&oid, b"no such descriptor"]), Err("42704".into()));
    assert_eq!(call(client, LO_WRITE, &[&writer, b"x"]), Err("25P02".into()));
    client.query("ROLLBACK");
    client.wait();
    assert!(node.sql("SELECT 'length ' || length(lo_get(7))").contains("length 0"));
}
