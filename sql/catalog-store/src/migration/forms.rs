//! Respells the queries that earlier releases accepted and PostgreSQL refuses.
//!
//! The binder knows none of these forms. Its error says which one a stored text has, and where.
//! [`respellings`] then proposes texts with the earlier meaning, and the binder chooses among them.
//!
//! | Form | Respelling |
//! |---|---|
//! | An aggregate without parameters, as `f()` | `f(*)` |
//! | A join without a condition | `ON true` |
//! | A name twice in USING | The name once, and joins that restore its second column |
//! | An ambiguous column or table in a LATERAL item, which meant the nearest | A qualifier, or a new alias |
//! | An ambiguous output name in GROUP BY, which meant the first | Its ordinal |
//! | The alias of a scalar function as a row | The function's column, or a row from a subquery |
//! | A field of a table's whole row by its column alias | A subquery in place of the table |

use sql_values::error::SqlError;

use crate::codec::earlier::Words;

/// The tokens that end a FROM item.
const AFTER_ITEM: [&str; 16] = [
    ",",
    ";",
    "where",
    "group",
    "having",
    "window",
    "order",
    "limit",
    "offset",
    "fetch",
    "for",
    "union",
    "intersect",
    "except",
    "returning",
    "with",
];

/// Returns the texts that may avoid the binder's `error`, the likeliest first. Each changes one place
/// or one form, so it may still have another error.
pub fn respellings(text: &str, error: &SqlError) -> Vec<String> {
    let words = Words::of(text);
    let message = error.message.as_str();
    // The messages quote one name.
    let name = message.split_once('"').and_then(|(_, rest)| Some(rest.rsplit_once('"')?.0));
    let at = error.position.and_then(|position| words.at_character(position));
    let says = |part: &str| message.contains(part);
    let edits = match (name, at) {
        _ if says("JOIN needs ON") => vec![conditions(&words)],
        _ if says("more than once in USING") => {
            vec![words.positions().flat_map(|at| single_names(&words, at)).collect()]
        }
        (Some(name), Some(at)) if says("GROUP BY \"") => vec![ordinal(&words, at, name)],
        (Some(_), Some(at)) if says("column reference") => qualifiers(&words, at),
        (Some(name), Some(at)) if says("table reference") => aliases(&words, at, name),
        (Some(name), Some(_)) if says("could not identify column") || says("in data type") => {
            subqueries(&words, name)
        }
        (_, Some(at)) if says("(*) must be used") => vec![star(&words, at)],
        (_, Some(at)) if says("not a composite type") || says("is not composite") => {
            vec![column_of_scalar(&words, at)]
        }
        (_, Some(at)) if says("function row_to_json(") => vec![row_of_scalar(&words, at)],
        _ => Vec::new(),
    };
    edits.into_iter().filter_map(|edits| words.edited(edits)).collect()
}

/// Positions of tokens, each with the text that replaces it.
type Edits = Vec<(usize, String)>;

fn is_named(words: &Words<'_>, at: usize, name: &str) -> bool {
    words.name(at).is_some_and(|own| own == name)
}

fn has_keyword(words: &Words<'_>, at: usize, keywords: &[&str]) -> bool {
    keywords.iter().any(|it| words.has(at, 0, &[it])) && !words.has(at, -1, &["."])
}

fn before(words: &Words<'_>, at: usize, text: &str) -> (usize, String) {
    (at, format!("{text}{}", words.near(at, 0)))
}

fn after(words: &Words<'_>, at: usize, text: &str) -> (usize, String) {
    (at, format!("{}{text}", words.near(at, 0)))
}

/// Returns the earlier tokens whose parentheses are still open at `at`, the nearest first. An open
/// parenthesis is among them.
fn outward(words: &Words<'_>, at: usize) -> impl Iterator<Item = usize> {
    let mut closed = 0_usize;
    (0..at).rev().filter(move |at| {
        let is_inside = closed > 0;
        match words.near(*at, 0) {
            ")" => closed += 1,
            "(" => closed = closed.saturating_sub(1),
            _ => {}
        }
        !is_inside && closed == 0
    })
}

/// Returns the parentheses around a token, as the first and last token within them.
fn enclosing(words: &Words<'_>, at: usize) -> impl Iterator<Item = (usize, usize)> {
    let opens = outward(words, at).filter(|open| words.has(*open, 0, &["("]));
    opens.map(|open| {
        let is_close = |at: &usize| {
            words.has(*at, 0, &[")"])
                && outward(words, *at).find(|it| words.has(*it, 0, &["("])) == Some(open)
        };
        let end = words.positions().end;
        (open + 1, (open + 1..end).find(is_close).unwrap_or(end) - 1)
    })
}

fn star(words: &Words<'_>, call: usize) -> Edits {
    let open = (call..words.positions().end).find(|at| words.has(*at, 0, &["("]));
    Vec::from_iter(open.map(|open| after(words, open, "*")))
}

