//! The steps of online schema changes, and the statements that control their jobs.

pub(crate) mod backfill;
pub(crate) mod completion;
mod control;
pub(crate) mod divided_scan;
pub(crate) mod expire;
pub(crate) mod rebuild;
mod transition;
mod transition_plan;
