//! Advisory lock functions. The session acquires and tracks the locks, which are cluster-wide.

use sql_catalog::function::{AdvisoryKey, AdvisoryRequest, ExecutorRequest, RequestFn};
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::signature::*;
use super::{Body, EvalContext, Function, ParamType};

const ONE: &[ParamType] = &[INT8];
const TWO: &[ParamType] = &[INT4, INT4];

pub(super) const fn request_function(
    oid: u32,
    name: &'static str,
    args: &'static [ParamType],
    result: ParamType,
    body: RequestFn,
) -> Function {
    function(oid, name, args, result, Body::Request(body)).volatile()
}

/// Builds the lock key from the arguments.
fn key(args: &[Datum]) -> SqlResult<AdvisoryKey> {
    match args.len() {
        1 => int(args, 0).map(AdvisoryKey::One),
        _ => Ok(AdvisoryKey::Two(int4(args, 0)?, int4(args, 1)?)),
    }
}

/// Requests a lock: session or transaction scope, exclusive or shared, blocking or not.
fn lock<const OF_TXN: bool, const SHARED: bool, const WAIT: bool>(
    _: &EvalContext<'_>,
    args: &[Datum],
) -> SqlResult<ExecutorRequest> {
    let of_transaction = OF_TXN;
    let shared = SHARED;
    let wait = WAIT;
    let request = AdvisoryRequest::Lock { key: key(args)?, shared, of_transaction, wait };
    Ok(ExecutorRequest::Advisory(request))
}

fn unlock<const SHARED: bool>(_: &EvalContext<'_>, args: &[Datum]) -> SqlResult<ExecutorRequest> {
    Ok(ExecutorRequest::Advisory(AdvisoryRequest::Unlock { key: key(args)?, shared: SHARED }))
}

fn unlock_all(_: &EvalContext<'_>, _: &[Datum]) -> SqlResult<ExecutorRequest> {
    Ok(ExecutorRequest::Advisory(AdvisoryRequest::UnlockAll))
}

fn export_snapshot(_: &EvalContext<'_>, _: &[Datum]) -> SqlResult<ExecutorRequest> {
    Ok(ExecutorRequest::Advisory(AdvisoryRequest::ExportSnapshot))
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    request_function(2880, "pg_advisory_lock", ONE, VOID, lock::<false, false, true>),
    request_function(2881, "pg_advisory_lock_shared", ONE, VOID, lock::<false, true, true>),
    request_function(2882, "pg_try_advisory_lock", ONE, BOOL, lock::<false, false, false>),
    request_function(2883, "pg_try_advisory_lock_shared", ONE, BOOL, lock::<false, true, false>),
    request_function(2884, "pg_advisory_unlock", ONE, BOOL, unlock::<false>),
    request_function(2885, "pg_advisory_unlock_shared", ONE, BOOL, unlock::<true>),
    request_function(2886, "pg_advisory_lock", TWO, VOID, lock::<false, false, true>),
    request_function(2887, "pg_advisory_lock_shared", TWO, VOID, lock::<false, true, true>),
    request_function(2888, "pg_try_advisory_lock", TWO, BOOL, lock::<false, false, false>),
    request_function(2889, "pg_try_advisory_lock_shared", TWO, BOOL, lock::<false, true, false>),
    request_function(2890, "pg_advisory_unlock", TWO, BOOL, unlock::<false>),
    request_function(2891, "pg_advisory_unlock_shared", TWO, BOOL, unlock::<true>),
    request_function(2892, "pg_advisory_unlock_all", &[], VOID, unlock_all),
    request_function(3089, "pg_advisory_xact_lock", ONE, VOID, lock::<true, false, true>),
    request_function(3090, "pg_advisory_xact_lock_shared", ONE, VOID, lock::<true, true, true>),
    request_function(3091, "pg_try_advisory_xact_lock", ONE, BOOL, lock::<true, false, false>),
    request_function(3092, "pg_try_advisory_xact_lock_shared", ONE, BOOL, lock::<true, true, false>),
    request_function(3093, "pg_advisory_xact_lock", TWO, VOID, lock::<true, false, true>),
    request_function(3094, "pg_advisory_xact_lock_shared", TWO, VOID, lock::<true, true, true>),
    request_function(3095, "pg_try_advisory_xact_lock", TWO, BOOL, lock::<true, false, false>),
    request_function(3096, "pg_try_advisory_xact_lock_shared", TWO, BOOL, lock::<true, true, false>),
    request_function(3809, "pg_export_snapshot", &[], TEXT, export_snapshot),
];
