//! SHOW ZONE CONFIGURATION, including requirements that the cluster cannot satisfy.

use std::collections::BTreeMap;

use bytes::Bytes;
use sql_catalog::descriptor::distribution;
use sql_catalog::descriptor::unscoped::NO_SCHEMA;
use sql_catalog_store::zone::PARAMETERS;
use sql_ddl::zone;
use sql_exec::sink::ResultSink;
use sql_parse::{ShowZone, ZoneTarget};
use sql_plan::OutputColumn;
use sql_rows::{OrSql, row};
use sql_statement::context::{StatementContext, quote, quoted};
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType};
use txn::zone_config::ZoneConfig;

use super::{Run, Tag, output};
use crate::session::Session;

const COLUMNS: [(&str, SqlType); 3] =
    [("target", SqlType::Text), ("raw_config_sql", SqlType::Text), ("unmet", SqlType::Text)];

impl Run for ShowZone {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        let mut cx = session.statement_context()?;
        cx.current_role = cx.current_role().await?;
        cx.current_role.check_superuser("show zone configurations")?;
        let mut rows = Vec::new();
        match &self.of {
            Some(of) => {
                let zone = zone::resolve(&mut cx.editor(), of).await?;
                let mut terms = zone::inherited_config(&mut cx.editor(), &zone).await?;
                if let Some(rule) = zone::config_at(&mut cx.editor(), &zone.span.start).await? {
                    terms = terms.with(&rule);
                }
                rows.push((
                    zone.name,
                    ZoneConfig::from(&terms),
                    zone::unmet(&cx.editor(), &terms).await,
                ));
            }
            None => {
                let names = zone_names(&mut cx).await?;
                let all = Bytes::new()..Bytes::from_static(&[0xff]);
                for (span, rule) in txn::zone_config::list(&mut cx.open.txn, all).await.or_sql()? {
                    // A dropped object keeps its configuration until its rows are deleted.
                    let Some(name) = names.get(&span.start) else { continue };
                    if rule.explicit() != ZoneConfig::default() {
                        rows.push((name.clone(), rule, None));
                    }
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
fn statement(name: &str, rule: &ZoneConfig) -> String {
    let settings = PARAMETERS.iter().filter_map(|parameter| {
        Some(format!("    {} = {}", parameter.name, (parameter.show)(rule)?))
    });
    format!("ALTER {name} CONFIGURE ZONE USING\n{}", settings.collect::<Vec<_>>().join(",\n"))
}

/// Returns the names of all possible zones by start key.
async fn zone_names(cx: &mut StatementContext<'_>) -> SqlResult<BTreeMap<Bytes, String>> {
    let mut names = BTreeMap::new();
    let all = zone::resolve(&mut cx.editor(), &ZoneTarget::All).await?;
    names.insert(all.span.start, all.name);
    for database in sql_ddl::all_databases(&mut cx.editor()).await? {
        let name = format!("DATABASE {}", quote(&database.name));
        names.insert(row::database_prefix(database.id).into(), name);
    }
    cx.open.catalog.browse(&mut cx.open.txn).await?;
    let found = cx.open.catalog.descriptor(&mut cx.open.txn, NO_SCHEMA, distribution::NAME).await?;
    for (tenant, slot) in
        found.iter().filter_map(|it| it.distribution()).flat_map(|it| &it.isolated)
    {
        let zone = zone::Zone::of_tenant(cx.session.engine.database, tenant, *slot);
        names.insert(zone.span.start, zone.name);
    }
    for table in cx.open.catalog.known().filter_map(|object| object.relation()) {
        names.insert(row::table_span(table.place()).start, format!("TABLE {}", quoted(table)));
        for index in table.maintained() {
            let name = format!("INDEX {}.{}", quote(&table.schema), quote(&index.name));
            names.insert(row::index_span(table.place(), index.id).start, name);
        }
    }
    Ok(names)
}
