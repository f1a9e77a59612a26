//! Compares random calls of every shared function, operator and cast, over values of all types.
//!
//! ```text
//!  registry ∩ PostgreSQL's ─▶ expression ─┬▶ PostgreSQL, for each row of a table
//!                                         ├▶ Meridian, with constants instead of columns
//!                                         ├▶ Meridian, one row by key (row execution)
//!                                         └▶ Meridian, all rows with a result (batches)
//! ```
//!
//! - EXPRESSIONS-1. All four results match, including errors. For nested calls, an error on only
//!   one side is skipped, since servers may short-circuit differently on NULL or invalid arguments.
//!   Some PostgreSQL functions are nested calls written in SQL, and return NULL for constants but
//!   an error for columns. The NULL is then expected and the error skipped.
//! - EXPRESSIONS-2. Known differences are skipped. Meridian rejects intervals that overflow in
//!   PostgreSQL 15, and time zone names under three letters. PostgreSQL 15 (not 16) can round an
//!   in-range value past the last bucket. The compiler chooses the sign of a NaN computed from two
//!   NaNs.
//! - EXPRESSIONS-3. The smallest differing call is reported, with constants, once per function.

mod forms;
mod record;
mod registry;
mod values;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use kv::env::Rng;
pub use record::script;
use registry::{CallSyntax, Callable};

use super::Run;
use super::session::{Response, Session};
use crate::rng::SeedRng;

/// Row count. The first row is all NULL; each of the last rows has one NULL column per type.
const ROWS: usize = 14 + COLUMNS;
/// Columns of each type.
const COLUMNS: usize = 2;
/// Maximum nesting of calls.
const MAX_DEPTH: u32 = 3;
/// Arguments for a function that takes any number of them.
const MAX_VARIADIC: u64 = 3;
/// The binary encodings of positive and negative NaN, as float4 and float8 (EXPRESSIONS-2).
const NANS: [&str; 4] =
    ["\\x7fc00000", "\\xffc00000", "\\x7ff8000000000000", "\\xfff8000000000000"];

/// An expression.
#[derive(Clone, Debug)]
enum Expression {
    /// A column of a type, by its number.
    Column(&'static str, usize),
    /// A text, or NULL, as a constant of a type.
    Constant(String, Option<String>),
    /// The callee, its arguments and the result type.
    Call(Callable, Vec<Expression>, String),
}

/// The value of a type's column in a row.
fn cell(of: &str, column: usize, row: usize) -> Option<&'static str> {
    let values = values::values(of)?;
    // One column runs forwards and the other backwards, shifting each pass to vary the pairs.
    let at = match column {
        0 => row + values.len() - 1,
        _ => 2 * values.len() - row % values.len() + row / values.len(),
    };
    (row > 0 && row + COLUMNS != ROWS + column).then(|| values[at % values.len()])
}

impl Expression {
    fn gives(&self) -> &str {
        match self {
            Expression::Column(of, _) => of,
            Expression::Constant(of, _) | Expression::Call(_, _, of) => of,
        }
    }

    /// True iff an argument is a call.
    fn is_nested(&self) -> bool {
        match self {
            Expression::Call(_, arguments, _) => {
                arguments.iter().any(|argument| matches!(argument, Expression::Call(..)))
            }
            _ => false,
        }
    }

    /// True iff it has `width_bucket` of two bounds in it (EXPRESSIONS-2).
    fn has_buckets(&self) -> bool {
        let Expression::Call(callable, arguments, _) = self else { return false };
        matches!(&callable.how, CallSyntax::Function(name) if name == "width_bucket" && arguments.len() == 4)
            || arguments.iter().any(Expression::has_buckets)
    }

