//! Statement trees that can be shrunk.

use std::fmt;

/// Maximum literals turned into parameters.
const MAX_PARAMETERS: usize = 5;

/// The types of the expressions that are made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Type {
    /// integer
    Int,
    /// bigint
    Big,
    /// numeric
    Num,
    /// text
    Text,
    /// boolean
    Bool,
    /// date
    Date,
    /// timestamp
    Stamp,
    /// interval
    Span,
    /// jsonb
    Json,
    /// integer[]
    Ints,
    /// text[]
    Texts,
    /// double precision
    Real,
    /// time
    Time,
    /// timestamptz
    Instant,
    /// bytea
    Bytes,
    /// int4range
    Range,
    /// smallint
    Small,
    /// uuid
    Uuid,
    /// mood, an enum
    Mood,
    /// pair, of an integer and a text
    Pair,
}

impl Type {
    /// All types.
    pub(super) const ALL: [Type; 20] = [
        Type::Int,
        Type::Big,
        Type::Num,
        Type::Text,
        Type::Bool,
        Type::Date,
        Type::Stamp,
        Type::Span,
        Type::Json,
        Type::Ints,
        Type::Texts,
        Type::Real,
        Type::Time,
        Type::Instant,
        Type::Bytes,
        Type::Range,
        Type::Small,
        Type::Uuid,
        Type::Mood,
        Type::Pair,
    ];

    /// Returns the type's SQL name.
    pub(super) fn name(self) -> &'static str {
        match self {
            Type::Int => "integer",
            Type::Big => "bigint",
            Type::Num => "numeric",
            Type::Text => "text",
            Type::Bool => "boolean",
            Type::Date => "date",
            Type::Stamp => "timestamp",
            Type::Span => "interval",
            Type::Json => "jsonb",
            Type::Ints => "integer[]",
            Type::Texts => "text[]",
            Type::Real => "double precision",
            Type::Time => "time",
            Type::Instant => "timestamptz",
            Type::Bytes => "bytea",
            Type::Range => "int4range",
            Type::Small => "smallint",
            Type::Uuid => "uuid",
            Type::Mood => "mood",
            Type::Pair => "pair",
        }
    }

    /// Returns true if equal values print alike, unlike 1.5 and 1.50, 30 days and a month, or 0 and
    /// -0.
    pub(super) fn is_plain(self) -> bool {
        !matches!(self, Type::Num | Type::Span | Type::Json | Type::Real)
    }

    /// Returns the simplest expression of this type.
    fn least(self) -> &'static str {
        match self {
            Type::Int => "1",
            Type::Big => "1::bigint",
            Type::Num => "1.5",
            Type::Text => "'a'::text",
            Type::Bool => "true",
            Type::Date => "'2020-01-01'::date",
            Type::Stamp => "'2020-01-01'::timestamp",
            Type::Span => "'1 day'::interval",
            Type::Json => "'1'::jsonb",
            Type::Ints => "ARRAY[1]",
            Type::Texts => "ARRAY['a']",
            Type::Real => "1.5::float8",
            Type::Time => "'12:00'::time",
            Type::Instant => "'2020-01-01'::timestamptz",
            Type::Bytes => "'a'::bytea",
            Type::Range => "'[1,3)'::int4range",
            Type::Small => "1::smallint",
            Type::Uuid => "'00000000-0000-0000-0000-000000000001'::uuid",
            Type::Mood => "'ok'::mood",
            Type::Pair => "'(1,a)'::pair",
        }
    }
}

/// How a subtree may be replaced during shrinking.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sort {
    /// Another expression of the type.
    Value(Type),
    /// May be removed.
    Clause,
    /// Cannot be replaced, since a substitute would need the same names.
    Whole,
}

/// A part of a statement.
#[derive(Clone, Debug)]
pub(super) struct Tree {
    sort: Sort,
    parts: Vec<Part>,
}

#[derive(Clone, Debug)]
enum Part {
    Text(String),
    Tree(Tree),
}

impl Tree {
    /// Creates an empty tree.
    pub(super) fn new(sort: Sort) -> Tree {
        Tree { sort, parts: Vec::new() }
    }

    /// Creates a leaf.
    pub(super) fn text(sort: Sort, text: impl Into<String>) -> Tree {
        Tree { sort, parts: vec![Part::Text(text.into())] }
    }

    /// Marks the tree as irreplaceable.
    #[must_use]
    pub(super) fn whole(mut self) -> Tree {
        self.sort = Sort::Whole;
        self
    }

    /// Appends text.
    #[must_use]
    pub(super) fn and(mut self, text: impl Into<String>) -> Tree {
        self.parts.push(Part::Text(text.into()));
        self
    }

    /// Appends a subtree.
    #[must_use]
    pub(super) fn with(mut self, part: Tree) -> Tree {
        self.parts.push(Part::Tree(part));
        self
    }

    /// Appends subtrees separated by `between`.
    #[must_use]
    pub(super) fn list(mut self, parts: impl IntoIterator<Item = Tree>, between: &str) -> Tree {
        for (at, part) in parts.into_iter().enumerate() {
            if at > 0 {
                self.parts.push(Part::Text(between.into()));
            }
            self.parts.push(Part::Tree(part));
        }
        self
    }

