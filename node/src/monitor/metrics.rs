//! The list of Prometheus metrics. Dashboards and alerts depend on the names, so never change one.

use std::time::Duration;

use kv::store::stats;
use sql::session::overview::{Job, JobHistory, Status};

use super::exposition::Exposition;
use super::{Monitor, Storage, unix_seconds, usage};
use crate::real::binary::Binary;

/// Scrapes read the job records at most this often.
const JOBS_MAX_AGE: Duration = Duration::from_secs(10);

/// Returns this node's metrics in Prometheus's text format.
pub(super) async fn scrape(monitor: &Monitor) -> Result<String, String> {
    let (storage, jobs) = tokio::join!(monitor.storage(), monitor.jobs(JOBS_MAX_AGE));
    let mut out = Exposition::default();
    add_node(&mut out, monitor);
    add_sql(&mut out, monitor);
    add_admission(&mut out, monitor);
    add_slots(&mut out, monitor);
    add_store(&mut out, monitor);
    if let Some(storage) = storage {
        add_storage(&mut out, &storage);
    }
    if let (Some(jobs), None) = (jobs.value, jobs.problem) {
        add_jobs(&mut out, &jobs);
    }
    out.finish()
}

#[rustfmt::skip]
fn add_node(out: &mut Exposition, monitor: &Monitor) {
    let node = &monitor.node;
    let env = monitor.node.env();
    let members = node.db().reports().nodes();
    let up = stats::reachable(node.store());
    let unreachable = members.iter().filter(|id| !up.contains(id)).count();
    out.add("meridian_build_info", "The binary's release and commit.")
        .by("build", &[(Binary::current().build.as_str(), 1)]);
    out.add_all(&[
        ("meridian_node_id", env.node_id.0, "This node's ID."),
        ("meridian_node_ready", monitor.not_ready().is_none().into(), "1 if this node is ready for clients."),
        ("meridian_nodes", members.len() as u64, "Nodes that have not been decommissioned."),
        ("meridian_nodes_unreachable", unreachable as u64, "Nodes that this node does not hear from."),
        ("meridian_cluster_version", env.version.active().0.into(), "The active cluster version."),
        ("process_start_time_seconds", monitor.started, "When the node started, in Unix time."),
    ]);
    if let Some((cpu, memory)) = usage::cpu_seconds().zip(usage::resident_bytes()) {
        out.add("process_cpu_seconds_total", "User and system CPU time.").value(&[], cpu);
        out.add("process_resident_memory_bytes", "Resident memory.").value(&[], memory as f64);
    }
    let mut threads = out.add("meridian_thread_cpu_seconds_total", "CPU time of the threads that a node has only once.");
    for (thread, seconds) in usage::serial_thread_seconds() {
        threads.value(&[("thread", thread)], seconds);
    }
    out.add("meridian_clock_offset_seconds", "A lower bound on the offset from the farthest peer's clock.")
        .value(&[], env.clock.largest_offset().as_secs_f64());
    out.add("meridian_clock_max_offset_seconds", "The maximum offset. A node stops at 80% of it.")
        .value(&[], env.clock.max_offset().as_secs_f64());
    let mut expiry = out.add("meridian_certificate_expiry_timestamp_seconds", "When a certificate expires, in Unix time.");
    for certificate in monitor.certificates() {
        let renewal = if certificate.is_renewed { "automatic" } else { "manual" };
        expiry.value(&[("certificate", certificate.name), ("renewal", renewal)], certificate.expires as f64);
    }
}

