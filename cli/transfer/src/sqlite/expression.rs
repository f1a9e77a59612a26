//! Translates the expressions of defaults, checks, indexes and generated columns.
//!
//! The same text often means something else in SQLite: LIKE ignores case, booleans are integers,
//! and division by zero gives NULL. So only known constructs over known types are translated, and
//! no text from the file reaches the server except as a quoted name or constant.

use sqlparser::ast::{
    BinaryOperator, CaseWhen, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments,
    Ident, InTarget, UnaryOperator, Value,
};
use sqlparser::dialect::SQLiteDialect;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

use super::clauses::Fragment;
use super::clock;
use super::schema::{Column, Table};
use super::types::{Type, boolean, iso_time};
use crate::names::quote;
use crate::unix_time::{Count, TimeUnit};

/// Bounds the recursion. Each operator of a chain is a level.
const MAX_DEPTH: usize = 100;

/// Quotes a string, whatever `standard_conforming_strings` is.
fn literal(text: &str) -> String {
    let prefix = if text.contains('\\') { "E" } else { "" };
    format!("{prefix}'{}'", text.replace('\\', "\\\\").replace('\'', "''"))
}

/// Makes ILIKE, `lower` and `upper` map only the case of ASCII letters, as SQLite does.
pub(super) fn ascii_case(text: &str) -> String {
    format!("({text} COLLATE \"C\")")
}

/// A translated expression. Its SQL is valid as an operand.
pub(super) struct Typed {
    pub sql: String,
    /// `None` for NULL.
    pub kind: Option<Type>,
    /// The text of a constant.
    constant: Option<String>,
}

impl Typed {
    fn new(sql: String, kind: Type) -> Typed {
        Typed { sql, kind: Some(kind), constant: None }
    }

    fn text(text: &str) -> Typed {
        Typed { sql: literal(text), kind: Some(Type::Text), constant: Some(text.to_owned()) }
    }

    fn number(text: &str) -> Option<Typed> {
        let is_plain = text.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte));
        text.parse::<f64>().ok().filter(|_| is_plain)?;
        let kind = if text.parse::<i64>().is_ok() { Type::Integer } else { Type::Float };
        let sql = if text.starts_with(['-', '+']) { format!("({text})") } else { text.to_owned() };
        Some(Typed { sql, kind: Some(kind), constant: Some(text.to_owned()) })
    }

    /// Returns the SQL for the same value in another type, if there is one.
    pub(super) fn to(&self, target: Type) -> Option<String> {
        let sql = &self.sql;
        match (self.kind.unwrap_or(target), target, self.constant.as_deref()) {
            (kind, ..) if kind == target => Some(sql.clone()),
            (Type::Integer | Type::Float, Type::Float | Type::Decimal, Some(_))
            | (Type::Text, Type::NoCase, Some(_)) => Some(sql.clone()),
            (Type::Integer, Type::Float | Type::Decimal, None) => {
                Some(format!("{sql}::{}", target.name()))
            }
            (Type::Integer, Type::Boolean, Some("0")) => Some("false".to_owned()),
            (Type::Integer, Type::Boolean, Some("1")) => Some("true".to_owned()),
            (Type::Text, Type::Boolean, Some(text)) => boolean(text).map(|it| it.to_string()),
            (Type::Boolean, Type::Integer, _) => Some(format!("{sql}::integer")),
            (Type::Text, _, Some(text)) if target.is_temporal() => {
                let value = iso_time(text)?;
                let fits = match target {
                    Type::Date => value.time.is_none(),
                    _ => value.offset.is_empty() == (target == Type::Timestamp),
                };
                fits.then(|| sql.clone())
            }
            _ => None,
        }
    }

    /// Turns a boolean into 0 or 1, for arithmetic.
    fn counted(self) -> Typed {
        match self.kind {
            Some(Type::Boolean) => Typed::new(format!("{}::integer", self.sql), Type::Integer),
            _ => self,
        }
    }

    /// Returns the argument for a function on text, which no collation affects in SQLite.
    fn to_text(&self) -> Option<String> {
        match self.kind {
            Some(Type::NoCase | Type::Integer) => Some(format!("{}::text", self.sql)),
            _ => self.to(Type::Text),
        }
    }

    pub(super) fn to_condition(&self) -> Option<String> {
        let is_number = self.kind.is_some_and(Type::is_number);
        if is_number { Some(format!("({} <> 0)", self.sql)) } else { self.to(Type::Boolean) }
    }
}

