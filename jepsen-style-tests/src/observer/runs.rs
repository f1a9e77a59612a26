//! Turns sorted runs into the single writes that they stand for, so that all rules for writes apply
//! to them.

use bytes::Bytes;
use kv::api::BatchOp;
use kv::engine::EngineError;
use kv::range::bulk::Bulk;
use kv::range::command::{Command, CommandKind};
use txn::api::{Put, PutRun, RunWrite};

/// Returns the writes of a request.
pub(super) fn writes_of(run: &PutRun) -> Result<Vec<Put>, String> {
    let mut puts = Vec::new();
    let decoded = run.run.try_for_each(|key, write| {
        let malformed = || EngineError::Corrupt("a write of a run is malformed".into());
        let RunWrite { value, sequence, lock } = RunWrite::decode(write).ok_or_else(malformed)?;
        let (key, value) = (Bytes::copy_from_slice(key), value.map(Bytes::copy_from_slice));
        puts.push(Put { key, value, sequence, lock });
        Ok::<_, EngineError>(())
    });
    decoded.map(|()| puts).map_err(|error| error.to_string())
}

/// Replaces a command's change runs with their operations. Returns whether they remove an intent.
pub(super) fn unpack(command: &mut Command) -> Result<bool, String> {
    let Some(CommandKind::Batch(batch)) = &mut command.kind else { return Ok(false) };
    let Some(Bulk::Changes(changes)) = batch.bulk.take_if(|it| matches!(it, Bulk::Changes(_)))
    else {
        return Ok(false);
    };
    let mut ops = Vec::new();
    for run in &changes.runs {
        let decoded = run.try_for_each(|key, suffix, value| {
            let [key, suffix] = [key, suffix].map(Bytes::copy_from_slice);
            let value = value.map(Bytes::copy_from_slice);
            ops.push(BatchOp { space: run.space, key, suffix, value, copied: None });
            Ok(())
        });
        decoded.map_err(|error| error.to_string())?;
    }
    let removes = ops.iter().any(|op| op.value.is_none());
    batch.ops.splice(..0, ops);
    Ok(removes)
}
