//! Compares the compiled programs of prepared statements with the general path.
//!
//! Two sessions use the same tables, roles and settings. The tested one prepares each statement once
//! and executes it many times. The reference prepares it for every execution, runs it on batch
//! operators and makes every privilege check. Between executions, the tested session or a third one
//! changes rows, definitions, privileges and policies.

use std::collections::BTreeMap;

use kv::env::Rng;
use tokio_postgres::Statement;

use super::session::{Response, Session};
use super::verdict::{Verdict, compare};
use super::{Difference, Outcome, Run};
use crate::rng::SeedRng;

const SCHEMA: &str = "DROP SCHEMA IF EXISTS prepared CASCADE;
    DROP ROLE IF EXISTS keeper, reader, guest;
    CREATE ROLE keeper; CREATE ROLE reader; CREATE ROLE guest;
    CREATE SCHEMA prepared AUTHORIZATION keeper; GRANT USAGE ON SCHEMA prepared TO PUBLIC;
    SET search_path = prepared; SET ROLE keeper;
    CREATE TABLE kinds (g int PRIMARY KEY, label text);
    CREATE TABLE items (id int PRIMARY KEY, k int, g int, s text UNIQUE, n numeric, spare int);
    CREATE TABLE parts (item int, line int, q int CHECK (q < 20), PRIMARY KEY (item, line));
    INSERT INTO kinds SELECT g, 'kind ' || g FROM generate_series(0, 3) g;
    INSERT INTO items SELECT i, nullif(i * 7 % 90, 5), i % 5, 's' || i, i / 4.0, i
        FROM generate_series(1, 400) i;
    INSERT INTO parts SELECT i % 60 + 1, i, i % 7 FROM generate_series(1, 300) i;
    CREATE INDEX items_k ON items (k);
    CREATE VIEW few AS SELECT id, k FROM items WHERE g < 4;
    CREATE FUNCTION k_of(int) RETURNS int STABLE SECURITY DEFINER LANGUAGE plpgsql
        AS 'BEGIN RETURN (SELECT k FROM prepared.items WHERE id = $1); END';
    CREATE FUNCTION bump(key int, step int) RETURNS int LANGUAGE plpgsql AS $$
        DECLARE new int; BEGIN UPDATE prepared.items SET k = k + step WHERE id = key;
        SELECT k INTO new FROM prepared.items WHERE id = key;
        INSERT INTO prepared.parts VALUES (key, 400 + step, 1); RETURN new; END $$;
    CREATE POLICY visible ON items USING (g <> current_setting('app.hidden')::int);
    GRANT ALL ON kinds, items, parts, few TO reader;
    RESET ROLE";

