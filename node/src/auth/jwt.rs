//! Verifies JSON Web Tokens (RFC 7519) against the cluster settings `jwt.*`.
//!
//! Keys come only from the setting. The headers with which a token could supply or locate a key are
//! ignored, and no claim is read before the signature has been verified.

use jsonwebtoken::Validation;
use jsonwebtoken::errors::ErrorKind;
use serde_json::Value;
use sql::catalog::descriptor::roles::BOOTSTRAP_NAME;
use sql::cluster_settings::{JWT_AUDIENCE, JWT_CLAIM, JWT_ISSUER, JWT_KEYS, Values};
use sql::error::{SqlError, SqlResult, SqlState};

use super::{jwks, signatures};

/// The claim that names the role unless `jwt.claim` is set.
pub(crate) const DEFAULT_CLAIM: &str = "sub";
/// The longest token.
pub(crate) const MAX_TOKEN_BYTES: usize = 8 << 10;
/// A new token is valid from its issuer's present, which may be this many seconds ahead.
const ISSUER_AHEAD: f64 = 5.0;

/// Refuses a value of `jwt.keys` that could verify no token.
pub(crate) fn check_setting(name: &str, value: &str) -> SqlResult<()> {
    if name != JWT_KEYS.name() {
        return Ok(());
    }
    jwks::parse(value).map(drop).map_err(|why| {
        let text = format!("invalid value for parameter \"{name}\": {why}");
        SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
    })
}

/// Checks that `token` lets its holder log in as `role` at `now`, in Unix seconds. The error is the
/// reason for the audit log.
pub(super) fn verify(
    settings: &Values,
    token: &str,
    role: &str,
    now: f64,
) -> Result<(), &'static str> {
    let required = [&JWT_ISSUER, &JWT_AUDIENCE, &JWT_KEYS];
    let [Some(issuer), Some(audience), Some(keys)] =
        required.map(|setting| setting.text(settings).filter(|text| !text.is_empty()))
    else {
        return Err("jwt.issuer, jwt.audience or jwt.keys is not set");
    };
    let keys = jwks::parse(keys).or(Err("jwt.keys is invalid"))?;
    let claims = verified_claims(&keys, token.trim(), issuer, audience)?;
    let claim = JWT_CLAIM.text(settings).unwrap_or(DEFAULT_CLAIM);
    let has_begun = |start: &Value| start.as_f64().is_some_and(|start| start <= now + ISSUER_AHEAD);
    // Many issuers let users enter any address.
    let is_unverified = |flag: &Value| *flag != true && flag != "true";
    let reason = match claims["exp"].as_f64() {
        None => "JWT without an expiry",
        Some(expiry) if expiry <= now => "expired JWT",
        _ if !claims.get("nbf").is_none_or(has_begun) => "JWT is not valid yet",
        _ if !lists(&claims[claim], role) => "JWT does not name the role",
        _ if claim == "email" && claims.get("email_verified").is_some_and(is_unverified) => {
            "JWT has an unverified email address"
        }
        // Every cluster has this role, and an issuer may let anyone register the name.
        _ if role == BOOTSTRAP_NAME => "root cannot log in with a JWT",
        _ => return Ok(()),
    };
    Err(reason)
}

/// Returns whether a claim is `wanted`, or is an array that contains it.
fn lists(claim: &Value, wanted: &str) -> bool {
    claim == wanted || claim.as_array().is_some_and(|all| all.iter().any(|one| one == wanted))
}

/// Checks the signature, the issuer and the audience.
fn verified_claims(
    keys: &[jwks::Key],
    token: &str,
    issuer: &str,
    audience: &str,
) -> Result<Value, &'static str> {
    const MALFORMED: &str = "the password is not a JWT with a supported algorithm";
    if token.len() > MAX_TOKEN_BYTES {
        return Err("JWT exceeds 8 KiB");
    }
    let header = jsonwebtoken::decode_header(token).or(Err(MALFORMED))?;
    if header.crit.is_some() {
        return Err("JWT needs an unsupported extension");
    }
    let mut validation = Validation::new(header.alg);
    validation.set_issuer(&[issuer]);
    validation.set_audience(&[audience]);
    validation.set_required_spec_claims(&["iss", "aud"]);
    // The library would read the machine's clock. The caller checks the times by the injected one.
    validation.validate_exp = false;
    validation.validate_nbf = false;
    signatures::install();
    let mut reason = "jwt.keys has no key for the JWT's algorithm and key ID";
    for key in keys.iter().filter(|key| key.may_have_signed(&header)) {
        let error = match jsonwebtoken::decode::<Value>(token, &key.public, &validation) {
            Ok(token) => return Ok(token.claims),
            Err(error) => error,
        };
        match error.kind() {
            ErrorKind::InvalidSignature => reason = "JWT has a wrong signature",
            ErrorKind::InvalidIssuer => return Err("JWT of another issuer"),
            ErrorKind::MissingRequiredClaim(name) if name == "iss" => {
                return Err("JWT of another issuer");
            }
            ErrorKind::InvalidAudience | ErrorKind::MissingRequiredClaim(_) => {
                return Err("JWT for another audience");
            }
            _ => return Err(MALFORMED),
        }
    }
    Err(reason)
}
