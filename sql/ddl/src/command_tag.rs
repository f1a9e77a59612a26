//! The command tags that event triggers see and filter on.

use sql_parse::{CommentTarget, Ddl, GrantSpec, GrantSubject, GrantTarget, RoutineKind};
use sql_values::error::SqlResult;
use sql_values::types::SqlType;

use crate::checks::names::word;
use crate::dispatch;
use crate::errors::{not_supported, syntax_error};

/// The kinds of object whose CREATE, ALTER and DROP fire triggers in PostgreSQL.
const KINDS: &str = "ACCESS METHOD,AGGREGATE,CAST,COLLATION,CONSTRAINT,CONVERSION,DOMAIN,EXTENSION,\
    FOREIGN DATA WRAPPER,FOREIGN TABLE,FUNCTION,INDEX,LANGUAGE,MATERIALIZED VIEW,OPERATOR,\
    OPERATOR CLASS,OPERATOR FAMILY,POLICY,PROCEDURE,PUBLICATION,ROUTINE,RULE,SCHEMA,SEQUENCE,SERVER,\
    STATISTICS,SUBSCRIPTION,TABLE,TEXT SEARCH CONFIGURATION,TEXT SEARCH DICTIONARY,\
    TEXT SEARCH PARSER,TEXT SEARCH TEMPLATE,TRANSFORM,TRIGGER,TYPE,USER MAPPING,VIEW";
/// The other commands that do.
const OTHERS: &str = "ALTER DEFAULT PRIVILEGES,ALTER LARGE OBJECT,COMMENT,CREATE TABLE AS,DROP OWNED,\
    GRANT,IMPORT FOREIGN SCHEMA,REFRESH MATERIALIZED VIEW,REVOKE,SECURITY LABEL,SELECT INTO";
/// The objects and commands that users may expect to fire triggers.
const SILENT: &str = "ANALYZE,CLUSTER,COPY,DATABASE,DELETE,DO,EVENT TRIGGER,INSERT,REASSIGN OWNED,\
    REINDEX,ROLE,SELECT,SYSTEM,TABLESPACE,TRUNCATE TABLE,UPDATE,VACUUM";

fn has(list: &str, item: &str) -> bool {
    list.split(',').any(|known| known == item)
}

/// Returns what follows CREATE, ALTER or DROP in a tag.
fn kind_in(tag: &str) -> Option<&str> {
    ["CREATE ", "ALTER ", "DROP "].into_iter().find_map(|verb| tag.strip_prefix(verb))
}

fn fires(tag: &str) -> bool {
    has(OTHERS, tag) || kind_in(tag).is_some_and(|kind| has(KINDS, kind))
}

/// Validates and normalizes a value of WHEN TAG.
pub(crate) fn checked(written: &str) -> SqlResult<String> {
    let tag = written.to_ascii_uppercase();
    if fires(&tag) {
        Ok(tag)
    } else if has(SILENT, kind_in(&tag).unwrap_or(&tag)) {
        Err(not_supported(format!("event triggers are not supported for {written}")))
    } else {
        Err(syntax_error(format!(
            "filter value \"{written}\" not recognized for filter variable \"tag\""
        )))
    }
}

/// Returns the kind of object that GRANT or REVOKE names, unless all databases share it.
pub(crate) fn granted_kind(grant: &GrantSpec) -> Option<&str> {
    let GrantSubject::Privileges(_, target) = &grant.what else { return None };
    Some(match target {
        GrantTarget::Relations(_, true) => "SEQUENCE",
        GrantTarget::Relations(..) => "TABLE",
        GrantTarget::AllIn(kind, _) => kind.strip_suffix('S').unwrap_or(kind),
        GrantTarget::Routines(kind, _) => word(*kind),
        GrantTarget::Schemas(_) => "SCHEMA",
        GrantTarget::LargeObjects(_) => "LARGE OBJECT",
        GrantTarget::Types(_) => "TYPE",
        GrantTarget::Languages(_) => "LANGUAGE",
        GrantTarget::Databases(_) => return None,
    })
}

/// Returns a statement's tag, unless it fires no event triggers.
pub(crate) fn of(change: &Ddl) -> Option<String> {
    let name = dispatch::name(change);
    let verb = name.split(' ').next().unwrap_or(name);
    let search = |kind: SqlType| match kind {
        SqlType::RegConfig => "TEXT SEARCH CONFIGURATION",
        _ => "TEXT SEARCH DICTIONARY",
    };
    let kind = match change {
        Ddl::Comment(it)
            if matches!(it.on, CommentTarget::Database(_) | CommentTarget::EventTrigger(_)) =>
        {
            return None;
        }
        Ddl::Grant(sql_parse::Grant(it)) | Ddl::Revoke(sql_parse::Revoke(it)) => {
            return granted_kind(it).map(|_| name.to_owned());
        }
        Ddl::CreateRoutine(it) if it.is_procedure => word(RoutineKind::Procedure),
        Ddl::AlterRoutine(it) => word(it.kind),
        Ddl::DropRoutine(it) => word(it.kind),
        Ddl::CreateView(it) if it.materialized => "MATERIALIZED VIEW",
        Ddl::DropView(it) if it.materialized => "MATERIALIZED VIEW",
        Ddl::AlterTable(it) => it.kind.unwrap_or("TABLE"),
        Ddl::CreateSearchObject(it) => search(it.kind),
        Ddl::AlterSearchObject(it) => search(it.kind),
        Ddl::DropSearchObject(it) => search(it.kind),
        _ => return fires(name).then(|| name.to_owned()),
    };
    Some(format!("{verb} {}", kind.to_ascii_uppercase()))
}
