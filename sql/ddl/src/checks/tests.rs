//! Runs the checks on snapshots that the tests build.

use std::sync::Arc;

use sql_catalog::descriptor::family::{
    Bound, BoundValue, Child, KeyPart, KeySource, Partitioning, Strategy,
};
use sql_catalog::descriptor::foreign_key::{
    ForeignKeyDescriptor, ReferenceDescriptor, ReferentialAction,
};
use sql_catalog::descriptor::roles::{Membership, Role, RoleOptions, Roles};
use sql_catalog::descriptor::{
    ColumnDescriptor, ColumnId, Deferral, Descriptor, FIRST_INDEX, IndexDescriptor, RelationKind,
    TableDescriptor, TableId,
};
use sql_catalog_store::snapshot::Snapshot;
use sql_parse::{Ddl, Statement};
use sql_statement::context::roles::authority::CurrentRole;
use sql_values::error::SqlResult;
use sql_values::types::{Datum, SqlType};

use super::roles::{Actor, MemberChange};
use super::{Objects, dependents, family, foreign_key, partition};
use crate::change::Table;

const ID: ColumnId = ColumnId(1);

impl Objects for Snapshot {
    fn get(&self, id: TableId) -> Option<Descriptor> {
        Snapshot::get(self, id).cloned()
    }
}

/// Returns the SQLSTATE and the message of a failure, or "ok".
fn outcome<T>(result: SqlResult<T>) -> String {
    result
        .map_or_else(|error| format!("{} {}", error.state.as_str(), error.message), |_| "ok".into())
}

fn range(from: i32, to: i32) -> Bound {
    let edge = |value| vec![BoundValue::Value(Datum::Int4(value))];
    Bound::Range(edge(from), edge(to))
}

/// Tables with the columns `id int PRIMARY KEY` and `note text`, each named by one letter.
struct Tables(Snapshot);

fn id(name: char) -> TableId {
    TableId(20_000 + u32::from(name))
}

impl Tables {
    fn new(names: &str) -> Tables {
        let table = |name: char| {
            let key = ColumnDescriptor {
                not_null: true,
                ..ColumnDescriptor::new(ID, "id", SqlType::Int4)
            };
            let columns = vec![key, ColumnDescriptor::new(ColumnId(2), "note", SqlType::Text)];
            let table =
                TableDescriptor::new(id(name), "public", &name.to_string(), RelationKind::Table);
            let mut table = table.with_columns(columns);
            let index = IndexDescriptor::new(
                FIRST_INDEX,
                id(name).0 + 1_000,
                format!("{name}_pkey"),
                vec![(ID, false)],
            );
            table.indexes.push(IndexDescriptor {
                unique: true,
                constraint: true,
                primary: true,
                ..index
            });
            Descriptor::from(table)
        };
        Tables(names.chars().map(table).collect())
    }

    fn table(&self, name: char) -> Table {
        self.0.table(id(name)).unwrap()
    }

    fn edit(&mut self, name: char, change: impl FnOnce(&mut TableDescriptor)) {
        let mut table = Arc::unwrap_or_clone(self.table(name));
        change(&mut table);
        self.0.insert(table.into());
    }

    fn inherit(&mut self, child: char, parent: char) {
        let link = Child { table: id(child), bound: None, is_leaving: false };
        self.edit(parent, |it| it.family.children.push(link));
        self.edit(child, |it| it.family.parents.push(id(parent)));
    }

    fn attach(&mut self, child: char, parent: char, bound: Bound) {
        let strategy =
            if matches!(bound, Bound::Hash { .. }) { Strategy::Hash } else { Strategy::Range };
        let key = vec![KeyPart { of: KeySource::Column(ID), ty: SqlType::Int4 }];
        self.edit(parent, |it| {
            it.family.partitioning = Some(Partitioning { strategy, key, has_key_order: false });
            it.family.add_partition(id(child), bound);
        });
        self.edit(child, |it| {
            it.family.parents.push(id(parent));
            it.family.is_partition = true;
        });
    }

