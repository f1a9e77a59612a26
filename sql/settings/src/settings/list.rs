//! The table of known settings.

/// The values that a setting accepts.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Kind {
    /// Read-only.
    Internal,
    Bool,
    /// A Boolean with only one supported value.
    Only(bool),
    /// An integer within these bounds.
    Integer(i64, i64),
    /// A number within these bounds.
    Real(f64, f64),
    /// A quantity with a minimum, stored in the largest unit that divides it.
    Amount(Unit, i64),
    /// An amount or a count that is shown as a plain number. Zero selects the default.
    SocketOption(Option<Unit>),
    Text,
    /// One of these, any case.
    OneOf(&'static [&'static str]),
    /// On, off, or one of these.
    Switch(&'static [&'static str]),
    /// An object name: the object kind and the existing names.
    Name(&'static str, &'static [&'static str]),
    /// A locale. Only C is supported.
    Locale,
    /// A text search configuration.
    SearchConfiguration,
    TimeZone,
    DateStyle,
    Encoding,
    Isolation,
    /// A role.
    Role,
    /// The probabilities of injected faults.
    Faults,
}

/// A quantity's dimension.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    Time,
    Seconds,
    Memory,
}

impl Unit {
    /// Returns the unit of a bare number.
    pub(super) fn base(self) -> &'static str {
        match self {
            Unit::Time => "ms",
            Unit::Seconds => "s",
            Unit::Memory => "kB",
        }
    }

    /// Units with their size, ascending.
    pub(super) fn names(self) -> &'static [(&'static str, f64)] {
        match self {
            Unit::Time => &[
                ("us", 0.001),
                ("ms", 1.0),
                ("s", 1_000.0),
                ("min", 60_000.0),
                ("h", 3_600_000.0),
                ("d", 86_400_000.0),
            ],
            Unit::Seconds => &[
                ("us", 0.000_001),
                ("ms", 0.001),
                ("s", 1.0),
                ("min", 60.0),
                ("h", 3_600.0),
                ("d", 86_400.0),
            ],
            Unit::Memory => &[
                ("B", 1.0 / 1_024.0),
                ("kB", 1.0),
                ("MB", 1_024.0),
                ("GB", 1_048_576.0),
                ("TB", 1_073_741_824.0),
            ],
        }
    }

    pub(super) fn hint(self) -> &'static str {
        match self {
            Unit::Time | Unit::Seconds => {
                "Valid units for this parameter are \"us\", \"ms\", \"s\", \"min\", \"h\", and \"d\"."
            }
            Unit::Memory => {
                "Valid units for this parameter are \"B\", \"kB\", \"MB\", \"GB\", and \"TB\"."
            }
        }
    }
}

/// A setting with its default.
pub(super) struct SettingDef {
    /// As PostgreSQL writes it.
    pub(super) name: &'static str,
    pub(super) default: &'static str,
    pub(super) kind: Kind,
    /// Changes are reported to the client.
    pub(super) reported: bool,
}

const fn known(name: &'static str, default: &'static str, kind: Kind) -> SettingDef {
    SettingDef { name, default, kind, reported: false }
}

const fn reported(name: &'static str, default: &'static str, kind: Kind) -> SettingDef {
    SettingDef { name, default, kind, reported: true }
}

const LEVELS: &[&str] =
    &["debug5", "debug4", "debug3", "debug2", "debug1", "log", "notice", "warning", "error"];
