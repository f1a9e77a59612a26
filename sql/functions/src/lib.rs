//! The built-in functions, operators, casts and aggregates: their bodies and their rows, family by family. What a row
//! holds is `sql-catalog`'s ([`sql_catalog::function`]); all rows together are the [`registry`], which sessions hand to
//! whoever plans and runs statements. Nobody else names this crate, so an edit of a body builds little anew.
//!
//! - A function asks for nothing but what [`EvalContext`] gives: the catalog and the session's settings come through its
//!   interfaces, time and random numbers too. So none of them knows sessions, and constants can be folded.
//! - Whatever a body makes it counts before ([`EvalContext::reserve`]), and a loop that may take long counts its work.
//! - What other rows do (a cast, the text of a value, a function by its oid) a body asks of [`EvalContext::functions`]:
//!   the registry is made of all families, so none of them may use it.
//!
//! The modules stand in reading order.

mod arguments;
mod signature;

pub mod io;

mod arithmetic;
mod trigonometry;

mod aggregate;
mod backtrack;
mod binary;
mod comparable;
mod encoding;
mod extension;
mod hash;
mod integral;
mod notify;
mod numeric;
mod ordered_set;
mod overlap;
mod random;
mod search;
mod size;
mod spread;
mod standard;
mod statistics;
mod unicode;

mod naming;
mod past;
mod pattern;
mod regexp;
mod regs;

mod pgcrypto;
mod picture;

mod format;
mod to_char;

mod from_char;

mod datetime;

mod window;

mod array;
mod text;

mod names;
mod similar;

mod template;

mod operators;

mod bit;
mod comparison;
mod enumeration;
mod image;
mod lsn;
mod macaddr;
mod money;
mod network;
mod range;
mod snapshot;
mod system;
mod timetz;
mod transition;

mod acl;
mod describe;
mod relation_size;
mod routine;
mod trigger;

mod definition;
mod server;

mod partition;

mod sequence;

mod address;
mod advisory;
mod session;

mod privilege;

mod cast;
mod json;
mod registry;

pub use cast::{cast, input, output, parsed_bytes};
pub use registry::registry;
pub use standard::{Sizes, specific_name};
pub use system::{index_definition, index_options};
pub use trigger::trigger_parts;

use sql_catalog::function::{
    Accumulator, Body, Cast, CastContext, CastMethod, EvalContext, Function, Operator, ParamType,
    ScalarFn, SetFn, SetRows, Volatility, WindowFn,
};
