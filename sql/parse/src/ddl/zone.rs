//! ALTER ... CONFIGURE ZONE, which sets zone configurations.

use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::memory::Pool;
use sqlparser::tokenizer::Token;

use crate::Name;
use crate::cursor::Cursor;
use crate::source::Text;

/// The provider of the security labels that carry zone configurations through a dump.
pub const ZONE_PROVIDER: &str = "meridian_zone";

/// The object whose ranges a statement targets. An object inherits unset zone parameters from its
/// parent.
#[derive(Clone, Debug)]
pub enum ZoneTarget {
    /// All ranges (`RANGE default`).
    All,
    /// A database.
    Database(String),
    /// A table, including its indexes.
    Table(Name),
    /// An index.
    Index(Name),
}

impl ZoneTarget {
    /// Parses `RANGE default`, `DATABASE d`, `TABLE t` or `INDEX i`, if one is next.
    pub(crate) fn parse(cursor: &mut Cursor<'_>) -> SqlResult<Option<Self>> {
        let of = if cursor.eat("range default") {
            ZoneTarget::All
        } else if cursor.eat("database") {
            ZoneTarget::Database(cursor.ident()?)
        } else if cursor.eat("table") {
            ZoneTarget::Table(cursor.name()?)
        } else if cursor.eat("index") {
            ZoneTarget::Index(cursor.name()?)
        } else {
            return Ok(None);
        };
        Ok(Some(of))
    }
}

/// The new value of a zone parameter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ZoneValue {
    /// The text of a number or string literal.
    Is(String),
    /// COPY FROM PARENT.
    OfParent,
}

/// ALTER ... CONFIGURE ZONE.
#[derive(Clone, Debug)]
pub struct ConfigureZone {
    /// The target object.
    pub of: ZoneTarget,
    /// The parameters, by lowercase name. `None` is DISCARD, which removes the configuration.
    pub parameters: Option<Vec<(String, ZoneValue)>>,
    /// True if the parameters replace the whole configuration.
    pub replaces: bool,
}

impl ConfigureZone {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        let Ok(Some(of)) = ZoneTarget::parse(cursor) else { return Ok(None) };
        if !cursor.eat("configure zone") {
            return Ok(None);
        }
        Self::parse_rest(cursor, of).map(Some)
    }

    /// Parses what follows CONFIGURE ZONE.
    pub(super) fn parse_rest(cursor: &mut Cursor<'_>, of: ZoneTarget) -> SqlResult<Self> {
        if cursor.eat("discard") {
            return Ok(ConfigureZone { of, parameters: None, replaces: true });
        }
        cursor.expect("using")?;
        Ok(ConfigureZone { of, parameters: Some(Self::parameters(cursor)?), replaces: false })
    }

    /// Parses `SECURITY LABEL FOR meridian_zone ON ... IS '...'`, which `pg_dump` writes.
    pub(crate) fn parse_label(cursor: &mut Cursor<'_>) -> SqlResult<Self> {
        cursor.expect(&format!("security label for {ZONE_PROVIDER} on"))?;
        let of = ZoneTarget::parse(cursor)?.ok_or_else(|| cursor.error())?;
        cursor.expect("is")?;
        let zone = match cursor.eat("null") {
            true => ConfigureZone { of, parameters: None, replaces: true },
            false => Self::from_label(of, &cursor.string().ok_or_else(|| cursor.error())?)?,
        };
        cursor.finish().map(|()| zone)
    }

    /// Parses a complete configuration, such as `num_replicas = 5, num_voters = 3`.
    pub fn from_label(of: ZoneTarget, label: &str) -> SqlResult<Self> {
        let parameters = parse_label_text(label, Self::parameters).ok_or_else(|| {
            let text = format!("invalid zone configuration \"{label}\"");
            SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
        })?;
        Ok(ConfigureZone { of, parameters: Some(parameters), replaces: true })
    }

    fn parameters(cursor: &mut Cursor<'_>) -> SqlResult<Vec<(String, ZoneValue)>> {
        cursor.list(|cursor| {
            let mut name = cursor.ident()?;
            if cursor.eat_token(&Token::Period) {
                name = format!("{name}.{}", cursor.ident()?);
            }
            cursor.expect_token(&Token::Eq)?;
            if cursor.eat("copy from parent") {
                return Ok((name, ZoneValue::OfParent));
            }
            let value = cursor.number().or_else(|| cursor.string());
            Ok((name, ZoneValue::Is(value.ok_or_else(|| cursor.error())?)))
        })
    }
}

/// Parses the whole text of a security label.
pub(super) fn parse_label_text<T>(
    label: &str,
    parse: fn(&mut Cursor<'_>) -> SqlResult<T>,
) -> Option<T> {
    let mut text = Text::read(label, 0, &mut Pool::new(usize::MAX).reserve()).ok()?;
    let (mut tokens, _) = text.pieces.pop().filter(|_| text.pieces.is_empty())?;
    let source = text.source(&mut tokens).ok()?;
    let mut cursor = Cursor { source: &source, tokens: &tokens, end: None, index: 0 };
    parse(&mut cursor).ok().filter(|_| cursor.at_end())
}
