//! The stored form of a text search configuration or dictionary.

use prost::Message;
use sql_catalog::descriptor::text_search::{SearchDictionary, SearchObject};

use super::index::{StorageOption, decode_options, encode_options};

#[derive(Clone, PartialEq, Message)]
pub(super) struct StoredSearchObject {
    #[prost(message, repeated, tag = "1")]
    mappings: Vec<Mapping>,
    /// Zero for a configuration.
    #[prost(uint32, tag = "2")]
    template: u32,
    #[prost(message, repeated, tag = "3")]
    options: Vec<StorageOption>,
}

#[derive(Clone, PartialEq, Message)]
struct Mapping {
    #[prost(uint32, tag = "1")]
    token_type: u32,
    #[prost(uint32, repeated, tag = "2")]
    dictionaries: Vec<u32>,
}

pub(super) fn encode(object: &SearchObject) -> StoredSearchObject {
    match object.clone() {
        SearchObject::Configuration(mappings) => {
            let mapping = |(token_type, dictionaries)| Mapping { token_type, dictionaries };
            let mappings = mappings.into_iter().map(mapping).collect();
            StoredSearchObject { mappings, ..StoredSearchObject::default() }
        }
        SearchObject::Dictionary(SearchDictionary { template, options }) => {
            StoredSearchObject { mappings: Vec::new(), template, options: encode_options(&options) }
        }
    }
}

pub(super) fn decode(stored: StoredSearchObject) -> SearchObject {
    let StoredSearchObject { mappings, template, options } = stored;
    if template == 0 {
        let mappings = mappings.into_iter().map(|it| (it.token_type, it.dictionaries));
        return SearchObject::Configuration(mappings.collect());
    }
    SearchObject::Dictionary(SearchDictionary { template, options: decode_options(options) })
}
