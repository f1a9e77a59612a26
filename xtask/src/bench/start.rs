//! The case `start`: the time to a first answer and to a fresh test database, and the memory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use launch::{Node, Role};

use super::spread::Spread;
use super::wire::Client;
use super::{Measurements, Options};
use crate::external::install;
use crate::external::process::{self, Result, Service, create_unprivileged_dir, unprivileged};
use crate::external::servers::isolated;

pub(crate) const PGLITE: &str = "@electric-sql/pglite@0.6.4";
const STARTS: usize = 5;
const COPIES: usize = 21;
const TABLES: usize = 50;
/// The first query on a store or a copy with the schema, and its answer.
const FIRST_QUERY: (&str, &str) = ("SELECT count(*) FROM t49", "5");
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// One system's samples, in milliseconds or MiB.
#[derive(Default)]
struct Samples {
    new: Vec<f64>,
    new_memory: Vec<f64>,
    existing: Vec<f64>,
    existing_memory: Vec<f64>,
    copy: Vec<f64>,
    drop: Vec<f64>,
}

impl Samples {
    fn spreads(self) -> [(&'static str, Option<Spread>); 6] {
        let rows = [
            ("new store: first answer, ms", self.new),
            ("new store: memory, MiB", self.new_memory),
            ("existing store: first answer, ms", self.existing),
            ("existing store: memory, MiB", self.existing_memory),
            ("test database: copy and query, ms", self.copy),
            ("test database: drop, ms", self.drop),
        ];
        rows.map(|(label, samples)| (label, Spread::of(samples)))
    }
}

enum System {
    /// The binary.
    Meridian(PathBuf),
    /// The directory of the programs.
    Postgres(PathBuf),
}

impl System {
    /// Starts a server with its socket and its store in `directory`. Creates a missing store.
    fn start(&self, directory: &Path) -> Result<Service> {
        let log = directory.with_extension("log");
        let mut server = match self {
            System::Meridian(binary) => {
                fs::create_dir_all(directory)?;
                let node = Node::new(isolated(binary), Role::Single, &directory.join("store"));
                node.flags(["--insecure", "--no-tcp", "--socket-dir"]).flags([directory]).take()?
            }
            System::Postgres(bin) => {
                create_unprivileged_dir(directory)?;
                let program = |name| unprivileged(isolated(bin.join(name)), directory);
                if !directory.join("store").exists() {
                    let flags = ["-D", "store", "-U", "root", "--auth=trust"];
                    process::run(program("initdb").args(flags), &log)?;
                }
                let mut postgres = program("postgres");
                postgres.args(["-D", "store", "-h", "", "-p", "26257", "-k"]);
                Service::start(postgres.arg(directory), &log)?
            }
        };
        server.stop_signal = "INT";
        Ok(server)
    }

    /// Returns the milliseconds from the start to an answer, and the MiB in use then.
    fn time_start(&self, directory: &Path, name: &str, query: (&str, &str)) -> Result<(f64, f64)> {
        let began = Instant::now();
        let server = self.start(directory)?;
        let mut client = connect(directory, name)?;
        check(&client.query(query.0)?, query.1)?;
        Ok((millis(began), memory(&server)?))
    }

    fn measure(&self, directory: &Path) -> Result<Samples> {
        let mut samples = Samples::default();
        for index in 0..STARTS {
            let directory = directory.join(index.to_string());
            let (time, memory) = self.time_start(&directory, "postgres", ("SELECT 1", "1"))?;
            samples.new.push(time);
            samples.new_memory.push(memory);
        }
        let directory = &directory.join("0");
        let server = self.start(directory)?;
        connect(directory, "postgres")?.query("CREATE DATABASE app")?;
        connect(directory, "app")?.query(&schema())?;
        drop(server);
        for _ in 0..STARTS {
            let (time, memory) = self.time_start(directory, "app", FIRST_QUERY)?;
            samples.existing.push(time);
            samples.existing_memory.push(memory);
        }
        let _server = self.start(directory)?;
        let mut admin = connect(directory, "postgres")?;
        println!("{}", admin.query("SELECT version()")?);
        for name in (0..COPIES).map(|index| format!("test_{index}")) {
            let began = Instant::now();
            admin.query(&format!("CREATE DATABASE {name} TEMPLATE app"))?;
            check(&connect(directory, &name)?.query(FIRST_QUERY.0)?, FIRST_QUERY.1)?;
            samples.copy.push(millis(began));
            let began = Instant::now();
            admin.query(&format!("DROP DATABASE {name} WITH (FORCE)"))?;
            samples.drop.push(millis(began));
        }
        Ok(samples)
    }
}

/// Returns tables with a sequence, three indexes, a foreign key and five rows each.
fn schema() -> String {
    let table = |number: usize| {
        let parent = number.saturating_sub(1);
        format!(
            "CREATE TABLE t{number} (id bigserial PRIMARY KEY, parent bigint REFERENCES t{parent},
                name varchar(100) NOT NULL UNIQUE, state state NOT NULL DEFAULT 'new',
                price numeric(12, 2) CHECK (price >= 0), created timestamptz DEFAULT now());
            CREATE INDEX ON t{number} (parent);
            INSERT INTO t{number} (parent, name) SELECT 1, 'row ' || g FROM generate_series(1, 5) g;"
        )
    };
    let tables: String = (0..TABLES).map(table).collect();
    format!("CREATE TYPE state AS ENUM ('new', 'done'); {tables}")
}