    /// As text, over the table, or with constants in the place of a row's columns.
    fn text(&self, row: Option<usize>) -> String {
        match self {
            Expression::Column(of, column) => match row {
                Some(row) => values::constant(of, cell(of, *column, row)),
                None => column_name(of, *column),
            },
            Expression::Constant(of, value) => values::constant(of, value.as_deref()),
            Expression::Call(callable, arguments, gives) => {
                let arguments: Vec<String> =
                    arguments.iter().map(|argument| argument.text(row)).collect();
                match (&callable.how, &arguments[..]) {
                    (CallSyntax::Function(name), _) => {
                        let is_standard = name.starts_with("_pg_");
                        let schema = if is_standard { "information_schema" } else { "pg_catalog" };
                        format!("{schema}.\"{name}\"({})", arguments.join(", "))
                    }
                    (CallSyntax::Operator(name), [right]) => format!("({name} {right})"),
                    (CallSyntax::Operator(name), _) => {
                        format!("({})", arguments.join(&format!(" {name} ")))
                    }
                    (CallSyntax::Cast, _) => {
                        format!("CAST({} AS {})", arguments.join(", "), values::named(gives))
                    }
                }
            }
        }
    }

    /// Returns the callee's signature.
    fn signature(&self) -> String {
        let Expression::Call(callable, arguments, gives) = self else { return "a value".into() };
        let takes: Vec<&str> = arguments.iter().map(Expression::gives).collect();
        match &callable.how {
            CallSyntax::Function(name) => format!("{name}({})", takes.join(", ")),
            CallSyntax::Operator(name) => format!("{name} ({})", takes.join(", ")),
            CallSyntax::Cast => format!("{} AS {gives}", takes.join(", ")),
        }
    }
}

fn column_name(of: &str, column: usize) -> String {
    format!("c{column}_{of}")
}

/// Returns the statements that create the table.
fn table() -> Vec<String> {
    let columns = || {
        let types = values::TYPES.iter().map(|(of, _)| *of);
        types.flat_map(|of| (0..COLUMNS).map(move |column| (of, column)))
    };
    let defined: Vec<String> = columns()
        .map(|(of, column)| format!("{} {}", column_name(of, column), values::named(of)))
        .collect();
    let mut made = vec!["DROP TABLE IF EXISTS v".to_owned()];
    made.extend(values::MADE.iter().map(|statement| (*statement).to_owned()));
    made.push(format!(
        "CREATE TABLE v (id integer PRIMARY KEY, k integer, {})",
        defined.join(", ")
    ));
    for row in 0..ROWS {
        let cells = columns().map(|(of, column)| values::constant(of, cell(of, column, row)));
        let cells: Vec<String> = cells.collect();
        made.push(format!("INSERT INTO v VALUES ({row}, {row}, {})", cells.join(", ")));
    }
    made
}

/// A function that evaluates an expression per row. It returns row text, or `!` and an error.
const TRIED: &str =
    "CREATE OR REPLACE FUNCTION tried(e text) RETURNS SETOF text LANGUAGE plpgsql AS $$
DECLARE
    one text;
    every text[];
BEGIN
    BEGIN
        EXECUTE 'SELECT array_agg(ROW(' || e || ')::text ORDER BY id) FROM v' INTO every;
        RETURN QUERY SELECT unnest(every);
        RETURN;
    EXCEPTION WHEN OTHERS THEN NULL;
    END;
    FOR i IN 0..ROWS LOOP
        BEGIN
            EXECUTE 'SELECT ROW(' || e || ')::text FROM v WHERE id = ' || i INTO one;
            RETURN NEXT one;
        EXCEPTION WHEN OTHERS THEN RETURN NEXT '!' || SQLSTATE || ' ' || SQLERRM;
        END;
    END LOOP;
END $$";

/// A value, or an SQLSTATE and message.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Answer {
    Value(Option<String>),
    Error(String, String),
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Answer::Value(Some(value)) => write!(f, "{value:?}"),
            Answer::Value(None) => f.write_str("NULL"),
            Answer::Error(state, what) => write!(f, "{state} {what}"),
        }
    }
}