    fn trees(&self) -> impl Iterator<Item = &Tree> {
        self.parts.iter().filter_map(|part| match part {
            Part::Tree(tree) => Some(tree),
            Part::Text(_) => None,
        })
    }

    /// Collects the descendants of the given sort.
    fn heirs<'a>(&'a self, sort: Sort, found: &mut Vec<&'a Tree>) {
        for tree in self.trees() {
            if tree.sort == sort {
                found.push(tree);
            }
            tree.heirs(sort, found);
        }
    }

    /// Returns possible replacements, smallest first.
    fn substitutes(&self) -> Vec<Tree> {
        let mut substitutes = Vec::new();
        match self.sort {
            Sort::Whole => return substitutes,
            Sort::Clause => substitutes.push(Tree::new(Sort::Clause)),
            Sort::Value(of) => substitutes.push(Tree::text(self.sort, of.least())),
        }
        let mut heirs = Vec::new();
        self.heirs(self.sort, &mut heirs);
        substitutes.extend(heirs.into_iter().cloned());
        substitutes
    }

    /// Returns every tree with one part shrunk. Works top-down, so the largest reductions come
    /// first.
    pub(super) fn smaller(&self) -> Vec<Tree> {
        let length = self.to_string().len();
        let mut found = self.substitutes();
        let mut level: Vec<Vec<usize>> = vec![Vec::new()];
        while !level.is_empty() {
            let mut below = Vec::new();
            for path in level {
                let here = self.at(&path);
                for (at, part) in here.parts.iter().enumerate() {
                    let Part::Tree(part) = part else { continue };
                    let mut path = path.clone();
                    path.push(at);
                    let substitutes = part.substitutes().into_iter();
                    found.extend(substitutes.map(|other| self.with_at(&path, other)));
                    below.push(path);
                }
            }
            level = below;
        }
        found.retain(|tree| tree.to_string().len() < length);
        found
    }

    /// Returns SQL that prepares and executes the statement, with some literals as parameters.
    pub(super) fn prepared(&self, literals: fn(Type) -> &'static [&'static str]) -> String {
        let mut values = Vec::new();
        let text = self.with_parameters(literals, &mut values);
        let (types, values): (Vec<&str>, Vec<&str>) =
            values.into_iter().map(|(of, value)| (of.name(), value)).unzip();
        let list = |items: &[&str]| match items.is_empty() {
            true => String::new(),
            false => format!("({})", items.join(", ")),
        };
        let (types, values) = (list(&types), list(&values));
        format!("DEALLOCATE ALL; PREPARE q{types} AS {text}; EXECUTE q{values}")
    }

    fn with_parameters<'a>(
        &'a self,
        literals: fn(Type) -> &'static [&'static str],
        values: &mut Vec<(Type, &'a str)>,
    ) -> String {
        if let (Sort::Value(of), [Part::Text(text)]) = (self.sort, &self.parts[..])
            && values.len() < MAX_PARAMETERS
            && literals(of).contains(&&text[..])
        {
            values.push((of, text));
            return format!("${}", values.len());
        }
        let parts = self.parts.iter().map(|part| match part {
            Part::Text(text) => text.clone(),
            Part::Tree(tree) => tree.with_parameters(literals, values),
        });
        parts.collect()
    }

    fn at(&self, path: &[usize]) -> &Tree {
        path.iter().fold(self, |tree, at| match &tree.parts[*at] {
            Part::Tree(tree) => tree,
            Part::Text(_) => unreachable!("paths lead to trees"),
        })
    }

    fn with_at(&self, path: &[usize], other: Tree) -> Tree {
        let Some((first, rest)) = path.split_first() else { return other };
        let mut whole = self.clone();
        if let Part::Tree(tree) = &mut whole.parts[*first] {
            *tree = tree.with_at(rest, other);
        }
        whole
    }
}

impl fmt::Display for Tree {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.parts.iter().try_for_each(|part| match part {
            Part::Text(text) => f.write_str(text),
            Part::Tree(tree) => tree.fmt(f),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statement_shrinks_to_a_minimal_case() {
        let int = |text: &str| Tree::text(Sort::Value(Type::Int), text);
        let sum =
            Tree::text(Sort::Value(Type::Int), "(").list([int("2"), int("bad")], " + ").and(")");
        let filter =
            Tree::text(Sort::Clause, " WHERE ").with(Tree::text(Sort::Value(Type::Bool), "x"));
        let mut statement = Tree::text(Sort::Whole, "SELECT ").with(sum).with(filter);
        assert_eq!(statement.to_string(), "SELECT (2 + bad) WHERE x");
        let expected =
            "DEALLOCATE ALL; PREPARE q(integer) AS SELECT ($1 + bad) WHERE x; EXECUTE q(2)";
        assert_eq!(statement.prepared(|_| &["2"]), expected);
        while let Some(next) =
            statement.smaller().into_iter().find(|tree| tree.to_string().contains("bad"))
        {
            statement = next;
        }
        assert_eq!(statement.to_string(), "SELECT bad");
    }
}
