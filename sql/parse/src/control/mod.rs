//! Session control statements. Each has a struct with a `parse` method and an entry in the list
//! below. The session dispatches execution from the same list.

mod backup;
mod cluster;
mod cluster_settings;
mod maintenance;
mod notification;
mod prepared;
mod ranges;
mod regions;
mod schedules;
mod settings;
mod tenant;
mod transaction;
mod zone;

use sql_values::error::SqlResult;

pub use backup::*;
pub use cluster::*;
pub use cluster_settings::*;
pub use maintenance::*;
pub use notification::*;
pub use prepared::*;
pub use ranges::*;
pub use regions::*;
pub use schedules::*;
pub(crate) use settings::set_value;
pub use settings::{Reset, Set, SetValue, Show};
pub use tenant::*;
pub use transaction::*;
pub use zone::*;

use super::cursor::Cursor;

/// Passes the list of control statements and their first keywords to a macro. Statements with the
/// same keyword are tried in list order.
#[macro_export]
macro_rules! controls {
    ($with:ident) => {
        $with! {
            Begin: "begin" | "start";
            SetSnapshot: "set";
            SetTransaction: "set";
            SetConstraints: "set";
            FinishPrepared: "commit" | "rollback";
            Commit: "commit" | "end";
            RollbackTo: "rollback" | "abort";
            Rollback: "rollback" | "abort";
            Savepoint: "savepoint";
            Release: "release";
            SetClusterSetting: "set" | "reset" | "alter";
            Set: "set";
            DeleteTenant: "delete";
            RestoreTenant: "restore";
            BackupCommand: "backup" | "restore" | "show" | "verify" | "expire";
            ShowRanges: "show";
            ShowClusterSettings: "show";
            ShowEvents: "show";
            ShowCluster: "show";
            ShowJobs: "show";
            ShowSchedules: "show";
            ShowHbaRules: "show";
            ShowRegions: "show";
            ShowSurvivalGoal: "show";
            ShowZone: "show";
            Show: "show";
            Reset: "reset";
            PrepareTransaction: "prepare";
            Prepare: "prepare";
            Deallocate: "deallocate";
            Close: "close";
            Discard: "discard";
            Vacuum: "vacuum";
            Analyze: "analyze" | "analyse";
            Checkpoint: "checkpoint";
            LockTable: "lock";
            Listen: "listen";
            Unlisten: "unlisten";
            Notify: "notify";
        }
    };
}

macro_rules! declare {
    ($($statement:ident: $($word:literal)|+;)*) => {
        /// A session control statement: transactions, settings, prepared statements or maintenance.
        #[derive(Clone, Debug)]
        #[allow(missing_docs, reason = "each is the statement of the same name")]
        pub enum Control { $($statement($statement)),* }

        /// Parses a statement after its first keyword. Returns `None` if it is not in the list.
        pub(crate) fn parse(cursor: &mut Cursor<'_>, word: &str) -> SqlResult<Option<Control>> {
            let start = cursor.index;
            $(
                if matches!(word, $($word)|+) {
                    if let Some(statement) = $statement::parse(cursor, word)? {
                        cursor.finish()?;
                        return Ok(Some(Control::$statement(statement)));
                    }
                    cursor.index = start;
                }
            )*
            Ok(None)
        }
    };
}

controls!(declare);
