//! Settings, operator classes, and a statement's view of the catalog.
//!
//! The modules are listed in reading order.

pub mod operator_classes;
pub mod session_objects;
pub mod settings;

pub mod view;
