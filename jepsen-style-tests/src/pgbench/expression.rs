//! Parses and evaluates the expressions of `\set` and `\if`.

use anyhow::{Context, Result, bail, ensure};

use super::functions;
use super::value::{Value, Variables, leading_name};
use crate::rng::SeedRng;

/// Bounds the depth of recursion.
const MAX_TOKENS: usize = 1_000;

/// The operators that follow an operand, from the lowest precedence to the highest.
const LEVELS: [&[&str]; 7] = [
    &["or"],
    &["and"],
    &["is", "isnull", "notnull"],
    &["=", "<>", "!=", "<", "<=", ">", ">="],
    &["|", "#", "&", "<<", ">>"],
    &["+", "-"],
    &["*", "/", "%"],
];
/// The lowest levels within the operands of NOT and of `~`.
const NOT_OPERAND: usize = 2;
const COMPLEMENT_OPERAND: usize = 5;

/// A parsed expression.
#[derive(Debug)]
pub enum Expression {
    /// A literal.
    Constant(Value),
    /// `:name`.
    Variable(String),
    /// An operator or a function. `case` takes a condition and two results.
    Call(String, Vec<Expression>),
}

fn call<const N: usize>(name: &str, arguments: [Expression; N]) -> Expression {
    Expression::Call(name.to_owned(), arguments.into())
}

impl Expression {
    /// Parses a whole text.
    pub fn parse(text: &str) -> Result<Expression> {
        let mut parser = Parser::new(text)?;
        let expression = parser.expression(0)?;
        match parser.0.pop() {
            Some(token) => bail!("unexpected {token:?} in the expression"),
            None => Ok(expression),
        }
    }

    /// Computes the value.
    pub fn evaluate(&self, variables: &Variables, rng: &SeedRng) -> Result<Value> {
        let (name, arguments) = match self {
            Expression::Constant(value) => return Ok(*value),
            Expression::Variable(name) => return variables.get(name),
            Expression::Call(name, arguments) => (name.as_str(), arguments.as_slice()),
        };
        let evaluate = |argument: &Expression| argument.evaluate(variables, rng);
        match (name, arguments) {
            ("case", [condition, then, otherwise]) => {
                evaluate(if evaluate(condition)?.is_true() { then } else { otherwise })
            }
            ("is", [left, right]) => Ok(Value::Bool(evaluate(left)? == evaluate(right)?)),
            ("and" | "or", _) => {
                for argument in arguments {
                    // Unlike SQL, pgbench stops at a NULL.
                    let value = evaluate(argument)?;
                    if value == Value::Null || value.bool()? == (name == "or") {
                        return Ok(value);
                    }
                }
                Ok(Value::Bool(name == "and"))
            }
            _ => match arguments.iter().map(evaluate).collect::<Result<Vec<_>>>()? {
                values if values.contains(&Value::Null) => Ok(Value::Null),
                values => functions::apply(name, &values, rng),
            },
        }
    }
}

fn is_numeric(sign: char) -> bool {
    sign.is_ascii_digit() || sign == '.'
}

fn number_length(text: &str) -> usize {
    let mut rest = text.trim_start_matches(is_numeric);
    if let Some(exponent) = rest.strip_prefix(['e', 'E']) {
        rest = exponent.trim_start_matches(['+', '-']).trim_start_matches(is_numeric);
    }
    text.len() - rest.len()
}

fn number(text: &str) -> Result<Expression> {
    let value = Value::parse(text).with_context(|| format!("{text} is not a valid number"))?;
    Ok(Expression::Constant(value))
}

/// The remaining tokens, last first. All but variables are in lower case.
struct Parser(Vec<String>);

impl Parser {
    fn new(text: &str) -> Result<Parser> {
        let (mut tokens, mut rest) = (Vec::new(), text.trim_start());
        while let Some(first) = rest.chars().next() {
            let length = match first {
                ':' => 1 + leading_name(&rest[1..]).len(),
                _ if is_numeric(first) => number_length(rest),
                _ if matches!(rest.get(..2), Some("<>" | "!=" | "<=" | ">=" | "<<" | ">>")) => 2,
                _ => leading_name(rest).len().max(first.len_utf8()),
            };
            let token = &rest[..length];
            tokens.push(if first == ':' { token.to_owned() } else { token.to_ascii_lowercase() });
            ensure!(tokens.len() <= MAX_TOKENS, "the expression has over {MAX_TOKENS} tokens");
            rest = rest[length..].trim_start();
        }
        tokens.reverse();
        Ok(Parser(tokens))
    }

