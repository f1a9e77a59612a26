//! The compiled form of PL/pgSQL, which [`crate::plpgsql`] runs.
//!
//! A [`Program`](program::Program) follows from a body's text and its function's signature alone, so
//! compiling reads no catalog and reports no error before the statement in question is reached.
//! Its [`Bindings`](bindings::Bindings) hold the plans of the SQL in it. A session keeps both in
//! its [`Functions`].

pub(crate) mod bindings;
pub(crate) mod cache;
pub(crate) mod compile;
pub(crate) mod program;

pub use cache::Functions;
