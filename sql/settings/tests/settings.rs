//! Tests of session settings.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use std::time::Duration;

use sql_settings::settings::{Change, Settings, cluster};
use sql_values::error::SqlResult;

fn settings() -> Settings {
    Settings::new("ann", &[]).unwrap()
}

#[test]
fn changes_end_with_a_rolled_back_transaction() {
    let mut settings = settings();
    let change = settings.set("timezone", Some("Europe/Berlin"), false).unwrap();
    assert_eq!(change, Some(("TimeZone".into(), "Europe/Berlin".into())));
    let reported = settings.end_transaction(false);
    assert_eq!(reported, [("TimeZone".to_owned(), "UTC".to_owned())]);
    settings.set("work_mem", Some("1MB"), true).unwrap();
    assert_eq!(settings.get("work_mem").unwrap(), "1MB");
    settings.end_transaction(true);
    assert_eq!(settings.get("work_mem").unwrap(), "64MB");
}

#[test]
fn what_is_set_is_checked() {
    let mut settings = settings();
    let state = |result: SqlResult<Option<Change>>| result.unwrap_err().state.as_str().to_owned();
    assert_eq!(state(settings.set("nonsense", Some("1"), false)), "42704");
    assert_eq!(state(settings.set("statement_timeout", Some("soon"), false)), "22023");
    assert_eq!(state(settings.set("server_version", Some("16"), false)), "55P02");
    settings.set("client_encoding", Some("'utf-8'"), false).unwrap();
    settings.set("app.user", Some("7"), false).unwrap();
    assert_eq!(settings.get("app.user").unwrap(), "7");
    assert_eq!(state(settings.set("work_mem", Some("63kB"), false)), "22023");
    settings.set("work_mem", Some("1 MB"), false).unwrap();
    assert_eq!(settings.present().work_mem, 1 << 20);
    settings.set("work_mem", Some("100000"), false).unwrap();
    assert_eq!(settings.present().work_mem, 100_000 << 10);
    settings.set("statement_timeout", Some("2s"), false).unwrap();
    assert_eq!(settings.present().statement_timeout, Some(Duration::from_secs(2)));
}

#[test]
fn the_search_path_begins_with_the_system() {
    let mut settings = settings();
    assert_eq!(*settings.present().search_path, ["pg_catalog", "public"]);
    settings.set_schema_of_user(Some(true));
    assert_eq!(*settings.present().search_path, ["pg_catalog", "ann", "public"]);
}

#[test]
fn a_cluster_setting_accepts_the_value_that_it_shows() {
    for (given, shown) in [("0s", "0"), ("90m", "90min")] {
        for text in [given, shown] {
            let (_, stored) = cluster::validate("scrub.period", Some(text)).unwrap();
            assert_eq!(stored.unwrap(), shown);
        }
    }
    for (name, text) in [("scrub.period", "1"), ("gc.age", "0")] {
        assert_eq!(cluster::validate(name, Some(text)).unwrap_err().state.as_str(), "22023");
    }
}
