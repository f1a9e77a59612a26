//! Random expressions and queries over some tables.
//!
//! What is asked has one answer: rows are compared as a bag, unless they are ordered by all that they have; a limit stands behind such
//! an order alone; windows and aggregates do not depend on the order of rows that are equal. Where one of several equal values stands
//! for all, they look alike ([`Type::is_plain`]).

use std::collections::BTreeMap;

use kv::env::Rng;

use super::oracle::PARTED_BY;
use super::rules;
use super::tree::{Sort, Tree, Type};
use crate::rng::SeedRng;

/// How deep expressions are, and queries in each other.
const DEPTH_MAX: u32 = 3;
/// Columns by which rows are put in order at the most.
const TOTAL_MAX: usize = 12;

/// Something that expressions may name.
#[derive(Clone, Debug)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) of: Type,
    /// An aggregate, or a window function: queries within cannot name it.
    pub(super) is_computed: bool,
    /// GENERATED ALWAYS: nobody writes it.
    pub(super) is_generated: bool,
}

impl Column {
    pub(super) fn new(name: String, of: Type) -> Column {
        Column { name, of, is_computed: false, is_generated: false }
    }
}

/// A table.
#[derive(Clone, Debug)]
pub(super) struct Table {
    pub(super) name: String,
    /// The first is its key, an integer.
    pub(super) columns: Vec<Column>,
    /// Where a column takes its values from.
    pub(super) sequence: Option<String>,
    /// The column `u` has no value twice.
    pub(super) is_unique: bool,
    /// Its rows are another's.
    pub(super) is_view: bool,
}

impl Table {
    /// What a WITH query gives: an integer, and something else.
    fn named(name: &str, of: Type) -> Table {
        let columns = vec![Column::new("c1".into(), Type::Int), Column::new("c2".into(), of)];
        Table { name: name.into(), columns, sequence: None, is_unique: false, is_view: true }
    }

    /// What can be written beside the key.
    pub(super) fn written(&self) -> Vec<Column> {
        self.columns[1..].iter().filter(|column| !column.is_generated).cloned().collect()
    }

    /// Its columns, as they are named under an alias.
    pub(super) fn aliased(&self, alias: &str) -> Vec<Column> {
        let named = |column: &Column| Column::new(format!("{alias}.{}", column.name), column.of);
        self.columns.iter().map(named).collect()
    }
}

/// Makes statements over some tables.
pub(super) struct Grammar<'a> {
    pub(super) rng: &'a SeedRng,
    tables: Vec<Table>,
    /// What can be named, from the outermost query to the innermost.
    pub(super) scopes: Vec<Vec<Column>>,
    aliases: u32,
    /// How often each rule was used.
    pub(super) used: BTreeMap<&'static str, u64>,
}

/// What a query gives.
pub(super) struct Query {
    pub(super) tree: Tree,
    /// How its text ends, if that says how all rows are ordered.
    pub(super) order: Option<String>,
}

