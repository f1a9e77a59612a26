//! The statements that distribute a test's database by tenant. They must change no result.

use crate::rng::SeedRng;

/// With few shards, tenants share them. With many, most shards are empty.
const SHARDS: [u32; 4] = [1, 2, 4, 64];

/// Returns a statement that distributes by `column`, over a random number of shards.
pub(crate) fn by(rng: &SeedRng, database: &str, column: &str) -> String {
    format!(
        "ALTER DATABASE {database} DISTRIBUTE BY {column} WITH (shards = {})",
        rng.pick(&SHARDS)
    )
}

/// Returns the statement that reverses a distribution.
pub(crate) fn none(database: &str) -> String {
    format!("ALTER DATABASE {database} DISTRIBUTE NONE")
}

/// Converts a database and reverses that, at random steps of a history.
pub(crate) struct Conversions {
    /// A stream of its own, so that the history is the same without conversions.
    rng: SeedRng,
    database: String,
    is_distributed: bool,
}

impl Conversions {
    pub(crate) fn new(seed: u64, database: &str) -> Conversions {
        let rng = SeedRng::stream(seed, "conversions", 0);
        Conversions { rng, database: database.to_owned(), is_distributed: false }
    }

    /// Returns the statement that is due before a step, if any. The database is distributed, by one of
    /// `columns`, for most steps.
    pub(crate) fn next(&mut self, columns: &[&str]) -> Option<String> {
        if !self.rng.percent(if self.is_distributed { 2 } else { 30 }) {
            return None;
        }
        self.is_distributed = !self.is_distributed;
        Some(match self.is_distributed {
            true => by(&self.rng, &self.database, self.rng.pick::<&str>(columns)),
            false => none(&self.database),
        })
    }
}
