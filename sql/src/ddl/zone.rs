//! ALTER ... CONFIGURE ZONE: what is asked of the ranges of some keys. That changes no table, and holds from the commit on; what
//! has to move for it does so in its time.

use std::ops::Range;

use bytes::Bytes;
use sql_exec::{OrSql, row};
use sql_parse::{ConfigureZone, RangesOf, ZoneValue};
use sql_values::error::{SqlError, SqlResult, SqlState};
use txn::db::TxnError;
use txn::rules::{RULES_MAX, Rule, Terms};

use super::{Done, Run, Table, notice};
use crate::catalog::zone::{PARAMETERS, invalid};
use crate::work::{Work, quote, quoted};

/// Some keys that can have a rule of their own.
pub(crate) struct Zone {
    /// What it is called, as ALTER names it.
    pub(crate) name: String,
    /// The keys.
    pub(crate) span: Range<Bytes>,
    /// Where the spans begin that it lies in, the widest first.
    around: Vec<Bytes>,
    /// The table, if it is about one.
    pub(crate) table: Option<Table>,
}

impl Run for ConfigureZone {
    const NAME: &str = "ALTER ... CONFIGURE ZONE";

    async fn run(&self, work: &mut Work<'_>) -> SqlResult<Done> {
        work.check_superuser("say where ranges are")?;
        let zone = work.zone(&self.of).await?;
        let old = work.rule(&zone.span.start).await?;
        let mut rule = old.clone().filter(|_| self.parameters.is_some()).unwrap_or_default();
        for (name, value) in self.parameters.iter().flatten() {
            let known = PARAMETERS.iter().find(|known| known.name == name);
            let known = known.ok_or_else(|| {
                let names: Vec<&str> = PARAMETERS.iter().map(|known| known.name).collect();
                invalid(format!("unrecognized zone configuration parameter \"{name}\""))
                    .hint(format!("There are {}.", names.join(", ")))
            })?;
            let value = match value {
                ZoneValue::Is(text) => Some(text.as_str()),
                ZoneValue::OfParent => None,
            };
            (known.set)(&mut rule, value)?;
        }
        let terms = work.terms_around(&zone).await?.with(&rule);
        check_voters(&terms)?;
        let demanded: u32 = terms.constraints.iter().map(|demand| demand.replicas).sum();
        if demanded as usize > terms.replicas {
            let text = format!(
                "constraints ask for {demanded} replicas, and num_replicas is {}",
                terms.replicas
            );
            return Err(invalid(text));
        }
        let rule = (rule != Rule::default()).then_some(rule);
        if rule != old {
            let set = work.open.txn.set_rule(zone.span.clone(), rule).await;
            set.map_err(|error| match error {
                TxnError::TooLarge => {
                    let text = format!("more than {RULES_MAX} zone configurations");
                    SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, text)
                }
                error => sql_exec::from_txn(error),
            })?;
        }
        let unmet = work.unmet(&terms).await;
        let told = unmet.map(|unmet| notice(format!("cannot be had for now: {unmet}")));
        Ok(("CONFIGURE ZONE".into(), told.into_iter().collect()))
    }
}

/// 22023 for a number of voters that makes no sense.
fn check_voters(terms: &Terms) -> SqlResult<()> {
    let (what, voters) = match terms.voters {
        Some(voters) if voters > terms.replicas => {
            let text = format!("num_voters is {voters}, and num_replicas {}", terms.replicas);
            return Err(invalid(text));
        }
        Some(voters) => ("num_voters", voters),
        None => ("num_replicas", terms.replicas),
    };
    match voters % 2 {
        1 => Ok(()),
        _ => Err(invalid(format!(
            "{what} has to be odd: a range works while more than half of them do"
        ))),
    }
}

impl Work<'_> {
    /// Whose ranges are meant.
    pub(crate) async fn zone(&mut self, of: &RangesOf) -> SqlResult<Zone> {
        let (all, data) = (Bytes::new(), Bytes::from(row::database_prefix(self.engine.database)));
        let end = Bytes::from_static(&[0xff]);
        Ok(match of {
            RangesOf::All => Zone {
                name: "RANGE default".into(),
                span: all..end,
                around: Vec::new(),
                table: None,
            },
            RangesOf::Database(name) => Zone {
                name: format!("DATABASE {}", quote(name)),
                span: row::prefix_span(&row::database_prefix(self.database_named(name).await?.id)),
                around: vec![all],
                table: None,
            },
            RangesOf::Table(name) => {
                let table = self.stored_table(name).await?;
                Zone {
                    name: format!("TABLE {}", quoted(&table)),
                    span: row::table_span(table.place()),
                    around: vec![all, data],
                    table: Some(table),
                }
            }
            RangesOf::Index(name) => {
                let (table, index) = self.index_or_primary(name, true).await?;
                Zone {
                    name: format!("INDEX {}.{}", quote(&table.schema), quote(&index.name)),
                    span: row::index_span(table.place(), index.id),
                    around: vec![all, data, row::table_span(table.place()).start],
                    table: Some(table),
                }
            }
        })
    }

    /// What is said of the span that begins here.
    pub(crate) async fn rule(&mut self, start: &Bytes) -> SqlResult<Option<Rule>> {
        self.open.txn.rule(start).await.or_sql()
    }

    /// What is asked of the keys around some, and so of them unless they have a rule.
    pub(crate) async fn terms_around(&mut self, zone: &Zone) -> SqlResult<Terms> {
        let mut terms = (*self.engine.db.terms()).clone();
        for start in &zone.around {
            if let Some(rule) = self.rule(start).await? {
                terms = terms.with(&rule);
            }
        }
        Ok(terms)
    }

    /// What of this the cluster cannot give now, as far as anybody can say.
    pub(crate) async fn unmet(&self, terms: &Terms) -> Option<String> {
        let nodes = self.engine.db.nodes().await.ok()?;
        let places: Vec<_> =
            nodes.iter().filter(|node| node.stays()).map(|node| node.place()).collect();
        let unmet = terms.unmet(&places);
        (!places.is_empty() && !unmet.is_empty()).then(|| unmet.join(", "))
    }
}