    fn refer(&mut self, from: char, to: char) {
        let key = ForeignKeyDescriptor {
            oid: id(from).0 + 2_000,
            name: format!("{from}_fkey"),
            columns: vec![ID],
            target: id(to),
            target_columns: vec![ID],
            target_index: self.table(to).indexes[0].oid,
            match_full: false,
            on_delete: ReferentialAction::NoAction,
            set_columns: Vec::new(),
            on_update: ReferentialAction::NoAction,
            deferral: Deferral::Never,
            validated: true,
            parent: None,
        };
        let reference = ReferenceDescriptor { oid: key.oid, table: id(from), columns: vec![ID] };
        self.edit(to, |it| it.references.push(reference));
        self.edit(from, |it| it.foreign_keys.push(key));
    }

    /// Checks the action of an ALTER TABLE, which `text` continues.
    fn alter(&self, text: &str) -> String {
        let parsed = sql_parse::parse(&format!("alter table {text}")).unwrap();
        let Statement::Ddl(change) = &parsed[0].statement else { panic!("{text}") };
        let change: &Ddl = change;
        let Ddl::AlterTable(alter) = change else { panic!("{text}") };
        let table = self.table(alter.name.name.chars().next().unwrap());
        let key = if table.is_partitioned() { &[ID][..] } else { &[] };
        outcome(family::check_action(&self.0, &table, &alter.actions[0], alter.only, key))
    }
}

#[test]
fn a_new_parent_makes_no_cycle_and_has_no_column_that_the_child_lacks() {
    let mut tables = Tables::new("abcdx");
    for (child, parent) in [('b', 'a'), ('c', 'a'), ('d', 'b'), ('d', 'c')] {
        tables.inherit(child, parent);
    }
    assert_eq!(tables.0.tables_below(id('a')), ['b', 'c', 'd'].map(id));
    tables.edit('x', |it| drop(it.columns.pop()));
    let inherit = |child, parent| {
        outcome(family::check_new_parent(&tables.0, &tables.table(parent), &tables.table(child)))
    };
    assert_eq!(inherit('d', 'a'), "ok");
    assert_eq!(inherit('a', 'x'), "ok");
    assert_eq!(inherit('a', 'd'), "42P07 circular inheritance not allowed");
    assert_eq!(inherit('b', 'a'), "42P07 relation \"a\" would be inherited from more than once");
    assert_eq!(inherit('x', 'a'), "42804 child table is missing column \"note\"");
    assert!(family::is_inherited_from_outside(&tables.0, id('b'), "note"));
    assert!(!family::is_inherited_from_outside(&tables.0, id('a'), "note"));
}

#[test]
fn an_action_keeps_a_family_alike() {
    let mut tables = Tables::new("abpq");
    tables.inherit('b', 'a');
    tables.attach('q', 'p', range(0, 10));
    for (text, expected) in [
        ("a drop note", "ok"),
        ("b add more int", "ok"),
        ("b drop note", "42P16 cannot drop inherited column \"note\""),
        ("b rename note to n", "42P16 cannot rename inherited column \"note\""),
        ("only a add more int", "42P16 column must be added to child tables too"),
        (
            "a add n int generated always as identity",
            "42P16 cannot recursively add identity column to table that has child tables",
        ),
        ("a add if not exists id int generated always as identity", "ok"),
        ("a add n serial", "ok"),
        ("p add n int generated always as identity", "ok"),
        ("q add more int", "42809 cannot add column to a partition"),
        ("q alter id drop not null", "42P16 column \"id\" is marked NOT NULL in parent table"),
        ("only p alter id set not null", "ok"),
        ("only p alter note set not null", "42P16 constraint must be added to child tables too"),
    ] {
        assert_eq!(tables.alter(text), expected, "{text}");
    }
    assert!(tables.alter("p drop id").ends_with("part of the partition key of relation \"p\""));
}

