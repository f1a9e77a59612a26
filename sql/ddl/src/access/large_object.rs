//! The ownership of large objects.

use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::system::LARGE_OBJECT_HEADERS;
use sql_exec::large_object::{Header, span};
use sql_parse::AlterLargeObject;
use sql_statement::context::large_objects::{lock, lock_owned, unlink};
use sql_values::error::SqlResult;

use crate::changer::{Done, Run, SchemaChanger};

/// DROP ROLE stops searching a database once it has found this many objects.
const MAX_REPORTED: usize = 100;

impl Run for AlterLargeObject {
    const NAME: &str = "ALTER LARGE OBJECT";

    async fn run(&self, changer: &mut SchemaChanger<'_>) -> SqlResult<Done> {
        let role = changer.role_of(&self.owner).await?;
        let mut object = lock_owned(&mut changer.cx, self.oid).await?;
        changer.check_may_become(role, &self.owner).await?;
        object.header.rights.give_to(role);
        object.save(&mut changer.cx.open.txn).await?;
        Ok((Self::NAME.into(), Vec::new()))
    }
}

/// Lists large objects that keep a role from being dropped.
pub(super) async fn uses_of_role(
    changer: &mut SchemaChanger<'_>,
    database: DatabaseId,
    role: u32,
) -> SqlResult<Vec<String>> {
    let (mut rest, mut lines) = (span(database, LARGE_OBJECT_HEADERS, None), Vec::new());
    while !rest.is_empty() && lines.len() < MAX_REPORTED {
        for (oid, Header { rights, .. }) in
            Header::list(&mut changer.cx.open.txn, &mut rest).await?
        {
            changer.cx.session.interrupt.spend(1)?;
            let what = if rights.owner == role { "owner of" } else { "privileges for" };
            lines.extend(rights.names(role).then(|| format!("{what} large object {oid}")));
        }
    }
    Ok(lines)
}

/// Gives a role's large objects to `heir`. Without one, deletes them and revokes the role's grants.
pub(super) async fn disown(
    changer: &mut SchemaChanger<'_>,
    role: u32,
    heir: Option<u32>,
) -> SqlResult<()> {
    let cx = &mut changer.cx;
    let mut rest = span(cx.session.engine.database, LARGE_OBJECT_HEADERS, None);
    while !rest.is_empty() {
        for (oid, header) in Header::list(&mut cx.open.txn, &mut rest).await? {
            cx.session.interrupt.spend(1)?;
            if !header.rights.names(role) {
                continue;
            }
            let mut object = lock(cx, oid).await?;
            let rights = &mut object.header.rights;
            match (rights.owner == role, heir) {
                (true, Some(heir)) => rights.give_to(heir),
                (true, None) => {
                    Box::pin(unlink(cx, object)).await?;
                    continue;
                }
                (false, Some(_)) => continue,
                (false, None) => rights.forget(role),
            }
            object.save(&mut cx.open.txn).await?;
        }
    }
    Ok(())
}
