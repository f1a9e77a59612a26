//! The large object functions. The session executes their requests.

use sql_catalog::function::ExecutorRequest;
use sql_catalog::function::LargeObjectRequest as Request;
use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::Function;
use super::advisory::request_function;
use super::signature::*;

/// The origin of `lo_lseek` that stands for the current position.
const SEEK_CURRENT: i32 = 1;

fn pending(request: Request) -> SqlResult<ExecutorRequest> {
    Ok(ExecutorRequest::LargeObject(Box::new(request)))
}

fn create(oid: u32) -> SqlResult<ExecutorRequest> {
    pending(Request::Create(oid, Datum::Bytea(bytes::Bytes::new())))
}

/// Serves `lo_lseek` and, with only a descriptor, `lo_tell`.
fn seek(args: &[Datum], is_wide: bool) -> SqlResult<ExecutorRequest> {
    let (offset, whence) = match args {
        [_] => (0, SEEK_CURRENT),
        _ => (int(args, 1)?, int4(args, 2)?),
    };
    pending(Request::Seek { descriptor: int4(args, 0)?, offset, whence, is_wide })
}

/// Functions to register, listed by oid.
#[rustfmt::skip]
pub(super) static FUNCTIONS: &[Function] = &[
    request_function(715, "lo_create", &[OID], OID, |_, a| create(oid(a, 0)?)),
    request_function(952, "lo_open", &[OID, INT4], INT4, |_, a| pending(Request::Open(oid(a, 0)?, int4(a, 1)?))),
    request_function(953, "lo_close", &[INT4], INT4, |_, a| pending(Request::Close(int4(a, 0)?))),
    request_function(954, "loread", &[INT4, INT4], BYTEA, |_, a| pending(Request::Read(int4(a, 0)?, int4(a, 1)?))),
    request_function(955, "lowrite", &[INT4, BYTEA], INT4, |_, a| pending(Request::Write(int4(a, 0)?, a[1].clone()))),
    request_function(956, "lo_lseek", &[INT4, INT4, INT4], INT4, |_, a| seek(a, false)),
    request_function(957, "lo_creat", &[INT4], OID, |_, _| create(0)),
    request_function(958, "lo_tell", &[INT4], INT4, |_, a| seek(a, false)),
    request_function(964, "lo_unlink", &[OID], INT4, |_, a| pending(Request::Unlink(oid(a, 0)?))),
    request_function(1004, "lo_truncate", &[INT4, INT4], INT4, |_, a| pending(Request::Truncate(int4(a, 0)?, int(a, 1)?))),
    request_function(3170, "lo_lseek64", &[INT4, INT8, INT4], INT8, |_, a| seek(a, true)),
    request_function(3171, "lo_tell64", &[INT4], INT8, |_, a| seek(a, true)),
    request_function(3172, "lo_truncate64", &[INT4, INT8], INT4, |_, a| pending(Request::Truncate(int4(a, 0)?, int(a, 1)?))),
    request_function(3457, "lo_from_bytea", &[OID, BYTEA], OID, |_, a| pending(Request::Create(oid(a, 0)?, a[1].clone()))),
    request_function(3458, "lo_get", &[OID], BYTEA, |_, a| pending(Request::Get(oid(a, 0)?, 0, None))),
    request_function(3459, "lo_get", &[OID, INT8, INT4], BYTEA, |_, a| pending(Request::Get(oid(a, 0)?, int(a, 1)?, Some(int4(a, 2)?)))),
    request_function(3460, "lo_put", &[OID, INT8, BYTEA], VOID, |_, a| pending(Request::Put(oid(a, 0)?, int(a, 1)?, a[2].clone()))),
];
