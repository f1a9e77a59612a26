//! Functions of `aclitem`.

use sql_catalog::descriptor::rights::{AclDisplay, EVERYBODY, Grant, Privileges};
use sql_catalog::descriptor::roles::role_of_name;
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{AclItem, Datum, SqlType, TypeId};

use super::signature::*;
use super::system::role_name;
use super::{EvalContext, Function, Operator, ParamType, SetRows, operators};

const ITEM: ParamType = ParamType::Exact(SqlType::AclItem);
const ITEMS: ParamType = ParamType::Exact(TypeId::AclItem.array());

fn item(value: &Datum) -> SqlResult<AclItem> {
    let Datum::Text(text) = value else {
        let text = "ACL arrays must not contain null values";
        return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text));
    };
    AclItem::of(text).ok_or_else(|| SqlError::internal("invalid aclitem"))
}

/// Returns the default ACL for an object kind: all privileges for the owner, and any defaults for
/// PUBLIC.
fn acl_default(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let kind = text(args, 0)?;
    let owner = oid(args, 1)?;
    let (all, own) = match kind {
        "c" => ("", ""),
        "r" => ("", "arwdDxt"),
        "s" => ("", "rwU"),
        "d" => ("Tc", "CTc"),
        "f" => ("X", "X"),
        "l" | "T" => ("U", "U"),
        "L" => ("", "rw"),
        "n" => ("", "UC"),
        "p" => ("", "sA"),
        "t" => ("", "C"),
        "F" | "S" => ("", "U"),
        _ => {
            let text = format!("unrecognized object type abbreviation: {kind}");
            return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text));
        }
    };
    let owner = role_name(ctx, owner);
    let everybody = (!all.is_empty()).then(|| Datum::text(format!("={all}/{owner}")));
    let own = (!own.is_empty()).then(|| Datum::text(format!("{owner}={own}/{owner}")));
    Ok(Datum::Array(everybody.into_iter().chain(own).collect()))
}

fn make(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let word = text(args, 2)?;
    let privileges = Privileges::named(word).ok_or_else(|| {
        let text = format!("unrecognized privilege type: \"{word}\"");
        SqlError::new(SqlState::INVALID_PARAMETER_VALUE, text)
    })?;
    let options = if boolean(args, 3)? { privileges } else { Privileges::NONE };
    let grant = Grant { grantee: oid(args, 0)?, grantor: oid(args, 1)?, privileges, options };
    Ok(Datum::text(AclDisplay { grant: &grant, name: |oid| role_name(ctx, oid) }.to_string()))
}

/// Returns one row per privilege.
fn explode(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let role = |name: &str| {
        let found = role_of_name(ctx.catalog.roles(), ctx.catalog.bootstrap_name(), name);
        found.or(name.is_empty().then_some(EVERYBODY)).map(Datum::Oid).ok_or_else(|| {
            SqlError::new(SqlState::UNDEFINED_OBJECT, format!("role \"{name}\" does not exist"))
        })
    };
    let mut rows = Vec::new();
    for value in array(args, 0)?.iter() {
        let item = item(value)?;
        let grantor = role(&item.grantor)?;
        let grantee = role(&item.grantee)?;
        ctx.reserve_piece(item.privileges.len() * 8 * size_of::<Datum>())?;
        for (_, letter, word) in Privileges::of_bits(u32::MAX).each() {
            let found = item.privileges.iter().find(|(known, _)| *known == letter);
            rows.extend(found.map(|(_, option)| {
                Ok(vec![grantor.clone(), grantee.clone(), Datum::text(word), Datum::Bool(*option)])
            }));
        }
    }
    Ok(Box::new(rows.into_iter()))
}

/// True if `one` includes every privilege and grant option of `other`.
fn covers(one: &AclItem, other: &AclItem) -> bool {
    let has = |(letter, option): &(char, bool)| {
        one.privileges.iter().any(|own| own.0 == *letter && own.1 >= *option)
    };
    (&one.grantee, &one.grantor) == (&other.grantee, &other.grantor)
        && other.privileges.iter().all(has)
}

fn equal(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let one = item(&args[0])?;
    let other = item(&args[1])?;
    Ok(Datum::Bool(covers(&one, &other) && covers(&other, &one)))
}

fn contains(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let wanted = item(&args[1])?;
    let mut found = false;
    for value in array(args, 0)?.iter() {
        ctx.spend(1)?;
        found |= covers(&item(value)?, &wanted);
    }
    Ok(Datum::Bool(found))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(1037, "aclcontains", &[ITEMS, ITEM], BOOL, contains),
    scalar(1062, "aclitemeq", &[ITEM, ITEM], BOOL, equal),
    scalar(1365, "makeaclitem", &[OID, OID, TEXT, BOOL], ITEM, make).stable(),
    set(1689, "aclexplode", &[ITEMS], RECORD, explode, &["grantor", "grantee", "privilege_type", "is_grantable"])
        .columns(&[SqlType::Oid, SqlType::Oid, SqlType::Text, SqlType::Bool]).stable(),
    scalar(3943, "acldefault", &[INTERNAL_CHAR, OID], ITEMS, acl_default),
];

/// Operators to register, listed by oid.
#[rustfmt::skip]
pub(super) static OPERATORS: &[Operator] = &[
    operators::infix(968, "@>", (ITEMS, ITEM), BOOL, 1037, (0, 0)),
    operators::infix(974, "=", (ITEM, ITEM), BOOL, 1062, (974, 0)),
];
