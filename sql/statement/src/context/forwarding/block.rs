//! An open block that can begin again on another node.

use std::sync::Arc;

use sql_parse::IsolationLevel;
use sql_settings::settings::{Modes, Settings};
use sql_values::error::SqlResult;
use txn::db::Checkpoint;

use crate::context::spare::SpareTxn;
use crate::context::transaction::OpenTxn;
use crate::engine::SqlEngine;

/// The isolation levels, by their codes.
const LEVELS: [IsolationLevel; 4] = [
    IsolationLevel::Serializable,
    IsolationLevel::RepeatableRead,
    IsolationLevel::ReadCommitted,
    IsolationLevel::ReadUncommitted,
];

/// A transaction block on which no later statement depends, except for these fields.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Block {
    #[prost(uint32, tag = "1")]
    level: u32,
    #[prost(bool, tag = "2")]
    read_only: bool,
    #[prost(bool, tag = "3")]
    deferrable: bool,
    #[prost(int64, tag = "4")]
    started: i64,
    #[prost(bool, tag = "5")]
    has_statements: bool,
    #[prost(message, repeated, tag = "6")]
    savepoints: Vec<MovedSavepoint>,
    #[prost(bool, tag = "7")]
    has_only_savepoints: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct MovedSavepoint {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(bool, tag = "2")]
    read_only: bool,
    /// Its settings are those of the savepoint before it, and are omitted.
    #[prost(bool, tag = "3")]
    shares_settings: bool,
    #[prost(string, repeated, tag = "4")]
    settings: Vec<String>,
}

impl Block {
    /// True if the block has no snapshot, locks, writes or work for its commit.
    pub fn can_move(open: &OpenTxn) -> bool {
        let (defers_all, defers) = open.constraints.modes();
        open.explicit
            && (open.has_only_savepoints()
                || open.is_read_committed() && open.savepoints().next().is_none())
            && open.txn.writes().has_only_read
            && !(open.txn.writes().has_writes || Checkpoint::of(&open.txn).is_shared)
            && open.past().is_none()
            && !open.has_pending_work()
            && defers_all.is_none()
            && defers.is_empty()
            && open.call_state.lock().large_objects.is_empty()
    }

    /// Describes a block that [can move](Block::can_move).
    pub fn of(open: &OpenTxn) -> Block {
        let mut earlier = None;
        let savepoints = open.savepoints().map(|(name, read_only, saved)| {
            let shares_settings = earlier.replace(saved).is_some_and(|it| Arc::ptr_eq(it, saved));
            let settings = if shares_settings { Vec::new() } else { saved.export() };
            MovedSavepoint { name: name.to_owned(), read_only, shares_settings, settings }
        });
        Block {
            savepoints: savepoints.collect(),
            level: LEVELS.iter().position(|it| *it == open.isolation).unwrap_or(0) as u32,
            read_only: open.read_only,
            deferrable: open.deferrable,
            started: open.started,
            has_statements: open.statements > 0,
            has_only_savepoints: open.has_only_savepoints(),
        }
    }

    /// Opens the block on this node.
    pub fn open(
        &self,
        engine: &Arc<SqlEngine>,
        spare: &mut SpareTxn,
        settings: &Settings,
    ) -> SqlResult<Box<OpenTxn>> {
        let isolation = LEVELS[self.level as usize % LEVELS.len()];
        let modes = Modes { read_only: self.read_only, isolation, deferrable: self.deferrable };
        let mut open = spare.begin(engine, modes, self.started);
        open.explicit = true;
        let mut saved = settings.import_saved(&[])?;
        for savepoint in &self.savepoints {
            if !savepoint.shares_settings {
                saved = settings.import_saved(&savepoint.settings)?;
            }
            open.read_only = savepoint.read_only;
            open.savepoint(&savepoint.name, saved.clone())?;
        }
        open.read_only = self.read_only;
        open.statements = self.has_statements.into();
        open.savepoint_statements = (self.has_statements && self.has_only_savepoints).into();
        open.rest();
        Ok(open)
    }
}
