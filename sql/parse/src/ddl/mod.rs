//! DDL and other whole-table statements. Each has a struct with a `parse` method and an entry in
//! the list below. The `sql` crate dispatches execution from the same list.

mod action;
mod aggregate;
mod alter_table;
mod alter_tenant;
mod buckets;
mod cast;
mod collation;
mod column;
mod comment;
mod create_index;
mod create_table;
mod database;
mod distribution;
mod distribution_label;
mod do_block;
mod domain;
mod drop;
mod enumeration;
mod event_trigger;
mod extension;
mod grant;
mod identity;
pub(crate) mod job;
mod large_object;
mod like;
mod login;
mod operator;
mod partition;
mod persistence;
mod policy;
mod publication;
mod range;
mod regions;
pub(crate) mod reindex;
mod role;
mod routine;
mod rule;
mod schedule;
mod schema;
mod sequence;
mod split_at;
mod statistics;
mod stored_settings;
mod table_element;
mod text_search;
mod trigger;
mod view;
mod zone;

use sql_values::error::SqlResult;
use sql_values::stack::Tree;
use sqlparser::ast;
use sqlparser::tokenizer::TokenWithSpan;

pub use action::{AlterAction, DetachMode};
pub use aggregate::CreateAggregate;
pub use alter_table::AlterTable;
pub use alter_tenant::{AlterTenant, AlterTenantAction};
pub use cast::{CastMethodSpec, CastTypes, CreateCast, DropCast};
pub use collation::{AlterCollation, CreateCollation, DropCollation, no_collation, not_collatable};
pub use column::{
    ColumnSpec, ConstraintKind, ConstraintSpec, DeferrableInitial, ForeignKeySpec,
    ReferentialAction,
};
pub use comment::{Comment, CommentTarget};
pub use create_index::{CreateIndex, ExclusionSpec, IndexPart, index_column_name};
pub use create_table::CreateTable;
pub use database::{
    AlterDatabase, AlterDatabaseAction, CreateDatabase, DatabaseOption, DropDatabase,
};
pub use distribution::{Distribute, DistributeBy, DistributionChange, Isolated};
pub use distribution_label::DISTRIBUTION_PROVIDER;
pub(crate) use distribution_label::parse_distribution_label;
pub use do_block::DoBlock;
pub use domain::{AlterDomain, AlterDomainAction, CreateDomain, DropDomain, VALUE};
pub use drop::{Drop, DropIndex, DropTable, Truncate};
pub use enumeration::{AlterType, AlterTypeAction, CreateType, DropType, NewType};
pub use event_trigger::{
    AlterEventTrigger, AlterEventTriggerAction, CreateEventTrigger, DropEventTrigger,
};
pub use extension::{AlterExtension, CreateExtension, DropExtension};
pub use grant::{
    DefaultPrivileges, Grant, GrantSpec, GrantSubject, GrantTarget, PrivilegeSpec, Revoke,
};
pub use identity::{Generated, IdentityChange};
pub use job::{CancelJob, PauseJob, ResumeJob};
pub use large_object::AlterLargeObject;
pub use like::{Like, LikePart};
pub use login::{LoginSpec, SetHbaRules};
pub use operator::{AlterOperator, CreateOperator, DropOperator, OperatorName};
pub use partition::{PartitionBound, PartitionBy, PartitionEdge, PartitionKeyPart, PartitionOf};
pub use persistence::{CommitAction, PersistenceSpec, TEMPORARY_SCHEMA};
pub use policy::{AlterPolicy, CreatePolicy, DropPolicy, PolicySpec};
pub use publication::{
    AlterPublication, AlterPublicationAction, CreatePublication, DropPublication, PublishedObjects,
    PublishedTableSpec,
};
pub use range::NewRange;
pub use regions::{AlterRegions, LOCALITY_CLAUSE, REGIONS_PROVIDER, RegionChange, RegionClauses};
pub use reindex::{Cluster, FullVacuum, Maintained, Reindex, ReindexTarget};
pub use role::{
    AlterRole, AlterRoleAction, CreateRole, DropOwned, DropRole, ReassignOwned, RoleOptionsSpec,
    RoleSpec,
};
pub use routine::{
    AlterRoutine, AlterRoutineAction, CreateRoutine, DropRoutine, ParameterModeSpec, ParameterSpec,
    RoutineBody, RoutineKind, RoutineName, RoutineOptions, SettingClause, TypeSpec,
};
pub use rule::DropRule;
pub use schedule::{CreateSchedule, DropSchedule, PauseSchedule, ResumeSchedule};
pub use schema::{AlterSchema, AlterSchemaAction, CreateSchema, DropSchema};
pub use sequence::{
    AlterSequence, AlterSequenceAction, CreateSequence, DropSequence, OwnedBy, SequenceOption,
};
pub use split_at::SplitAt;
pub use statistics::{AlterStatistics, AlterStatisticsAction, CreateStatistics, DropStatistics};
pub use stored_settings::{AlterDatabaseSettings, AlterRoleSettings};
pub use table_element::TuningChange;
pub use text_search::{
    AlterSearchAction, AlterSearchObject, CreateSearchObject, DropSearchObject, MappingChange,
    SearchOption,
};
pub use trigger::{AlterTrigger, CreateTrigger, DropTrigger, Triggers};
pub use view::{CreateTableAs, CreateView, DropView, Refresh, ViewCheck, ViewFlags, view_options};
pub use zone::{ConfigureZone, ZONE_PROVIDER, ZoneTarget, ZoneValue};

