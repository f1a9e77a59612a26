//! Tests of the store's file and the membership.

use super::*;
use crate::real::os_rng;

#[test]
fn a_damaged_file_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let mut file = StoreFile::open(directory.path(), &*os_rng().unwrap()).unwrap();
    let members = BTreeMap::from([("127.0.0.1:1".parse().unwrap(), file.store_id())]);
    let membership = Membership::number(7, members);
    file.join(NodeId(1), membership.clone()).unwrap();
    file.founded().unwrap();
    let again = StoreFile::open(directory.path(), &*os_rng().unwrap()).unwrap();
    assert_eq!(again.state(), &StoreState::Founded(NodeId(1), membership));

    let path = directory.path().join("meridian.store");
    let whole = std::fs::read(&path).unwrap();
    for index in 0..whole.len() {
        let mut bytes = whole.clone();
        bytes[index] ^= 1;
        std::fs::write(&path, &bytes).unwrap();
        assert!(StoreFile::open(directory.path(), &*os_rng().unwrap()).is_err(), "byte {index}");
        std::fs::write(&path, &whole[..index]).unwrap();
        assert!(StoreFile::open(directory.path(), &*os_rng().unwrap()).is_err(), "cut at {index}");
    }
}

#[test]
fn advertised_address_is_used_unless_proxied() {
    let at = |port: u16| Address::Ip(([127, 0, 0, 1], port).into());
    let mut known = Membership::number(7, BTreeMap::from([(at(1), 11), (at(2), 12)]));
    let door = at(102);
    known.members.get_mut(&NodeId(2)).unwrap().address = door;
    // Repeating the advertised address changes nothing.
    assert!(!known.record_address(NodeId(2), at(2)));
    assert!(known.record_address(NodeId(3), at(3)));
    let mut known = Membership::from_proto(known.to_proto()).unwrap();
    assert_eq!(
        known.addresses(),
        BTreeMap::from([1, 2, 3].map(|id| (
            NodeId(id),
            at(match id {
                2 => 102,
                id => id as u16,
            })
        )))
    );
    assert_eq!(known.advertised().addresses()[&NodeId(2)], at(2));
    assert!(known.record_address(NodeId(2), at(22)) && known.addresses()[&NodeId(2)] == at(22));
    // Founders are never forgotten: a late founder bootstraps from the list.
    assert!(known.forget(NodeId(3)) && !known.forget(NodeId(1)));
    assert_eq!(known.founder(12), Some(NodeId(2)));
}

#[test]
fn the_parents_of_a_new_store_are_synced() {
    let root = tempfile::tempdir().unwrap();
    let root = root.path().canonicalize().unwrap();
    let synced = file::create_durably(&root.join("a/store")).unwrap();
    assert_eq!(synced[..2], [root.join("a"), root]);
}
