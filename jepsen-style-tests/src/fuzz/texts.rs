//! Statements that are nearly right.

use kv::env::Rng;

use crate::compare::World;
use crate::rng::SeedRng;

/// Replacement tokens. Large numbers are omitted because they could request billions of rows.
const WORDS: &[&str] = &[
    "(",
    ")",
    ",",
    ";",
    ".",
    "::",
    "[",
    "]",
    "*",
    "=",
    "<>",
    "||",
    "->",
    "->>",
    "@>",
    "~",
    "'",
    "\"",
    "$1",
    "$2",
    "$$",
    "0",
    "1",
    "-1",
    "7.5",
    "1e3",
    "''",
    "'a'",
    "'1'",
    "NULL",
    "TRUE",
    "DEFAULT",
    "SELECT",
    "FROM",
    "WHERE",
    "GROUP BY",
    "ORDER BY",
    "HAVING",
    "LIMIT",
    "OFFSET",
    "UNION",
    "EXCEPT",
    "JOIN",
    "LATERAL",
    "ON",
    "USING",
    "AS",
    "WITH",
    "RECURSIVE",
    "OVER",
    "PARTITION BY",
    "FILTER",
    "ARRAY",
    "ROW",
    "CASE",
    "WHEN",
    "END",
    "CAST",
    "COLLATE",
    "AT TIME ZONE",
    "IS",
    "NOT",
    "IN",
    "ANY",
    "ALL",
    "EXISTS",
    "BETWEEN",
    "LIKE",
    "ESCAPE",
    "INSERT INTO",
    "VALUES",
    "UPDATE",
    "SET",
    "DELETE",
    "RETURNING",
    "ON CONFLICT",
    "DO NOTHING",
    "MERGE",
    "CREATE",
    "ALTER",
    "DROP",
    "TABLE",
    "INDEX",
    "VIEW",
    "SEQUENCE",
    "TYPE",
    "DOMAIN",
    "SCHEMA",
    "ADD",
    "COLUMN",
    "CONSTRAINT",
    "PRIMARY KEY",
    "REFERENCES",
    "CHECK",
    "UNIQUE",
    "int",
    "text",
    "numeric(5,2)",
    "jsonb",
    "int[]",
    "timestamptz",
    "interval '1 day'",
    "BEGIN",
    "COMMIT",
    "ROLLBACK",
    "SAVEPOINT a",
    "PREPARE a AS",
    "EXECUTE a",
    "DECLARE a CURSOR FOR",
    "FETCH",
    "COPY",
    "STDIN",
    "EXPLAIN",
    "SHOW",
    "RESET",
    "TRUNCATE",
    "VACUUM",
    "COMMENT",
    "FOR UPDATE",
    "SKIP LOCKED",
    "--",
    "/*",
    "*/",
    "U&'\\0041'",
    "é",
    "\u{0}",
];

/// Statements about the tables of a world.
pub(super) struct Texts {
    world: World,
}

impl Texts {
    pub(super) fn new(seed: u64, number: u64) -> Texts {
        Texts { world: World::new(seed, number) }
    }

    /// Returns the statements that create the tables.
    pub(super) fn schema(&self) -> &[String] {
        self.world.schema()
    }

    /// A statement, as it was made or with some words changed.
    pub(super) fn any(&self, rng: &SeedRng) -> String {
        let text = self.world.statement(rng);
        if rng.percent(25) {
            return text;
        }
        let mut words: Vec<&str> = text.split_inclusive([' ', '(', ')', ',']).collect();
        for _ in 0..=rng.below(3) {
            let place = |words: &[&str]| rng.below(words.len().max(1) as u64) as usize;
            let at = place(&words);
            match rng.below(6) {
                _ if words.is_empty() => words.push(rng.pick::<&str>(WORDS)),
                0 => drop(words.remove(at)),
                1 => words.insert(at, words[place(&words)]),
                2 => {
                    let other = place(&words);
                    words.swap(at, other);
                }
                3 => words.truncate(at),
                4 => words[at] = rng.pick::<&str>(WORDS),
                _ => words.insert(at, rng.pick::<&str>(WORDS)),
            }
        }
        // Words of the list end without a blank.
        let mut changed = String::with_capacity(text.len());
        for word in words {
            let is_glued = changed.ends_with(|last: char| last.is_alphanumeric())
                && word.starts_with(|first: char| first.is_alphanumeric());
            if is_glued {
                changed.push(' ');
            }
            changed.push_str(word);
        }
        changed
    }
}
