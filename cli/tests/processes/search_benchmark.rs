//! Compares index searches with PostgreSQL and pgvector: `cargo xtask search`.
//!
//! `MERIDIAN` selects the binary, `ROWS` the number of documents and `VECTORS` that of vectors.
//! `PG_BINDIR` must hold a PostgreSQL with `pg_trgm` and, unless `VECTORS` is 0, pgvector. A wrong
//! answer or a recall below 0.9 fails the run. Times are only reported.

use std::io::{BufReader, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use fastrand::Rng;

use crate::harness::{Node, free, text};

/// Different queries of each kind.
const QUERIES: usize = 50;
const WORDS: usize = 30_000;
const DIMENSIONS: usize = 128;
const TARGET_RATIO: f64 = 3.0;

/// A minimal client, so that the times do not depend on how this test was compiled.
struct Client(BufReader<TcpStream>);

impl Client {
    fn connect(address: &str, database: &str) -> Client {
        let stream = TcpStream::connect(address).unwrap();
        stream.set_nodelay(true).unwrap();
        let mut client = Client(BufReader::new(stream));
        client.send(b"", &format!("\0\x03\0\0user\0root\0database\0{database}\0\0"));
        client.receive();
        client
    }

    fn send(&mut self, tag: &[u8], body: &str) {
        let length = (body.len() as u32 + 4).to_be_bytes();
        self.0.get_mut().write_all(&[tag, &length, body.as_bytes()].concat()).unwrap();
    }

    /// Returns the rows of one column, up to ReadyForQuery or CopyInResponse.
    fn receive(&mut self) -> Vec<String> {
        let (mut head, mut rows) = ([0; 5], Vec::new());
        while !matches!(head[0], b'Z' | b'G') {
            self.0.read_exact(&mut head).unwrap();
            let [tag, length @ ..] = head;
            let mut body = vec![0; u32::from_be_bytes(length) as usize - 4];
            self.0.read_exact(&mut body).unwrap();
            assert_ne!(tag, b'E', "{}", text(&body));
            rows.extend((tag == b'D').then(|| text(&body[6..])));
        }
        rows
    }

    fn query(&mut self, sql: &str) -> Vec<String> {
        self.send(b"Q", &format!("{sql}\0"));
        self.receive()
    }

    fn load(&mut self, table: &str, lines: &[String]) {
        self.query(&format!("COPY {table} FROM STDIN"));
        lines.chunks(100).for_each(|lines| self.send(b"d", &lines.concat()));
        self.send(b"c", "");
        self.receive();
        self.query(&format!("VACUUM ANALYZE {table}"));
    }

    /// Returns the answers and the mean time in milliseconds.
    fn timed(&mut self, queries: &[String]) -> (Vec<Vec<String>>, f64) {
        let start = Instant::now();
        let answers = queries.iter().map(|sql| self.query(sql)).collect();
        (answers, start.elapsed().as_secs_f64() * 1e3 / queries.len() as f64)
    }
}

/// A temporary PostgreSQL server.
struct Postgres {
    programs: PathBuf,
    directory: tempfile::TempDir,
    /// PostgreSQL refuses to run as root.
    is_root: bool,
}

fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", text(&output.stderr));
    text(&output.stdout).trim().to_owned()
}

impl Postgres {
    fn start(address: &str) -> Postgres {
        let programs = std::env::var("PG_BINDIR")
            .unwrap_or_else(|_| output(Command::new("pg_config").arg("--bindir")));
        let is_root = output(Command::new("id").arg("-u")) == "0";
        let server = Postgres {
            programs: programs.into(),
            directory: tempfile::tempdir().unwrap(),
            is_root,
        };
        if is_root {
            output(Command::new("chown").arg("postgres").arg(server.directory.path()));
        }
        output(server.command("initdb").args("-U root -A trust -E UTF8 --no-locale -N".split(' ')));
        let (host, port) = address.rsplit_once(':').unwrap();
        let options = format!("-h {host} -p {port} -k '' -B 512MB -c maintenance_work_mem=512MB");
        output(server.command("pg_ctl").args(["-w", "-l", "log", "-o", &options, "start"]));
        server
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new("env");
        if self.is_root {
            command.args(["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups"]);
        }
        command.arg(self.programs.join(program)).args(["-D", "data"]).current_dir(&self.directory);
        command
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        let _ = self.command("pg_ctl").args(["-m", "immediate", "stop"]).output();
    }
}

