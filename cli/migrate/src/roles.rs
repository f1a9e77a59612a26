//! What `pg_dump` leaves out: roles, memberships, stored settings, and the database's owner and
//! privileges. They are carried over again before the cutover, so passwords may change meanwhile.

use std::collections::{BTreeMap, BTreeSet};

use crate::connection::Connection;
use crate::findings::Findings;
use crate::text::{list, literal, quote, schema_names};

/// Server-wide settings that change what applications see. They become settings of the database.
const SERVER_SETTINGS: &str = "'default_transaction_isolation', 'TimeZone', 'DateStyle', \
    'IntervalStyle', 'search_path', 'default_text_search_config', 'bytea_output', \
    'extra_float_digits', 'statement_timeout', 'lock_timeout', \
    'idle_in_transaction_session_timeout', 'standard_conforming_strings'";

/// What the migration has done to the target so far.
#[derive(Default)]
pub(crate) struct Carried {
    /// The roles that it has created. It never alters other roles, which other databases may use.
    pub roles: BTreeSet<String>,
    /// Statements that revert everything else, in the order of what they revert.
    pub undo: Vec<String>,
}

/// Makes the target match the source, within the target's open transaction. Returns false if it
/// has refused a namesake, and so has carried nothing over.
pub(crate) async fn carry(
    source: &mut Connection,
    target: &mut Connection,
    carried: &mut Carried,
    findings: &mut Findings,
) -> anyhow::Result<bool> {
    revert(target, carried).await?;
    let mut work = Work { database: quote(target.database()), source, target, carried, findings };
    if !work.check_namesakes().await? {
        return Ok(false);
    }
    work.roles().await?;
    work.memberships().await?;
    work.database().await?;
    work.server_settings().await?;
    work.stored_settings().await.map(|()| true)
}

/// Reverts all but the creation of roles. A statement fails if its object is already gone.
pub(crate) async fn revert(target: &mut Connection, carried: &mut Carried) -> anyhow::Result<()> {
    while let Some(statement) = carried.undo.pop() {
        target.attempt(&statement).await?;
    }
    Ok(())
}

/// Returns the attributes and memberships of each role.
async fn rights(server: &mut Connection) -> anyhow::Result<BTreeMap<String, BTreeSet<String>>> {
    const ATTRIBUTES: [&str; 5] =
        ["SUPERUSER", "CREATEROLE", "CREATEDB", "REPLICATION", "BYPASSRLS"];
    let mut all: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    let sql = "SELECT rolname, rolsuper, rolcreaterole, rolcreatedb, rolreplication, rolbypassrls \
        FROM pg_roles WHERE rolname !~ '^pg_'";
    for [name, flags @ ..] in server.rows::<6>(sql).await? {
        let held = ATTRIBUTES.into_iter().zip(flags).filter(|(_, flag)| flag == "t");
        all.insert(name, held.map(|(word, _)| word.to_owned()).collect());
    }
    let sql = "SELECT pg_get_userbyid(member), pg_get_userbyid(roleid), admin_option FROM pg_auth_members";
    for [member, role, is_admin] in server.rows(sql).await? {
        if let Some(held) = all.get_mut(&member) {
            held.insert(format!("membership in {}", quote(&role)));
            held.extend((is_admin == "t").then(|| format!("ADMIN OPTION for {}", quote(&role))));
        }
    }
    Ok(all)
}

struct Work<'a> {
    source: &'a mut Connection,
    target: &'a mut Connection,
    /// The target's quoted name.
    database: String,
    carried: &'a mut Carried,
    findings: &'a mut Findings,
}

