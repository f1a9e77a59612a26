//! The `format` function.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::identifier::quoted_identifier;
use sql_values::types::{Datum, SqlType};

use super::signature::*;
use super::text::quoted;
use super::{EvalContext, Function};

/// The position, flag and width of a format specifier.
#[derive(Default)]
struct Specifier {
    /// The 1-based argument position, or `None` for the next argument.
    argument: Option<usize>,
    to_left: bool,
    width: i64,
}

struct Template<'a> {
    ctx: &'a EvalContext<'a>,
    rest: std::iter::Peekable<std::str::Chars<'a>>,
    args: &'a [Datum],
    next: usize,
}

fn invalid(text: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
}

fn unterminated() -> SqlError {
    invalid("unterminated format() type specifier").hint("For a single \"%\" use \"%%\".")
}

impl<'a> Template<'a> {
    fn number(&mut self) -> SqlResult<Option<i32>> {
        let mut found = None;
        while let Some(digit) = self.rest.peek().and_then(|c| c.to_digit(10)) {
            self.rest.next();
            let so_far = found.unwrap_or(0i32).checked_mul(10);
            found = Some(so_far.and_then(|n| n.checked_add(digit as i32)).ok_or_else(|| {
                SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "number is out of range")
            })?);
        }
        Ok(found)
    }

    /// An argument by its number, or the next one.
    fn argument(&mut self, number: Option<usize>) -> SqlResult<&'a Datum> {
        let at = number.unwrap_or(self.next + 1);
        if at == 0 {
            let text = "format specifies argument 0, but arguments are numbered from 1";
            return Err(invalid(text));
        }
        self.next = at;
        self.args.get(at - 1).ok_or_else(|| invalid("too few arguments for format()"))
    }

    fn place(&mut self) -> SqlResult<Specifier> {
        let mut place = Specifier::default();
        if let Some(number) = self.number()? {
            if self.rest.next_if_eq(&'$').is_none() {
                // Without `$`, the number is the width.
                place.width = number.into();
                return Ok(place);
            }
            place.argument = Some(number as usize);
        }
        while self.rest.next_if_eq(&'-').is_some() {
            place.to_left = true;
        }
        if self.rest.next_if_eq(&'*').is_none() {
            place.width = self.number()?.unwrap_or(0).into();
            return Ok(place);
        }
        let number = self.number()?;
        if number.is_some() && self.rest.next_if_eq(&'$').is_none() {
            return Err(invalid("width argument position must be ended by \"$\""));
        }
        let width = self.argument(number.map(|number| number as usize))?;
        place.width = match width {
            Datum::Null => 0,
            Datum::Int2(_) | Datum::Int4(_) => width.as_i64().unwrap_or(0),
            other => {
                let text = self.ctx.output(other.natural_type(), other)?;
                let width = Datum::parse_text(SqlType::Int4, &text, &self.ctx.text_format())?;
                width.as_i64().unwrap_or(0)
            }
        };
        Ok(place)
    }

    fn run(&mut self) -> SqlResult<String> {
        let mut out = String::new();
        while let Some(c) = self.rest.next() {
            if c != '%' {
                out.push(c);
                continue;
            }
            if self.rest.next_if_eq(&'%').is_some() {
                out.push('%');
                continue;
            }
            let place = self.place()?;
            let kind = self.rest.next().ok_or_else(unterminated)?;
            if !matches!(kind, 's' | 'I' | 'L') {
                let text = format!("unrecognized format() type specifier \"{kind}\"");
                return Err(invalid(text).hint("For a single \"%\" use \"%%\"."));
            }
            let value = self.argument(place.argument)?;
            let text = match (value, kind) {
                (Datum::Null, 'I') => {
                    let text = "null values cannot be formatted as an SQL identifier";
                    return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text));
                }
                (Datum::Null, 'L') => "NULL".to_owned(),
                (Datum::Null, _) => String::new(),
                (value, kind) => {
                    let text = self.ctx.output(value.natural_type(), value)?;
                    match kind {
                        'I' => quoted_identifier(&text),
                        'L' => quoted(&text),
                        _ => text,
                    }
                }
            };
            let missing = usize::try_from(place.width.unsigned_abs()).unwrap_or(usize::MAX);
            let missing = missing.saturating_sub(text.chars().count());
            self.ctx.reserve_piece(2 * text.len() + missing)?;
            let blanks = std::iter::repeat_n(' ', missing);
            if place.to_left || place.width < 0 {
                out.push_str(&text);
                out.extend(blanks);
            } else {
                out.extend(blanks);
                out.push_str(&text);
            }
        }
        Ok(out)
    }
}

fn format(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let Some((Datum::Text(template), args)) = args.split_first() else { return Ok(Datum::Null) };
    ctx.reserve(template.len())?;
    let out = Template { ctx, rest: template.chars().peekable(), args, next: 0 }.run()?;
    ctx.reserve(out.len())?;
    Ok(Datum::text(out))
}

/// Functions to register, listed by oid.
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(3539, "format", &[TEXT, ANY], TEXT, format).stable().lenient().variadic(),
    scalar(3540, "format", &[TEXT], TEXT, format).stable().lenient(),
];
