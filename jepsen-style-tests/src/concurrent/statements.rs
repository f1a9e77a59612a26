//! Random sessions and their interleaving.
//!
//! A statement's result must not depend on its plan. LIMIT therefore follows a total order, a
//! joined write takes values only from a unique partner, and an UPDATE never gives a row the key
//! that it takes from another. A FETCH fails if its row has moved, so no statement of a schedule with
//! cursors assigns to a primary or partition key.

use std::cell::Cell;
use std::collections::VecDeque;

use super::schema::{ROWS, Schema, Table, group_of};
use super::script::{DECLARE, ONE_ROW, PAUSER, ROLE, Schedule, Step};
use crate::level::Level;
use crate::rng::SeedRng;

/// How a schedule's sessions run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// Step by step at READ COMMITTED.
    Compared,
    /// At any levels, step by step or racing.
    Mixed,
    /// At any levels, and slowly enough for faults to strike open transactions.
    Faults,
}

pub(super) fn generate(
    rng: &SeedRng,
    schema: &Schema,
    mode: Mode,
    count: Option<usize>,
) -> Schedule {
    let generator = Generator {
        rng,
        schema,
        level: match mode {
            Mode::Compared => Some(Level::ReadCommitted),
            _ => rng.percent(40).then(|| rng.pick(&Level::ALL).1),
        },
        is_tight: rng.percent(60),
        is_plain: rng.percent(30),
        has_cursors: rng.percent(15),
        hot_table: rng.pick(&schema.tables),
        hot_id: rng.between(1, ROWS),
        inserts: Cell::new(0),
        shifts: Cell::new(0),
        may_pause: Cell::new(rng.percent(20)),
    };
    let count = count.unwrap_or_else(|| *rng.pick(&[2, 2, 2, 3, 3, 4]));
    let mut sessions: Vec<_> = (0..count).map(|at| (at, generator.session(count))).collect();
    let mut steps = Vec::new();
    while !sessions.is_empty() {
        let at = rng.between(0, sessions.len() as u64 - 1) as usize;
        let (session, statements) = &mut sessions[at];
        // Blocks that end late meet more statements.
        if statements.front().is_some_and(|sql| sql == "COMMIT") && rng.percent(70) {
            continue;
        }
        while let Some(sql) = statements.pop_front() {
            steps.push(Step::new(*session, &sql));
            if !sql.starts_with("BEGIN") && !sql.starts_with("SET") {
                break;
            }
        }
        sessions.retain(|(_, statements)| !statements.is_empty());
    }
    if let Some(paused) = steps.iter().position(|step| step.sql.contains("pause()")) {
        let end = steps.len().min(paused + rng.between(2, 8) as usize);
        steps.insert(end, Step::new(PAUSER, "COMMIT"));
        let hold = ["BEGIN", "SELECT FROM pg_advisory_xact_lock(1)"];
        steps.splice(..0, hold.map(|sql| Step::new(PAUSER, sql)));
    }
    let gap_ms = match mode {
        Mode::Compared => None,
        Mode::Mixed => *rng.pick(&[None, None, Some(0), Some(3), Some(15)]),
        Mode::Faults => Some(*rng.pick(&[3, 50, 400])),
    };
    Schedule { rows: schema.rows(rng, generator.is_tight), steps, gap_ms }
}

struct Generator<'a> {
    rng: &'a SeedRng,
    schema: &'a Schema,
    /// The level of all sessions, if they share one.
    level: Option<Level>,
    /// Nearly all statements meet in one row and its children, and more of them change its keys.
    is_tight: bool,
    /// Only plain UPDATE, DELETE and INSERT statements, which race for constraints most often.
    is_plain: bool,
    /// Blocks may fetch from a locking cursor.
    has_cursors: bool,
    /// Statements favour this table and this key, so that they conflict.
    hot_table: &'a Table,
    hot_id: u64,
    /// The number of new rows so far.
    inserts: Cell<u64>,
    /// The number of assignments so far that add to a key.
    shifts: Cell<u32>,
    may_pause: Cell<bool>,
}