impl Work<'_> {
    /// Runs a statement that the migration cannot do without, and that holds no secret.
    async fn require(&mut self, sql: &str, undo: Option<String>) -> anyhow::Result<()> {
        match self.target.attempt(sql).await? {
            None => self.carried.undo.extend(undo),
            Some(error) => self.findings.refuse(
                format!("{sql}: {} (SQLSTATE {}).", error.message, error.code),
                "Remove that from the source.",
            ),
        }
        Ok(())
    }

    /// Refuses each role of the target that has more rights than the source's role of its name,
    /// whose members and code would gain them. Returns whether there is none.
    async fn check_namesakes(&mut self) -> anyhow::Result<bool> {
        let source = rights(self.source).await?;
        let mut is_safe = true;
        for (name, held) in rights(self.target).await? {
            let Some(allowed) = source.get(&name) else { continue };
            if self.carried.roles.contains(&name)
                || allowed.contains("SUPERUSER")
                || held.is_subset(allowed)
            {
                continue;
            }
            let role = quote(&name);
            let more = list(held.difference(allowed));
            self.findings.refuse(
                format!("Role {role} has more rights in the target than in the source: {more}."),
                "Rename one of the two roles, or revoke those rights. The schema has not been checked.",
            );
            is_safe = false;
        }
        Ok(is_safe)
    }

    async fn roles(&mut self) -> anyhow::Result<()> {
        let existing = self.target.column("SELECT rolname FROM pg_roles").await?;
        let shows_passwords =
            self.source.holds("has_table_privilege('pg_authid', 'SELECT')").await?;
        let sql = format!(
            "SELECT rolname, rolsuper, rolinherit, rolcreaterole, rolcreatedb, rolcanlogin, \
             rolreplication AND NOT rolsuper, rolbypassrls, rolconnlimit, rolvaliduntil, rolpassword \
             FROM {} WHERE rolname !~ '^pg_' ORDER BY 1",
            if shows_passwords { "pg_authid" } else { "pg_roles" }
        );
        let mut dropped = self.carried.roles.clone();
        for [name, flags @ .., limit, until, password] in self.source.rows::<11>(&sql).await? {
            let role = quote(&name);
            dropped.remove(&name);
            if !existing.contains(&name) {
                self.require(&format!("CREATE ROLE {role}"), None).await?;
                self.carried.roles.insert(name);
            } else if !self.carried.roles.contains(&name) {
                self.findings.differ(
                    format!(
                        "Role {role} exists in the target. It keeps its attributes, password, \
                         memberships and settings there, and gains the source role's objects."
                    ),
                    "Make sure that it is the same user, or rename one of the two.",
                );
                continue;
            }
            let words = "SUPERUSER INHERIT CREATEROLE CREATEDB LOGIN REPLICATION BYPASSRLS";
            let flag = |(word, flag)| format!("{}{word}", if flag == "t" { "" } else { "NO" });
            let attributes: Vec<_> = words.split(' ').zip(&flags).map(flag).collect();
            let mut sql =
                format!("ALTER ROLE {role} {} CONNECTION LIMIT {limit}", attributes.join(" "));
            if !until.is_empty() {
                sql += &format!(" VALID UNTIL {}", literal(&until));
            }
            let undo = format!("ALTER ROLE {role} VALID UNTIL 'infinity'");
            self.require(&sql, (!until.is_empty()).then_some(undo)).await?;
            if shows_passwords || flags[4] == "t" {
                self.password(&role, shows_passwords.then_some(&password)).await?;
            }
        }
        for name in dropped {
            self.require(&format!("DROP ROLE IF EXISTS {}", quote(&name)), None).await?;
            self.carried.roles.remove(&name);
        }
        Ok(())
    }

    /// Findings mention neither the verifier nor the server's message, which could quote it.
    async fn password(&mut self, role: &str, verifier: Option<&String>) -> anyhow::Result<()> {
        let problem = match verifier {
            None => "the source does not show it to this user",
            Some(verifier) if verifier.starts_with("md5") => "it is an MD5 hash",
            // A password that was set on Meridian stays.
            Some(verifier) if verifier.is_empty() => return Ok(()),
            Some(verifier) => {
                let alter = format!("ALTER ROLE {role} PASSWORD");
                if self.target.attempt(&format!("{alter} {}", literal(verifier))).await?.is_none() {
                    self.carried.undo.push(format!("{alter} NULL"));
                    return Ok(());
                }
                "Meridian refuses its verifier"
            }
        };
        self.findings.differ(
            format!("The password of role {role} is not carried over, because {problem}."),
            format!("Before the cutover, run ALTER ROLE {role} PASSWORD '...' on Meridian."),
        );
        Ok(())
    }

    async fn memberships(&mut self) -> anyhow::Result<()> {
        // PostgreSQL 16 added the options INHERIT and SET, and one grant for each grantor.
        let sql = "SELECT r.rolname, m.rolname, bool_or(admin_option), m.rolinherit, \
            bool_or(coalesce((to_jsonb(a) ->> 'inherit_option')::boolean, m.rolinherit)), \
            bool_or(coalesce((to_jsonb(a) ->> 'set_option')::boolean, true)) \
            FROM pg_auth_members a JOIN pg_roles r ON r.oid = roleid \
            JOIN pg_roles m ON m.oid = member GROUP BY 1, 2, 4 ORDER BY 1, 2";
        for [role, member, is_admin, usually, inherits, may_set] in self.source.rows(sql).await? {
            if !self.carried.roles.contains(&member) {
                continue;
            }
            let role = quote(&role);
            let member = quote(&member);
            let grant = format!("GRANT {role} TO {member}");
            let undo = format!("REVOKE {role} FROM {member}");
            let admin = if is_admin == "t" { " WITH ADMIN OPTION" } else { "" };
            // A plain membership would give more than the source does.
            let problem = if inherits != usually || may_set != "t" {
                Some("it has INHERIT or SET options".to_owned())
            } else {
                self.target.attempt(&format!("{grant}{admin}")).await?.map(|error| error.message)
            };
            match problem {
                None => self.carried.undo.push(undo),
                Some(problem) => self.findings.differ(
                    format!("The membership of {member} in {role} is not carried over: {problem}."),
                    format!("If the role needs it, grant it on Meridian: {grant}."),
                ),
            }
        }
        Ok(())
    }

    async fn database(&mut self) -> anyhow::Result<()> {
        let this = "pg_database WHERE datname = current_database()";
        let sql = format!("SELECT pg_get_userbyid(datdba), datconnlimit FROM {this}");
        let wanted = self.source.row(&sql).await?;
        let before = self.target.row(&sql).await?;
        let database = self.database.clone();
        let alter = |[owner, limit]: [String; 2]| {
            let alter = format!("ALTER DATABASE {database}");
            format!("{alter} OWNER TO {}; {alter} CONNECTION LIMIT {limit}", quote(&owner))
        };
        self.require(&alter(wanted), Some(alter(before))).await?;
        let undo = format!("GRANT CONNECT, TEMPORARY ON DATABASE {database} TO PUBLIC");
        self.require(&format!("REVOKE ALL ON DATABASE {database} FROM PUBLIC"), Some(undo)).await?;
        let sql = format!(
            "SELECT privilege_type, \
             CASE grantee WHEN 0 THEN 'PUBLIC' ELSE quote_ident(pg_get_userbyid(grantee)) END, \
             CASE WHEN is_grantable THEN ' WITH GRANT OPTION' END \
             FROM (SELECT * FROM {this}) d, aclexplode(coalesce(datacl, acldefault('d', datdba))) \
             WHERE grantee <> datdba"
        );
        for [privilege, role, option] in self.source.rows(&sql).await? {
            let what = format!("{privilege} ON DATABASE {database}");
            let undo = format!("REVOKE {what} FROM {role}");
            self.require(&format!("GRANT {what} TO {role}{option}"), Some(undo)).await?;
        }
        Ok(())
    }

    async fn server_settings(&mut self) -> anyhow::Result<()> {
        // A setting of this session's role hides the server's value. The files then have it.
        let may_read_files = self.source.holds("current_setting('is_superuser') = 'on'").await?;
        let from_file = match may_read_files {
            true => {
                "(SELECT setting FROM pg_file_settings f \
                WHERE lower(f.name) = lower(s.name) AND applied ORDER BY seqno DESC LIMIT 1)"
            }
            false => "NULL",
        };
        // RESET ALL restores the database owner's search path, so this names no function or operator.
        let sql = "BEGIN; RESET ALL; SELECT name, source FROM pg_catalog.pg_settings; ROLLBACK";
        let mut hidden = self.source.rows::<2>(sql).await?;
        hidden.retain(|[_, source]| ["user", "database user", "client"].contains(&source.as_str()));
        let hidden = list(hidden.iter().map(|[name, _]| literal(name)));
        let sql = format!(
            "SELECT name, boot_val, CASE WHEN name = ANY (ARRAY[{hidden}]::text[]) \
             THEN coalesce({from_file}, boot_val) ELSE reset_val END \
             FROM pg_settings s WHERE name IN ({SERVER_SETTINGS})"
        );
        for [name, default, value] in self.source.rows(&sql).await? {
            if name == "default_transaction_isolation" {
                self.findings.differ(
                    format!(
                        "Meridian's default isolation level is SERIALIZABLE, and the source's is {}. \
                         The migration makes the latter the database's default.",
                        value.to_uppercase()
                    ),
                    "None is needed. Applications that retry after 40001 can reset it later.",
                );
            } else if value == default {
                continue;
            }
            self.setting(&format!("DATABASE {}", self.database), &name, &value).await?;
        }
        Ok(())
    }

    async fn stored_settings(&mut self) -> anyhow::Result<()> {
        // Settings for all roles apply only to this database. Its own follow, and so replace them.
        let sql = "SELECT rolname, setdatabase <> 0, unnest(setconfig) \
            FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid = setrole \
            WHERE setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database())) \
            ORDER BY 2, 1";
        for [role, is_local, assignment] in self.source.rows(sql).await? {
            let holder = match (role.is_empty(), is_local == "t") {
                (true, _) => format!("DATABASE {}", self.database),
                (false, true) => format!("ROLE {} IN DATABASE {}", quote(&role), self.database),
                _ if self.carried.roles.contains(&role) => format!("ROLE {}", quote(&role)),
                _ => continue,
            };
            let (name, value) = assignment.split_once('=').unwrap_or_default();
            self.setting(&holder, name, value).await?;
        }
        Ok(())
    }

    /// Findings omit the value, because applications keep secrets in settings.
    async fn setting(&mut self, holder: &str, name: &str, value: &str) -> anyhow::Result<()> {
        let value = if name == "search_path" { schema_list(value) } else { literal(value) };
        let quoted = name.split('.').map(quote).collect::<Vec<_>>().join(".");
        match self.target.attempt(&format!("ALTER {holder} SET {quoted} = {value}")).await? {
            None => self.carried.undo.push(format!("ALTER {holder} RESET {quoted}")),
            Some(error) => self.findings.differ(
                format!(
                    "Meridian refuses the setting {name} of {holder} (SQLSTATE {}).",
                    error.code
                ),
                "Make sure that applications work without it.",
            ),
        }
        Ok(())
    }
}

/// Turns a stored `search_path` into the list of constants that sets it.
fn schema_list(value: &str) -> String {
    list(schema_names(value).iter().map(|name| literal(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_path_keeps_its_names() {
        assert_eq!(schema_list(r#""$user", Shop,"a, ""b'""#), r#"'$user', 'shop', 'a, "b'''"#);
        assert_eq!(schema_list(r#""""#), "''");
    }
}
