//! The item methods that convert an item to another type, such as `.integer()` and `.date()`.

use sql_values::types::Numeric;
use sql_values::types::json::Node;
use sql_values::types::jsonpath::Conversion;

use super::datetime::{DateTimeItem, Kind};
use super::*;

/// The largest precision and scale of a `numeric`.
const MAX_PRECISION: i32 = 1_000;

/// A call of a conversion method.
pub(super) struct Converter<'a> {
    pub(super) ctx: &'a EvalContext<'a>,
    pub(super) conversion: Conversion,
    /// The precision and scale, as far as they are given.
    pub(super) modifiers: &'a [i32],
    /// True if the session's time zone may be used.
    pub(super) with_zone: bool,
}

impl Converter<'_> {
    /// Converts an item. `moment` is set for a datetime item, in the argument and in the result.
    pub(super) fn apply(
        &self,
        json: Json<'_>,
        moment: Option<DateTimeItem>,
    ) -> SqlResult<(Document, Option<DateTimeItem>)> {
        self.ctx.interrupt.spend_bytes(json.bytes().len())?;
        let mut writer = Writer::default();
        let text = match json.node() {
            Node::String(text) if moment.is_none() => Some(text.to_owned()),
            Node::Number => Some(json.number().to_string()),
            _ => None,
        };
        let kind = match self.conversion {
            Conversion::Date => Some(Kind::Date),
            Conversion::Time => Some(Kind::Time),
            Conversion::TimeTz => Some(Kind::TimeTz),
            Conversion::Timestamp => Some(Kind::Timestamp),
            Conversion::TimestampTz => Some(Kind::TimestampTz),
            _ => None,
        };
        if let Some(kind) = kind {
            let moment = self.moment(json.as_str().filter(|_| moment.is_none()), kind)?;
            writer.string(&moment.shown());
            return Ok((writer.finish()?, Some(moment)));
        }
        match (self.conversion, json.node(), text) {
            (Conversion::String, Node::String(_) | Node::Number | Node::Bool(_), _) => {
                writer.string(&json.to_plain().unwrap_or_default());
            }
            (Conversion::String, ..) => {
                return Err(self.only("a boolean, string, numeric, or datetime value"));
            }
            (Conversion::Boolean, Node::Bool(value), _) => writer.bool(value),
            (Conversion::Boolean, node, Some(text)) => {
                let ty = if matches!(node, Node::Number) { SqlType::Int4 } else { SqlType::Bool };
                let value = self.parsed(ty, &text, "boolean")?;
                writer.bool(!matches!(value, Datum::Bool(false) | Datum::Int4(0)));
            }
            (Conversion::Boolean, ..) => {
                return Err(self.only("a boolean, string, or numeric value"));
            }
            (_, _, Some(text)) => writer.number(&self.number(json, &text)?),
            (_, _, None) => return Err(self.only("a string or numeric value")),
        }
        Ok((writer.finish()?, None))
    }

    fn only(&self, what: &str) -> SqlError {
        let name = self.conversion.name();
        let text = format!("jsonpath item method .{name}() can only be applied to {what}");
        SqlError::new(SqlState::NON_NUMERIC_SQL_JSON_ITEM, text)
    }

    fn invalid_for(&self, text: &str, ty: &str) -> SqlError {
        let name = self.conversion.name();
        let text = format!(
            "argument \"{text}\" of jsonpath item method .{name}() is invalid for type {ty}"
        );
        SqlError::new(SqlState::NON_NUMERIC_SQL_JSON_ITEM, text)
    }

    fn parsed(&self, ty: SqlType, text: &str, name: &str) -> SqlResult<Datum> {
        Datum::parse_text(ty, text, &self.ctx.text_format())
            .map_err(|_| self.invalid_for(text, name))
    }

    fn number(&self, json: Json<'_>, text: &str) -> SqlResult<Numeric> {
        let name = self.conversion.name();
        if let Conversion::Integer | Conversion::Bigint = self.conversion {
            let ty =
                if self.conversion == Conversion::Integer { SqlType::Int4 } else { SqlType::Int8 };
            // A number is rounded, whereas a string must be an integer.
            let whole = match json.node() {
                Node::Number => json.number().round(0)?.to_string(),
                _ => text.to_owned(),
            };
            let value = self.parsed(ty, &whole, name).map_err(|_| self.invalid_for(text, name))?;
            return Ok(Numeric::from(int(&[value], 0)?));
        }
        let value = [self.parsed(SqlType::Numeric(None), text, "numeric")?];
        let number = numeric(&value, 0)?;
        if !number.is_finite() {
            let text = format!("NaN or Infinity is not allowed for jsonpath item method .{name}()");
            return Err(SqlError::new(SqlState::NON_NUMERIC_SQL_JSON_ITEM, text));
        }
        let Some(&precision) = self.modifiers.first() else { return Ok(number.clone()) };
        let scale = self.modifiers.get(1).copied().unwrap_or(0);
        if !(1..=MAX_PRECISION).contains(&precision) {
            return Err(invalid(format!(
                "NUMERIC precision {precision} must be between 1 and {MAX_PRECISION}"
            )));
        }
        if scale.abs() > MAX_PRECISION {
            return Err(invalid(format!(
                "NUMERIC scale {scale} must be between -{MAX_PRECISION} and {MAX_PRECISION}"
            )));
        }
        let fitted = number.apply_modifier(precision as u16, scale as i16);
        fitted.map_err(|_| self.invalid_for(text, "numeric"))
    }

    fn moment(&self, text: Option<&str>, kind: Kind) -> SqlResult<DateTimeItem> {
        let state = SqlState::INVALID_ARGUMENT_FOR_SQL_JSON_DATETIME_FUNCTION;
        let text = text.ok_or_else(|| SqlError { state, ..self.only("a string") })?;
        let unknown = || {
            let name = self.conversion.name();
            SqlError::new(state, format!("{name} format is not recognized: \"{text}\""))
        };
        let read = DateTimeItem::read(text, None).map_err(|_| unknown())?;
        let moment = read.converted(kind, self.ctx, self.with_zone)?.ok_or_else(unknown)?;
        Ok(self.modifiers.first().map_or(moment, |digits| moment.rounded(*digits)))
    }
}
