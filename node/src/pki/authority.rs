//! Issues certificates and tokens.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, DnValue,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, SanType,
    SignatureAlgorithm,
};
use rustls::SignatureScheme;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, Signer};
use x509_cert::der::{Tag, Tagged};
use x509_cert::ext::pkix::SubjectKeyIdentifier;
use x509_cert::name::Name;

use super::certificate::{CertificateInfo, decode};
use super::peer::Peer;
use super::token::{Token, TokenId, random_secret};
use super::{PkiError, unix_now};

/// The lifetime of the CA that a cluster creates for itself.
pub const CA_LIFETIME: Duration = Duration::from_secs(3_650 * 86_400);
/// The longest lifetime of a certificate or token.
const MAX_LIFETIME: Duration = Duration::from_secs(36_500 * 86_400);
/// Certificates are backdated for clients whose clocks are behind.
const BACKDATE: Duration = Duration::from_secs(3_600);

/// The common name of [`Credential::placeholder`].
pub(super) const PLACEHOLDER_NAME: &str = "Meridian node without a certificate";

/// A certificate, followed by any intermediates, and its private key.
#[derive(Debug, PartialEq, Eq)]
pub struct Credential {
    /// Never empty.
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
}

impl Credential {
    /// Creates a self-signed CA. Its name is unique, so that two CAs can share a bundle.
    pub fn new_ca(lifetime: Duration) -> Result<Credential, PkiError> {
        let mut params = params(&format!("Meridian CA {}", random_secret(4)?), lifetime)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        Credential::self_signed(&params)
    }

    /// Creates a certificate that nobody trusts, for a node that has no other.
    pub(super) fn placeholder() -> Result<Credential, PkiError> {
        Credential::self_signed(&params(PLACEHOLDER_NAME, CA_LIFETIME)?)
    }

    fn self_signed(params: &CertificateParams) -> Result<Credential, PkiError> {
        let key = new_key()?;
        let certificate = params.self_signed(&key).map_err(PkiError::new)?;
        Ok(Credential { chain: vec![certificate.into()], key: key.into() })
    }

    /// The credential that both ends of a token connection use.
    pub(super) fn of_token(token: &Token) -> Result<Credential, PkiError> {
        let (certificate, key) = token.certificate()?;
        Ok(Credential { chain: vec![certificate], key })
    }
}

/// A CA certificate with its key.
pub struct Authority {
    pub(super) certificate: CertificateDer<'static>,
    pub(super) key: PrivateKeyDer<'static>,
    issuer: Issuer<'static, CaSigner>,
    is_intermediate: bool,
}

impl Authority {
    /// Pairs `key` with its certificate in `bundle`.
    pub(super) fn new(
        bundle: &[CertificateDer<'static>],
        key: PrivateKeyDer<'static>,
    ) -> Result<Authority, PkiError> {
        let signing_key = any_supported_type(&key).map_err(PkiError::new)?;
        let matches = |certificate: &&CertificateDer<'static>| {
            let pair = CertifiedKey::new(vec![(*certificate).clone()], signing_key.clone());
            pair.keys_match().is_ok()
        };
        let Some(certificate) = bundle.iter().find(matches).cloned() else {
            return Err(PkiError::new("the key belongs to no certificate in ca.crt"));
        };
        if !CertificateInfo::parse(&certificate)?.is_ca {
            return Err(PkiError::new("the key's certificate lacks basicConstraints CA:TRUE"));
        }
        let schemes = [
            (SignatureScheme::ECDSA_NISTP256_SHA256, &rcgen::PKCS_ECDSA_P256_SHA256),
            (SignatureScheme::ECDSA_NISTP384_SHA384, &rcgen::PKCS_ECDSA_P384_SHA384),
            (SignatureScheme::RSA_PKCS1_SHA256, &rcgen::PKCS_RSA_SHA256),
            (SignatureScheme::ED25519, &rcgen::PKCS_ED25519),
        ];
        let (signer, algorithm) = schemes
            .into_iter()
            .find_map(|(scheme, algorithm)| {
                Some((signing_key.choose_scheme(&[scheme])?, algorithm))
            })
            .ok_or_else(|| PkiError::new("this type of key cannot sign certificates"))?;
        let decoded = decode(&certificate)?;
        let fields = decoded.tbs_certificate();
        let mut params = CertificateParams::default();
        params.distinguished_name = issuer_name(fields.subject()).ok_or_else(|| {
            PkiError::new(
                "cannot sign for a CA whose name has repeated or unusually encoded attributes: \
                 remove this file, and supply node.crt and node.key",
            )
        })?;
        if let Ok(Some((_, id))) = fields.get_extension::<SubjectKeyIdentifier>() {
            params.key_identifier_method = KeyIdMethod::PreSpecified(id.0.as_bytes().to_vec());
        }
        let public_key = fields.subject_public_key_info().subject_public_key.raw_bytes().to_vec();
        let issuer = Issuer::new(params, CaSigner { signer, algorithm, public_key });
        let is_intermediate = fields.subject() != fields.issuer();
        Ok(Authority { certificate, key, issuer, is_intermediate })
    }