#[test]
fn a_new_partition_stays_apart_from_its_siblings() {
    let mut tables = Tables::new("pabdhi");
    tables.attach('d', 'p', Bound::Default);
    tables.attach('b', 'p', range(20, 30));
    tables.attach('a', 'p', range(0, 10));
    tables.attach('i', 'h', Bound::Hash { modulus: 4, remainder: 1 });
    let add = |parent, bound| {
        outcome(partition::check_apart(&tables.0, &tables.table(parent), "n", &bound))
    };
    assert_eq!(add('p', range(10, 20)), "ok");
    assert_eq!(add('p', range(10, 21)), "42P17 partition \"n\" would overlap partition \"b\"");
    assert!(add('p', Bound::Default).ends_with("conflicts with existing default partition \"d\""));
    assert_eq!(add('h', Bound::Hash { modulus: 8, remainder: 2 }), "ok");
    assert!(
        add('h', Bound::Hash { modulus: 8, remainder: 5 }).ends_with("overlap partition \"i\"")
    );
    assert!(add('h', Bound::Hash { modulus: 6, remainder: 0 }).ends_with("next larger modulus"));
}

#[test]
fn only_a_free_table_with_the_same_columns_is_attached() {
    let mut tables = Tables::new("pqrabwx");
    tables.attach('q', 'p', range(0, 10));
    tables.attach('r', 'q', range(0, 5));
    tables.inherit('b', 'a');
    tables.edit('w', |it| it.columns[1].name = "other".into());
    let attach = |child, parent| {
        outcome(partition::check_attachable(&tables.0, &tables.table(parent), &tables.table(child)))
    };
    assert_eq!(attach('x', 'p'), "ok");
    assert_eq!(attach('r', 'p'), "42809 \"r\" is already a partition");
    assert_eq!(attach('p', 'q'), "42P07 circular inheritance not allowed");
    assert_eq!(attach('a', 'p'), "42809 cannot attach inheritance parent as partition");
    assert_eq!(attach('b', 'p'), "42809 cannot attach inheritance child as partition");
    assert_eq!(
        attach('w', 'p'),
        "42804 table \"w\" contains column \"other\" not found in parent \"p\""
    );
}

#[test]
fn indexes_are_complete_once_each_level_has_its_part() {
    let mut tables = Tables::new("pqr");
    tables.attach('q', 'p', range(0, 10));
    tables.attach('r', 'q', range(0, 5));
    for (child, parent) in [('q', 'p'), ('r', 'q')] {
        assert!(!partition::has_complete_indexes(&tables.0, &tables.table('p')));
        let whole = tables.table(parent).indexes[0].oid;
        tables.edit(child, |it| it.indexes[0].parent = Some(whole));
    }
    assert!(partition::has_complete_indexes(&tables.0, &tables.table('p')));
}

#[test]
fn a_foreign_key_needs_a_unique_key_of_a_comparable_type() {
    let table = Tables::new("t").table('t');
    assert_eq!(foreign_key::referred(&table, &[]).unwrap(), (vec![ID], table.indexes[0].oid));
    for (columns, state) in
        [(&["note"][..], "42830"), (&["id", "id"], "42830"), (&["none"], "42703")]
    {
        let columns: Vec<String> = columns.iter().map(|name| (*name).to_owned()).collect();
        assert!(outcome(foreign_key::referred(&table, &columns)).starts_with(state), "{columns:?}");
    }
    let types = |from| outcome(foreign_key::check_types("k", (&table, &[from]), (&table, &[ID])));
    assert_eq!(types(ID), "ok");
    assert_eq!(types(ColumnId(2)), "42804 foreign key constraint \"k\" cannot be implemented");
}

#[test]
fn foreign_keys_and_children_depend_on_their_table() {
    let mut tables = Tables::new("tabpqh");
    tables.inherit('h', 't');
    tables.attach('q', 'p', range(0, 10));
    for (from, to) in [('a', 't'), ('p', 'a'), ('t', 'p')] {
        tables.refer(from, to);
    }
    let shown = |found: Vec<dependents::Dependent>| -> Vec<String> {
        let path = ["public".to_owned()];
        found.iter().map(|(it, is_reported)| format!("{} {is_reported}", it.noun(&path))).collect()
    };
    let of_table = |name| shown(dependents::of_table(&tables.0, &tables.table(name)));
    assert_eq!(of_table('t'), ["constraint a_fkey on table a true", "table h true"]);
    assert_eq!(of_table('p'), ["constraint t_fkey on table t true", "table q false"]);
    let of_key = dependents::of_index(&tables.0, &tables.table('a'), FIRST_INDEX, &[]);
    assert_eq!(shown(of_key), ["constraint p_fkey on table p true"]);
    let truncated = foreign_key::referring_tables(&tables.0, &[tables.table('t')]);
    assert!(truncated.iter().map(|table| table.id).eq(['a', 'p', 'q'].map(id)));
    let keys = foreign_key::keys_with(&tables.0, id('t'), "id");
    assert!(keys.iter().map(|(_, key)| key.name.as_str()).eq(["t_fkey", "a_fkey"]));
}

