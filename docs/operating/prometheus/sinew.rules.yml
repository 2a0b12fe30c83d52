# Alerts of a Sinew cluster. One job per realm: the rules compare the nodes of a job with each other.
#
# Check a change with `promtool test rules sinew.test.yml`; a test of the project checks that a node exports every
# metric and every label that is named here. Severity: critical wakes somebody up, warning waits for the morning.
groups:
  - name: sinew-nodes
    rules:
      - alert: SinewNodeDown
        expr: up{job=~"sinew.*", job!~".*-(ready|load)"} == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          runbook: docs/operating/troubleshooting.md
          section: "A node is down or not ready"

      # The readiness page is asked through the blackbox exporter, see prometheus.yml.
      - alert: SinewNodeNotReady
        expr: probe_success{job=~"sinew.*-ready"} == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is not ready; its /readyz says why"
          runbook: docs/operating/troubleshooting.md
          section: "A node is down or not ready"

      # Without the exporter the alert above would be silent for ever.
      - alert: SinewReadinessUnknown
        expr: up{job=~"sinew.*-ready"} == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "nobody asks whether {{ $labels.instance }} is ready: is the blackbox exporter down?"
          runbook: docs/operating/troubleshooting.md
          section: "A node is down or not ready"

      # An autoscaler would take the missing figures for an idle pool.
      - alert: SinewLoadUnknown
        expr: max by (job) (up{job=~"sinew.*-load"}) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "no node reports the load of the procedures: is the admin token right?"
          runbook: docs/operating/troubleshooting.md
          section: "A node is down or not ready"

      - alert: SinewNodeRestarts
        expr: changes(sinew_start_time_seconds[15m]) >= 3
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has started {{ $value }} times within 15 minutes"
          runbook: docs/operating/troubleshooting.md
          section: "A node is down or not ready"

      # A node that was told to stay alone has no overlay, and this metric neither.
      - alert: SinewNodeAlone
        expr: |
          sinew_overlay_now{count="peers"} == 0
            and on (job) count by (job) (up{job=~"sinew.*"} == 1) > 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is connected to no other node"
          runbook: docs/operating/troubleshooting.md
          section: "A network partition"

      # Each node that answers here should see all others that do; who sees nobody is told of above.
      - alert: SinewPartition
        expr: |
          sinew_peers < on (job) group_left () (count by (job) (up{job=~"sinew.*"} == 1) - 1)
            and on (job, instance) sinew_overlay_now{count="peers"} > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} sees {{ $value }} nodes, fewer than answer to Prometheus"
          runbook: docs/operating/troubleshooting.md
          section: "A network partition"

      - alert: SinewPeersLost
        expr: max_over_time(sinew_peers[30m]) - sinew_peers > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} sees {{ $value }} nodes fewer than within the last 30 minutes"
          runbook: docs/operating/troubleshooting.md
          section: "A node is down or not ready"

  - name: sinew-queues
    rules:
      - alert: SinewQueueFilling
        expr: sinew_queue_depth{queue!~"live_events|live_intake"} / sinew_queue_capacity > 0.7
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: queue {{ $labels.queue }} is {{ $value | humanizePercentage }} full"
          runbook: docs/operating/troubleshooting.md
          section: "A full queue, or refusals at a limit"

      # Where memory_bytes is concerned, /readyz turns red here.
      - alert: SinewQueueFull
        expr: sinew_queue_depth{queue!~"live_events|live_intake"} / sinew_queue_capacity > 0.9
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }}: queue {{ $labels.queue }} is {{ $value | humanizePercentage }} full"
          runbook: docs/operating/troubleshooting.md
          section: "A full queue, or refusals at a limit"

      - alert: SinewSlowSubscriber
        expr: sum by (job, instance, reason) (rate(sinew_dropped_total{reason=~"queue_full|block_timeout"}[2m])) > 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} drops {{ $value | humanize }} deliveries/s ({{ $labels.reason }})"
          runbook: docs/operating/troubleshooting.md
          section: "A slow subscriber"

      - alert: SinewDropsForMemory
        expr: rate(sinew_dropped_total{reason="queue_memory"}[2m]) > 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} drops {{ $value | humanize }} deliveries/s: all queues together are full"
          runbook: docs/operating/troubleshooting.md
          section: "A full queue, or refusals at a limit"

      - alert: SinewDropsBetweenNodes
        expr: |
          sum by (job, instance, reason)
            (rate(sinew_dropped_total{reason=~"forward_queue_full|node_gone"}[2m])) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} drops {{ $value | humanize }} deliveries/s to other nodes ({{ $labels.reason }})"
          runbook: docs/operating/troubleshooting.md
          section: "A network partition"

      - alert: SinewLosesMuch
        expr: |
          sum by (job, instance)
            (rate(sinew_dropped_total{reason=~"queue_full|block_timeout|queue_memory|forward_queue_full|node_gone"}[5m]))
            > 0.05 * (
              sum by (job, instance)
                (rate(sinew_dropped_total{reason=~"queue_full|block_timeout|queue_memory|forward_queue_full|node_gone"}[5m]))
              + sum by (job, instance) (rate(sinew_delivered_total[5m]))
            )
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} drops more than one delivery in twenty"
          runbook: docs/operating/troubleshooting.md
          section: "A slow subscriber"

      - alert: SinewDeliveriesLate
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(sinew_deliver_seconds_bucket[5m]))) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: one delivery in a hundred takes longer than {{ $value | humanizeDuration }}"
          runbook: docs/operating/troubleshooting.md
          section: "A slow subscriber"

  # Why a node is slow.
  - name: sinew-process
    rules:
      - alert: SinewProcessorsFull
        expr: rate(sinew_process_cpu_seconds_total[2m]) > 0.9 * sinew_process_cpu_limit
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanize }} processors, all that it may"
          runbook: docs/operating/troubleshooting.md
          section: "A slow node"

      # Threads that are ready to run get no processor.
      - alert: SinewProcessorsTaken
        expr: rate(sinew_process_cpu_wait_seconds_total[2m]) > 0.3 * sinew_runtime_workers
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} waits for processors: other programs use them, or its CPU limit throttles it"
          runbook: docs/operating/troubleshooting.md
          section: "A slow node"

      - alert: SinewTasksWait
        expr: sinew_runtime_longest_wait_seconds > 0.5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: work that is ready waits up to {{ $value | humanizeDuration }} for a worker"
          runbook: docs/operating/troubleshooting.md
          section: "A slow node"

      # The kernel ends a process that takes more than it may.
      - alert: SinewMemoryNearLimit
        expr: sinew_process_resident_memory_bytes > 0.9 * sinew_process_memory_limit_bytes
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of memory, nearly all that it may"
          runbook: docs/operating/troubleshooting.md
          section: "A slow node"

      - alert: SinewLogLost
        expr: increase(sinew_log_lost_total[5m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} can't write its log: a full disk, or a stalled reader"
          runbook: docs/operating/troubleshooting.md
          section: "A slow node"

  - name: sinew-limits
    rules:
      # Who connects and says nothing is not worth an alert of its own.
      - alert: SinewLimitRefuses
        expr: |
          sum by (job, instance, limit)
            (rate(sinew_limit_refused_total{limit!~"idle_timeout|handshake_timeout"}[5m])) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $value | humanize }}/s because of limits.{{ $labels.limit }}"
          runbook: docs/operating/troubleshooting.md
          section: "A full queue, or refusals at a limit"

      - alert: SinewHandshakesFail
        expr: rate(sinew_handshakes_failed_total[5m]) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanize }} handshakes/s fail: wrong realm or version, or a scanner"
          runbook: docs/operating/runbooks/upgrade.md

      - alert: SinewLeasesExpire
        expr: increase(sinew_registry_expired_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanize }} service leases ran out: a provider died or hangs"
          runbook: docs/operating/troubleshooting.md
          section: "A node is down or not ready"

      # A link that is evicted says the same: who has so few that no share of them is near.
      - alert: SinewPoolNearMaximum
        expr: sinew_pool_links > 0.9 * sinew_pool_max or rate(sinew_pool_closed_total{reason="evicted"}[5m]) > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: the pool of links to other nodes is near mesh.pool_max"
          runbook: docs/operating/troubleshooting.md
          section: "A full queue, or refusals at a limit"

  - name: sinew-overlay
    rules:
      - alert: SinewPathFlaps
        expr: increase(sinew_pool_closed_total{reason="lost"}[10m]) > 5
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} lost {{ $value | humanize }} links to other nodes within 10 minutes"
          runbook: docs/operating/troubleshooting.md
          section: "A network partition"

      - alert: SinewDialsFail
        expr: increase(sinew_pool_dials_failed_total[10m]) > 5
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: members can't be reached for messages: is port 4400 open between the nodes?"
          runbook: docs/operating/troubleshooting.md
          section: "A network partition"

      # Longer than it takes to learn that a node is gone.
      - alert: SinewPeerBlocked
        expr: sinew_peers_blocked > 0
        for: 30s
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has work for {{ $value }} nodes to which no link comes up: `sinew doctor` says why"
          runbook: docs/operating/troubleshooting.md
          section: "A network partition"

      - alert: SinewOverlayFails
        expr: |
          (rate(sinew_overlay_total{count="requests_failed"}[5m])
              > ignoring (count) 0.2 * rate(sinew_overlay_total{count="requests_sent"}[5m])) > 0.05
            or (rate(sinew_overlay_total{count="queries_failed"}[5m])
              > ignoring (count) 0.2 * rate(sinew_overlay_total{count="queries"}[5m])) > 0.05
            or rate(sinew_overlay_total{count=~"dropped_queue_full|dropped_unreachable"}[5m]) > 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: the overlay fails to reach other nodes"
          runbook: docs/operating/troubleshooting.md
          section: "A network partition"

      - alert: SinewDirectoryFails
        expr: increase(sinew_discovery_total{count=~"dht_failed|directory_refused"}[10m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: services can't be entered where others look for them ({{ $labels.count }})"
          runbook: docs/operating/troubleshooting.md
          section: "A network partition"

  - name: sinew-calls
    rules:
      - alert: SinewCallsOverloaded
        expr: |
          sum by (job, instance) (rate(sinew_calls_total{outcome="overloaded"}[2m]))
            > 0.05 * sum by (job, instance) (rate(sinew_calls_total[2m]))
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: {{ $value | humanize }} calls/s find their providers overloaded"
          runbook: docs/operating/troubleshooting.md
          section: "A full queue, or refusals at a limit"

      # Nobody knows whether these were executed.
      - alert: SinewCallsUnknown
        expr: sum by (job, instance) (increase(sinew_calls_total{outcome="unknown"}[5m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: of {{ $value | humanize }} calls nobody knows whether they were executed"
          runbook: docs/operating/troubleshooting.md
          section: "A node is down or not ready"

      - alert: SinewCallsFail
        expr: |
          sum by (job, instance) (rate(
            sinew_calls_total{outcome=~"no_provider|no_peers|not_sent|timed_out|panicked|refused"}[5m]))
            > 0.05 * sum by (job, instance) (rate(sinew_calls_total[5m]))
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: more than one call in twenty fails"
          runbook: docs/operating/troubleshooting.md
          section: "A node is down or not ready"

      # The caller's node counts a call, so these rules sum over all nodes. Errors of the application count too.
      # A single failure of a rare call is no alert.
      - alert: SinewProcedureFails
        expr: |
          sum by (job, procedure, version) (rate(sinew_procedure_calls_total{outcome!~"ok|cancelled"}[5m]))
            / sum by (job, procedure, version) (rate(sinew_procedure_calls_total[5m])) > 0.05
          and sum by (job, procedure, version) (increase(sinew_procedure_calls_total{outcome!~"ok|cancelled"}[5m])) >= 3
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.procedure }}{{ with $labels.version }}, version {{ . }}{{ end }}: {{ $value | humanizePercentage }} of the calls fail"
          runbook: docs/operating/troubleshooting.md
          section: "A procedure fails or is slow"

      # It compares a procedure with its own past, because no one limit suits all procedures.
      - alert: SinewProcedureSlow
        expr: |
          histogram_quantile(0.95, sum by (job, procedure, version, le) (rate(sinew_procedure_call_seconds_bucket[5m]))) > 0.25
            > on (job, procedure) group_left
          4 * histogram_quantile(0.95, sum by (job, procedure, le) (rate(sinew_procedure_call_seconds_bucket[1h] offset 30m)))
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.procedure }}{{ with $labels.version }}, version {{ . }}{{ end }}: calls take over four times as long as before"
          runbook: docs/operating/troubleshooting.md
          section: "A procedure fails or is slow"

  - name: sinew-store
    rules:
      - alert: SinewStoreNotWritable
        expr: |
          max by (job, instance) (sinew_store_now{count="writable"}) == 0
            and max by (job, instance) (sinew_store_now{count="running"}) == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} reaches no majority of replicas with room, so it cannot store messages"
          runbook: docs/operating/troubleshooting.md
          section: "Messages cannot be stored, or a replica is missing"

      - alert: SinewReplicasBehind
        expr: sinew_replicas_behind > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} replicas are down or behind"
          runbook: docs/operating/troubleshooting.md
          section: "Messages cannot be stored, or a replica is missing"

      - alert: SinewTimeUnconfirmed
        expr: max by (job, instance) (sinew_store_health{count="time_unconfirmed"}) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: retention by age waits, because the clock has jumped ahead"
          runbook: docs/operating/troubleshooting.md
          section: "Messages cannot be stored, or a replica is missing"

      - alert: SinewReplicasDiffer
        expr: sinew_store_now{count="differing"} > 0
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} replicas have another history, so acknowledged writes are missing on one side"
          runbook: docs/operating/troubleshooting.md
          section: "Messages cannot be stored, or a replica is missing"

      # A replica takes no messages below 1 GiB.
      - alert: SinewStoreDiskLow
        expr: |
          max by (job, instance) (sinew_store_now{count="free_bytes"}) < 2 * 2^30
            and max by (job, instance) (sinew_store_now{count="running"}) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: the disk of its replica has {{ $value | humanize1024 }}B left"
          runbook: docs/operating/troubleshooting.md
          section: "Messages cannot be stored, or a replica is missing"

      - alert: SinewStoreUnreachable
        expr: |
          max by (job, instance) (sinew_store_health{count="unavailable"}) == 1
            and max by (job, instance) (sinew_store_now{count="running"}) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} reaches no store that can take messages"
          runbook: docs/operating/troubleshooting.md
          section: "Messages cannot be stored, or a replica is missing"

      - alert: SinewReplicasMissing
        expr: max by (job) (sinew_store_health{count="replicas_missing"}) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "the store lacks {{ $value }} of its wanted replicas"
          runbook: docs/operating/troubleshooting.md
          section: "Messages cannot be stored, or a replica is missing"

      - alert: SinewSecondLog
        expr: max by (job) (sinew_store_health{count="second_log"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "the realm has a second log, whose nodes refuse writes"
          runbook: docs/operating/troubleshooting.md
          section: "Messages cannot be stored, or a replica is missing"

      - alert: SinewStoreDiskHangs
        expr: max by (job) (sinew_store_health{count="stalled_disks"}) > 0
        for: 30s
        labels: { severity: warning }
        annotations:
          summary: "the disk of a replica does not finish its writes"
          runbook: docs/operating/troubleshooting.md
          section: "Messages cannot be stored, or a replica is missing"

      - alert: SinewStreamFull
        expr: max by (job, stream) (sinew_stream_full) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "the stream {{ $labels.stream }} is full, and refuses messages"
          runbook: docs/operating/troubleshooting.md
          section: "Messages cannot be stored, or a replica is missing"

      - alert: SinewDeadLetters
        expr: max by (job, stream) (delta(sinew_stream_dead_letters[10m])) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "consumers of {{ $labels.stream }} have given up messages"
          runbook: docs/operating/troubleshooting.md
          section: "Messages cannot be stored, or a replica is missing"

      - alert: SinewStreamTableFilling
        expr: sinew_stream_table_entries / sinew_stream_table_limit >= 0.8
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: the streams use {{ $value | humanizePercentage }} of the realm's limit on {{ $labels.table }}"
          runbook: docs/operating/troubleshooting.md
          section: "Messages cannot be stored, or a replica is missing"

      - alert: SinewPublishesNotStored
        expr: increase(sinew_not_stored_total[5m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: plain publishes are missing from their streams ({{ $labels.reason }})"
          runbook: docs/operating/troubleshooting.md
          section: "Messages cannot be stored, or a replica is missing"

  - name: sinew-leaves
    rules:
      # An absent leaf is no fault of its hub.
      - alert: SinewUplinkOffline
        expr: sinew_uplinks{to="hub", state="offline"} > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has no link to its hub: `sinew uplinks` says why"
          runbook: docs/operating/troubleshooting.md
          section: "An uplink is offline, or a copy does not advance"

      - alert: SinewRetainedLost
        expr: sinew_uplinks_with_lost_retained > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: one end of an uplink has lost retained values"
          runbook: docs/operating/troubleshooting.md
          section: "An uplink is offline, or a copy does not advance"

      - alert: SinewCopyStalled
        expr: sinew_copy_stalled > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: the copy of {{ $labels.stream }} does not advance on the link to {{ $labels.name }}"
          runbook: docs/operating/troubleshooting.md
          section: "An uplink is offline, or a copy does not advance"

      # The count is stored with the copy, so an alert on its value would never end.
      - alert: SinewCopyMissed
        expr: sinew_copy_missed - min_over_time(sinew_copy_missed[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }}: retention removed {{ $value }} messages of {{ $labels.stream }} before they were copied"
          runbook: docs/operating/troubleshooting.md
          section: "An uplink is offline, or a copy does not advance"
