//! Functions that describe objects to clients, and `set_config`.

use sql_catalog::descriptor::foreign_key::{ForeignKeyDescriptor, ReferentialAction};
use sql_catalog::descriptor::subobject::{Class, Subobject};
use sql_catalog::descriptor::{ColumnId, Deferral, Descriptor, TableDescriptor, TableId};
use sql_catalog::function::{Body, ExecutorRequest, SettingChange};
use sql_values::error::{SqlError, SqlResult, SqlState};
use sql_values::types::{Datum, SqlType, UserType};

use super::signature::{
    BOOL, INT4, OID, RECORD, TEXT, TEXT_ARRAY, boolean, function, oid, scalar, set, text,
};
use super::system::{column_name, index_of_oid, key_parts, qualified, table_of_text, with_clause};
use super::{EvalContext, Function, SetRows};

fn set_config(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    let given = |at: usize| args.get(at).is_some_and(|given| !given.is_null());
    if !given(0) {
        let text = "SET requires parameter name";
        return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text));
    }
    let value = given(1).then(|| text(args, 1)).transpose()?;
    let local = given(2) && boolean(args, 2)?;
    let name = text(args, 0)?.to_owned();
    let value = value.map(str::to_owned);
    Ok(ExecutorRequest::Setting(Box::new(SettingChange { name, value, local })))
}

/// Expands stored `name=value` options into rows.
fn options_to_table(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<SetRows> {
    let Some(Datum::Array(options)) = args.first() else { return Ok(Box::new(std::iter::empty())) };
    let text = |option: &Datum| match option {
        Datum::Text(text) => Ok(text.to_string()),
        _ => {
            let text = "null array element not allowed in this context";
            Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, text))
        }
    };
    let options: Vec<String> = options.iter().map(text).collect::<SqlResult<_>>()?;
    let row = |option: String| {
        let (name, value) = match option.split_once('=') {
            Some((name, value)) => (name, Datum::text(value)),
            None => (option.as_str(), Datum::Null),
        };
        Ok(vec![Datum::text(name), value])
    };
    Ok(Box::new(options.into_iter().map(row)))
}

/// Returns the definition of a check, a NOT NULL constraint or a foreign key.
pub(super) fn constraint_definition(
    ctx: &EvalContext<'_>,
    oid: u32,
    pretty: bool,
) -> SqlResult<Option<String>> {
    if let Some((owner, subobject)) = ctx.catalog.subobject(Class::Constraint, oid)? {
        return subobject_definition(ctx, &owner, subobject, pretty);
    }
    if let Some(table) = ctx.catalog.owner_of_oid(oid)? {
        if let Some(UserType::Domain(ty)) = table.user_type()
            && let ty = ty.get()
            && let Some(check) = ty.checks.iter().find(|check| check.oid == oid)
        {
            let expr = ctx.catalog.shown_over(&table, &check.expr, pretty)?;
            return Ok(Some(format!("CHECK ({expr}){}", not_valid(check.validated))));
        }
        if let Some(table) = table.relation()
            && let Some(key) = table.declared_foreign_keys().find(|key| key.oid == oid)
        {
            return foreign_key_definition(ctx, table, key).map(Some);
        }
    }
    Ok(None)
}

/// Returns the definition of a table's check or of a NOT NULL constraint.
fn subobject_definition(
    ctx: &EvalContext<'_>,
    owner: &Descriptor,
    subobject: Subobject,
    pretty: bool,
) -> SqlResult<Option<String>> {
    Ok(match (subobject, owner.relation()) {
        (Subobject::Check(at), Some(table)) => {
            let check = &table.checks[at];
            let expr = ctx.catalog.shown_over(owner, &check.expr, pretty)?;
            let no_inherit = if check.no_inherit { " NO INHERIT" } else { "" };
            Some(format!("CHECK ({expr}){no_inherit}{}", not_valid(check.validated)))
        }
        (Subobject::NotNull(id), Some(table)) => {
            Some(format!("NOT NULL {}", column_name(table, id)))
        }
        (Subobject::NotNull(_), None) => Some("NOT NULL".to_owned()),
        _ => None,
    })
}

fn not_valid(validated: bool) -> &'static str {
    if validated { "" } else { " NOT VALID" }
}

/// Returns a constraint's DEFERRABLE clause.
pub(super) fn deferral(deferral: Deferral) -> &'static str {
    match deferral {
        Deferral::Never => "",
        Deferral::Allowed => " DEFERRABLE",
        Deferral::Initially => " DEFERRABLE INITIALLY DEFERRED",
    }
}