/// Each has two integer parameters. One with ORDER BY has a total order.
const QUERIES: &[&str] = &[
    "SELECT k, s FROM items WHERE id = $1",
    "SELECT n * 2, current_user FROM items WHERE s = 's' || $1 AND g <> $2",
    "SELECT id, n FROM items WHERE id BETWEEN $1 AND $1 + $2 * $2",
    "SELECT id, s FROM items WHERE id < $1 AND g <> 1 ORDER BY id DESC LIMIT $2",
    "SELECT id, s FROM items WHERE k > $1 ORDER BY k, id LIMIT 20 OFFSET $2",
    "SELECT id, k FROM items WHERE k <= $1 ORDER BY k DESC, id DESC LIMIT 5",
    "SELECT id FROM items WHERE (k, id) > ($1, $2) ORDER BY k, id LIMIT 7",
    "SELECT id, g FROM items WHERE k = ANY (ARRAY[$1, $2, 11, 12, 13, 14])",
    "SELECT s FROM items WHERE id IN ($1, $2, 3) ORDER BY n DESC, id",
    "SELECT count(*), sum(n), min(s), avg(k), count(DISTINCT g) FROM items
        WHERE id >= $1 AND id < $1 + $2",
    "SELECT g, sum(k) FILTER (WHERE k > 9) FROM items WHERE id BETWEEN $1 AND $1 + 40 GROUP BY g",
    "SELECT DISTINCT k % 9 FROM items WHERE id BETWEEN $1 AND $1 + $2 ORDER BY 1 NULLS FIRST",
    "SELECT 100 / (id - $2) FROM items WHERE id BETWEEN $1 AND $1 + 3",
    "SELECT s, label, q FROM parts JOIN items ON id = item JOIN kinds USING (g)
        WHERE item = $1 AND line > $2",
    "SELECT a.id, b.s FROM items a LEFT JOIN items b ON b.id = a.k AND b.g > 0
        WHERE a.id BETWEEN $1 AND $1 + $2",
    "SELECT id, line FROM items JOIN parts ON item = id WHERE id BETWEEN $1 AND $1 + $2",
    "SELECT id FROM items WHERE id BETWEEN $1 AND $1 + 9
        AND NOT EXISTS (SELECT FROM parts WHERE item = id AND q > $2)",
    "SELECT id FROM items WHERE id > $1 AND EXISTS (SELECT FROM parts WHERE item = k)
        ORDER BY id LIMIT 3",
    "SELECT id, line FROM items, LATERAL
        (SELECT line FROM parts WHERE item = id ORDER BY line DESC LIMIT 2) last
        WHERE id BETWEEN $1 AND $1 + $2 % 3",
    "SELECT k FROM few WHERE id = $1",
    "SELECT k_of($1)",
];

/// Statements that write or lock one row.
const WRITES: &[&str] = &[
    "UPDATE items SET k = k + $2, n = n + 1 WHERE id = $1 RETURNING k, n",
    "UPDATE items SET g = $2 WHERE id = $1",
    "INSERT INTO items (id, k, g) VALUES ($1 + 380, $2, 2) RETURNING s",
    "DELETE FROM items WHERE id = $1",
    "DELETE FROM parts WHERE item = $1 AND line = $1 - 1 RETURNING q",
    "UPDATE items SET s = 's' || $2 * 30 WHERE id = $1 RETURNING s",
    "UPDATE items SET id = id + 380, n = $2 WHERE id = $1",
    "UPDATE few SET k = $2 WHERE id = $1",
    "UPDATE parts SET q = $2 WHERE item = $1 AND line = $1 - 1",
    "INSERT INTO parts VALUES ($1, $2, 1) ON CONFLICT (item, line) DO UPDATE SET q = $2",
    "SELECT k, n FROM items WHERE id = $1 AND g <> $2 FOR UPDATE",
    "SELECT bump($1, $2)",
];

/// Shows what writes have left in the rows and in the secondary indexes.
const CONTENTS: &str = "SELECT (SELECT md5(string_agg(i::text, '' ORDER BY id)) FROM items i),
    (SELECT sum(id * k) FROM items WHERE k BETWEEN 0 AND 30),
    (SELECT min(id) FROM items WHERE s = 's' || $2 * 30),
    (SELECT md5(string_agg(p::text, '' ORDER BY item, line)) FROM parts p WHERE item = $1)";

/// Changes that wait for no transaction. They come in pairs, and the second undoes the first.
const PRIVILEGES: &[[&str; 2]] = &[
    ["REVOKE ALL ON items FROM reader", "GRANT ALL ON items TO reader"],
    ["REVOKE ALL ON items FROM keeper", "GRANT ALL ON items TO keeper"],
    ["REVOKE SELECT ON parts, few FROM reader", "GRANT SELECT ON parts, few TO reader"],
    ["GRANT SELECT (id, k) ON items TO guest", "REVOKE SELECT (id, k) ON items FROM guest"],
    ["REVOKE UPDATE, INSERT ON items FROM reader", "GRANT UPDATE, INSERT ON items TO reader"],
    ["GRANT reader TO guest", "REVOKE reader FROM guest"],
    ["GRANT pg_read_all_data TO guest", "REVOKE pg_read_all_data FROM guest"],
    ["ALTER ROLE guest SUPERUSER", "ALTER ROLE guest NOSUPERUSER"],
    ["ALTER ROLE reader BYPASSRLS", "ALTER ROLE reader NOBYPASSRLS"],
    ["REVOKE USAGE ON SCHEMA prepared FROM PUBLIC", "GRANT USAGE ON SCHEMA prepared TO PUBLIC"],
    ["REVOKE ALL ON FUNCTION k_of FROM PUBLIC", "GRANT ALL ON FUNCTION k_of TO PUBLIC"],
];

