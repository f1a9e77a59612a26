//! The result formats that Bind chose for each portal.

use std::collections::BTreeMap;

use crate::pg::codec::frontend::Format;

/// Result formats by portal. An empty list means text, so most portals need no entry.
#[derive(Default)]
pub(super) struct PortalFormats {
    unnamed: Vec<Format>,
    named: BTreeMap<String, Vec<Format>>,
}

impl PortalFormats {
    pub(super) fn get(&self, portal: &str) -> &[Format] {
        match portal {
            "" => &self.unnamed,
            _ => self.named.get(portal).map_or(&[], Vec::as_slice),
        }
    }

    pub(super) fn set(&mut self, portal: &str, formats: &[Format]) {
        let formats = if matches!(formats, [Format::Text]) { &[] } else { formats };
        if portal.is_empty() {
            formats.clone_into(&mut self.unnamed);
        } else if formats.is_empty() {
            self.named.remove(portal);
        } else {
            self.named.insert(portal.to_owned(), formats.to_vec());
        }
    }

    /// Copies the formats into the memory that it has.
    pub(super) fn copy_from(&mut self, other: &PortalFormats) {
        self.unnamed.clone_from(&other.unnamed);
        if !(self.named.is_empty() && other.named.is_empty()) {
            self.named.clone_from(&other.named);
        }
    }

    pub(super) fn clear(&mut self) {
        self.unnamed.clear();
        if !self.named.is_empty() {
            self.named.clear();
        }
    }
}