/// Converts values to one type, preferring those of the values that are not constants.
fn unify(values: &[Typed]) -> Option<(Vec<String>, Type)> {
    let variables = values.iter().filter(|value| value.constant.is_none());
    let mut kinds = Vec::new();
    for kind in variables.chain(values).filter_map(|value| value.kind) {
        if !kinds.contains(&kind) {
            kinds.push(kind);
        }
    }
    kinds.into_iter().find_map(|kind| {
        Some((values.iter().map(|value| value.to(kind)).collect::<Option<_>>()?, kind))
    })
}

fn is_comparison(operator: &BinaryOperator) -> bool {
    use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
    matches!(operator, Eq | NotEq | Lt | LtEq | Gt | GtEq)
}

pub(super) struct Translator<'a> {
    /// `None` for a default, in which every name is a string.
    table: Option<&'a Table>,
    /// Every translation so far gives exactly SQLite's value, and may generate a column. The others
    /// can differ in corners such as rounding.
    pub is_exact: bool,
    /// Leave `lower` and `upper` as queries write them, although they then map all letters. An index
    /// serves a query only if the two spell an expression alike.
    pub keeps_spelling: bool,
    depth: usize,
}

impl<'a> Translator<'a> {
    pub(super) fn new(table: &'a Table) -> Self {
        Translator { table: Some(table), is_exact: true, keeps_spelling: false, depth: 0 }
    }

    pub(super) fn fragment(&mut self, fragment: &Fragment) -> Option<Typed> {
        let mut parser = Parser::new(&SQLiteDialect {}).with_tokens(fragment.0.clone());
        let expression = parser.parse_expr().ok()?;
        (parser.peek_token().token == Token::EOF).then(|| self.translate(&expression))?
    }

    fn translate(&mut self, expression: &Expr) -> Option<Typed> {
        self.depth += 1;
        let value = if self.depth <= MAX_DEPTH { self.translate_node(expression) } else { None };
        self.depth -= 1;
        value
    }

    fn translate_node(&mut self, expression: &Expr) -> Option<Typed> {
        let not = |negated: &bool| if *negated { "NOT " } else { "" };
        let test = match expression {
            Expr::Nested(inner) => return self.translate(inner),
            Expr::Identifier(name) => return self.name(name),
            Expr::CompoundIdentifier(path) => return self.name(path.last()?),
            Expr::Value(value) => return constant(&value.value),
            Expr::BinaryOp { left, op, right } => return self.binary(left, op, right),
            Expr::Function(function) => return self.call(function),
            Expr::Case { operand, conditions, else_result, .. } => {
                return self.case(operand.as_deref(), conditions, else_result.as_deref());
            }
            Expr::Trim { expr, trim_where: None, trim_what: None, trim_characters: None } => {
                let text = self.translate(expr)?.to_text()?;
                return Some(Typed::new(format!("btrim({text})"), Type::Text));
            }
            Expr::UnaryOp { op: op @ (UnaryOperator::Minus | UnaryOperator::Plus), expr } => {
                let value = self.translate(expr)?;
                let kind = value.kind.filter(|kind| kind.is_number())?;
                return match value.constant {
                    Some(digits) => Typed::number(&format!("{op}{digits}")),
                    None => Some(Typed::new(format!("({op} {})", value.sql), kind)),
                };
            }
            Expr::UnaryOp { op: UnaryOperator::Not, expr } => format!("NOT {}", self.test(expr)?),
            Expr::IsNull(inner) => format!("{} IS NULL", self.translate(inner)?.sql),
            Expr::IsNotNull(inner) => format!("{} IS NOT NULL", self.translate(inner)?.sql),
            Expr::IsTrue(inner) => format!("{} IS TRUE", self.test(inner)?),
            Expr::IsNotTrue(inner) => format!("{} IS NOT TRUE", self.test(inner)?),
            Expr::IsFalse(inner) => format!("{} IS FALSE", self.test(inner)?),
            Expr::IsNotFalse(inner) => format!("{} IS NOT FALSE", self.test(inner)?),
            Expr::In { expr, target: InTarget::List(list), negated, .. } if !list.is_empty() => {
                let operands = self.compared([&**expr].into_iter().chain(list))?;
                format!("{} {}IN ({})", operands[0], not(negated), operands[1..].join(", "))
            }
            Expr::Between { expr, negated, low, high } => {
                let operands = self.compared([&**expr, &**low, &**high])?;
                format!("{} {}BETWEEN {}", operands[0], not(negated), operands[1..].join(" AND "))
            }
            Expr::Like { negated, any: false, expr, pattern, escape_char } => {
                self.is_exact = false;
                let escape = match escape_char {
                    Some(escape) => self.translate(escape)?.to_text()?,
                    None => literal(""),
                };
                let text = self.translate(expr)?;
                let pattern = self.translate(pattern)?;
                let text = ascii_case(&text.to_text()?);
                let pattern = pattern.to_text()?;
                format!("{text} {}ILIKE {pattern} ESCAPE {escape}", not(negated))
            }
            _ => return None,
        };
        Some(Typed::new(format!("({test})"), Type::Boolean))
    }

