//! A query suite derived from TPC-H. The `tpchgen` crate supplies the data and the query templates.

use tpchgen::generators::{
    CustomerGenerator, LineItemGenerator, NationGenerator, OrderGenerator, PartGenerator,
    PartSuppGenerator, RegionGenerator, SupplierGenerator,
};

use crate::connection::Connection;
use crate::query::Query;

/// For each query, the specification's validation parameters, and a suffix with its row limit and
/// a final sort key that makes the order unique.
const PARAMETERS: [(&str, &str); 22] = [
    ("90", ""),
    ("15,BRASS,EUROPE", " limit 100"),
    ("BUILDING,1995-03-15", ", l_orderkey limit 10"),
    ("1993-07-01", ""),
    ("ASIA,1994-01-01", ""),
    ("1994-01-01,0.06,24", ""),
    ("FRANCE,GERMANY", ""),
    ("BRAZIL,AMERICA,ECONOMY ANODIZED STEEL", ""),
    ("green", ""),
    ("1993-10-01", ", c_custkey limit 20"),
    ("GERMANY,:fraction", ", ps_partkey"),
    ("MAIL,SHIP,1994-01-01", ""),
    ("special,requests", ""),
    ("1995-09-01", ""),
    ("1996-01-01", ""),
    ("Brand#45,MEDIUM POLISHED,49,14,23,45,19,3,36,9", ""),
    ("Brand#23,MED BOX", ""),
    ("300", ", o_orderkey limit 100"),
    ("Brand#12,Brand#23,Brand#34,1,10,20", ""),
    ("forest,1994-01-01,CANADA", ""),
    ("SAUDI ARABIA", " limit 100"),
    ("13,31,23,29,30,18,17", ""),
];

pub(crate) async fn load(db: &mut Connection, scale: f64) -> anyhow::Result<()> {
    db.script(include_str!("tpch_schema.sql")).await?;
    db.copy("region", RegionGenerator::new(scale, 1, 1).iter()).await?;
    db.copy("nation", NationGenerator::new(scale, 1, 1).iter()).await?;
    db.copy("supplier", SupplierGenerator::new(scale, 1, 1).iter()).await?;
    db.copy("customer", CustomerGenerator::new(scale, 1, 1).iter()).await?;
    db.copy("part", PartGenerator::new(scale, 1, 1).iter()).await?;
    db.copy("partsupp", PartSuppGenerator::new(scale, 1, 1).iter()).await?;
    db.copy("orders", OrderGenerator::new(scale, 1, 1).iter()).await?;
    db.copy("lineitem", LineItemGenerator::new(scale, 1, 1).iter()).await
}

pub(crate) fn queries(scale: f64) -> Vec<Query> {
    let queries = (1..).zip(PARAMETERS).map(|(number, (values, suffix))| {
        let template = tpchgen::q_and_a::queries::query(number).expect("there are 22 queries");
        let mut text = without_view(template.trim().trim_end_matches(';'));
        let values: Vec<&str> = values.split(',').collect();
        // In reverse, because `:1` is a prefix of `:10`.
        for (index, value) in values.iter().enumerate().rev() {
            text = text.replace(&format!(":{}", index + 1), value);
        }
        let text = text.replace(":fraction", &format!("{:.10}", 0.0001 / scale));
        Query::new(format!("q{number}"), text.replace("day (3)", "day") + suffix)
    });
    queries.collect()
}

/// Turns the view that query 15 creates and drops into a WITH query.
fn without_view(text: &str) -> String {
    let [create, select, _] = text.split(';').collect::<Vec<_>>()[..] else { return text.into() };
    let with = create.replacen("create view", "with", 1).replacen(") as", ") as (", 1);
    format!("{with}) {select}").replace("revenue:s", "revenue")
}
