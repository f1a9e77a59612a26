//! Tests the mark of a new sequence's state (SEQUENCE-5).

use sql_catalog::descriptor::TableId;
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::sequence::{Mark, SequenceState};
use sql_catalog_store::sequence::{self, Place};

use crate::world::World;

#[tokio::test(start_paused = true)]
async fn only_a_first_reservation_may_use_an_unused_state() {
    let world = World::new().await;
    let place = Place { id: DatabaseId::FIRST.place(TableId(20_000)), is_with_data: true };
    let state = SequenceState { last_value: 1, is_called: false, stamp: 4 };
    let txn = &mut world.begin();
    sequence::put_new(txn, place, state).unwrap();
    assert_eq!(sequence::read_marked(txn, place).await.unwrap(), None);
    assert_eq!(sequence::lock_marked(txn, place, 0).await.unwrap(), None);
    let mark = Mark { version: 3, since: 5 };
    assert_eq!(sequence::lock_marked_or_unused(txn, place, 3).await.unwrap(), Some((state, mark)));

    // After a reservation, only its version of the descriptor is known to be current.
    sequence::put_marked(txn, place, state, Some(mark)).unwrap();
    assert_eq!(sequence::lock_marked_or_unused(txn, place, 2).await.unwrap(), None);
    // After a change, such as ALTER SEQUENCE, none is.
    sequence::put(txn, place, state).unwrap();
    assert_eq!(sequence::lock_marked_or_unused(txn, place, 3).await.unwrap(), None);
}
