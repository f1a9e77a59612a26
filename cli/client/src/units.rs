//! Parses the values of flags that have a unit.

use std::time::Duration;

/// Splits off a leading number and its unit, and returns their product and the remaining text.
/// `factor` gives the value of a lower-case unit.
pub fn quantity(
    text: &str,
    factor: fn(&str) -> Result<u64, String>,
) -> Result<(u64, &str), String> {
    let digits = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, rest) = text.split_at(digits);
    let number: f64 = number.parse().map_err(|_| "expected a number with a unit".to_owned())?;
    let (unit, rest) = rest.split_at(rest.find(|c: char| c.is_ascii_digit()).unwrap_or(rest.len()));
    let amount = (number * factor(&unit.trim().to_ascii_lowercase())? as f64).round();
    if amount < u64::MAX as f64 { Ok((amount as u64, rest)) } else { Err("too large".into()) }
}

/// A duration of one or more parts: `5m`, `1.5h`, `1h30m`.
pub fn parse_duration(mut text: &str) -> Result<Duration, String> {
    let mut total = 0_u64;
    loop {
        let (millis, rest) = quantity(text, |unit| match unit {
            "ms" => Ok(1),
            "s" => Ok(1_000),
            "m" | "min" => Ok(60_000),
            "h" => Ok(3_600_000),
            "d" => Ok(86_400_000),
            _ => Err("expected one of the units ms, s, m, min, h or d".into()),
        })?;
        (total, text) = (total.checked_add(millis).ok_or("too large")?, rest);
        if text.is_empty() {
            return Ok(Duration::from_millis(total));
        }
    }
}
