//! Random tables with rows, and statements that change them.

use kv::env::Rng;

use super::grammar::{Column, Grammar, Table};
use super::rules;
use super::tree::{Sort, Tree, Type};
use crate::rng::SeedRng;

/// Tables of a world.
const TABLES: usize = 3;
/// Exclusive upper bound of keys. Half of them exist, which keeps three-table joins fast.
const KEYS: u64 = 24;
/// Keys of the rows of tables that are larger.
const MORE_KEYS: u64 = 160;
/// Foreign key actions.
const ACTIONS: [&str; 5] = ["NO ACTION", "CASCADE", "SET NULL", "RESTRICT", "SET DEFAULT"];
/// Creates the user-defined types.
const TYPES: [&str; 2] =
    ["CREATE TYPE mood AS ENUM ('sad', 'ok', 'happy')", "CREATE TYPE pair AS (a integer, b text)"];

/// Tables and the SQL that creates them.
pub(super) struct Schema {
    pub(super) tables: Vec<Table>,
    /// Types, tables with their rows, views.
    pub(super) made: Vec<String>,
    /// Optional indexes, which do not affect results.
    pub(super) indexes: Vec<String>,
}

/// Generates a schema. Tables can reference the previous table and have a generated column. If there
/// is a type of tenants, the column `c1` has it in all tables.
pub(super) fn schema(rng: &SeedRng, tenant: Option<Type>) -> Schema {
    let mut schema =
        Schema { tables: Vec::new(), made: TYPES.map(str::to_owned).into(), indexes: Vec::new() };
    let mut known: Vec<u64> = Vec::new();
    for number in 1..=TABLES {
        known = table(rng, number, tenant, &known, &mut schema);
    }
    if rng.percent(60) {
        let of = rng.pick(&schema.tables).clone();
        let check = *rng.pick(&["", " WITH CHECK OPTION"]);
        let view = "CREATE VIEW v1 AS SELECT * FROM";
        schema.made.push(format!("{view} {} WHERE id % 4 <> 2{check}", of.name));
        schema.tables.push(Table { name: "v1".into(), is_view: true, ..of });
    }
    schema
}

