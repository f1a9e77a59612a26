//! Operations common to all user-defined types.
//!
//! Like a table, a type has a descriptor, a name and leases. Columns and dependent types embed its
//! definition, so their descriptors are self-contained. Changing a type updates all dependents in
//! one transaction, holding their schema locks.

use sql_catalog::descriptor::definition::ObjectRef;
use sql_catalog::descriptor::{DescriptorKind, TableDescriptor, TableId};
use sql_exec::sink::Notice;
use sql_parse::{Drop, DropDomain, DropType, Name};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::UserType;

use crate::changer::{Done, Run, SchemaChanger, Table};
use crate::errors::{notice, type_exists, undefined_type};
use crate::object_address::ObjectAddress;
use crate::{definition, type_users};

impl Run for DropType {
    const NAME: &str = "DROP TYPE";

    async fn run(&self, changer: &mut SchemaChanger<'_>) -> SqlResult<Done> {
        Ok(("DROP TYPE".into(), drop_types(changer, &self.0, false).await?))
    }
}

impl Run for DropDomain {
    const NAME: &str = "DROP DOMAIN";

    async fn run(&self, changer: &mut SchemaChanger<'_>) -> SqlResult<Done> {
        Ok(("DROP DOMAIN".into(), drop_types(changer, &self.0, true).await?))
    }
}

async fn drop_types(
    changer: &mut SchemaChanger<'_>,
    drop: &Drop,
    is_domain: bool,
) -> SqlResult<Vec<Notice>> {
    let mut notices = Vec::new();
    let mut doomed = Vec::new();
    for name in &drop.names {
        definition::upgrade_users(changer, &name.name).await?;
        match changer.find_type(name).await? {
            Some(found) if is_domain && !matches!(found.user_type(), Some(UserType::Domain(_))) => {
                let text = format!("\"{}\" is not a domain", name.name);
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text));
            }
            // The schema lock prevents new uses of the type.
            Some(found) => {
                doomed.push(ObjectAddress::Relation(changer.cx.begin_change(found.id).await?))
            }
            None if drop.if_exists => {
                let text = format!("type \"{}\" does not exist, skipping", name.name);
                notices.push(notice(text));
            }
            None if is_domain && changer.cx.find_table(name).await?.is_some() => {
                let text = format!("\"{}\" is not a domain", name.name);
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, text));
            }
            None => return Err(undefined_type(name)),
        }
    }
    notices.extend(changer.drop_all(doomed, drop.cascade).await?);
    Ok(notices)
}

/// Creates the type that `make` builds from a new OID. Its array type gets the next OID.
pub(super) async fn create_made(
    changer: &mut SchemaChanger<'_>,
    name: &Name,
    more: u32,
    make: impl FnOnce(u32, &str) -> SqlResult<UserType>,
) -> SqlResult<()> {
    let schema = changer.target_schema(name).await?;
    if changer.is_named(&schema, &name.name).await? {
        return Err(type_exists(&name.name));
    }
    let oid = changer.allocate(2 + more).await?;
    let kind = DescriptorKind::Type(make(oid, &schema)?);
    let table = TableDescriptor::new(TableId(oid), &schema, &name.name, kind);
    changer.cx.open.catalog.create(&mut changer.cx.open.txn, table)
}

/// Stores the next version of a type and updates everything that uses it.
pub(crate) async fn put_type(
    changer: &mut SchemaChanger<'_>,
    old: &Table,
    ty: UserType,
) -> SqlResult<()> {
    let table = TableDescriptor {
        schema: ty.schema(),
        name: ty.name(),
        kind: DescriptorKind::Type(ty),
        ..(**old).clone()
    };
    changer.put_table(old, table)?;
    type_users::put_users_of_type(changer, ty).await?;
    if ty.name() != old.name {
        let object = ObjectRef::to(old.id);
        definition::follow_rename(changer, object, object, &ty.name()).await?;
    }
    Ok(())
}
