//! Migrates the descriptors of earlier releases.

use std::cell::Cell;
use std::sync::Arc;

use bytes::Bytes;
use sql::session::{Session, SqlEngine, resume_jobs};
use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::descriptor::definition::Site;
use sql_catalog::descriptor::family::Child;
use sql_catalog::descriptor::subobject::Subobject;
use sql_catalog::descriptor::{Descriptor, ObjectDefinition, TableId};
use sql_catalog_store::comments::{self, Comment};
use sql_catalog_store::{codec, image};
use sql_values::types::{DomainType, SqlType, UserType};
use txn::db::TxnOptions;
use txn::version::ClusterVersion;
use txn_testing::LocalCluster;

use super::{db, engine, first, ok, pause, rows, session, state, unfinalized};

/// Loads the keys and values that release 9695701 wrote for `version-16.sql`.
async fn old_store() -> Arc<SqlEngine> {
    let bytes = |hex: &str| -> Bytes {
        let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex digits");
        (0..hex.len()).step_by(2).map(byte).collect()
    };
    let cluster = LocalCluster::new();
    let mut txn = db(&cluster).begin(TxnOptions::default());
    for line in include_str!("../../testdata/upgrade/version-16.hex").lines() {
        let (key, value) = line.split_once(' ').expect("a key and a value");
        txn.put(bytes(key), bytes(value)).expect("a small write");
    }
    txn.commit().await.expect("no conflict");
    engine(&cluster)
}

/// Returns a node that has started, and whose migration has yet to bind the definitions.
async fn binding_store() -> Arc<SqlEngine> {
    let engine = old_store().await;
    engine.leases.migration.set_binding(true);
    engine
}

/// Runs `setup`, and stores each descriptor after `edit`, as release 0.3.0 would.
async fn earlier_cluster(setup: &str, edit: impl Fn(&mut Descriptor)) -> Arc<LocalCluster> {
    let cluster = LocalCluster::new();
    ok(&mut session(&engine(&cluster)), setup).await;
    // The first node's leases end.
    pause(20_000).await;
    let mut txn = db(&cluster).begin(TxnOptions::default());
    let span = image::descriptor_span(DatabaseId::FIRST);
    for row in txn.scan(span.start, span.end, 1_000).await.expect("readable") {
        let mut descriptor = codec::decode_table(&row.value).expect("a descriptor");
        edit(&mut descriptor);
        let stored = codec::encode_table(&descriptor);
        let earlier = stored.strip_suffix(&[0xa0, 0x38, 4]).expect("ends with its format");
        txn.put(row.key, Bytes::copy_from_slice(earlier)).expect("a small write");
    }
    txn.commit().await.expect("no conflict");
    cluster
}

async fn migrate(engine: &Arc<SqlEngine>) {
    engine.events.start_storing();
    resume_jobs(engine);
    pause(30_000).await;
}

/// Returns the reports of the migration.
async fn reports(engine: &Arc<SqlEngine>) -> Vec<String> {
    let all = engine.events.recent().await.into_iter();
    all.filter(|event| event.kind == "upgrade").map(|event| event.message).collect()
}

fn place_by_bytes(descriptor: &mut Descriptor) {
    if let Some(by) = descriptor.relation_mut().and_then(|it| it.family.partitioning.as_mut()) {
        by.has_key_order = true;
    }
}

#[tokio::test(start_paused = true)]
async fn a_starting_node_binds_old_definitions() {
    let engine = old_store().await;
    resume_jobs(&engine);
    pause(120_000).await;
    let mut client = session(&engine);
    ok(&mut client, "create function score(int) returns int language sql as 'select 2'").await;
    ok(&mut client, "set timezone = 'Asia/Tokyo'; set datestyle = 'ISO, DMY'").await;
    let insert = "insert into seat default values
        returning n, at = '2024-01-01 00:00+00', day, due(), currency, seen = now()";
    assert_eq!(first(&mut client, insert).await, "1,t,2024-01-02,2024-01-02,USD,t");
    assert_eq!(first(&mut client, "select count(*), max(score) from late").await, "2,1");
    // A session in New York had left the row with n = 7 out of the partial index.
    assert_eq!(state(&mut client, "insert into seat (n) values (7)").await, "23505");
    assert_eq!(state(&mut client, "alter table seat drop constraint seat_pkey").await, "2BP01");
    assert_eq!(first(&mut client, "select label from pg_seclabel").await, "gc.ttlseconds = 77");
    // A table whose index cannot be rebuilt keeps its rows and stays usable.
    ok(&mut client, "drop index twice_once").await;
    assert_eq!(first(&mut client, "select count(*) from twice").await, "2");
}