impl Answer {
    /// Parses the text of a one-field row or an error.
    fn read(text: &str) -> Answer {
        if let Some(error) = text.strip_prefix('!') {
            let (state, what) = error.split_once(' ').unwrap_or((error, ""));
            return Answer::Error(state.into(), what.into());
        }
        let field = text.strip_prefix('(').and_then(|text| text.strip_suffix(')')).unwrap_or(text);
        if field.is_empty() {
            return Answer::Value(None);
        }
        let Some(quoted) = field.strip_prefix('"').and_then(|field| field.strip_suffix('"')) else {
            return Answer::Value(Some(field.into()));
        };
        let mut value = String::with_capacity(quoted.len());
        let mut heartbeat_state = quoted.chars();
        while let Some(sign) = heartbeat_state.next() {
            // Quotes and backslashes are doubled.
            if matches!(sign, '"' | '\\') {
                heartbeat_state.next();
            }
            value.push(sign);
        }
        Answer::Value(Some(value))
    }

    /// Returns true if the answers match. Errors are compared by SQLSTATE.
    fn is(&self, other: &Answer) -> bool {
        match (self, other) {
            (Answer::Error(ours, _), Answer::Error(theirs, _)) => ours == theirs,
            (ours, theirs) => ours == theirs,
        }
    }

    /// Returns true if evaluation order (EXPRESSIONS-1) or a known difference (EXPRESSIONS-2)
    /// explains a mismatch.
    fn may_differ(&self, other: &Answer, of: &Expression) -> bool {
        let is_error = |answer: &Answer| matches!(answer, Answer::Error(..));
        let is_excused = match self {
            Answer::Error(state, _) if state == "22008" => of.gives() == "interval",
            Answer::Error(_, what) => what.ends_with("not recognized"),
            Answer::Value(Some(bytes)) if of.is_nested() && NANS.contains(&bytes.as_str()) => true,
            Answer::Value(_) => of.has_buckets(),
        };
        is_excused || of.is_nested() && (is_error(self) || is_error(other))
    }
}

/// Makes expressions.
struct ExpressionGenerator<'a> {
    rng: &'a SeedRng,
    known: &'a [Callable],
    /// Indexes into `known`, by result type.
    giving: &'a BTreeMap<String, Vec<usize>>,
}

impl ExpressionGenerator<'_> {
    /// An expression that calls something.
    fn call(&self, callable: &Callable, depth: u32) -> Expression {
        let family = self.rng.pick(values::FAMILIES);
        let of_range = values::FAMILIES.iter().filter(|family| family.range.is_some());
        let has_range = callable.takes.iter().any(|of| of.contains("range"));
        let family = match has_range && family.range.is_none() {
            true => *self.rng.pick(&of_range.collect::<Vec<_>>()),
            false => family,
        };
        let concrete = |of: &str| -> String {
            let (range, multirange) = family.range.unwrap_or(("int4range", "int4multirange"));
            match of {
                "any" => self.rng.pick(values::TYPES).0.into(),
                "anyenum" => "mood".into(),
                "record" => "pair".into(),
                "anyarray" | "anycompatiblearray" => family.array.into(),
                "anyrange" | "anycompatiblerange" => range.into(),
                "anymultirange" | "anycompatiblemultirange" => multirange.into(),
                of if of.starts_with("any") => family.element.into(),
                of => of.into(),
            }
        };
        let mut takes: Vec<String> = callable.takes.iter().map(|of| concrete(of)).collect();
        if callable.is_variadic
            && let Some(last) = callable.takes.last()
        {
            takes.pop();
            for _ in 0..self.rng.between(1, MAX_VARIADIC) {
                let of = concrete(last);
                takes.push(of.strip_prefix('_').unwrap_or(&of).into());
            }
        }
        let gives = concrete(&callable.gives);
        let arguments = takes.iter().map(|of| self.value(of, depth)).collect();
        Expression::Call(callable.clone(), arguments, gives)
    }

    /// Generates an expression of type `of`.
    fn value(&self, of: &str, depth: u32) -> Expression {
        if depth > 0
            && self.rng.percent(30)
            && let Some(giving) = self.giving.get(of)
        {
            return self.call(&self.known[*self.rng.pick(giving)], depth - 1);
        }
        match values::TYPES.iter().find(|(name, _)| *name == of) {
            Some((of, _)) if self.rng.percent(80) => {
                Expression::Column(of, self.rng.below(COLUMNS as u64) as usize)
            }
            Some((of, values)) => {
                Expression::Constant((*of).into(), Some((*self.rng.pick(values)).into()))
            }
            None => Expression::Constant(of.into(), None),
        }
    }
}

