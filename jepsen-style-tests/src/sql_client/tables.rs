//! The workloads' tables and their first rows. Every statement may be repeated.

use std::rc::Rc;
use std::time::Duration;

use super::link::Link;
use super::servers::Servers;
use super::statement::Param;
use super::{AttemptError, SqlClient};
use crate::client::{Key, Workload};
use crate::rng::SeedRng;

/// A statement with its parameters.
type Statement = (String, Vec<Param>);

/// How the creation of a table begins.
const CREATE_TABLE: &str = "CREATE TABLE IF NOT EXISTS ";

/// An account's branch.
pub(super) fn branch_of(account: u64) -> Param {
    Param::key(account % 2)
}

/// Creates a workload's tables, and their indexes.
pub fn creation(workload: Workload) -> &'static [&'static str] {
    match workload {
        Workload::Register => {
            &["CREATE TABLE IF NOT EXISTS register (k INT PRIMARY KEY, v BIGINT NOT NULL)"]
        }
        Workload::Bank | Workload::BankDeletes => &[
            "CREATE TABLE IF NOT EXISTS account (id INT PRIMARY KEY, branch INT NOT NULL, \
             balance BIGINT NOT NULL CHECK (balance >= 0))",
            "CREATE INDEX IF NOT EXISTS account_branch ON account (branch, balance)",
        ],
        Workload::Pairs => &["CREATE TABLE IF NOT EXISTS pair \
             (side INT, id INT, v BIGINT NOT NULL, PRIMARY KEY (side, id))"],
        Workload::ListAppend
        | Workload::LongFork
        | Workload::CausalReverse
        | Workload::Sequential
        | Workload::SchemaChange => &[
            "CREATE TABLE IF NOT EXISTS list (k INT PRIMARY KEY, twin INT NOT NULL, v TEXT NOT NULL)",
            "CREATE INDEX IF NOT EXISTS list_twin ON list (twin)",
            "CREATE TABLE IF NOT EXISTS item (k INT, place INT, v BIGINT NOT NULL, PRIMARY KEY (k, place))",
        ],
        Workload::Locks => {
            &["CREATE TABLE IF NOT EXISTS lockable (id INT PRIMARY KEY, v BIGINT NOT NULL)"]
        }
        Workload::Set => {
            &["CREATE TABLE IF NOT EXISTS element (s INT, v BIGINT, PRIMARY KEY (s, v))"]
        }
        Workload::Monotonic => {
            &["CREATE TABLE IF NOT EXISTS counter (id INT PRIMARY KEY, v BIGINT NOT NULL)"]
        }
        Workload::Phantom => &[
            "CREATE TABLE IF NOT EXISTS claim_a (id INT PRIMARY KEY, k INT NOT NULL, v INT NOT NULL)",
            "CREATE TABLE IF NOT EXISTS claim_b (id INT PRIMARY KEY, k INT NOT NULL, v INT NOT NULL)",
            "CREATE INDEX IF NOT EXISTS claim_b_k ON claim_b (k)",
        ],
        Workload::RwRegister | Workload::Copy => &[
            "CREATE TABLE IF NOT EXISTS cell_0 (k INT PRIMARY KEY, twin INT NOT NULL, v BIGINT NOT NULL)",
            "CREATE TABLE IF NOT EXISTS cell_1 (k INT PRIMARY KEY, twin INT NOT NULL, v BIGINT NOT NULL)",
            "CREATE INDEX IF NOT EXISTS cell_0_twin ON cell_0 (twin)",
            "CREATE INDEX IF NOT EXISTS cell_1_twin ON cell_1 (twin, v)",
        ],
        Workload::AdvisoryLocks => &[],
        Workload::Unique => {
            &["CREATE TABLE IF NOT EXISTS seat (id INT PRIMARY KEY, k INT NOT NULL UNIQUE)"]
        }
        Workload::ForeignKey => &[
            "CREATE TABLE IF NOT EXISTS parent (id INT PRIMARY KEY, k INT UNIQUE)",
            "CREATE TABLE IF NOT EXISTS child (k INT PRIMARY KEY REFERENCES parent (k))",
        ],
        Workload::Queue => &["CREATE TABLE IF NOT EXISTS job (v BIGINT PRIMARY KEY)"],
        // Without a key: a number that comes twice is for the checker to find.
        Workload::Sequence => &["CREATE TABLE IF NOT EXISTS numbered (id BIGSERIAL)"],
    }
}

/// The names of the tables of some workloads.
pub fn tables(workloads: &[Workload]) -> Vec<&'static str> {
    let texts = workloads.iter().flat_map(|workload| creation(*workload));
    let name = |text: &&'static str| text.strip_prefix(CREATE_TABLE)?.split(' ').next();
    let mut names: Vec<&str> = texts.filter_map(name).collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// Writes a row that a workload expects.
pub fn first_row(key: Key, value: i64) -> Statement {
    let value = Param::Big(value);
    let (row, params) = match key {
        Key::Account(id) => {
            ("account VALUES ($1, $2, $3)", vec![Param::key(id), branch_of(id), value])
        }
        Key::PairA(id) => ("pair VALUES (0, $1, $2)", vec![Param::key(id), value]),
        Key::PairB(id) => ("pair VALUES (1, $1, $2)", vec![Param::key(id), value]),
        Key::Lock(id) => ("lockable VALUES ($1, $2)", vec![Param::key(id), value]),
        Key::Counter(id) => ("counter VALUES ($1, $2)", vec![Param::key(id), value]),
        other => unreachable!("no workload expects {other:?}"),
    };
    (format!("INSERT INTO {row} ON CONFLICT DO NOTHING"), params)
}

/// Runs statements until each has succeeded, on the first server. Returns the connection.
///
/// # Errors
/// When the connection ends, or an error does not pass.
pub async fn load(
    servers: Rc<dyn Servers>,
    rng: SeedRng,
    statements: Vec<Statement>,
) -> Result<Link, String> {
    const ATTEMPTS: u32 = 100;
    let first = *servers.nodes().first().ok_or("there is no server")?;
    let client = SqlClient::new("load".into(), servers, rng);
    let mut link = client.link(first).await.ok_or("no connection to the first server")?;
    for (text, params) in statements {
        let mut attempts = 0;
        while let Err(trouble) = link.run(&text, &params).await {
            attempts += 1;
            let (AttemptError::Retry(why) | AttemptError::Fail(why) | AttemptError::Unknown(why)) =
                trouble;
            if !link.is_usable() || attempts == ATTEMPTS {
                return Err(format!("{text}: {why}"));
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
    Ok(link)
}