#[tokio::test(start_paused = true)]
async fn renames_reach_definitions_that_are_not_yet_bound() {
    for change in [
        "alter type mood rename to feeling",
        "alter type mood set schema app",
        "alter type mood rename value 'sad' to 'low'",
        "alter function score rename to rank_of",
    ] {
        let mut client = session(&binding_store().await);
        ok(&mut client, change).await;
        let insert = "insert into seat default values returning n, m";
        assert_eq!(first(&mut client, insert).await, "1,glad", "{change}");
        assert_eq!(first(&mut client, "select count(mood) from late").await, "2", "{change}");
    }
    let mut client = session(&binding_store().await);
    assert_eq!(state(&mut client, "drop function score").await, "2BP01");
}

#[tokio::test(start_paused = true)]
async fn earlier_text_keeps_its_meaning_without_any_step() {
    let setup = "create table t (a text); insert into t values ('Abc'), ('De');
        create schema \"Acme\"; create table \"Acme\".only_here as select 7 as n;
        create view v as select 0::bigint as n, ''::text as s, ''::text as l, '{}'::text[] as a from t;
        create function f() returns int set search_path = \"Acme\" language sql
            as 'select n from only_here'";
    let query = "select count() over () as n, substr(a from 2 for 1) as s,
        public.lower(lag(a, 0) respect nulls over ()) as l,
        array['a'] || ('{b}' collate \"C\") as a from t";
    let cluster = earlier_cluster(setup, |it| match it.name.as_str() {
        "v" => it.set_definition(Site::View, query.to_owned()).expect("a view"),
        "f\0" => it.routines_mut()[0].settings[0].1 = "Acme".to_owned(),
        _ => {}
    })
    .await;
    let mut client = session(&engine(&cluster));
    let found = rows(&mut client, "select n, s, l, a[2] from v order by s").await;
    assert_eq!(found, ["2,b,abc,{b}", "2,e,de,{b}"]);
    assert_eq!(first(&mut client, "select f()").await, "7");
}

/// Queries that earlier releases accepted, each with the value that it had. `CNT` is an aggregate.
const EARLIER_FORMS: [(&str, &str); 24] = [
    ("with w as (select 1 from a join b) select count(*) from w", "4"),
    ("with recursive w as (select 1 as n from a join b union select n from w) table w", "1"),
    ("select CNT() + CNT() from a", "4"),
    ("select count(*) from a join b where p > 10", "2"),
    ("select count(*) from a left join b join b c on false", "2"),
    ("select count(*) from a left join (table b limit 0) e cross join b", "4"),
    ("select count(*) from (select 1 from a join b left join b c) s, a full join b", "32"),
    ("select max(q) from a join b using (x, x)", "100"),
    ("select m from (select * from a join b using (x, x)) s (k, l, m, n)", "10"),
    ("select m from (select j.* from (a join b using (x, x)) j) s (k, l, m, n)", "10"),
    ("select sum(l) from (a full join b using (x, x)) j (k, l)", "6"),
    ("select length(j::text) from (a join b using (x, x, x)) j", "14"),
    ("select sum(m * 100 + l) from (a join a c using (x, p, x, p)) j (k, l, m, n)", "330"),
    (
        "select o from (select * from b c join a join b using (x, x) on c.q = 300) s (k, l, m, n, o)",
        "10",
    ),
    (
        "select count(*) from (select * from (a left join b on false) j (y) left join b using (q, q)) s",
        "2",
    ),
    ("select max(y) from a, (b join lateral (select a.p * 0 + x as y) l on true)", "3"),
    ("select max(j.y) from a t, (b t join lateral (select t.x as y) l on true) j", "3"),
    ("select max(j.y) from a b, (b join lateral (select b.x as y) l on true) j", "3"),
    ("select count(*) from (select 0, p / 10 as k, 1 as k from a group by k) s", "2"),
    ("select max((g).g) from generate_series(1, 7) g", "7"),
    ("select max(h) from (select (g).* from generate_series(1, 8) g (h)) s", "8"),
    ("select (row_to_json(g) ->> 'g')::int from generate_series(5, 5) g", "5"),
    ("select (row_to_json(g.*) ->> 'h')::int from generate_series(6, 6) g (h)", "6"),
    ("select max((r).n) from (select t as r from a t (m, n)) s", "20"),
];

async fn check_earlier_forms(client: &mut Session, as_of: &str) {
    for (n, (query, value)) in EARLIER_FORMS.iter().enumerate() {
        let all = format!("select c, f{n}(), r{n}() from v{n} {as_of}");
        let found = super::run(client, &all).await.map(|lines| lines[0].clone());
        assert_eq!(found.map_err(|it| it.message), Ok([*value; 3].join(",")), "{query} {as_of}");
    }
}

#[tokio::test(start_paused = true)]
async fn queries_that_postgres_refuses_are_respelled() {
    let mut setup = "create table a (x int, p int); insert into a values (1, 10), (2, 20);
        create table b (x int, q int); insert into b values (1, 100), (3, 300);
        create aggregate cnt(*) (sfunc = int8inc, stype = int8, initcond = '0');"
        .to_owned();
    for n in 0..EARLIER_FORMS.len() {
        setup += &format!(
            "create view v{n} as select cnt(*) as c from a, b;
            create function f{n}() returns int8 begin atomic select 0; select cnt(*) from a; end;
            create function r{n}() returns int8 return (select cnt(*) from a);"
        );
    }
    let cluster = earlier_cluster(&setup, |it| {
        let number = it.name.trim_end_matches('\0').get(1..).and_then(|n| n.parse::<usize>().ok());
        let (Some(n), Some(&(site, stored))) = (number, it.definitions().first()) else { return };
        let aggregate =
            stored.split([' ', '(']).find(|word| word.ends_with(".cnt")).expect("a call");
        let query = EARLIER_FORMS[n].0.replace("CNT", aggregate);
        let text = match &it.name[..1] {
            "v" => format!("select ({query})::int8 as c"),
            "f" => format!("select 0;\n select ({query})::int8;"),
            _ => format!("({query})::int8"),
        };
        it.set_definition(site, text).expect("a definition");
    })
    .await;
    let engine = engine(&cluster);
    let mut client = session(&engine);
    check_earlier_forms(&mut client, "").await;
    pause(10_000).await;
    let before = first(&mut client, "select now()").await;
    pause(10_000).await;
    migrate(&engine).await;
    check_earlier_forms(&mut client, "").await;
    check_earlier_forms(&mut client, &format!("as of system time '{before}'")).await;
    for (n, (query, value)) in EARLIER_FORMS.iter().enumerate() {
        // A dump of the view restores, and a statement in the earlier form is refused.
        let shown = first(&mut client, &format!("select pg_get_viewdef('v{n}')")).await;
        assert_eq!(first(&mut client, &shown).await, *value, "{shown}");
        assert_eq!(&state(&mut client, &query.replace("CNT", "cnt")).await[..2], "42", "{query}");
    }
    assert_eq!(reports(&engine).await, [""; 0]);
}

/// Earlier releases found these errors only in the parts of a query that they bound.
#[tokio::test(start_paused = true)]
async fn stored_queries_keep_the_syntax_that_the_binder_never_read() {
    const BODIES: [&str; 4] = [
        "select (with unread as (select 1 from a tablesample foo (1)) select 7)",
        "select (with unread as (select 1 from a for update of public.a) select 7)",
        "select n from x.y.pg_catalog.generate_series(7, 7) n",
        "update a as 'B' set x = \"B\".x returning x",
    ];
    let mut setup = "create table a (x int); insert into a values (7);".to_owned();
    for n in 0..BODIES.len() {
        setup += &format!(
            "create function f{n}() returns int begin atomic update a set x = x returning x; end;"
        );
    }
    let cluster = earlier_cluster(&setup, |it| {
        let number = it.name.trim_end_matches('\0').get(1..).and_then(|n| n.parse::<usize>().ok());
        let (Some(n), Some(&(site, _))) = (number, it.definitions().first()) else { return };
        it.set_definition(site, format!("{};", BODIES[n])).expect("a definition");
    })
    .await;
    let mut client = session(&engine(&cluster));
    for (n, body) in BODIES.iter().enumerate() {
        assert_eq!(first(&mut client, &format!("select f{n}()")).await, "7", "{body}");
        assert_eq!(&state(&mut client, body).await[..2], "42", "{body}");
    }
}

/// The outer view is the older one, so the migration meets it first.
#[tokio::test(start_paused = true)]
async fn earlier_queries_that_read_each_other_are_respelled() {
    let setup = "create table a (x int); insert into a values (1), (2);
        create table t (n int); insert into t values (4), (8), (9);
        create view outer_view as select 0::int8 as c;
        create view inner_view as select l.x from a l join a r on true;
        create or replace view outer_view as select count(*) as c from inner_view join a on true;
        alter table t enable row level security; create role reader; grant select on t to reader;
        create policy p on t using (n <= (select max(c) from outer_view join a on true));
        grant select on a, outer_view to reader";
    let cluster = earlier_cluster(setup, |it| {
        let all = it.definitions().into_iter().filter(|(_, text)| text.contains(" join "));
        for (site, text) in Vec::from_iter(all.map(|(site, text)| (site, text.to_owned()))) {
            assert!(text.contains(" on true"), "{text}");
            it.set_definition(site, text.replace(" on true", "")).expect("a definition");
        }
    })
    .await;
    let engine = engine(&cluster);
    let mut client = session(&engine);
    ok(&mut client, "set role reader").await;
    assert_eq!(first(&mut client, "select sum(n) from t").await, "12");
    migrate(&engine).await;
    assert_eq!(first(&mut client, "select sum(n) from t").await, "12");
    let stored =
        "select count(*) from pg_views where viewname like '%er_view' and definition ~ 'ON .?true'";
    assert_eq!(first(&mut client, stored).await, "2");
    assert_eq!(reports(&engine).await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn the_copies_of_a_domain_keep_the_meaning_of_its_check() {
    let setup = "create domain code as text check (value <> ''); create table t (c code);
        create function f(code) returns text language sql as 'select $1::text'";
    let cluster = earlier_cluster(setup, |it| {
        let edit = |ty: &mut SqlType| {
            let SqlType::Domain(domain) = ty else { return };
            let mut earlier = domain.cloned();
            earlier.checks.to_mut()[0].expr = "public.lower(substr(value from 2)) = 'x'".into();
            *domain = earlier.kept().unwrap();
        };
        it.relation_mut()
            .into_iter()
            .flat_map(|it| &mut it.columns)
            .for_each(|it| edit(&mut it.ty));
        it.routines_mut().iter_mut().flat_map(|it| it.types_mut()).for_each(edit);
    })
    .await;
    let mut client = session(&engine(&cluster));
    for used in ["insert into t values", "select f"] {
        ok(&mut client, &format!("{used} ('aX')")).await;
        assert_eq!(state(&mut client, &format!("{used} ('aY')")).await, "23514", "{used}");
    }
}

#[tokio::test(start_paused = true)]
async fn rows_move_to_their_partitions_once_the_upgrade_is_finalized() {
    let setup = "create table doc (id int generated always as identity, v tsvector, primary key (v, id))
            partition by range (v);
        create table low partition of doc for values from (minvalue) to ('mm');
        create table rest partition of doc default;
        create table note (v tsvector, id int, foreign key (v, id) references doc on delete cascade);
        create function fail() returns trigger language plpgsql as $$ begin raise 'fired'; end $$;
        create trigger keep before delete on doc for each row execute function fail();
        create table narrow (v tsvector) partition by range (v);
        create table narrow_low partition of narrow for values from (minvalue) to ('mm')";
    let cluster = earlier_cluster(setup, place_by_bytes).await;
    let (node, version) = unfinalized(&cluster, ClusterVersion(4));
    let mut client = session(&node);
    let fill = "insert into doc (v) values ('a:1'), ('a'); insert into note select v, id from doc;
        insert into narrow values ('a:1')";
    ok(&mut client, fill).await;
    let placed = "select id, tableoid::regclass, v < 'mm' from doc order by id";
    migrate(&node).await;
    assert_eq!(rows(&mut client, placed).await, ["1,low,f", "2,low,t"]);
    let create = "create table new (v tsvector) partition by range (v)";
    assert_eq!(state(&mut client, create).await, "55000");

    version.activate(ClusterVersion::NEWEST);
    pause(30_000).await;
    assert_eq!(rows(&mut client, placed).await, ["1,rest,f", "2,low,t"]);
    assert_eq!(first(&mut client, "select id from doc where v = 'a:1'").await, "1");
    assert_eq!(first(&mut client, "select count(*) from note").await, "2");
    assert_eq!(state(&mut client, "delete from doc").await, "P0001");
    assert_eq!(state(&mut client, "insert into note values ('b', 9)").await, "23503");
    ok(&mut client, create).await;

    // No partition would hold this table's row, so it stays as it was, and takes no more.
    for write in ["insert into narrow values ('a:2')", "update narrow_low set v = 'a:2'"] {
        assert_eq!(state(&mut client, write).await, "55000", "{write}");
    }
    assert_eq!(first(&mut client, "select count(*) from narrow where v = 'a:1'").await, "1");
    let reports = reports(&node).await;
    assert!(matches!(&reports[..], [only] if only.contains("\"narrow\"")), "{reports:?}");
}

#[tokio::test(start_paused = true)]
async fn earlier_indexes_are_rebuilt_unless_they_hold_duplicates() {
    let setup =
        "create table one (q tsquery primary key, n int); create index on one (n) include (q);
        create table two (q tsquery unique, n int)";
    let cluster = earlier_cluster(setup, |it| {
        for index in it.relation_mut().into_iter().flat_map(|table| &mut table.indexes) {
            (index.canonical_keys, index.stores_include) = (false, false);
        }
    })
    .await;
    let node = engine(&cluster);
    let mut client = session(&node);
    ok(&mut client, "insert into one values ('a:A', 1); insert into two values ('a:A'), ('a:B')")
        .await;
    migrate(&node).await;
    assert_eq!(state(&mut client, "insert into one values ('a:B', 2)").await, "23505");
    assert_eq!(first(&mut client, "select q from one where n = 1").await, "'a':A");
    assert_eq!(first(&mut client, "select count(*) from two").await, "2");
    for write in ["insert into two values ('a:C')", "update two set q = 'a:C'"] {
        assert_eq!(state(&mut client, write).await, "55000", "{write}");
    }
    ok(&mut client, "update two set n = 1; delete from two where q::text = '''a'':B'").await;
    ok(&mut client, "alter table two drop constraint two_q_key, add unique (q)").await;
    assert_eq!(state(&mut client, "insert into two values ('a:C')").await, "23505");
    let mut txn = node.db.begin(TxnOptions::default());
    let all = sql_catalog_store::migration::read(&mut txn, DatabaseId::FIRST).await.unwrap();
    assert!(
        all.iter()
            .flat_map(Descriptor::indexes)
            .all(|it| it.include.is_empty() || it.stores_include)
    );

    // A later start tries nothing again.
    migrate(&engine(&cluster)).await;
    let reports = reports(&node).await;
    assert!(matches!(&reports[..], [only] if only.contains("\"two\"")), "{reports:?}");
}

#[tokio::test(start_paused = true)]
async fn a_table_forgets_the_temporary_child_that_ended() {
    let setup = "create table parent (a int); insert into parent values (1);
        create table whole (a int) partition by list (a);
        create table part partition of whole for values in (1); insert into whole values (1)";
    let cluster = earlier_cluster(setup, |it| {
        let Some(table) = it.relation_mut().filter(|it| it.name != "part") else { return };
        let bound =
            table.is_partitioned().then_some(sql_catalog::descriptor::family::Bound::Default);
        table.family.children.push(Child { table: TableId(99_999), bound, is_leaving: false });
    })
    .await;
    let node = engine(&cluster);
    let mut client = session(&node);
    assert_ne!(state(&mut client, "table parent").await, "00000");
    migrate(&node).await;
    assert_eq!(first(&mut client, "select * from parent, whole").await, "1,1");
    assert_eq!(state(&mut client, "insert into whole values (2)").await, "23514");
}

#[tokio::test(start_paused = true)]
async fn a_check_keeps_its_oid_and_its_comment() {
    let setup = "create table t (a int constraint low check (a > 0) constraint high check (a < 9))";
    let cluster = earlier_cluster(setup, |it| {
        it.relation_mut().into_iter().flat_map(|it| &mut it.checks).for_each(|it| it.oid = None);
    })
    .await;
    let node = engine(&cluster);
    let mut client = session(&node);
    ok(&mut client, "comment on constraint high on t is 'kept'").await;
    migrate(&node).await;
    let high = "select oid, obj_description(oid, 'pg_constraint') from pg_constraint where conname = 'high'";
    let before = first(&mut client, high).await;
    assert!(before.ends_with(",kept"), "{before}");
    ok(&mut client, "alter table t drop constraint low").await;
    assert_eq!(first(&mut client, high).await, before);
}

#[tokio::test(start_paused = true)]
async fn a_derived_oid_that_another_object_has_is_replaced() {
    let setup = "create table a (n int default 1); create table b (n int default 2);
        create table c (n int default 3)";
    let taken = Cell::new(0);
    let cluster = earlier_cluster(setup, |it| {
        let Some(default) = Subobject::all(it).pop() else { return };
        it.subobject_oids.clear();
        match it.name.as_str() {
            "a" => taken.set(default.oid(it)),
            "b" => default.set_oid(it, taken.get()),
            _ => {}
        }
    })
    .await;
    let node = engine(&cluster);
    let mut client = session(&node);
    let oids = "select oid from pg_attrdef order by adrelid";
    let before = rows(&mut client, oids).await;
    assert_eq!(before[0], before[1]);
    migrate(&node).await;
    let after = rows(&mut client, oids).await;
    assert!(!before.contains(&after[0]), "{before:?} became {after:?}");
    assert_eq!(after[1..], before[1..]);
    assert_eq!(first(&mut client, "insert into a default values returning n").await, "1");
}

#[tokio::test(start_paused = true)]
async fn the_comment_of_a_key_leaves_the_place_of_its_indexs_comment() {
    let setup =
        "create table t (a int primary key, b int unique); comment on index t_b_key is 'index'";
    let cluster = earlier_cluster(setup, |_| {}).await;
    let node = engine(&cluster);
    let mut client = session(&node);
    let oid = first(&mut client, "select 't_pkey'::regclass::oid").await.parse().unwrap();
    let mut txn = node.db.begin(TxnOptions::default());
    let comment = Comment { class: comments::PG_CONSTRAINT, text: "key".to_owned() };
    comments::put(&mut txn, DatabaseId::FIRST, (oid, 0), Some(comment)).unwrap();
    txn.commit().await.unwrap();
    migrate(&node).await;
    ok(&mut client, "comment on index t_pkey is 'later'").await;
    let shown = "select coalesce(obj_description(oid, 'pg_constraint'), 'none'),
        obj_description(conindid, 'pg_class') from pg_constraint
        where conrelid = 't'::regclass and contype in ('p', 'u') order by contype";
    assert_eq!(rows(&mut client, shown).await, ["key,later", "none,index"]);
}

#[tokio::test(start_paused = true)]
async fn an_index_build_without_a_job_is_undone() {
    let setup = "create table t (a int); insert into t values (1); create unique index i on t (a)";
    let build = Cell::new([0; 2]);
    let cluster = earlier_cluster(setup, |it| {
        let Some(table) = it.relation_mut() else { return };
        let index = table.indexes.pop().expect("the index");
        build.set([table.id.0, index.id.0]);
        table.building.push(index);
    })
    .await;
    let node = engine(&cluster);
    let mut txn = node.db.begin(TxnOptions::default());
    let prefix = [sql_records::keys::never_written()[0], b'b'];
    let key = prefix.into_iter().chain(build.get().into_iter().flat_map(u32::to_be_bytes));
    txn.put(key.collect::<Bytes>(), Bytes::from_static(&[0])).unwrap();
    txn.commit().await.unwrap();
    let mut client = session(&node);
    assert_eq!(state(&mut client, "insert into t values (1)").await, "23505");
    migrate(&node).await;
    pause(60_000).await;
    assert!(ok(&mut client, "show jobs").await.concat().contains("canceled"));
    ok(&mut client, "insert into t values (1); create index i on t (a)").await;
    assert_eq!(first(&mut client, "select count(*) from t where a = 1").await, "2");
}

#[tokio::test(start_paused = true)]
async fn a_domain_over_an_array_becomes_an_element_unless_a_view_relies_on_it() {
    let setup = "create domain free as int[]; create domain used as int[];
        create table t (x free); create table u (x used);
        insert into t values ('{1,2}'); insert into u values ('{1,2}');
        create view v as select array_ndims(array[x]) from u";
    let cluster = earlier_cluster(setup, |it| {
        let earlier =
            |domain: DomainType| DomainType { is_element: false, ..domain }.kept().unwrap();
        if let Some(ObjectDefinition::Type(UserType::Domain(domain))) = it.definition_mut() {
            *domain = earlier(domain.cloned());
        }
        for column in it.relation_mut().into_iter().flat_map(|table| &mut table.columns) {
            if let SqlType::Domain(domain) = &mut column.ty {
                *domain = earlier(domain.cloned());
            }
        }
    })
    .await;
    let node = engine(&cluster);
    let mut client = session(&node);
    let dimensions = "select array_ndims(array[x]), v.* from t, v";
    assert_eq!(state(&mut client, dimensions).await, "55000");
    migrate(&node).await;
    assert_eq!(first(&mut client, dimensions).await, "1,2");
    for query in ["select array[x] from u", "select array(select x from u)"] {
        assert_eq!(state(&mut client, query).await, "55000", "{query}");
    }
    assert_eq!(first(&mut client, "select array[x::int[]] from u").await, "{{1,2}}");
    assert_eq!(reports(&node).await.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn what_only_a_user_can_change_is_reported() {
    let setup = "set check_function_bodies = off;
        create function area(box) returns float8 language sql as 'select -1::float8';
        create function hidden() returns float8 language sql as $$ select area(box '(0,0),(2,2)') $$;
        create function clear() returns float8 language sql as $$ select public.area(box '(0,0),(2,2)') $$;
        create function moved() returns text language sql as $$ select public.lower('A') $$;
        create table t (a int check (a > 0))";
    let cluster = earlier_cluster(setup, |it| {
        if it.name == "t" {
            it.set_definition(Site::Check(0), "a > (select 0)".to_owned()).expect("a check");
        }
    })
    .await;
    let node = engine(&cluster);
    migrate(&node).await;
    let reports = reports(&node).await;
    let count = |name: &str| reports.iter().filter(|it| it.contains(&format!(".{name:?}"))).count();
    assert_eq!(
        ["area", "hidden", "clear", "moved", "t"].map(count),
        [0, 1, 0, 1, 1],
        "{reports:?}"
    );
    let mut client = session(&node);
    ok(&mut client, "insert into t values (1)").await;
    assert_eq!(state(&mut client, "insert into t values (0)").await, "23514");
}

#[tokio::test(start_paused = true)]
async fn the_stored_value_of_a_removed_setting_can_be_reset() {
    let rename = |descriptor: &mut Descriptor| {
        if let Some(mut roles) = descriptor.roles().cloned() {
            roles.settings[0].name = "compatible_release".into();
            *descriptor = descriptor.clone().with_roles(roles);
        }
    };
    let cluster = earlier_cluster("create role app; alter role app set jit = off", rename).await;
    let root = &mut session(&engine(&cluster));
    let stored = "select count(*) from pg_db_role_setting";
    assert_eq!(first(root, stored).await, "1");
    ok(root, "alter role app reset compatible_release").await;
    assert_eq!(first(root, stored).await, "0");
    assert_eq!(state(root, "alter role app reset compatible_release").await, "42704");
}