#[rustfmt::skip]
fn add_sql(out: &mut Exposition, monitor: &Monitor) {
    let sql = monitor.engine.monitor.metrics();
    let mut statements = out.add("meridian_sql_statement_duration_seconds", "Latency of statements, including failed ones.");
    for (kind, histogram) in &sql.statements {
        statements.histogram(&[("kind", *kind)], histogram);
    }
    out.add("meridian_sql_errors_total", "Errors returned to clients.").by("class", &sql.errors);
    out.add("meridian_sql_sessions", "Open sessions.").by("state", &sql.sessions);
    out.add_all(&[
        ("meridian_sql_sessions_opened_total", sql.sessions_opened, "Sessions opened."),
        ("meridian_sql_rows_returned_total", sql.rows_returned, "Rows returned to clients."),
        ("meridian_sql_rows_written_total", sql.rows_written, "Rows inserted, updated or deleted."),
        ("meridian_sql_slow_statements_total", sql.slow_statements, "Statements beyond log_min_duration_statement."),
        ("meridian_sql_memory_bytes", monitor.engine.memory.used() as u64, "Memory reserved by statements."),
    ]);
    out.add("meridian_transactions_total", "Finished SQL transactions.")
        .by("outcome", &[("commit", sql.commits), ("rollback", sql.rollbacks)]);
    out.add("meridian_transaction_duration_seconds", "Duration of SQL transactions.")
        .histogram(&[], &sql.transactions);
    out.add("meridian_transaction_retries_total", "Retries that the server made by itself.")
        .by("reason", &sql.retries);
    out.add("meridian_transaction_conflicts_total", "Conflicts that a client had to retry.")
        .by("reason", &sql.conflicts);
    let mut roles = out.add("meridian_role_last_serialization_failure_timestamp_seconds", "When a role's client last received 40001. The empty role is always 0.");
    roles.value(&[("role", "")], 0.0);
    for conflicts in monitor.engine.monitor.role_conflicts() {
        roles.dynamic_value(&[("role", conflicts.role.as_str())], conflicts.last as f64);
    }
}

#[rustfmt::skip]
fn add_admission(out: &mut Exposition, monitor: &Monitor) {
    let admission = monitor.engine.admission.stats();
    out.add_all(&[
        ("meridian_admission_running", admission.running, "Long queries that hold a slot."),
        ("meridian_admission_queued", admission.queued, "Long queries that wait for a slot."),
        ("meridian_admission_admitted_total", admission.admitted, "Long queries that received a slot."),
        ("meridian_admission_shed_total", admission.shed, "Statements refused because of overload."),
    ]);
    out.add("meridian_admission_wait_seconds_total", "Time that statements waited for admission.")
        .value(&[], admission.wait_micros as f64 / 1e6);
    if let Some(pacer) = monitor.node.env().tasks.pacer() {
        out.add("meridian_admission_background_paused_seconds_total", "Time that background work was held back.")
            .value(&[], pacer.paused().as_secs_f64());
    }
}

#[rustfmt::skip]
fn add_slots(out: &mut Exposition, monitor: &Monitor) {
    let slots = sql::session::slot_statuses(&monitor.engine);
    let count = |state| (state, slots.iter().filter(|slot| slot.state == state).count() as u64);
    out.add("meridian_replication_slots", "The cluster's replication slots.")
        .by("state", &["active", "inactive", "lost"].map(count));
    let mut lag = out.add("meridian_replication_slot_lag_seconds", "The age of a slot's confirmed position. The empty slot is always 0.");
    lag.value(&[("slot", "")], 0.0);
    for slot in slots.iter().filter(|slot| slot.state != "lost") {
        lag.dynamic_value(&[("slot", slot.name.as_str())], slot.lag.as_secs_f64());
    }
}

