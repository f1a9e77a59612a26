//! Backs up to a mock of a write-once bucket: it needs a checksum with every upload, as Object Lock
//! does, and refuses to delete or overwrite a file. A test can put other answers before the bucket's.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use percent_encoding::percent_decode_str;

use crate::backup::start;
use crate::harness::{Node, free, meridian};
use crate::restores::{error, sql_in};

type Files = BTreeMap<String, Vec<u8>>;
/// Takes a request's method and target, and may return a status and a body.
type Interceptor = Box<dyn FnMut(&str, &str) -> Option<(u16, String)> + Send>;

struct Bucket {
    address: String,
    interceptor: Arc<Mutex<Interceptor>>,
}

impl Bucket {
    fn start() -> Bucket {
        let (listener, files) = (TcpListener::bind("127.0.0.1:0").unwrap(), Mutex::default());
        let address = listener.local_addr().unwrap().to_string();
        let interceptor: Arc<Mutex<Interceptor>> = Arc::new(Mutex::new(Box::new(|_, _| None)));
        let shared = interceptor.clone();
        std::thread::spawn(move || {
            listener.incoming().for_each(|stream| serve(&stream.unwrap(), &files, &shared))
        });
        Bucket { address, interceptor }
    }

    fn intercept(&self, answer: impl FnMut(&str, &str) -> Option<(u16, String)> + Send + 'static) {
        *self.interceptor.lock().unwrap() = Box::new(answer);
    }
}

fn location_at(address: &str) -> String {
    format!(
        "'s3://bucket/p?AWS_ENDPOINT=http://{address}&AWS_ACCESS_KEY_ID=id&AWS_SECRET_ACCESS_KEY=zzz'"
    )
}

fn s3_error(status: u16, code: &str) -> (u16, String) {
    (status, format!("<Error><Code>{code}</Code><Message>mock</Message></Error>"))
}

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
fn serve(stream: &TcpStream, files: &Mutex<Files>, interceptor: &Mutex<Interceptor>) {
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
    let key = decoded(target.split_once("/bucket/").unwrap_or_default().1);
    let mut files = files.lock().unwrap();
    if let Some((status, body)) = interceptor.lock().unwrap()(method, target) {
        return respond(stream, status, body.as_bytes());
    }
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
    respond(stream, status, &body);
}

fn respond(mut stream: &TcpStream, status: u16, body: &[u8]) {
    let head = format!(
        "HTTP/1.1 {status} Mock\r\nContent-Length: {}\r\nETag: \"0\"\r\nConnection: close\r\n\
         Last-Modified: Wed, 01 Jan 2025 00:00:00 GMT\r\n\r\n",
        body.len()
    );
    // A client that wants only a file's size may have gone.
    let _ = stream.write_all(&[head.as_bytes(), body].concat());
}

#[test]
fn a_write_once_bucket_takes_chains_and_refuses_only_their_expiry() {
    let location = location_at(&Bucket::start().address);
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

#[test]
fn passing_errors_are_retried_and_lasting_ones_are_reported() {
    let (bucket, directory) = (Bucket::start(), tempfile::tempdir().unwrap());
    let (node, location) = (start(directory.path(), &[]), location_at(&bucket.address));
    node.sql("CREATE TABLE t AS SELECT 1 a");
    let backup = format!("BACKUP DATABASE defaultdb INTO {location}");
    let restore = format!("RESTORE FROM {location} WITH new_db_name = r");
    for statement in [&backup, &restore] {
        let mut requests = 0;
        bucket.intercept(move |_, _| {
            requests += 1;
            match requests % 7 {
                1 => Some(s3_error(409, "OperationAborted")),
                4 => Some(s3_error(400, "RequestTimeout")),
                _ => None,
            }
        });
        node.sql(statement);
    }
    assert_eq!(sql_in(&node, "r", "SELECT * FROM t"), "1\n");

    let mut begun = None;
    bucket.intercept(move |_, _| {
        let is_down = begun.get_or_insert_with(Instant::now).elapsed() < Duration::from_secs(4);
        is_down.then(|| s3_error(503, "SlowDown"))
    });
    node.sql(&backup);

    // A retry would succeed, so the error shows that there was none.
    for (status, code) in [(403, "InvalidAccessKeyId"), (400, "InvalidRequest")] {
        let mut refusal = Some(s3_error(status, code));
        bucket.intercept(move |method, _| refusal.take_if(|_| method == "PUT"));
        let refusal = error(&node, &backup);
        assert!(refusal.contains("58030") && refusal.contains(code), "{refusal}");
    }
    let [unused] = free();
    let wrong = format!("SET statement_timeout = '1min'; SHOW BACKUPS IN {}", location_at(&unused));
    let refusal = error(&node, &wrong);
    assert!(refusal.contains("58030") && refusal.contains("refused"), "{refusal}");
}

#[test]
fn instance_credentials_use_the_proxy_of_the_environment() {
    let (mock, directory) = (Bucket::start(), tempfile::tempdir().unwrap());
    mock.intercept(|_, target| {
        let body = match target.split_once("/latest/")?.1 {
            "api/token" => "token",
            "meta-data/iam/security-credentials/" => "role",
            _ => {
                r#"{"AccessKeyId": "id", "SecretAccessKey": "zzz", "Token": "token",
                    "Expiration": "2999-01-01T00:00:00Z"}"#
            }
        };
        Some((200, body.to_owned()))
    });
    let ([sql, rpc, unused], url) = (free(), format!("http://{}", mock.address));
    let mut command = meridian(&[]);
    // An inherited variable could lead to a real source of credentials.
    command.env_clear().env("AWS_METADATA_ENDPOINT", &url).env("AWS_PROXY_URL", &url);
    let node = launch::Node::new(command, launch::Role::Single, &directory.path().join("store"));
    let node = Node::launch(node, &sql, &rpc);
    // Nothing listens at the endpoint, so only the proxy can answer.
    let location = format!("'s3://bucket/p?AWS_ENDPOINT=http://{unused}&AUTH=instance'");
    let backup = node.sql(&format!("BACKUP INTO {location}"));
    assert_eq!(node.sql(&format!("VERIFY BACKUP IN {location}")), backup);
}
