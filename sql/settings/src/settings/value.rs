//! Validates setting values and normalizes them to the form that SHOW displays.

use sql_parse::IsolationLevel;
use sql_values::encoding::Encoding;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::identifier::split_identifiers;
use sql_values::types::{Datum, SqlType, TextFormat, Zone, regconfig};

use super::list::{Kind, SettingDef, Unit};

/// Validates and normalizes a value. `present` is the current value.
pub(super) fn check(known: &SettingDef, value: &str, present: &str) -> SqlResult<String> {
    let invalid = || {
        let text = format!("invalid value for parameter \"{}\": \"{value}\"", known.name);
        SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
    };
    let lower = value.trim().to_ascii_lowercase();
    match known.kind {
        Kind::Internal => {
            let text = format!("parameter \"{}\" cannot be changed", known.name);
            Err(SqlError::new(SqlState::CANT_CHANGE_RUNTIME_PARAM, text))
        }
        Kind::Bool => boolean(known.name, &lower).map(on_off),
        Kind::Only(only) => match boolean(known.name, &lower)? {
            on if on == only => Ok(on_off(on)),
            on => Err(SqlError::unsupported(format!("{} = {}", known.name, on_off(on)))),
        },
        Kind::Integer(min, max) => {
            let number = lower.parse::<f64>().map_err(|_| invalid())?.round_ties_even();
            check_range(known.name, "", number, min, max)?;
            Ok(format!("{number:.0}"))
        }
        Kind::Real(min, max) => {
            let number = lower.parse::<f64>().ok().filter(|n| n.is_finite()).ok_or_else(invalid)?;
            if number < min || number > max {
                let text = format!(
                    "{number} is outside the valid range for parameter \"{}\" ({min} .. {})",
                    known.name,
                    general(max)
                );
                return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
            }
            Ok(format!("{number}"))
        }
        Kind::Amount(unit, min) => amount(known, unit, min, &lower, &invalid),
        Kind::SocketOption(unit) => {
            let number = match unit {
                Some(unit) => in_base(unit, &amount(known, unit, 0, &lower, &invalid)?),
                None => lower.parse().ok().filter(|count| *count <= MAX_AMOUNT as u64),
            };
            Ok(match number.ok_or_else(invalid)? {
                0 => known.default.into(),
                number => number.to_string(),
            })
        }
        Kind::Faults => super::faults::normalized(lower).map_err(|detail| {
            invalid().detail(detail).hint("Use 'off', or a list such as 'retry=0.1, seed=7'.")
        }),
        Kind::Text if known.name == "search_path" && split_identifiers(value).is_none() => {
            Err(invalid().detail("List syntax is invalid."))
        }
        Kind::Text => Ok(value.into()),
        Kind::OneOf(all) => match all.iter().find(|one| **one == lower) {
            Some(one) => Ok((*one).to_owned()),
            None if let Some(meant) = unlisted_spelling(known.name, &lower) => Ok(meant.to_owned()),
            // This error uses the lowercase name.
            None => {
                let name = known.name.to_ascii_lowercase();
                let text = format!("invalid value for parameter \"{name}\": \"{value}\"");
                let error = SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text);
                Err(error.hint(format!("Available values: {}.", all.join(", "))))
            }
        },
        Kind::Switch(all) => match boolean(known.name, &lower) {
            Ok(on) => Ok(on_off(on)),
            Err(_) if all.contains(&lower.as_str()) => Ok(lower),
            Err(_) => {
                Err(invalid().hint(format!("Available values: {}, on, off.", all.join(", "))))
            }
        },
        Kind::Name(what, all) => match all.contains(&value) {
            true => Ok(value.to_owned()),
            false => Err(invalid().detail(format!("{what} \"{value}\" does not exist."))),
        },
        Kind::SearchConfiguration => {
            let parsed = Datum::parse_text(SqlType::RegConfig, value, &TextFormat::UTC).ok();
            let found =
                regconfig::configurations().find(|(oid, _)| parsed == Some(Datum::Oid(*oid)));
            // Only the catalog knows users' configurations, so they are checked when they are used.
            let is_users = value.split_once('.').is_some_and(|(schema, _)| schema != "pg_catalog");
            let found = found.map(|(_, name)| format!("pg_catalog.{name}"));
            found.or_else(|| is_users.then(|| value.to_owned())).ok_or_else(invalid)
        }
        Kind::Locale => match lower.as_str() {
            "c" | "posix" => Ok(value.to_ascii_uppercase()),
            "c.utf-8" | "c.utf8" => Ok(value.into()),
            // Messages are in English.
            _ if known.name == "lc_messages" && lower.starts_with("en_") => Ok(value.into()),
            "" => Ok("C".into()),
            _ => Err(invalid()),
        },
        Kind::TimeZone => time_zone(value).ok_or_else(invalid),
        Kind::DateStyle => date_style(&lower, present).map_err(|detail| invalid().detail(detail)),
        Kind::Encoding => {
            let encoding = Encoding::named(value).ok_or_else(invalid)?;
            encoding.check().map(|()| encoding.name().into())
        }
        Kind::Role if lower == "none" => Ok(lower),
        // The role's existence and membership are checked when a statement runs.
        Kind::Role => Ok(value.to_owned()),
        Kind::Isolation => match level_named(&lower) {
            Some(_) => Ok(lower),
            None => Err(invalid().hint(format!("Available values: {}.", LEVELS.join(", ")))),
        },
    }
}

