//! Runs random interleaved sessions on a simulated cluster, and compares them with PostgreSQL.
//!
//! ```text
//!  seed ─▶ layout, schema, statements ─▶ script ─▶ meridian ─▶ checks ─▶ verdict ─▶ shrink
//!                                                                          ▲ ▼
//!                                                                        postgres
//! ```
//!
//! The schedules of a *round* share a cluster and a schema. Neither server's results depend on real
//! time, so a seed has the same verdict on a loaded machine.

#![expect(clippy::disallowed_methods, reason = "clients run outside the nodes, on tokio's clock")]

mod accidents;
mod checks;
mod connection;
mod driver;
mod layout;
mod meridian;
mod postgres;
mod schema;
mod script;
mod shrink;
mod statements;
mod tester;
#[cfg(test)]
mod tests;
mod trace;
mod verdict;

pub use script::Script;
pub use shrink::{is_reproducible, shrink};
pub use tester::{Counts, Finding, Tester};

use crate::rng::SeedRng;
use layout::Layout;
use schema::Schema;
use script::Setup;
use statements::Mode;

/// The number of schedules in a round.
pub const ROUND: u64 = 50;

/// An endless series of scripts.
#[derive(Clone, Copy, Debug)]
pub struct Series {
    /// The root of all randomness.
    pub seed: u64,
    /// By default, rounds alternate between one node and three.
    pub nodes: Option<u64>,
    /// By default, a schedule has two to four sessions.
    pub sessions: Option<usize>,
    /// Most schedules are fit for a comparison with PostgreSQL.
    pub compares: bool,
    /// The clusters suffer faults.
    pub has_faults: bool,
    /// The tables are distributed by tenant.
    pub distributes: bool,
}

impl Series {
    /// Returns the script with this number.
    pub fn script(&self, number: u64) -> Script {
        let round = number / ROUND;
        let is_single = round.is_multiple_of(2) && !self.has_faults;
        let nodes = self.nodes.unwrap_or(if is_single { 1 } else { 3 });
        let rng = SeedRng::stream(self.seed, "layout", round);
        let layout = Layout::generate(&rng, nodes, self.has_faults);
        let mut schema =
            Schema::generate(&SeedRng::stream(self.seed, "schema", round), self.compares);
        if self.distributes {
            schema.distribute(&SeedRng::stream(self.seed, "distribution", round));
        }
        let rng = SeedRng::stream(self.seed, "schedule", number);
        let mode = match rng.percent(75) && self.compares {
            _ if self.has_faults => Mode::Faults,
            true => Mode::Compared,
            false => Mode::Mixed,
        };
        let schedule = statements::generate(&rng, &schema, mode, self.sessions);
        Script { setup: Setup { layout, definitions: schema.definitions }, schedule }
    }
}