/// A join that a plain one followed took that one into its right side. Its own condition therefore
/// belongs at the end of the FROM item, unless a CROSS or NATURAL join comes next.
fn conditions(words: &Words<'_>) -> Edits {
    /// The joins within one pair of parentheses.
    #[derive(Default)]
    struct Joins {
        /// The number of those that await their condition.
        open: usize,
        /// The latest join is among them.
        is_latest_open: bool,
        /// The next JOIN takes no condition.
        is_next_complete: bool,
    }
    let mut edits = Edits::new();
    let mut levels = vec![Joins::default()];
    let end = words.positions().end;
    for at in 0..=end {
        let is = |keywords: &[&str]| has_keyword(words, at, keywords);
        if is(&["(", "["]) {
            levels.push(Joins::default());
        }
        let Some(joins) = levels.last_mut() else { break };
        let ends_item = at == end
            || is(&[")", "]"])
            || words.has(at, 0, &["on", "conflict"])
            // Those belong to `WITH ORDINALITY` and `timestamp with time zone`.
            || is(&AFTER_ITEM) && !words.has(at, 1, &["ordinality"]) && !words.has(at, 1, &["time"]);
        let mut missing = 0;
        if ends_item {
            missing = std::mem::take(joins).open;
        } else if is(&["cross", "natural"]) {
            missing = usize::from(std::mem::take(&mut joins.is_latest_open));
            joins.open -= missing;
            joins.is_next_complete = true;
        } else if is(&["join"]) && !words.has(at, -1, &["as"]) {
            joins.is_latest_open = !std::mem::take(&mut joins.is_next_complete);
            joins.open += usize::from(joins.is_latest_open);
        } else if is(&["on", "using"]) {
            joins.open = joins.open.saturating_sub(1);
            joins.is_latest_open = false;
        }
        edits.extend((missing > 0).then(|| after(words, at - 1, &" on true ".repeat(missing))));
        if is(&[")", "]"]) {
            levels.pop();
        }
    }
    edits
}

/// Removes the repeated names of the list that `using` begins, if it is one.
fn single_names(words: &Words<'_>, using: usize) -> Edits {
    if !words.has(using, 0, &["using", "("]) {
        return Edits::new();
    }
    let close = using + 2 + words.top_level(using + 1).len();
    let names = Vec::from_iter((using + 2..close).step_by(2));
    let is_item = |at: &usize| {
        words.name(*at).is_some() && words.has(*at, 1, &[if at + 1 == close { ")" } else { "," }])
    };
    if !names.iter().all(is_item) {
        return Edits::new();
    }
    let is_repeat =
        |at: &usize| names.iter().any(|other| other < at && words.name(*other) == words.name(*at));
    let (repeats, singles): (Vec<usize>, Vec<usize>) = names.iter().copied().partition(is_repeat);
    let mut edits =
        Edits::from_iter(repeats.iter().flat_map(|at| replace(at - 1, 2, String::new())));
    if repeats.is_empty() || !may_count_columns(words, using) {
        return edits;
    }
    // The join had a column for each name in the list, before all others. The first added join makes
    // the missing columns, and the second moves them to their places. Both keep each row once.
    let (last, alias, declaration) = match words.has(close, 1, &["as"]) {
        true => (close + 2, words.near(close, 2).to_owned(), String::new()),
        false => (close, format!("using_{using}"), format!(" as using_{using}")),
    };
    let list = |all: &[usize], item: &dyn Fn(usize) -> String| {
        Vec::from_iter(all.iter().copied().map(item)).join(", ")
    };
    let merged = |at: usize| format!("{alias}.{}", words.near(at, 0));
    let copies = list(&repeats, &|at| format!("{} as repeat_{at}", merged(at)));
    let name = |at: usize| match is_repeat(&at) {
        true => format!("repeat_{at}"),
        false => words.near(at, 0).to_owned(),
    };
    let joins = format!(
        "{declaration} left join lateral (select {copies}) repeats_{using} on true \
         left join lateral (select {}, {copies}) places_{using} using ({})",
        list(&singles, &merged),
        list(&names, &name),
    );
    edits.push(after(words, last, &joins));
    edits
}

/// Returns whether a star or the alias of a join may depend on the columns of the join at `using`.
fn may_count_columns(words: &Words<'_>, using: usize) -> bool {
    let is_star = |at: usize| words.has(at, 0, &["*"]) && !words.has(at, -1, &["(", "*", ")"]);
    let is_join = |(first, _): (usize, usize)| !has_keyword(words, first, &["select", "with"]);
    words.positions().any(is_star) || enclosing(words, using).next().is_some_and(is_join)
}

