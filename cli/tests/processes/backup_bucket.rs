//! Backs up to a mock of a write-once bucket: it needs a checksum with every upload, as Object Lock
//! does, and refuses to delete or overwrite a file.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Mutex;

use percent_encoding::percent_decode_str;

use crate::backup::start;
use crate::restores::{error, sql_in};

type Files = BTreeMap<String, Vec<u8>>;

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

fn listing(files: &Files, prefix: &str) -> String {
    let entries = files.iter().filter_map(|(key, contents)| {
        Some(match key.strip_prefix(prefix)?.split_once('/') {
            Some((name, _)) => {
                format!("<CommonPrefixes><Prefix>{prefix}{name}/</Prefix></CommonPrefixes>")
            }
            None => format!(
                "<Contents><Key>{key}</Key><Size>{}</Size>\
                 <LastModified>2025-01-01T00:00:00Z</LastModified></Contents>",
                contents.len()
            ),
        })
    });
    let mut entries: Vec<_> = entries.collect();
    entries.dedup();
    format!("<ListBucketResult>{}</ListBucketResult>", entries.concat())
}

/// Answers one request. The first upload of each file takes effect, but its answer is an error.
fn serve(stream: &TcpStream, files: &Mutex<Files>) {
    let mut reader = BufReader::new(stream);
    let head: Vec<_> =
        reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let header =
        |name: &str| head.iter().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    let mut body = vec![0; header("content-length").map_or(0, |length| length.parse().unwrap())];
    reader.read_exact(&mut body).unwrap();
    let Some((method, target)) =
        head.first().and_then(|line| line.rsplit_once(' ')?.0.split_once(' '))
    else {
        return;
    };
    let prefix = target.split(['?', '&']).find_map(|pair| pair.strip_prefix("prefix="));
    let (key, mut files) = (decoded(target.trim_start_matches("/bucket/")), files.lock().unwrap());
    let (status, body) = match (method, prefix, files.get(&key)) {
        ("GET", Some(prefix), _) => (200, listing(&files, &decoded(prefix)).into_bytes()),
        ("GET", None, Some(contents)) => (200, contents.clone()),
        ("GET", None, None) => (404, Vec::new()),
        ("PUT", _, None) if header("x-amz-checksum-sha256").is_some() => {
            files.insert(key, body);
            (500, Vec::new())
        }
        _ => (403, b"<Error><Message>the bucket is locked</Message></Error>".to_vec()),
    };
    let head = format!(
        "HTTP/1.1 {status} Mock\r\nContent-Length: {}\r\nETag: \"0\"\r\nConnection: close\r\n\
         Last-Modified: Wed, 01 Jan 2025 00:00:00 GMT\r\n\r\n",
        body.len()
    );
    // A client that wants only a file's size may have gone.
    let _ = { stream }.write_all(&[head.as_bytes(), &body].concat());
}

#[test]
fn a_write_once_bucket_takes_chains_and_refuses_only_their_expiry() {
    let (listener, files) = (TcpListener::bind("127.0.0.1:0").unwrap(), Mutex::default());
    let location = format!(
        "'s3://bucket/p?AWS_ENDPOINT=http://{}&AWS_ACCESS_KEY_ID=id&AWS_SECRET_ACCESS_KEY=zzz'",
        listener.local_addr().unwrap()
    );
    std::thread::spawn(move || {
        listener.incoming().for_each(|stream| serve(&stream.unwrap(), &files))
    });
    let directory = tempfile::tempdir().unwrap();
    let node = start(directory.path(), &[]);
    node.sql("CREATE TABLE t (a serial)");
    for (options, kind) in [
        ("", "full"),
        ("", "incremental"),
        ("WITH full_after = '0', keep = 1", "full"),
        ("", "incremental"),
    ] {
        node.sql("INSERT INTO t DEFAULT VALUES");
        let row =
            node.sql(&format!("BACKUP DATABASE defaultdb INTO LATEST IN {location} {options}"));
        assert_eq!(row.split('\t').nth(1), Some(kind));
    }
    let refusal = error(&node, &format!("EXPIRE BACKUPS IN {location} WITH keep = 1"));
    assert!(
        refusal.contains("cannot delete \"manifests/") && refusal.contains("locked"),
        "{refusal}"
    );
    assert_eq!(node.sql(&format!("VERIFY BACKUP IN {location}")).lines().count(), 4);
    node.sql(&format!("RESTORE FROM {location} WITH new_db_name = r"));
    assert_eq!(sql_in(&node, "r", "SELECT count(*) FROM t"), "4\n");
}
