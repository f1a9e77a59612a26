//! Objects other than tables: databases, schemas, views, types, collations and routines.

mod aggregate;
mod cast;
mod collation;
mod comment;
pub(crate) mod composite;
pub(crate) mod database;
mod domain;
mod enumeration;
mod event_trigger;
mod extension;
mod operator;
mod publication;
mod range;
mod routine;
mod schema;
mod statistics;
mod text_search;
pub(crate) mod types;
mod unscoped;
pub(crate) mod view;
