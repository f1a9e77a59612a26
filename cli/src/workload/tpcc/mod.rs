//! A workload derived from TPC-C, without keying and think times. Each transaction picks its
//! warehouse at random. The statements are also correct at READ COMMITTED.

mod checks;
mod data;
mod transactions;

pub(super) use checks::check;
pub(super) use data::load;
pub(super) use transactions::operation;
