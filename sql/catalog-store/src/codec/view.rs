//! The stored form of a view.

use prost::Message;
use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::view::{CheckOption, ViewDescriptor, ViewName};
use sql_values::error::SqlResult;

use super::{column_ids, number_of, numbered, numbers};

/// A view definition.
#[derive(Clone, PartialEq, Message)]
pub(super) struct View {
    #[prost(string, tag = "1")]
    query: String,
    #[prost(message, repeated, tag = "2")]
    names: Vec<ViewTable>,
    /// The view stores its rows like a table.
    #[prost(bool, tag = "3")]
    pub(super) materialized: bool,
    #[prost(bool, tag = "4")]
    populated: bool,
    /// Index into [`CHECK_OPTIONS`].
    #[prost(uint32, tag = "20")]
    check: u32,
    /// Columns that can be written through it.
    #[prost(uint32, repeated, tag = "21")]
    written: Vec<u32>,
    #[prost(bool, tag = "22")]
    updatable: bool,
    /// Names of Boolean options. `options_on` lists the enabled ones.
    #[prost(string, repeated, tag = "23")]
    options: Vec<String>,
    #[prost(string, repeated, tag = "24")]
    options_on: Vec<String>,
}

/// A name of a table in a view's query.
#[derive(Clone, PartialEq, Message)]
struct ViewTable {
    #[prost(string, optional, tag = "1")]
    schema: Option<String>,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(uint32, tag = "3")]
    table: u32,
    /// The table's columns when the view was defined.
    #[prost(uint32, repeated, tag = "4")]
    columns: Vec<u32>,
    /// The column names at that time.
    #[prost(string, repeated, tag = "5")]
    column_names: Vec<String>,
    #[prost(uint32, repeated, tag = "6")]
    used: Vec<u32>,
    /// Since version 17.
    #[prost(bool, tag = "101")]
    needs_primary_key: bool,
}

/// WITH CHECK OPTION modes, by stored code.
const CHECK_OPTIONS: [Option<CheckOption>; 3] =
    [None, Some(CheckOption::Local), Some(CheckOption::Cascaded)];

pub(super) fn encode_view(view: &ViewDescriptor, materialized: bool) -> View {
    let names = view.names.iter().map(|name| ViewTable {
        schema: name.schema.clone(),
        name: name.name.clone(),
        table: name.table.0,
        columns: name.columns.iter().map(|(id, _)| id.0.into()).collect(),
        column_names: name.columns.iter().map(|(_, name)| name.clone()).collect(),
        used: numbers(&name.used),
        needs_primary_key: name.needs_primary_key,
    });
    let on = view.options.iter().filter(|(_, is)| *is);
    View {
        query: view.query.clone(),
        names: names.collect(),
        materialized,
        populated: view.populated,
        check: number_of(&CHECK_OPTIONS, &view.check),
        written: numbers(&view.written),
        updatable: view.updatable,
        options: view.options.iter().map(|(name, _)| name.clone()).collect(),
        options_on: on.map(|(name, _)| name.clone()).collect(),
    }
}

pub(super) fn decode_view(view: View) -> SqlResult<ViewDescriptor> {
    let names = view.names.into_iter().map(|name| {
        Ok(ViewName {
            schema: name.schema,
            name: name.name,
            table: TableId(name.table),
            columns: column_ids(&name.columns)?.into_iter().zip(name.column_names).collect(),
            used: column_ids(&name.used)?,
            needs_primary_key: name.needs_primary_key,
        })
    });
    let on = view.options_on;
    let options = view.options.into_iter().map(|name| {
        let is = on.contains(&name);
        (name, is)
    });
    Ok(ViewDescriptor {
        query: view.query,
        names: names.collect::<SqlResult<_>>()?,
        populated: view.populated,
        check: numbered(&CHECK_OPTIONS, view.check)?,
        written: column_ids(&view.written)?,
        updatable: view.updatable,
        options: options.collect(),
    })
}
