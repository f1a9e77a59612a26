//! Random schemas and their initial rows.
//!
//! All tables have the same integer columns, so that any statement fits any table:
//!
//! | Column | Use |
//! |---|---|
//! | `rid` | Identifies a row among all tables. It never changes, and has no index. |
//! | `id` | The primary key or its last part |
//! | `grp` | The partition, the tenant, or the first part of the primary key |
//! | `u` | A unique key or a second foreign key |
//! | `ref` | A foreign key |
//! | `n` | A counter |

use super::script::{Columns, DRAWS, Definition, ROLE, Rule};
use crate::distribution;
use crate::rng::SeedRng;

/// The initial rows of each table.
pub(super) const ROWS: u64 = 3;
const ACTIONS: [&str; 7] =
    ["CASCADE", "CASCADE", "CASCADE", "SET NULL", "SET DEFAULT", "RESTRICT", "NO ACTION"];
/// Session settings that select other code paths.
const SETTINGS: [&str; 7] = [
    "plan_cache_mode = force_custom_plan",
    "debug_force_spill = on",
    "synchronous_locks = on",
    "debug_plan_without = direct_operators",
    "scan_pushdown = always",
    "remote_execution = always",
    "remote_execution = off",
];

/// What the generator of statements knows about a table.
#[derive(Default)]
pub(super) struct Table {
    pub(super) name: &'static str,
    /// The column list of the primary key.
    primary: Option<&'static str>,
    /// The column lists of the keys that are not deferrable.
    pub(super) keys: Vec<&'static str>,
    pub(super) is_partitioned: bool,
    /// Its foreign key includes `grp`.
    shares_group: bool,
    pub(super) has_parent: bool,
    /// `ref` refers to a primary key, so the rows may lie with their parents.
    may_follow: bool,
    pub(super) has_view: bool,
}

/// Tables, of which each may refer to an earlier one.
#[derive(Default)]
pub(super) struct Schema {
    pub(super) tables: Vec<Table>,
    pub(super) has_policies: bool,
    /// Results must not depend on plans.
    is_compared: bool,
    pub(super) definitions: Vec<Definition>,
}

impl Schema {
    pub(super) fn generate(rng: &SeedRng, is_compared: bool) -> Schema {
        let mut schema = Schema { has_policies: rng.percent(20), is_compared, ..Schema::default() };
        schema.define("CREATE TABLE log (what int, n int)".into(), Vec::new());
        let pause = "CREATE FUNCTION pause() RETURNS bool LANGUAGE plpgsql AS \
                     $$ BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN true; END $$";
        schema.define(pause.into(), Vec::new());
        let count = *rng.pick(&[1, 2, 2, 2, 2, 3]);
        for name in ["p", "c", "g"].into_iter().take(count) {
            let mut table = schema.create_table(rng, name, name == "p" && count > 1);
            schema.add_indexes(rng, &table);
            schema.add_triggers(rng, &table);
            schema.add_view_and_policy(rng, &mut table);
            schema.tables.push(table);
        }
        if schema.has_policies {
            schema.define(format!("GRANT ALL ON ALL TABLES IN SCHEMA public TO {ROLE}"), vec![]);
        }
        for setting in SETTINGS.into_iter().filter(|_| rng.percent(12)) {
            schema.tune(format!("ALTER DATABASE defaultdb SET {setting}"));
        }
        if rng.percent(25) {
            schema.add_draws(rng);
        }
        schema
    }

    /// Distributes the tables. Nearly every update changes `n`, and referential actions change `ref`.
    pub(super) fn distribute(&mut self, rng: &SeedRng) {
        let column = *rng.pick(&["grp", "grp", "n", "n", "ref", "u", "id"]);
        self.tune(distribution::by(rng, "defaultdb", column));
        let followers = self.tables.iter().filter(|table| table.may_follow && rng.percent(50));
        for name in Vec::from_iter(followers.map(|table| table.name)) {
            self.tune(format!("ALTER TABLE {name} SET DISTRIBUTION THROUGH (ref)"));
        }
    }

    /// Makes each update draw a sequence value under its row's lock, and count the row's earlier
    /// values. Both numbers must rise together.
    fn add_draws(&mut self, rng: &SeedRng) {
        let disorder = format!(
            "SELECT a.rid, a.drawn, b.drawn FROM {DRAWS} a JOIN {DRAWS} b \
             ON a.rid = b.rid AND a.earlier < b.earlier AND a.drawn >= b.drawn"
        );
        let table = format!(
            "CREATE TABLE {DRAWS} (rid int, earlier bigint, drawn serial); \
             GRANT ALL ON {DRAWS}, {DRAWS}_drawn_seq TO {ROLE}"
        );
        self.define(table, vec![Rule::Empty(disorder)]);
        // A leaseholder declines a statement that needs its session, here after the draw.
        let then = rng.pick(&["", "PERFORM current_query();"]);
        let function = format!(
            "CREATE FUNCTION draw() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
             INSERT INTO {DRAWS} (rid, earlier) SELECT new.rid, count(*) FROM {DRAWS} \
             WHERE rid = new.rid; {then} RETURN new; END $$"
        );
        self.define(function, Vec::new());
        for name in Vec::from_iter(self.tables.iter().map(|table| table.name)) {
            let sql = format!(
                "CREATE TRIGGER draw AFTER UPDATE ON {name} FOR EACH ROW EXECUTE FUNCTION draw()"
            );
            self.define(sql, Vec::new());
        }
    }