impl Generator<'_> {
    fn session(&self, sessions: usize) -> VecDeque<String> {
        let (rng, mut all) = (self.rng, Vec::new());
        let level = self.level.unwrap_or_else(|| rng.pick(&Level::ALL).1);
        if level != Level::ReadCommitted {
            all.push(format!("SET default_transaction_isolation = '{}'", level.name()));
        }
        if self.schema.has_policies && rng.percent(60) {
            all.push(format!("SET ROLE {ROLE}"));
        }
        for _ in 0..1 + u8::from(rng.percent(25)) {
            if rng.percent(25) {
                all.push(self.statement());
                continue;
            }
            let length = rng.between(1, if sessions == 2 { 3 } else { 2 });
            let mut block: Vec<String> = (0..length).map(|_| self.statement()).collect();
            if rng.percent(if self.has_cursors { 40 } else { 10 }) {
                let at = rng.between(0, length - 1) as usize;
                block.splice(at..=at, self.replacement());
            }
            let cursor = (self.has_cursors && rng.percent(50)).then(|| self.cursor());
            if let Some((_, fetch)) = &cursor {
                block.insert(rng.between(0, block.len() as u64) as usize, fetch.clone());
            }
            let length = block.len() as u64;
            if rng.percent(20) {
                let from = rng.between(0, length - 1);
                let end = if rng.percent(80) { "ROLLBACK TO s" } else { "RELEASE s" };
                block.insert(rng.between(from + 1, length) as usize, end.into());
                block.insert(from as usize, "SAVEPOINT s".into());
            }
            all.push("BEGIN".into());
            all.extend(cursor.map(|(declare, _)| declare));
            all.extend(block);
            all.push(if rng.percent(88) { "COMMIT" } else { "ROLLBACK" }.into());
        }
        all.into()
    }

    fn statement(&self) -> String {
        let table = if self.rng.percent(30) { self.hot_table } else { self.any_table() };
        let target = self.target(table);
        match self.rng.between(0, if self.is_plain { 42 } else { 99 }) {
            0..24 => {
                let (set, filter) = (self.assignment(), self.filter());
                format!("UPDATE {target} t SET {set}{filter}{}", self.returning())
            }
            24..36 => format!("DELETE FROM {target} t{}{}", self.filter(), self.returning()),
            36..46 => format!("INSERT INTO {target} AS t {}{}", self.source(), self.returning()),
            46..60 => self.upsert(table),
            60..66 => self.merge(table),
            66..75 => self.joined_write(table),
            75..81 => self.with(table),
            81..93 => self.locking_read(table, true),
            93..96 => format!(
                "DO $$ DECLARE r record; BEGIN FOR r IN {} LOOP \
                 INSERT INTO log VALUES (r.id, 0); END LOOP; END $$",
                self.locking_read(table, true)
            ),
            96..98 => format!("SELECT * FROM {target} t{}", self.filter()),
            _ => format!("SELECT count(*), sum(n) FROM {target}"),
        }
    }

    /// Returns statements that delete a row and give its keys to a new one.
    fn replacement(&self) -> [String; 2] {
        let table = if self.rng.percent(70) { self.hot_table } else { self.any_table() };
        let (name, key) = (table.name, self.key());
        [
            format!("DELETE FROM {name} t WHERE t.id = {key}"),
            format!("INSERT INTO {name} VALUES {}", self.row(key, key)),
        ]
    }

    /// Returns the statements that declare a locking cursor and fetch its rows.
    fn cursor(&self) -> (String, String) {
        let first = &self.schema.tables[0];
        let table = if self.hot_table.may_move_by_action() { first } else { self.hot_table };
        let query = self.locking_read(table, false);
        // The checks and the judge look for the locking clause in the step that locks.
        let clause = &query[query.rfind(" FOR ").unwrap_or_default()..];
        // An open transaction could otherwise commit below the cursor's snapshot.
        let read = |table: &Table| format!("; SELECT sum(rid) FROM {}", table.name);
        let reads: String = self.schema.tables.iter().map(read).collect();
        (format!("{DECLARE}{query}{reads}"), format!("FETCH ALL c /*{clause} */"))
    }

    fn any_table(&self) -> &Table {
        self.rng.pick(&self.schema.tables)
    }

    fn target(&self, table: &Table) -> String {
        let is_view = table.has_view && self.rng.percent(40);
        format!("{}{}", table.name, if is_view { "_view" } else { "" })
    }

    /// Returns a key that probably exists.
    fn key(&self) -> u64 {
        let percent = if self.is_tight { 95 } else { 60 };
        if self.rng.percent(percent) { self.hot_id } else { self.rng.between(1, ROWS + 1) }
    }

    /// Returns a key that is free at first in about `percent` of the calls.
    fn new_key(&self, percent: u64) -> u64 {
        if self.rng.percent(percent) { ROWS + self.rng.between(1, 2) } else { self.key() }
    }

    /// Returns true at most once in a schedule.
    fn pauses(&self) -> bool {
        self.rng.percent(30) && self.may_pause.replace(false)
    }

    fn condition(&self, of: &str) -> String {
        let (key, n) = (self.key(), self.rng.between(0, 1));
        match self.rng.between(0, 13) {
            0..5 => format!("{of}.id = {key}"),
            5 => format!("{of}.grp = {} AND {of}.id = {key}", group_of(key)),
            6 | 7 => format!("{of}.u = {key}"),
            8 => format!("{of}.ref = {key}"),
            9 => format!("{of}.grp = {}", group_of(key)),
            10 => format!("{of}.id = {key} AND {of}.n <= {n}"),
            11 => format!("{of}.n = {n}"),
            12 => format!("{of}.id IN ({key}, {})", self.new_key(50)),
            _ => format!("{of}.id >= {key}"),
        }
    }

    fn filter(&self) -> String {
        if self.rng.percent(7) {
            return String::new();
        }
        let pause = *self.rng.pick(&[" AND pause()", " AND (SELECT pause())"]);
        format!(" WHERE {}{}", self.condition("t"), if self.pauses() { pause } else { "" })
    }

    fn returning(&self) -> &'static str {
        match self.pauses() {
            true => " RETURNING t.rid, pause()",
            false if self.rng.percent(50) => " RETURNING t.*",
            false => "",
        }
    }

    fn assignment(&self) -> String {
        match self.rng.between(if self.is_tight { 3 } else { 0 }, 15) {
            0..4 => "n = t.n + 1".into(),
            4 => "n = t.n - 1".into(),
            5..8 | 10..14 if self.has_cursors => "n = 1 - t.n".into(),
            5 | 6 => format!("id = {}", self.new_key(80)),
            7 => {
                // No two keys differ by this much yet.
                let shift = 10 << self.shifts.replace(self.shifts.get() + 1);
                format!("{0} = t.{0} + {shift}", self.rng.pick(&["id", "id", "u"]))
            }
            8 => format!("u = {}", self.new_key(70)),
            9 => format!("{} = NULL", self.rng.pick(&["u", "ref"])),
            10 | 11 => format!("ref = {}", self.key()),
            12 | 13 => format!("grp = {}", self.rng.between(1, 2)),
            // An ORM writes unchanged columns too.
            _ => format!("{0} = t.{0}, n = t.n + 1", self.rng.pick(&["id", "u", "u", "ref"])),
        }
    }

    fn rid(&self) -> u64 {
        self.inserts.set(self.inserts.get() + 1);
        self.inserts.get()
    }

    fn row(&self, id: u64, u: u64) -> String {
        let parent = self.key();
        let grp = group_of([id, u].into_iter().find(|key| *key <= ROWS).unwrap_or(parent));
        let u = if self.rng.percent(20) { "NULL".to_owned() } else { u.to_string() };
        format!("({}, {id}, {grp}, {u}, {parent}, 0)", self.rid())
    }

    fn source(&self) -> String {
        let row = self.row(self.new_key(75), self.new_key(65));
        match self.rng.between(0, 9) {
            0 => format!("VALUES {row}, {}", self.row(ROWS + 3, ROWS + 3)),
            1 => format!(
                "SELECT {}, {}, s.grp, NULL, s.id, s.n FROM {} s WHERE {} ORDER BY s.rid LIMIT 1",
                self.rid(),
                self.new_key(90),
                self.any_table().name,
                self.condition("s")
            ),
            _ => format!("VALUES {row}"),
        }
    }

    fn upsert(&self, table: &Table) -> String {
        if table.keys.is_empty() {
            return format!("INSERT INTO {} {}", table.name, self.source());
        }
        let (rng, key) = (self.rng, *self.rng.pick(&table.keys));
        // The row can conflict in one key only, unless `is_narrow` is false.
        let is_narrow = rng.percent(70);
        let row = |value| {
            let other = if is_narrow { 1_000_000_000 + self.rid() * 10_000 } else { self.key() };
            if key.contains("id") { self.row(value, other) } else { self.row(other, value) }
        };
        let (first, has_two) = (self.new_key(20), rng.percent(15));
        let second = if has_two { format!(", {}", row(first % ROWS + 1)) } else { String::new() };
        let choice = rng.between(0, 9);
        let action = match choice {
            0 | 1 if table.keys.len() == 2 => "DO NOTHING".to_owned(),
            0..4 => format!("({key}) DO NOTHING"),
            4..7 => format!("({key}) DO UPDATE SET n = t.n + 1"),
            7 => format!("({key}) DO UPDATE SET n = excluded.n + 2 WHERE t.n = 0"),
            // PostgreSQL refuses an upsert that moves a row to another partition.
            _ => format!("({key}) DO UPDATE SET {}", self.assignment().replace("grp", "n")),
        };
        let is_one_row = is_narrow && !has_two && choice < 8 && !table.has_parent;
        let end = if is_one_row && rng.percent(70) { ONE_ROW } else { self.returning() };
        let (name, first) = (table.name, row(first));
        format!("INSERT INTO {name} AS t VALUES {first}{second} ON CONFLICT {action}{end}")
    }

    /// Returns a list of one or two distinct keys, each with an unused `rid`.
    fn values(&self) -> String {
        let first = self.new_key(15);
        let second = format!(", ({}, {})", first % ROWS + 1, self.rid());
        let second = if self.rng.percent(30) { &second } else { "" };
        format!("(VALUES ({first}, {}){second}) s (id, x)", self.rid())
    }

    fn merge(&self, table: &Table) -> String {
        let matched = match self.rng.between(0, 4) {
            0 => "THEN DELETE".to_owned(),
            1 => "AND t.n = 0 THEN UPDATE SET n = 1 WHEN MATCHED THEN DELETE".to_owned(),
            2 => "AND t.n < 2 THEN UPDATE SET n = t.n + s.x".to_owned(),
            _ => format!("THEN UPDATE SET {}", self.assignment()),
        };
        let (name, source, on) = (table.name, self.values(), self.rng.pick(&["id", "id", "u"]));
        let mut sql = format!("MERGE INTO {name} t USING {source} ON t.{on} = s.id");
        sql += &format!(" WHEN MATCHED {matched}");
        // With two sources, the insert for one could need the key that the other gives up.
        if !source.contains("), (") && self.rng.percent(80) {
            let (grp, parent) = (group_of(self.hot_id), self.key());
            let row = format!("(s.x, s.id, {grp}, s.id, {parent}, 0)");
            sql += &format!(" WHEN NOT MATCHED THEN INSERT VALUES {row}");
        }
        sql
    }

    fn join(&self) -> &'static str {
        ["t.id = s.ref", "t.ref = s.id", "t.id = s.id"][self.rng.between(0, 2) as usize]
    }

    fn joined_write(&self, table: &Table) -> String {
        let (name, other, set) = (table.name, self.any_table().name, self.assignment());
        let (join, condition) = (self.join(), self.condition("s"));
        let (write, from) = match self.rng.percent(65) {
            true => (format!("UPDATE {name} t SET {set}"), "FROM"),
            false => (format!("DELETE FROM {name} t"), "USING"),
        };
        let sql = match self.rng.between(0, 8) {
            0 => format!(
                "UPDATE {name} t SET n = t.n + s.x FROM {} WHERE t.id = s.id AND t.n < 2",
                self.values()
            ),
            1 => format!(
                "{write} {from} (VALUES ({}, 2, random())) s (id, n, r) \
                 WHERE t.id = s.id AND t.n < s.n AND t.rid + 1 > s.r",
                self.key()
            ),
            2 if !table.is_partitioned => {
                let batch = format!("SELECT ctid FROM {name} s WHERE {condition} LIMIT 100");
                format!("{write} WHERE ctid IN ({batch})")
            }
            3 => format!("{write} WHERE t.id IN (SELECT s.id FROM {other} s WHERE {condition})"),
            4 => format!(
                "{write} WHERE {} AND {}EXISTS (SELECT FROM {other} s WHERE {join})",
                self.condition("t"),
                self.rng.pick(&["", "NOT "])
            ),
            5 => format!(
                "UPDATE {name} t SET n = t.n + (SELECT count(*) FROM {other} s WHERE {join}){}",
                self.filter()
            ),
            _ => format!("{write} {from} {other} s WHERE {join} AND {condition}"),
        };
        sql + self.returning()
    }

    fn with(&self, table: &Table) -> String {
        let (name, last) = (table.name, self.schema.tables[self.schema.tables.len() - 1].name);
        match self.rng.between(0, 5) {
            5 => format!(
                "WITH w AS (DELETE FROM {name} t WHERE t.id = {} RETURNING *) \
                 INSERT INTO {name} SELECT rid + {}, id, grp, u, ref, n FROM w",
                self.key(),
                1_000 * self.rid()
            ),
            0 => format!(
                "WITH w AS (DELETE FROM {name} t{} RETURNING *) \
                 INSERT INTO log SELECT rid, n FROM w",
                self.filter()
            ),
            1 => format!(
                "WITH w AS (UPDATE {name} t SET {}{} RETURNING *) SELECT * FROM w",
                self.assignment(),
                self.filter()
            ),
            2 if name != last => format!(
                "WITH w AS (INSERT INTO {name} VALUES {} RETURNING *) \
                 INSERT INTO {last} SELECT {}, id, grp, u, id, n FROM w",
                self.row(self.new_key(90), self.new_key(90)),
                self.rid()
            ),
            2 => format!("WITH w AS (DELETE FROM {name} t{} RETURNING *) TABLE w", self.filter()),
            _ => format!(
                "WITH w AS (SELECT s.id FROM {name} s WHERE {} ORDER BY s.id, s.rid LIMIT 1 \
                 FOR UPDATE{}) UPDATE {name} t SET n = t.n + 1 FROM w WHERE t.id = w.id{}",
                self.condition("s"),
                self.rng.pick(&["", " SKIP LOCKED"]),
                self.returning()
            ),
        }
    }

    /// Unless `is_free`, the query waits for its locks and takes them only in `table`.
    fn locking_read(&self, table: &Table, is_free: bool) -> String {
        let (rng, target) = (self.rng, self.target(table));
        let strength = rng.pick(&["UPDATE", "UPDATE", "NO KEY UPDATE", "SHARE", "KEY SHARE"]);
        let policy = rng.pick(&["", "", "", "", " SKIP LOCKED", " SKIP LOCKED", " NOWAIT"]);
        let (filter, other) = (self.filter(), self.any_table().name);
        let (query, of) = match rng.between(0, 9) {
            0 | 1 => (format!("* FROM {target} t{filter} ORDER BY t.id, t.rid LIMIT 1"), ""),
            2 | 3 => {
                let (kind, of) = *rng.pick(&[("", ""), ("", " OF t"), ("LEFT ", " OF t")]);
                let join = format!("{kind}JOIN {other} s ON {}", self.join());
                (format!("t.*, s.n FROM {target} t {join}{filter}"), of)
            }
            4 => (format!("* FROM {target} t, LATERAL (SELECT t.n + 1 AS x) s{filter}"), " OF t"),
            5 => (format!("t.id FROM {target} t{filter}"), ""),
            _ => (format!("* FROM {target} t{filter}"), ""),
        };
        let (of, policy) = if is_free { (of, *policy) } else { (" OF t", "") };
        format!("SELECT {query} FOR {strength}{of}{policy}")
    }
}