/// Picks a rank with a probability that is inversely proportional to it (Zipf's law).
fn zipf(rng: &mut Rng, from: usize, to: usize) -> usize {
    (from as f64 * (to as f64 / from as f64).powf(rng.f64())) as usize
}

fn build(both: &mut [Client; 2], index: &str) {
    let [ours, theirs] =
        both.each_mut().map(|it| it.timed(&[format!("CREATE INDEX ON {index}")]).1);
    eprintln!("build {index}: {ours:.0} ms, PostgreSQL {theirs:.0} ms");
}

fn documents(both: &mut [Client; 2], rows: usize, rng: &mut Rng) {
    let letters = b"eeeeetttaaaooiiinnnsssrrhhllddcumwfgypbvk";
    let mut word =
        |_| (0..rng.usize(5..10)).map(|_| char::from(*rng.choice(letters).unwrap())).collect();
    let words: Vec<String> = (0..WORDS).map(&mut word).collect();
    let phrase = |rng: &mut Rng, count: usize, separator: &str, (from, to)| {
        Vec::from_iter((0..count).map(|_| &*words[zipf(rng, from, to)])).join(separator)
    };
    // Stop words would have the first ranks.
    let (any, common) = ((50, WORDS), (50, 500));
    let titles: Vec<String> = (0..rows).map(|_| phrase(rng, 3, " ", any)).collect();
    let line = |(id, title)| {
        let (owner, kind, city) = (rng.u32(..2_000), rng.u32(..10), rng.u32(..100));
        let meta = format!(r#"{{"owner": {owner}, "kind": {kind}, "at": {{"city": {city}}}}}"#);
        let (tags, body) = (phrase(rng, 3, ",", any), phrase(rng, 20, " ", any));
        format!("{id}\t{title}\t{meta}\t{{{tags}}}\t{body}\n")
    };
    let lines: Vec<String> = titles.iter().enumerate().map(line).collect();
    for client in both.iter_mut() {
        client.query("CREATE EXTENSION pg_trgm");
        client.query("CREATE TABLE doc (id int PRIMARY KEY, title text, meta jsonb, tags text[], body tsvector)");
        client.load("doc", &lines);
    }
    for key in ["title gin_trgm_ops", "body", "meta", "tags"] {
        build(both, &format!("doc USING gin ({key})"));
    }
    eprintln!("{rows} documents; mean ms of Meridian / PostgreSQL; * exceeds {TARGET_RATIO} times");
    let mut compare = |name: &str, condition: &dyn Fn(&mut Rng) -> String| {
        let select = "SELECT concat(count(*), ' ', sum(id), ' ', max(title)) FROM doc WHERE";
        let queries = Vec::from_iter((0..QUERIES).map(|_| format!("{select} {}", condition(rng))));
        eprint!("{name:<18}");
        let mut matches = 0;
        for pass in ["first", "repeated"] {
            let [(found, ours), (expected, theirs)] = both.each_mut().map(|it| it.timed(&queries));
            assert_eq!(found, expected, "{name}");
            let counts =
                found.iter().filter_map(|it| it[0].split(' ').next()?.parse::<usize>().ok());
            matches = counts.sum::<usize>() / QUERIES;
            let mark = if ours / theirs > TARGET_RATIO { '*' } else { ' ' };
            eprint!("  {pass} {ours:6.2} / {theirs:5.2} = {:4.1}{mark}", ours / theirs);
        }
        eprintln!("  {matches} rows");
    };
    compare("jsonb, one key", &|rng| format!(r#"meta @> '{{"owner": {}}}'"#, rng.u32(..2_000)));
    compare("jsonb, two keys", &|rng| {
        format!(r#"meta @> '{{"kind": {}, "at": {{"city": {}}}}}'"#, rng.u32(..10), rng.u32(..100))
    });
    compare("array contains", &|rng| format!("tags @> '{{{}}}'", phrase(rng, 1, ",", any)));
    compare("array overlaps", &|rng| format!("tags && '{{{}}}'", phrase(rng, 3, ",", any)));
    let matching = |query: String| format!("body @@ to_tsquery('simple', '{query}')");
    compare("text, one word", &|rng| matching(phrase(rng, 1, "", any)));
    compare("text, two words", &|rng| matching(phrase(rng, 2, " & ", common)));
    compare("text, prefix", &|rng| matching(format!("{}:*", &phrase(rng, 1, "", any)[..4])));
    compare("LIKE", &|rng| format!("title LIKE '%{}%'", phrase(rng, 1, "", any)));
    compare("ILIKE", &|rng| format!("title ILIKE '%{}%'", phrase(rng, 1, "", any).to_uppercase()));
    compare("similarity", &|rng| format!("title % '{}'", &titles[rng.usize(..rows)][1..]));
}

fn vectors(both: &mut [Client; 2], rows: usize, rng: &mut Rng) {
    let centres: Vec<[i32; DIMENSIONS]> =
        (0..100).map(|_| std::array::from_fn(|_| rng.i32(-1_000..1_000))).collect();
    let mut vector =
        || format!("{:?}", rng.choice(&centres).unwrap().map(|x| x + rng.i32(-700..700)));
    let lines: Vec<String> = (0..rows).map(|id| format!("{id}\t{}\n", vector())).collect();
    let index = "item USING hnsw (v vector_cosine_ops)";
    for client in both.iter_mut() {
        client.query("CREATE EXTENSION vector");
        client.query(&format!("CREATE TABLE item (id int PRIMARY KEY, v vector({DIMENSIONS}))"));
        client.load("item", &lines);
    }
    let cases = ["true", "id % 20 = 0"].map(|filter| {
        let query = |_| {
            format!("SELECT id FROM item WHERE {filter} ORDER BY v <=> '{}' LIMIT 10", vector())
        };
        let queries: Vec<String> = (0..QUERIES).map(query).collect();
        let [(_, unindexed), (exact, _)] = both.each_mut().map(|it| it.timed(&queries));
        (filter, queries, exact, unindexed)
    });
    build(both, index);
    eprintln!("{rows} clustered vectors of {DIMENSIONS} dimensions; 10 results; one client");
    for (filter, queries, exact, unindexed) in cases {
        let [(recall, rate), (their_recall, their_rate)] = both.each_mut().map(|client| {
            client.timed(&queries);
            let (found, time) = client.timed(&queries);
            let hits =
                found.iter().zip(&exact).flat_map(|(a, b)| a.iter().filter(|id| b.contains(id)));
            (hits.count() as f64 / exact.concat().len() as f64, 1e3 / time)
        });
        eprintln!(
            "WHERE {filter}: recall {recall:.3} at {rate:.0}/s ({:.0}/s without the index); \
             pgvector {their_recall:.3} at {their_rate:.0}/s",
            1e3 / unindexed
        );
        assert!(recall >= 0.9);
    }
}

#[test]
#[ignore = "a benchmark that needs PostgreSQL"]
fn searches_beside_postgresql() {
    let (directory, [sql, rpc, http, theirs]) = (tempfile::tempdir().unwrap(), free());
    let _postgres = Postgres::start(&theirs);
    let node = Node::start_alone(directory.path(), &[sql, rpc, http]);
    node.sql("SELECT 1");
    let mut both = [Client::connect(&node.sql, "defaultdb"), Client::connect(&theirs, "postgres")];
    eprintln!("PostgreSQL {}", both[1].query("SHOW server_version")[0]);
    let size = |name, default| std::env::var(name).map_or(default, |it| it.parse().unwrap());
    if let rows @ 1.. = size("ROWS", 100_000_usize) {
        documents(&mut both, rows, &mut Rng::with_seed(1));
    }
    if let rows @ 1.. = size("VECTORS", 50_000) {
        vectors(&mut both, rows, &mut Rng::with_seed(2));
    }
}
