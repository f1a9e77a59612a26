//! Built-in functions, operators, casts and aggregates, with one module per family.
//! [`sql_catalog::function`] defines the entry types. The entries form the [`registry()`], which
//! sessions pass to the planner and executor. Those crates do not depend on this one, so editing a
//! function rebuilds little.
//!
//! - A function gets the catalog, settings, time and random numbers only through [`EvalContext`].
//!   Functions are therefore independent of sessions, and constants can be folded.
//! - A function reserves memory before allocating ([`EvalContext::reserve`]) and checks for
//!   interrupts in long loops.
//! - A function reaches casts, text output and other functions through [`EvalContext::functions`].
//!   The registry depends on all families, so no family may use it directly.
//!
//! The modules are listed in reading order.

mod arguments;
mod signature;

pub mod io;

mod arithmetic;
mod trigonometry;

mod aggregate;
mod binary;
mod checksum;
mod comparable;
mod encoding;
mod extension;
mod hash;
mod information_schema;
mod integer_bytes;
mod integral;
mod notify;
mod numeric;
mod ordered_set;
mod overlap;
mod random;
mod size;
mod special;
mod statistics;
mod unicode;
mod uuid;
mod variance;

mod char_set;

pub mod regular;

mod case_mapping;

mod as_of;
mod naming;
mod pattern;
mod regexp;
mod regs;
mod search_names;

mod number_format;
mod pgcrypto;

mod format;
mod to_char;

mod from_char;

mod datetime;

mod window;

mod array;
mod array_order;
mod text;

mod names;
mod similar;

mod template;

mod operators;

mod bit;
mod comparison;
mod enumeration;
mod lsn;
mod macaddr;
mod money;
mod network;
mod range;
mod record_image;
mod snapshot;
mod system;
mod system_column;
mod timetz;
mod transition;

mod acl;
mod describe;
mod relation_size;
mod routine;
mod trigger;

mod definition;
mod server;
mod statistics_object;

mod partition;

mod sequence;

pub mod address;
mod advisory;
mod counters;
mod event_trigger;
mod large_object;
mod monitoring;
mod session;
mod slots;

mod privilege;

mod cast;

mod citext;
mod cube;
mod fuzzy_match;
mod geometry;
mod hstore;
mod input_check;
mod int_array;
mod ltree;
mod table_functions;
mod trigram;
mod unaccent;
mod vector;

mod text_search;

mod json;

mod xml;

mod registry;

pub use cast::{cast, input, output, parsed_bytes, with_names};
pub use information_schema::{Sizes, specific_name};
pub use registry::{families, registry};
pub use routine::parameter_default;
pub use search_names::resolve as resolve_search_object;
pub use system::{index_definition, index_options, shown_index_definition};
pub use text_search::{
    built_in_dictionary, check_dictionary, document_of, search_mappings, token_type,
};
pub use trigger::trigger_parts;

use sql_catalog::function::{
    Accumulator, Body, Cast, CastContext, CastMethod, EvalContext, Function, Operator, ParamType,
    ScalarFn, SetFn, SetRows, Volatility, WindowFn,
};