    fn test(&mut self, expression: &Expr) -> Option<String> {
        self.translate(expression)?.to_condition()
    }

    fn name(&mut self, name: &Ident) -> Option<Typed> {
        let Some(table) = self.table else { return Some(Typed::text(&name.value)) };
        let Some(column) = table.column(&name.value) else {
            let is_rowid =
                ["rowid", "oid", "_rowid_"].iter().any(|it| name.value.eq_ignore_ascii_case(it));
            // SQLite reads a name in double quotes as a string if it names no column.
            return (name.quote_style == Some('"') && !is_rowid).then(|| Typed::text(&name.value));
        };
        let is_plain = matches!(column.kind, Type::Integer | Type::Float | Type::Text)
            || column.kind == Type::Boolean && column.values.is_numeric();
        self.is_exact &= is_plain && !column.is_generated && column.values.is_uniform();
        // Without its collation, a column would compare otherwise.
        let is_lost = column.kind == Type::Text && !column.has_collation("BINARY");
        (!is_lost).then(|| Typed::new(quote(&column.name), column.kind))
    }

    /// Translates the operands of a comparison.
    fn compared<'e>(
        &mut self,
        operands: impl IntoIterator<Item = &'e Expr>,
    ) -> Option<Vec<String>> {
        let mut values = Vec::new();
        for operand in operands {
            // The parser ranks all comparisons alike, but SQLite does not.
            if matches!(operand, Expr::BinaryOp { op, .. } if is_comparison(op)) {
                return None;
            }
            values.push(self.translate(operand)?);
        }
        unify(&values).filter(|(_, kind)| *kind != Type::Json).map(|(operands, _)| operands)
    }

    fn binary(&mut self, left: &Expr, operator: &BinaryOperator, right: &Expr) -> Option<Typed> {
        use BinaryOperator::{And, Divide, Minus, Modulo, Multiply, Or, Plus, StringConcat};
        let (operands, kind) = match operator {
            _ if is_comparison(operator) => (self.compared([left, right])?, Type::Boolean),
            And | Or => (vec![self.test(left)?, self.test(right)?], Type::Boolean),
            // In SQLite, this operator binds more tightly than multiplication.
            StringConcat if !matches!(left, Expr::BinaryOp { op, .. } if op != operator) => {
                let left = self.translate(left)?;
                let right = self.translate(right)?;
                (vec![left.to_text()?, right.to_text()?], Type::Text)
            }
            Plus | Minus | Multiply | Divide | Modulo => {
                let values = [self.translate(left)?, self.translate(right)?].map(Typed::counted);
                let (mut operands, kind) = unify(&values)?;
                match (kind, operator) {
                    (Type::Integer, _) => {}
                    (Type::Float, Plus | Minus | Multiply | Divide) => operands[0] += "::float8",
                    // Division is left out: SQLite truncates it if both values happen to be whole.
                    (Type::Decimal, Plus | Minus | Multiply) => {}
                    _ => return None,
                }
                if matches!(operator, Divide | Modulo) {
                    operands[1] = format!("nullif({}, 0)", operands[1]);
                }
                (operands, kind)
            }
            _ => return None,
        };
        Some(Typed::new(format!("({} {operator} {})", operands[0], operands[1]), kind))
    }

    fn case(
        &mut self,
        operand: Option<&Expr>,
        branches: &[CaseWhen],
        otherwise: Option<&Expr>,
    ) -> Option<Typed> {
        let results = branches.iter().map(|branch| &branch.result).chain(otherwise);
        let results: Vec<_> =
            results.map(|result| self.translate(result)).collect::<Option<_>>()?;
        let (results, kind) = unify(&results).filter(|(_, kind)| *kind != Type::NoCase)?;
        let mut sql = "(CASE".to_owned();
        for (branch, result) in branches.iter().zip(&results) {
            let test = match operand {
                // Only a name is repeated, because nested repeats would grow exponentially.
                Some(name @ Expr::Identifier(_)) => {
                    self.compared([name, &branch.condition])?.join(" = ")
                }
                Some(_) => return None,
                None => self.test(&branch.condition)?,
            };
            sql += &format!(" WHEN {test} THEN {result}");
        }
        if let Some(result) = results.get(branches.len()) {
            sql += &format!(" ELSE {result}");
        }
        // SQLite keeps each result's own type, so an integer among them would divide otherwise.
        self.is_exact &= kind != Type::Float;
        Some(Typed::new(sql + " END)", kind))
    }

    fn call(&mut self, function: &Function) -> Option<Typed> {
        let FunctionArguments::List(list) = &function.args else { return None };
        let mut values = Vec::new();
        for argument in &list.args {
            let FunctionArg::Unnamed(FunctionArgExpr::Expr(argument)) = argument else {
                return None;
            };
            values.push(self.translate(argument)?);
        }
        let name = function.name.to_string().to_ascii_lowercase();
        let texts = || values.iter().map(Typed::to_text).collect::<Option<Vec<_>>>();
        let (name, arguments, kind) = match (name.as_str(), &values[..]) {
            ("lower" | "upper", [_]) if self.keeps_spelling => {
                (name.as_str(), texts()?, Type::Text)
            }
            ("lower" | "upper", [text]) => {
                self.is_exact = false;
                (name.as_str(), vec![ascii_case(&text.to_text()?)], Type::Text)
            }
            ("ltrim" | "rtrim", [_] | [_, _]) | ("replace", [_, _, _]) => {
                (name.as_str(), texts()?, Type::Text)
            }
            ("length", [Typed { sql, kind: Some(Type::Bytes), .. }]) => {
                ("length", vec![sql.clone()], Type::Integer)
            }
            ("length", [_]) => ("length", texts()?, Type::Integer),
            ("instr", [_, _]) => ("strpos", texts()?, Type::Integer),
            ("abs", [value]) => {
                ("abs", vec![value.sql.clone()], value.kind.filter(|kind| kind.is_number())?)
            }
            ("coalesce" | "ifnull", [_, _, ..]) | ("nullif", [_, _]) => {
                let (arguments, kind) = unify(&values).filter(|(_, kind)| *kind != Type::NoCase)?;
                self.is_exact &= kind != Type::Float;
                (if name == "nullif" { "nullif" } else { "coalesce" }, arguments, kind)
            }
            ("json_valid", [Typed { sql, kind: Some(Type::Text | Type::Json), .. }]) => {
                self.is_exact = false;
                return Some(Typed::new(format!("({sql} IS JSON)"), Type::Boolean));
            }
            _ => return None,
        };
        Some(Typed::new(format!("{name}({})", arguments.join(", ")), kind))
    }
}