fn ordinal(words: &Words<'_>, key: usize, name: &str) -> Edits {
    let select = outward(words, key).find(|at| has_keyword(words, *at, &["select"]));
    let list = select.map(|select| words.top_level(select)).unwrap_or_default();
    // An output's name is its last token outside parentheses.
    let mut items = list
        .split(|at| words.has(*at, 0, &[","]))
        .map_while(|item| item.last().filter(|last| !words.has(**last, 0, &["*"])));
    let first = items.position(|last| is_named(words, *last, name));
    Vec::from_iter(first.map(|first| (key, (first + 1).to_string())))
}

/// True if a token may be the name of a FROM item, where that is declared.
fn may_declare(words: &Words<'_>, at: usize) -> bool {
    words.name(at).is_some() && !words.has(at, 1, &["."])
}

/// Tries each earlier name as the column's table. The binder accepts only those that have the column.
fn qualifiers(words: &Words<'_>, column: usize) -> Vec<Edits> {
    let tables = (0..column).rev().filter(|at| may_declare(words, *at));
    tables.map(|at| vec![before(words, column, &format!("{}.", words.near(at, 0)))]).collect()
}

/// The nearer table is within a join that has an alias, so its name is used only there.
fn aliases(words: &Words<'_>, reference: usize, name: &str) -> Vec<Edits> {
    let is_it = |at: &usize| is_named(words, *at, name);
    let declared = (0..reference).rev().filter(is_it).find(|at| may_declare(words, *at));
    let Some(declared) = declared else { return Vec::new() };
    let join = enclosing(words, reference).find(|(first, _)| *first <= declared);
    let alias = format!("table_{declared}");
    let last = join.map_or(0, |(_, last)| last);
    let uses = (declared + 1..=last).filter(is_it);
    let uses = uses.filter(|at| *at == reference || words.has(*at, 1, &["."]));
    let renamed = Vec::from_iter(uses.map(|at| (at, alias.clone())));
    // The name is an alias, or else the table's own.
    let declarations = [(declared, alias.clone()), after(words, declared, &format!(" {alias}"))];
    Vec::from(declarations.map(|it| [vec![it], renamed.clone()].concat()))
}

/// Returns the number of tokens in `(name)` or `(name.*)`, if that begins at `open`.
fn whole_row(words: &Words<'_>, open: usize) -> Option<usize> {
    words.name(open + 1).filter(|_| words.has(open, 0, &["("]))?;
    let ends = [(&[")"][..], 3), (&[".", "*", ")"][..], 5)];
    ends.into_iter().find(|(end, _)| words.has(open, 2, end)).map(|(_, length)| length)
}

fn replace(first: usize, length: usize, text: String) -> Edits {
    let rest = (first + 1..first + length).map(|at| (at, String::new()));
    std::iter::once((first, text)).chain(rest).collect()
}

/// `(f).x` becomes `f.x`. The error points to the row or to the field.
fn column_of_scalar(words: &Words<'_>, at: usize) -> Edits {
    let mut opens = (at.saturating_sub(6)..=at).rev();
    let row = opens.find_map(|open| {
        let length = whole_row(words, open).filter(|it| words.has(open + it, 0, &["."]))?;
        Some(replace(open, length, format!(" {}", words.near(open, 1))))
    });
    row.unwrap_or_default()
}

fn row_of_scalar(words: &Words<'_>, call: usize) -> Edits {
    let name = (call..call + 3).find(|at| is_named(words, *at, "row_to_json")).unwrap_or(call);
    let Some(length) = whole_row(words, name + 1) else { return Edits::new() };
    let alias = words.near(name, 2);
    // An outer join that has no row of the function gave NULL, and not a row with a NULL.
    let is_outer = words
        .positions()
        .any(|at| has_keyword(words, at, &["left", "right", "full"]) && !words.has(at, 1, &["("]));
    let condition = if is_outer { format!(" where {alias} is not null") } else { String::new() };
    let text =
        format!("(select row_to_json(whole_row) from (select {alias}.*{condition}) whole_row)");
    replace(call, name + 1 + length - call, text)
}

/// Tries each table that has the column alias `name`. The whole row of a subquery has the aliases as
/// its fields.
fn subqueries(words: &Words<'_>, name: &str) -> Vec<Edits> {
    let wrapped = |at: usize| {
        let open = outward(words, at).find(|open| words.has(*open, 0, &["("]))?;
        let alias = open.checked_sub(1).filter(|alias| words.name(*alias).is_some())?;
        let last = alias.checked_sub(1 + usize::from(words.has(alias, -1, &["as"])))?;
        let mut first = words.name(last).map(|_| last)?;
        while words.has(first, -1, &["."]) {
            first = first.checked_sub(2)?;
        }
        first -= usize::from(words.has(first, -1, &["only"]));
        has_keyword(words, first.checked_sub(1)?, &["from", "join", ",", "("]).then(|| {
            let start = before(words, first, "(select * from ");
            match first == last {
                true => vec![(first, format!("{})", start.1))],
                false => vec![start, after(words, last, ")")],
            }
        })
    };
    words.positions().filter(|at| is_named(words, *at, name)).filter_map(wrapped).collect()
}
