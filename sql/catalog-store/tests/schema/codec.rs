//! Tests the stored versions of descriptors.

use std::sync::Arc;

use prost::Message;
use sql_catalog::descriptor::database::{Database, DatabaseId};
use sql_catalog::descriptor::family::{Bound, KeyPart, KeySource, Partitioning, Strategy};
use sql_catalog::descriptor::foreign_key::ReferenceDescriptor;
use sql_catalog::descriptor::layout::{Layout, ShadowColumn, Transition};
use sql_catalog::descriptor::logins::RoleLogin;
use sql_catalog::descriptor::rights::{Rights, Securable};
use sql_catalog::descriptor::roles::{
    DefaultRights, Membership, Role, RoleOptions, Roles, StoredSetting,
};
use sql_catalog::descriptor::{
    ColumnId, Descriptor, IndexDescriptor, IndexId, RelationKind, TableDescriptor, TableId,
};
use sql_catalog_store::codec::{check_writable, decode_table, encode_table, read_table};
use sql_values::types::{Datum, SqlType};
use txn::version::{ClusterVersion, NodeVersion, VersionRange};

#[test]
fn a_layout_comes_back() {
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
    }
}

#[test]
fn the_previous_release_refuses_only_the_newest_version() {
    let table = TableDescriptor::new(TableId(16_384), "public", "t", RelationKind::Table).into();
    let previous = NodeVersion::new(VersionRange::new(ClusterVersion(4), ClusterVersion(4)));
    assert!(check_writable(None, &table, &previous).is_ok());
    let mut stored = encode_table(&table).to_vec();
    assert_eq!(stored[0], 23);
    assert!(read_table(&stored, &previous).is_ok());
    stored[0] = 24;
    assert_eq!(read_table(&stored, &previous).unwrap_err().state.as_str(), "55000");
    assert!(read_table(&stored, &NodeVersion::default()).is_ok());
    stored[0] = 25;
    assert!(read_table(&stored, &NodeVersion::default()).is_err());
}

/// Returns a table with 100 partitions, to which 100 foreign keys refer.
fn parent(ty: SqlType) -> Descriptor {
    let mut table = TableDescriptor::new(TableId(16_384), "public", "t", RelationKind::Table);
    let key = vec![KeyPart { of: KeySource::Column(ColumnId(1)), ty }];
    let by = Partitioning { strategy: Strategy::List, key, has_key_order: false };
    table.family.partitioning = Some(by);
    for number in 0..100 {
        let id = TableId(20_000 + number as u32);
        table.family.add_partition(id, Bound::List(vec![Datum::Int4(number)]));
        table.references.push(ReferenceDescriptor { oid: id.0, table: id, columns: Vec::new() });
    }
    table.into()
}

const OTHER: DatabaseId = DatabaseId(30_000);

fn many_roles() -> Descriptor {
    let mut roles = Roles::default();
    let options = RoleOptions {
        superuser: false,
        inherit: true,
        create_role: false,
        create_db: false,
        login: true,
        replication: false,
        bypass_rls: false,
    };
    for oid in 20_000..20_100 {
        roles.roles.push(Role { oid, name: format!("r{oid}"), options });
        roles.members.push(Membership { role: 20_000, member: oid, grantor: 10, admin: false });
        let login = RoleLogin { connection_limit: Some(oid), ..RoleLogin::default() };
        roles.logins.roles.set(oid, Some(login));
        roles.set_schema(&format!("s{oid}"), Rights { owner: oid, grants: None });
        let (kind, grants) = (Securable::Table, Vec::new());
        roles.defaults.push(DefaultRights { role: oid, schema: None, kind, grants });
        let (name, value) = ("work_mem".to_owned(), format!("{oid}kB"));
        roles.settings.push(StoredSetting { database: None, role: Some(oid), name, value });
    }
    roles.elsewhere.insert(OTHER, roles.rights_here());
    Roles::first().with_roles(roles)
}

#[test]
fn long_lists_come_back_also_for_a_reader_that_knows_no_pages() {
    #[derive(Clone, PartialEq, Message)]
    struct Id {
        #[prost(uint32, tag = "1")]
        id: u32,
    }
    for object in [parent(SqlType::Int4), many_roles()] {
        let stored = encode_table(&object);
        assert_eq!((stored[0], decode_table(&stored).unwrap()), (23, object.clone()));
        // With another field in front, the decoder takes the marks for unknown fields too.
        let id = Id { id: object.id.0 }.encode_to_vec();
        let merged = decode_table(&[&stored[..1], &id, &stored[1..]].concat()).unwrap();
        assert_eq!(merged, object);
        for length in 2..100 {
            assert_eq!(decode_table(&stored[..length]).unwrap_err().state.as_str(), "XX001");
        }
    }
}

#[test]
fn a_reader_that_knows_no_pages_finds_all_schemas_of_another_database() {
    #[derive(Clone, PartialEq, Message)]
    struct Database {
        #[prost(uint32, tag = "1")]
        id: u32,
        #[prost(bytes = "vec", repeated, tag = "3")]
        schemas: Vec<Vec<u8>>,
    }
    #[derive(Clone, PartialEq, Message)]
    struct All {
        #[prost(message, repeated, tag = "6")]
        elsewhere: Vec<Database>,
    }
    #[derive(Clone, PartialEq, Message)]
    struct Record {
        #[prost(message, required, tag = "81")]
        all: All,
    }
    let found = Record::decode(&encode_table(&many_roles())[1..]).unwrap().all.elsewhere;
    let counts: Vec<_> = found.iter().map(|it| (it.id, it.schemas.len())).collect();
    assert_eq!(counts, [(OTHER.0, 100)]);
}

#[test]
fn a_new_schema_leaves_the_pages_of_the_others_shared() {
    let decoded = |object: &Descriptor| decode_table(&encode_table(object)).unwrap();
    let old = decoded(&many_roles());
    let old = old.roles().unwrap();
    let mut new = old.seen_from(&Database::new(OTHER, "other"));
    new.set_schema("new", Rights { owner: 20_000, grants: None });
    let new = decoded(&Roles::first().with_roles(new));
    let new = new.roles().unwrap();
    // Only the last page of a list is decoded again.
    assert_eq!(new.elsewhere[&OTHER].schemas.unshared(&old.elsewhere[&OTHER].schemas).len(), 5);
    assert_eq!(new.schemas.unshared(&old.schemas).len(), 4);
    assert_eq!(new.defaults.unshared(&old.defaults).len(), 4);
    assert_eq!(new.settings.unshared(&old.settings).len(), 4);
}

#[test]
fn versions_share_the_pages_whose_values_have_one_type() {
    let decoded = |object: &Descriptor| decode_table(&encode_table(object)).unwrap();
    let old = decoded(&parent(SqlType::Int4)).into_relation().unwrap();
    let mut new = Arc::unwrap_or_clone(old.clone());
    new.family.add_partition(TableId(30_000), Bound::List(vec![Datum::Int4(100)]));
    let new = decoded(&new.into()).into_relation().unwrap();
    assert_eq!(new.family.children.unshared(&old.family.children).len(), 5);
    assert_eq!(new.references.unshared(&old.references).len(), 4);
    // These pages have the same bytes, and their values are widened.
    let wide = decoded(&parent(SqlType::Int8)).into_relation().unwrap();
    assert_eq!(wide.family.children[0].bound, Some(Bound::List(vec![Datum::Int8(0)])));
}
