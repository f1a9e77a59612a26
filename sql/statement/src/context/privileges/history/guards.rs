//! Refuses a historical read whose rows would be chosen by rights that may since have been revoked.
//!
//! A *guard* is code that may decide which rows a role sees: a present policy, a view that lends its
//! owner's privileges and may depend on who reads it, another role's SECURITY DEFINER function,
//! and the functions that these call. A historical transaction has only the rows, memberships and
//! function bodies of its time, so it would undo a later revocation.
//!
//! - GUARDS-1. In a historical read, a guard reads no relation but the one that it protects, and no
//!   membership or privilege.
//! - GUARDS-2. A function is checked as it runs, because its body may be bound only then. The
//!   statement records its OID, and every statement within its calls is checked as part of a guard.
//! - GUARDS-3. A guard's functions, and each view that lends privileges, still have the definitions
//!   of that time.

use std::collections::BTreeSet;

use sql_catalog::descriptor::definition::tokens;
use sql_catalog::descriptor::policy::{PolicyClause, PolicyCommand};
use sql_catalog::descriptor::roles::Authority;
use sql_catalog::descriptor::view::ViewDescriptor;
use sql_catalog::descriptor::{Descriptor, TableId};
use sql_catalog::function::{Function, ParamType, Volatility};
use sql_catalog_store::store::TxnCatalog;
use sql_plan::Plan;
use sql_values::error::{SqlError, SqlResult};
use sql_values::types::SqlType;

use crate::context::roles::authority::{denied, name_in_errors};
use crate::context::transaction::OpenTxn;

fn mentions(text: &str, is_wanted: impl Fn(&str) -> bool) -> bool {
    let text = text.to_ascii_lowercase();
    text.split(|sign: char| !sign.is_alphanumeric() && sign != '_').any(is_wanted)
}

/// True if SQL may call a built-in function that reads privileges, large objects or a query's rows.
fn reads_through_built_in(text: &str) -> bool {
    mentions(text, |word| {
        matches!(word, "pg_has_role" | "lo_get" | "lo_open" | "loread" | "connectby")
            || matches!(word, "ts_stat" | "ts_rewrite")
            || word.starts_with("crosstab")
            || word.starts_with("has_") && word.ends_with("_privilege")
            || word.contains("_to_xml")
    })
}

/// True if the built-in functions of a name may tell their callers apart. All do that are not
/// immutable, unless they depend only on the clock, on chance, or on the formats of values.
fn may_know_caller(name: &str) -> bool {
    const PLAIN: &str = "array_to_json array_to_string concat concat_ws format gen_random_uuid \
        length phraseto_tsquery plainto_tsquery quote_literal quote_nullable random row_to_json \
        to_json to_jsonb to_number to_tsquery to_tsvector ts_headline websearch_to_tsquery";
    let registry = sql_functions::registry();
    let all = || registry.functions(name).iter().chain(registry.extension_functions(name));
    let is_of_time = |function: &Function| {
        let mut types = function.args.iter().chain([&function.result]);
        types.any(|ty| matches!(ty, ParamType::Exact(ty) if matches!(ty.category(), 'D' | 'T')))
    };
    all().any(|function| function.volatility != Volatility::Immutable)
        && !PLAIN.split(' ').any(|plain| plain == name)
        && !name.starts_with("json")
        // A cast, or a type with its modifier.
        && SqlType::from_typname(name).is_none_or(SqlType::is_named)
        && (name.starts_with("pg_") || !all().any(|function| is_of_time(function)))
}

/// True if the result of a view's bound SQL may depend on who runs it.
fn asks_for_caller(text: &str) -> bool {
    const KEYWORDS: [&str; 6] =
        ["current_role", "current_schema", "current_user", "session_user", "system_user", "user"];
    let words = Vec::from_iter(tokens(text).filter(|token| !token.trim().is_empty()));
    words.iter().enumerate().any(|(at, word)| {
        let word = word.to_ascii_lowercase();
        let is_column = at > 0 && words[at - 1] == ".";
        KEYWORDS.contains(&word.as_str()) && !is_column
            || words.get(at + 1) == Some(&"(") && may_know_caller(word.trim_matches('"'))
    }) || reads_through_built_in(text)
}

/// Returns a view with the views below it, and the number of other relations that they read.
fn expanded(catalog: &TxnCatalog, view: TableId) -> (Vec<&ViewDescriptor>, usize) {
    let mut unvisited = vec![view];
    let mut seen = BTreeSet::new();
    let mut views = Vec::new();
    let mut count = 0;
    while let Some(id) = unvisited.pop() {
        let known =
            catalog.known_by_id(id).filter(|it| it.relation().is_some_and(|it| !it.is_stored()));
        match known.and_then(Descriptor::view) {
            _ if !seen.insert(id) => {}
            Some(view) => {
                unvisited.extend(view.names.iter().map(|name| name.table));
                views.push(view);
            }
            None => count += 1,
        }
    }
    (views, count)
}

