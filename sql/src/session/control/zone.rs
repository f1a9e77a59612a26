//! SHOW ZONE CONFIGURATION, including requirements that the cluster cannot satisfy.

use std::collections::BTreeMap;

use bytes::Bytes;
use sql_exec::sink::ResultSink;
use sql_exec::{OrSql, row};
use sql_parse::{RangesOf, ShowZone};
use sql_plan::OutputColumn;
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType};
use txn::rules::Rule;

use super::{Run, Tag, output};
use crate::catalog::zone::PARAMETERS;
use crate::session::Session;
use crate::work::{Work, quote, quoted};

const COLUMNS: [(&str, SqlType); 3] =
    [("target", SqlType::Text), ("raw_config_sql", SqlType::Text), ("unmet", SqlType::Text)];

impl Run for ShowZone {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        let mut work = session.work()?;
        work.acting = work.acting().await?;
        work.check_superuser("show zone configurations")?;
        let mut rows = Vec::new();
        match &self.of {
            Some(of) => {
                let zone = work.zone(of).await?;
                let mut terms = work.terms_around(&zone).await?;
                if let Some(rule) = work.rule(&zone.span.start).await? {
                    terms = terms.with(&rule);
                }
                rows.push((zone.name, Rule::from(&terms), work.unmet(&terms).await));
            }
            None => {
                let names = work.zone_names().await?;
                let all = Bytes::new()..Bytes::from_static(&[0xff]);
                for (span, rule) in work.open.txn.rules(all).await.or_sql()? {
                    // A dropped object keeps its configuration until its rows are deleted.
                    let Some(name) = names.get(&span.start) else { continue };
                    rows.push((name.clone(), rule, None));
                }
            }
        }
        sink.columns(&output(&COLUMNS))?;
        for (name, rule, unmet) in rows {
            let text = statement(&name, &rule);
            let unmet = unmet.map_or(Datum::Null, Datum::text);
            sink.row(&[Datum::text(name), Datum::text(text), unmet])?;
        }
        Ok("SHOW".into())
    }

    fn columns(&self) -> Option<Vec<OutputColumn>> {
        Some(output(&COLUMNS))
    }
}

/// Formats a configuration as an ALTER statement.
fn statement(name: &str, rule: &Rule) -> String {
    let said = PARAMETERS.iter().filter_map(|parameter| {
        Some(format!("    {} = {}", parameter.name, (parameter.show)(rule)?))
    });
    format!("ALTER {name} CONFIGURE ZONE USING\n{}", said.collect::<Vec<_>>().join(",\n"))
}

impl Work<'_> {
    /// Returns the names of all possible zones by start key.
    async fn zone_names(&mut self) -> SqlResult<BTreeMap<Bytes, String>> {
        let mut names = BTreeMap::new();
        let all = self.zone(&RangesOf::All).await?;
        names.insert(all.span.start, all.name);
        for database in self.all_databases().await? {
            let name = format!("DATABASE {}", quote(&database.name));
            names.insert(row::database_prefix(database.id).into(), name);
        }
        self.open.catalog.browse(&mut self.open.txn).await?;
        for table in self.open.catalog.known() {
            names.insert(row::table_span(table.place()).start, format!("TABLE {}", quoted(table)));
            for index in table.maintained() {
                let name = format!("INDEX {}.{}", quote(&table.schema), quote(&index.name));
                names.insert(row::index_span(table.place(), index.id).start, name);
            }
        }
        Ok(names)
    }
}