#[rustfmt::skip]
fn add_store(out: &mut Exposition, monitor: &Monitor) {
    let store = monitor.node.store();
    let totals = stats::totals(store);
    let ranges = monitor.range_counts();
    let queued = store.queued_bytes();
    out.add_all(&[
        ("meridian_ranges", ranges.all, "Ranges that this node counts. Sum over all nodes."),
        ("meridian_ranges_unavailable", ranges.unavailable, "Counted ranges without a reachable majority."),
        ("meridian_ranges_under_replicated", ranges.under_replicated, "Counted ranges that have a majority but lack a voter."),
        ("meridian_replicas", totals.replicas, "Replicas on this node."),
        ("meridian_leases", totals.leases, "Ranges whose latest lease is this node's."),
        ("meridian_lease_changes_total", totals.lease_changes, "Changes of leaseholder that local replicas applied."),
        ("meridian_raft_leaders", ranges.led, "Raft groups that this node leads."),
        ("meridian_raft_leader_changes_total", totals.leader_changes, "New leaders that local replicas learned of."),
        ("meridian_raft_entries_applied_total", totals.entries_applied, "Log entries applied."),
        ("meridian_raft_snapshots_installed_total", store.snapshots_installed(), "Snapshots installed."),
        ("meridian_raft_log_written_bytes_total", totals.log_bytes, "Size of the entries written to the log."),
        ("meridian_raft_log_syncs_total", totals.log_syncs, "Syncs of the log."),
        ("meridian_storage_logical_bytes", totals.bytes, "Uncompressed size of all versions on this node."),
        ("meridian_disk_full", totals.is_full.into(), "1 while the free space is below the reserve."),
        ("meridian_node_slow", totals.slow.is_some().into(), "1 while this node is much slower than the others."),
        ("meridian_disk_stalled", totals.is_stalled.into(), "1 while the disk does not complete operations."),
        ("meridian_damage_found_total", totals.damage_found, "Damaged files, and replicas that differed."),
        ("meridian_damage_repaired_total", totals.damage_repaired, "Files repaired in place, and replicas refilled."),
        ("meridian_replicas_damaged", stats::damaged_replicas(store), "Replicas that have lost data and await a refill."),
        ("meridian_scrub_age_seconds", totals.check_age.as_secs(), "Time since this node's last complete check."),
    ]);
    out.add("meridian_raft_log_sync_seconds_total", "Time spent syncing the log.")
        .value(&[], totals.log_sync_micros as f64 / 1e6);
    let queues = [("proposed", queued.proposed), ("received", queued.received), ("applying", queued.applying)];
    out.add("meridian_raft_queued_bytes", "Size of the entries in a queue.")
        .by("queue", &queues.map(|(queue, bytes)| (queue, bytes as u64)));
}

#[rustfmt::skip]
fn add_storage(out: &mut Exposition, (engine, disk): &Storage) {
    out.add_all(&[
        ("meridian_storage_tables", engine.tables, "Table files of the storage engine."),
        ("meridian_storage_table_bytes", engine.table_bytes, "Size of the table files."),
        ("meridian_storage_level0_runs", engine.level0_runs, "Overlapping runs in level 0."),
        ("meridian_storage_sealed_memtables", engine.sealed_memtables, "Memtables that await a flush."),
        ("meridian_storage_cache_bytes", engine.cache_bytes, "Size of the block cache's contents."),
    ]);
    if let Some(disk) = disk {
        out.add_all(&[
            ("meridian_disk_capacity_bytes", disk.total, "Size of the store's file system."),
            ("meridian_disk_available_bytes", disk.free, "Free space on the store's file system."),
        ]);
    }
}

#[rustfmt::skip]
fn add_jobs(out: &mut Exposition, JobHistory { jobs, failed_backup }: &JobHistory) {
    let count = |status: &'static str| {
        (status, jobs.iter().filter(|job| job.status().name() == status).count() as u64)
    };
    out.add("meridian_jobs", "The cluster's active jobs and retained finished ones.")
        .by("status", &["running", "paused", "reverting", "succeeded", "failed", "canceled"].map(count));
    let latest = |test: &dyn Fn(&Job) -> bool| {
        jobs.iter().filter(|job| test(job)).map(|job| job.modified).max().map_or(0.0, unix_seconds)
    };
    out.add("meridian_job_last_failure_timestamp_seconds", "When a job last failed, or 0.")
        .value(&[], latest(&|job| job.status() == Status::Failed));
    out.add("meridian_backup_last_failure_timestamp_seconds", "When a backup last failed, or 0.")
        .value(&[], latest(&Job::is_failed_backup));
    out.add_all(&[
        ("meridian_backup_failing", failed_backup.is_some().into(), "1 while the last backup, or the last run of an active backup schedule, has failed."),
    ]);
    let mut successes = out.add("meridian_backup_last_success_timestamp_seconds", "When a backup last succeeded, or 0.");
    for (scope, word) in [("cluster", "CLUSTER"), ("database", "DATABASE"), ("table", "TABLE")] {
        successes.value(&[("scope", scope)], latest(&|job| job.completed_backup().is_some_and(|it| it.starts_with(word))));
    }
}
