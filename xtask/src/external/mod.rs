//! Installs and runs other projects' programs, and the database servers that they connect to.

#![expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "these programs use real files, sockets and time"
)]

pub(crate) mod install;
pub(crate) mod process;
pub(crate) mod proxy;
pub(crate) mod servers;