/// The result of a run.
#[derive(Debug, Default)]
pub struct Outcome {
    /// Expressions that were compared.
    pub compared: u64,
    /// Counts of matching values and matching errors.
    pub same: [u64; 2],
    /// Answers that may differ.
    pub aside: u64,
    /// How many functions, operators and casts were called.
    pub called: usize,
    /// The number of differences and an example, by function.
    pub differences: BTreeMap<String, (u64, String)>,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [values, errors] = self.same;
        writeln!(
            f,
            "{} expressions of {} functions, operators and casts",
            self.compared, self.called
        )?;
        writeln!(f, "{values} values and {errors} errors are the same, {} set aside", self.aside)?;
        write!(f, "{} functions differ", self.differences.len())
    }
}

/// The two servers, with the table.
struct ServerPair {
    ours: Session,
    theirs: Session,
}

impl ServerPair {
    async fn connect(run: &Run, number: u64) -> anyhow::Result<ServerPair> {
        let url = run.theirs.as_ref().unwrap_or(&run.ours);
        let both = ServerPair {
            ours: Session::connect(&run.ours).await?,
            theirs: Session::connect(url).await?,
        };
        for side in [&both.ours, &both.theirs] {
            let schema = format!("expressions{number}");
            side.must(&format!("CREATE SCHEMA IF NOT EXISTS {schema}; SET search_path = {schema}"))
                .await?;
            for statement in table() {
                side.must(&statement).await?;
            }
        }
        let tried = TRIED.replace("ROWS LOOP", &format!("{} LOOP", ROWS - 1));
        both.theirs.must(&tried).await?;
        Ok(both)
    }

    /// Returns PostgreSQL's result for each row.
    async fn expected(&self, expression: &str) -> Option<Vec<Answer>> {
        let question = format!("SELECT tried('{}')", expression.replace('\'', "''"));
        match self.theirs.submit(&question).await {
            Response::Rows(mut answers) => {
                let mut rows = answers.pop()?;
                rows.pop();
                Some(rows.iter().map(|row| Answer::read(row)).collect())
            }
            _ => None,
        }
    }

    async fn given(&self, text: &str) -> Vec<Answer> {
        match self.ours.values(text).await {
            Ok(rows) => rows.into_iter().map(Answer::Value).collect(),
            Err(Response::Refused(state, what)) => vec![Answer::Error(state, what)],
            Err(response) => vec![Answer::Error("gone".into(), format!("{response:?}"))],
        }
    }

