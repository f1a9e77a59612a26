//! The order of the net changes of a transaction that has recorded nothing.

use super::support::World;

const TABLE: &str =
    "create table t (id int primary key, u int unique); create publication p for all tables
    insert into t values (1, 1), (2, 2), (3, 3)";

#[tokio::test(start_paused = true)]
async fn values_are_released_before_they_are_taken() {
    let mut world = World::unrecorded(TABLE).await;
    let text = "delete from t where id = 3; update t set u = 3 where id = 2; \
                update t set u = 2 where id = 1; insert into t values (0, 1)";
    let expected = ["D t K(3|<null>)", "U t N(2|3)", "U t N(1|2)", "I t N(0|1)"];
    assert_eq!(world.changes_of(text).await, expected);
}

#[tokio::test(start_paused = true)]
async fn one_update_of_a_cycle_becomes_a_delete_and_an_insert() {
    let mut world = World::unrecorded(TABLE).await;
    let text = "update t set u = -u; update t set u = -u % 3 + 1";
    let expected = ["D t K(3|<null>)", "U t N(2|3)", "U t N(1|2)", "I t N(3|1)"];
    assert_eq!(world.changes_of(text).await, expected);
}

#[tokio::test(start_paused = true)]
async fn only_the_net_change_of_a_row_is_sent() {
    let mut world = World::unrecorded(TABLE).await;
    let text = "insert into t values (4, 4); delete from t where id in (1, 4); \
                insert into t values (1, 9); update t set id = 5 where id = 2";
    assert_eq!(world.changes_of(text).await, ["D t K(2|<null>)", "U t N(1|9)", "I t N(5|2)"]);
    let undone = "insert into t values (6, 6); delete from t where id = 6";
    assert!(world.messages_of(undone).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn expressions_predicates_and_nulls_decide_what_conflicts() {
    let mut world = World::unrecorded(
        "create table e (id int primary key, a text, live bool); create unique index on e (lower(a)) where live
         create table n (id int primary key, a int unique nulls not distinct, b int unique)
         insert into e values (1, 'X', false), (2, 'x', true); insert into n values (1, 1, 1), (2, null, null)
         create publication p for all tables",
    )
    .await;
    let text = "update e set live = false where id = 2; update e set live = true where id = 1";
    assert_eq!(world.changes_of(text).await, ["U e N(2|x|f)", "U e N(1|X|t)"]);
    let text = "update n set b = null where id = 1; update n set b = 2 where id = 2";
    assert_eq!(world.changes_of(text).await, ["U n N(1|1|<null>)", "U n N(2|<null>|2)"]);
    let text = "update n set a = 5 where id = 2; update n set a = null where id = 1";
    assert_eq!(world.changes_of(text).await, ["U n N(2|5|2)", "U n N(1|<null>|<null>)"]);
}

#[tokio::test(start_paused = true)]
async fn updates_under_an_exclusion_constraint_cannot_collide() {
    let mut world = World::unrecorded(
        "create table t (id int primary key, r int4range, exclude using gist (r with &&))
         insert into t values (1, '[1,3)'), (2, '[3,5)'); create publication p for all tables",
    )
    .await;
    let text = "update t set r = '[6,8)' where id = 2; update t set r = '[2,4)' where id = 1";
    let expected = ["D t K(2|<null>)", "U t N(1|[2,4))", "I t N(2|[6,8))"];
    assert_eq!(world.changes_of(text).await, expected);
}

#[tokio::test(start_paused = true)]
async fn children_are_deleted_before_and_inserted_after_their_parents() {
    let mut world = World::unrecorded(
        "create table a (id int primary key); create table b (id int primary key references a on delete cascade)
         insert into a values (1); insert into b values (1); create publication p for all tables",
    )
    .await;
    let text = "insert into a values (2); insert into b values (2); delete from a where id = 1";
    assert_eq!(world.changes_of(text).await, ["D b K(1)", "D a K(1)", "I a N(2)", "I b N(2)"]);
}
