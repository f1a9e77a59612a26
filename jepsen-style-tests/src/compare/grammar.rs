//! Generates random expressions and queries.
//!
//! Every query is deterministic. Rows are compared as multisets unless ordered by all columns, and
//! LIMIT only follows such an order. Windows and aggregates do not depend on the order of ties.
//! Deduplication uses only types whose equal values print alike ([`Type::is_plain`]).

use std::collections::BTreeMap;

use kv::env::Rng;

use super::oracle::PARTED_BY;
use super::rules;
use super::tree::{Sort, Tree, Type};
use crate::rng::SeedRng;

/// Maximum nesting of expressions and subqueries.
const MAX_DEPTH: u32 = 3;
/// Maximum columns in a total order.
const MAX_TOTAL: usize = 12;

/// Something that expressions may name.
#[derive(Clone, Debug)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) of: Type,
    /// An aggregate, or a window function: queries within cannot name it.
    pub(super) is_computed: bool,
    /// GENERATED ALWAYS, so not writable.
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
    /// Whether column `u` is unique.
    pub(super) is_unique: bool,
    /// Whether this is a view or CTE.
    pub(super) is_view: bool,
}

impl Table {
    /// Describes a CTE with an integer column and a column of type `of`.
    fn named(name: &str, of: Type) -> Table {
        let columns = vec![Column::new("c1".into(), Type::Int), Column::new("c2".into(), of)];
        Table { name: name.into(), columns, sequence: None, is_unique: false, is_view: true }
    }

    /// Returns the writable non-key columns.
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
    /// The columns in scope, from the outermost query to the innermost.
    pub(super) scopes: Vec<Vec<Column>>,
    aliases: u32,
    /// How often each rule was used.
    pub(super) used: BTreeMap<&'static str, u64>,
}

/// A generated query.
pub(super) struct Query {
    pub(super) tree: Tree,
    /// The trailing ORDER BY clause, if it gives a total order.
    pub(super) order: Option<String>,
}

impl<'a> Grammar<'a> {
    pub(super) fn new(rng: &'a SeedRng, tables: &[Table]) -> Grammar<'a> {
        let (scopes, used) = (Vec::new(), BTreeMap::new());
        Grammar { rng, tables: tables.to_vec(), scopes, aliases: 0, used }
    }

    /// Counts a use of a construct, which need not be in [`rules`].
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

    /// Expands a rule's placeholders.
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
            // Order by all columns so that each group's first row is deterministic.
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
            // WITH TIES makes the set of rows deterministic, but not their order.
            let rows = self.rng.between(0, 4);
            let ties = format!(" ORDER BY 1 FETCH FIRST {rows} ROWS WITH TIES");
            tree = tree.with(Tree::text(Sort::Clause, ties));
        }
        Query { tree, order }
    }

    /// Generates an ORDER BY over all columns, sometimes with a limit.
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

    /// Generates a query that returns at most one row.
    pub(super) fn query_of_one(&mut self, types: &[Type]) -> Tree {
        let (table, alias) = (self.rng.pick(&self.tables).clone(), self.alias("a"));
        self.scopes.push(table.aliased(&alias));
        let values: Vec<Tree> = types.iter().map(|of| self.value(*of, 1)).collect();
        self.scopes.pop();
        let key = self.rng.below(24);
        let from = format!(" FROM {} AS {alias} WHERE {alias}.id = {key}", table.name);
        Tree::text(Sort::Whole, "SELECT ").list(values, ", ").and(from)
    }

    /// Generates a SELECT with the given DISTINCT clause.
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
        // Base the key on a column, because the servers match constant grouping keys differently.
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
        // An aggregate of only outer columns would belong to the outer query.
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
            // PostgreSQL 15 rewrites `NOT (a IS NULL)` to `a IS NOT NULL`, then fails to match it
            // to a key omitted from a grouping set.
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

    /// Adds window functions to the scope.
    fn windows(&mut self, depth: u32) {
        let scope = self.scopes.last().cloned().unwrap_or_default();
        let mut made = Vec::new();
        let mut has_total = false;
        for _ in 0..3 {
            // Ordering by all columns makes ties indistinguishable. Allow only one such window,
            // since two could break ties differently.
            let is_total = scope.len() <= MAX_TOTAL && self.rng.percent(40) && !has_total;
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
        // Add them last, since window functions cannot nest.
        if let Some(scope) = self.scopes.last_mut() {
            scope.extend(made);
        }
    }

    /// Generates a FROM clause and returns its columns.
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
            // PostgreSQL requires an equality condition for a FULL JOIN.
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

    /// Generates a table function over the outer queries' columns.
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

    /// Generates a subquery in FROM.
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
            return self.query(&types, MAX_DEPTH);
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

    /// Generates an unfiltered query, followed by [`PARTED_BY`] and a predicate on its rows.
    pub(super) fn parted(&mut self) -> Tree {
        let types: Vec<Type> = (0..self.rng.between(1, 3)).map(|_| self.some_type()).collect();
        let is_distinct = types.iter().all(|of| of.is_plain()) && self.rng.percent(20);
        let (from, columns) = self.source(MAX_DEPTH - 1);
        self.scopes.push(columns);
        let values: Vec<Tree> = types.iter().map(|of| self.value(*of, 1)).collect();
        let condition = self.value(Type::Bool, MAX_DEPTH);
        self.scopes.pop();
        let select = if is_distinct { "SELECT DISTINCT " } else { "SELECT " };
        let tree = Tree::text(Sort::Whole, select).list(values, ", ").and(" FROM ").with(from);
        tree.and(PARTED_BY).with(condition)
    }

    /// Generates a query that favours the CTE `name`, whose columns are an integer and an `of`.
    pub(super) fn query_with(&mut self, name: &str, of: Type, types: &[Type]) -> Query {
        let weight = self.tables.len();
        self.tables.extend(std::iter::repeat_n(Table::named(name, of), weight));
        let query = self.query(types, MAX_DEPTH - 1);
        self.tables.truncate(weight);
        query
    }

    /// Generates a locking read of one table.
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