    /// Compares Meridian's results in each execution mode with PostgreSQL's.
    async fn differences(&self, expression: &Expression, row: usize) -> Option<Comparison> {
        let over_table = expression.text(None);
        let mut expected = self.expected(&over_table).await?;
        let mut judged = Comparison::default();
        if matches!(expected[row], Answer::Error(..)) {
            let of_constants = self.expected(&expression.text(Some(row))).await;
            if let Some(null @ Answer::Value(None)) = of_constants.into_iter().flatten().next() {
                expected[row] = null;
                judged.aside += 1;
            }
        }
        let answered: Vec<usize> =
            (0..ROWS).filter(|row| matches!(expected[*row], Answer::Value(_))).collect();
        let rows: Vec<String> = answered.iter().map(usize::to_string).collect();
        let filter = match rows.len() {
            ROWS => String::new(),
            _ => format!(" WHERE k = ANY ('{{{}}}')", rows.join(",")),
        };
        let constant = format!("SELECT {}", expression.text(Some(row)));
        let point = format!("SELECT {over_table} FROM v WHERE id = {row}");
        let batch = format!("SELECT {over_table} FROM v{filter} ORDER BY id");
        let (constant, point, batch) =
            tokio::join!(self.given(&constant), self.given(&point), self.given(&batch));
        let mut judge = |how, row: usize, given: Option<&Answer>| {
            judged.check_value(expression, (how, row), given, &expected[row]);
            judged.different.is_some()
        };
        judge("as a constant", row, constant.first());
        judge("by its key", row, point.first());
        if !matches!(batch.first(), Some(Answer::Error(..))) {
            for (at, row) in answered.iter().enumerate() {
                judge("in a batch", *row, batch.get(at));
            }
            return Some(judged);
        }
        // Look for a row that causes the mismatch on its own.
        for row in &answered {
            let point = self.given(&format!("SELECT {over_table} FROM v WHERE id = {row}")).await;
            if judge("by its key", *row, point.first()) {
                return Some(judged);
            }
        }
        if let Some(row) = answered.first().filter(|_| judged.aside == 0) {
            judged.check_value(expression, ("in a batch", *row), batch.first(), &expected[*row]);
        }
        Some(judged)
    }

    /// Returns the smallest subexpression that differs for `row`, with constant arguments, and a
    /// description.
    async fn reduce(&self, expression: &Expression, row: usize) -> Option<(Expression, String)> {
        let Expression::Call(callable, arguments, gives) = expression else { return None };
        for argument in arguments {
            if let Some(smaller) = Box::pin(self.reduce(argument, row)).await {
                return Some(smaller);
            }
        }
        let mut constants = Vec::new();
        for argument in arguments {
            let answer = self.expected(&argument.text(Some(row))).await?.into_iter().next();
            constants.push(match answer {
                Some(Answer::Value(value)) => Expression::Constant(argument.gives().into(), value),
                _ => argument.clone(),
            });
        }
        let simple = Expression::Call(callable.clone(), constants, gives.clone());
        for candidate in [&simple, expression] {
            if let Some((how, row, ours, theirs)) =
                self.differences(candidate, row).await?.different
            {
                let mut what = candidate.text(Some(row));
                let _ = write!(what, "\n    {how}: {ours}\n    PostgreSQL: {theirs}");
                return Some((candidate.clone(), what));
            }
        }
        None
    }
}

