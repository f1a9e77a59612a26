//! The console sessions of one node, by token.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ring::digest::{SHA256, digest};

const LIFETIME: Duration = Duration::from_secs(12 * 3_600);
const MAX_IDLE: Duration = Duration::from_secs(30 * 60);
/// A further login ends the role's least recently used session.
const SESSIONS_PER_ROLE: usize = 32;
/// A further login ends the node's least recently used session.
const MAX_SESSIONS: usize = 1_024;

/// What a token stands for.
#[derive(Clone)]
pub(super) struct Grant {
    pub(super) user: String,
    /// The password verifier that the login matched, or the JSON Web Token that it presented.
    pub(super) proof: String,
}

struct Entry {
    grant: Grant,
    created: Instant,
    used: Instant,
}

/// Keyed by the tokens' hashes, so that the time of a lookup reveals nothing about a token.
#[derive(Default)]
pub(super) struct Tokens(BTreeMap<Vec<u8>, Entry>);

impl Tokens {
    pub(super) fn insert(&mut self, token: &str, grant: Grant, now: Instant) {
        let own = self.0.values().filter(|entry| entry.grant.user == grant.user).count();
        let is_role_full = own >= SESSIONS_PER_ROLE;
        if is_role_full || self.0.len() >= MAX_SESSIONS {
            let all =
                self.0.iter().filter(|(_, entry)| !is_role_full || entry.grant.user == grant.user);
            if let Some(oldest) =
                all.min_by_key(|(_, entry)| entry.used).map(|(key, _)| key.clone())
            {
                self.0.remove(&oldest);
            }
        }
        self.0.insert(hash(token), Entry { grant, created: now, used: now });
    }

    /// Looks up an unexpired token, and restarts its idle time.
    pub(super) fn get(&mut self, token: &str, now: Instant) -> Option<Grant> {
        let entry = self.0.get_mut(&hash(token))?;
        if now >= entry.created + LIFETIME || now >= entry.used + MAX_IDLE {
            return None;
        }
        entry.used = now;
        Some(entry.grant.clone())
    }

    pub(super) fn remove(&mut self, token: &str) {
        self.0.remove(&hash(token));
    }
}

fn hash(token: &str) -> Vec<u8> {
    digest(&SHA256, token.as_bytes()).as_ref().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(user: &str) -> Grant {
        Grant { user: user.into(), proof: String::new() }
    }

    #[test]
    fn sessions_end_when_idle_or_old() {
        let (mut tokens, start) = (Tokens::default(), Instant::now());
        tokens.insert("idle", grant("a"), start);
        tokens.insert("busy", grant("a"), start);
        assert!(tokens.get("idle", start + MAX_IDLE).is_none());
        let mut ages = (1..100).map(|step| MAX_IDLE / 2 * step);
        assert_eq!(ages.find(|age| tokens.get("busy", start + *age).is_none()), Some(LIFETIME));
    }

    #[test]
    fn sessions_are_bounded_and_one_role_cannot_evict_another() {
        let (mut tokens, now) = (Tokens::default(), Instant::now());
        tokens.insert("first", grant("root"), now);
        let names = (0..=MAX_SESSIONS).map(|number| number.to_string());
        names.clone().for_each(|name| tokens.insert(&name, grant("app"), now));
        assert!(tokens.get("first", now).is_some());
        assert_eq!(tokens.0.len(), 1 + SESSIONS_PER_ROLE);
        names.for_each(|name| tokens.insert(&format!("other {name}"), grant(&name), now));
        assert_eq!(tokens.0.len(), MAX_SESSIONS);
    }
}
