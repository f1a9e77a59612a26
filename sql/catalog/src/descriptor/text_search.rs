//! User-defined text search configurations and dictionaries. Bound SQL refers to them by OID, as in
//! `'16410'::regconfig`.

use std::collections::BTreeMap;

use sql_values::extension::Extension;
use sql_values::types::SqlType;

use super::definition::map_oid_constants;
use super::{Descriptor, ObjectDefinition};

/// The OID of `pg_ts_config`.
pub const PG_TS_CONFIG: u32 = 3_602;
/// The OID of `pg_ts_dict`.
pub const PG_TS_DICT: u32 = 3_600;

/// The template `simple`.
pub const SIMPLE_TEMPLATE: u32 = 3_727;
/// The template `snowball`.
pub const SNOWBALL_TEMPLATE: u32 = 13_150;
/// The template of the extension `unaccent`.
pub const UNACCENT_TEMPLATE: u32 = 14_301;
/// The OID and name of each dictionary template.
pub const TEMPLATES: [(u32, &str); 3] =
    [(SIMPLE_TEMPLATE, "simple"), (SNOWBALL_TEMPLATE, "snowball"), (UNACCENT_TEMPLATE, "unaccent")];

/// The OIDs of the dictionaries to try for each token type, in order.
pub type Mappings = BTreeMap<u32, Vec<u32>>;

/// A dictionary's template and options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SearchDictionary {
    /// One of [`TEMPLATES`].
    pub template: u32,
    /// The names and values of the options.
    pub options: Vec<(String, String)>,
}

/// The definition that CREATE TEXT SEARCH stores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SearchObject {
    /// A configuration of the default parser.
    Configuration(Mappings),
    /// A dictionary.
    Dictionary(SearchDictionary),
}

impl SearchObject {
    /// Returns `regconfig` or `regdictionary`.
    pub fn reference_type(&self) -> SqlType {
        match self {
            SearchObject::Configuration(_) => SqlType::RegConfig,
            SearchObject::Dictionary(_) => SqlType::RegDictionary,
        }
    }

    /// Returns the OID of the system table that lists it.
    pub fn class(&self) -> u32 {
        match self {
            SearchObject::Configuration(_) => PG_TS_CONFIG,
            SearchObject::Dictionary(_) => PG_TS_DICT,
        }
    }

    /// Returns the OIDs of its dictionaries, or of its template.
    pub fn parts(&self) -> Vec<u32> {
        let mut all: Vec<u32> = match self {
            SearchObject::Configuration(mappings) => mappings.values().flatten().copied().collect(),
            SearchObject::Dictionary(dictionary) => vec![dictionary.template],
        };
        all.sort_unstable();
        all.dedup();
        all
    }

    /// Returns whether `object` is one of its dictionaries, or the extension that provides a part.
    pub fn uses(&self, object: &Descriptor) -> bool {
        self.parts().into_iter().any(|oid| match object.definition() {
            Some(ObjectDefinition::Extension(extension, _)) => {
                Extension::of_oid(oid) == Some(*extension)
            }
            _ => oid == object.id.0,
        })
    }
}

/// Returns the descriptor name for the object that a `regconfig` or `regdictionary` names. Each
/// kind has its own namespace.
pub fn descriptor_name(ty: SqlType, name: &str) -> String {
    format!("{name}\0{}", if ty == SqlType::RegConfig { "tc" } else { "td" })
}

/// Lists the OIDs of the configurations and dictionaries that bound SQL names.
pub fn search_objects_in(text: &str) -> Vec<u32> {
    let mut found = Vec::new();
    map_oid_constants(text, |ty, oid| {
        found.extend(ty.is_search_object().then_some(oid));
        None
    });
    found
}

impl Descriptor {
    /// Returns the name and definition, if this is a text search configuration or dictionary.
    pub fn search_object(&self) -> Option<(&str, &SearchObject)> {
        match self.definition()? {
            ObjectDefinition::TextSearch(object) => Some((self.name.rsplit_once('\0')?.0, object)),
            _ => None,
        }
    }
}