    fn define(&mut self, sql: String, rules: Vec<Rule>) {
        self.definitions.push(Definition { sql, is_shared: true, rules });
    }

    fn tune(&mut self, sql: String) {
        self.definitions.push(Definition { sql, is_shared: false, rules: Vec::new() });
    }

    fn create_table(&mut self, rng: &SeedRng, name: &'static str, needs_key: bool) -> Table {
        let is_partitioned = rng.percent(20);
        let primary = match (is_partitioned, needs_key) {
            (_, false) if rng.percent(20) => None,
            (true, _) => Some("grp, id"),
            (false, true) => Some(*rng.pick(&["id", "id", "id", "grp, id"])),
            (false, false) => Some(*rng.pick(&["id", "id", "grp, id", "ref, id"])),
        };
        let mut table = Table { name, primary, is_partitioned, ..Table::default() };
        let mut parts =
            vec!["rid int, id int, grp int, u int, ref int DEFAULT 1, n int".to_owned()];
        let mut rules = Vec::new();
        if let Some(key) = primary {
            parts.push(format!("PRIMARY KEY ({key})"));
            rules.push(Rule::Unique(Columns::new(name, key)));
            table.keys.push(key);
        }
        let is_unique = rng.percent(55);
        if is_unique {
            let (key, timing) = (if is_partitioned { "u, grp" } else { "u" }, timing(rng));
            parts.push(format!("UNIQUE ({key}){timing}"));
            rules.push(Rule::Unique(Columns::new(name, key)));
            rules.push(table.index_rule(key, "key"));
            table.keys.extend(timing.is_empty().then_some(key));
        }
        let targets: Vec<_> = (self.tables.iter())
            .flat_map(|parent| parent.keys.iter().map(|key| (parent.name, *key)))
            .filter(|(_, key)| !key.contains("ref"))
            .collect();
        let count = if targets.is_empty() { 0 } else { 1 + usize::from(rng.percent(40)) };
        // The effect of two foreign keys on one row would depend on the order of the parents' rows,
        // unless they act alike and change no column.
        let mut first: Option<((&str, &str), &str)> = None;
        for column in ["ref", "u"].into_iter().take(count).filter(|it| *it != "u" || !is_unique) {
            let mut target = *rng.pick(&targets);
            let (mut delete, mut update) = (*rng.pick(&ACTIONS), *rng.pick(&ACTIONS));
            if self.is_compared && count == 2 && !is_unique {
                let action = if delete.starts_with("SET") { "NO ACTION" } else { delete };
                (target, delete) = *first.get_or_insert((target, action));
                update = "NO ACTION";
            }
            let ((parent, key), timing) = (target, timing(rng));
            let own = key.replace('u', column).replace("id", column);
            parts.push(format!(
                "FOREIGN KEY ({own}) REFERENCES {parent} ({key}) \
                 ON DELETE {delete} ON UPDATE {update}{timing}"
            ));
            rules.push(Rule::References(Columns::new(name, &own), Columns::new(parent, key)));
            table.shares_group |= key.contains("grp");
            table.has_parent = true;
            table.may_follow |= (column, key) == ("ref", "id");
        }
        if rng.percent(25) {
            parts.push("CHECK (n >= 0)".into());
            // The sum keeps a planner from answering by the constraint itself.
            rules.push(Rule::Empty(format!("SELECT * FROM {name} WHERE n + rid < rid")));
        }
        let by = if is_partitioned { " PARTITION BY LIST (grp)" } else { "" };
        self.define(format!("CREATE TABLE {name} ({}){by}", parts.join(", ")), rules);
        if is_partitioned {
            for (number, bound, wrong) in [(1, "FOR VALUES IN (1)", "<>"), (2, "DEFAULT", "=")] {
                let strays =
                    format!("SELECT * FROM {name}{number} WHERE grp + rid {wrong} 1 + rid");
                let sql = format!("CREATE TABLE {name}{number} PARTITION OF {name} {bound}");
                self.define(sql, vec![Rule::Empty(strays)]);
            }
        }
        if primary.is_some() && rng.percent(50) {
            let leaf = if is_partitioned { "2" } else { "" };
            let keys = rng.pick(&["(0)", "(2)", "(2), (3)"]);
            self.tune(format!("ALTER TABLE {name}{leaf} SPLIT AT VALUES {keys}"));
        }
        if is_unique && !is_partitioned && rng.percent(30) {
            self.tune(format!("ALTER INDEX {name}_u_key SPLIT AT VALUES (2)"));
        }
        table
    }

