//! Serial numbers, and a node's copy of the cluster's revoked credentials.

use std::collections::BTreeSet;
use std::path::Path;
use std::str::FromStr;
use std::{fmt, fs, io};

use rustls::pki_types::CertificateDer;
use sql::credentials::Revoked;
use tokio::sync::watch;

use super::PkiError;
use super::certificate::CertificateInfo;
use super::files::write_secret;
use super::token::hex;

/// RFC 5280 allows 20 bytes.
const MAX_SERIAL_DIGITS: usize = 40;

/// A certificate's serial number: whole bytes in upper-case hexadecimal, as OpenSSL prints it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Serial(String);

impl Serial {
    /// Reads the serial number of a chain's first certificate.
    pub fn of(chain: Option<&[CertificateDer<'_>]>) -> Option<Serial> {
        let info = CertificateInfo::parse(chain?.first()?).ok()?;
        Some(Serial::from_digits(&hex(&info.serial)))
    }

    fn from_digits(digits: &str) -> Serial {
        let digits = digits.trim_start_matches('0').to_ascii_uppercase();
        let width = digits.len().max(1).next_multiple_of(2);
        Serial(format!("{digits:0>width$}"))
    }
}

impl FromStr for Serial {
    type Err = PkiError;

    /// Accepts either case, colons, and the prefixes `serial=` and `0x`.
    fn from_str(text: &str) -> Result<Serial, PkiError> {
        let text = text.trim().to_ascii_lowercase();
        let digits = text.trim_start_matches("serial=").trim_start_matches("0x").replace(':', "");
        let is_hex = !digits.is_empty() && digits.chars().all(|c| c.is_ascii_hexdigit());
        let serial = is_hex.then(|| Serial::from_digits(&digits));
        serial.filter(|serial| serial.0.len() <= MAX_SERIAL_DIGITS).ok_or_else(|| {
            PkiError::new(
                "expected a serial number of up to 40 hexadecimal digits, as \"meridian cert \
                 serial FILE\" prints it; pg_stat_ssl shows it in decimal",
            )
        })
    }
}

impl fmt::Display for Serial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[derive(Default)]
struct List {
    /// The cluster's count of revocations when the list was read. Zero if it came from the file.
    changes: u64,
    certificates: BTreeSet<String>,
    tokens: BTreeSet<String>,
}

/// The revoked certificates and tokens that a node knows. Clones share the list.
#[derive(Clone, Default)]
pub struct RevocationList(watch::Sender<List>);

impl RevocationList {
    /// Whether a certificate is revoked.
    pub fn has_certificate(&self, serial: &Serial) -> bool {
        self.0.borrow().certificates.contains(&serial.0)
    }

    /// Whether the token with this ID is revoked.
    pub fn has_token(&self, id: &str) -> bool {
        self.0.borrow().tokens.contains(id)
    }

    /// Completes once a certificate is revoked.
    pub async fn wait_for(&self, serial: &Serial) {
        // This value is a sender, so the channel cannot close.
        let _ = self.0.subscribe().wait_for(|list| list.certificates.contains(&serial.0)).await;
    }

    /// The serial numbers of the revoked certificates.
    pub(crate) fn certificates(&self) -> Vec<String> {
        self.0.borrow().certificates.iter().cloned().collect()
    }

    /// The cluster's count of revocations that the list reflects.
    pub(crate) fn changes(&self) -> u64 {
        self.0.borrow().changes
    }

    /// Adopts the cluster's list, unless a concurrent read has delivered a newer one.
    pub(crate) fn adopt(&self, Revoked { changes, certificates, tokens }: Revoked) {
        self.0.send_if_modified(|list| {
            let is_newer = changes > list.changes;
            if is_newer {
                *list = List { changes, certificates, tokens };
            }
            is_newer
        });
    }

    /// Writes the list to a file, with which it applies after a restart without a quorum.
    pub(crate) fn save(&self, path: &Path) -> Result<(), PkiError> {
        let lines: Vec<String> = {
            let list = self.0.borrow();
            let certificates = list.certificates.iter().map(|one| format!("certificate {one}"));
            certificates.chain(list.tokens.iter().map(|id| format!("token {id}"))).collect()
        };
        write_secret(path, &lines.join("\n"))
    }

    /// Reads the file of [`RevocationList::save`], if it exists.
    pub(crate) fn load(&self, path: &Path) -> Result<(), PkiError> {
        let text = match fs::read_to_string(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            text => text.map_err(|why| PkiError::at(path, why))?,
        };
        let names = |kind: &str| -> BTreeSet<String> {
            text.lines().filter_map(|line| line.strip_prefix(kind)).map(str::to_owned).collect()
        };
        let certificates = names("certificate ");
        let tokens = names("token ");
        self.0.send_replace(List { changes: 0, certificates, tokens });
        Ok(())
    }
}
