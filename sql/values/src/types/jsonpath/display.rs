//! Paths as text, with the parentheses that PostgreSQL shows.

use std::fmt::{Display, Formatter, Result};

use super::{Accessor, Expr, Path};
use crate::types::json::write_string;

fn quoted(text: &str) -> String {
    let mut out = String::new();
    write_string(text, &mut out);
    out
}

impl Display for Path {
    fn fmt(&self, f: &mut Formatter<'_>) -> Result {
        f.write_str(if self.strict { "strict " } else { "" })?;
        self.expr.show(f, true)
    }
}

impl Expr {
    fn priority(&self) -> u8 {
        match self {
            Expr::Binary(operator, ..) => operator.priority(),
            Expr::Sign(..) => 5,
            _ => 6,
        }
    }

    fn show(&self, f: &mut Formatter<'_>, brackets: bool) -> Result {
        let (open, close) = if brackets { ("(", ")") } else { ("", "") };
        let operand =
            |f: &mut Formatter<'_>, expr: &Expr| expr.show(f, expr.priority() <= self.priority());
        match self {
            Expr::Root => f.write_str("$"),
            Expr::Current => f.write_str("@"),
            Expr::Last => f.write_str("last"),
            Expr::Variable(name) => write!(f, "${}", quoted(name)),
            Expr::Null => f.write_str("null"),
            Expr::Bool(value) => write!(f, "{value}"),
            Expr::Number(value) => write!(f, "{value}"),
            Expr::String(text) => f.write_str(&quoted(text)),
            Expr::Chain(base, accessors) => {
                match &**base {
                    number @ Expr::Number(_) => {
                        f.write_str("(")?;
                        number.show(f, false)?;
                        f.write_str(")")?;
                    }
                    base => base.show(f, true)?,
                }
                accessors.iter().try_for_each(|accessor| accessor.show(f))
            }
            Expr::Sign(is_minus, inner) => {
                write!(f, "{open}{}", if *is_minus { '-' } else { '+' })?;
                operand(f, inner)?;
                f.write_str(close)
            }
            Expr::Binary(operator, left, right) => {
                f.write_str(open)?;
                operand(f, left)?;
                write!(f, " {} ", operator.name())?;
                operand(f, right)?;
                f.write_str(close)
            }
            Expr::Not(inner) => {
                f.write_str("!(")?;
                inner.show(f, false)?;
                f.write_str(")")
            }
            Expr::IsUnknown(inner) => {
                f.write_str("(")?;
                inner.show(f, false)?;
                f.write_str(") is unknown")
            }
            Expr::Exists(inner) => {
                f.write_str("exists (")?;
                inner.show(f, false)?;
                f.write_str(")")
            }
            Expr::LikeRegex(inner, pattern, flags) => {
                f.write_str(open)?;
                operand(f, inner)?;
                write!(f, " like_regex {}", quoted(pattern))?;
                if !flags.is_empty() {
                    write!(f, " flag \"{flags}\"")?;
                }
                f.write_str(close)
            }
        }
    }
}

impl Accessor {
    fn show(&self, f: &mut Formatter<'_>) -> Result {
        let level = |level: u32| match level {
            u32::MAX => "last".to_owned(),
            level => level.to_string(),
        };
        match self {
            Accessor::Key(key) => write!(f, ".{}", quoted(key)),
            Accessor::AnyKey => f.write_str(".*"),
            Accessor::AnyElement => f.write_str("[*]"),
            Accessor::Elements(places) => {
                f.write_str("[")?;
                for (at, (from, to)) in places.iter().enumerate() {
                    f.write_str(if at > 0 { "," } else { "" })?;
                    from.show(f, false)?;
                    if let Some(to) = to {
                        f.write_str(" to ")?;
                        to.show(f, false)?;
                    }
                }
                f.write_str("]")
            }
            Accessor::Within(0, u32::MAX) => f.write_str(".**"),
            Accessor::Within(first, last) if first == last => {
                write!(f, ".**{{{}}}", level(*first))
            }
            Accessor::Within(first, last) => {
                write!(f, ".**{{{} to {}}}", level(*first), level(*last))
            }
            Accessor::Filter(predicate) => {
                f.write_str("?(")?;
                predicate.show(f, false)?;
                f.write_str(")")
            }
            Accessor::Method(method) => write!(f, ".{}()", method.name()),
            Accessor::Convert(conversion, numbers) => {
                let numbers: Vec<String> = numbers.iter().map(i32::to_string).collect();
                write!(f, ".{}({})", conversion.name(), numbers.join(","))
            }
            Accessor::Datetime(None) => f.write_str(".datetime()"),
            Accessor::Datetime(Some(template)) => write!(f, ".datetime({})", quoted(template)),
        }
    }
}
