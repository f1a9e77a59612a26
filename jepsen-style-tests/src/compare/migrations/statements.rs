//! Generates the statements of a migration history.

use super::schema::{Object, Schema};
use super::types::{self, ANY_MEASURES, TYPES};
use crate::rng::SeedRng;

/// Starts every history. Both schemas define `mood` and `score`, with different meanings.
pub(super) const PRELUDE: &str = "CREATE SCHEMA app;
CREATE TYPE public.mood AS ENUM ('sad', 'ok', 'glad');
CREATE TYPE app.mood AS ENUM ('glad', 'ok', 'sad');
CREATE FUNCTION public.score(bigint) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT ($1 % 7)::int';
CREATE FUNCTION app.score(numeric) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT ($1 % 4)::int';
CREATE FUNCTION public.skip() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'";

/// The column by which tables are distributed. Statements change it like any other.
pub(super) const TENANT: &str = "tenant";

const TABLES: &[&str] = &["r", "p"];

/// Returns statements that change the session's settings.
pub(super) fn settings(rng: &SeedRng) -> String {
    format!(
        "SET timezone = '{}'; SET datestyle = 'ISO, {}'; SET intervalstyle = '{}'; SET search_path = {}",
        rng.pick(&["UTC", "America/New_York", "Asia/Kolkata"]),
        rng.pick(&["MDY", "DMY"]),
        rng.pick(&["postgres", "sql_standard"]),
        rng.pick(&["public", "app, public", "public, app", "app"]),
    )
}

/// Generates one statement for the current schema. A method returns `None` if the schema lacks an
/// object that it needs. Every table keeps a column `id`, whose values are unique in the history.
pub(super) struct Generator<'a> {
    pub(super) rng: &'a SeedRng,
    pub(super) schema: &'a Schema,
    /// The statement's number, which makes new names unique.
    pub(super) step: u64,
    /// Most new tables get the column [`TENANT`].
    pub(super) has_tenants: bool,
}

