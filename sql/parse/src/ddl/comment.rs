//! COMMENT ON.

use sql_values::error::{SqlError, SqlResult};
use sqlparser::tokenizer::Token;

use super::routine::{self, RoutineKind, RoutineName};
use crate::Name;
use crate::cursor::Cursor;

/// The target of COMMENT ON.
#[derive(Clone, Debug)]
pub enum CommentTarget {
    /// A relation, with its kind as a lowercase keyword.
    Relation(&'static str, Name),
    /// A column of a relation.
    Column(Name, String),
    /// A constraint of a table.
    Constraint(String, Name),
    /// A constraint of a domain.
    DomainConstraint(String, Name),
    /// A trigger of a table.
    Trigger(String, Name),
    /// A policy of a table.
    Policy(String, Name),
    /// A large object.
    LargeObject(u32),
    /// A user-defined type.
    Type(Name),
    /// A statistics object.
    Statistics(Name),
    /// A cast.
    Cast(super::cast::CastTypes),
    /// An operator.
    Operator(super::operator::OperatorName),
    /// An event trigger.
    EventTrigger(String),
    /// A text search configuration or dictionary, with the type of a reference to it.
    SearchObject(sql_values::types::SqlType, Name),
    /// A domain.
    Domain(Name),
    /// A schema.
    Schema(String),
    /// The database.
    Database(String),
    /// A function or a procedure.
    Routine(RoutineKind, RoutineName),
    /// An extension.
    Extension(String),
    /// A publication.
    Publication(String),
}

/// COMMENT ON.
#[derive(Clone, Debug)]
pub struct Comment {
    /// The target object.
    pub on: CommentTarget,
    /// The comment text. `None` removes the comment.
    pub text: Option<String>,
}

impl Comment {
    pub(crate) fn parse(cursor: &mut Cursor<'_>, _: &str) -> SqlResult<Option<Self>> {
        cursor.expect("on")?;
        let kinds = ["materialized view", "table", "view", "index", "sequence"];
        let on = if let Some(kind) = kinds.into_iter().find(|kind| cursor.eat(kind)) {
            CommentTarget::Relation(kind, cursor.name()?)
        } else if cursor.eat("column") {
            column(cursor)?
        } else if cursor.eat("constraint") {
            let name = cursor.ident()?;
            cursor.expect("on")?;
            // A table or its schema may be called "domain".
            match (cursor.is_at(2, "is") || cursor.is_at(4, "is")) && cursor.eat("domain") {
                true => CommentTarget::DomainConstraint(name, cursor.name()?),
                false => CommentTarget::Constraint(name, cursor.name()?),
            }
        } else if cursor.eat("trigger") {
            let name = cursor.ident()?;
            cursor.expect("on")?;
            CommentTarget::Trigger(name, cursor.name()?)
        } else if cursor.eat("policy") {
            let (name, table) = super::policy::name_and_table(cursor)?;
            CommentTarget::Policy(name, table)
        } else if cursor.eat("large object") {
            CommentTarget::LargeObject(super::large_object::oid(cursor)?)
        } else if cursor.eat("type") {
            CommentTarget::Type(cursor.name()?)
        } else if cursor.eat("statistics") {
            CommentTarget::Statistics(cursor.name()?)
        } else if cursor.eat("domain") {
            CommentTarget::Domain(cursor.name()?)
        } else if cursor.eat("cast") {
            CommentTarget::Cast(super::cast::types(cursor)?)
        } else if let Some(kind) = super::text_search::kind(cursor) {
            CommentTarget::SearchObject(kind, cursor.name()?)
        } else if cursor.eat("schema") {
            CommentTarget::Schema(cursor.ident()?)
        } else if cursor.eat("database") {
            CommentTarget::Database(cursor.ident()?)
        } else if let Some((kind, name)) = routine::named(cursor)? {
            CommentTarget::Routine(kind, name)
        } else if cursor.eat("extension") {
            CommentTarget::Extension(cursor.ident()?)
        } else if super::operator::eat_keyword(cursor) {
            CommentTarget::Operator(super::operator::OperatorName::parse(cursor)?)
        } else if cursor.eat("event trigger") {
            CommentTarget::EventTrigger(cursor.ident()?)
        } else if cursor.eat("publication") {
            CommentTarget::Publication(cursor.ident()?)
        } else {
            let what = cursor.ident()?.to_uppercase();
            return Err(SqlError::unsupported(format!("COMMENT ON {what}")));
        };
        cursor.expect("is")?;
        let text = match cursor.eat("null") {
            true => None,
            false => Some(cursor.string().ok_or_else(|| cursor.error())?),
        };
        Ok(Some(Comment { on, text }))
    }
}

/// Parses `[[database.]schema.]table.column`.
fn column(cursor: &mut Cursor<'_>) -> SqlResult<CommentTarget> {
    let position = cursor.position();
    let mut parts = vec![cursor.ident()?];
    while parts.len() < 4 && cursor.eat_token(&Token::Period) {
        parts.push(cursor.ident()?);
    }
    let (Some(column), Some(name)) = (parts.pop(), parts.pop()) else { return Err(cursor.error()) };
    let schema = parts.pop();
    let database = parts.pop();
    Ok(CommentTarget::Column(Name { database, schema, name, position }, column))
}