    /// Issues a certificate with a new key to a node or client. Only nodes have `hosts`.
    pub fn issue(
        &self,
        holder: &Peer,
        hosts: &[String],
        lifetime: Duration,
    ) -> Result<Credential, PkiError> {
        let mut params = match holder {
            Peer::Client(role) => params(role, lifetime)?,
            _ => params("Meridian node", lifetime)?,
        };
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if let Some(uri) = holder.uri() {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
            params.subject_alt_names = host_names(hosts)?;
            params.subject_alt_names.push(SanType::URI(uri.try_into().map_err(PkiError::new)?));
        }
        let key = new_key()?;
        let mut chain = vec![params.signed_by(&key, &self.issuer).map_err(PkiError::new)?.into()];
        if self.is_intermediate {
            chain.push(self.certificate.clone());
        }
        Ok(Credential { chain, key: key.into() })
    }

    /// Issues a join token that every node with this CA's key accepts for `ttl`.
    pub(super) fn token(&self, ttl: Duration, is_single_use: bool) -> Result<Token, PkiError> {
        let id = TokenId::new(unix_now() + checked(ttl)?.as_secs(), is_single_use)?;
        Ok(Token::derive(&self.key, id.as_str()).expect("the ID is well formed"))
    }
}

/// P-256, because some PostgreSQL clients do not support Ed25519.
fn new_key() -> Result<KeyPair, PkiError> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(PkiError::new)
}

pub(super) fn checked(lifetime: Duration) -> Result<Duration, PkiError> {
    match lifetime <= MAX_LIFETIME {
        true => Ok(lifetime),
        false => Err(PkiError::new("a certificate or token can last at most 36500 days")),
    }
}

fn params(common_name: &str, lifetime: Duration) -> Result<CertificateParams, PkiError> {
    let now = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(unix_now());
    let mut params = CertificateParams::default();
    (params.not_before, params.not_after) = (now - BACKDATE, now + checked(lifetime)?);
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    Ok(params)
}

/// Validates host names, which may start with `*.`, and IP addresses.
pub(super) fn host_names(hosts: &[String]) -> Result<Vec<SanType>, PkiError> {
    let name = |host: &String| {
        if let Ok(address) = host.parse() {
            return Some(SanType::IpAddress(address));
        }
        ServerName::try_from(host.strip_prefix("*.").unwrap_or(host)).ok()?;
        host.trim_end_matches('.').try_into().ok().map(SanType::DnsName)
    };
    let invalid = |host| PkiError(format!("{host:?} is not a host name or an IP address"));
    hosts.iter().map(|host| name(host).ok_or_else(|| invalid(host))).collect()
}

/// Converts a name without changing its encoding, because verifiers compare the bytes.
fn issuer_name(subject: &Name) -> Option<DistinguishedName> {
    let mut name = DistinguishedName::new();
    for attribute in subject.iter() {
        let text = std::str::from_utf8(attribute.value.value()).ok()?;
        let value = match attribute.value.tag() {
            Tag::Utf8String => DnValue::Utf8String(text.to_owned()),
            Tag::PrintableString => DnValue::PrintableString(text.try_into().ok()?),
            Tag::Ia5String => DnValue::Ia5String(text.try_into().ok()?),
            _ => return None,
        };
        let oid: Vec<u64> = attribute.oid.arcs().map(u64::from).collect();
        name.push(DnType::from_oid(&oid), value);
    }
    (name.iter().count() == subject.len()).then_some(name)
}

/// Signs through rustls, which reads PKCS #1 and SEC 1 keys. rcgen itself reads only PKCS #8.
struct CaSigner {
    signer: Box<dyn Signer>,
    algorithm: &'static SignatureAlgorithm,
    public_key: Vec<u8>,
}

impl rcgen::PublicKeyData for CaSigner {
    fn der_bytes(&self) -> &[u8] {
        &self.public_key
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.algorithm
    }
}

impl rcgen::SigningKey for CaSigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        self.signer.sign(message).map_err(|_| rcgen::Error::RemoteKeyError)
    }
}