    fn next(&mut self) -> Result<String> {
        self.0.pop().context("the expression is incomplete")
    }

    fn take(&mut self, wanted: &str) -> bool {
        self.0.pop_if(|token| token == wanted).is_some()
    }

    fn expect(&mut self, wanted: &str) -> Result<()> {
        let token = self.next()?;
        ensure!(token == wanted, "expected {wanted:?} in the expression, but found {token:?}");
        Ok(())
    }

    /// Parses operands that operators of level `lowest` or higher join.
    fn expression(&mut self, lowest: usize) -> Result<Expression> {
        let level_of = |token: &String| LEVELS.iter().position(|all| all.contains(&token.as_str()));
        let is = |left, value| call("is", [left, Expression::Constant(value)]);
        let mut left = self.operand()?;
        while let Some(level) = self.0.last().and_then(level_of).filter(|level| *level >= lowest) {
            left = match self.next()?.as_str() {
                "isnull" => is(left, Value::Null),
                "notnull" => call("not", [is(left, Value::Null)]),
                "is" if self.take("not") => call("not", [is(left, self.truth_value()?)]),
                "is" => is(left, self.truth_value()?),
                operator => call(operator, [left, self.expression(level + 1)?]),
            };
        }
        Ok(left)
    }

    fn truth_value(&mut self) -> Result<Value> {
        match self.operand()? {
            Expression::Constant(value @ (Value::Null | Value::Bool(_))) => Ok(value),
            _ => bail!("expected NULL, TRUE or FALSE after IS"),
        }
    }

    fn operand(&mut self) -> Result<Expression> {
        let token = self.next()?;
        Ok(match token.as_str() {
            "(" => {
                let inner = self.expression(0)?;
                self.expect(")")?;
                inner
            }
            "+" => self.operand()?,
            // The smallest integer has no positive counterpart.
            "-" => match self.0.pop_if(|next| next.starts_with(is_numeric)) {
                Some(digits) => number(&format!("-{digits}"))?,
                None => call("-", [Expression::Constant(Value::Int(0)), self.operand()?]),
            },
            "~" => call("~", [self.expression(COMPLEMENT_OPERAND)?]),
            "not" => call("not", [self.expression(NOT_OPERAND)?]),
            "null" => Expression::Constant(Value::Null),
            "true" | "false" => Expression::Constant(Value::Bool(token == "true")),
            "case" => {
                self.expect("when")?;
                let branches = self.branches()?;
                self.expect("end")?;
                branches
            }
            _ if token.starts_with(is_numeric) => number(&token)?,
            _ if token.len() > 1 && token.starts_with(':') => {
                Expression::Variable(token[1..].to_owned())
            }
            _ if self.take("(") => self.function(&token)?,
            _ => bail!("unexpected {token:?} in the expression"),
        })
    }

    /// Parses the part of a CASE between a WHEN and the END.
    fn branches(&mut self) -> Result<Expression> {
        let condition = self.expression(0)?;
        self.expect("then")?;
        let then = self.expression(0)?;
        let otherwise = if self.take("when") {
            self.branches()?
        } else if self.take("else") {
            self.expression(0)?
        } else {
            Expression::Constant(Value::Null)
        };
        Ok(call("case", [condition, then, otherwise]))
    }

    fn function(&mut self, name: &str) -> Result<Expression> {
        let arity = functions::arity(name);
        let arity = arity.with_context(|| format!("the function {name:?} is not supported"))?;
        let mut arguments = Vec::new();
        while !self.take(")") {
            if !arguments.is_empty() {
                self.expect(",")?;
            }
            arguments.push(self.expression(0)?);
        }
        ensure!(arity.contains(&arguments.len()), "wrong number of arguments for {name}");
        if name.starts_with("hash") && arguments.len() == 1 {
            arguments.push(Expression::Variable("default_seed".into()));
        }
        Ok(Expression::Call(name.to_owned(), arguments))
    }
}
