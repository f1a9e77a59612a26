//! `crc32` and `crc32c`.

use sql_values::error::SqlResult;
use sql_values::types::Datum;

use super::signature::*;
use super::{EvalContext, Function};

/// Interrupts are checked after this many bytes.
const CHUNK_BYTES: usize = 64 << 10;

static IEEE: [u32; 256] = remainders(0xedb8_8320);
static CASTAGNOLI: [u32; 256] = remainders(0x82f6_3b78);

/// Returns the remainder of each byte for a polynomial with reversed bits.
const fn remainders(polynomial: u32) -> [u32; 256] {
    let mut table = [0; 256];
    let mut byte = 0;
    while byte < table.len() {
        let mut rest = byte as u32;
        let mut bit = 0;
        while bit < u8::BITS {
            rest = (rest >> 1) ^ (polynomial * (rest & 1));
            bit += 1;
        }
        table[byte] = rest;
        byte += 1;
    }
    table
}

fn checksum(ctx: &EvalContext<'_>, args: &[Datum], table: &[u32; 256]) -> SqlResult<Datum> {
    let mut sum = u32::MAX;
    for chunk in bytes(args, 0)?.chunks(CHUNK_BYTES) {
        ctx.interrupt.spend_bytes(chunk.len())?;
        sum = chunk.iter().fold(sum, |sum, byte| table[usize::from(sum as u8 ^ byte)] ^ (sum >> 8));
    }
    Ok(Datum::Int8(i64::from(!sum)))
}

/// Functions to register, listed by oid.
pub(super) static FUNCTIONS: &[Function] = &[
    scalar(6364, "crc32", &[BYTEA], INT8, |ctx, args| checksum(ctx, args, &IEEE)),
    scalar(6365, "crc32c", &[BYTEA], INT8, |ctx, args| checksum(ctx, args, &CASTAGNOLI)),
];
