//! Tests the stored versions of descriptors.

use sql_catalog::descriptor::layout::{Layout, ShadowColumn, Transition};
use sql_catalog::descriptor::logins::Logins;
use sql_catalog::descriptor::roles::Roles;
use sql_catalog::descriptor::{
    ColumnId, Descriptor, IndexDescriptor, IndexId, ObjectDefinition, RelationKind,
    TableDescriptor, TableId,
};
use sql_schema::codec::{check_writable, decode_table, encode_table, read_table};
use txn::version::{ClusterVersion, NodeVersion, VersionRange};

/// Older builds would misread or miss rows, and omit data that the new schema needs.
#[test]
fn a_layout_comes_back_and_earlier_builds_refuse_it() {
    let plain = TableDescriptor::new(TableId(16_384), "public", "t", RelationKind::Table);
    let with = |layout| TableDescriptor { layout, ..plain.clone() };
    let transition = Transition {
        shadow_columns: vec![ShadowColumn { column: ColumnId(4), shown: "c".into() }],
        mark: Some(7),
        moves_rows: true,
        not_null: vec![ColumnId(4)],
        checks: vec![("positive".into(), "a > 0".into())],
        foreign_keys: vec![16_400],
        time_zone: "Asia/Tokyo".into(),
        time: Some(5),
        next_column: 4,
        next_hidden: Some(2_049),
    };
    let indexes = vec![IndexDescriptor::new(IndexId(3), 16_385, "t_pkey", Vec::new())];
    for table in [
        with(Layout { moved: vec![(ColumnId(2), ColumnId(3))], ..Layout::default() }),
        with(Layout { next_hidden: Some(2_050), ..Layout::default() }),
        with(Layout { is_widened: true, ..Layout::default() }),
        with(Layout { change_logs: vec![IndexId(1 << 31)], ..Layout::default() }),
        with(Layout { transition: Some(Box::new(transition)), ..Layout::default() }),
        TableDescriptor { indexes, ..plain.clone() },
    ] {
        let table = Descriptor::from(table);
        let stored = encode_table(&table);
        assert_eq!(decode_table(&stored).unwrap(), table);
        assert!(stored[0] >= 17, "builds before version 17 must refuse {table:?}");
    }
}

#[test]
fn only_descriptors_with_login_settings_need_the_new_version() {
    let [plain, gated] = [None, Some("host all all all reject".to_owned())].map(|rules| {
        let roles = Roles { logins: Logins { rules, ..Logins::default() }, ..Roles::default() };
        Descriptor::object(TableId(1260), "", "roles", ObjectDefinition::Roles(Box::new(roles)))
    });
    let base = ClusterVersion::BASE;
    let previous = NodeVersion::new(VersionRange::new(base, base));
    assert!(read_table(&encode_table(&plain), &previous).is_ok());
    assert!(read_table(&encode_table(&gated), &previous).is_err());

    let current = NodeVersion::new(VersionRange::BUILD);
    assert!(read_table(&encode_table(&gated), &current).is_ok());
    assert!(check_writable(None, &plain, &current).is_ok());
    assert!(check_writable(Some(&gated), &gated, &current).is_ok());
    assert!(check_writable(Some(&plain), &gated, &current).is_err());
    current.activate(ClusterVersion::NEWEST);
    assert!(check_writable(Some(&plain), &gated, &current).is_ok());
}