fn refusal(cause: &str) -> SqlError {
    denied(format!("permission denied to read the past: {cause}"))
        .detail("The read would not observe the rights that have been revoked since its time.")
        .hint("Read the present, or use a role that owns the objects.")
}

/// Checks a plan of a historical transaction. `role` is `None` for a superuser. `is_in_guard` is
/// true for the statements within a guard's function.
pub(in crate::context) async fn check(
    open: &mut OpenTxn,
    plan: &Plan,
    role: Option<&Authority>,
    is_in_guard: bool,
) -> SqlResult<()> {
    let needs = plan.required_privileges();
    let calls = BTreeSet::from_iter(needs.iter().filter_map(|it| Some((it.table, it.routine?))));
    let mut has_guard = check_policies(plan)? || is_in_guard;
    if let Some(role) = role {
        for view in BTreeSet::from_iter(needs.iter().filter_map(|need| need.view)) {
            has_guard |= check_view(open, view, role, !calls.is_empty()).await?;
        }
    }
    // A plan does not say where a call comes from, and a cast or an operator names no function. All
    // functions of a plan with a guard therefore count as that guard's.
    if has_guard
        && needs.iter().any(|need| {
            (is_in_guard || need.is_inlined) && need.routine.is_none() && !need.rights.is_empty()
        })
    {
        return Err(refusal("a function that may restrict the rows reads a table"));
    }
    for (id, oid) in calls {
        let group = open.catalog.known_by_id(id);
        let definer = group.and_then(|it| it.routine(oid)).filter(|it| it.is_definer());
        let is_foreign = definer.is_some()
            && role.zip(group).is_some_and(|(role, it)| !role.owns(&it.rights.of_routine(oid)));
        // Even a function that ignores its caller may look an argument up in a table of tokens.
        if has_guard || is_foreign {
            check_function(open, id, oid).await?;
            open.call_state.lock().guards.insert(oid);
        }
    }
    Ok(())
}

/// Checks the present policies, and returns whether there is one.
fn check_policies(plan: &Plan) -> SqlResult<bool> {
    let mut has_one = false;
    for applied in plan.row_security.iter().filter(|applied| applied.earlier.is_some()) {
        for policy in applied.covering(PolicyCommand::Select) {
            let Some(condition) = policy.condition(PolicyClause::Using) else { continue };
            if condition.names.len() > 1 || reads_through_built_in(&condition.query) {
                let policy = &policy.name;
                let table = &applied.source.name;
                return Err(refusal(&format!(
                    "policy \"{policy}\" for table \"{table}\" reads a table or a privilege"
                )));
            }
            has_one = true;
        }
    }
    Ok(has_one)
}

/// Checks a view that lends its owner's privileges, and returns whether it is a guard. `has_calls` is
/// true if the plan calls a user's function, which may ask who reads the view.
async fn check_view(
    open: &mut OpenTxn,
    id: TableId,
    role: &Authority,
    has_calls: bool,
) -> SqlResult<bool> {
    let old = open.catalog.descriptor_by_id(&mut open.txn, id).await?;
    let Some((old, view)) = old.as_ref().and_then(|old| Some((old, old.view()?))) else {
        return Ok(false);
    };
    let current = open.catalog.committed_descriptor(&open.txn, id).await?;
    if role.owns(&current.as_ref().unwrap_or(old).rights.own) {
        return Ok(false);
    }
    let now = current.as_ref().and_then(Descriptor::view);
    if now.is_none_or(|now| {
        now.query != view.query || now.is_invokers() || now.is_barrier() && !view.is_barrier()
    }) {
        return Err(refusal(&format!("view \"{}\" has changed since", old.name)));
    }
    let (views, relations) = expanded(&open.catalog, id);
    if !has_calls && !views.iter().any(|it| it.is_barrier() || asks_for_caller(&it.query)) {
        return Ok(false);
    }
    if relations > 1 || views.iter().any(|it| reads_through_built_in(&it.query)) {
        let cause =
            format!("view \"{}\" may restrict its rows by a table or a privilege", old.name);
        return Err(refusal(&cause));
    }
    Ok(true)
}

/// Checks the definition of a guard's function.
async fn check_function(open: &mut OpenTxn, group: TableId, oid: u32) -> SqlResult<()> {
    let old = open.catalog.descriptor_by_id(&mut open.txn, group).await?;
    let Some((old, then)) = old.as_ref().and_then(|old| Some((old, old.routine(oid)?))) else {
        return Ok(());
    };
    let current = open.catalog.committed_descriptor(&open.txn, group).await?;
    let now = current.as_ref().and_then(|current| current.routine(oid));
    let name = name_in_errors(old);
    if now.is_none_or(|now| {
        (&now.text, &now.settings, &now.parameters, now.strict, now.is_definer())
            != (&then.text, &then.settings, &then.parameters, then.strict, then.is_definer())
    }) {
        return Err(refusal(&format!("function {name} restricts the rows, and has changed since")));
    }
    if reads_through_built_in(&then.text) {
        return Err(refusal(&format!(
            "function {name} restricts the rows by a table or a privilege"
        )));
    }
    Ok(())
}
