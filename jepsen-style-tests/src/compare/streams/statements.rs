//! Generates statements whose effect does not depend on the order in which a server visits rows.

use kv::env::Rng;

use super::super::session::Session;
use crate::rng::SeedRng;

/// The tables whose names start with `t` change their form. All values are small integers, as numbers
/// or as text. PostgreSQL compresses a large value into its row, and so never omits it.
pub(super) const SCHEMA: &str = "
    CREATE SCHEMA other;
    CREATE TABLE ta (id int PRIMARY KEY, v int);
    CREATE TABLE tb (id int PRIMARY KEY, v text, w int);
    ALTER TABLE tb REPLICA IDENTITY FULL;
    CREATE TABLE keyed (id int PRIMARY KEY, v int, u int NOT NULL UNIQUE);
    ALTER TABLE keyed REPLICA IDENTITY USING INDEX keyed_u_key;
    CREATE TABLE parent (id int PRIMARY KEY, v int);
    CREATE TABLE child (id int PRIMARY KEY, v int REFERENCES parent ON DELETE CASCADE ON UPDATE CASCADE);
    CREATE TABLE parted (id int PRIMARY KEY, v int) PARTITION BY RANGE (id);
    CREATE TABLE low PARTITION OF parted FOR VALUES FROM (MINVALUE) TO (6);
    CREATE TABLE high PARTITION OF parted FOR VALUES FROM (6) TO (MAXVALUE);
    CREATE TABLE docs (id int PRIMARY KEY, v int, body text);
    ALTER TABLE docs REPLICA IDENTITY FULL;
    CREATE TABLE watched (id int PRIMARY KEY, v int);
    CREATE TABLE log (id int, what text);
    ALTER TABLE log REPLICA IDENTITY FULL;
    CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO log VALUES (coalesce(NEW.id, OLD.id), TG_WHEN || TG_OP);
        IF TG_WHEN = 'AFTER' THEN DELETE FROM log WHERE id = coalesce(NEW.id, OLD.id) AND what LIKE 'AFTER%'; END IF;
        RETURN coalesce(NEW, OLD);
    END $$;
    CREATE TRIGGER early BEFORE INSERT OR UPDATE OR DELETE ON watched FOR EACH ROW EXECUTE FUNCTION note();
    CREATE TRIGGER late AFTER INSERT OR UPDATE OR DELETE ON watched FOR EACH ROW EXECUTE FUNCTION note();
    CREATE PUBLICATION everything FOR ALL TABLES;
    CREATE PUBLICATION chosen FOR TABLE ta, parent WHERE (id % 2 = 0), parted WITH (publish_via_partition_root)";

/// The columns by which the tables are distributed. `v` is nullable, updated and mostly in no key.
pub(super) const TENANTS: &[&str] = &["v", "v", "v", "u", "id"];

const FIXED: [&str; 6] = ["keyed", "parent", "child", "parted", "docs", "watched"];
const KEYS: u64 = 12;

/// Returns settings that choose among Meridian's ways to write.
pub(super) fn settings(rng: &SeedRng) -> String {
    format!(
        "SET default_transaction_isolation = '{}'; SET ingest_threshold = {}; SET remote_execution = {}",
        rng.pick(&["serializable", "repeatable read", "read committed"]),
        rng.pick(&[0, 4, 1_000]),
        rng.pick(&["always", "off"]),
    )
}

/// A table whose form changes.
pub(super) struct Table {
    name: String,
    /// Its columns besides `id`. There is at least one.
    columns: Vec<String>,
}

impl Table {
    pub(super) async fn all(session: &Session) -> anyhow::Result<Vec<Table>> {
        let query = "SELECT attrelid::regclass::text, string_agg(attname, ' ' ORDER BY attnum)
            FROM pg_attribute JOIN pg_class c ON c.oid = attrelid
            WHERE c.oid >= 16384 AND relname LIKE 't%' AND relkind = 'r' AND attnum > 1 AND NOT attisdropped
            GROUP BY attrelid ORDER BY attrelid";
        let table = |row: Vec<String>| Table {
            name: row[0].clone(),
            columns: row[1].split(' ').map(str::to_owned).collect(),
        };
        Ok(session.rows(query).await?.into_iter().map(table).collect())
    }
}

pub(super) struct Generator<'g> {
    pub(super) rng: &'g SeedRng,
    pub(super) tables: &'g [Table],
    /// Makes new names and values distinct.
    pub(super) number: usize,
}

