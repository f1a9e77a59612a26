//! Turns SQL-standard function bodies (RETURN, BEGIN ATOMIC) into bound SQL.
//!
//! Relations appear by ID. Columns and arguments remain names, but are qualified, so that a new
//! column cannot capture them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use sql_catalog::descriptor::rights::Privileges;
use sql_catalog::descriptor::routine::{BodyForm, RoutineDescriptor};
use sql_catalog::function::ParamType;
use sql_parse::source_map::SourceMap;
use sql_parse::{Query, Statement};
use sql_values::error::{SqlError, SqlResult};
use sql_values::identifier::quoted_identifier;
use sql_values::types::SqlType;

use super::definition::{BoundDefinition, ConstantMode, recording};
use super::home::home_of_view;
use super::inline::statements_of;
use super::udf::{Arguments, refresh_input_types};
use super::{Binder, Environment};

/// A rename that the catalog already shows and a body has yet to follow.
#[derive(Clone, Copy)]
pub struct Rename<'a> {
    /// The old name.
    pub from: &'a str,
    /// The new name.
    pub to: &'a str,
    /// True for a column, false for a relation or function.
    pub is_column: bool,
}

impl Rename<'_> {
    /// Finds the old name in the dotted name that starts at a one-based character position.
    fn find(&self, text: &str, position: u32) -> Option<Range<usize>> {
        let (mut start, _) = text.char_indices().nth(position.checked_sub(1)? as usize)?;
        let quoted = format!("\"{}\"", self.from.replace('"', "\"\""));
        let mut found = None;
        loop {
            let mut in_quotes = false;
            let length = text[start..].find(|c: char| {
                in_quotes ^= c == '"';
                !(in_quotes || c.is_alphanumeric() || matches!(c, '"' | '_' | '$'))
            });
            let end = length.map_or(text.len(), |length| start + length);
            let part = &text[start..end];
            let is_old = part == quoted || part.to_ascii_lowercase() == self.from;
            if is_old && (self.is_column || found.is_none()) {
                found = Some(start..end);
            }
            if !text[end..].starts_with('.') {
                return found;
            }
            start = end + 1;
        }
    }
}

/// Parses one statement. Returns `None` for a utility statement.
fn query_in(text: &str) -> SqlResult<Option<Box<Query>>> {
    // `statements_of` has checked a new body's syntax, and the caller decides if it is bound.
    Ok(match sql_parse::parse_stored(text)?.pop().map(|parsed| parsed.statement) {
        Some(Statement::Query(mut query)) => {
            Arc::make_mut(&mut query.source_map).is_written = true;
            Some(query)
        }
        _ => None,
    })
}

/// Qualifies a statement's columns and arguments. Returns the text as it is if that would make a
/// name ambiguous.
fn qualified(text: &str, keeps_stars: bool, environment: &Environment<'_>) -> SqlResult<String> {
    let Some(query) = query_in(text)? else { return Ok(text.to_owned()) };
    let mut binder = Binder::new(environment, query.source_map.clone());
    binder.statement(&query)?;
    binder.origin.spelled.retain(|start, (end, _)| !keeps_stars || *start == *end);
    let new = sql_parse::edited(text, &binder.origin.spelled);
    let binds =
        query_in(&new).ok().flatten().is_some_and(|query| super::bind(&query, environment).is_ok());
    Ok(if binds { new } else { text.to_owned() })
}

fn bind_statement(
    text: &str,
    (reading, shows_homes): (&ConstantMode, bool),
    environment: &Environment<'_>,
) -> SqlResult<BoundDefinition> {
    let text = &*super::definition::with_placed_types(text, reading, environment.catalog)?;
    let Some(query) = query_in(text)? else {
        let text = sql_parse::with_resolutions(text, &BTreeMap::new(), &[])?;
        return Ok(BoundDefinition { text, ..BoundDefinition::default() });
    };
    let mut binder = recording(environment, &query.source_map, reading);
    binder.parameters.arguments = environment.arguments;
    binder.mode.shows_homes = shows_homes;
    binder.statement(&query)?;
    // A function may outlive a temporary table, so it keeps finding one by name.
    for (name, table) in std::mem::take(&mut binder.origin.named) {
        if shows_homes && let Some(home) = home_of_view(&binder.resolver, &table)? {
            binder.origin.record_schema(name.position, &home);
        } else if !table.is_temporary() {
            binder.origin.record_object(name.position, &table);
        }
    }
    let mut bound = binder.finish_definition(text, &*query.ast, false)?;
    // The columns that a statement assigns appear only among its privileges.
    for need in bound.required_privileges.iter().filter(|need| need.is_named) {
        for (right, columns) in &need.rights {
            for column in columns.iter().map(|column| (need.table, *column)) {
                // A whole row needs SELECT on columns that it does not name.
                if bound.columns.insert(column) || *right != Privileges::SELECT {
                    bound.named_columns.insert(column);
                }
            }
        }
    }
    Ok(bound)
}

