//! Finds the functions and expression syntax of PostgreSQL 16 to 18 in a descriptor.

use sql_catalog::descriptor::Descriptor;
use sql_catalog::descriptor::definition::map_provided;
use sql_catalog::descriptor::extension::Provider;
use sql_catalog::function::newer;
use sql_parse::sql_json::has_newer_syntax;

pub(super) fn are_in(table: &Descriptor) -> bool {
    table.definitions().iter().any(|(_, text)| calls_newer_function(text) || has_newer_syntax(text))
}

fn calls_newer_function(text: &str) -> bool {
    let mut is_called = false;
    map_provided(text, |provider, label| {
        is_called |=
            provider == Provider::Core && newer::overloads(label.trim_matches('"')).is_some();
        None
    });
    is_called
}