impl Generator<'_> {
    pub(super) fn statement(&self) -> String {
        loop {
            let statement = match self.rng.between(0, 99) {
                0..10 => self.create_table(),
                10..32 => self.insert(),
                32..36 => self.update(),
                36..64 => self.alter_table(),
                64..73 => self.create_index(),
                73..80 => self.create_view(),
                80..87 => self.create_other(),
                87..96 => self.alter_other(),
                _ => self.drop(),
            };
            if let Some(statement) = statement {
                return statement;
            }
        }
    }

    fn choose<'o>(&self, objects: &[&'o Object]) -> Option<&'o Object> {
        (!objects.is_empty()).then(|| *self.rng.pick(objects))
    }

    fn name(&self, kinds: &[&str], parent: &str) -> Option<&str> {
        Some(&self.choose(&self.schema.find(kinds, parent))?.name)
    }

    fn columns(&self, table: &str) -> Vec<&Object> {
        let mut columns = self.schema.find(&["column"], table);
        columns.retain(|column| column.name != "id");
        columns
    }

    fn column(&self, table: &str) -> Option<&Object> {
        self.choose(&self.columns(table))
    }

    fn maybe<'t>(&self, percent: u64, text: &'t str) -> &'t str {
        if self.rng.percent(percent) { text } else { "" }
    }

    fn new_name(&self, prefix: &str) -> String {
        let step = self.step;
        match self.rng.between(0, 14) {
            0 => format!("\"{prefix} É{step}\""),
            1 => format!("{prefix}{step}_with_a_name_long_enough_to_be_shortened_later"),
            _ => format!("{prefix}{step}"),
        }
    }

    fn constant(&self, ty: &str) -> Option<&str> {
        match ty.strip_prefix("enum ") {
            Some(ty) => self.name(&["label"], ty),
            None if ty == "composite" => Some("'(1,01/02/2024)'"),
            None => Some(*self.rng.pick(types::named(ty)?.constants)),
        }
    }

    fn fill(&self, template: &str, prefix: &str, column: &Object) -> Option<String> {
        let mut text = template.replace('@', &format!("{prefix}{}", column.name));
        while text.contains('?') {
            text = text.replacen('?', self.constant(&column.ty)?, 1);
        }
        Some(text)
    }

    fn call(&self, argument: &str) -> Option<String> {
        Some(format!("{}({argument})", self.name(&["function"], "")?.split_once('(')?.0))
    }

    /// Returns an integer expression. `prefix` qualifies its columns.
    fn measure(&self, table: &str, prefix: &str) -> Option<String> {
        let column = self.column(table)?;
        let templates = types::named(&column.ty).map_or(ANY_MEASURES, |ty| ty.measures);
        let measure = self.fill(self.rng.pick::<&str>(templates), prefix, column)?;
        if self.rng.percent(25) { self.call(&measure) } else { Some(measure) }
    }

    fn condition(&self, table: &str, prefix: &str) -> Option<String> {
        if self.rng.percent(25) {
            return Some(format!("{} <> 2", self.measure(table, prefix)?));
        }
        let templates = [
            "@ >= ?",
            "@ <> ?",
            "@ IN (?, ?, ?)",
            "@ NOT BETWEEN ? AND ?",
            "@ IS DISTINCT FROM ?",
            "(@ IS NULL OR @ <= ?)",
        ];
        self.fill(self.rng.pick::<&str>(&templates), prefix, self.column(table)?)
    }

    fn default(&self, ty: &str) -> Option<String> {
        match (ty, self.rng.between(0, 9)) {
            (_, 0) => Some("NULL".into()),
            ("int4" | "int8", 1..4) => self.call("12"),
            ("int4" | "int8", 4..6) => {
                Some(format!("least(nextval('{}'), 0)", self.name(&["S"], "")?))
            }
            _ => self.constant(ty).map(str::to_owned),
        }
    }

    fn column_definition(&self, prefix: &str) -> Option<String> {
        let built_in = self.rng.pick(TYPES);
        let (sql, ty) = match self.rng.between(0, 11) {
            0 | 1 => self.name(&["enum"], "").map(|name| (name, format!("enum {name}")))?,
            2 => (self.name(&["domain"], "")?, "timestamptz".into()),
            3 => (self.name(&["c"], "")?, "composite".into()),
            _ => (built_in.sql, built_in.name.into()),
        };
        let default = format!(" DEFAULT {}{}", self.default(&ty)?, self.maybe(15, " NOT NULL"));
        Some(format!("{} {sql}{}", self.new_name(prefix), self.maybe(70, &default)))
    }

    fn create_table(&self) -> Option<String> {
        let table = || self.name(&["r"], "");
        let body = match self.rng.between(0, 11) {
            // PostgreSQL 15 gives a copied identity a bigint sequence, whatever the column's type.
            0 => format!("(LIKE {} INCLUDING ALL EXCLUDING IDENTITY)", table()?),
            1 | 2 => format!("({}) INHERITS ({})", self.column_definition("c")?, table()?),
            3 => format!("() INHERITS ({}, {})", table()?, table()?),
            4..7 => format!("PARTITION OF {} {}", self.name(&["p"], "")?, self.partition_bound()),
            _ => {
                let id = self.rng.pick(&[
                    "int",
                    "int PRIMARY KEY",
                    "serial PRIMARY KEY",
                    "int GENERATED BY DEFAULT AS IDENTITY",
                ]);
                let columns = ["a", "b", "c"].map(|prefix| self.column_definition(prefix));
                let columns = columns.into_iter().collect::<Option<Vec<_>>>()?.join(", ");
                let storage = match self.rng.between(0, 9) {
                    0 => " PARTITION BY RANGE (id)".to_owned(),
                    1 => format!(" PARTITION BY RANGE ({})", self.call("id")?),
                    2 => " WITH (fillfactor = 80)".to_owned(),
                    _ => String::new(),
                };
                let tenant = match self.has_tenants && self.rng.percent(80) {
                    true => format!(", {TENANT} int"),
                    false => String::new(),
                };
                format!("(id {id}{tenant}, {columns}){storage}")
            }
        };
        Some(format!("CREATE TABLE {} {body}", self.new_name("t")))
    }

    fn partition_bound(&self) -> &str {
        self.rng.pick::<&str>(&[
            "DEFAULT",
            "FOR VALUES FROM (0) TO (30000)",
            "FOR VALUES FROM (30000) TO (MAXVALUE)",
        ])
    }

    fn insert(&self) -> Option<String> {
        let table = self.name(TABLES, "")?;
        let (mut names, mut values) = (vec!["id"], vec!["n"]);
        for column in self.columns(table) {
            if column.name == TENANT && column.ty == "int4" {
                names.push(TENANT);
                values.push("nullif(n % 7, 3)");
            } else if let Some(value) = self.constant(&column.ty).filter(|_| self.rng.percent(50)) {
                names.push(&column.name);
                values.push(value);
            }
        }
        // Meridian alters a table of more than 100 rows in a background job.
        let first = self.step * 1_000;
        let last = first + self.rng.pick(&[0, 0, 0, 0, 0, 1, 2, 110]);
        Some(format!(
            "INSERT INTO {table} ({}) SELECT {} FROM generate_series({first}, {last}) n",
            names.join(", "),
            values.join(", ")
        ))
    }

    fn update(&self) -> Option<String> {
        let table = self.name(TABLES, "")?;
        let (column, condition) = (&self.column(table)?.name, self.condition(table, "")?);
        Some(match self.rng.percent(80) {
            true => format!("UPDATE {table} SET {column} = DEFAULT WHERE {condition}"),
            false => format!("DELETE FROM {table} WHERE {condition}"),
        })
    }

    fn alter_table(&self) -> Option<String> {
        let table = self.name(TABLES, "")?;
        let column = self.column(table)?;
        let (name, constraint) = (&column.name, || self.name(&["constraint"], table));
        let action = match self.rng.between(0, 31) {
            0..4 => format!("ADD {}", self.column_definition("d")?),
            4 | 5 => format!(
                "ADD {} int GENERATED ALWAYS AS ({}) STORED",
                self.new_name("g"),
                self.measure(table, "")?
            ),
            6..9 => format!("DROP {name}{}", self.maybe(50, " CASCADE")),
            9 | 10 => format!("RENAME {name} TO {}", self.new_name("r")),
            11 => format!("RENAME {name} TO \"order\""),
            12..15 => {
                let target = self.rng.pick(types::named(&column.ty)?.targets);
                format!(
                    "ALTER {name} TYPE {target}{}",
                    self.maybe(40, &format!(" USING {name}::{target}"))
                )
            }
            15 | 16 => {
                let other = &self.column(table).filter(|other| other.name != *name)?.name;
                let convert = |name| {
                    Some(format!(
                        "ALTER {name} TYPE bigint USING {}, ALTER {name} DROP DEFAULT",
                        self.measure(table, "")?
                    ))
                };
                format!("{}, {}", convert(name)?, convert(other)?)
            }
            17 | 18 => format!("ALTER {name} SET DEFAULT {}", self.default(&column.ty)?),
            19 => format!(
                "ALTER {name} {}",
                self.rng.pick(&["SET NOT NULL", "DROP NOT NULL", "DROP DEFAULT"])
            ),
            20..24 => {
                let condition = self.condition(table, self.maybe(20, &format!("{table}.")))?;
                format!("ADD CHECK ({condition}){}", self.maybe(30, " NOT VALID"))
            }
            24 => format!(
                "ADD {} (id){}",
                self.rng.pick(&["UNIQUE", "PRIMARY KEY"]),
                self.maybe(50, &format!(" INCLUDE ({name})"))
            ),
            25 if self.has_tenants && self.rng.percent(50) => format!("ADD {TENANT} int DEFAULT 2"),
            25 => format!("ADD {} int REFERENCES {}", self.new_name("f"), self.name(&["r"], "")?),
            26 => format!("DROP CONSTRAINT {}{}", constraint()?, self.maybe(50, " CASCADE")),
            27 => format!("VALIDATE CONSTRAINT {}", constraint()?),
            28 => format!("RENAME CONSTRAINT {} TO {}", constraint()?, self.new_name("k")),
            29 => format!("{}INHERIT {}", self.maybe(50, "NO "), self.name(&["r"], "")?),
            30 => format!("DETACH PARTITION {}", self.name(&["r"], "")?),
            _ => format!("ATTACH PARTITION {} {}", self.name(&["r"], "")?, self.partition_bound()),
        };
        Some(format!("ALTER TABLE {table} {action}"))
    }

    fn create_index(&self) -> Option<String> {
        let table = self.name(&["r", "p", "m"], "")?;
        let column = self.column(table)?;
        let key = match (self.rng.between(0, 5), column.ty.as_str()) {
            (0, _) => format!("USING hash ({})", column.name),
            (1 | 2, "text" | "varchar" | "bpchar") => {
                format!("({} {}_pattern_ops)", column.name, column.ty)
            }
            (1 | 2, _) => format!("({} DESC, id)", column.name),
            _ => format!("(({}))", self.measure(table, "")?),
        };
        let predicate = format!(" WHERE {}", self.condition(table, "")?);
        Some(format!(
            "CREATE {}INDEX ON {table} {key}{}{}",
            self.maybe(15, "UNIQUE "),
            self.maybe(20, " WITH (fillfactor = 70)"),
            self.maybe(60, &predicate)
        ))
    }

    fn create_view(&self) -> Option<String> {
        let table = self.name(&["r", "p", "v", "m"], "")?;
        let column = self.column(table)?;
        let (name, measure) = (&column.name, self.measure(table, "")?);
        let query = match self.rng.between(0, 5) {
            0 => format!("SELECT * FROM {table} WHERE {}", self.condition(table, "")?),
            1 => format!("SELECT id, {name}, count(*) FROM {table} GROUP BY id"),
            2 => format!("SELECT id FROM (SELECT id, {measure} AS m FROM {table}) s"),
            3 => format!(
                "SELECT id, {name} FROM {table} UNION ALL SELECT 0, {}",
                self.constant(&column.ty)?
            ),
            4 => format!(
                "SELECT x.id, x.{name} FROM {table} x LEFT JOIN {} y ON x.id = y.id AND {}",
                self.name(TABLES, "")?,
                self.condition(table, "x.")?
            ),
            _ => format!("SELECT id, {measure} AS m FROM {table}"),
        };
        Some(format!(
            "CREATE {}VIEW {} AS {query}",
            self.maybe(20, "MATERIALIZED "),
            self.new_name("v")
        ))
    }

    fn create_other(&self) -> Option<String> {
        let (name, step) = (self.new_name("o"), self.step);
        let (table, time) = (self.name(TABLES, "")?, || self.constant("timestamptz"));
        let body = "RETURNS int IMMUTABLE LANGUAGE sql AS";
        Some(match self.rng.between(0, 8) {
            0 => format!(
                "CREATE DOMAIN {name} timestamptz DEFAULT {} CHECK (VALUE <> {})",
                time()?,
                time()?
            ),
            1 => format!("CREATE TYPE {name} AS (n int, day date)"),
            2 => format!("CREATE SEQUENCE {name}"),
            // A better match, which existing calls must not switch to.
            3 => format!("CREATE FUNCTION score(int) {body} 'SELECT $1 + {step}'"),
            4 => format!(
                "CREATE FUNCTION {name}(n int, d date DEFAULT '01/02/2024') {body} 'SELECT n + extract(day FROM d)::int'"
            ),
            5 => format!("COMMENT ON COLUMN {table}.{} IS 'note {step}'", self.column(table)?.name),
            6 => format!(
                "COMMENT ON CONSTRAINT {} ON {table} IS 'note {step}'",
                self.name(&["constraint"], table)?
            ),
            _ => format!(
                "CREATE TRIGGER {name} BEFORE INSERT ON {table} FOR EACH ROW WHEN ({}) EXECUTE FUNCTION public.skip()",
                self.condition(table, "new.")?
            ),
        })
    }

    /// Returns an object with its keyword, such as `VIEW v1`.
    fn object(&self) -> Option<String> {
        let (kind, keyword) = *self.rng.pick(&[
            ("r", "TABLE"),
            ("p", "TABLE"),
            ("v", "VIEW"),
            ("m", "MATERIALIZED VIEW"),
            ("i", "INDEX"),
            ("S", "SEQUENCE"),
            ("enum", "TYPE"),
            ("c", "TYPE"),
            ("domain", "DOMAIN"),
            ("function", "FUNCTION"),
        ]);
        Some(format!("{keyword} {}", self.name(&[kind], "")?))
    }

    fn alter_other(&self) -> Option<String> {
        let step = self.step;
        Some(match self.rng.between(0, 13) {
            0..5 => format!("ALTER {} RENAME TO {}", self.object()?, self.new_name("n")),
            5..8 => format!(
                "ALTER {} SET SCHEMA {}",
                self.object()?,
                self.rng.pick(&["public", self.name(&["schema"], "")?])
            ),
            8..11 => {
                let ty = self.name(&["enum"], "")?;
                let label = self.name(&["label"], ty)?;
                match self.rng.percent(70) {
                    true => format!("ALTER TYPE {ty} RENAME VALUE {label} TO 'label {step}'"),
                    false => format!("ALTER TYPE {ty} ADD VALUE 'new{step}' BEFORE {label}"),
                }
            }
            11 => format!("ALTER SCHEMA app RENAME TO s{step}; CREATE SCHEMA app"),
            12 => format!(
                "ALTER DOMAIN {} SET DEFAULT {}",
                self.name(&["domain"], "")?,
                self.constant("timestamptz")?
            ),
            _ => format!("REFRESH MATERIALIZED VIEW {}", self.name(&["m"], "")?),
        })
    }

    fn drop(&self) -> Option<String> {
        self.name(TABLES, "")?;
        Some(format!("DROP {}{}", self.object()?, self.maybe(50, " CASCADE")))
    }
}
