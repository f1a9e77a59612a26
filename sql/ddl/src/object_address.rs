//! Identifies the objects, and parts of objects, that can be dropped.

use sql_catalog::descriptor::definition::Site;
use sql_catalog::descriptor::extension::installed_by;
use sql_catalog::descriptor::foreign_key::ForeignKeyDescriptor;
use sql_catalog::descriptor::routine::RoutineDescriptor;
use sql_catalog::descriptor::trigger::TriggerDescriptor;
use sql_catalog::descriptor::{ColumnId, Descriptor, Header, IndexId, TableDescriptor};
use sql_catalog::system::{check_oid, default_oid, part_oids};
use sql_catalog_store::store::event_triggers::Address;
use sql_functions::address;
use sql_statement::context::roles::authority::name_in_errors;
use sql_values::identifier::quoted_identifier;
use sql_values::types::UserType;

use crate::change::Table;
use crate::columns::column_name;

/// A droppable object.
#[derive(Clone)]
pub(crate) enum ObjectAddress {
    /// A schema, with its oid.
    Schema(String, u32),
    /// An object with its own descriptor.
    Object(Descriptor),
    /// A function: the descriptor of its overloads, and its OID.
    Routine(Descriptor, u32),
    /// A domain's check, by its name.
    DomainCheck(Descriptor, String),
    /// An attribute of a composite type, by its name.
    Attribute(Descriptor, String),
    /// A part of a relation.
    Part(Table, Part),
}

/// A part of a relation.
#[derive(Clone, PartialEq)]
pub(crate) enum Part {
    /// A column.
    Column(ColumnId),
    /// A column's default.
    Default(ColumnId),
    /// A foreign key, by its oid.
    ForeignKey(u32),
    /// An index, or the constraint that it stands for.
    Index(IndexId),
    /// A check, by its name.
    Check(String),

    /// A trigger, by its oid.
    Trigger(u32),
    /// A row security policy, by its oid.
    Policy(u32),
    /// Its entry for a publication: the entry's OID and the publication's name.
    Publication(u32, String),
}

impl ObjectAddress {
    /// Returns the descriptor that is the object or holds it.
    pub(crate) fn descriptor(&self) -> Option<Descriptor> {
        match self {
            ObjectAddress::Schema(..) => None,
            ObjectAddress::Object(owner)
            | ObjectAddress::Routine(owner, _)
            | ObjectAddress::Attribute(owner, _)
            | ObjectAddress::DomainCheck(owner, _) => Some(owner.clone()),
            ObjectAddress::Part(table, _) => Some(table.into()),
        }
    }

    /// Returns whether this is `other` or a part of it.
    pub(crate) fn is_within(&self, other: &ObjectAddress) -> bool {
        match (self, other) {
            (ObjectAddress::Schema(_, a), ObjectAddress::Schema(_, b)) => a == b,
            (_, ObjectAddress::Object(b)) => self.descriptor().is_some_and(|a| a.id == b.id),
            (ObjectAddress::Routine(a, oid), ObjectAddress::Routine(b, other)) => {
                (a.id, oid) == (b.id, other)
            }
            (ObjectAddress::Attribute(a, name), ObjectAddress::Attribute(b, other))
            | (ObjectAddress::DomainCheck(a, name), ObjectAddress::DomainCheck(b, other)) => {
                (a.id, name) == (b.id, other)
            }
            (ObjectAddress::Part(a, part), ObjectAddress::Part(b, other)) if a.id == b.id => {
                match (part, other) {
                    (Part::Default(column), Part::Column(gone)) => column == gone,
                    _ => part == other,
                }
            }
            _ => false,
        }
    }

    /// Returns the object's OID, or its table's if it has none.
    pub(crate) fn oid(&self) -> u32 {
        match self {
            ObjectAddress::Schema(_, oid)
            | ObjectAddress::Routine(_, oid)
            | ObjectAddress::Part(
                _,
                Part::ForeignKey(oid)
                | Part::Trigger(oid)
                | Part::Policy(oid)
                | Part::Publication(oid, _),
            ) => *oid,
            ObjectAddress::Object(owner)
            | ObjectAddress::Attribute(owner, _)
            | ObjectAddress::DomainCheck(owner, _) => owner.id.0,
            ObjectAddress::Part(table, _) => table.id.0,
        }
    }

