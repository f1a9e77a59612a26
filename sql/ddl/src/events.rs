//! What event triggers learn about a statement. The session calls their functions, because DDL
//! cannot run statements (DDL-4).

mod identify;

use std::collections::BTreeSet;

use sql_catalog::descriptor::event_trigger::EventTrigger;
use sql_catalog::descriptor::policy::PG_POLICY;
use sql_catalog::descriptor::publication::{
    self, PG_PUBLICATION, PG_PUBLICATION_NAMESPACE, PG_PUBLICATION_REL,
};
use sql_catalog::descriptor::unscoped::NO_SCHEMA;
use sql_catalog::descriptor::{Descriptor, TableId};
use sql_catalog::system::is_temporary_schema;
use sql_catalog_store::store::event_triggers::{Address, Journal};
use sql_functions::address::{CLASS, NAMESPACE, Object, TRIGGERS, TYPE, objects_in};
use sql_parse::{AlterAction, AlterPublicationAction, Ddl, TEMPORARY_SCHEMA};
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use crate::catalog::Catalog;
use crate::{command_tag, lookup, publications};

type Row = Vec<Datum>;

/// A statement for which event triggers fire.
pub struct Command {
    /// Its tag.
    pub tag: String,
    /// The object that it names, if that existed before.
    existing: Option<Address>,
    /// The list of publications before it. That list is written only at the commit.
    publications: Option<Descriptor>,
    /// The journal of the statement whose function runs this one.
    outer: Option<Box<Journal>>,
}

/// What a statement has done.
pub struct Report {
    /// The rows of `pg_event_trigger_ddl_commands`.
    pub commands: Vec<Row>,
    /// The rows of `pg_event_trigger_dropped_objects`.
    pub dropped: Vec<Row>,
}

/// Returns the command that a statement is, if any event trigger fires for it.
#[txn::boxed]
pub async fn command(cx: &mut CatalogEditor<'_>, change: &Ddl) -> SqlResult<Option<Command>> {
    let Some(tag) = command_tag::of(change) else { return Ok(None) };
    let command = Command { tag, existing: None, publications: None, outer: None };
    Ok((!command.triggers(cx).await?.is_empty()).then_some(command))
}

async fn publication_list(cx: &mut CatalogEditor<'_>) -> SqlResult<Option<Descriptor>> {
    Catalog::of(cx).descriptor(NO_SCHEMA, publication::DESCRIPTOR_NAME).await
}

/// Looks up the object that a statement names, for the statements whose journal may not show it.
async fn named_object(cx: &mut CatalogEditor<'_>, change: &Ddl) -> SqlResult<Option<Address>> {
    use sql_parse::{AlterDomain, AlterPolicy, AlterSequence, AlterTable, AlterTrigger, AlterType};
    use sql_parse::{CreateTableAs, CreateTrigger, CreateView, Refresh};
    let found = match change {
        Ddl::AlterTable(AlterTable { name, .. })
        | Ddl::AlterSequence(AlterSequence { name, .. })
        | Ddl::CreateTable(sql_parse::CreateTable { name, .. })
        | Ddl::CreateTableAs(CreateTableAs { name, .. })
        | Ddl::CreateView(CreateView { name, .. })
        | Ddl::Refresh(Refresh { name, .. }) => {
            cx.find_object(name).await?.map(|it| (CLASS, it.oid))
        }
        Ddl::AlterType(AlterType { name, .. }) | Ddl::AlterDomain(AlterDomain { name, .. }) => {
            lookup::resolve(cx, |it| it.find_type(name)).await?.map(|it| (TYPE, it.id.0))
        }
        Ddl::AlterTrigger(AlterTrigger { name, table, .. })
        | Ddl::CreateTrigger(CreateTrigger { name, table, .. }) => {
            cx.find_table(table).await?.and_then(|it| Some((TRIGGERS, it.trigger(name)?.oid)))
        }
        Ddl::AlterPolicy(AlterPolicy { name, table, .. }) => {
            cx.find_table(table).await?.and_then(|it| {
                Some((PG_POLICY, it.row_security.policies[it.row_security.position(name)?].oid))
            })
        }
        Ddl::AlterSchema(alter) => {
            Catalog::of(cx).schema(&alter.name).await?.map(|it| (NAMESPACE, it))
        }
        Ddl::AlterPublication(alter) => {
            let mut all = publications::all(cx).await?.into_iter();
            all.find(|it| it.name == alter.name).map(|it| (PG_PUBLICATION, it.oid))
        }
        _ => None,
    };
    Ok(found.map(|(class, oid)| (class, oid, 0)))
}

