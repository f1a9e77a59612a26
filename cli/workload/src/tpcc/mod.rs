//! A workload derived from TPC-C, without keying and think times. Each transaction picks its
//! warehouse at random. The statements are also correct at READ COMMITTED.

mod checks;
mod data;
mod transactions;

pub(crate) use checks::check;
pub(crate) use data::load;
pub(crate) use transactions::operation;
