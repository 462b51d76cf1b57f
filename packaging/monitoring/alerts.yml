# Prometheus alert rules for idemd. docs/guides/monitoring.md has the scrape configuration.
# Each cluster, or primary with its replicas, needs its own job whose name begins with `idemd`.
#
# Rules that call for the same first action share a name and their texts, and the label `cause` tells them apart.
# A test generates docs/guides/alerts.md from the annotations, so the page and the notifications say the same:
#   summary      one line with the affected node or job       risk       what is at risk
#   condition    when this rule fires                         action     what to do first
#   description  what happened                                procedure  where the further steps are, if there are any
#   docs         the alert's entry on that page
groups:
  - name: idemd-operations
    interval: 15s
    rules:
      # With key-prefixes, the label `prefix` lets Alertmanager route this rule and IdemPrefixLimit to a team.
      # Operations whose records may be lost are left to IdemOperationsInDoubt, and sliding records to IdemFailedRequests.
      # A retry often resolves an abandoned operation, so the rule waits. It sees only a count, and thus also fires if different
      # operations are abandoned at every scrape for that long.
      - alert: IdemAbandonedOperations
        expr: max by (job, prefix) ((idem_prefix_abandoned_records - idem_prefix_abandoned_sliding_records - ignoring (state) idem_prefix_operations{state="forgotten"}) or on (job, instance) (idem_abandoned_records - idem_abandoned_sliding_records - idem_forgotten_records) or on (job, instance) idem_abandoned_records) > 0
        for: 15m
        labels: { severity: warning, cause: waiting }
        annotations:
          summary: "{{ $labels.job }} has {{ $value }} operations{{ with $labels.prefix }} with the prefix {{ . }}{{ end }} whose hold has ended without a result."
          condition: At least one operation is abandoned, other than a failed HTTP request that will expire.
          <<: &IdemAbandonedOperations
            description: |
              A worker began an operation, and stored no result within its hold. It may have failed before or after the charge. Until that
              is known, idemd answers every retry with `abandoned`.
            risk: |
              The order is delayed until the operation is resolved. With the cause `expiring`, a record also expires while it waits,
              because its caller has not asked to keep it. The next retry then runs the operation again, and may charge the card twice.
            action: |
              List the abandoned operations. Those that expire first are at the top.

              ```sh
              idemctl pending 10.0.0.1:6379 --abandoned
              ```

              If the cause is `expiring`, gain a day with `idemctl resolve 10.0.0.1:6379 --prefix '' --postpone 1d`. Then inspect each
              operation, and ask the payment provider about it afterwards.
            procedure: |
              [Operations are stuck](docs/guides/runbook.md#operations-are-stuck) shows how to store the provider's answers. For thousands
              of operations, see [A provider was down](docs/guides/runbook.md#a-provider-was-down).
            docs: docs/guides/alerts.md#idemabandonedoperations

      - alert: IdemAbandonedOperations
        expr: min by (job) (idem_abandoned_time_left_seconds) < 3600
        labels: { severity: critical, cause: expiring }
        annotations:
          summary: "{{ $labels.job }} has an abandoned operation that expires in {{ $value | humanizeDuration }}, and can then run again."
          condition: The record of an abandoned operation expires in less than an hour.
          <<: *IdemAbandonedOperations

      # A restart resets the counter, and a restore is a restart. `increase` can miss the operations before the first scrape.
      - alert: IdemOperationsInDoubt
        expr: max by (job) (increase(idem_begins_in_doubt_total[10m]) > 0 or (idem_begins_in_doubt_total > 0 and idem_uptime_seconds < 600) or idem_forgotten_records > 0)
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} reports operations as abandoned, because their records may have expired or been lost."
          condition: Such an operation is waiting, or one has arrived in the last 10 minutes.
          description: |
            The server has reported an order as abandoned, because it has no record of the order and cannot rule out an earlier run. Either
            the order's `created_at` is before the server's [horizon](docs/reference/glossary.md#horizon), or its record could have expired
            by now.
          risk: |
            These orders do not run. They wait until a resolver or an operator has asked the payment provider. If records were really lost,
            a caller that sends no `created_at` is not stopped, and runs its operation again.
          action: |
            Ask the server for its horizon, and read the column `CAUSE`:

            ```sh
            idemctl horizon 10.0.0.1:6379
            ```

            * With `new_deployment`, the server has started on a new log. If it should not be new, stop it and check its volume.
              Otherwise, `idemctl horizon 10.0.0.1:6379 --clear` lets the orders run, but is safe only if
              [no older order has run anywhere](docs/guides/late-retries.md#older-orders-on-a-new-server), not even in your code from before
              idemd. If some may have run, leave the horizon, and ask the provider about each order.
            * With another cause, such as `restore` or `promotion`, that event may have lost the last records. Leave the horizon,
              and ask the provider about each order.
            * If the server has no horizon, or the orders are younger than it, they arrive so late that their results may have expired.
              Look for a backlog or a replayed topic, and consider [a longer retention](docs/reference/server.md#a-longer-retention).
          procedure: |
            After a loss, follow [After a restore](docs/guides/runbook.md#after-a-restore).
            [Operations are stuck](docs/guides/runbook.md#operations-are-stuck) shows how to store the provider's answers.
          docs: docs/guides/alerts.md#idemoperationsindoubt

      # Records that expire during a downtime are counted before the first scrape, so `increase` can miss them.
      - alert: IdemPossibleDuplicates
        expr: max by (job) (increase(idem_expired_pending_records_total[10m]) > 0 or (idem_expired_pending_records_total > 0 and idem_uptime_seconds < 600))
        labels: { severity: warning, cause: expired }
        annotations:
          summary: "{{ $labels.job }} has operations that expired without a result, so they can run again."
          condition: An operation has expired without a result in the last 10 minutes.
          <<: &IdemPossibleDuplicates
            description: |
              An operation has lost its protection before its result was stored. With the cause `expired`, its record expired while it was
              still pending. With `refused`, a worker sent its result after the record had expired, or after another worker or an operator
              had decided the operation.
            risk: |
              The first attempt may have charged the card, and a retry may charge it again, or has already done so.
            action: |
              Find the keys, and look for two charges of each at the payment provider. The server logs the keys that have expired:

              ```sh
              journalctl --unit idemd --grep 'a pending operation has expired'
              ```

              The server does not log a refused result. For those keys, search the workers' logs for `its result was dropped`. To prevent
              the next case, [check the hold](docs/guides/worker.md#the-hold). A pending record expires only if its caller has turned
              `keep_unresolved` off, or sends BEGIN without `KEEP`.
            docs: docs/guides/alerts.md#idempossibleduplicates

      - alert: IdemPossibleDuplicates
        expr: increase(idem_completes_total{outcome="refused"}[10m]) > 0
        labels: { severity: warning, cause: refused }
        annotations:
          summary: "{{ $labels.instance }} refused results, so operations may run twice."
          condition: The server has refused a result in the last 10 minutes.
          <<: *IdemPossibleDuplicates

      - alert: IdemOperationsDestroyed
        expr: max by (job) (increase(idem_destroyed_records_total[10m]) > 0 or (idem_destroyed_records_total > 0 and idem_uptime_seconds < 600))
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has lost operations to DEL, SET, EXPIRE, PERSIST or a flush, so they can run again."
          condition: A command has destroyed a record in the last 10 minutes.
          description: |
            A client has removed or changed the records of operations with an ordinary Redis command, such as `DEL`, `SET`, `EXPIRE`,
            `PERSIST` or `FLUSHALL`. A cleanup script is the usual cause.
          risk: |
            The server no longer knows that these operations have run. A retry can charge each card again.
          action: |
            Find the user, its address and the keys in the primary's log, and stop that client:

            ```sh
            journalctl --unit idemd --grep destroyed
            ```

            Then pause the workers, and bring the records back soon, because a node holds only its recent history.
          procedure: |
            [Undo a deletion](docs/guides/undo-a-deletion.md) brings them back with `walctl merge --undelete-since`, while the servers
            keep running.
          docs: docs/guides/alerts.md#idemoperationsdestroyed

      - alert: IdemPrefixLimit
        expr: max by (job, prefix) (idem_prefix_operations{state="pending"} / ignoring (state) (idem_prefix_pending_limit > 0)) > 0.85
        labels: { severity: warning, cause: near }
        annotations:
          summary: "The prefix {{ $labels.prefix }} of {{ $labels.job }} uses more than 85% of its limit on pending operations."
          condition: A prefix uses more than 85% of its limit.
          <<: &IdemPrefixLimit
            description: |
              The team in the label `prefix` is near or at its limit on pending operations, which `key-prefixes` sets. Usually its provider
              is down, and each attempt leaves an abandoned operation behind.
            risk: |
              At the limit, the team's new operations get the error `OOM` and do not run, and its new HTTP requests get 503. Its running
              operations still finish, and other teams are not affected.
            action: |
              List the abandoned operations, and let the team resolve its own. If there are few, the team has outgrown its limit, and needs
              a higher one.

              ```sh
              idemctl pending 10.0.0.1:6379 --abandoned
              ```
            procedure: |
              [A prefix has reached its limit](docs/guides/teams.md#a-prefix-has-reached-its-limit) shows both.
            docs: docs/guides/alerts.md#idemprefixlimit

      - alert: IdemPrefixLimit
        expr: sum by (job, prefix) (increase(idem_prefix_outcomes_total{outcome="limited"}[5m])) > 0
        labels: { severity: critical, cause: reached }
        annotations:
          summary: "{{ $labels.job }} refuses new operations with the prefix {{ $labels.prefix }}, because too many are pending."
          condition: The server has refused an operation at the limit in the last 5 minutes.
          <<: *IdemPrefixLimit

      - alert: IdemFailedRequests
        expr: max by (job) (idem_sliding_bytes / idem_sliding_limit_bytes) >= 2 / 3
        labels: { severity: warning, cause: near }
        annotations:
          summary: "The failed HTTP requests of {{ $labels.job }} use {{ $value | humanizePercentage }} of their memory limit."
          condition: Running and failed requests use two thirds of their limit.
          <<: &IdemFailedRequests
            description: |
              The server keeps a [failed HTTP request](docs/guides/http.md#failed-requests) until its retries have ended. Such records may
              take half of `maxmemory`, or 512 MiB without one, and they are near or at that limit. Usually one route fails most of its
              requests.
            risk: |
              At the limit, new requests of the route with the most records get 503, and do not run. Behind the gateway, or an adapter outside
              a router, all routes with the same method count as one, and are refused together. The remaining routes and the workers continue.
            action: |
              Find the route's name in the problem `failed-requests`, and repair that route. To gain time, raise `maxmemory`.

              ```sh
              idemctl status 10.0.0.1:6379
              ```
            procedure: |
              [Failed requests pile up](docs/guides/runbook.md#failed-requests-pile-up) shows how to free the memory.
            docs: docs/guides/alerts.md#idemfailedrequests

      - alert: IdemFailedRequests
        expr: sum by (job) (increase(idem_sliding_refusals_total[5m])) > 0
        labels: { severity: critical, cause: reached }
        annotations:
          summary: "{{ $labels.job }} refuses the new HTTP requests of a route, because too many of its requests have failed."
          condition: The server has refused a request at the limit in the last 5 minutes.
          <<: *IdemFailedRequests

  - name: idemd-nodes
    interval: 15s
    rules:
      - alert: IdemDown
        expr: up{job=~"idemd.*"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer scrapes."
          condition: Prometheus cannot scrape the node.
          description: |
            The server has exited, its machine is down, or Prometheus cannot reach its metrics port.
          risk: |
            If this was the only server or the primary of a pair, no operation can begin. A cluster continues without one node, but
            stops at the next failure. A crash loses no acknowledged record.
          action: |
            Read the end of the server's log, which says why it has exited:

            ```sh
            journalctl --unit idemd --lines 20
            ```

            Correct that cause, and run `systemctl start idemd`. For a server of a pair, first run `idemctl status` with both addresses,
            which names the steps.
          procedure: |
            [The server does not start](docs/guides/troubleshooting.md#the-server-does-not-start) explains the messages, and
            [When the primary fails](docs/guides/replication.md#when-the-primary-fails) shows the failover of a pair.
          docs: docs/guides/alerts.md#idemdown

      # A target that leaves service discovery has no `up` of 0: its series just end. These rules compare jobs, because a new pod has a new
      # address. They cannot tell a loss from a removal, so they forget a job after 7 days.
      - alert: IdemTargetsMissing
        expr: max by (job) (max_over_time(up{job=~"idemd.*|idem-gateway.*"}[7d])) unless on (job) up
        for: 2m
        labels: { severity: critical, cause: service }
        annotations:
          summary: "{{ $labels.job }} has lost all of its targets."
          condition: A job of servers or gateways has no target, but had one in the last 7 days.
          <<: &IdemTargetsMissing
            description: |
              Prometheus finds nothing to scrape for a job. On Kubernetes, the job's pods are deleted or `Pending`, and such a pod has no
              address. With the cause `no-server`, Prometheus has no job for servers at all, or that job has a wrong name.
            risk: |
              The servers, the gateways or the backup of this job are probably not running, and no other alert watches them. **After 7 days,
              or after Prometheus's retention if that is shorter, the alert for a job ends even if the job is still missing.**
            action: |
              Look for the pods, and read why they do not start. Without Kubernetes, check Prometheus's service discovery.

              ```sh
              kubectl describe pods --selector app.kubernetes.io/instance=payments
              ```

              If you have removed or renamed the job on purpose, as with a shard or a whole release, silence its alert for those 7 days:

              ```sh
              amtool silence add alertname=IdemTargetsMissing 'job="JOB"' --duration 7d --comment removed
              ```
            procedure: |
              [Monitoring](docs/guides/monitoring.md) lists the names that the jobs need.
            docs: docs/guides/alerts.md#idemtargetsmissing

      - alert: IdemTargetsMissing
        expr: max by (job) (max_over_time(up{job=~"idem-backup.*"}[7d])) unless on (job) up
        for: 10m
        labels: { severity: critical, cause: backup }
        annotations:
          summary: "{{ $labels.job }} has lost all of its targets."
          condition: A backup's job has no target, but had one in the last 7 days.
          <<: *IdemTargetsMissing

      - alert: IdemTargetsMissing
        expr: absent(max_over_time(up{job=~"idemd.*"}[7d]))
        for: 10m
        labels: { severity: warning, cause: no-server }
        annotations:
          summary: "Prometheus scrapes no job whose name begins with idemd, so no alert watches a server."
          condition: No job of servers has had a target in the last 7 days.
          <<: *IdemTargetsMissing

      - alert: IdemNoPrimary
        expr: max by (job) (up{job=~"idemd.*"}) unless on (job) (idem_ready == 1 and on (job, instance) idem_role{role="primary"} == 1)
        for: 30s
        labels: { severity: critical, cause: not-ready }
        annotations:
          summary: "{{ $labels.job }} has no ready primary."
          condition: No node of the job is a ready primary.
          <<: &IdemNoPrimary
            description: |
              No server accepts writes, either for all keys or for those of one shard. A cluster has lost two of its three nodes, a
              primary is down, or a pair's primary is missing its replica.
            risk: |
              Workers get errors, and begin no work. Payments are delayed but not repeated. Do not restart the workers, because one that has
              already charged a card keeps trying to store its result.
            action: |
              Ask all nodes what is missing, and follow the lines `Next:` in the answer:

              ```sh
              idemctl status 10.0.0.1:6379,10.0.0.2:6379,10.0.0.3:6379
              ```

              If the cause is `slots` and every shard is healthy, the shards cannot reach each other. Check their peer ports and their
              secret.
            procedure: |
              For a pair, see [When the primary fails](docs/guides/replication.md#when-the-primary-fails) and
              [Serve without the replica](docs/guides/runbook.md#serve-without-the-replica). If the nodes of a cluster cannot return,
              [form a new cluster](docs/guides/repair.md#the-last-directory-of-a-cluster) from the last node, or
              [replace the lost shard](docs/guides/runbook.md#a-shard-is-lost).
            docs: docs/guides/alerts.md#idemnoprimary

      - alert: IdemNoPrimary
        expr: max by (job) (idem_shard_slots_down) > 0
        for: 1m
        labels: { severity: warning, cause: slots }
        annotations:
          summary: "{{ $labels.job }} sees no primary for {{ $value }} slots."
          condition: A shard sees no primary for some slots.
          <<: *IdemNoPrimary

      - alert: IdemTwoPrimaries
        expr: count by (job) (idem_ready == 1 and on (job, instance) idem_role{role="primary"} == 1) > 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has several primaries, so operations can run twice."
          condition: More than one node of the job is a primary that accepts writes.
          description: |
            Two servers both accept writes. If you have promoted a replica, even days ago, an old primary that waits for no replica has
            come back, for example after a reboot. Unaware of the promotion, it serves its old data to every client that still has its address.
            The alert also fires if one Prometheus job lists unrelated servers, which then only need separate jobs.
          risk: |
            Both servers can let a worker charge the same order, and each may have records that the other is missing. **Do not delete either
            data directory, and do not make either server a replica yet.**
          action: |
            Pause the workers, for example by pausing your application's job queue. Then ask both servers. idemctl compares their logs, and
            its line `Next:` says which server to keep, and how to save the other's records:

            ```sh
            idemctl status 10.0.0.1:6379,10.0.0.2:6379
            ```
          procedure: |
            [Two primaries](docs/guides/runbook.md#two-primaries) shows those steps with their output.
          docs: docs/guides/alerts.md#idemtwoprimaries

      - alert: IdemReplicaAhead
        expr: idem_replica_ahead == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has records that its primary is missing. It keeps its data, and does not follow."
          condition: A replica has records that its primary is missing.
          description: |
            A replica has stopped following, to keep records that its primary is missing. Either the primary has started on an empty
            directory or on an old copy, or the replica is itself an old primary that a promotion has replaced.
          risk: |
            A primary that waits for no replica keeps serving, and lets those operations run again. Do not delete the replica's data
            directory, which may have their only copy.
          action: |
            Ask both servers before you promote or stop either. idemctl compares their logs, and its line `Next:` names the steps:

            ```sh
            idemctl status 10.0.0.1:6379,10.0.0.2:6379
            ```
          procedure: |
            [A replica is ahead](docs/guides/runbook.md#a-replica-is-ahead) shows those steps, and what to do if the other server is lost.
          docs: docs/guides/alerts.md#idemreplicaahead

      - alert: IdemClusterConflict
        expr: idem_cluster_state{state="conflict"} == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has acknowledged records that its cluster is missing."
          condition: A node is in the state `conflict`.
          description: |
            One node has acknowledged records that the rest of its cluster is missing, for example because other nodes have started on
            old copies of their directories.
          risk: |
            The cluster does not know those operations, and can let them run again right now. This node may have their only copy.
          action: |
            Stop the applications, and then this node. Keep the data directories of all nodes.

            ```sh
            systemctl stop idemd
            ```
          procedure: |
            [A node reports conflict](docs/guides/runbook.md#a-node-reports-conflict) copies its records into the cluster.
          docs: docs/guides/alerts.md#idemclusterconflict

      - alert: IdemDegraded
        expr: idem_ready == 0
        for: 5m
        labels: { severity: warning, cause: not-ready }
        annotations:
          summary: "{{ $labels.instance }} is not ready."
          condition: A node answers `/readyz` with an error.
          <<: &IdemDegraded
            description: |
              A node is missing, or is running without doing its part. As long as a primary serves, the applications notice nothing.
            risk: |
              The next failure may stop the service. A replica that does not follow is also missing the newest records, which its promotion
              would lose.
            action: |
              Ask all nodes for their state. idemctl prints each problem with its cause, and with a line `Next:` that says what to do.
              Restart no healthy node until the problem has ended.

              ```sh
              idemctl status 10.0.0.1:6379,10.0.0.2:6379,10.0.0.3:6379
              ```
            procedure: |
              The reasons are explained for [a replica](docs/guides/replication.md#when-a-replica-does-not-follow), for
              [a cluster's node](docs/guides/cluster.md#when-a-node-is-not-ok), and for
              [`/readyz`](docs/guides/monitoring.md#when-a-node-is-not-ready).
            docs: docs/guides/alerts.md#idemdegraded

      - alert: IdemDegraded
        expr: idem_replica_link_up == 0
        for: 2m
        labels: { severity: warning, cause: link-down }
        annotations:
          summary: "{{ $labels.instance }} does not follow its primary."
          condition: A replica does not follow its primary.
          <<: *IdemDegraded

      - alert: IdemDegraded
        expr: max by (job) (idem_cluster_voters_down) > 0 or min by (job) (idem_cluster_voters) < 3
        for: 2m
        labels: { severity: warning, cause: node-missing }
        annotations:
          summary: "{{ $labels.job }} is missing a node, so another failure may stop it."
          condition: A node of a cluster is unreachable, or the cluster has fewer than three nodes.
          <<: *IdemDegraded

      - alert: IdemDegraded
        expr: idem_cluster_healthy == 0
        for: 2m
        labels: { severity: warning, cause: disk }
        annotations:
          summary: "{{ $labels.instance }} has a problem with its disk."
          condition: A node of a cluster reports a fault of its disk.
          <<: *IdemDegraded

      - alert: IdemStalled
        expr: idem_healthy == 0
        for: 30s
        labels: { severity: critical, cause: blocked }
        annotations:
          summary: "{{ $labels.instance }} is running, but executes no commands."
          condition: The server fails `/healthz`, because its main thread does not run.
          <<: &IdemStalled
            description: |
              The server's process is running, but makes no progress. Usually its disk has stopped answering, or its machine is swapping.
            risk: |
              The clients of a stalled primary wait and time out, but no acknowledged record is lost. A cluster replaces a stalled primary
              by itself, but a pair does not.
            action: |
              Look for disk errors in the kernel's log, and for swapping in the columns `si` and `so` of `vmstat`:

              ```sh
              journalctl --dmesg --lines 50
              vmstat 1 5
              ```

              If the machine is healthy, restart the server with `systemctl restart idemd`. Otherwise stop it, and run `idemctl status`
              with all addresses.
            procedure: |
              [When the primary fails](docs/guides/replication.md#when-the-primary-fails) shows the failover of a pair.
            docs: docs/guides/alerts.md#idemstalled

      - alert: IdemStalled
        expr: idem_wal_write_wait_seconds > 5
        labels: { severity: critical, cause: disk }
        annotations:
          summary: "{{ $labels.instance }} has a log write that does not finish."
          condition: A write to the log has waited for more than 5 seconds.
          <<: *IdemStalled

      - alert: IdemSlowNode
        expr: histogram_quantile(0.99, rate(idem_wal_sync_duration_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: { severity: warning, cause: syncs }
        annotations:
          summary: "{{ $labels.instance }} needs more than 100 ms for 1% of its syncs."
          condition: More than 1% of the writes to the disk take over 100 ms.
          <<: &IdemSlowNode
            description: |
              A node's disk or network cannot keep up with the load, or pauses from time to time.
            risk: |
              Replies take longer, and each election pauses the writes. If the index stays behind, new operations will have to wait. Do not
              promote a replica that lags, because it is missing the newest records.
            action: |
              Find the slow node with `idemctl status 10.0.0.1:6379`. On its machine, look for a busy disk and for packet loss to the
              other nodes:

              ```sh
              iostat -x 1 5
              ping -c 100 -i 0.2 10.0.0.2
              ```

              Move other programs off that disk, or use a faster one. The index also needs free space. If the primary of a cluster has the
              slow link, `idemctl failover 10.0.0.1:6379` moves its role. If elections come from pauses that are normal for your machines,
              raise `failover-timeout-ms`.
            procedure: |
              [Slow nodes](docs/guides/cluster.md#slow-nodes) explains what a cluster does by itself, and the setting for a node in
              another region.
            docs: docs/guides/alerts.md#idemslownode

      - alert: IdemSlowNode
        expr: max by (job, address) (max_over_time(idem_cluster_node_slow[1m])) == 1
        for: 2m
        labels: { severity: warning, cause: member }
        annotations:
          summary: "{{ $labels.address }} is slower than the other nodes of {{ $labels.job }}."
          condition: One node of a cluster is much slower than the others.
          <<: *IdemSlowNode

      - alert: IdemSlowNode
        expr: avg_over_time(idem_cluster_ack_delay_seconds[2m]) > 0.2
        for: 5m
        labels: { severity: warning, cause: commits }
        annotations:
          summary: "{{ $labels.instance }} waits more than 200 ms for its members."
          condition: A cluster's primary waits more than 200 ms for the other nodes.
          <<: *IdemSlowNode

      - alert: IdemSlowNode
        expr: idem_replica_lag_seconds > 5 and idem_replica_link_up == 1
        for: 2m
        labels: { severity: warning, cause: lag }
        annotations:
          summary: "{{ $labels.instance }} is more than 5 seconds behind its primary."
          condition: A connected replica is more than 5 seconds behind its primary.
          <<: *IdemSlowNode

      - alert: IdemSlowNode
        expr: max by (job) (idem_cluster_epoch - min_over_time(idem_cluster_epoch[15m])) > 3
        labels: { severity: warning, cause: elections }
        annotations:
          summary: "{{ $labels.job }} had more than three elections in 15 minutes."
          condition: A cluster has had more than three elections in 15 minutes.
          <<: *IdemSlowNode

      - alert: IdemSlowNode
        expr: idem_index_files > 32
        for: 30m
        labels: { severity: warning, cause: index }
        annotations:
          summary: "{{ $labels.instance }} merges its index too slowly, so BEGIN will soon wait."
          condition: More than 32 index files are waiting to be merged.
          <<: *IdemSlowNode

      - alert: IdemClockAhead
        expr: idem_clock_ahead_seconds > 60
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is more than a minute ahead of its machine's clock."
          condition: The server's time is more than a minute ahead of its machine's clock.
          description: |
            The server never lets its own time run backwards, and its machine's clock now shows an earlier time. Either that clock is
            behind, or a clock was ahead earlier.
          risk: |
            No record expires early while the server runs. But a clock that jumps ahead while the machine reboots does expire records
            early, and their operations can then run again.
          action: |
            Check the time synchronization on every node, and correct a wrong clock while its server is running:

            ```sh
            timedatectl status
            ```
          procedure: |
            [When the clock is wrong](docs/reference/durability.md#when-the-clock-is-wrong) explains what the server does with each kind
            of error.
          docs: docs/guides/alerts.md#idemclockahead

      - alert: IdemForeignKeys
        expr: max by (job) (idem_shard_foreign_keys) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.job }} has had keys of slots that it does not own for an hour."
          condition: A shard has keys of slots that it does not own.
          description: |
            This shard has keys of [slots](docs/reference/glossary.md#clusters-and-shards) that are not its own, which is normal while slots
            move. After an hour, either the move is very large or waits for a shard that is down, or this shard has lost its slots to a
            replacement.
          risk: |
            A waiting move is harmless. But if this shard was replaced, it may have records that the new owner is missing, and those
            operations can run again.
          action: |
            Ask for the state of all shards. If one is down, bring it back, so that the move can finish.

            ```sh
            idemctl status 10.0.0.1:6379
            ```
          procedure: |
            If status reports `two-owners`, or the shard's log says that it has lost slots, follow
            [A shard has lost its slots](docs/guides/runbook.md#a-shard-has-lost-its-slots).
          docs: docs/guides/alerts.md#idemforeignkeys

  - name: idemd-resources
    interval: 15s
    rules:
      - alert: IdemLowMemory
        expr: idem_memory_used_bytes / (idem_memory_limit_bytes > 0) > 0.85
        for: 5m
        labels: { severity: warning, cause: almost-full }
        annotations:
          summary: "{{ $labels.instance }} uses more than 85% of maxmemory."
          condition: The data uses more than 85% of `maxmemory`.
          <<: &IdemLowMemory
            description: |
              The server is running out of memory. Completed operations move to the disk, but pending ones and all ordinary keys stay in
              memory, up to the option `maxmemory`.
            risk: |
              At that limit, new operations get the error `OOM`, while running ones still finish. A server that is configured to evict
              keys removes some instead, and with `idem-evictable yes`, a pending operation that it removes can run again. Filters that
              outgrow the machine get the server killed.
            action: |
              See how much memory each node uses, and how many operations are pending:

              ```sh
              idemctl status 10.0.0.1:6379
              ```

              Resolve a pile of abandoned operations, or give the server more memory. A container's new limit counts only after a restart
              of the server. For the cause `filters`, add memory or a shard, or shorten the retention.
            procedure: |
              [Memory is full](docs/guides/runbook.md#memory-is-full) has the steps.
            docs: docs/guides/alerts.md#idemlowmemory

      - alert: IdemLowMemory
        expr: increase(idem_memory_refusals_total[5m]) > 0
        labels: { severity: critical, cause: full }
        annotations:
          summary: "{{ $labels.instance }} rejects writes at maxmemory."
          condition: The server has refused a write at `maxmemory` in the last 5 minutes.
          <<: *IdemLowMemory

      - alert: IdemLowMemory
        expr: increase(idem_evicted_keys_total[10m]) > 0
        labels: { severity: warning, cause: evictions }
        annotations:
          summary: "{{ $labels.instance }} evicts keys."
          condition: The server has removed keys to make room in the last 10 minutes.
          <<: *IdemLowMemory

      - alert: IdemLowMemory
        expr: idem_index_memory_bytes / (idem_system_memory_bytes > 0) > 0.6
        for: 5m
        labels: { severity: warning, cause: filters }
        annotations:
          summary: "The key filters of {{ $labels.instance }} use more than 60% of its machine's memory."
          condition: The filters, which take a few bytes for each result on disk, use more than 60% of the machine's memory.
          <<: *IdemLowMemory

      - alert: IdemLowDiskSpace
        expr: idem_disk_available_bytes / idem_disk_size_bytes < 0.15
        for: 5m
        labels: { severity: warning, cause: almost-full }
        annotations:
          summary: "{{ $labels.instance }} has less than 15% free disk space."
          condition: Less than 15% of the disk is free.
          <<: &IdemLowDiskSpace
            description: |
              The disk of the data directory is full, or soon will be.
            risk: |
              On a full disk, new operations get the error `MISCONF`, and do not run. Nothing is lost, and running operations finish in
              space that the server has reserved for them.
            action: |
              Check the volume, and grow it or delete other programs' files. The server then resumes by itself. Delete no file in the data
              directory, because its operations could run again.

              ```sh
              df -h /var/lib/idemd
              ```
            procedure: |
              [The disk is full, or a sync failed](docs/guides/runbook.md#the-disk-is-full-or-a-sync-failed) has the steps.
            docs: docs/guides/alerts.md#idemlowdiskspace

      - alert: IdemLowDiskSpace
        expr: idem_wal_disk_full == 1
        labels: { severity: critical, cause: log }
        annotations:
          summary: "{{ $labels.instance }} cannot allocate or write its log."
          condition: The server cannot extend or write its log.
          <<: *IdemLowDiskSpace

      - alert: IdemLowDiskSpace
        expr: idem_results_disk_full == 1
        labels: { severity: critical, cause: results }
        annotations:
          summary: "{{ $labels.instance }} has no disk space for more results, so it takes no new operations."
          condition: The disk has no room for more results.
          <<: *IdemLowDiskSpace

      - alert: IdemSnapshotFailed
        expr: idem_snapshot_failed == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot write a snapshot, so its log keeps growing."
          condition: The last snapshot has failed.
          description: |
            The server could not write a snapshot, which it needs before it can remove old parts of its log.
          risk: |
            No record is lost, because the log has them all. But the log grows until the disk is full, and the next start takes longer.
          action: |
            Find the reason in the server's log, and correct it. Then ask that node for a new snapshot:

            ```sh
            journalctl --unit idemd --grep snapshot
            redis-cli -h 10.0.0.1 BGSAVE
            ```
          docs: docs/guides/alerts.md#idemsnapshotfailed

      - alert: IdemDamageFound
        expr: increase(idem_damaged_files_found_total[1h]) > 0 or idem_damaged_files > 0
        labels: { severity: warning, cause: checksum }
        annotations:
          summary: "{{ $labels.instance }} has found a damaged file."
          condition: A file is damaged, or the server has found a damaged one in the last hour.
          <<: &IdemDamageFound
            description: |
              A file in the data directory has a wrong checksum, or cannot be read. The server tries to replace it from its memory or from
              another node.
            risk: |
              A retry whose result is unreadable gets the error `IOERR`, and the operation does not run again. Do not restart or replace any
              node yet, because this node's memory or another node may have the only intact copy.
            action: |
              Check the node's files, which is safe while it runs. walctl names each damaged file, and the keys whose results are
              unreadable.

              ```sh
              walctl verify /var/lib/idemd
              ```
            procedure: |
              For the cause `unreadable`, go straight to [A key gets IOERR](docs/guides/runbook.md#a-key-gets-ioerr), because one of its cures
              works only for a while. Otherwise follow [A file is damaged](docs/guides/runbook.md#a-file-is-damaged).
            docs: docs/guides/alerts.md#idemdamagefound

      - alert: IdemDamageFound
        expr: increase(idem_results_read_errors_total[10m]) > 0
        labels: { severity: critical, cause: unreadable }
        annotations:
          summary: "{{ $labels.instance }} cannot read stored results, so their keys get IOERR."
          condition: The server has failed to read a stored result in the last 10 minutes.
          <<: *IdemDamageFound

      - alert: IdemTooManyClients
        expr: idem_clients / idem_clients_limit > 0.9 or increase(idem_connections_rejected_total[5m]) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is at or near maxclients."
          condition: More than 90% of `maxclients` are connected, or the server has rejected a connection in the last 5 minutes.
          description: |
            The server has nearly as many connections as its option `maxclients` allows. Usually one application opens connections and
            does not close them.
          risk: |
            At the limit, workers cannot connect to begin operations or store results. An operator can still connect.
          action: |
            Count the connections of each user:

            ```sh
            redis-cli -h 10.0.0.1 CLIENT LIST | grep -o ' user=[^ ]*' | sort | uniq -c
            ```

            If the numbers are what you expect, raise `maxclients`. If one user leaks connections, such as `mail`, then
            `ACL SETUSER mail off` closes them all, and locks that application out until you switch it `on` again.
          docs: docs/guides/alerts.md#idemtoomanyclients

  - name: idemd-security
    interval: 15s
    rules:
      - alert: IdemAccessDenied
        expr: rate(idem_acl_denials_total[5m]) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps denying logins or commands."
          condition: The server denies more than one login or command in 10 seconds, on average.
          description: |
            A client keeps sending a wrong password, or a command or key that its user may not use.
          risk: |
            If the client is one of your applications, it cannot begin its operations or store their results. Otherwise an attacker may
            be guessing passwords.
          action: |
            List the latest denials, each with its user, reason and client address. Then correct that client's password or rules, or
            block its address.

            ```sh
            redis-cli -h 10.0.0.1 ACL LOG
            ```
          procedure: |
            [Changing users](docs/guides/security.md#changing-users) shows how to change a password without an outage.
          docs: docs/guides/alerts.md#idemaccessdenied

      - alert: IdemCertificateExpiring
        expr: idem_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has a certificate that expires within 14 days."
          condition: A loaded certificate expires within 14 days.
          description: |
            The TLS certificate of a server, a gateway or a backup is about to expire.
          risk: |
            Once it has expired, new connections fail, both from clients and between nodes.
          action: |
            Issue a new certificate, and check it against the CA file that your clients use. Then replace the certificate and key files.
            The program loads them within seconds, without a restart.

            ```sh
            openssl verify -CAfile ca.crt new.crt
            ```
          procedure: |
            [Renew certificates](docs/guides/security.md#renew-certificates) has the steps.
          docs: docs/guides/alerts.md#idemcertificateexpiring

      # The nodes of a cluster may learn a new password minutes after the gateway.
      - alert: IdemReloadFailed
        expr: idem_reload_failed == 1
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot load a replaced certificate or secret file, and still uses the old one."
          condition: A replaced file cannot be loaded.
          description: |
            A certificate, secret, password or users file was replaced, and the server, gateway or backup cannot use the new file. The
            program continues with the old contents.
          risk: |
            Clients notice nothing yet, but your change is not in effect. Do not restart the program: it would start with only the bad file.
          action: |
            Read the reason in the program's log, and correct the file. The program then loads it by itself.

            ```sh
            journalctl --unit 'idem*' --grep 'cannot reload'
            ```
          docs: docs/guides/alerts.md#idemreloadfailed

  # The job of a backup's --metrics-port must begin with `idem-backup`.
  - name: idem-backup
    interval: 15s
    rules:
      # A node's age is +Inf until a backup confirms a state to it, so neither a failover nor a restart ends this alert.
      - alert: IdemBackupStale
        expr: max by (job) (up{job=~"idemd.*"}) unless on (job) idem_backup_age_seconds < 120
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has no current backup, so a restore would lose operations."
          condition: No backup has confirmed a state of the last 2 minutes to any node.
          description: |
            The backup (`walctl fetch`) has stopped, has fallen behind, or was never set up. It also stops on purpose when the server runs
            on a wrong volume or on an old copy of its directory.
          risk: |
            A restore would lose every record since the backup stopped, and those operations could run again.
          action: |
            Read the backup's log on its machine:

            ```sh
            journalctl --unit 'idemd-backup@*' --lines 20
            ```
          procedure: |
            [The backup is stale](docs/guides/runbook.md#the-backup-is-stale) says what to do about each message.
          docs: docs/guides/alerts.md#idembackupstale

      # The age is +Inf until a process has completed a copy, so a restart does not end this alert.
      - alert: IdemUploadStale
        expr: up{job=~"idem-backup.*"} == 0 or idem_upload_age_seconds > 2 * idem_upload_interval_seconds + 60
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.job }} has no current copy in object storage, so the loss of its region would lose operations."
          condition: Prometheus cannot scrape the backup, or its newest upload is older than two intervals and a minute.
          description: |
            The backup has not completed a recent upload to object storage, or is not running.
          risk: |
            If the region with the servers and their backup is lost, every record since the last upload is lost too.
          action: |
            Read the backup's log on its machine, and correct the credentials, the bucket or the network that it names. The backup
            retries by itself. The first upload of a large backup can take hours, and then you only need to wait.

            ```sh
            journalctl --unit 'idemd-backup@*' --lines 20
            ```
          procedure: |
            [Copies in object storage](docs/guides/backup.md#copies-in-object-storage) has the bucket's settings.
          docs: docs/guides/alerts.md#idemuploadstale

  # The job of a gateway must begin with `idem-gateway`. IdemCertificateExpiring and IdemReloadFailed watch it too.
  - name: idem-gateway
    interval: 15s
    rules:
      - alert: IdemGatewayDown
        expr: up{job=~"idem-gateway.*"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer scrapes."
          condition: Prometheus cannot scrape the gateway.
          description: |
            The gateway has exited, its machine is down, or Prometheus cannot reach its metrics port.
          risk: |
            HTTP clients get no connection to this gateway. The requests that it was running have no stored response, and their retries get
            409 until you resolve them.
          action: |
            Read the end of the gateway's log, correct the cause, and start it again. The exit code 64 means a wrong flag, and 2 an invalid file.

            ```sh
            journalctl --unit idem-gateway --lines 20
            ```
          procedure: |
            [Operations are stuck](docs/guides/runbook.md#operations-are-stuck) shows how to resolve the interrupted requests.
          docs: docs/guides/alerts.md#idemgatewaydown

      - alert: IdemGatewayFailing
        expr: idem_gateway_ready == 0
        for: 1m
        labels: { severity: critical, cause: not-ready }
        annotations:
          summary: "{{ $labels.instance }} is not ready for requests."
          condition: The gateway has not reached idemd since its start, or its certificate has expired.
          <<: &IdemGatewayFailing
            description: |
              The gateway answers requests with errors instead of passing them to the backend.
            risk: |
              Payments are delayed. These requests have not reached the backend, and clients can safely retry them with the same key.
            action: |
              Read the gateway's log, and then act on the label `cause`:

              ```sh
              journalctl --unit idem-gateway --lines 20
              ```

              * For `not-ready` or `idemd`, run `idemctl status 10.0.0.1:6379`. If idemd is healthy, check the gateway's password and
                certificates, and its options `deployment` and `max-in-flight`. A restore
                [changes the deployment id](docs/guides/restore.md#return-to-service). If `IdemPrefixLimit` fires too, clear the
                [failed requests](docs/guides/http.md#failed-requests).
              * For `backend`, start the backend, or correct the option `upstream` or its CA file.
              * For `auth`, make the `auth-url` answer in time with 2xx, 401 or 403. It must not redirect to a login page.
              * For `overloaded`, look for a slow backend or slow uploads. Then add gateways, or raise `max-connections` and
                `max-in-flight`.
            docs: docs/guides/alerts.md#idemgatewayfailing

      - alert: IdemGatewayFailing
        expr: increase(idem_http_outcomes_total{job=~"idem-gateway.*",outcome="unavailable"}[2m]) > 0
        for: 3m
        labels: { severity: critical, cause: idemd }
        annotations:
          summary: "{{ $labels.instance }} keeps replying 503, because it cannot use idemd."
          condition: Requests keep getting 503, because the gateway cannot use idemd.
          <<: *IdemGatewayFailing

      - alert: IdemGatewayFailing
        expr: increase(idem_gateway_errors_total{reason="unreachable"}[2m]) > 0
        for: 3m
        labels: { severity: critical, cause: backend }
        annotations:
          summary: "{{ $labels.instance }} cannot connect to its backend."
          condition: Requests keep getting 502, because the gateway cannot connect to the backend.
          <<: *IdemGatewayFailing

      - alert: IdemGatewayFailing
        expr: increase(idem_gateway_errors_total{reason="auth_failed"}[2m]) > 0
        for: 3m
        labels: { severity: critical, cause: auth }
        annotations:
          summary: "{{ $labels.instance }} gets no valid answer from its auth-url."
          condition: Requests keep getting 503, because the `auth-url` gives no valid answer.
          <<: *IdemGatewayFailing

      - alert: IdemGatewayFailing
        expr: increase(idem_gateway_errors_total{reason="overloaded"}[2m]) > 0
        for: 3m
        labels: { severity: warning, cause: overloaded }
        annotations:
          summary: "{{ $labels.instance }} has too many requests in flight."
          condition: Requests keep getting 503, because too many are running.
          <<: *IdemGatewayFailing

      - alert: IdemGatewayUnknownOutcomes
        expr: increase(idem_http_outcomes_total{job=~"idem-gateway.*",outcome="failed"}[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has sent requests without storing their responses, so their keys stay pending."
          condition: A request has ended without a stored response in the last 10 minutes.
          description: |
            The gateway has passed a request to the backend, and got no response that it could store. The backend answered with a
            5xx, timed out, broke the connection, or sent too large a response.
          risk: |
            The backend may have charged the card. The client got a 5xx status, and its retries get 409 until the operation is resolved.
          action: |
            List the unfinished operations, and ask the backend what became of each. They count as abandoned once their hold has ended.

            ```sh
            idemctl pending 10.0.0.1:6379
            ```

            The gateway's log has the reason for each request. After a 5xx of the backend, read the backend's log. For a response over the
            limit, raise `max-response-bytes`. After a timeout, make the backend faster, or raise `response-timeout-ms`.
          procedure: |
            [Operations are stuck](docs/guides/runbook.md#operations-are-stuck) shows how to store the backend's answers.
          docs: docs/guides/alerts.md#idemgatewayunknownoutcomes