use super::cursor::Cursor;

/// Passes the list of DDL statements and their first keywords to a macro. Statements with the same
/// keyword are tried in list order.
#[macro_export]
macro_rules! changes {
    ($with:ident) => {
        $with! {
            CreateTableAs: "create";
            CreateTable: "create";
            CreateView: "create";
            CreateIndex: "create";
            CreateSequence: "create";
            CreateType: "create";
            CreateDomain: "create";
            CreateExtension: "create";
            AlterExtension: "alter";
            CreateRoutine: "create";
            CreateAggregate: "create";
            CreateTrigger: "create";
            SplitAt: "alter";
            ConfigureZone: "alter";
            AlterTable: "alter";
            AlterSequence: "alter";
            AlterType: "alter";
            AlterDomain: "alter";
            AlterSchema: "alter";
            AlterRoutine: "alter";
            AlterTrigger: "alter";
            CreateSchema: "create";
            DropSchema: "drop";
            DropTable: "drop";
            DropIndex: "drop";
            DropSequence: "drop";
            DropType: "drop";
            DropDomain: "drop";
            DropRoutine: "drop";
            DropTrigger: "drop";
            DropRule: "drop";
            CreateOperator: "create";
            AlterOperator: "alter";
            DropOperator: "drop";
            CreateEventTrigger: "create";
            AlterEventTrigger: "alter";
            DropEventTrigger: "drop";
            DropExtension: "drop";
            DropView: "drop";
            CreateCollation: "create";
            AlterCollation: "alter";
            DropCollation: "drop";
            CreateCast: "create";
            DropCast: "drop";
            CreateSearchObject: "create";
            AlterSearchObject: "alter";
            DropSearchObject: "drop";
            CreateDatabase: "create";
            Distribute: "alter";
            AlterTenant: "alter";
            AlterRegions: "alter";
            AlterDatabaseSettings: "alter";
            AlterDatabase: "alter";
            DropDatabase: "drop";
            CreateRole: "create";
            AlterRoleSettings: "alter";
            AlterRole: "alter";
            DropRole: "drop";
            SetHbaRules: "alter";
            DefaultPrivileges: "alter";
            Grant: "grant";
            Revoke: "revoke";
            ReassignOwned: "reassign";
            DropOwned: "drop";
            Refresh: "refresh";
            Comment: "comment";
            Truncate: "truncate";
            DoBlock: "do";
            PauseJob: "pause";
            ResumeJob: "resume";
            CancelJob: "cancel";
            CreateSchedule: "create";
            PauseSchedule: "pause";
            ResumeSchedule: "resume";
            DropSchedule: "drop";
            CreatePolicy: "create";
            AlterPolicy: "alter";
            DropPolicy: "drop";
            AlterLargeObject: "alter";
            CreateStatistics: "create";
            AlterStatistics: "alter";
            DropStatistics: "drop";
            CreatePublication: "create";
            AlterPublication: "alter";
            DropPublication: "drop";
            Reindex: "reindex";
            Cluster: "cluster";
        }
    };
}

macro_rules! declare {
    ($($statement:ident: $word:literal;)*) => {
        /// A DDL or whole-table statement.
        #[derive(Clone, Debug)]
        #[allow(missing_docs, reason = "each is the statement of the same name")]
        pub enum Ddl { $($statement($statement)),* }

        /// Parses a statement after its first keyword. Returns `None` if it is not in the list.
        pub(crate) fn parse(cursor: &mut Cursor<'_>, word: &str) -> SqlResult<Option<Ddl>> {
            let start = cursor.index;
            $(
                if word == $word {
                    if let Some(statement) = $statement::parse(cursor, word)? {
                        cursor.finish()?;
                        return Ok(Some(Ddl::$statement(statement)));
                    }
                    cursor.index = start;
                }
            )*
            Ok(None)
        }
    };
}

changes!(declare);

impl Ddl {
    /// True if the statement creates a temporary object.
    pub fn makes_temporary(&self) -> bool {
        let (persistence, name) = match self {
            Ddl::CreateTable(create) => (create.persistence, &create.name),
            Ddl::CreateTableAs(create) => (create.persistence, &create.name),
            Ddl::CreateView(create) => (create.persistence, &create.name),
            Ddl::CreateSequence(create) => (create.persistence, &create.name),
            Ddl::CreateRoutine(create) => (PersistenceSpec::Permanent, &create.name),
            Ddl::CreateAggregate(create) => (PersistenceSpec::Permanent, &create.name),
            Ddl::CreateType(create) => (PersistenceSpec::Permanent, &create.name),
            Ddl::CreateDomain(create) => (PersistenceSpec::Permanent, &create.name),
            _ => return false,
        };
        persistence.is_temporary() || name.schema.as_deref() == Some(TEMPORARY_SCHEMA)
    }
}

/// Parses possibly rewritten tokens with sqlparser and moves the cursor to the end.
fn tree(cursor: &mut Cursor<'_>, tokens: Vec<TokenWithSpan>) -> SqlResult<Tree<ast::Statement>> {
    let tree = cursor.source.statement(tokens, cursor.end)?;
    cursor.index = cursor.tokens.len();
    Ok(tree)
}