const CLERK: u32 = 20_001;
const MANAGER: u32 = 20_002;
const STREAMER: u32 = 20_003;
const ADMIN: u32 = 20_004;
const TEAM: u32 = 20_005;

const PLAIN: RoleOptions = RoleOptions {
    superuser: false,
    inherit: true,
    create_role: false,
    create_db: false,
    login: false,
    replication: false,
    bypass_rls: false,
};

/// `TEAM` is a member of `STREAMER`.
fn roles() -> Roles {
    let mut roles = Roles::default();
    for (oid, name, options) in [
        (CLERK, "clerk", PLAIN),
        (MANAGER, "manager", RoleOptions { create_role: true, ..PLAIN }),
        (STREAMER, "streamer", RoleOptions { replication: true, ..PLAIN }),
        (ADMIN, "admin", RoleOptions { superuser: true, ..PLAIN }),
        (TEAM, "team", PLAIN),
    ] {
        roles.roles.push(Role { oid, name: name.into(), options });
    }
    roles.members.push(Membership { role: STREAMER, member: TEAM, grantor: ADMIN, admin: false });
    roles
}

fn actor(role: u32) -> Actor {
    let bound = Some(Arc::new(roles().authority(role))).filter(|it| !it.is_superuser);
    Actor { role: CurrentRole { role, bound }, stored: Some(Roles::first().with_roles(roles())) }
}

#[test]
fn createrole_gives_no_way_to_a_superuser_or_to_replication() {
    let may = |result: SqlResult<()>| {
        result.map_err(|error| assert_eq!(error.state.as_str(), "42501")).is_ok()
    };
    let clerk = actor(CLERK);
    let manager = actor(MANAGER);
    let admin = actor(ADMIN);
    assert!(may(manager.check_may_make(&PLAIN, "create")) && may(manager.check_may_drop()));
    assert!(!may(clerk.check_may_make(&PLAIN, "create")) && !may(clerk.check_may_drop()));
    for options in [
        RoleOptions { superuser: true, ..PLAIN },
        RoleOptions { replication: true, ..PLAIN },
        RoleOptions { bypass_rls: true, ..PLAIN },
    ] {
        assert!(!may(manager.check_may_make(&options, "alter")));
        assert!(may(admin.check_may_make(&options, "alter")));
    }
    for role in [CLERK, STREAMER, ADMIN, TEAM] {
        assert_eq!(may(manager.check_may_join(role)), role == CLERK);
        assert_eq!(may(manager.check_may_set_defaults(role)), role == CLERK);
        assert_eq!(may(clerk.check_may_set_defaults(role)), role == CLERK);
        assert!(may(admin.check_may_join(role)));
    }
    assert!(
        !may(manager.check_may_give(CLERK, "public")) && may(admin.check_may_give(CLERK, "public"))
    );
    assert!(!may(manager.check_may_create_schemas("shop")));
}

#[test]
fn a_membership_needs_the_admin_option_and_makes_no_cycle() {
    let mut all = roles();
    let mut grant = |by, role, member, option| {
        let change = MemberChange { revokes: false, option, inherit: None, grantor: by };
        outcome(actor(by).change_members(&mut all, "root", &[role], &[member], &change))
    };
    let refusal = "42501 must have admin option on role \"team\"";
    assert_eq!(grant(MANAGER, TEAM, MANAGER, false), refusal);
    assert_eq!(grant(CLERK, TEAM, MANAGER, false), refusal);
    assert_eq!(grant(ADMIN, TEAM, CLERK, true), "ok");
    assert_eq!(grant(CLERK, TEAM, MANAGER, false), "ok");
    assert_eq!(
        grant(ADMIN, CLERK, STREAMER, false),
        "0LP01 role \"clerk\" is a member of role \"streamer\""
    );
    assert!(all.authority(MANAGER).is_member_of(STREAMER));
}