const DEFINITIONS: &[[&str; 2]] = &[
    ["ALTER TABLE items ENABLE ROW LEVEL SECURITY", "ALTER TABLE items DISABLE ROW LEVEL SECURITY"],
    ["ALTER TABLE items FORCE ROW LEVEL SECURITY", "ALTER TABLE items NO FORCE ROW LEVEL SECURITY"],
    ["ALTER POLICY visible ON items TO reader", "ALTER POLICY visible ON items TO PUBLIC"],
    ["CREATE POLICY even ON items AS RESTRICTIVE USING (id % 2 = 0)", "DROP POLICY even ON items"],
    ["ALTER VIEW few OWNER TO guest", "ALTER VIEW few OWNER TO keeper"],
    ["DROP INDEX items_k", "CREATE INDEX items_k ON items (k)"],
    ["CREATE INDEX items_g ON items (g DESC) WHERE k > 9", "DROP INDEX items_g"],
    ["ALTER TABLE items DROP spare", "ALTER TABLE items ADD spare int DEFAULT 3"],
    ["ALTER TABLE parts RENAME q TO r", "ALTER TABLE parts RENAME r TO q"],
    ["DELETE FROM kinds WHERE g = 2", "INSERT INTO kinds VALUES (2, 'again')"],
    ["UPDATE items SET k = k + 1 WHERE id % 9 = 0", "ANALYZE items, parts, kinds"],
];

const SETTINGS: &[&str] = &[
    "SET ROLE keeper",
    "SET ROLE reader",
    "SET ROLE reader",
    "SET ROLE guest",
    "RESET ROLE",
    "SET app.hidden = 1",
    "SET app.hidden = 3",
    "SET row_security = off",
    "SET row_security = on",
    "SET default_transaction_isolation = 'read committed'",
    "SET default_transaction_isolation = 'repeatable read'",
    "SET default_transaction_isolation = 'serializable'",
];

/// Executions of one statement between two changes. The third is the first that skips checks.
const REPEATS: u64 = 4;

struct Sessions<'a> {
    tested: Session,
    reference: Session,
    other: Session,
    prepared: BTreeMap<&'static str, Statement>,
    /// The changes whose first half is in effect.
    applied: Vec<&'static [&'static str; 2]>,
    rng: SeedRng,
    executions: u64,
    outcome: Outcome,
    on_difference: &'a mut dyn FnMut(&Difference),
}

/// Compares about `run.statements` executions, passing each difference to `on_difference`.
///
/// # Errors
/// When the server is unreachable or rejects the tables or a change.
pub async fn run(run: &Run, on_difference: &mut dyn FnMut(&Difference)) -> anyhow::Result<Outcome> {
    let url = run.open_tested(0).await?;
    let mut all = Sessions {
        tested: Session::connect(&url).await?,
        reference: Session::connect(&url).await?,
        other: Session::connect(&url).await?,
        prepared: BTreeMap::new(),
        applied: Vec::new(),
        rng: SeedRng::stream(run.seed, "prepared", 0),
        executions: 0,
        outcome: Outcome::default(),
        on_difference,
    };
    all.other.must(SCHEMA).await?;
    if run.distributes {
        let rng = SeedRng::stream(run.seed, "distribution", 0);
        all.other.distribute(&rng, rng.pick::<&str>(&["g", "k"])).await?;
    }
    all.other.rows("SET statement_timeout = 0").await?;
    all.both("SET statement_timeout = 0; SET search_path = prepared; SET app.hidden = 0").await?;
    all.reference.rows("SET debug_plan_without = direct_operators").await?;
    while all.executions < run.statements {
        all.episode().await?;
    }
    Ok(all.outcome)
}