const LOG_LEVEL: Kind = Kind::OneOf(&[
    "debug5", "debug4", "debug3", "debug2", "debug1", "info", "notice", "warning", "error", "log",
    "fatal", "panic",
]);
/// A PostgreSQL planner cost. `OR_NEVER` also allows -1.
const COST: Kind = Kind::Real(0.0, f64::MAX);
const OR_NEVER: Kind = Kind::Real(-1.0, f64::MAX);
/// All settings, by lowercase name. The planner settings that `planning` does not read
/// never affect results, so Meridian stores and shows but ignores them. The same holds for those
/// that tune its storage (`wal_…`, `temp_buffers`), its counters (`track_…`) and most of its log.
pub(super) const KNOWN: &[SettingDef] = &[
    reported("application_name", "", Kind::Text),
    known("array_nulls", "on", Kind::Only(true)),
    // As in CockroachDB: runs each schema change in its own transaction.
    known("autocommit_before_ddl", "off", Kind::Bool),
    // Job queues read these to pace their maintenance. They have PostgreSQL's defaults.
    known("autovacuum", "on", Kind::Internal),
    known("autovacuum_naptime", "1min", Kind::Internal),
    known("autovacuum_vacuum_scale_factor", "0.2", Kind::Internal),
    known("autovacuum_vacuum_threshold", "50", Kind::Internal),
    known("backslash_quote", "safe_encoding", Kind::OneOf(&["safe_encoding", "on", "off"])),
    known("block_size", "8192", Kind::Internal),
    known("bytea_output", "hex", Kind::OneOf(&["escape", "hex"])),
    known("check_function_bodies", "on", Kind::Bool),
    known("client_connection_check_interval", "0", Kind::Amount(Unit::Time, 0)),
    reported("client_encoding", "UTF8", Kind::Encoding),
    known("client_min_messages", "notice", Kind::OneOf(LEVELS)),
    known("commit_delay", "0", Kind::Integer(0, 100_000)),
    known("commit_siblings", "5", Kind::Integer(0, 1_000)),
    // Meridian's own: strict serializability, among sessions that have it on.
    known("commit_wait", "off", Kind::Bool),
    known("compute_query_id", "auto", Kind::Switch(&["auto", "regress"])),
    known("constraint_exclusion", "partition", Kind::Switch(&["partition"])),
    known("cpu_index_tuple_cost", "0.005", COST),
    known("cpu_operator_cost", "0.0025", COST),
    known("cpu_tuple_cost", "0.01", COST),
    known("cursor_tuple_fraction", "0.1", Kind::Real(0.0, 1.0)),
    // `pg_recvlogical` creates its files with this mode.
    known("data_directory_mode", "0700", Kind::Internal),
    reported("DateStyle", "ISO, MDY", Kind::DateStyle),
    // Ignored: deadlock detection does not wait for this timeout.
    known("deadlock_timeout", "1s", Kind::Amount(Unit::Time, 1)),
    // Meridian-specific: operators use temporary files even for a few rows.
    known("debug_force_spill", "off", Kind::Bool),
    // Meridian-specific: disables optimizations without changing results.
    known(
        "debug_plan_without",
        "nothing",
        Kind::OneOf(&["nothing", "rules", "direct_operators", "statistics", "real_statistics"]),
    ),
    // Meridian-specific: the hidden row IDs of new tables without a primary key.
    known("default_row_id", "ascending", Kind::OneOf(&["ascending", "random"])),
    known("default_statistics_target", "100", Kind::Integer(1, 10_000)),
    known("default_table_access_method", "heap", Kind::Name("Table access method", &["heap"])),
    known("default_tablespace", "", Kind::Name("Tablespace", &["", "pg_default"])),
    known("default_text_search_config", "pg_catalog.english", Kind::SearchConfiguration),
    known("default_toast_compression", "pglz", Kind::OneOf(&["pglz", "lz4"])),
    known("default_transaction_deferrable", "off", Kind::Bool),
    known("default_transaction_isolation", "serializable", Kind::Isolation),
    reported("default_transaction_read_only", "off", Kind::Bool),
    known("default_with_oids", "off", Kind::Only(false)),
    known("effective_cache_size", "4GB", Kind::Amount(Unit::Memory, 8)),
    known("effective_io_concurrency", "1", Kind::Integer(0, 1_000)),
    known("enable_async_append", "on", Kind::Bool),
    known("enable_bitmapscan", "on", Kind::Bool),
    known("enable_gathermerge", "on", Kind::Bool),
    known("enable_hashagg", "on", Kind::Bool),
    known("enable_hashjoin", "on", Kind::Bool),
    known("enable_incremental_sort", "on", Kind::Bool),
    known("enable_indexonlyscan", "on", Kind::Bool),
    known("enable_indexscan", "on", Kind::Bool),
    known("enable_material", "on", Kind::Bool),
    known("enable_memoize", "on", Kind::Bool),
    known("enable_mergejoin", "on", Kind::Bool),
    known("enable_nestloop", "on", Kind::Bool),
    known("enable_parallel_append", "on", Kind::Bool),
    known("enable_parallel_hash", "on", Kind::Bool),
    known("enable_partition_pruning", "on", Kind::Bool),
    known("enable_partitionwise_aggregate", "off", Kind::Bool),
    known("enable_partitionwise_join", "off", Kind::Bool),
    known("enable_seqscan", "on", Kind::Bool),
    known("enable_sort", "on", Kind::Bool),
    known("enable_tidscan", "on", Kind::Bool),
    known("escape_string_warning", "on", Kind::Bool),
    known("extra_float_digits", "1", Kind::Integer(-15, 3)),
    known("force_parallel_mode", "off", Kind::Switch(&["regress"])),
    known("from_collapse_limit", "8", Kind::Integer(1, i32::MAX as i64)),
    known("geqo", "on", Kind::Bool),
    known("geqo_effort", "5", Kind::Integer(1, 10)),
    known("geqo_threshold", "12", Kind::Integer(2, i32::MAX as i64)),
    known("gin_fuzzy_search_limit", "0", Kind::Integer(0, i32::MAX as i64)),
    known("gin_pending_list_limit", "4MB", Kind::Amount(Unit::Memory, 64)),
    known("hash_mem_multiplier", "2", Kind::Real(1.0, 1000.0)),
    known("hnsw.ef_search", "40", Kind::Integer(1, 1_000)),
    known("hnsw.iterative_scan", "off", Kind::OneOf(&["off", "relaxed_order", "strict_order"])),
    known("idle_in_transaction_session_timeout", "0", Kind::Amount(Unit::Time, 0)),
    known("idle_session_timeout", "0", Kind::Amount(Unit::Time, 0)),
    reported("in_hot_standby", "off", Kind::Internal),
    // Meridian-specific: the rows from which loads and index builds ingest. Zero disables that.
    known("ingest_threshold", "10000", Kind::Integer(0, 100_000)),
    // Meridian-specific: makes commits fail, so that applications can test their retries.
    known("inject_faults", "off", Kind::Faults),
    reported("integer_datetimes", "on", Kind::Internal),
    reported(
        "IntervalStyle",
        "postgres",
        Kind::OneOf(&["postgres", "postgres_verbose", "sql_standard", "iso_8601"]),
    ),
    reported("is_superuser", "on", Kind::Internal),
    known("ivfflat.iterative_scan", "off", Kind::OneOf(&["off", "relaxed_order"])),
    known("ivfflat.probes", "1", Kind::Integer(1, 32_768)),
    known("jit", "off", Kind::Bool),
    known("jit_above_cost", "100000", OR_NEVER),
    known("jit_expressions", "on", Kind::Bool),
    known("jit_inline_above_cost", "500000", OR_NEVER),
    known("jit_optimize_above_cost", "500000", OR_NEVER),
    known("jit_tuple_deforming", "on", Kind::Bool),
    known("join_collapse_limit", "8", Kind::Integer(1, i32::MAX as i64)),
    known("lc_collate", "C", Kind::Internal),
    known("lc_ctype", "C.UTF-8", Kind::Internal),
    known("lc_messages", "C", Kind::Locale),
    known("lc_monetary", "C", Kind::Locale),
    known("lc_numeric", "C", Kind::Locale),
    known("lc_time", "C", Kind::Locale),
    known("lock_timeout", "0", Kind::Amount(Unit::Time, 0)),
    known("log_duration", "off", Kind::Bool),
    known("log_error_verbosity", "default", Kind::OneOf(&["terse", "default", "verbose"])),
    known("log_lock_waits", "off", Kind::Bool),
    known("log_min_duration_statement", "-1", Kind::Amount(Unit::Time, -1)),
    known("log_min_error_statement", "error", LOG_LEVEL),
    known("log_min_messages", "warning", LOG_LEVEL),
    known("log_statement", "none", Kind::OneOf(&["none", "ddl", "mod", "all"])),
    known("log_temp_files", "-1", Kind::Amount(Unit::Memory, -1)),
    known("maintenance_io_concurrency", "10", Kind::Integer(0, 1_000)),
    known("maintenance_work_mem", "64MB", Kind::Amount(Unit::Memory, 1_024)),
    // Only the cluster setting of this name changes it.
    known("max_connections", "1000", Kind::Internal),
    known("max_identifier_length", "63", Kind::Internal),
    known("max_index_keys", "32", Kind::Internal),
    known("max_parallel_maintenance_workers", "2", Kind::Integer(0, 1024)),
    known("max_parallel_workers", "8", Kind::Integer(0, 1024)),
    known("max_parallel_workers_per_gather", "2", Kind::Integer(0, 1024)),
    known("max_prepared_transactions", "0", Kind::Internal),
    // Only the cluster setting of this name changes it.
    known("max_replication_slots", "64", Kind::Internal),
    known("max_stack_depth", "2MB", Kind::Amount(Unit::Memory, 100)),
    // Senders count as sessions, and have no limit of their own.
    known("max_wal_senders", "1000", Kind::Internal),
    reported("meridian_version", env!("CARGO_PKG_VERSION"), Kind::Internal),
    known("min_parallel_index_scan_size", "512kB", Kind::Amount(Unit::Memory, 0)),
    known("min_parallel_table_scan_size", "8MB", Kind::Amount(Unit::Memory, 0)),
    known("parallel_leader_participation", "on", Kind::Bool),
    known("parallel_setup_cost", "1000", COST),
    known("parallel_tuple_cost", "0.1", COST),
    known("password_encryption", "scram-sha-256", Kind::OneOf(&["scram-sha-256"])),
    known("pg_stat_statements.track", "top", Kind::OneOf(&["none", "top", "all"])),
    known("pg_trgm.similarity_threshold", "0.3", Kind::Real(0.0, 1.0)),
    known("pg_trgm.strict_word_similarity_threshold", "0.5", Kind::Real(0.0, 1.0)),
    known("pg_trgm.word_similarity_threshold", "0.6", Kind::Real(0.0, 1.0)),
    known(
        "plan_cache_mode",
        "auto",
        Kind::OneOf(&["auto", "force_generic_plan", "force_custom_plan"]),
    ),
    // Meridian-specific: steers single statements by their query IDs.
    known("plan_hints", "", Kind::Text),
    // Meridian-specific: selects `server_version` and the columns of the system tables.
    known("postgres_version", "15", Kind::OneOf(&["15", "18"])),
    known("quote_all_identifiers", "off", Kind::Only(false)),
    known("random_page_cost", "4", COST),
    known("recursive_worktable_factor", "10", Kind::Real(0.001, 1_000_000.0)),
    // Meridian-specific: `always` also calls the session's own node, for testing.
    known("remote_execution", "on", Kind::OneOf(&["on", "off", "always"])),
    known("role", "none", Kind::Role),
    known("row_security", "on", Kind::Bool),
    // Meridian-specific: a superuser's statements run as the owner of their table, restricted.
    known("run_as_owner", "off", Kind::Bool),
    // Meridian-specific: `always` also pushes short scans down, in tiny chunks, for testing.
    known("scan_pushdown", "on", Kind::OneOf(&["on", "off", "always"])),
    known("search_path", "\"$user\", public", Kind::Text),
    known("seq_page_cost", "1", COST),
    // Meridian-specific: the most sequence values that a node issues from one reservation without
    // keeping the order across nodes. Zero keeps the order.
    known("sequence_node_cache", "-1", Kind::Integer(-1, 2_048)),
    reported("server_encoding", "UTF8", Kind::Internal),
    reported("server_version", "15.0", Kind::Internal),
    known("server_version_num", "150000", Kind::Internal),
    reported("session_authorization", "", Kind::Internal),
    known("session_replication_role", "origin", Kind::OneOf(&["origin", "replica", "local"])),
    // Meridian's own: which blocks ask other nodes before their first read, to rule out 40001.
    known("stable_reads", "on", Kind::OneOf(&["on", "off", "always"])),
    reported("standard_conforming_strings", "on", Kind::Only(true)),
    known("statement_timeout", "0", Kind::Amount(Unit::Time, 0)),
    known("stats_fetch_consistency", "cache", Kind::OneOf(&["none", "cache", "snapshot"])),
    known("synchronize_seqscans", "on", Kind::Bool),
    known("synchronous_commit", "on", Kind::Switch(&["local", "remote_write", "remote_apply"])),
    // Meridian's own: READ COMMITTED replicates each row lock before granting it.
    known("synchronous_locks", "off", Kind::Bool),
    // A vanished client keeps its locks, and its snapshot holds up its database's garbage
    // collection. The defaults detect it in two minutes instead of the operating system's two hours.
    known("tcp_keepalives_count", "6", Kind::SocketOption(None)),
    known("tcp_keepalives_idle", "60", Kind::SocketOption(Some(Unit::Seconds))),
    known("tcp_keepalives_interval", "10", Kind::SocketOption(Some(Unit::Seconds))),
    known("tcp_user_timeout", "0", Kind::SocketOption(Some(Unit::Time))),
    known("temp_buffers", "8MB", Kind::Amount(Unit::Memory, 100)),
    known("temp_file_limit", "-1", Kind::Integer(-1, -1)),
    known("temp_tablespaces", "", Kind::Name("Tablespace", &["", "pg_default"])),
    reported("TimeZone", "UTC", Kind::TimeZone),
    known("timezone_abbreviations", "Default", Kind::Name("Abbreviation set", &["Default"])),
    known("track_activities", "on", Kind::Bool),
    known("track_counts", "on", Kind::Bool),
    known("track_functions", "none", Kind::OneOf(&["none", "pl", "all"])),
    known("track_io_timing", "off", Kind::Bool),
    known("transaction_deferrable", "off", Kind::Bool),
    known("transaction_isolation", "serializable", Kind::Isolation),
    known("transaction_read_only", "off", Kind::Bool),
    // Exists under every `postgres_version`, because a dump from pg_dump 17 or later sets it.
    known("transaction_timeout", "0", Kind::Amount(Unit::Time, 0)),
    known("transform_null_equals", "off", Kind::Only(false)),
    // VACUUM has no work to pace. Tools set these, so they are kept and shown.
    known("vacuum_cost_delay", "0", Kind::Amount(Unit::Time, 0)),
    known("vacuum_cost_limit", "200", Kind::Integer(1, 10_000)),
    known("vacuum_cost_page_dirty", "20", Kind::Integer(0, 10_000)),
    known("vacuum_cost_page_hit", "1", Kind::Integer(0, 10_000)),
    known("vacuum_cost_page_miss", "2", Kind::Integer(0, 10_000)),
    known("vacuum_freeze_min_age", "50000000", Kind::Integer(0, 1_000_000_000)),
    known("vacuum_freeze_table_age", "150000000", Kind::Integer(0, 2_000_000_000)),
    known("wal_compression", "off", Kind::Switch(&["pglz", "lz4", "zstd"])),
    known("wal_level", "logical", Kind::Internal),
    known("wal_segment_size", "16MB", Kind::Internal),
    known("wal_sender_timeout", "1min", Kind::Amount(Unit::Time, 0)),
    // A limit per statement, not per operator.
    known("work_mem", "64MB", Kind::Amount(Unit::Memory, 64)),
    known("xmlbinary", "base64", Kind::OneOf(&["base64", "hex"])),
    known("xmloption", "content", Kind::OneOf(&["content", "document"])),
];
