//! The parts of authentication and auditing that need no I/O: password verifiers, the SCRAM
//! exchange, access rules, redaction and audit events. Callers supply time and randomness.
//!
//! The modules are listed in reading order.

pub mod verifier;

pub mod redact;
pub mod rules;
pub mod scram;

pub mod audit;
pub mod normalize;