fn constant(value: &Value) -> Option<Typed> {
    match value {
        Value::Null => Some(Typed { sql: "NULL".to_owned(), kind: None, constant: None }),
        Value::Boolean(value) => Typed::number(if *value { "1" } else { "0" }),
        Value::Number(digits, false) => Typed::number(digits),
        Value::SingleQuotedString(text) => Some(Typed::text(text)),
        _ => None,
    }
}

/// Translates the default of a column.
pub(super) fn default(sql: &str, column: &Column) -> Option<String> {
    let target = column.kind;
    if let Some(now) = clock::default(sql, target) {
        return Some(now);
    }
    if let Some(digits) = sql.strip_prefix(['x', 'X']).and_then(|it| it.strip_prefix('\'')) {
        let digits = digits.strip_suffix('\'').filter(|_| target == Type::Bytes)?;
        return Some(literal(&format!("\\x{digits}")));
    }
    let value = Translator { table: None, is_exact: true, keeps_spelling: false, depth: 0 }
        .fragment(&Fragment::of(sql)?)?;
    // A column's affinity converts between numbers and their text.
    value.to(target).or_else(|| match (value.kind?, target, value.constant.as_deref()?) {
        (Type::Integer, Type::Text | Type::NoCase, text) | (_, Type::Json, text) => {
            Some(literal(text))
        }
        (Type::Integer | Type::Float, _, text) if target.is_temporal() => {
            // Zero is the same Unix time in every unit.
            let unit = column.time_unit.or((text == "0").then_some(TimeUnit::Seconds))?;
            Some(literal(&format!("{}+00", unit.time(Count::parse(text)?)?)))
        }
        (Type::Text, _, text) => Typed::number(text)?.to(target),
        _ => None,
    })
}