/// Returns the meaning of a value that PostgreSQL accepts, but omits from `pg_settings.enumvals`.
fn unlisted_spelling(name: &str, value: &str) -> Option<&'static str> {
    match (name, value) {
        ("client_min_messages" | "log_min_error_statement" | "log_min_messages", "debug") => {
            Some("debug2")
        }
        ("client_min_messages", "info") => Some("info"),
        ("backslash_quote", "true" | "yes" | "1") => Some("on"),
        ("backslash_quote", "false" | "no" | "0") => Some("off"),
        _ => None,
    }
}

/// Isolation levels.
pub(super) const LEVELS: &[&str] =
    &["serializable", "repeatable read", "read committed", "read uncommitted"];

/// Parses an isolation level.
pub fn level_named(name: &str) -> Option<IsolationLevel> {
    OF_LEVELS.into_iter().find(|level| level_name(*level) == name)
}

/// The name of a level.
pub fn level_name(level: IsolationLevel) -> &'static str {
    match level {
        IsolationLevel::Serializable => "serializable",
        IsolationLevel::RepeatableRead => "repeatable read",
        IsolationLevel::ReadCommitted => "read committed",
        IsolationLevel::ReadUncommitted => "read uncommitted",
    }
}

const OF_LEVELS: [IsolationLevel; 4] = [
    IsolationLevel::Serializable,
    IsolationLevel::RepeatableRead,
    IsolationLevel::ReadCommitted,
    IsolationLevel::ReadUncommitted,
];

fn on_off(on: bool) -> String {
    if on { "on" } else { "off" }.to_owned()
}

/// Parses a Boolean word or an unambiguous prefix.
fn boolean(name: &str, lower: &str) -> SqlResult<bool> {
    let prefix = |word: &str, least: usize| lower.len() >= least && word.starts_with(lower);
    if lower == "1" || prefix("true", 1) || prefix("yes", 1) || prefix("on", 2) {
        return Ok(true);
    }
    if lower == "0" || prefix("false", 1) || prefix("no", 1) || prefix("off", 2) {
        return Ok(false);
    }
    let text = format!("parameter \"{name}\" requires a Boolean value");
    Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text))
}

fn check_range(name: &str, unit: &str, number: f64, min: i64, max: i64) -> SqlResult<()> {
    if number >= min as f64 && number <= max as f64 {
        return Ok(());
    }
    let text = format!(
        "{number:.0}{unit} is outside the valid range for parameter \"{name}\" ({min} .. {max})"
    );
    Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text))
}

/// Formats an upper bound like C's `%g`.
fn general(max: f64) -> String {
    if max == f64::MAX { "1.79769e+308".into() } else { format!("{max}") }
}