impl<'a> Grammar<'a> {
    pub(super) fn new(rng: &'a SeedRng, tables: &[Table]) -> Grammar<'a> {
        let (scopes, used) = (Vec::new(), BTreeMap::new());
        Grammar { rng, tables: tables.to_vec(), scopes, aliases: 0, used }
    }

    /// Counts what no row of [`rules`] says.
    pub(super) fn use_rule(&mut self, rule: &'static str) {
        *self.used.entry(rule).or_default() += 1;
    }

    pub(super) fn some_type(&self) -> Type {
        *self.rng.pick(&Type::ALL)
    }

    fn alias(&mut self, of: &str) -> String {
        self.aliases += 1;
        format!("{of}{}", self.aliases)
    }

    /// An expression of a type.
    pub(super) fn value(&mut self, of: Type, depth: u32) -> Tree {
        if depth == 0 || self.rng.percent(25) {
            return self.atom(of);
        }
        let rules = if self.rng.percent(20) { rules::ANY } else { rules::of(of) };
        let rule = *self.rng.pick(rules);
        self.fill(rule, of, depth - 1)
    }

    /// A column, or a literal.
    fn atom(&mut self, of: Type) -> Tree {
        let innermost = self.scopes.len().saturating_sub(1);
        let named = self.scopes.iter().enumerate().rev().flat_map(|(at, scope)| {
            scope.iter().filter(move |column| at == innermost || !column.is_computed)
        });
        let fitting: Vec<&Column> = named.filter(|column| column.of == of).take(6).collect();
        let text = match fitting.is_empty() || self.rng.percent(25) {
            true => (*self.rng.pick(rules::literals(of))).to_owned(),
            false => self.rng.pick(&fitting).name.clone(),
        };
        Tree::text(Sort::Value(of), text)
    }

    /// What a rule says, with its holes filled.
    pub(super) fn fill(&mut self, rule: &'static str, of: Type, depth: u32) -> Tree {
        self.use_rule(rule);
        let any = self.some_type();
        let mut tree = Tree::new(Sort::Value(of));
        let mut first: Option<Tree> = None;
        let mut rest = rule;
        while let Some((before, after)) = rest.split_once('{') {
            let mut letters = after.chars();
            let (letter, is_hole) = (letters.next().unwrap_or(' '), letters.next() == Some('}'));
            if !is_hole {
                // Braces of SQL's own.
                tree = tree.and(format!("{before}{{"));
                rest = after;
                continue;
            }
            let part = match letter {
                'k' => Tree::text(Sort::Whole, self.rng.between(0, 3).to_string()),
                'p' => {
                    let patterns = ["'a%'", "'%b'", "'_'", "'%b_'", "''", "'A%c'"];
                    Tree::text(Sort::Whole, *self.rng.pick(&patterns))
                }
                'x' => self.value(any, depth),
                'y' => self.value(of, depth),
                'q' => self.query(&[Type::Int], depth).tree,
                'e' => {
                    let types = [self.some_type()];
                    self.query(&types, depth).tree
                }
                '1' => first.clone().expect("there is a first hole"),
                letter => {
                    let of = rules::hole(letter).expect("a rule's letters are known");
                    self.value(of, depth)
                }
            };
            first.get_or_insert_with(|| part.clone());
            tree = tree.and(before).with(part);
            rest = &after[2..];
        }
        tree.and(rest)
    }

    /// A query whose columns have these types.
    pub(super) fn query(&mut self, types: &[Type], depth: u32) -> Query {
        let mut tree = Tree::new(Sort::Whole);
        let is_plain = types.iter().all(|of| of.is_plain());
        if depth > 0 && self.rng.percent(12) {
            let operators =
                ["UNION", "UNION ALL", "INTERSECT", "EXCEPT", "INTERSECT ALL", "EXCEPT ALL"];
            let left = self.select(types, depth - 1, "");
            tree = tree.and("(").with(left).and(")");
            let more = if self.rng.percent(20) { 2 } else { 1 };
            for _ in 0..more {
                let operator = if is_plain { *self.rng.pick(&operators) } else { "UNION ALL" };
                self.use_rule(operator);
                let right = self.select(types, depth - 1, "");
                let more = Tree::text(Sort::Clause, format!(" {operator} (")).with(right);
                tree = tree.with(more.and(")"));
            }
        } else if is_plain && self.rng.percent(4) {
            // The first of those that are equal in one column is the first by all others.
            self.use_rule("DISTINCT ON");
            let order = self.order(types.len());
            let tree = tree.with(self.select(types, depth, " DISTINCT ON (1)"));
            return Query { tree: tree.and(order.clone()), order: Some(order) };
        } else {
            tree = tree.with(self.select(types, depth, ""));
        }
        let order = (is_plain && self.rng.percent(30)).then(|| self.order(types.len()));
        if let Some(order) = &order {
            tree = tree.with(Tree::text(Sort::Clause, order.clone()));
        } else if self.rng.percent(5) {
            // Whoever is equal to the last comes too: which rows there are is certain, and their order is not.
            let rows = self.rng.between(0, 4);
            let ties = format!(" ORDER BY 1 FETCH FIRST {rows} ROWS WITH TIES");
            tree = tree.with(Tree::text(Sort::Clause, ties));
        }
        Query { tree, order }
    }

    /// By all columns.
    fn order(&self, columns: usize) -> String {
        let ways = ["", " DESC", " NULLS FIRST", " DESC NULLS LAST"];
        let keys = (1..=columns).map(|at| format!("{at}{}", self.rng.pick(&ways)));
        let mut order = format!(" ORDER BY {}", keys.collect::<Vec<_>>().join(", "));
        if self.rng.percent(50) {
            order += &format!(" LIMIT {}", self.rng.between(0, 5));
        }
        if self.rng.percent(20) {
            order += &format!(" OFFSET {}", self.rng.between(0, 3));
        }
        order
    }

    /// One row at the most.
    pub(super) fn query_of_one(&mut self, types: &[Type]) -> Tree {
        let (table, alias) = (self.rng.pick(&self.tables).clone(), self.alias("a"));
        self.scopes.push(table.aliased(&alias));
        let values: Vec<Tree> = types.iter().map(|of| self.value(*of, 1)).collect();
        self.scopes.pop();
        let key = self.rng.below(24);
        let from = format!(" FROM {} AS {alias} WHERE {alias}.id = {key}", table.name);
        Tree::text(Sort::Whole, "SELECT ").list(values, ", ").and(from)
    }

    /// With DISTINCT, or what stands in its place.
    fn select(&mut self, types: &[Type], depth: u32, distinct: &'static str) -> Tree {
        let (from, columns) = self.source(depth);
        self.scopes.push(columns);
        let filter = self.rng.percent(60).then(|| self.value(Type::Bool, depth));
        let mut behind = Vec::new();
        match self.rng.between(0, 9) {
            0..=2 => behind = self.group(depth),
            3 => self.windows(depth),
            _ => {}
        }
        let is_plain = types.iter().all(|of| of.is_plain());
        let is_distinct = distinct.is_empty() && is_plain && self.rng.percent(12);
        let distinct = match is_distinct {
            true => Tree::text(Sort::Clause, " DISTINCT"),
            false => Tree::text(Sort::Whole, distinct),
        };
        let mut tree = Tree::text(Sort::Whole, "SELECT").with(distinct).and(" ");
        for (at, of) in types.iter().enumerate() {
            let value = self.value(*of, depth);
            tree = match at {
                0 => tree.with(value),
                _ => tree.with(Tree::text(Sort::Clause, ", ").with(value)),
            };
        }
        self.scopes.pop();
        tree = tree.with(Tree::text(Sort::Clause, " FROM ").with(from));
        if let Some(filter) = filter {
            tree = tree.with(Tree::text(Sort::Clause, " WHERE ").with(filter));
        }
        behind.into_iter().fold(tree, Tree::with)
    }

    /// The clauses that group; from here on only groups and aggregates can be named.
    fn group(&mut self, depth: u32) -> Vec<Tree> {
        let mut scope = self.scopes.last().cloned().unwrap_or_default();
        scope.retain(|column| column.of.is_plain());
        let count = self.rng.between(0, 2).min(scope.len() as u64);
        let mut keys: Vec<Column> = (0..count).map(|_| self.rng.pick(&scope).clone()).collect();
        let (takes, of, rule) = *self.rng.pick(rules::KEYS);
        // Of a column: where all values are one, PostgreSQL and we do not agree on which constants mean it.
        if self.rng.percent(30)
            && let Some(column) = self
                .scopes
                .last()
                .and_then(|scope| scope.iter().find(|column| column.of == takes).cloned())
        {
            self.use_rule(rule);
            let key = rule.replace("{}", &column.name);
            keys.push(Column { is_computed: true, ..Column::new(key, of) });
        }
        let mut named = keys.clone();
        // An aggregate over rows from outside alone would be one of theirs.
        let around = self.scopes.len().saturating_sub(1);
        let outside: Vec<_> = self.scopes.drain(..around).collect();
        for _ in 0..4 {
            let (of, rule) = *self.rng.pick(rules::AGGREGATES);
            let mut name = self.fill(rule, of, depth.min(1)).to_string();
            if self.rng.percent(15) && !name.contains("WITHIN GROUP") {
                name += &format!(" FILTER (WHERE {})", self.value(Type::Bool, 1));
            }
            named.push(Column { is_computed: true, ..Column::new(name, of) });
        }
        self.scopes.splice(0..0, outside);
        if let Some(scope) = self.scopes.last_mut() {
            *scope = named;
        }
        let mut clauses = Vec::new();
        if !keys.is_empty() {
            let names: Vec<&str> = keys.iter().map(|key| &key.name[..]).collect();
            let how = *self.rng.pick(&["", "", "", "ROLLUP ", "CUBE ", "GROUPING SETS "]);
            // Of `NOT (a IS NULL)` PostgreSQL 15 makes `a IS NOT NULL`, and then does not know it for the key that a set has left out.
            let is_condition = |key: &Column| key.is_computed && key.of == Type::Bool;
            let how = if keys.iter().any(is_condition) { "" } else { how };
            if !how.is_empty() {
                self.use_rule(how);
                let grouping = Column::new(format!("GROUPING({})", names[0]), Type::Int);
                let grouping = Column { is_computed: true, ..grouping };
                self.scopes.last_mut().expect("a query has a scope").push(grouping);
            }
            let (first, names) = (names[0], names.join(", "));
            let text = match how {
                "" => format!(" GROUP BY {names}"),
                "GROUPING SETS " => format!(" GROUP BY {how}(({names}), {first}, (), ())"),
                how => format!(" GROUP BY {how}({names})"),
            };
            clauses.push(Tree::text(Sort::Clause, text));
        }
        if self.rng.percent(30) {
            let having = self.value(Type::Bool, 1);
            clauses.push(Tree::text(Sort::Clause, " HAVING ").with(having));
        }
        clauses
    }

    /// Window functions can be named, too.
    fn windows(&mut self, depth: u32) {
        let scope = self.scopes.last().cloned().unwrap_or_default();
        let mut made = Vec::new();
        let mut has_total = false;
        for _ in 0..3 {
            // By all that a row has: those that are equal look alike to every function. But once only: which of them is the first in
            // one order says nothing of the other.
            let is_total = scope.len() <= TOTAL_MAX && self.rng.percent(40) && !has_total;
            has_total |= is_total;
            let (of, rule) = match is_total {
                true => *self.rng.pick(rules::ORDERED_WINDOWS),
                false => {
                    let (of, rule) = *self.rng.pick(rules::WINDOWS);
                    (Some(of), rule)
                }
            };
            let of = of.unwrap_or_else(|| self.some_type());
            let function = self.fill(rule, of, depth.min(1));
            let way = *self.rng.pick(&["", " DESC", " NULLS FIRST", " DESC NULLS LAST"]);
            let (order, frame) = if is_total {
                let key = |column: &Column| match column.of.is_plain() {
                    true => format!("{}{way}", column.name),
                    false => format!("{}::text{way}", column.name),
                };
                let keys: Vec<String> = scope.iter().map(key).collect();
                (keys.join(", "), *self.rng.pick(rules::ORDERED_FRAMES))
            } else if self.rng.percent(15) {
                let (of, frame) = *self.rng.pick(rules::RANGES);
                (format!("{}{way}", self.value(of, 1)), frame)
            } else {
                let of = self.some_type();
                (format!("{}{way}", self.value(of, 1)), *self.rng.pick(rules::FRAMES))
            };
            if !frame.is_empty() {
                self.use_rule(frame);
            }
            let mut window = format!("ORDER BY {order}{frame}");
            if self.rng.percent(50) {
                let part = self.value(Type::Int, 1);
                window = format!("PARTITION BY {part} {window}");
            }
            let name = format!("{function} OVER ({window})");
            made.push(Column { is_computed: true, ..Column::new(name, of) });
        }
        // None is part of another.
        if let Some(scope) = self.scopes.last_mut() {
            scope.extend(made);
        }
    }

    /// What stands behind FROM, and what it brings.
    fn source(&mut self, depth: u32) -> (Tree, Vec<Column>) {
        let (first, mut columns) = self.item(depth);
        let mut tree = Tree::new(Sort::Whole).with(first);
        let mut joins = 0;
        while joins < 2 && self.rng.percent(35) {
            joins += 1;
            let is_lateral = depth > 0 && self.rng.percent(15);
            if is_lateral {
                self.scopes.push(columns.clone());
                let (query, more) = self.derived(depth - 1);
                self.scopes.pop();
                let way = *self.rng.pick(&[" CROSS JOIN LATERAL ", " LEFT JOIN LATERAL "]);
                let on = if way.starts_with(" LEFT") { " ON true" } else { "" };
                tree = tree.with(Tree::text(Sort::Clause, way).with(query).and(on));
                columns.extend(more);
                continue;
            }
            let (item, more) = self.item(depth);
            let ways = [" JOIN ", " LEFT JOIN ", " RIGHT JOIN ", " FULL JOIN ", " CROSS JOIN "];
            let way = *self.rng.pick(&ways);
            let mut join = Tree::text(Sort::Clause, way).with(item);
            // Those that both have: of equals PostgreSQL can make a FULL JOIN, of others it refuses to.
            let left = columns.iter().find(|column| column.of == Type::Int).cloned();
            let right = more.iter().find(|column| column.of == Type::Int).cloned();
            let equal =
                left.zip(right).map(|(left, right)| format!("{} = {}", left.name, right.name));
            let has_id = |columns: &[Column]| columns[0].name.ends_with(".id");
            let shares_id = joins == 1 && has_id(&columns) && has_id(&more);
            columns.extend(more);
            join = match (way, equal) {
                (" CROSS JOIN ", _) => join,
                _ if shares_id && self.rng.percent(20) => join.and(" USING (id)"),
                (_, Some(equal)) if way == " FULL JOIN " || self.rng.percent(60) => {
                    join.and(" ON ").and(equal)
                }
                (" FULL JOIN ", None) => join.and(" ON true"),
                _ => {
                    self.scopes.push(columns.clone());
                    let on = self.value(Type::Bool, depth.min(2));
                    self.scopes.pop();
                    join.and(" ON ").with(on)
                }
            };
            tree = tree.with(join);
        }
        (tree, columns)
    }

    fn item(&mut self, depth: u32) -> (Tree, Vec<Column>) {
        let rows = self.rng.between(1, 4);
        match self.rng.between(0, 19) {
            0..=2 if depth > 0 => self.derived(depth - 1),
            3 => {
                let alias = self.alias("g");
                let text = format!("generate_series(1, {rows}) AS {alias}(c1)");
                (Tree::text(Sort::Whole, text), vec![Column::new(format!("{alias}.c1"), Type::Int)])
            }
            5 if depth > 0 => self.function(),
            4 => {
                let (alias, of) = (self.alias("v"), self.some_type());
                let scopes = std::mem::take(&mut self.scopes);
                let values = (0..rows).map(|row| {
                    let (row, value) =
                        (Tree::text(Sort::Whole, format!("({row}, ")), self.atom(of));
                    row.with(value).and(format!("::{})", of.name()))
                });
                let values: Vec<Tree> = values.collect();
                self.scopes = scopes;
                let tree = Tree::text(Sort::Whole, "(VALUES ").list(values, ", ");
                let columns = vec![
                    Column::new(format!("{alias}.c1"), Type::Int),
                    Column::new(format!("{alias}.c2"), of),
                ];
                (tree.and(format!(") AS {alias}(c1, c2)")), columns)
            }
            _ => {
                let (table, alias) = (self.rng.pick(&self.tables).clone(), self.alias("a"));
                let mut columns = table.aliased(&alias);
                if self.rng.percent(8) {
                    // The row as a whole.
                    let (of, rule) = *self.rng.pick(rules::ROWS);
                    self.use_rule(rule);
                    columns.push(Column::new(rule.replace("{}", &alias), of));
                }
                (Tree::text(Sort::Whole, format!("{} AS {alias}", table.name)), columns)
            }
        }
    }

    /// A function among the sources, about what the queries around it have.
    fn function(&mut self) -> (Tree, Vec<Column>) {
        let alias = self.alias("f");
        let (types, rule) = *self.rng.pick(rules::SOURCES);
        self.scopes.push(Vec::new());
        let call = self.fill(rule, Type::Int, 1).whole();
        self.scopes.pop();
        let names: Vec<String> = (1..=types.len()).map(|at| format!("c{at}")).collect();
        let tree =
            Tree::new(Sort::Whole).with(call).and(format!(" AS {alias}({})", names.join(", ")));
        let columns = names.iter().zip(types);
        (tree, columns.map(|(name, of)| Column::new(format!("{alias}.{name}"), *of)).collect())
    }

    /// A query among the sources.
    fn derived(&mut self, depth: u32) -> (Tree, Vec<Column>) {
        let alias = self.alias("q");
        let types: Vec<Type> = (0..self.rng.between(1, 3)).map(|_| self.some_type()).collect();
        let query = self.query(&types, depth).tree;
        let names: Vec<String> = (1..=types.len()).map(|at| format!("c{at}")).collect();
        let tree = Tree::text(Sort::Whole, "(")
            .with(query)
            .and(format!(") AS {alias}({})", names.join(", ")));
        let columns = names.iter().zip(types);
        (tree, columns.map(|(name, of)| Column::new(format!("{alias}.{name}"), of)).collect())
    }

    /// A whole statement that reads.
    pub(super) fn reading(&mut self) -> Query {
        if self.rng.percent(3) {
            return self.locking();
        }
        let types: Vec<Type> = (0..self.rng.between(1, 4)).map(|_| self.some_type()).collect();
        if !self.rng.percent(15) {
            return self.query(&types, DEPTH_MAX);
        }
        let (name, of) = (self.alias("w"), self.some_type());
        let mut kept = self.query(&[Type::Int, of], 2).tree;
        let mut how = *self.rng.pick(&["", "MATERIALIZED ", "NOT MATERIALIZED "]);
        let recursive = if self.rng.percent(25) { "RECURSIVE " } else { "" };
        self.use_rule(if recursive.is_empty() { "WITH" } else { "WITH RECURSIVE" });
        if !recursive.is_empty() {
            // Ends, since its first column grows to a bound.
            how = "";
            self.scopes.push(Table::named(&name, of).columns);
            let next = self.value(of, 1);
            self.scopes.pop();
            let union = if of.is_plain() && self.rng.percent(50) { "UNION" } else { "UNION ALL" };
            kept = Tree::text(Sort::Whole, "(")
                .with(kept)
                .and(format!(") {union} SELECT c1 + 1, "))
                .with(next);
            kept = kept.and(format!(" FROM {name} WHERE c1 BETWEEN 0 AND 4"));
        }
        let query = self.query_with(&name, of, &types);
        let tree = Tree::text(Sort::Whole, format!("WITH {recursive}{name}(c1, c2) AS {how}("));
        Query { tree: tree.with(kept).and(") ").with(query.tree), order: query.order }
    }

    /// A query without a condition, and behind [`PARTED_BY`] one about its rows.
    pub(super) fn parted(&mut self) -> Tree {
        let types: Vec<Type> = (0..self.rng.between(1, 3)).map(|_| self.some_type()).collect();
        let is_distinct = types.iter().all(|of| of.is_plain()) && self.rng.percent(20);
        let (from, columns) = self.source(DEPTH_MAX - 1);
        self.scopes.push(columns);
        let values: Vec<Tree> = types.iter().map(|of| self.value(*of, 1)).collect();
        let condition = self.value(Type::Bool, DEPTH_MAX);
        self.scopes.pop();
        let select = if is_distinct { "SELECT DISTINCT " } else { "SELECT " };
        let tree = Tree::text(Sort::Whole, select).list(values, ", ").and(" FROM ").with(from);
        tree.and(PARTED_BY).with(condition)
    }

    /// A query that reads what WITH gives, an integer and something else, more often than any table.
    pub(super) fn query_with(&mut self, name: &str, of: Type, types: &[Type]) -> Query {
        let weight = self.tables.len();
        self.tables.extend(std::iter::repeat_n(Table::named(name, of), weight));
        let query = self.query(types, DEPTH_MAX - 1);
        self.tables.truncate(weight);
        query
    }

    /// Rows of one table, held until the statement's end.
    fn locking(&mut self) -> Query {
        let (table, alias) = (self.rng.pick(&self.tables).clone(), self.alias("a"));
        let how = *self.rng.pick(&[" FOR UPDATE", " FOR SHARE", " FOR NO KEY UPDATE SKIP LOCKED"]);
        self.use_rule(how);
        self.scopes.push(table.aliased(&alias));
        let (of, filter) = (self.some_type(), self.value(Type::Bool, 2));
        let value = self.value(of, 2);
        self.scopes.pop();
        let order = format!(" ORDER BY {alias}.id LIMIT 5{how}");
        let tree = Tree::text(Sort::Whole, format!("SELECT {alias}.id, ")).with(value);
        let tree = tree.and(format!(" FROM {} AS {alias}", table.name));
        let tree = tree.with(Tree::text(Sort::Clause, " WHERE ").with(filter));
        Query { tree: tree.and(order.clone()), order: Some(order) }
    }
}