/// Adds a table that may reference the keys in `known`, and returns its own keys.
fn table(
    rng: &SeedRng,
    number: usize,
    tenant: Option<Type>,
    known: &[u64],
    schema: &mut Schema,
) -> Vec<u64> {
    let name = format!("t{number}");
    let mut columns = vec![Column::new("id".into(), Type::Int)];
    let mut defined = vec!["id integer PRIMARY KEY".to_owned()];
    for at in 1..=rng.between(3, 7) {
        let of = tenant.filter(|_| at == 1).unwrap_or(*rng.pick(&Type::ALL));
        columns.push(Column::new(format!("c{at}"), of));
        let more = match rng.below(20) {
            0..=2 => format!(" DEFAULT {}", rng.pick(rules::literals(of))),
            _ => String::new(),
        };
        defined.push(format!("c{at} {}{more}", of.name()));
    }
    let is_unique = rng.percent(25);
    if is_unique {
        columns.push(Column::new("u".into(), Type::Int));
        defined.push("u integer UNIQUE".into());
    }
    if number > 1 && rng.percent(60) {
        let (gone, moved) = (rng.pick(&ACTIONS), rng.pick(&ACTIONS));
        columns.push(Column::new("r".into(), Type::Int));
        let before = number - 1;
        defined.push(format!("r integer REFERENCES t{before} ON DELETE {gone} ON UPDATE {moved}"));
    }
    let generated =
        |name: &str| Column { is_generated: true, ..Column::new(name.into(), Type::Int) };
    columns.push(generated("g"));
    defined.push("g integer GENERATED ALWAYS AS (id % 7) STORED".into());
    let sequence = rng.percent(25).then(|| format!("s{number}"));
    if let Some(sequence) = &sequence {
        schema.made.push(format!("CREATE SEQUENCE {sequence}"));
        columns.push(generated("n"));
        defined.push(format!("n integer DEFAULT nextval('{sequence}')"));
    }
    if rng.percent(30) {
        defined.push("CHECK (id % 50 <> 33)".into());
    }
    let defined = defined.join(", ");
    let made = &mut schema.made;
    // A unique key must include the partition key.
    let division = if is_unique { 2 } else { rng.below(10) };
    match division {
        0 => {
            made.push(format!("CREATE TABLE {name} ({defined}) PARTITION BY RANGE (id)"));
            for (part, from, to) in [("a", "MINVALUE", "10"), ("b", "10", "MAXVALUE")] {
                let bounds = format!("FOR VALUES FROM ({from}) TO ({to})");
                made.push(format!("CREATE TABLE {name}{part} PARTITION OF {name} {bounds}"));
            }
        }
        1 => {
            made.push(format!("CREATE TABLE {name} ({defined}) PARTITION BY HASH (id)"));
            for part in 0..3 {
                let bounds = format!("FOR VALUES WITH (MODULUS 3, REMAINDER {part})");
                made.push(format!("CREATE TABLE {name}{part} PARTITION OF {name} {bounds}"));
            }
        }
        _ => made.push(format!("CREATE TABLE {name} ({defined})")),
    }
    for _ in 0..rng.between(0, 3) {
        let key = |column: &Column| format!("{}{}", column.name, rng.pick(&["", " DESC"]));
        let keys: Vec<String> = (0..rng.between(1, 2)).map(|_| key(rng.pick(&columns))).collect();
        let part = rng.pick(&["", "", "", " WHERE id > 5", " WHERE g IS NOT NULL AND g < 4"]);
        schema.indexes.push(format!("CREATE INDEX ON {name} ({}){part}", keys.join(", ")));
    }
    if rng.percent(30) {
        schema.indexes.push(format!("CREATE INDEX ON {name} ((id % 5), g)"));
    }
    let (mut rows, mut ids) = (Vec::new(), Vec::new());
    for id in 0..if rng.percent(5) { MORE_KEYS } else { KEYS } {
        if id % 50 != 33 && rng.percent(50) {
            let values = columns[1..].iter().map(|column| match &column.name[..] {
                "r" if known.is_empty() || rng.percent(20) => "NULL".to_owned(),
                "r" => rng.pick(known).to_string(),
                "u" => (id * 2).to_string(),
                "g" | "n" => "DEFAULT".to_owned(),
                _ => (*rng.pick(rules::literals(column.of))).to_owned(),
            });
            let values: Vec<String> = values.collect();
            rows.push(format!("({id}, {})", values.join(", ")));
            ids.push(id);
        }
    }
    if !rows.is_empty() {
        schema.made.push(format!("INSERT INTO {name} VALUES {}", rows.join(", ")));
    }
    schema.tables.push(Table { name, columns, sequence, is_unique, is_view: false });
    ids
}

