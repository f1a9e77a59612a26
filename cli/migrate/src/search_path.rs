//! The search path for a table's code.
//!
//! The command's own statements run without users' schemas. A function that a check, an index or a
//! generated column calls may omit them from its names, and so needs the path that applications have.

use std::collections::BTreeMap;

use crate::connection::Connection;
use crate::text::{list, quote, schema_names};

/// The path of the command's own statements in the source.
pub(crate) const OWN: &str = "pg_catalog, pg_temp";

/// Only a body that is a string resolves its names when it runs.
const IS_NEEDED: &str = "EXISTS (SELECT FROM pg_proc p JOIN pg_language l ON l.oid = prolang \
    WHERE p.oid >= 16384 AND prosqlbody IS NULL AND lanname NOT IN ('c', 'internal'))";

/// The stored paths by role, most specific first. The server's own comes last, without a role.
const STORED: &str = "SELECT rolname, substr(setting, 13), setdatabase \
    FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid = setrole, unnest(setconfig) setting \
    WHERE setting ^@ 'search_path=' \
    AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database())) \
    UNION ALL SELECT NULL, reset_val || ',' || boot_val, NULL FROM pg_settings \
    WHERE name = 'search_path' ORDER BY 3 DESC NULLS LAST";

/// The schemas in which only roles with all of the migration's rights own or can create anything.
const TRUSTED: &str = "WITH plain AS (SELECT oid FROM pg_roles \
    WHERE rolname !~ '^pg_' AND NOT pg_has_role(oid, session_user, 'MEMBER')) \
    SELECT nspname FROM pg_namespace n WHERE NOT EXISTS (SELECT FROM plain \
    WHERE has_schema_privilege(plain.oid, n.oid, 'CREATE') OR pg_has_role(plain.oid, nspowner, 'MEMBER')) \
    AND NOT EXISTS (SELECT FROM aclexplode(nspacl) WHERE privilege_type = 'CREATE' AND grantee <> nspowner) \
    AND n.oid NOT IN (SELECT pronamespace FROM pg_proc WHERE proowner IN (TABLE plain) \
    UNION SELECT oprnamespace FROM pg_operator WHERE oprowner IN (TABLE plain) \
    UNION SELECT typnamespace FROM pg_type WHERE typowner IN (TABLE plain))";

pub(crate) struct Paths {
    /// The schemas that each role's sessions search. The empty name stands for all roles.
    stored: BTreeMap<String, Vec<String>>,
    trusted: Vec<String>,
}

impl Paths {
    /// Returns `None` if no function of the source depends on the path.
    pub(crate) async fn read(source: &mut Connection) -> anyhow::Result<Option<Paths>> {
        if !source.holds(IS_NEEDED).await? {
            return Ok(None);
        }
        let mut stored: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for [role, path, _] in source.rows(STORED).await? {
            stored.entry(role).or_default().extend(schema_names(&path));
        }
        Ok(Some(Paths { stored, trusted: source.column(TRUSTED).await? }))
    }

    /// Returns the owner's path, followed by the object's own schema.
    pub(crate) fn whole(&self, owner: &str, schema: &str) -> String {
        self.select(owner, schema, |_| true)
    }

    /// Like [`Paths::whole`], for code that runs with the migration's rights.
    pub(crate) fn trusted(&self, owner: &str, schema: &str) -> String {
        self.select(owner, schema, |name| self.trusted.iter().any(|it| it == name))
    }

    fn select(&self, owner: &str, schema: &str, keeps: impl Fn(&str) -> bool) -> String {
        let stored = [owner, ""].into_iter().filter_map(|role| self.stored.get(role)).flatten();
        let mut names = vec!["pg_catalog"];
        for name in stored.map(|name| if name == "$user" { owner } else { name }).chain([schema]) {
            if !name.is_empty() && !name.starts_with("pg_") && !names.contains(&name) && keeps(name)
            {
                names.push(name);
            }
        }
        format!("{}, pg_temp", list(names.into_iter().map(quote)))
    }
}

/// Gives the session a table's path, if it has one, until [`leave`] or a rollback.
pub(crate) async fn enter(server: &mut Connection, path: Option<&str>) -> anyhow::Result<()> {
    let Some(path) = path else { return Ok(()) };
    server.run(&format!("SET search_path = {path}")).await
}

pub(crate) async fn leave(server: &mut Connection, path: Option<&str>) -> anyhow::Result<()> {
    let own = if server.is_source() { OWN } else { "''" };
    enter(server, path.map(|_| own)).await
}
