# Prometheus alert rules for idemd. docs/guides/monitoring.md has the scrape configuration.
# Each cluster, or primary with its replicas, needs its own job whose name begins with `idemd`.
groups:
  - name: idemd
    interval: 15s
    rules:
      - alert: IdemDown
        expr: up{job=~"idemd.*"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer scrapes."
          description: Check the machine and the service log, and follow the runbook if the exit code is 3.

      - alert: IdemBlocked
        expr: idem_healthy == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has a blocked core loop."
          description: Check the disk and swap activity, then restart the server.

      - alert: IdemNotReady
        expr: idem_ready == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not ready."
          description: Request /readyz and look up its reason in docs/guides/monitoring.md.

      - alert: IdemNoPrimary
        expr: max by (job) (up{job=~"idemd.*"}) unless on (job) (idem_ready == 1 and on (job, instance) idem_role{role="primary"} == 1)
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has no ready primary."
          description: Bring back a majority of a cluster, or the replicas that sync-replicas requires; otherwise restart the primary or promote a replica.

      - alert: IdemTwoPrimaries
        expr: count by (job) (idem_ready == 1 and on (job, instance) idem_role{role="primary"} == 1) > 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has several primaries, so operations can run twice."
          description: Stop the old primary, then follow "Promote a replica" in docs/guides/replication.md.

      # With key-prefixes, the label `prefix` lets Alertmanager route this alert and the next two to a team.
      # Forgotten operations are left to IdemOperationsInDoubt. A retry often heals an abandoned operation, so the alert waits.
      # It sees only a count, and thus also fires if different operations are abandoned at every scrape for that long.
      - alert: IdemAbandonedOperations
        expr: max by (job, prefix) ((idem_prefix_abandoned_records - idem_prefix_forgotten_records) or on (job, instance) (idem_abandoned_records - idem_forgotten_records) or on (job, instance) idem_abandoned_records) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has {{ $value }} operations{{ with $labels.prefix }} with the prefix {{ . }}{{ end }} whose workers died or outlived their hold."
          description: Run `idemctl status ADDR --user NAME`, and follow "Operations are stuck" in runbook.md.

      - alert: IdemPrefixNearLimit
        expr: max by (job, prefix) (idem_prefix_pending_operations / (idem_prefix_pending_limit > 0)) > 0.85
        labels: { severity: warning }
        annotations:
          summary: "The prefix {{ $labels.prefix }} of {{ $labels.job }} uses more than 85% of its limit on pending operations."
          description: Follow "A prefix has reached its limit" in teams.md.

      - alert: IdemPrefixAtLimit
        expr: sum by (job, prefix) (increase(idem_prefix_outcomes_total{outcome="limited"}[5m])) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} refuses new operations with the prefix {{ $labels.prefix }}, because too many are pending."
          description: Follow "A prefix has reached its limit" in teams.md.

      - alert: IdemAbandonedOperationsExpireSoon
        expr: min by (job) (idem_abandoned_time_left_seconds) < 3600
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has an abandoned operation without KEEP, which can run again in {{ $value | humanizeDuration }}."
          description: Resolve it now, or gain time with `idemctl resolve ADDR --user NAME --prefix '' --postpone 1d`.

      # A restart resets the counter, and a restore is a restart. `increase` can miss the doubts before the first scrape.
      - alert: IdemOperationsInDoubt
        expr: max by (job) (increase(idem_begins_in_doubt_total[10m]) > 0 or (idem_begins_in_doubt_total > 0 and idem_uptime_seconds < 600) or idem_forgotten_records > 0)
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} gets operations whose records may have expired or been lost."
          description: Run `idemctl horizon ADDR --user NAME`, and follow "After a restore" in runbook.md.

      # Records that expire during a downtime are counted before the first scrape, so `increase` can miss them.
      - alert: IdemPendingOperationsExpired
        expr: max by (job) (increase(idem_expired_pending_records_total[10m]) > 0 or (idem_expired_pending_records_total > 0 and idem_uptime_seconds < 600))
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has operations that expired without a result, so they can run again."
          description: Find their keys with "has expired" in the server's log, and check them for duplicates.

      - alert: IdemOperationsDestroyed
        expr: max by (job) (increase(idem_destroyed_records_total[10m]) > 0 or (idem_destroyed_records_total > 0 and idem_uptime_seconds < 600))
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has lost operations to DEL, SET, EXPIRE, PERSIST or a flush, so they can run again."
          description: Find the user and the keys with "destroyed" in the server's log, and run `walctl merge --undelete-since` on a node's own directory, which undoes all but SET, and lists the keys that SET has overwritten. After a flush, it usually names the backup for a second run. See undo-a-deletion.md.

      - alert: IdemRefusedCompletions
        expr: increase(idem_completes_total{outcome="refused"}[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refused results, so operations may run twice."
          description: Check those operations for duplicates, and raise the TTL and the hold above the longest handler time.

      - alert: IdemDiskFull
        expr: idem_wal_disk_full == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot allocate or write its log."
          description: Free or add disk space, or lower wal-keep-bytes, but never delete files in wal/ or snap/.

      - alert: IdemResultDiskFull
        expr: idem_result_disk_full == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no disk space for more results, so it takes no new operations."
          description: Add disk space or wait for records to expire, but never delete files in results/.

      - alert: IdemUnreadableResults
        expr: increase(idem_result_read_errors_total[10m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot read stored results, so their keys get IOERR."
          description: List the keys with `walctl verify`, then follow "A key gets IOERR" in docs/guides/runbook.md.

      - alert: IdemDamageFound
        expr: increase(idem_damaged_files_found_total[1h]) > 0 or idem_damaged_files > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has found a damaged file."
          description: Check the disk, and check the backup with `walctl verify --max-age 5m`.

      # A node's age is +Inf until a backup confirms a state to it, so neither a failover nor a restart ends this alert.
      - alert: IdemBackupStale
        expr: max by (job) (up{job=~"idemd.*"}) unless on (job) idem_backup_age_seconds < 120
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has no current backup, so a restore would forget operations."
          description: Read `journalctl --unit 'idemd-backup@*'` on the backup machine, and follow "The backup is stale" in runbook.md.

      - alert: IdemDiskAlmostFull
        expr: idem_disk_available_bytes / idem_disk_size_bytes < 0.15
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has less than 15% free disk space."
          description: Add disk space or wait for records to expire, and check that snapshots succeed.

      - alert: IdemDiskFrozen
        expr: idem_wal_write_wait_seconds > 5
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has a log write that does not finish."
          description: Check the kernel log and the volume, and move the primary to another machine.

      - alert: IdemSlowSyncs
        expr: histogram_quantile(0.99, rate(idem_wal_sync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} needs more than 100 ms for 1% of its syncs."
          description: Move other writers off this disk, or use a faster disk.

      - alert: IdemSnapshotFailed
        expr: idem_snapshot_failed == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot write a snapshot, so its log keeps growing."
          description: Fix the cause that the server log names, then run BGSAVE.

      - alert: IdemMemoryAlmostFull
        expr: idem_memory_used_bytes / (idem_memory_limit_bytes > 0) > 0.85
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses more than 85% of maxmemory."
          description: Raise maxmemory, or the container's limit. It holds pending operations, tombstones, recent results and all other values.

      - alert: IdemFiltersFillMemory
        expr: idem_index_memory_bytes / (idem_system_memory_bytes > 0) > 0.6
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The key filters of {{ $labels.instance }} use more than 60% of its machine's memory."
          description: Add memory or a shard, or use a shorter retention.

      - alert: IdemIndexBehind
        expr: idem_index_files > 32
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} merges its index too slowly, so BEGIN will soon wait."
          description: Check the free space and the speed of the disk.

      - alert: IdemOutOfMemory
        expr: increase(idem_memory_refusals_total[5m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} rejects writes at maxmemory."
          description: Follow "Memory is full" in runbook.md. idem_prefix_memory_bytes names the team.

      - alert: IdemEvictions
        expr: increase(idem_evicted_keys_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} evicts keys."
          description: Raise maxmemory or the container's limit, and check that idem-evictable is no.

      - alert: IdemTooManyClients
        expr: idem_clients / idem_clients_limit > 0.9 or increase(idem_connections_rejected_total[5m]) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is at or near maxclients."
          description: As an operator, find the user with CLIENT LIST. `ACL SETUSER NAME off` stops its leak. Otherwise raise maxclients.

      - alert: IdemClockAhead
        expr: idem_clock_ahead_seconds > 60
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is more than a minute ahead of its wall clock."
          description: Check the time synchronization of all nodes.

      - alert: IdemReplicaLinkDown
        expr: idem_replica_link_up == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not follow its primary."
          description: Fix the cause that master_link_error in INFO names.

      - alert: IdemReplicaAhead
        expr: idem_replica_ahead == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is ahead of its primary, which has lost records. It keeps its data, and does not follow."
          description: Unless you have restored the primary on purpose, stop it, and promote this replica with REPLICAOF NO ONE. Without sync-replicas, then merge the primary's directory into it. You can instead `walctl merge` this replica's directory into such a primary, and then send the replica REPLICAOF host port. See "A replica is ahead" in docs/guides/replication.md.

      - alert: IdemReplicaLagging
        expr: idem_replica_lag_seconds > 5 and idem_replica_link_up == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is more than 5 seconds behind its primary."
          description: Check the disk and the network of the replica, and do not promote it meanwhile.

      - alert: IdemClusterDegraded
        expr: max by (job) (idem_cluster_voters_down) > 0 or min by (job) (idem_cluster_voters) < 3
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} lacks a voter, so another failure may stop it."
          description: Find the missing node with NODES, and restart or replace it.

      - alert: IdemClusterConflict
        expr: idem_cluster_state{state="conflict"} == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has committed records that its cluster lacks."
          description: Keep its directory, and follow "A node reports conflict" in the runbook.

      - alert: IdemNodeUnhealthy
        expr: idem_cluster_healthy == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has a problem with its disk."
          description: Read cluster_health in INFO, and fix the disk.

      - alert: IdemSlowNode
        expr: max by (job, address) (max_over_time(idem_cluster_node_slow[1m])) == 1
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.address }} is slower than the other nodes of {{ $labels.job }}."
          description: Check its disk and its network. For a node in another region, set member-lag-ms 0 on all nodes.

      - alert: IdemSlowCommits
        expr: avg_over_time(idem_cluster_ack_delay_seconds[2m]) > 0.2
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} waits more than 200 ms for its members."
          description: Look for packet loss and slow disks, and send FAILOVER if the primary's link is the cause.

      - alert: IdemFrequentElections
        expr: max by (job) (idem_cluster_epoch - min_over_time(idem_cluster_epoch[15m])) > 3
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} had more than three elections in 15 minutes."
          description: Look for slow syncs, packet loss or restarts, and raise failover-timeout-ms if the pauses are normal.

      - alert: IdemSlotsDown
        expr: max by (job) (idem_shard_slots_down) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} sees no primary for {{ $value }} slots."
          description: Run idemctl status. If it shows every shard as healthy, check the peer ports and secrets between the shards.

      - alert: IdemForeignKeys
        expr: max by (job) (idem_shard_foreign_keys) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has had keys without their slots for an hour."
          description: Run idemctl status. A move may wait for a shard that is down, or the shard has lost its slots; see the runbook.

      - alert: IdemAccessDenied
        expr: rate(idem_acl_denials_total[5m]) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps denying logins or commands."
          description: Find the client with ACL LOG, then fix its password or rules, or block its address.

      - alert: IdemCertificateExpiring
        expr: idem_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has a certificate that expires within 14 days."
          description: Replace the certificate and key files.

      # The nodes of a cluster may learn a new password minutes after the gateway.
      - alert: IdemReloadFailed
        expr: idem_reload_failed == 1
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot load a replaced certificate or secret file, and still uses the old one."
          description: Fix the cause after "cannot reload" in its log. Do not restart it with a bad file.

  # The job of a backup's --metrics-port must begin with `idem-backup`.
  - name: idem-backup
    interval: 15s
    rules:
      # The age is +Inf until a process has completed a copy, so a restart does not end this alert.
      - alert: IdemUploadStale
        expr: up{job=~"idem-backup.*"} == 0 or idem_upload_age_seconds > 2 * idem_upload_interval_seconds + 60
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has no current copy in object storage, so the loss of its region would forget operations."
          description: Read the log of walctl fetch. It retries by itself, and the first upload of a large backup can take hours.

  # The job of a gateway must begin with `idem-gateway`. IdemCertificateExpiring and IdemReloadFailed cover it too.
  - name: idem-gateway
    interval: 15s
    rules:
      - alert: IdemGatewayDown
        expr: up{job=~"idem-gateway.*"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer scrapes."
          description: Check the service log; the exit code 2 means an invalid option or file.

      - alert: IdemGatewayNotReady
        expr: idem_gateway_ready == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has not reached its store since its start."
          description: Read the reason after "the store is unusable" in its log.

      - alert: IdemGatewayStoreUnavailable
        expr: increase(idem_http_outcomes_total{job=~"idem-gateway.*",outcome="unavailable"}[2m]) > 0
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} keeps replying 503 to covered requests."
          description: Run idemctl status, and follow "The gateway" in runbook.md.

      - alert: IdemGatewayBackendUnreachable
        expr: increase(idem_gateway_errors_total{reason="unreachable"}[2m]) > 0
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot connect to its backend."
          description: Start the backend, or fix the cause that the log names. Clients can retry safely.

      - alert: IdemGatewayAuthFailing
        expr: increase(idem_gateway_errors_total{reason="auth_failed"}[2m]) > 0
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} gets no valid answer from its auth-url."
          description: Make the auth-url answer 2xx, 401 or 403 in time.

      - alert: IdemGatewayOverloaded
        expr: increase(idem_gateway_errors_total{reason="overloaded"}[2m]) > 0
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has too many requests in flight."
          description: Look for a slow backend or slow uploads, then add gateways or raise max-connections and max-detached.

      - alert: IdemGatewayUnknownOutcomes
        expr: increase(idem_http_outcomes_total{job=~"idem-gateway.*",outcome="failed"}[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has sent requests without storing their responses, so their keys stay pending."
          description: Follow "The gateway" in runbook.md.