fn foreign_key_definition(
    ctx: &EvalContext<'_>,
    table: &TableDescriptor,
    key: &ForeignKeyDescriptor,
) -> SqlResult<String> {
    let Some(target) = ctx.catalog.table_by_id(key.target)? else {
        return Err(SqlError::internal("foreign key target not found"));
    };
    let names = |table: &TableDescriptor, ids: &[ColumnId]| {
        ids.iter().map(|id| column_name(table, *id)).collect::<Vec<_>>().join(", ")
    };
    let on = |event: &str, action: ReferentialAction| match action {
        ReferentialAction::NoAction => String::new(),
        action => format!(" ON {event} {}", action.keyword()),
    };
    let set = match key.set_columns.is_empty() {
        true => String::new(),
        false => format!(" ({})", names(table, &key.set_columns)),
    };
    Ok(format!(
        "FOREIGN KEY ({}) REFERENCES {}({}){}{}{}{set}{}{}",
        names(table, &key.columns),
        qualified(ctx, &target, &target.name)?,
        names(&target, &key.target_columns),
        if key.match_full { " MATCH FULL" } else { "" },
        on("UPDATE", key.on_update),
        on("DELETE", key.on_delete),
        deferral(key.deferral),
        not_valid(key.validated)
    ))
}

/// Returns a constraint's definition. An index-backed constraint shares the index's oid.
fn get_constraintdef(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    if let Some(definition) = constraint_definition(ctx, oid(args, 0)?, is_pretty(args))? {
        return Ok(Datum::text(definition));
    }
    let Some((table, at)) = index_of_oid(ctx, oid(args, 0)?)? else {
        return Ok(Datum::Null);
    };
    let index = &table.indexes[at];
    let columns: Vec<String> = index.key.iter().map(|(id, _)| column_name(&table, *id)).collect();
    let kind = match (index.primary, index.nulls_equal) {
        (true, _) => "PRIMARY KEY",
        (false, false) => "UNIQUE",
        (false, true) => "UNIQUE NULLS NOT DISTINCT",
    };
    let deferral = deferral(index.deferral);
    let include: Vec<String> = index.include.iter().map(|id| column_name(&table, *id)).collect();
    let include = if include.is_empty() {
        String::new()
    } else {
        format!(" INCLUDE ({})", include.join(", "))
    };
    if index.is_exclusion() {
        let show =
            |text: &str| ctx.catalog.shown_over(&Descriptor::from(&table), text, is_pretty(args));
        let mut parts = key_parts(&table, index, &show)?;
        for ((part, operator), (id, _)) in
            parts.iter_mut().zip(&index.exclusion).zip(index.declared())
        {
            // Only these methods compare `citext` with its own operators.
            let is_citext = matches!(index.method.name(), "btree" | "hash")
                && table
                    .position(*id)
                    .is_some_and(|at| table.columns[at].ty.base() == SqlType::Citext);
            let name = ctx.catalog.member_called(
                is_citext.then_some(sql_values::extension::Extension::Citext),
                operator.name(),
            )?;
            let name = if name == operator.name() { name } else { format!("OPERATOR({name})") };
            *part = format!("{part} WITH {name}");
        }
        let predicate = table.predicate(index).map(show).transpose()?;
        let predicate = predicate.map_or(String::new(), |text| format!(" WHERE ({text})"));
        let method = index.method.name();
        let parts = parts.join(", ");
        let with = with_clause(index, None);
        let text = format!("EXCLUDE USING {method} ({parts}){include}{with}{predicate}{deferral}");
        return Ok(Datum::text(text));
    }
    Ok(Datum::text(format!("{kind} ({}){include}{deferral}", columns.join(", "))))
}

/// True if the second argument (a flag or a width) requests pretty-printing.
fn is_pretty(args: &[Datum]) -> bool {
    matches!(args.get(1), Some(Datum::Bool(true) | Datum::Int4(_)))
}

fn get_viewdef(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let Some(view) = ctx.catalog.table_by_id(TableId(oid(args, 0)?))? else {
        return Ok(Datum::Null);
    };
    let shown = ctx.catalog.display_query(&view, is_pretty(args))?;
    Ok(shown.map_or(Datum::Null, Datum::text))
}

/// Like `get_viewdef`, but takes the view's name.
fn get_viewdef_named(ctx: &EvalContext<'_>, args: &[Datum]) -> SqlResult<Datum> {
    let view = table_of_text(ctx, text(args, 0)?)?;
    let shown = ctx.catalog.display_query(&view, is_pretty(args))?;
    Ok(shown.map_or(Datum::Null, Datum::text))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(1387, "pg_get_constraintdef", &[OID], TEXT, get_constraintdef).stable(),
    scalar(1640, "pg_get_viewdef", &[TEXT], TEXT, get_viewdef_named).stable(),
    scalar(1641, "pg_get_viewdef", &[OID], TEXT, get_viewdef).stable(),
    function(2078, "set_config", &[TEXT, TEXT, BOOL], TEXT, Body::Request(set_config)).volatile().lenient(),
    scalar(2505, "pg_get_viewdef", &[TEXT, BOOL], TEXT, get_viewdef_named).stable(),
    scalar(2506, "pg_get_viewdef", &[OID, BOOL], TEXT, get_viewdef).stable(),
    scalar(2508, "pg_get_constraintdef", &[OID, BOOL], TEXT, get_constraintdef).stable(),
    set(2289, "pg_options_to_table", &[TEXT_ARRAY], RECORD, options_to_table, &["option_name", "option_value"]).columns(&[SqlType::Text, SqlType::Text]).stable(),
    scalar(3159, "pg_get_viewdef", &[OID, INT4], TEXT, get_viewdef).stable(),
];
