//! The ownership of large objects.

use sql_catalog::descriptor::database::DatabaseId;
use sql_catalog::system::LARGE_OBJECT_HEADERS;
use sql_exec::large_object::{Header, span};
use sql_parse::AlterLargeObject;
use sql_statement::context::editor::CatalogEditor;
use sql_values::error::SqlResult;

use crate::change::{Done, Run};
use crate::rights;

/// DROP ROLE stops searching a database once it has found this many objects.
const MAX_REPORTED: usize = 100;

impl Run for AlterLargeObject {
    const NAME: &str = "ALTER LARGE OBJECT";

    async fn run(&self, cx: &mut CatalogEditor<'_>) -> SqlResult<Done> {
        let role = rights::role_of(cx, &self.owner).await?;
        let mut object = cx.lock_own_large_object(self.oid).await?;
        rights::check_may_become(&cx.current_role, role, &self.owner)?;
        object.header.rights.give_to(role);
        object.save(&mut cx.open.txn).await?;
        Ok((Self::NAME.into(), Vec::new()))
    }
}

/// Lists large objects that keep a role from being dropped.
pub(super) async fn uses_of_role(
    cx: &mut CatalogEditor<'_>,
    database: DatabaseId,
    role: u32,
) -> SqlResult<Vec<String>> {
    let mut rest = span(database, LARGE_OBJECT_HEADERS, None);
    let mut lines = Vec::new();
    while !rest.is_empty() && lines.len() < MAX_REPORTED {
        for (oid, Header { rights, .. }) in Header::list(&mut cx.open.txn, &mut rest).await? {
            cx.session.interrupt.spend(1)?;
            let what = if rights.owner == role { "owner of" } else { "privileges for" };
            lines.extend(rights.names(role).then(|| format!("{what} large object {oid}")));
        }
    }
    Ok(lines)
}

/// Gives a role's large objects to `heir`. Without one, deletes them and revokes the role's grants.
pub(super) async fn disown(
    cx: &mut CatalogEditor<'_>,
    role: u32,
    heir: Option<u32>,
) -> SqlResult<()> {
    let mut rest = span(cx.session.engine.database, LARGE_OBJECT_HEADERS, None);
    while !rest.is_empty() {
        for (oid, header) in Header::list(&mut cx.open.txn, &mut rest).await? {
            cx.session.interrupt.spend(1)?;
            if !header.rights.names(role) {
                continue;
            }
            let mut object = cx.lock_large_object(oid).await?;
            let rights = &mut object.header.rights;
            match (rights.owner == role, heir) {
                (true, Some(heir)) => rights.give_to(heir),
                (true, None) => {
                    Box::pin(cx.unlink_large_object(object)).await?;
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