/// Makes the position of an error in a statement relative to the whole body.
fn placed_in_body(error: SqlError, routine: &RoutineDescriptor, statement: &str) -> SqlError {
    let length = |text: &str| text.chars().count() as u32;
    let position = error.position.and_then(|position| match routine.form {
        BodyForm::Return => position.checked_sub(length("select ")),
        _ => Some(position + length(routine.text.split_once(statement)?.0)),
    });
    SqlError { position, ..error }
}

/// Returns the bound SQL of the body of function `name`. With `rename`, replaces each use of the
/// old name that the binder can no longer resolve. Fails with 0A000 for polymorphic arguments.
pub fn bind_body(
    name: &str,
    routine: &RoutineDescriptor,
    reading: &ConstantMode,
    rename: Option<Rename<'_>>,
    environment: &Environment<'_>,
) -> SqlResult<BoundDefinition> {
    bind_statements(name, routine, (reading, false), rename, environment)
}

/// Returns a stored body in which the members of [`sql_catalog::always_installed`] extensions have
/// the schemas that this session needs.
pub fn body_with_homes(
    name: &str,
    routine: &RoutineDescriptor,
    environment: &Environment<'_>,
) -> SqlResult<String> {
    let reading = ConstantMode::Stored(None);
    Ok(bind_statements(name, routine, (&reading, true), None, environment)?.text)
}

fn bind_statements(
    name: &str,
    routine: &RoutineDescriptor,
    (reading, shows_homes): (&ConstantMode, bool),
    rename: Option<Rename<'_>>,
    environment: &Environment<'_>,
) -> SqlResult<BoundDefinition> {
    let mut arguments = Arguments { function: name.to_owned(), ..Arguments::default() };
    let mut types = Vec::new();
    let mut binder = Binder::new(environment, Arc::new(SourceMap::none()));
    let present = refresh_input_types(&mut binder.resolver, routine)?;
    for input in present.inputs() {
        let ParamType::Exact(ty) = input.ty else {
            return Err(SqlError::unsupported("binding the body of a polymorphic function"));
        };
        types.push(ty);
        arguments.names.push(input.name.clone());
    }
    let environment = Environment {
        catalog: environment.catalog,
        functions: environment.functions,
        parameters: &types,
        arguments: Some(&arguments),
        keeps_calls: true,
    };
    // A function that returns a table's row type follows the table's columns.
    let returns_rows = matches!(routine.result, ParamType::Exact(SqlType::Composite(_)));
    let rename = rename.filter(|rename| rename.from != rename.to);
    let mut body = BoundDefinition::default();
    let mut texts = Vec::new();
    let statements = statements_of(routine)?;
    for (at, statement) in statements.iter().enumerate() {
        let keeps_stars = returns_rows && at + 1 == statements.len();
        let mut text = match reading {
            ConstantMode::Session(_) => qualified(&statement.text, keeps_stars, &environment)?,
            ConstantMode::Stored(_) => statement.text.clone(),
        };
        let bound = loop {
            let error = match bind_statement(&text, (reading, shows_homes), &environment) {
                Ok(bound) => break bound,
                Err(error) => error,
            };
            let stale = rename.and_then(|rename| rename.find(&text, error.position?));
            let (Some(rename), Some(stale)) = (rename, stale) else {
                return Err(match reading {
                    ConstantMode::Stored(_) => placed_in_body(error, routine, &statement.text),
                    ConstantMode::Session(_) => error,
                });
            };
            text.replace_range(stale, &quoted_identifier(rename.to));
        };
        body.columns.extend(bound.columns);
        body.named_columns.extend(bound.named_columns);
        body.constructed.extend(bound.constructed);
        body.fields.extend(bound.fields);
        body.required_privileges.extend(bound.required_privileges);
        texts.push(match routine.form {
            BodyForm::Return => bound.text.trim_start_matches("select ").to_owned(),
            _ => bound.text + ";",
        });
    }
    body.text = texts.join("\n ");
    Ok(body)
}