/// The comparison result for one expression.
#[derive(Default)]
struct Comparison {
    /// Values and errors.
    same: [u64; 2],
    aside: u64,
    different: Option<(&'static str, usize, Answer, Answer)>,
}

impl Comparison {
    /// Compares one row's result in one execution mode with PostgreSQL's.
    fn check_value(
        &mut self,
        of: &Expression,
        (how, row): (&'static str, usize),
        given: Option<&Answer>,
        expected: &Answer,
    ) {
        let none = Answer::Error("none".into(), "no row".into());
        let given = given.unwrap_or(&none);
        if given.is(expected) {
            self.same[usize::from(matches!(given, Answer::Error(..)))] += 1;
        } else if given.may_differ(expected, of) {
            self.aside += 1;
        } else if self.different.is_none() {
            self.different = Some((how, row, given.clone(), expected.clone()));
        }
    }
}

/// Compares random expressions, passing each function's first difference to `on_difference`.
///
/// # Errors
/// When a server is unreachable or rejects the table.
pub async fn run(run: &Run, on_difference: &mut dyn FnMut(&str, &str)) -> anyhow::Result<Outcome> {
    let first = ServerPair::connect(run, 0).await?;
    let mut known = registry::common(&first.ours, &first.theirs).await?;
    known.retain(Callable::is_comparable);
    let mut giving: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (number, callable) in known.iter().enumerate() {
        giving.entry(callable.gives.clone()).or_default().push(number);
    }
    drop(first);
    let found =
        RefCell::new((Outcome { called: known.len(), ..Outcome::default() }, on_difference));
    let connections = run.connections.max(1);
    let workers = (0..connections).map(|worker| {
        let (known, giving, found) = (&known, &giving, &found);
        async move {
            let both = ServerPair::connect(run, worker).await?;
            let numbers = run.first..run.first + run.statements;
            for number in numbers.skip(worker as usize).step_by(connections as usize) {
                let rng = SeedRng::stream(run.seed, "expression", number);
                let maker = ExpressionGenerator { rng: &rng, known, giving };
                // Rotate through the callables so that all are covered.
                let callable = &known[number as usize % known.len()];
                let expression = maker.call(callable, rng.below(u64::from(MAX_DEPTH)) as u32);
                let row = rng.below(ROWS as u64) as usize;
                let Some(judged) = both.differences(&expression, row).await else { continue };
                {
                    let outcome = &mut found.borrow_mut().0;
                    outcome.compared += 1;
                    outcome.same[0] += judged.same[0];
                    outcome.same[1] += judged.same[1];
                    outcome.aside += judged.aside;
                }
                let Some((how, row, ours, theirs)) = judged.different else { continue };
                let (signature, what) = match both.reduce(&expression, row).await {
                    Some((smaller, what)) => (smaller.signature(), what),
                    None => {
                        let text = expression.text(None);
                        let what = format!(
                            "{text}\n    {how}, row {row}: {ours}\n    PostgreSQL: {theirs}"
                        );
                        (expression.signature(), what)
                    }
                };
                let (outcome, on_difference) = &mut *found.borrow_mut();
                let known = outcome.differences.entry(signature.clone()).or_default();
                known.0 += 1;
                if known.0 == 1 {
                    on_difference(&signature, &what);
                    known.1 = what;
                }
            }
            anyhow::Ok(())
        }
    });
    futures::future::try_join_all(workers).await?;
    Ok(found.into_inner().0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_of_one_field_is_taken_apart() {
        let value = |text: &str| Answer::Value(Some(text.into()));
        assert_eq!(Answer::read("()"), Answer::Value(None));
        assert_eq!(Answer::read("(1)"), value("1"));
        assert_eq!(Answer::read("(\"\")"), value(""));
        assert_eq!(Answer::read(r#"("a ""b"" \\")"#), value(r#"a "b" \"#));
        assert_eq!(
            Answer::read("!22003 too large"),
            Answer::Error("22003".into(), "too large".into())
        );
    }

    #[test]
    fn every_type_of_a_family_has_values() {
        for family in values::FAMILIES {
            let range = family.range.iter().flat_map(|(range, multirange)| [*range, *multirange]);
            for of in [family.element, family.array].into_iter().chain(range) {
                assert!(values::values(of).is_some(), "{of}");
            }
        }
    }

    #[test]
    fn an_expression_is_written_over_a_table_and_with_constants() {
        let takes = vec!["int4".to_owned(), "int4".to_owned()];
        let how = CallSyntax::Operator("+".into());
        let plus = Callable::plain(how, takes, "int4");
        let arguments =
            vec![Expression::Column("int4", 0), Expression::Constant("int4".into(), None)];
        let sum = Expression::Call(plus, arguments, "int4".into());
        assert_eq!(sum.text(None), "(c0_int4 + NULL::int4)");
        assert_eq!(sum.text(Some(1)), "('0'::int4 + NULL::int4)");
        assert_eq!(sum.text(Some(0)), "(NULL::int4 + NULL::int4)");
        assert_eq!(sum.signature(), "+ (int4, int4)");
    }
}
