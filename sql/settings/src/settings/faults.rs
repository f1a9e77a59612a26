//! The value of `inject_faults`, and the node's permission to use it.

use sql_values::error::{SqlError, SqlResult, SqlState};

use super::Settings;

pub(super) const INJECT_FAULTS: &str = "inject_faults";
const OFF: &str = "off";

/// The probability of each fault at a commit, in parts of [`FaultRates::CERTAIN`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FaultRates {
    /// A serialization failure.
    pub retry: u32,
    /// An unknown outcome.
    pub unknown: u32,
    /// A lost connection.
    pub disconnect: u32,
    /// Selects the sequence of faults.
    pub seed: u64,
}

impl FaultRates {
    /// The probability 1.
    pub const CERTAIN: u32 = 1_000_000_000;

    /// Parses a value. Returns `None` if it injects nothing, and the error's detail if it is invalid.
    pub(super) fn parse(value: &str) -> Result<Option<Self>, String> {
        if ["", OFF].contains(&value) {
            return Ok(None);
        }
        let mut rates = FaultRates::default();
        let mut seen = Vec::new();
        for item in value.split(',').map(str::trim) {
            let (key, number) = item
                .split_once('=')
                .map(|(key, number)| (key.trim(), number.trim()))
                .ok_or_else(|| format!("Expected name=value, but found \"{item}\"."))?;
            let rate = || match number.parse::<f64>() {
                Ok(rate @ 0.0..=1.0) => Ok((rate * f64::from(Self::CERTAIN)).round() as u32),
                _ => Err(format!("\"{key}\" must be a probability from 0 to 1.")),
            };
            match key {
                _ if seen.contains(&key) => return Err(format!("\"{key}\" is given twice.")),
                "retry" => rates.retry = rate()?,
                "unknown" => rates.unknown = rate()?,
                "disconnect" => rates.disconnect = rate()?,
                "seed" => {
                    let invalid =
                        |_| format!("The seed must be an integer from 0 to {}.", u64::MAX);
                    rates.seed = number.parse().map_err(invalid)?;
                }
                _ => return Err(format!("\"{key}\" is not retry, unknown, disconnect or seed.")),
            }
            seen.push(key);
        }
        match rates.retry + rates.unknown + rates.disconnect {
            0 => Ok(None),
            // Rounding the three rates adds at most one part.
            sum if sum <= Self::CERTAIN + 1 => Ok(Some(rates)),
            _ => Err("The probabilities add up to more than 1.".into()),
        }
    }
}

/// Validates a trimmed value in lower case. Every value that injects nothing becomes `off`.
pub(super) fn normalized(value: String) -> Result<String, String> {
    Ok(if FaultRates::parse(&value)?.is_some() { value } else { OFF.into() })
}

impl Settings {
    /// Sets whether the session may inject faults. Fails if it may not, but its startup parameters
    /// ask for them.
    pub fn allow_faults(&mut self, is_allowed: bool) -> SqlResult<()> {
        self.allows_faults = is_allowed;
        let asked = self.start.get(INJECT_FAULTS);
        asked.map_or(Ok(()), |value| self.check_faults_allowed(INJECT_FAULTS, value))
    }

    /// True if the session has set `inject_faults` itself, after it connected.
    pub fn has_assigned_faults(&self) -> bool {
        self.assigned(INJECT_FAULTS).is_some()
    }

    /// Fails with 55000 if a normalized value would inject faults without the node's permission.
    pub(super) fn check_faults_allowed(&self, key: &str, value: &str) -> SqlResult<()> {
        if key != INJECT_FAULTS || value == OFF || self.allows_faults {
            return Ok(());
        }
        let text = "inject_faults requires a node started with --allow-fault-injection";
        Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, text))
    }
}