/// Connects as soon as the server accepts it.
fn connect(directory: &Path, database: &str) -> Result<Client> {
    let began = Instant::now();
    loop {
        match Client::connect(&directory.join(".s.PGSQL.26257"), database) {
            Err(_) if began.elapsed() < START_TIMEOUT => {
                std::thread::sleep(Duration::from_millis(1))
            }
            connected => return connected,
        }
    }
}

fn check(answer: &str, expected: &str) -> Result<()> {
    if answer == expected { Ok(()) } else { Err(format!("wrong answer {answer:?}").into()) }
}

fn millis(began: Instant) -> f64 {
    began.elapsed().as_secs_f64() * 1e3
}

/// Returns the resident MiB of a server, plus the private pages of its child processes.
fn memory(server: &Service) -> Result<f64> {
    let kib = |rollup: &str, field: &str| -> f64 {
        let lines = rollup.lines().filter(|line| line.starts_with(field));
        lines.filter_map(|line| line.split_whitespace().nth(1)?.parse::<f64>().ok()).sum()
    };
    let mut total = kib(&server.usage().file("smaps_rollup")?, "Rss:");
    let children = server.usage().file(&format!("task/{}/children", server.id()))?;
    for child in children.split_whitespace() {
        // The child may have exited.
        let rollup = fs::read_to_string(format!("/proc/{child}/smaps_rollup")).unwrap_or_default();
        total += kib(&rollup, "Private_");
    }
    Ok(total / 1024.0)
}

/// Starts PGlite only once on each kind of store, because that takes seconds.
fn measure_pglite(directory: &Path) -> Result<Samples> {
    let script = install::npm("pglite", &[PGLITE])?.join("start.mjs");
    fs::copy(crate::workspace_root().join("cli/clients/pglite/start.mjs"), &script)?;
    println!("{PGLITE}");
    let run = |arguments: &[&str]| -> Result<Vec<f64>> {
        let mut node = Command::new("node");
        node.arg(&script).arg(directory).args(arguments);
        let figures = process::run(&mut node, &directory.with_extension("log"))?;
        figures.lines().map(|line| Ok(line.parse()?)).collect()
    };
    let (new, existing) =
        (run(&["SELECT 1", "1", &schema()])?, run(&[FIRST_QUERY.0, FIRST_QUERY.1])?);
    let ([new, new_memory], [existing, existing_memory, copy @ ..]) = (&new[..], &existing[..])
    else {
        return Err("PGlite's script printed too few figures".into());
    };
    Ok(Samples {
        new: vec![*new],
        new_memory: vec![*new_memory],
        existing: vec![*existing],
        existing_memory: vec![*existing_memory],
        copy: copy.to_vec(),
        drop: Vec::new(),
    })
}

/// Measures the target, the peer and PGlite in turn, with their stores on disk.
pub(super) fn compare(options: &Options, directory: &Path) -> Result<Measurements> {
    println!("\n== start: medians of {STARTS} starts and {COPIES} copies of {TABLES} tables");
    let target = System::Meridian(options.target());
    let peer = match &options.peer {
        Some(binary) => System::Meridian(binary.clone()),
        None => System::Postgres(options.postgres()?),
    };
    let columns = [
        target.measure(&directory.join("target"))?.spreads(),
        peer.measure(&directory.join("peer"))?.spreads(),
        measure_pglite(&directory.join("pglite"))?.spreads(),
    ];
    println!("{:<36}{:>10}{:>10}{:>10}", "", "target", "peer", "PGlite");
    for (row, (label, _)) in columns[0].iter().enumerate() {
        let cell = |spread: Option<Spread>| {
            spread.map_or(String::new(), |it| format!("{:>10.1}", it.median))
        };
        println!("{label:<36}{}", columns.map(|column| cell(column[row].1)).concat());
    }
    let mut measured = Measurements::default();
    for (system, column) in ["target", "peer", "pglite"].into_iter().zip(columns) {
        for (label, spread) in column.into_iter().filter_map(|(label, it)| Some((label, it?))) {
            spread.write(&mut measured, &format!("{label}/{system}"));
        }
    }
    Ok(measured)
}
