//! JSON Web Key Sets (RFC 7517) and the signatures that their keys verify (RFC 7518, RFC 8037).
//!
//! A key's type decides which algorithms it can verify. There is no symmetric type, so a token
//! cannot make a public key serve as an HMAC secret, and no type verifies the algorithm `none`.

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm};
use serde_json::Value;

const MAX_BYTES: usize = 64 << 10;
/// A token without a key ID costs one verification for each key.
const MAX_KEYS: usize = 32;

enum Material {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    /// A point, with the names and the implementation of its curve's only algorithm.
    Curve(Vec<u8>, &'static [&'static str], &'static dyn VerificationAlgorithm),
}

/// A public signature key.
pub(super) struct Key {
    pub(super) id: Option<String>,
    /// The only algorithm that the issuer uses with it.
    algorithm: Option<String>,
    material: Material,
}

/// Parses a key set. Skips keys for encryption and of unknown types, as RFC 7517 asks. An error
/// never quotes the text.
pub(super) fn parse(text: &str) -> Result<Vec<Key>, String> {
    if text.len() > MAX_BYTES {
        return Err(format!("the key set exceeds {MAX_BYTES} bytes"));
    }
    let set: Value = serde_json::from_str(text.trim_start_matches('\u{feff}'))
        .map_err(|why| format!("expected the JSON text of a key set, not its address ({why})"))?;
    let listed = set["keys"].as_array().ok_or("expected an object with the array \"keys\"")?;
    let mut keys = Vec::new();
    for (key, number) in listed.iter().zip(1..) {
        keys.extend(Key::parse(key).map_err(|why| format!("key {number} {why}"))?);
    }
    match keys.len() {
        0 => Err("the set has no RSA, P-256, P-384 or Ed25519 key for signatures".to_owned()),
        1..=MAX_KEYS => Ok(keys),
        _ => Err(format!("the set has more than {MAX_KEYS} keys")),
    }
}

impl Key {
    fn parse(key: &Value) -> Result<Option<Key>, String> {
        if key.get("d").is_some() || key.get("k").is_some() {
            return Err("is private or symmetric: give only public keys".to_owned());
        }
        let verifies = |all: &Vec<Value>| all.iter().any(|operation| operation == "verify");
        if key.get("use").is_some_and(|purpose| purpose != "sig")
            || !key["key_ops"].as_array().is_none_or(verifies)
        {
            return Ok(None);
        }
        let bytes = |name: &str| {
            let text = key[name].as_str().map(|text| text.trim_end_matches('='));
            let decoded = text.and_then(|text| BASE64_URL_SAFE_NO_PAD.decode(text).ok());
            decoded.ok_or_else(|| format!("needs \"{name}\" in base64url"))
        };
        let coordinate = |name: &str, length: usize| match bytes(name)? {
            found if found.len() == length => Ok(found),
            _ => Err(format!("needs {length} bytes in \"{name}\"")),
        };
        // SEC 1 marks an uncompressed point with the byte 4.
        let point = |length| -> Result<Vec<u8>, String> {
            Ok([vec![4], coordinate("x", length)?, coordinate("y", length)?].concat())
        };
        let material = match (key["kty"].as_str(), key["crv"].as_str()) {
            (Some("RSA"), _) => {
                // Some issuers keep a sign byte, which ring refuses.
                let [n, e] = [bytes("n")?, bytes("e")?].map(|number| {
                    number.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<u8>>()
                });
                if !(256..=1_024).contains(&n.len()) {
                    return Err("must have 2,048 to 8,192 bits".to_owned());
                }
                Material::Rsa(RsaPublicKeyComponents { n, e })
            }
            (Some("EC"), Some("P-256")) => {
                Material::Curve(point(32)?, &["ES256"], &signature::ECDSA_P256_SHA256_FIXED)
            }
            (Some("EC"), Some("P-384")) => {
                Material::Curve(point(48)?, &["ES384"], &signature::ECDSA_P384_SHA384_FIXED)
            }
            (Some("OKP"), Some("Ed25519")) => {
                Material::Curve(coordinate("x", 32)?, &["EdDSA", "Ed25519"], &signature::ED25519)
            }
            _ => return Ok(None),
        };
        let text = |name: &str| key[name].as_str().map(str::to_owned);
        Ok(Some(Key { id: text("kid"), algorithm: text("alg"), material }))
    }

    /// Returns whether this key made `signed` with `algorithm`, or `None` if it cannot use that.
    pub(super) fn verify(&self, algorithm: &str, message: &[u8], signed: &[u8]) -> Option<bool> {
        if self.algorithm.as_ref().is_some_and(|only| only != algorithm) {
            return None;
        }
        let verified = match &self.material {
            Material::Rsa(key) => {
                let parameters = match algorithm {
                    "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
                    "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
                    "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
                    "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
                    "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
                    "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
                    _ => return None,
                };
                key.verify(parameters, message, signed)
            }
            Material::Curve(point, names, verifier) if names.contains(&algorithm) => {
                UnparsedPublicKey::new(*verifier, point).verify(message, signed)
            }
            Material::Curve(..) => return None,
        };
        Some(verified.is_ok())
    }
}