    /// Returns the object's catalog, OID and column number, if event triggers can name it.
    pub(crate) fn in_catalog(&self) -> Option<Address> {
        let (class, oid) = match self {
            ObjectAddress::Schema(_, oid) => (address::NAMESPACE, *oid),
            ObjectAddress::Object(object) => *address::objects_in(object).first()?,
            ObjectAddress::Part(table, Part::Column(id)) => {
                return Some((address::CLASS, table.id.0, i32::from(id.0)));
            }
            ObjectAddress::Part(table, Part::Default(id)) => {
                (address::ATTRDEF, default_oid(table, *id))
            }
            ObjectAddress::Part(table, Part::Index(id)) => {
                let index = table.index(*id)?;
                (if index.constraint { address::CONSTRAINT } else { address::CLASS }, index.oid)
            }
            ObjectAddress::Part(table, Part::Check(name)) => {
                let at = table.checks.iter().position(|check| check.name == *name)?;
                (address::CONSTRAINT, check_oid(table, at))
            }
            ObjectAddress::Routine(..) | ObjectAddress::Part(..) => {
                let mut all = address::objects_in(&self.descriptor()?).into_iter();
                all.find(|(_, oid)| *oid == self.oid())?
            }
            ObjectAddress::DomainCheck(domain, name) => {
                let mut checks = address::domain_checks(domain).into_iter();
                (address::CONSTRAINT, checks.find(|(_, own)| own == name)?.0)
            }
            ObjectAddress::Attribute(..) => return None,
        };
        Some((class, oid, 0))
    }

    /// Returns the OIDs of the indexes, constraints, triggers and policies that go with the object.
    pub(crate) fn part_oids(&self) -> Vec<u32> {
        match self {
            ObjectAddress::Object(owner) => {
                let mut oids = part_oids(owner);
                if let Some(table) = owner.relation() {
                    let older =
                        (0..table.checks.len()).filter(|at| table.checks[*at].oid.is_none());
                    oids.extend(older.map(|at| check_oid(table, at)));
                    oids.extend(table.triggers.iter().map(|trigger| trigger.oid));
                    oids.extend(table.row_security.policies.iter().map(|policy| policy.oid));
                }
                oids
            }
            ObjectAddress::Part(table, Part::Index(id)) => {
                Vec::from_iter(table.index(*id).map(|index| index.oid))
            }
            ObjectAddress::Part(_, Part::ForeignKey(oid)) => vec![*oid],
            _ => Vec::new(),
        }
    }

