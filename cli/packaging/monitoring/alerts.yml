# Prometheus alert rules. Give each cluster one scrape job whose name starts with "meridian".
# docs/operate/troubleshooting.md says what to do for each alert.
groups:
  - name: meridian
    rules:
      - alert: MeridianNodeDown
        expr: up{job=~"meridian.*"} == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer scrapes"
          description: "Restart the node."

      - alert: MeridianNodeUnreachable
        expr: max by (job) (meridian_nodes_unreachable) > 0
        for: 30s
        labels: { severity: warning }
        annotations:
          summary: "Some nodes cannot reach each other"
          description: "Restore the node or the network."

      - alert: MeridianNodeNotReady
        expr: meridian_node_ready == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not ready for clients"
          description: "Read `/health?ready=1`."

      - alert: MeridianNodeSlow
        expr: meridian_node_slow == 1
        for: 30s
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is much slower than the other nodes"
          description: "Check its CPU, disk and network."

      - alert: MeridianNodeRestarting
        expr: changes(process_start_time_seconds{job=~"meridian.*"}[15m]) > 2
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} restarts repeatedly"
          description: "Read the node's log."

      - alert: MeridianRangesUnavailable
        expr: sum by (job) (meridian_ranges_unavailable) > 0
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} ranges have no quorum"
          description: "Bring nodes back now. Stop no others."

      - alert: MeridianRangesUnderReplicated
        expr: sum by (job) (meridian_ranges_under_replicated) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} ranges lack a replica"
          description: "Restore or add a node. Postpone maintenance."

      - alert: MeridianLeaderChurn
        expr: increase(meridian_raft_leader_changes_total[10m]) > 20 + 3 * meridian_replicas
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Raft leaders change often on {{ $labels.instance }}"
          description: "Check CPU, disk and network."

      - alert: MeridianDiskNearlyFull
        expr: meridian_disk_available_bytes / meridian_disk_capacity_bytes < 0.15
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full"
          description: "Grow the disk or add nodes."

      - alert: MeridianDiskFull
        expr: meridian_disk_full == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has a full disk"
          description: "Free space now."

      - alert: MeridianDiskSlow
        expr: >-
          rate(meridian_raft_log_sync_seconds_total[5m]) / rate(meridian_raft_log_syncs_total[5m])
          > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Log syncs are slow on {{ $labels.instance }}"
          description: "Check the device."

      - alert: MeridianDamageFound
        expr: increase(meridian_damage_found_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has found damaged data"
          description: "Check the device and the memory."

      - alert: MeridianDamageUnrepaired
        expr: meridian_replicas_damaged > 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} damaged replicas on {{ $labels.instance }} are not repaired"
          description: "Bring nodes back, or restore the table."

      - alert: MeridianScrubOverdue
        expr: meridian_scrub_age_seconds > 7 * 86400
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has not checked its data for a week"
          description: "Run `meridian node check`."

      - alert: MeridianCompactionBehind
        expr: meridian_storage_level0_runs >= 20
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Compactions are behind on {{ $labels.instance }}"
          description: "Reduce bulk writes."

      - alert: MeridianClockOffset
        expr: meridian_clock_offset_seconds > 0.5 * meridian_clock_max_offset_seconds
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from that of a peer"
          description: "Repair time synchronisation."

      - alert: MeridianCertificateExpiring
        expr: >-
          meridian_certificate_expiry_timestamp_seconds{renewal="manual"} - time() < 30 * 86400
          or meridian_certificate_expiry_timestamp_seconds - time() < 600
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires soon"
          description: "Replace the certificate."

      - alert: MeridianBackupMissing
        expr: >-
          time() - max by (job) (meridian_backup_last_success_timestamp_seconds{scope!="table"})
          > 25 * 3600
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "No backup has succeeded for 25 hours"
          description: "Take and schedule a backup."

      - alert: MeridianBackupFailed
        expr: max by (job) (meridian_backup_failing) == 1
        labels: { severity: warning }
        annotations:
          summary: "The last backup, or the last run of a backup schedule, has failed"
          description: "Read its error in `SHOW JOBS`."

      - alert: MeridianJobFailed
        expr: time() - max by (job) (meridian_job_last_failure_timestamp_seconds) < 900
        labels: { severity: info }
        annotations:
          summary: "A job has failed"
          description: "Read its error in `SHOW JOBS`."

      - alert: MeridianReplicationSlotLagging
        expr: min by (job, slot) (meridian_replication_slot_lag_seconds) > 900
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The replication slot {{ $labels.slot }} is more than 15 minutes behind"
          description: "Restart its consumer, or drop the slot. It holds back garbage collection."

      - alert: MeridianReplicationSlotLost
        expr: max by (job) (meridian_replication_slots{state="lost"}) > 0
        labels: { severity: critical }
        annotations:
          summary: "A replication slot is lost"
          description: "Find it in `pg_replication_slots`, drop it, and copy its consumer's data again."

      - alert: MeridianTransactionConflicts
        expr: >-
          sum by (job) (rate(meridian_transaction_conflicts_total[5m]))
          > 0.1 + 0.1 * sum by (job) (rate(meridian_transactions_total[5m]))
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Many transactions fail with conflicts"
          description: "Find the contended rows."

      - alert: MeridianSerializationFailures
        expr: >-
          time() - max by (job, role) (meridian_role_last_serialization_failure_timestamp_seconds)
          < 600
        labels: { severity: info }
        annotations:
          summary: "Transactions of the role {{ $labels.role }} fail with SQLSTATE 40001"
          description: >-
            If its application does not retry them, run `ALTER ROLE
            "{{ $labels.role | reReplaceAll "\"" "\"\"" }}" SET default_transaction_isolation =
            'read committed'` and reconnect.

      - alert: MeridianOverloaded
        expr: rate(meridian_admission_shed_total[2m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses statements because of overload"
          description: "Reduce the load or add nodes."
