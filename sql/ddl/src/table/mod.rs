//! Tables and their parts: columns, constraints, indexes, partitions, sequences and triggers.

mod action_order;
mod alter_constraint;
pub(crate) mod alter_table;
mod column_type;
mod constraint;
mod counterpart;
pub(crate) mod create;
pub(crate) mod drop;
mod exclusion;
pub(crate) mod foreign_key;
pub(crate) mod generated;
pub(crate) mod index;
mod index_marks;
mod index_method;
pub(crate) mod inherit;
mod key;
mod like;
pub(crate) mod online;
mod partition;
pub(crate) mod policy;
pub(crate) mod propagate;
mod sequence;
mod split_at;
pub(crate) mod temporary;
pub(crate) mod trigger;
mod truncate;
pub(crate) mod ttl;