    /// Describes the object as PostgreSQL does under this search path.
    pub(crate) fn noun(&self, path: &[String]) -> String {
        let named = |table: &Header, name: &str| match path.contains(&table.schema) {
            true => name.to_owned(),
            false => format!("{}.{name}", table.schema),
        };
        let (table, part) = match self {
            ObjectAddress::Schema(name, _) => return format!("schema {name}"),
            ObjectAddress::Object(table) if let Some(cast) = table.cast() => {
                return cast.label.clone();
            }
            ObjectAddress::Object(table) if let Some((name, _)) = table.event_trigger() => {
                return format!("event trigger {name}");
            }
            ObjectAddress::Object(table) => {
                let kind = table.object_kind().keyword().to_ascii_lowercase();
                let name = match table.user_type() {
                    Some(ty) => named(table, &ty.ty().name()),
                    None if let Some(extension) = installed_by(table) => {
                        extension.name().to_owned()
                    }
                    None => named(table, &quoted_identifier(name_in_errors(table))),
                };
                return format!("{kind} {name}");
            }
            ObjectAddress::Routine(group, oid) => {
                let Some(routine) = group.routine(*oid) else { return String::new() };
                let kind = if routine.is_procedure { "procedure" } else { group.routine_noun() };
                return format!("{kind} {}", shown(&named(group, group.routine_name()), routine));
            }
            ObjectAddress::Attribute(ty, name) => {
                return format!("column {name} of composite type {}", named(ty, &ty.name));
            }
            ObjectAddress::DomainCheck(_, name) => return format!("constraint {name}"),
            ObjectAddress::Part(table, part) => (table, part),
        };
        let of = named(table, &table.name);
        match part {
            Part::Column(id) => format!("column {} of table {of}", column_name(table, *id)),
            Part::Default(id) => {
                format!("default value for column {} of table {of}", column_name(table, *id))
            }
            Part::ForeignKey(oid) => {
                let key = foreign_key(table, *oid).map_or("", |key| key.name.as_str());
                format!("constraint {key} on table {of}")
            }
            Part::Index(id) => match table.maintained().find(|index| index.id == *id) {
                Some(index) if index.constraint => {
                    format!("constraint {} on table {of}", index.name)
                }
                Some(index) => format!("index {}", named(table, &index.name)),
                None => String::new(),
            },

            Part::Check(check) => format!("constraint {check} on table {of}"),
            Part::Publication(_, name) => {
                format!("publication of table {of} in publication {name}")
            }
            Part::Policy(oid) => {
                let name = table.row_security.policy(*oid).map_or("", |policy| &policy.name);
                format!("policy {name} on table {of}")
            }
            Part::Trigger(oid) => {
                let name = trigger(table, *oid).map_or("", |trigger| trigger.name.as_str());
                let kind = table.object_kind().keyword().to_lowercase();
                format!("trigger {name} on {kind} {of}")
            }
        }
    }

    /// Describes the object as a dependency target, naming a constraint's index instead of the
    /// constraint.
    pub(crate) fn noun_as_target(&self, path: &[String]) -> String {
        match self {
            ObjectAddress::Part(table, Part::Index(id)) => {
                let index = table.maintained().find(|index| index.id == *id);
                format!("index {}", index.map_or("", |index| index.name.as_str()))
            }
            other => other.noun(path),
        }
    }
}

pub(crate) fn foreign_key(table: &TableDescriptor, oid: u32) -> Option<&ForeignKeyDescriptor> {
    table.foreign_keys.iter().find(|key| key.oid == oid)
}

pub(crate) fn trigger(table: &TableDescriptor, oid: u32) -> Option<&TriggerDescriptor> {
    table.triggers.iter().find(|trigger| trigger.oid == oid)
}

/// Formats a signature such as `f(integer,text)`.
pub(crate) fn shown(name: &str, routine: &RoutineDescriptor) -> String {
    let mut types = routine.inputs().map(|input| input.ty.name()).collect::<Vec<_>>();
    if routine.operator.is_some() && types.len() == 1 {
        types.insert(0, "NONE".to_owned());
    }
    format!("{name}({})", types.join(","))
}

/// Returns the object that a definition belongs to.
pub(crate) fn defined_at(user: &Descriptor, site: Site) -> ObjectAddress {
    let (table, part) = match (site, user.relation()) {
        (Site::Default(at), Some(table)) => (table, Part::Default(table.columns[at].id)),
        (Site::Generated(at), Some(table)) => {
            let id = table.columns[at].id;
            (
                table,
                table.index_computing(id).map_or(Part::Column(id), |index| Part::Index(index.id)),
            )
        }
        (Site::Check(at), Some(table)) => (table, Part::Check(table.checks[at].name.clone())),
        (Site::Policy(at, _), Some(table)) => {
            (table, Part::Policy(table.row_security.policies[at].oid))
        }
        (Site::Trigger(at), Some(table)) => (table, Part::Trigger(table.triggers[at].oid)),
        (Site::Argument(at, _) | Site::Body(at), _) => {
            return ObjectAddress::Routine(user.clone(), user.routines()[at].oid);
        }
        (Site::DomainCheck(at), _) if let Some(UserType::Domain(domain)) = user.user_type() => {
            let name = domain.get().checks[at].name.to_string();
            return ObjectAddress::DomainCheck(user.clone(), name);
        }
        _ => return ObjectAddress::Object(user.clone()),
    };
    ObjectAddress::Part(table.clone(), part)
}