impl Sessions<'_> {
    fn session(&self, is_tested: bool) -> &Session {
        if is_tested { &self.tested } else { &self.reference }
    }

    async fn both(&self, text: &str) -> anyhow::Result<()> {
        self.tested.rows(text).await?;
        self.reference.rows(text).await.map(drop)
    }

    /// Repeats one statement before and after a change.
    async fn episode(&mut self) -> anyhow::Result<()> {
        let (query, write) = (*self.rng.pick(QUERIES), *self.rng.pick(WRITES));
        let repeated = if self.rng.percent(25) { write } else { query };
        self.repeat(repeated).await;
        match self.rng.below(10) {
            0..3 => self.both(self.rng.pick::<&str>(SETTINGS)).await?,
            3 | 4 => self.change(PRIVILEGES).await?,
            5 => self.change(DEFINITIONS).await?,
            6 if repeated == write => self.across_grant(write).await?,
            6 => {
                self.both("BEGIN").await?;
                self.repeat(query).await;
                let change = self.next_of(PRIVILEGES);
                self.other.rows(change).await?;
                self.repeat(query).await;
                self.both("ROLLBACK").await?;
            }
            7 => {
                let changes = if self.rng.percent(50) { PRIVILEGES } else { DEFINITIONS };
                let change = self.rng.pick(changes)[0];
                self.rolled_back(change, &[repeated]).await;
            }
            _ => {
                let setting = self.rng.pick(SETTINGS).replacen("SET ROLE ", "SET LOCAL ROLE ", 1);
                self.rolled_back(&setting, &[write, query, write, write, query, CONTENTS]).await;
            }
        }
        self.repeat(repeated).await;
        Ok(())
    }

    /// Returns a change that applies now. Most are undone soon, so that most executions succeed.
    fn next_of(&mut self, changes: &'static [[&'static str; 2]]) -> &'static str {
        let oldest = self.applied.iter().find(|it| changes.contains(it));
        let change = match oldest.filter(|_| self.rng.percent(45)) {
            Some(change) => *change,
            None => self.rng.pick(changes),
        };
        let was_applied = self.applied.contains(&change);
        self.applied.retain(|it| *it != change);
        self.applied.extend((!was_applied).then_some(change));
        change[usize::from(was_applied)]
    }

    /// Commits a change: in the tested session if its role may make it, or else in the third one.
    async fn change(&mut self, changes: &'static [[&'static str; 2]]) -> anyhow::Result<()> {
        let change = self.next_of(changes);
        let role = self.tested.rows("SELECT current_user").await?;
        // For any other role, a GRANT without effect is only a warning.
        let is_owner = matches!(&*role[0][0], "root" | "keeper");
        if !(is_owner && self.rng.percent(70) && self.tested.rows(change).await.is_ok()) {
            self.other.rows(change).await?;
        }
        Ok(())
    }

    async fn repeat(&mut self, query: &'static str) {
        for _ in 0..REPEATS {
            let values = self.values();
            if WRITES.contains(&query) {
                self.committed(query, values).await;
                continue;
            }
            let ours = self.execute_prepared(query, values).await;
            let theirs = self.reference.execute_once(query, values).await;
            self.judge((query, values), &ours, &theirs);
        }
    }

    /// Commits a write in the tested session, after the reference has tried it and rolled back.
    async fn committed(&mut self, write: &'static str, values: [Option<i32>; 2]) {
        self.reference.submit("BEGIN").await;
        let theirs = self.reference.execute_once(write, values).await;
        let expected = self.reference.execute_once(CONTENTS, values).await;
        self.reference.submit("ROLLBACK").await;
        let ours = self.execute_prepared(write, values).await;
        self.judge((write, values), &ours, &theirs);
        if matches!(theirs, Response::Rows(_)) {
            let found = self.reference.execute_once(CONTENTS, values).await;
            self.judge((CONTENTS, values), &found, &expected);
        }
    }

    /// Repeats a write in a block, during which the third session changes a privilege. The two
    /// blocks would lock the same rows, so the change is undone and made again for the second.
    async fn across_grant(&mut self, write: &'static str) -> anyhow::Result<()> {
        let change = self.rng.pick(PRIVILEGES);
        let was_applied = usize::from(self.applied.contains(&change));
        let steps = [(); 3].map(|()| self.values());
        let mut answers = Vec::new();
        for is_tested in [true, false] {
            self.session(is_tested).submit("BEGIN").await;
            for (at, values) in steps.into_iter().enumerate() {
                if at == steps.len() - 1 {
                    self.other.rows(change[was_applied]).await?;
                }
                if is_tested {
                    answers.push(self.execute_prepared(write, values).await);
                } else {
                    let theirs = self.reference.execute_once(write, values).await;
                    self.judge((write, values), &answers[at], &theirs);
                }
            }
            self.session(is_tested).submit("ROLLBACK").await;
            self.other.rows(change[1 - was_applied]).await?;
        }
        Ok(())
    }

    /// Runs statements after an uncommitted change, in one session after the other.
    async fn rolled_back(&mut self, change: &str, statements: &[&'static str]) {
        let steps: Vec<_> = statements.iter().map(|text| (*text, self.values())).collect();
        let begin = format!("BEGIN; {change}");
        let mut answers = Vec::new();
        self.tested.submit(&begin).await;
        for (text, values) in &steps {
            answers.push(self.execute_prepared(text, *values).await);
        }
        self.tested.submit("ROLLBACK").await;
        self.reference.submit(&begin).await;
        for (step, ours) in steps.into_iter().zip(answers) {
            let theirs = self.reference.execute_once(step.0, step.1).await;
            self.judge(step, &ours, &theirs);
        }
        self.reference.submit("ROLLBACK").await;
    }

    fn values(&self) -> [Option<i32>; 2] {
        let first = if self.rng.percent(80) { 70 } else { 420 };
        [first, 25].map(|end| (!self.rng.percent(3)).then(|| self.rng.below(end) as i32))
    }

    async fn execute_prepared(&mut self, text: &'static str, values: [Option<i32>; 2]) -> Response {
        if !self.prepared.contains_key(text) {
            match self.tested.prepare(text).await {
                Ok(statement) => drop(self.prepared.insert(text, statement)),
                Err(refusal) => return refusal,
            }
        }
        self.tested.execute(&self.prepared[text], values).await
    }

    fn judge(
        &mut self,
        (text, values): (&'static str, [Option<i32>; 2]),
        ours: &Response,
        theirs: &Response,
    ) {
        let (number, outcome) = (self.executions, &mut self.outcome);
        self.executions += 1;
        *outcome.used.entry(text).or_default() += 1;
        match compare(
            ours,
            theirs,
            text.contains("ORDER BY") && !text.contains("LATERAL"),
            usize::MAX,
        ) {
            Verdict::Same if WRITES.contains(&text) => outcome.written += 1,
            Verdict::Same => outcome.same += 1,
            Verdict::BothRefuse(state) => *outcome.refused.entry(state).or_default() += 1,
            Verdict::Aside(why) => outcome.aside.entry(why).or_default().push(number),
            Verdict::Different(what) => {
                let applied: Vec<_> = self.applied.iter().map(|change| change[0]).collect();
                let text = format!("{text} with {values:?}, after {applied:?}");
                let difference = Difference { number, text, what };
                (self.on_difference)(&difference);
                outcome.differences.push(difference);
            }
        }
    }
}