/// Maximum quantity in base units.
pub(super) const MAX_AMOUNT: i64 = i32::MAX as i64;

/// Parses a number and its unit's factor. The factor is `None` for an unknown unit.
pub(super) fn split(unit: Unit, text: &str) -> Option<(f64, Option<f64>)> {
    let digits = text.find(|c: char| !(c.is_ascii_digit() || ".-+".contains(c)));
    let (number, name) = text.split_at(digits.unwrap_or(text.len()));
    let name = name.trim();
    let factor = match name {
        "" => Some(1.0),
        name => {
            unit.names().iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|u| u.1)
        }
    };
    Some((number.parse().ok()?, factor))
}

/// An amount in its base unit.
pub(super) fn in_base(unit: Unit, text: &str) -> Option<u64> {
    let (number, factor) = split(unit, &text.trim().to_ascii_lowercase())?;
    let amount = (number * factor?).round_ties_even();
    (amount >= 0.0 && amount <= MAX_AMOUNT as f64).then_some(amount as u64)
}

fn amount(
    known: &SettingDef,
    unit: Unit,
    min: i64,
    lower: &str,
    invalid: &dyn Fn() -> SqlError,
) -> SqlResult<String> {
    let (number, factor) = split(unit, lower).ok_or_else(invalid)?;
    let Some(factor) = factor else { return Err(invalid().hint(unit.hint())) };
    let base = (number * factor).round_ties_even();
    if base > MAX_AMOUNT as f64 {
        return Err(invalid().hint("Value exceeds integer range."));
    }
    let name = unit.base();
    check_range(known.name, &format!(" {name}"), base, min, MAX_AMOUNT)?;
    Ok(if base < 0.0 { base.to_string() } else { shown(unit, base as u64) })
}

/// Formats a quantity in the largest unit that divides it.
pub(super) fn shown(unit: Unit, base: u64) -> String {
    if base == 0 {
        return "0".into();
    }
    let whole = |factor: f64| factor >= 1.0 && base.is_multiple_of(factor as u64);
    let largest = unit.names().iter().rev().find(|(_, factor)| whole(*factor));
    let (name, factor) = largest.copied().unwrap_or((unit.base(), 1.0));
    format!("{}{name}", base / factor as u64)
}

/// A time zone as it is kept and shown.
fn time_zone(text: &str) -> Option<String> {
    match text.trim() {
        local if local.eq_ignore_ascii_case("default") || local.eq_ignore_ascii_case("local") => {
            Some("UTC".into())
        }
        name => Zone::shown(name),
    }
}

/// Normalizes DateStyle keywords, as in `ISO, MDY`, keeping unspecified parts. `Err` holds the
/// error detail.
fn date_style(lower: &str, present: &str) -> Result<String, String> {
    let mut style = None;
    let mut order = None;
    let words = lower.split(',').map(str::trim).filter(|word| !word.is_empty());
    let mut is_german = false;
    let conflict = || "Conflicting \"datestyle\" specifications.".to_owned();
    for word in words {
        let (place, value) = match word {
            "iso" => (&mut style, "ISO"),
            "sql" => (&mut style, "SQL"),
            "german" => {
                is_german = true;
                (&mut style, "German")
            }
            word if word.starts_with("postgres") => (&mut style, "Postgres"),
            "ymd" => (&mut order, "YMD"),
            "dmy" => (&mut order, "DMY"),
            word if word.starts_with("euro") => (&mut order, "DMY"),
            "mdy" | "us" => (&mut order, "MDY"),
            word if word.starts_with("noneuro") => (&mut order, "MDY"),
            "default" => continue,
            word => return Err(format!("Unrecognized key word: \"{word}\".")),
        };
        if place.replace(value).is_some_and(|before| before != value) {
            return Err(conflict());
        }
    }
    let (old_style, old_order) = present.split_once(", ").unwrap_or(("ISO", "MDY"));
    // German implies DMY unless an order is given.
    let order = order.or(is_german.then_some("DMY")).unwrap_or(old_order);
    Ok(format!("{}, {order}", style.unwrap_or(old_style)))
}
