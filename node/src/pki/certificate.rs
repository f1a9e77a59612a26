//! Reads the fields of X.509 certificates. Nothing here verifies a certificate.

use std::net::IpAddr;
use std::time::Duration;

use ring::digest;
use rustls::pki_types::CertificateDer;
use x509_cert::Certificate;
use x509_cert::der::{DateTime, Decode};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{BasicConstraints, SubjectAltName};

use super::PkiError;

/// The fields of a certificate that Meridian uses.
#[derive(Clone, Debug)]
pub struct CertificateInfo {
    /// The subject's distinguished name, in RFC 4514 form.
    pub subject: String,
    /// The issuer's distinguished name, in RFC 4514 form.
    pub issuer: String,
    /// The serial number, big-endian.
    pub serial: Vec<u8>,
    /// The subject's common name.
    pub common_name: Option<String>,
    /// The DNS names and IP addresses among the alternative names.
    pub hosts: Vec<String>,
    /// The URIs among the alternative names.
    pub uris: Vec<String>,
    /// The end of the validity period.
    pub expires: u64,
    /// Whether the certificate may sign others.
    pub is_ca: bool,
}

impl CertificateInfo {
    /// Decodes a certificate.
    pub fn parse(der: &CertificateDer<'_>) -> Result<CertificateInfo, PkiError> {
        let certificate = decode(der)?;
        let fields = certificate.tbs_certificate();
        let mut hosts = Vec::new();
        let mut uris = Vec::new();
        let names = fields.get_extension::<SubjectAltName>().map_err(malformed)?;
        for name in names.into_iter().flat_map(|(_, names)| names.0) {
            match name {
                GeneralName::DnsName(name) => hosts.push(name.to_string()),
                GeneralName::IpAddress(bytes) => hosts.extend(ip_address(bytes.as_bytes())),
                GeneralName::UniformResourceIdentifier(uri) => uris.push(uri.to_string()),
                _ => {}
            }
        }
        let constraints = fields.get_extension::<BasicConstraints>().map_err(malformed)?;
        let common_name = fields.subject().common_name().ok().flatten();
        Ok(CertificateInfo {
            subject: fields.subject().to_string(),
            issuer: fields.issuer().to_string(),
            serial: fields.serial_number().as_bytes().to_vec(),
            common_name: common_name.map(|name| name.value().into_owned()),
            hosts,
            uris,
            expires: fields.validity().not_after.to_unix_duration().as_secs(),
            is_ca: constraints.is_some_and(|(_, constraints)| constraints.ca),
        })
    }
}

pub(super) fn decode(der: &CertificateDer<'_>) -> Result<Certificate, PkiError> {
    Certificate::from_der(der).map_err(malformed)
}

fn malformed(error: x509_cert::der::Error) -> PkiError {
    PkiError(format!("not a valid X.509 certificate ({error})"))
}

fn ip_address(bytes: &[u8]) -> Option<String> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    let address = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from));
    address.ok().map(|address| address.to_string())
}

/// The `tls-server-end-point` channel binding (RFC 5929), which uses the hash function of the
/// certificate's signature. Returns `None` for Ed25519 and RSA-PSS, whose identifiers name none.
pub fn end_point_hash(certificate: &CertificateDer<'_>) -> Option<Vec<u8>> {
    let signature = decode(certificate).ok()?.signature_algorithm().oid.to_string();
    let algorithm = match signature.as_str() {
        // ECDSA, then RSA.
        "1.2.840.10045.4.3.2" | "1.2.840.113549.1.1.11" => &digest::SHA256,
        "1.2.840.10045.4.3.3" | "1.2.840.113549.1.1.12" => &digest::SHA384,
        "1.2.840.10045.4.3.4" | "1.2.840.113549.1.1.13" => &digest::SHA512,
        _ => return None,
    };
    Some(digest::digest(algorithm, certificate).as_ref().to_vec())
}

/// Formats Unix seconds as RFC 3339.
pub fn format_time(seconds: u64) -> String {
    DateTime::from_unix_duration(Duration::from_secs(seconds))
        .map_or_else(|_| seconds.to_string(), |time| time.to_string())
}