/// Returns the objects in `one` that `other` lacks.
fn only_in(one: Option<&Descriptor>, other: Option<&Descriptor>) -> Vec<Address> {
    let kept: BTreeSet<(u32, u32)> = other.into_iter().flat_map(objects_in).collect();
    let objects = one.into_iter().flat_map(objects_in).filter(|it| !kept.contains(it));
    objects.map(|(class, oid)| (class, oid, 0)).collect()
}

/// Returns the objects and columns that the statement has dropped, the named ones first.
fn dropped_objects(journal: &Journal) -> Vec<Address> {
    let mut all: Vec<Address> =
        journal.schemas.iter().map(|(_, oid)| (NAMESPACE, *oid, 0)).collect();
    for (old, new) in journal.descriptors.values() {
        if let Some((old, new)) = old.as_ref().zip(new.as_ref()) {
            let columns = old.columns().iter().filter(|column| !column.hidden);
            let gone = columns.filter(|column| new.columns().iter().all(|it| it.id != column.id));
            all.extend(gone.map(|column| (CLASS, old.id.0, i32::from(column.id.0))));
        }
        all.extend(only_in(old.as_ref(), new.as_ref()));
    }
    all.sort_by_key(|address| !journal.named.contains(address));
    all
}

/// Returns the column that ALTER TABLE has renamed.
fn renamed_column(journal: &Journal, table: u32) -> Option<i32> {
    let (old, new) = journal.descriptors.get(&TableId(table))?;
    let mut pairs = old.as_ref()?.columns().iter().zip(new.as_ref()?.columns());
    pairs.find(|(old, new)| old.name != new.name).map(|(_, new)| i32::from(new.id.0))
}

/// Returns a schema's name as event triggers see it.
fn shown_schema(schema: Option<&str>) -> Datum {
    let temporary = schema.filter(|name| is_temporary_schema(name)).map(|_| TEMPORARY_SCHEMA);
    temporary.or(schema).map_or(Datum::Null, Datum::text)
}

fn shown_identity(object: &Object) -> Datum {
    Datum::text(match object.schema().filter(|name| is_temporary_schema(name)) {
        Some(schema) => object.identity.replace(schema, TEMPORARY_SCHEMA),
        None => object.identity.clone(),
    })
}

fn command_row((class, oid, column): Address, tag: &str, object: &Object) -> Row {
    vec![
        Datum::Oid(class),
        Datum::Oid(oid),
        Datum::Int4(column),
        Datum::text(tag),
        Datum::text(object.kind.as_str()),
        shown_schema(object.schema().filter(|_| object.has_own_schema())),
        shown_identity(object),
        Datum::Bool(false),
    ]
}

fn dropped_row(address: Address, object: &Object, journal: &Journal) -> Row {
    let texts =
        |all: Vec<String>| Datum::Array(all.iter().map(|name| shown_schema(Some(name))).collect());
    let schema = object.schema().filter(|_| address.0 != PG_PUBLICATION_REL);
    let name = object.names.last().filter(|_| object.has_name && address.2 == 0);
    vec![
        Datum::Oid(address.0),
        Datum::Oid(address.1),
        Datum::Int4(address.2),
        Datum::Bool(journal.named.contains(&address)),
        Datum::Bool(journal.dependents.contains(&address)),
        Datum::Bool(schema.is_some_and(is_temporary_schema)),
        Datum::text(object.kind.as_str()),
        shown_schema(schema),
        name.map_or(Datum::Null, |name| Datum::text(name.as_str())),
        shown_identity(object),
        texts(object.address_names()),
        texts(object.arguments.clone().unwrap_or_default()),
    ]
}

