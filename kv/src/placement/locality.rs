//! Where a node is: tiers from the widest to the narrowest, as in `region=eu,zone=a`.

use std::fmt;
use std::str::FromStr;

/// Tiers of a locality at most.
pub const TIERS_MAX: usize = 8;
/// Bytes of a tier at most.
const TIER_BYTES_MAX: usize = 100;

/// A node's location tiers, widest first. Empty if unknown.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Locality(Vec<String>);

/// A locality parse error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ParseLocalityError(String);

impl Locality {
    /// Returns true if the locality includes `tier`, such as `region=eu`.
    pub fn is_in(&self, tier: &str) -> bool {
        self.0.iter().any(|own| own == tier)
    }

    /// The value of the `region` tier.
    pub fn region(&self) -> Option<&str> {
        self.0.iter().find_map(|tier| tier.strip_prefix("region="))
    }

    /// The value of the `zone` tier.
    pub fn zone(&self) -> Option<&str> {
        self.0.iter().find_map(|tier| tier.strip_prefix("zone="))
    }

    /// The tiers, the widest first, each as `region=eu`.
    pub fn tiers(&self) -> &[String] {
        &self.0
    }

    /// Parses a stored locality from any build, treating invalid text as empty.
    pub fn known(text: &str) -> Locality {
        text.parse().unwrap_or_default()
    }
}

impl FromStr for Locality {
    type Err = ParseLocalityError;

    fn from_str(text: &str) -> Result<Self, ParseLocalityError> {
        if text.is_empty() {
            return Ok(Locality::default());
        }
        let tiers: Vec<String> = text.split(',').map(|tier| tier.trim().to_owned()).collect();
        let key = |tier: &str| tier.split_once('=').map_or("", |(key, _)| key).to_owned();
        for (at, tier) in tiers.iter().enumerate() {
            let is_good = tier.split_once('=').is_some_and(|(key, value)| {
                !key.is_empty() && !value.is_empty() && !value.contains('=')
            });
            if !is_good || tier.len() > TIER_BYTES_MAX {
                let text = format!(
                    "\"{tier}\" is not a valid tier: expected a locality such as region=eu,zone=a"
                );
                return Err(ParseLocalityError(text));
            }
            if tiers[..at].iter().any(|other| key(other) == key(tier)) {
                return Err(ParseLocalityError(format!("duplicate tier {}", key(tier))));
            }
        }
        if tiers.len() > TIERS_MAX {
            return Err(ParseLocalityError(format!("a locality has {TIERS_MAX} tiers at most")));
        }
        Ok(Locality(tiers))
    }
}

impl fmt::Display for Locality {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tiers_have_a_key_and_a_value_each() {
        let there = Locality::known("region=eu, zone=a");
        assert_eq!(there.to_string(), "region=eu,zone=a");
        assert!(there.is_in("zone=a") && !there.is_in("zone=b") && !there.is_in("zone"));
        assert_eq!("".parse(), Ok(Locality::default()));
        let long = format!("a={}", "b".repeat(TIER_BYTES_MAX));
        let many: Vec<String> = (0..=TIERS_MAX).map(|tier| format!("t{tier}=x")).collect();
        for bad in ["eu", "region=", "=eu", "a=b,,c=d", "a=b=c", "a=b,a=c", &long, &many.join(",")]
        {
            assert!(bad.parse::<Locality>().is_err(), "{bad}");
        }
    }
}