impl Grammar<'_> {
    /// Generates a write with RETURNING, or a query over a data-modifying CTE.
    pub(super) fn writing(&mut self, tables: &[Table]) -> Tree {
        let table = self.rng.pick(tables).clone();
        if self.rng.percent(10) {
            return self.modifying(&table, tables);
        }
        self.scopes.push(table.aliased("o"));
        let (change, gives_rows) = self.change(&table, tables);
        let tree = match gives_rows {
            false => change,
            true if self.rng.percent(70) => change.with(Tree::text(Sort::Clause, " RETURNING *")),
            true => {
                let of = self.some_type();
                let value = self.value(of, 2);
                change.with(Tree::text(Sort::Clause, " RETURNING o.id, ").with(value))
            }
        };
        self.scopes.pop();
        tree
    }

    /// Generates a data-modifying CTE. The rest of the query sees the old rows.
    fn modifying(&mut self, table: &Table, tables: &[Table]) -> Tree {
        self.scopes.push(table.aliased("o"));
        let (change, gives_rows) = self.change(table, tables);
        let of = self.some_type();
        let value = self.value(of, 1);
        self.scopes.pop();
        if !gives_rows {
            return change;
        }
        let change = change.and(" RETURNING o.id, ").with(value);
        self.use_rule("WITH … AS (INSERT, UPDATE, DELETE)");
        let types = [Type::Int, self.some_type()];
        let query = self.query_with("w", of, &types).tree;
        Tree::text(Sort::Whole, "WITH w(c1, c2) AS (").with(change).and(") ").with(query)
    }

    /// Generates a write to a table aliased `o`, and returns whether it supports RETURNING.
    fn change(&mut self, table: &Table, tables: &[Table]) -> (Tree, bool) {
        let other = self.rng.pick(tables).clone();
        let (name, from) = (&table.name, &other.name);
        let tree = match self.rng.between(0, 16) {
            0..=4 => self.insert(table),
            5 => self.insert_selected(table, &other),
            6..=8 => {
                self.use_rule("UPDATE");
                let tree = Tree::text(Sort::Whole, format!("UPDATE {name} AS o SET "));
                tree.with(self.assignments(table)).with(self.filter(" WHERE "))
            }
            9 | 10 => {
                self.use_rule("UPDATE … FROM");
                self.scopes.push(other.aliased("s"));
                let tree = Tree::text(Sort::Whole, format!("UPDATE {name} AS o SET "));
                let tree = tree.with(self.assignments(table));
                // Match at most one source row, since the winner among several is unspecified.
                let tree = tree.and(format!(" FROM {from} AS s WHERE o.id = s.id"));
                let tree = tree.with(self.filter(" AND "));
                self.scopes.pop();
                tree
            }
            11 => {
                self.use_rule("UPDATE of a key");
                // Update one row, since several could collide with each other's old keys.
                let (old, new) = (self.rng.below(KEYS), KEYS + self.rng.below(KEYS));
                let tree = format!("UPDATE {name} AS o SET id = {new} WHERE o.id = {old}");
                Tree::text(Sort::Whole, tree)
            }
            12 => {
                self.use_rule("DELETE … USING");
                self.scopes.push(other.aliased("s"));
                let tree = format!("DELETE FROM {name} AS o USING {from} AS s WHERE o.id = s.id");
                let tree = Tree::text(Sort::Whole, tree).with(self.filter(" AND "));
                self.scopes.pop();
                tree
            }
            // PostgreSQL 15 has no MERGE into views, and gives its rows in no order to sequences.
            13 | 14 if !table.is_view && table.sequence.is_none() => {
                self.use_rule("MERGE");
                return (self.merge(table, &other), false);
            }
            _ => {
                self.use_rule("DELETE");
                let tree = Tree::text(Sort::Whole, format!("DELETE FROM {name} AS o"));
                tree.with(self.filter(" WHERE "))
            }
        };
        (tree, true)
    }

    fn filter(&mut self, before: &str) -> Tree {
        match self.rng.percent(85) {
            true => Tree::text(Sort::Clause, before).with(self.value(Type::Bool, 2)),
            false => Tree::new(Sort::Clause),
        }
    }

    fn assignments(&mut self, table: &Table) -> Tree {
        let columns = table.written();
        let column = self.rng.pick(&columns).clone();
        let other = self.rng.pick(&columns).clone();
        if other.name != column.name && self.rng.percent(15) {
            self.use_rule("SET (a, b) = …");
            let types = [column.of, other.of];
            let names = format!("({}, {}) = ", column.name, other.name);
            let tree = Tree::text(Sort::Whole, names);
            if self.rng.percent(50) {
                // One row at the most: by its key.
                let query = self.query_of_one(&types);
                return tree.and("(").with(query).and(")");
            }
            let (first, second) = (self.value(types[0], 1), self.value(types[1], 1));
            return tree.and("ROW(").list([first, second], ", ").and(")");
        }
        let value = self.value(column.of, 2);
        let mut tree = Tree::text(Sort::Whole, format!("{} = ", column.name)).with(value);
        if other.name != column.name {
            let value = match self.rng.percent(10) {
                true => Tree::text(Sort::Whole, "DEFAULT"),
                false => self.value(other.of, 1),
            };
            let more = Tree::text(Sort::Clause, format!(", {} = ", other.name)).with(value);
            tree = tree.with(more);
        }
        tree
    }

    /// Generates the key followed by values for all writable columns.
    fn row(&mut self, key: String, table: &Table, depth: u32, has_defaults: bool) -> Vec<Tree> {
        let mut values = vec![Tree::text(Sort::Whole, key)];
        for column in table.written() {
            values.push(match &column.name[..] {
                // Most random references would violate the foreign key.
                "r" => Tree::text(Sort::Whole, "NULL"),
                _ if has_defaults && self.rng.percent(8) => Tree::text(Sort::Whole, "DEFAULT"),
                _ => self.value(column.of, depth),
            });
        }
        values
    }

    fn insert(&mut self, table: &Table) -> Tree {
        self.use_rule("INSERT … VALUES");
        // VALUES cannot reference the table's columns.
        let scopes = std::mem::take(&mut self.scopes);
        let mut ids: Vec<u64> = (0..KEYS).collect();
        self.rng.shuffle(&mut ids);
        let mut rows = Vec::new();
        for id in ids.into_iter().take(self.rng.between(1, 3) as usize) {
            let values = self.row(id.to_string(), table, 1, true);
            rows.push(Tree::text(Sort::Whole, "(").list(values, ", ").and(")"));
        }
        let tree = format!("INSERT INTO {} AS o VALUES ", table.name);
        let tree = Tree::text(Sort::Whole, tree).list(rows, ", ");
        let tree = self.on_conflict(tree, table);
        self.scopes = scopes;
        tree
    }

    fn insert_selected(&mut self, table: &Table, other: &Table) -> Tree {
        self.use_rule("INSERT … SELECT");
        let scopes = std::mem::replace(&mut self.scopes, vec![other.aliased("s")]);
        let key = format!("s.id + {}", self.rng.below(KEYS));
        let values = self.row(key, table, 1, false);
        let tree = format!("INSERT INTO {} AS o SELECT ", table.name);
        let tree = Tree::text(Sort::Whole, tree).list(values, ", ");
        let tree =
            tree.and(format!(" FROM {} AS s WHERE s.id < {}", other.name, self.rng.below(20)));
        // Fix the order in which rows draw sequence values.
        let tree = tree.with(self.filter(" AND ")).and(" ORDER BY s.id");
        let tree = self.on_conflict(tree, table);
        self.scopes = scopes;
        tree
    }

    fn on_conflict(&mut self, tree: Tree, table: &Table) -> Tree {
        match self.rng.between(0, 3) {
            0 => {
                self.use_rule("ON CONFLICT DO NOTHING");
                tree.with(Tree::text(Sort::Clause, " ON CONFLICT DO NOTHING"))
            }
            1 | 2 => {
                self.use_rule("ON CONFLICT … DO UPDATE");
                let scopes = std::mem::take(&mut self.scopes);
                let both = [table.aliased("o"), table.aliased("excluded")];
                self.scopes.push(both.concat());
                let key = if table.is_unique && self.rng.percent(50) { "u" } else { "id" };
                let update = format!(" ON CONFLICT ({key}) DO UPDATE SET ");
                let update = Tree::text(Sort::Clause, update);
                let update = update.with(self.assignments(table)).with(self.filter(" WHERE "));
                self.scopes = scopes;
                tree.with(update)
            }
            _ => tree,
        }
    }

    /// Gives no rows: PostgreSQL 15 has no RETURNING for it.
    fn merge(&mut self, table: &Table, other: &Table) -> Tree {
        let (name, from) = (&table.name, &other.name);
        let tree = format!("MERGE INTO {name} AS o USING {from} AS s ON o.id = s.id");
        let mut tree = Tree::text(Sort::Whole, tree);
        self.scopes.push(other.aliased("s"));
        let update = Tree::text(Sort::Clause, " WHEN MATCHED").with(self.filter(" AND "));
        tree = tree.with(update.and(" THEN UPDATE SET ").with(self.assignments(table)));
        if self.rng.percent(40) {
            let then = *self.rng.pick(&["DELETE", "DO NOTHING"]);
            tree = tree.with(Tree::text(Sort::Clause, format!(" WHEN MATCHED THEN {then}")));
        }
        self.scopes.pop();
        let scopes = std::mem::replace(&mut self.scopes, vec![other.aliased("s")]);
        let insert = Tree::text(Sort::Clause, " WHEN NOT MATCHED").with(self.filter(" AND "));
        let values = self.row("s.id".into(), table, 1, true);
        tree = tree.with(insert.and(" THEN INSERT VALUES (").list(values, ", ").and(")"));
        self.scopes = scopes;
        tree
    }
}
