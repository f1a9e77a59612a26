//! SHOW REGIONS, and SHOW SURVIVAL GOAL with the progress towards the goal.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog_store::regions;
use sql_exec::sink::ResultSink;
use sql_parse::{ShowRegions, ShowSurvivalGoal};
use sql_plan::OutputColumn;
use sql_rows::{OrSql, row};
use sql_statement::context::StatementContext;
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType};
use txn::db::{NodeInfo, RangeInfo};
use txn::zone_config::{
    Condition, ConstraintGroup, Locality, SurvivalGoal, ZoneConfigMap, system_span,
};

use super::{Run, Tag, output};
use crate::session::Session;

const CLUSTER_COLUMNS: [(&str, SqlType); 4] = [
    ("region", SqlType::Text),
    ("zones", SqlType::Text),
    ("database_names", SqlType::Text),
    ("primary_region_of", SqlType::Text),
];
const DATABASE_COLUMNS: [(&str, SqlType); 4] = [
    ("database", SqlType::Text),
    ("region", SqlType::Text),
    ("primary", SqlType::Bool),
    ("zones", SqlType::Text),
];
const GOAL_COLUMNS: [(&str, SqlType); 4] = [
    ("database", SqlType::Text),
    ("survival_goal", SqlType::Text),
    ("is_met", SqlType::Bool),
    ("unmet", SqlType::Text),
];

fn list<'n>(names: impl Iterator<Item = &'n str>) -> Datum {
    Datum::text(Vec::from_iter(BTreeSet::from_iter(names)).join(", "))
}

fn zones(nodes: &[Locality], region: &str) -> Datum {
    list(nodes.iter().filter(|node| node.region() == Some(region)).filter_map(Locality::zone))
}

impl Run for ShowRegions {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        let mut cx = session.statement_context()?;
        let nodes = regions::localities(&cx.session.engine.db).await?;
        match self {
            ShowRegions::Cluster => {
                let all = sql_ddl::all_databases(&mut cx.editor()).await?;
                let all = regions::read_all(&mut cx.open.txn, all).await?;
                sink.columns(&output(&CLUSTER_COLUMNS))?;
                for region in BTreeSet::from_iter(nodes.iter().filter_map(Locality::region)) {
                    let users = all.iter().filter(|(_, config)| config.contains(region));
                    let at_home = all.iter().filter(|(_, config)| config.primary == region);
                    sink.row(&[
                        Datum::text(region),
                        zones(&nodes, region),
                        list(users.map(|(database, _)| database.name.as_str())),
                        list(at_home.map(|(database, _)| database.name.as_str())),
                    ])?;
                }
            }
            ShowRegions::Database(name) => {
                let (database, config) =
                    sql_ddl::regions::of_database(&mut cx.editor(), name.clone()).await?;
                let config = config.unwrap_or_default();
                sink.columns(&output(&DATABASE_COLUMNS))?;
                for region in &config.regions {
                    sink.row(&[
                        Datum::text(database.name.as_str()),
                        Datum::text(region.as_str()),
                        Datum::Bool(*region == config.primary),
                        zones(&nodes, region),
                    ])?;
                }
            }
        }
        Ok("SHOW".into())
    }

    fn columns(&self) -> Option<Vec<OutputColumn>> {
        Some(match self {
            ShowRegions::Cluster => output(&CLUSTER_COLUMNS),
            ShowRegions::Database(_) => output(&DATABASE_COLUMNS),
        })
    }
}

impl Run for ShowSurvivalGoal {
    async fn run(&self, session: &mut Session, sink: &mut dyn ResultSink) -> SqlResult<Tag> {
        let mut cx = session.statement_context()?;
        cx.current_role = cx.current_role().await?;
        let (database, config) =
            sql_ddl::regions::of_database(&mut cx.editor(), self.database.clone()).await?;
        // The statement sends a request to each of the database's ranges.
        sql_ddl::regions::check_owner(&mut cx.editor(), &database).await?;
        let mut values = [Datum::text(database.name), Datum::Null, Datum::Null, Datum::Null];
        if let Some(config) = config {
            let problems = Box::pin(problems(&mut cx, database.id, config.goal())).await?;
            values[1] = Datum::text(config.goal().name());
            values[2] = Datum::Bool(!problems.contains_key(AT_RISK));
            if !problems.is_empty() {
                let counted =
                    problems.iter().map(|(what, count)| format!("ranges {what}: {count}"));
                values[3] = Datum::text(Vec::from_iter(counted).join("; "));
            }
        }
        sink.columns(&output(&GOAL_COLUMNS))?;
        sink.row(&values)?;
        Ok("SHOW".into())
    }

    fn columns(&self) -> Option<Vec<OutputColumn>> {
        Some(output(&GOAL_COLUMNS))
    }
}

const AT_RISK: &str = "that would not survive";

/// Counts the ranges of a database and the system ranges by their most serious problem.
async fn problems(
    cx: &mut StatementContext<'_>,
    database: DatabaseId,
    goal: SurvivalGoal,
) -> SqlResult<BTreeMap<&'static str, usize>> {
    let db = &cx.session.engine.db;
    let rules = txn::zone_config::list(&mut cx.open.txn, Bytes::new()..Bytes::from_static(&[0xff]))
        .await
        .or_sql()?;
    let is_live = |node: &NodeInfo| matches!(node.condition, Condition::Live | Condition::Draining);
    let nodes = db.nodes().await.or_sql()?;
    let members = nodes.iter().filter(|node| node.stays()).map(NodeInfo::place).collect();
    let rules = ZoneConfigMap::among(db.default_zone_config(), rules, members);
    let live: BTreeMap<u64, Locality> =
        nodes.into_iter().filter(is_live).map(|node| (node.id, node.place())).collect();
    let mut counts = BTreeMap::new();
    for span in [system_span(), row::prefix_span(&row::database_prefix(database))] {
        for range in db.ranges(span).await.or_sql()? {
            if let Some(problem) = problem(&range, &rules, &live, goal) {
                *counts.entry(problem).or_default() += 1;
            }
        }
    }
    Ok(counts)
}

fn problem(
    range: &RangeInfo,
    rules: &ZoneConfigMap,
    live: &BTreeMap<u64, Locality>,
    goal: SurvivalGoal,
) -> Option<&'static str> {
    let places = |nodes: &[u64]| Vec::from_iter(nodes.iter().filter_map(|node| live.get(node)));
    let voters = places(&range.voters);
    let all = places(&range.nodes);
    let terms = rules.of(&range.start);
    let lacks = |places: &[&Locality], wanted: usize, demand: &ConstraintGroup| {
        places.iter().filter(|place| demand.is_met_by(place)).count() < wanted
    };
    if !goal.is_met_by(&voters, range.voters.len()) {
        Some(AT_RISK)
    } else if rules.border(&range.start, &range.end).is_some()
        || (voters.len(), all.len()) != (terms.votes(), terms.replicas)
        || all.iter().any(|place| !terms.allows(place))
        || terms.voter_demands().any(|(wanted, demand)| lacks(&voters, wanted, demand))
        || terms.constraints.iter().any(|demand| lacks(&all, demand.replicas as usize, demand))
    {
        Some("with missing or misplaced replicas")
    } else {
        let is_away = live.get(&range.lease_holder).is_none_or(|place| terms.rank(place) > 0);
        is_away.then_some("with the lease outside their home region")
    }
}