    fn add_indexes(&mut self, rng: &SeedRng, table: &Table) {
        for (column, percent) in [("ref", 40), ("n", 20), ("grp", 15)] {
            if rng.percent(percent) && !table.primary.is_some_and(|key| key.starts_with(column)) {
                let sql = format!("CREATE INDEX ON {} ({column})", table.name);
                self.define(sql, vec![table.index_rule(column, "idx")]);
            }
        }
    }

    fn add_triggers(&mut self, rng: &SeedRng, table: &Table) {
        let triggers = [
            ("bump", "BEFORE UPDATE", "new.n := new.n + 1; RETURN new"),
            ("keep", "BEFORE DELETE", "INSERT INTO log VALUES (-old.rid, old.n); RETURN old"),
            ("audit", "AFTER UPDATE", "INSERT INTO log VALUES (new.rid, old.n); RETURN new"),
            ("count", "AFTER INSERT", "UPDATE p SET n = n + 1 WHERE u = new.ref; RETURN new"),
        ];
        let name = table.name;
        for (purpose, event, body) in triggers {
            if rng.percent(8) && (purpose != "count" || table.has_parent) {
                let sql = format!(
                    "CREATE FUNCTION {name}_{purpose}() RETURNS trigger LANGUAGE plpgsql AS \
                     $$ BEGIN {body}; END $$; CREATE TRIGGER {name}_{purpose} {event} ON {name} \
                     FOR EACH ROW EXECUTE FUNCTION {name}_{purpose}()"
                );
                self.define(sql, Vec::new());
            }
        }
    }

    fn add_view_and_policy(&mut self, rng: &SeedRng, table: &mut Table) {
        let (name, condition) = (table.name, || rng.pick(&["grp = 1", "n < 2"]));
        table.has_view = rng.percent(25);
        if table.has_view {
            let barrier = rng.pick(&["", "", " WITH (security_barrier)"]);
            let (condition, check) = (condition(), rng.pick(&["", " WITH CHECK OPTION"]));
            let query = format!("SELECT * FROM {name} WHERE {condition}");
            self.define(format!("CREATE VIEW {name}_view{barrier} AS {query}{check}"), Vec::new());
        }
        if self.has_policies && rng.percent(70) {
            let sql = format!(
                "ALTER TABLE {name} ENABLE ROW LEVEL SECURITY; \
                 CREATE POLICY own ON {name} USING ({})",
                condition()
            );
            self.define(sql, Vec::new());
        }
    }

    /// Returns rows that satisfy all constraints. If `is_aligned`, each has its parent's `id`.
    pub(super) fn rows(&self, rng: &SeedRng, is_aligned: bool) -> Vec<(String, String)> {
        let mut rows = Vec::new();
        for (number, table) in (1..).zip(&self.tables) {
            for id in 1..=ROWS {
                let fits = |parent: &u64| !table.shares_group || group_of(*parent) == group_of(id);
                let parent = (!is_aligned).then(|| rng.between(1, ROWS)).filter(fits).unwrap_or(id);
                let (grp, n) = (group_of(id), rng.between(0, 1));
                let values = format!("({number}0{id}, {id}, {grp}, {id}, {parent}, {n})");
                rows.push((table.name.to_owned(), values));
            }
        }
        rows
    }
}

/// Returns the `grp` of the initial rows with this `id`.
pub(super) fn group_of(id: u64) -> u64 {
    if id < ROWS { 1 } else { 2 }
}

fn timing(rng: &SeedRng) -> &'static str {
    match rng.between(0, 11) {
        0 => " DEFERRABLE",
        1 => " DEFERRABLE INITIALLY DEFERRED",
        _ => "",
    }
}

impl Table {
    /// True if a referential action can change a row's primary key or partition.
    pub(super) fn may_move_by_action(&self) -> bool {
        self.has_parent && (self.is_partitioned || self.primary == Some("ref, id"))
    }

    /// An entry has the index's columns and the primary key.
    fn index_rule(&self, key: &str, suffix: &str) -> Rule {
        let mut columns = Columns::new(self.name, key);
        let name = format!("{}_{suffix}", columns.names.join("_"));
        let primary = self.primary.into_iter().flat_map(|primary| primary.split(", "));
        columns.names.extend(primary.filter(|name| !key.contains(name)).map(str::to_owned));
        Rule::Index(name, columns)
    }
}
