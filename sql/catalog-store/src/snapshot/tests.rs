use sql_catalog::CatalogView;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::{Descriptor, TableId};
use sql_catalog::system::KEY_COMMENT;
use sql_testing::TestCatalog;

use super::{CommentKey, Key, Records, Snapshot};
use crate::comments::{Comment, PG_CLASS, PG_CONSTRAINT};

/// Returns a table with the indexes `t_pkey`, `t_c_key` and `t_b_c`, and the check `t_d_check`.
fn table(id: u32, schema: &str, name: &str) -> Descriptor {
    let mut table = Descriptor::from(TestCatalog::new().table(None, "t").unwrap().unwrap());
    table.id = TableId(id);
    table.schema = schema.to_owned();
    table.name = name.to_owned();
    table
}

fn found(snapshot: &Snapshot, key: Key<'_>) -> Vec<u32> {
    snapshot.find(key).iter().map(|object| object.id.0).collect()
}

#[test]
fn each_key_finds_its_descriptors() {
    let mut child = table(20_002, "b", "child");
    let relation = child.relation_mut().unwrap();
    relation.family.parents.push(TableId(20_000));
    relation.indexes.clear();
    let parent = table(20_000, "a", "t");
    let index_oid = parent.indexes()[1].oid;
    let snapshot = Snapshot::from_iter([child, parent]);
    assert_eq!(found(&snapshot, Key::Name("a", "t")), [20_000]);
    assert_eq!(found(&snapshot, Key::Name("b", "t")), []);
    assert_eq!(found(&snapshot, Key::Name("a", "t_pkey")), []);
    assert_eq!(found(&snapshot, Key::Index("a", "t_b_c")), [20_000]);
    assert_eq!(found(&snapshot, Key::Schema("b")), [20_002]);
    assert_eq!(found(&snapshot, Key::Constraint("a", "t_c_key")), [20_000]);
    assert_eq!(found(&snapshot, Key::Constraint("a", "t_b_c")), []);
    assert_eq!(found(&snapshot, Key::Constraint("b", "t_d_check")), [20_002]);
    assert_eq!(found(&snapshot, Key::Part(index_oid)), [20_000]);
    assert_eq!(found(&snapshot, Key::Linked(TableId(20_000))), [20_002]);
}

#[test]
fn a_change_leaves_earlier_values_as_they_were() {
    let before = Snapshot::from_iter([table(20_000, "a", "t"), table(20_001, "a", "u")]);
    let mut after = before.clone();
    assert!(after.is_same(&before));
    after.insert(table(20_000, "b", "renamed"));
    after.remove(TableId(20_001));
    assert!(!after.is_same(&before));
    assert_eq!(found(&before, Key::Schema("a")), [20_000, 20_001]);
    assert_eq!(found(&after, Key::Schema("a")), []);
    assert_eq!(found(&after, Key::Name("b", "renamed")), [20_000]);
    after.remove(TableId(20_000));
    assert_eq!((after.count(), after.index.size(), after.bytes()), (0, 0, 0));
}

#[test]
fn a_constraint_comment_has_one_place_wherever_it_is_stored() {
    let mut snapshot = Snapshot::default();
    let key = |place| CommentKey { place, is_own: true };
    let comment = |class, text: &str| Some(Comment { class, text: text.to_owned() });
    snapshot.set_comment(key((7, 0)), comment(PG_CONSTRAINT, "check"));
    snapshot.set_comment(key((8, 0)), comment(PG_CLASS, "table"));
    snapshot.set_comment(key((8, 2)), comment(PG_CLASS, "column"));
    assert_eq!(snapshot.comment((7, KEY_COMMENT)).unwrap().text, "check");
    assert_eq!(snapshot.comment((7, 0)), None);
    assert_eq!(snapshot.comment((8, KEY_COMMENT)), None);
    assert_eq!(Vec::from_iter(snapshot.comments(Some(8)).into_keys()), [(8, 0), (8, 2)]);
    snapshot.set_comment(key((7, 0)), None);
    assert_eq!(snapshot.comments(None).len(), 2);
}

#[test]
fn the_spans_of_a_feed_ascend_and_omit_the_roles() {
    for database in [DatabaseId::FIRST, DatabaseId(20_000)] {
        let spans = Records::of(database).spans();
        assert!(spans.is_sorted_by(|a, b| a.end <= b.start), "{spans:?}");
        assert!(!spans.iter().any(|span| span.contains(&sql_records::keys::roles())));
    }
}
