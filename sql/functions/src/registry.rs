//! Combines the tables of all function families into the registry.

use std::sync::LazyLock;

use sql_catalog::function::{Builtins, Function, Registry};

use super::{
    acl, address, advisory, aggregate, arguments, arithmetic, array, as_of, binary, bit, cast,
    citext, comparable, comparison, datetime, definition, describe, encoding, enumeration,
    extension, format, fuzzy_match, hash, hstore, information_schema, integral, io, json,
    large_object, lsn, ltree, macaddr, money, monitoring, names, network, notify, numeric,
    operators, ordered_set, overlap, partition, pgcrypto, privilege, random, range, record_image,
    regexp, regs, relation_size, routine, sequence, server, session, similar, size, snapshot,
    statistics, system, system_column, template, text, text_search, timetz, transition, trigger,
    trigonometry, trigram, unaccent, unicode, variance, vector, window,
};
use super::{case_mapping, pattern};

static FAMILIES: &[&[Function]] = &[
    acl::FUNCTIONS,
    address::FUNCTIONS,
    advisory::FUNCTIONS,
    aggregate::FUNCTIONS,
    arithmetic::FUNCTIONS,
    array::FUNCTIONS,
    crate::array_order::FUNCTIONS,
    binary::FUNCTIONS,
    bit::FUNCTIONS,
    case_mapping::FUNCTIONS,
    cast::FUNCTIONS,
    crate::checksum::FUNCTIONS,
    comparable::FUNCTIONS,
    comparison::FUNCTIONS,
    datetime::FUNCTIONS,
    definition::FUNCTIONS,
    crate::statistics_object::FUNCTIONS,
    describe::FUNCTIONS,
    encoding::FUNCTIONS,
    enumeration::FUNCTIONS,
    extension::FUNCTIONS,
    format::FUNCTIONS,
    crate::geometry::FUNCTIONS,
    hash::FUNCTIONS,
    record_image::FUNCTIONS,
    crate::input_check::FUNCTIONS,
    crate::integer_bytes::FUNCTIONS,
    integral::FUNCTIONS,
    large_object::FUNCTIONS,
    lsn::FUNCTIONS,
    macaddr::FUNCTIONS,
    money::FUNCTIONS,
    monitoring::FUNCTIONS,
    names::FUNCTIONS,
    network::FUNCTIONS,
    notify::FUNCTIONS,
    numeric::FUNCTIONS,
    ordered_set::FUNCTIONS,
    overlap::FUNCTIONS,
    partition::FUNCTIONS,
    as_of::FUNCTIONS,
    pgcrypto::FUNCTIONS,
    privilege::FUNCTIONS,
    pattern::FUNCTIONS,
    random::FUNCTIONS,
    range::CONSTRUCTORS,
    range::FUNCTIONS,
    regexp::FUNCTIONS,
    regs::FUNCTIONS,
    relation_size::FUNCTIONS,
    routine::FUNCTIONS,
    sequence::FUNCTIONS,
    similar::FUNCTIONS,
    crate::slots::FUNCTIONS,
    snapshot::FUNCTIONS,
    server::FUNCTIONS,
    session::FUNCTIONS,
    variance::FUNCTIONS,
    information_schema::FUNCTIONS,
    statistics::FUNCTIONS,
    size::FUNCTIONS,
    crate::special::FUNCTIONS,
    system::FUNCTIONS,
    system_column::FUNCTIONS,
    template::FUNCTIONS,
    text::FUNCTIONS,
    timetz::FUNCTIONS,
    transition::FUNCTIONS,
    trigger::FUNCTIONS,
    window::FUNCTIONS,
    trigonometry::FUNCTIONS,
    unicode::FUNCTIONS,
    crate::uuid::FUNCTIONS,
    citext::FUNCTIONS,
    fuzzy_match::FUNCTIONS,
    hstore::FUNCTIONS,
    ltree::FUNCTIONS,
    trigram::FUNCTIONS,
    unaccent::FUNCTIONS,
    crate::xml::FUNCTIONS,
    vector::FUNCTIONS,
];

/// Returns all families, including those generated from type definitions.
pub fn families() -> Vec<&'static [Function]> {
    let families = FAMILIES.iter().chain(json::FUNCTIONS).chain(text_search::FUNCTIONS).copied();
    families.chain([comparison::OF_TYPES.as_slice(), io::SENDERS.as_slice()]).collect()
}

static REGISTRY: LazyLock<Registry> = LazyLock::new(|| {
    Registry::new(Builtins {
        functions: families(),
        operators: vec![
            operators::OPERATORS,
            acl::OPERATORS,
            enumeration::OPERATORS,
            record_image::OPERATORS,
            json::OPERATORS,
            bit::OPERATORS,
            lsn::OPERATORS,
            macaddr::OPERATORS,
            crate::geometry::OPERATORS,
            money::OPERATORS,
            network::OPERATORS,
            range::OPERATORS,
            snapshot::OPERATORS,
            timetz::OPERATORS,
            text_search::OPERATORS,
            citext::OPERATORS,
            hstore::OPERATORS,
            ltree::OPERATORS,
            trigram::OPERATORS,
            vector::OPERATORS,
            &comparison::OPERATORS_OF_TYPES,
        ],
        casts: vec![
            cast::CASTS,
            crate::geometry::CASTS,
            text_search::CASTS,
            citext::CASTS,
            hstore::CASTS,
            vector::CASTS,
        ],
        cast_value: cast,
        output: cast::output,
        argument_names: arguments::argument_names,
        has_added_names: arguments::has_added_names,
        defaults: arguments::defaults,
    })
});

/// The registry: the same for every session and node.
pub fn registry() -> &'static Registry {
    &REGISTRY
}
