//! A user's invariant: a query that returns true, or that returns the offending rows.

use anyhow::{Context, Result, bail};

use super::client::Client;
use crate::checker::Verdict;
use crate::pgbench::{Action, Command, Script};
use crate::report::printable;

const BOOLEAN_OID: u32 = 16;
/// The offending rows that a violation shows.
const SHOWN_ROWS: usize = 5;

/// A query that must hold in every snapshot.
pub struct Invariant {
    /// `FILE:LINE`.
    pub(super) place: String,
    query: String,
}

impl Invariant {
    /// Returns an invariant for each query of a file.
    pub fn all_in(script: Script) -> Result<Vec<Invariant>> {
        let invariant = |Command { place, action }| match action {
            Action::Sql { text, gset: None } => Ok(Invariant { place, query: text }),
            _ => bail!("{place}: a file of invariants cannot have meta-commands"),
        };
        script.commands.into_iter().map(invariant).collect()
    }

    /// Evaluates the invariant once.
    pub(super) async fn check(&self, client: &mut Client<'_>) -> Result<Verdict> {
        let place = &self.place;
        let answer = client.query(&self.query).await.with_context(|| place.clone())?;
        let Some((columns, rows)) = answer.last_result().filter(|_| answer.done.len() == 1) else {
            bail!("{place}: an invariant must be one query");
        };
        let is_condition = matches!(columns, [column] if column.type_oid == BOOLEAN_OID);
        if is_condition && rows.is_empty() {
            return Ok(Verdict::Unknown(format!("{place}: the condition returned no row")));
        }
        let offending: Vec<_> =
            rows.iter().filter(|row| !is_condition || row[0].as_deref() != Some("t")).collect();
        if offending.is_empty() {
            return Ok(Verdict::Valid);
        }
        let mut text = format!("{place}: the invariant does not hold");
        for row in offending.iter().take(SHOWN_ROWS) {
            text += &format!("\n  {}", printable(&answer.named(row)));
        }
        if offending.len() > SHOWN_ROWS {
            text += &format!("\n  and {} more", offending.len() - SHOWN_ROWS);
        }
        Ok(Verdict::Invalid(vec![text]))
    }
}
