use sql_catalog::descriptor::{RelationKind, TableDescriptor};

use super::*;
use crate::store::Access;

fn table(id: u32, name: &str) -> Descriptor {
    TableDescriptor::new(TableId(id), "public", name, RelationKind::Table).into()
}

fn browsing(all: impl IntoIterator<Item = Descriptor>) -> Overlay {
    Overlay { snapshot: Some(all.into_iter().collect()), is_whole: true, ..Overlay::default() }
}

fn enter(overlay: &mut Overlay, object: Descriptor, access: Access) {
    overlay.used.insert(object.id, Used::unacquired(object, access));
}

fn names(overlay: &Overlay) -> Vec<&str> {
    overlay.known().map(|object| object.name.as_str()).collect()
}

#[test]
fn the_transactions_descriptors_hide_those_of_the_snapshot() {
    let mut overlay = browsing([table(20_001, "a"), table(20_002, "b"), table(20_003, "c")]);
    enter(&mut overlay, table(20_002, "renamed"), Access::Acquired);
    overlay.forget_dropped(TableId(20_003));
    assert_eq!(names(&overlay), ["a", "renamed"]);
    let ids = ["a", "b", "c", "renamed"].map(|name| overlay.id_of("public", name));
    assert_eq!(ids, [Some(TableId(20_001)), None, None, Some(TableId(20_002))]);
}

#[test]
fn a_name_means_the_transactions_own_object_before_a_newer_one() {
    let mut overlay = Overlay::default();
    enter(&mut overlay, table(20_001, "t"), Access::Acquired);
    enter(&mut overlay, table(20_002, "t"), Access::Acquired);
    enter(&mut overlay, table(20_003, "t"), Access::Browsed);
    assert_eq!(overlay.id_of("public", "t"), Some(TableId(20_002)));
    overlay.changing.insert(TableId(20_001));
    assert_eq!(overlay.id_of("public", "t"), Some(TableId(20_001)));
}

#[test]
fn a_glance_ends_with_its_statement() {
    let mut overlay = browsing([table(20_001, "a")]);
    enter(&mut overlay, table(20_002, "read"), Access::Acquired);
    overlay.begin_statement();
    assert_eq!(names(&overlay), ["a", "read"]);
    enter(&mut overlay, table(20_003, "pruned"), Access::Glanced);
    overlay.begin_statement();
    assert_eq!(names(&overlay), ["read"]);
}