impl Command {
    /// Returns the triggers that fire for the command now, in the order of their names.
    #[txn::boxed]
    pub async fn triggers(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Vec<EventTrigger>> {
        let all = cx.open.catalog.event_triggers(&mut cx.open.txn).await?;
        let all = all.iter().filter_map(|object| Some(object.event_trigger()?.1));
        Ok(all
            .filter(|it| it.fires(&self.tag, cx.session.settings.is_replica()))
            .cloned()
            .collect())
    }

    /// Starts to record the statement's changes.
    #[txn::boxed]
    pub async fn begin(&mut self, cx: &mut CatalogEditor<'_>, change: &Ddl) -> SqlResult<()> {
        if self.tag.starts_with("ALTER") {
            self.existing = named_object(cx, change).await?;
        } else if let Ddl::CreateSchema(create) = change {
            self.existing = new_schema(cx, create).await?;
        }
        self.publications = publication_list(cx).await?;
        self.outer = cx.open.catalog.replace_journal(Some(Box::default()));
        Ok(())
    }

    /// Stops recording, also after the statement has failed.
    pub fn end(&mut self, cx: &mut CatalogEditor<'_>) -> Box<Journal> {
        cx.open.catalog.replace_journal(self.outer.take()).unwrap_or_default()
    }

    /// Describes the changes of a statement that has succeeded.
    #[txn::boxed]
    pub async fn report(
        &self,
        cx: &mut CatalogEditor<'_>,
        change: &Ddl,
        mut journal: Box<Journal>,
    ) -> SqlResult<Report> {
        if let Some(list) = publication_list(cx).await? {
            journal.descriptors.insert(list.id, (self.publications.clone(), Some(list)));
        }
        let (before, after): (Vec<_>, Vec<_>) = journal.descriptors.values().cloned().unzip();
        let [before, after] = [before, after].map(|all| Vec::from_iter(all.into_iter().flatten()));
        let gone = dropped_objects(&journal);
        // These statements remove parts without a search for dependents.
        if matches!(change, Ddl::AlterPublication(_) | Ddl::AlterDomain(_)) {
            journal.named.extend(&gone);
        } else if journal.named.is_empty() && self.tag.starts_with("DROP") {
            journal.named.extend(gone.last());
        }
        let objects = identify::all(cx, &before, &journal.schemas, &gone).await?;
        let dropped =
            objects.iter().map(|(address, it)| dropped_row(*address, it, &journal)).collect();

        let granted = match change {
            Ddl::Grant(sql_parse::Grant(it)) | Ddl::Revoke(sql_parse::Revoke(it)) => {
                command_tag::granted_kind(it)
            }
            Ddl::DefaultPrivileges(it) => Some(it.on.strip_suffix('S').unwrap_or(&it.on)),
            _ => None,
        };
        if let Some(kind) = granted {
            let mut row = vec![Datum::Null; 8];
            (row[3], row[4]) =
                (Datum::text(self.tag.as_str()), Datum::text(kind.to_ascii_uppercase()));
            row[7] = Datum::Bool(false);
            return Ok(Report { commands: vec![row], dropped });
        }
        let mut commands = Vec::new();
        for (tag, address) in self.steps(cx, change, &journal).await? {
            let found = identify::all(cx, &after, &[], &[address]).await?;
            commands.extend(found.iter().map(|(_, object)| command_row(address, &tag, object)));
        }
        Ok(Report { commands, dropped })
    }

    /// Returns the commands that PostgreSQL would run for the statement, each with its object.
    async fn steps(
        &self,
        cx: &mut CatalogEditor<'_>,
        change: &Ddl,
        journal: &Journal,
    ) -> SqlResult<Vec<(String, Address)>> {
        let versions = || journal.descriptors.values();
        let created: Vec<Address> =
            versions().flat_map(|(old, new)| only_in(new.as_ref(), old.as_ref())).collect();
        let own =
            |all: &[Address]| all.iter().map(|it| (self.tag.clone(), *it)).collect::<Vec<_>>();
        let of_class = |classes: &[u32]| {
            own(&created.iter().copied().filter(|it| classes.contains(&it.0)).collect::<Vec<_>>())
        };
        let members = || of_class(&[PG_PUBLICATION_REL, PG_PUBLICATION_NAMESPACE]);
        Ok(match change {
            _ if self.tag.starts_with("DROP") => Vec::new(),
            _ if journal.subject.is_some() => own(journal.subject.as_slice()),
            Ddl::CreatePublication(_) => [members(), of_class(&[PG_PUBLICATION])].concat(),
            Ddl::AlterPublication(alter) => match alter.action {
                AlterPublicationAction::Add(_) | AlterPublicationAction::Set(_) => members(),
                AlterPublicationAction::Drop(_) => Vec::new(),
                _ => own(self.existing.as_slice()),
            },
            Ddl::AlterTable(alter)
                if matches!(alter.actions[..], [AlterAction::RenameColumn { .. }]) =>
            {
                let column = |(class, oid, _)| Some((class, oid, renamed_column(journal, oid)?));
                own(self.existing.and_then(column).as_slice())
            }
            Ddl::AlterTable(_) => with_parts(journal, own(self.existing.as_slice())),
            _ if self.tag.starts_with("ALTER") && self.existing.is_some() => {
                own(self.existing.as_slice())
            }
            Ddl::CreateSchema(create) => {
                let schema = new_schema(cx, create).await?.filter(|_| self.existing.is_none());
                let new =
                    versions().filter_map(|(old, new)| new.as_ref().filter(|_| old.is_none()));
                let elements = new.map(|it| {
                    (format!("CREATE {}", it.object_kind().keyword()), (CLASS, it.id.0, 0))
                });
                own(schema.as_slice()).into_iter().chain(elements).collect()
            }
            Ddl::Refresh(_) => own(named_object(cx, change).await?.as_slice()),
            // IF NOT EXISTS or IF EXISTS has skipped the statement.
            _ if versions().all(|(_, new)| new.as_ref().is_none_or(is_publication_list)) => {
                Vec::new()
            }
            Ddl::CreateTable(_) => {
                with_parts(journal, own(named_object(cx, change).await?.as_slice()))
            }
            _ => {
                let changed = versions()
                    .filter_map(|(_, new)| new.as_ref().filter(|it| !is_publication_list(it)));
                let changed =
                    changed.flat_map(objects_in).map(|(class, oid)| (class, oid, 0)).next();
                // A partitioned table's index or policy is older than those of its partitions.
                let first = created.iter().copied().min_by_key(|it| it.1);
                own(named_object(cx, change).await?.or(first).or(changed).as_slice())
            }
        })
    }
}

fn is_publication_list(object: &Descriptor) -> bool {
    object.name == publication::DESCRIPTOR_NAME
}

async fn new_schema(
    cx: &mut CatalogEditor<'_>,
    create: &sql_parse::CreateSchema,
) -> SqlResult<Option<Address>> {
    let name = match (&create.name, &create.owner) {
        (Some(name), _) | (None, Some(sql_parse::RoleSpec::Named(name))) => name.clone(),
        (None, Some(sql_parse::RoleSpec::Session)) => {
            cx.session.identity.session_name(cx.session.settings.present()).to_owned()
        }
        (None, _) => cx.session.identity.name(cx.session.settings.present()).to_owned(),
    };
    Ok(Catalog::of(cx).schema(&name).await?.map(|oid| (NAMESPACE, oid, 0)))
}

/// Surrounds a table's command with those for its new sequences and, if the table is new, for its
/// indexes and foreign keys.
fn with_parts(journal: &Journal, table: Vec<(String, Address)>) -> Vec<(String, Address)> {
    let new = journal.descriptors.values().filter(|(old, _)| old.is_none());
    let new: Vec<_> = new.filter_map(|(_, new)| new.as_ref()?.relation()).collect();
    let step = |tag: &str, oid| (tag.to_owned(), (CLASS, oid, 0));
    let sequences =
        |tag| new.iter().filter(|it| it.sequence().is_some()).map(move |it| step(tag, it.id.0));
    let indexes = new.iter().flat_map(|it| &it.indexes).filter(|index| !index.name.is_empty());
    let referring = new.iter().filter(|it| !it.foreign_keys.is_empty());
    sequences("CREATE SEQUENCE")
        .chain(table)
        .chain(indexes.map(|index| step("CREATE INDEX", index.oid)))
        .chain(referring.map(|it| step("ALTER TABLE", it.id.0)))
        .chain(sequences("ALTER SEQUENCE"))
        .collect()
}