impl Generator<'_> {
    pub(super) fn statement(&self) -> String {
        let (rng, number) = (self.rng, self.number);
        match rng.below(100) {
            0..9 => self.schema_change(),
            9..12 => {
                let is_transactional = rng.percent(70);
                format!("SELECT pg_logical_emit_message({is_transactional}, 'p', 'm{number}')")
            }
            12..55 => {
                let table = rng.pick(self.tables);
                self.write(&table.name, rng.pick(&table.columns).as_str())
            }
            _ => self.write(FIXED[rng.below(FIXED.len() as u64) as usize], "v"),
        }
    }

    fn write(&self, t: &str, v: &str) -> String {
        let (rng, n) = (self.rng, self.number);
        let [x, y] = [0; 2].map(|_| rng.between(1, KEYS));
        let (extra, value) = match t {
            "keyed" => (", u", format!("{n}, {n} * 100 + g")),
            "docs" => (", body", format!("{n}, repeat('{n}x', 6000)")),
            "child" => ("", "(SELECT min(id) FROM parent)".to_owned()),
            _ => ("", n.to_string()),
        };
        let insert = |rows: &str| {
            format!("INSERT INTO {t} (id, {v}{extra}) SELECT g, {value} FROM {rows} g")
        };
        let (one, many) = (format!("abs({x})"), format!("generate_series({x}, {x} + 5)"));
        let new =
            if t == "child" { "(SELECT max(id) FROM parent)".to_owned() } else { n.to_string() };
        match rng.below(24) {
            0..4 => insert(&one) + " ON CONFLICT DO NOTHING",
            4..7 => insert(&many) + " ON CONFLICT DO NOTHING",
            7 => insert(&many) + &format!(" WHERE NOT EXISTS (SELECT FROM {t} WHERE id = g)"),
            8 | 9 => insert(&many) + &format!(" ON CONFLICT (id) DO UPDATE SET {v} = excluded.{v}"),
            10 | 11 => format!("UPDATE {t} SET {v} = {new} WHERE id = {x}"),
            12 if t == "docs" => {
                format!("UPDATE docs SET body = repeat('{n}y', 6000) WHERE id > {x}")
            }
            12 if t == "keyed" => format!("UPDATE keyed SET u = -u WHERE id > {x}"),
            12 | 13 => format!("UPDATE {t} SET {v} = {new} WHERE id > {x}"),
            14 | 15 => format!(
                "UPDATE {t} SET id = {y} WHERE id = {x} AND NOT EXISTS (SELECT FROM {t} WHERE id = {y})"
            ),
            16 => format!(
                "UPDATE {t} SET id = -id WHERE id > {x} AND -id NOT IN (SELECT id FROM {t})"
            ),
            17 | 18 => format!("DELETE FROM {t} WHERE id = {x}"),
            19 => format!("DELETE FROM {t} WHERE id < {x}"),
            20 => format!(
                "MERGE INTO {t} USING {many} g ON id = g WHEN MATCHED AND g % 2 = 0 THEN DELETE \
                 WHEN MATCHED THEN UPDATE SET {v} = {n} WHEN NOT MATCHED THEN INSERT (id, {v}{extra}) VALUES (g, {value})"
            ),
            21 => format!(
                "DO $$ BEGIN DELETE FROM {t} WHERE id = {y}; BEGIN {}; UPDATE {t} SET {v} = {new} WHERE id = {x}; \
                 PERFORM 1 / ({y} % 2); EXCEPTION WHEN others THEN NULL; END; END $$",
                insert(&one)
            ),
            22 => format!("TRUNCATE {t}{} CASCADE", rng.pick(&["", ", log"])),
            _ => insert(&one),
        }
    }

    fn schema_change(&self) -> String {
        let (rng, n) = (self.rng, self.number);
        let Table { name: t, columns } = rng.pick(self.tables);
        let (column, ty) =
            (rng.pick(columns), rng.pick(&["int", "bigint", "text", "numeric(9,0)"]));
        match rng.below(15) {
            0 | 1 if self.tables.len() < 4 => {
                format!("CREATE TABLE t{n} (id int PRIMARY KEY, v {ty})")
            }
            0..3 if self.tables.len() > 1 => format!("DROP TABLE {t}"),
            3 => format!("ALTER TABLE {t} RENAME TO t{n}"),
            4 => format!("ALTER TABLE {t} RENAME {column} TO c{n}"),
            5 => format!("ALTER TABLE {t} ADD c{n} {ty} DEFAULT {n}"),
            6 => format!("ALTER TABLE {t} ADD c{n} int DEFAULT (random() * 0)::int"),
            7 | 8 if columns.len() > 1 => format!("ALTER TABLE {t} DROP {column}"),
            9 => format!("ALTER TABLE {t} ALTER {column} TYPE {ty} USING {column}::int + 1"),
            10 => format!("ALTER TABLE {t} REPLICA IDENTITY {}", rng.pick(&["FULL", "DEFAULT"])),
            11 => format!(
                "ALTER TABLE {t} SET SCHEMA {}",
                if t.contains('.') { "public" } else { "other" }
            ),
            12 => format!("CREATE INDEX i{n} ON {t} ((id + {n}))"),
            _ => format!(
                "ALTER PUBLICATION chosen SET TABLE parted, parent WHERE (id % 2 = {}), {t}",
                rng.below(2)
            ),
        }
    }
}
