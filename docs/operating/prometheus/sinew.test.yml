# promtool test rules sinew.test.yml
#
# Every alert has a case in which it fires, beside an instance that is well and says nothing.
rule_files:
  - sinew.rules.yml

evaluation_interval: 15s

tests:
  - # nodes that are gone, not ready, or start again and again
    interval: 15s
    input_series:
      - { series: 'up{job="sinew", instance="a"}', values: '1+0x4 0+0x20 1+0x60' }
      - { series: 'up{job="sinew", instance="b"}', values: '1+0x90' }
      - { series: 'up{job="sinew-load", instance="a"}', values: '0+0x90' }
      - { series: 'up{job="sinew-load", instance="b"}', values: '1+0x30 0+0x60' }
      - { series: 'up{job="sinew-ready", instance="a"}', values: '1+0x4 0+0x90' }
      - { series: 'up{job="sinew-ready", instance="b"}', values: '1+0x90' }
      - { series: 'probe_success{job="sinew-ready", instance="a"}', values: '1+0x4 0+0x20 1+0x60' }
      - { series: 'probe_success{job="sinew-ready", instance="b"}', values: '1+0x90' }
      - { series: 'sinew_start_time_seconds{job="sinew", instance="a"}', values: '1 1 2 2 3 3 4 4 4+0x90' }
      - { series: 'sinew_start_time_seconds{job="sinew", instance="b"}', values: '1 1 1 1 2 2 3 3 3+0x90' }
    alert_rule_test:
      - alertname: SinewNodeDown
        eval_time: 1m15s
        exp_alerts: [] # it may come back at once
      - alertname: SinewNodeDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical, job: sinew, instance: a }
            exp_annotations: { summary: "a does not answer", runbook: docs/operating/troubleshooting.md, section: "A node is down or not ready" }
      - alertname: SinewNodeDown
        eval_time: 10m
        exp_alerts: [] # and clears
      - alertname: SinewNodeNotReady
        eval_time: 2m
        exp_alerts:
          - exp_labels: { severity: critical, job: sinew-ready, instance: a }
            exp_annotations:
              summary: "a is not ready; its /readyz says why"
              runbook: docs/operating/troubleshooting.md
              section: "A node is down or not ready"
      - alertname: SinewNodeNotReady
        eval_time: 10m
        exp_alerts: []
      - alertname: SinewLoadUnknown
        eval_time: 7m
        exp_alerts: [] # one node is enough
      - alertname: SinewLoadUnknown
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew-load }
            exp_annotations:
              summary: "no node reports the load of the procedures: is the admin token right?"
              runbook: docs/operating/troubleshooting.md
              section: "A node is down or not ready"
      - alertname: SinewReadinessUnknown
        eval_time: 5m
        exp_alerts: []
      - alertname: SinewReadinessUnknown
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew-ready, instance: a }
            exp_annotations:
              summary: "nobody asks whether a is ready: is the blackbox exporter down?"
              runbook: docs/operating/troubleshooting.md
              section: "A node is down or not ready"
      - alertname: SinewNodeRestarts
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: a }
            exp_annotations:
              summary: "a has started 3 times within 15 minutes"
              runbook: docs/operating/troubleshooting.md
              section: "A node is down or not ready"

  - # three nodes, of which one is cut off from one, and one from all; a fourth stays alone
    interval: 15s
    input_series:
      - { series: 'up{job="sinew", instance="a"}', values: '1+0x40' }
      - { series: 'up{job="sinew", instance="b"}', values: '1+0x40' }
      - { series: 'up{job="sinew", instance="c"}', values: '1+0x40' }
      - { series: 'sinew_peers{job="sinew", instance="a"}', values: '2+0x40' }
      - { series: 'sinew_peers{job="sinew", instance="b"}', values: '2+0x3 1+0x40' }
      - { series: 'sinew_peers{job="sinew", instance="c"}', values: '2+0x3 0+0x40' }
      - { series: 'sinew_overlay_now{job="sinew", instance="a", count="peers"}', values: '2+0x40' }
      - { series: 'sinew_overlay_now{job="sinew", instance="b", count="peers"}', values: '2+0x40' }
      - { series: 'sinew_overlay_now{job="sinew", instance="c", count="peers"}', values: '2+0x3 0+0x40' }
      - { series: 'up{job="sinew-single", instance="d"}', values: '1+0x40' }
      - { series: 'sinew_peers{job="sinew-single", instance="d"}', values: '0+0x40' }
      - { series: 'sinew_overlay_now{job="sinew-single", instance="d", count="peers"}', values: '0+0x40' }
    alert_rule_test:
      - alertname: SinewPartition
        eval_time: 45s
        exp_alerts: []
      - alertname: SinewPartition
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, job: sinew, instance: b }
            exp_annotations:
              summary: "b sees 1 nodes, fewer than answer to Prometheus"
              runbook: docs/operating/troubleshooting.md
              section: "A network partition"
      - alertname: SinewNodeAlone
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, job: sinew, instance: c, count: peers }
            exp_annotations:
              summary: "c is connected to no other node"
              runbook: docs/operating/troubleshooting.md
              section: "A network partition"
      - alertname: SinewPeersLost
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: b }
            exp_annotations:
              summary: "b sees 1 nodes fewer than within the last 30 minutes"
              runbook: docs/operating/troubleshooting.md
              section: "A node is down or not ready"
          - exp_labels: { severity: warning, job: sinew, instance: c }
            exp_annotations:
              summary: "c sees 2 nodes fewer than within the last 30 minutes"
              runbook: docs/operating/troubleshooting.md
              section: "A node is down or not ready"

  - # queues that fill
    interval: 15s
    input_series:
      - { series: 'sinew_queue_capacity{instance="a", queue="memory_bytes"}', values: '1000+0x40' }
      - { series: 'sinew_queue_depth{instance="a", queue="memory_bytes"}', values: '0+0x4 950+0x36' }
      - { series: 'sinew_queue_capacity{instance="b", queue="memory_bytes"}', values: '1000+0x40' }
      - { series: 'sinew_queue_depth{instance="b", queue="memory_bytes"}', values: '0+0x4 800+0x36' }
      - { series: 'sinew_queue_capacity{instance="c", queue="memory_bytes"}', values: '1000+0x40' }
      - { series: 'sinew_queue_depth{instance="c", queue="memory_bytes"}', values: '0 990 0 990 0 700+0x36' }
    alert_rule_test:
      - alertname: SinewQueueFilling
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, queue: memory_bytes }
            exp_annotations:
              summary: "a: queue memory_bytes is 95% full"
              runbook: docs/operating/troubleshooting.md
              section: "A full queue, or refusals at a limit"
          - exp_labels: { severity: warning, instance: b, queue: memory_bytes }
            exp_annotations:
              summary: "b: queue memory_bytes is 80% full"
              runbook: docs/operating/troubleshooting.md
              section: "A full queue, or refusals at a limit"
      - alertname: SinewQueueFull
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, queue: memory_bytes }
            exp_annotations:
              summary: "a: queue memory_bytes is 95% full"
              runbook: docs/operating/troubleshooting.md
              section: "A full queue, or refusals at a limit"

  - # drops, by reason
    interval: 15s
    input_series:
      - { series: 'sinew_dropped_total{job="sinew", instance="a", reason="queue_full"}', values: '0+150x40' }
      - { series: 'sinew_dropped_total{job="sinew", instance="a", reason="conflated"}', values: '0+9000x40' }
      - { series: 'sinew_delivered_total{job="sinew", instance="a"}', values: '0+15000x40' }
      - { series: 'sinew_dropped_total{job="sinew", instance="b", reason="queue_memory"}', values: '0+1500x40' }
      - { series: 'sinew_delivered_total{job="sinew", instance="b"}', values: '0+1500x40' }
      - { series: 'sinew_dropped_total{job="sinew", instance="c", reason="node_gone"}', values: '0+15x40' }
      - { series: 'sinew_delivered_total{job="sinew", instance="c"}', values: '0+15000x40' }
      - { series: 'sinew_dropped_total{job="sinew", instance="d", reason="queue_full"}', values: '0+0x40' }
      - { series: 'sinew_delivered_total{job="sinew", instance="d"}', values: '0+0x40' }
    alert_rule_test:
      - alertname: SinewSlowSubscriber
        eval_time: 4m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: a, reason: queue_full }
            exp_annotations:
              summary: "a drops 10 deliveries/s (queue_full)"
              runbook: docs/operating/troubleshooting.md
              section: "A slow subscriber"
      - alertname: SinewDropsForMemory
        eval_time: 4m
        exp_alerts:
          - exp_labels: { severity: critical, job: sinew, instance: b, reason: queue_memory }
            exp_annotations:
              summary: "b drops 100 deliveries/s: all queues together are full"
              runbook: docs/operating/troubleshooting.md
              section: "A full queue, or refusals at a limit"
      - alertname: SinewDropsBetweenNodes
        eval_time: 4m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: c, reason: node_gone }
            exp_annotations:
              summary: "c drops 1 deliveries/s to other nodes (node_gone)"
              runbook: docs/operating/troubleshooting.md
              section: "A network partition"
      - alertname: SinewLosesMuch
        eval_time: 9m
        exp_alerts:
          - exp_labels: { severity: critical, job: sinew, instance: b }
            exp_annotations:
              summary: "b drops more than one delivery in twenty"
              runbook: docs/operating/troubleshooting.md
              section: "A slow subscriber"

  - # deliveries that come late
    interval: 15s
    input_series:
      - { series: 'sinew_deliver_seconds_bucket{job="sinew", instance="a", le="1"}', values: '0+50x60' }
      - { series: 'sinew_deliver_seconds_bucket{job="sinew", instance="a", le="4"}', values: '0+100x60' }
      - { series: 'sinew_deliver_seconds_bucket{job="sinew", instance="a", le="+Inf"}', values: '0+100x60' }
      - { series: 'sinew_deliver_seconds_bucket{job="sinew", instance="b", le="1"}', values: '0+100x60' }
      - { series: 'sinew_deliver_seconds_bucket{job="sinew", instance="b", le="4"}', values: '0+100x60' }
      - { series: 'sinew_deliver_seconds_bucket{job="sinew", instance="b", le="+Inf"}', values: '0+100x60' }
    alert_rule_test:
      - alertname: SinewDeliveriesLate
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: a }
            exp_annotations:
              summary: "a: one delivery in a hundred takes longer than 3.94s"
              runbook: docs/operating/troubleshooting.md
              section: "A slow subscriber"

  - # limits that refuse
    interval: 15s
    input_series:
      - { series: 'sinew_limit_refused_total{job="sinew", instance="a", limit="max_clients"}', values: '0+15x60' }
      - { series: 'sinew_limit_refused_total{job="sinew", instance="b", limit="handshake_timeout"}', values: '0+15x60' }
      - { series: 'sinew_handshakes_failed_total{job="sinew", instance="a"}', values: '0+1x60' }
      - { series: 'sinew_handshakes_failed_total{job="sinew", instance="b"}', values: '0+30x60' }
      - { series: 'sinew_registry_expired_total{job="sinew", instance="a"}', values: '0+0x20 3+0x60' }
      - { series: 'sinew_registry_expired_total{job="sinew", instance="b"}', values: '7+0x60' }
      - { series: 'sinew_pool_links{job="sinew", instance="a"}', values: '901+0x60' }
      - { series: 'sinew_pool_links{job="sinew", instance="b"}', values: '900+0x60' }
      - { series: 'sinew_pool_max{job="sinew", instance="a"}', values: '1000+0x60' }
      - { series: 'sinew_pool_max{job="sinew", instance="b"}', values: '1000+0x60' }
      - { series: 'sinew_pool_max{job="sinew", instance="c"}', values: '1000+0x60' }
      - { series: 'sinew_pool_closed_total{job="sinew", instance="b", reason="evicted"}', values: '0+0x60' }
      - { series: 'sinew_pool_links{job="sinew", instance="c"}', values: '50+0x60' }
      - { series: 'sinew_pool_closed_total{job="sinew", instance="c", reason="evicted"}', values: '0+15x60' }
    alert_rule_test:
      - alertname: SinewLimitRefuses
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: a, limit: max_clients }
            exp_annotations:
              summary: "a refuses 1/s because of limits.max_clients"
              runbook: docs/operating/troubleshooting.md
              section: "A full queue, or refusals at a limit"
      - alertname: SinewHandshakesFail
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: b }
            exp_annotations:
              summary: "b: 2 handshakes/s fail: wrong realm or version, or a scanner"
              runbook: docs/operating/runbooks/upgrade.md
      - alertname: SinewLeasesExpire
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: a }
            exp_annotations:
              summary: "a: 3 service leases ran out: a provider died or hangs"
              runbook: docs/operating/troubleshooting.md
              section: "A node is down or not ready"
      - alertname: SinewPoolNearMaximum
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: a }
            exp_annotations:
              summary: "a: the pool of links to other nodes is near mesh.pool_max"
              runbook: docs/operating/troubleshooting.md
              section: "A full queue, or refusals at a limit"
          - exp_labels: { severity: warning, job: sinew, instance: c, reason: evicted }
            exp_annotations:
              summary: "c: the pool of links to other nodes is near mesh.pool_max"
              runbook: docs/operating/troubleshooting.md
              section: "A full queue, or refusals at a limit"

  - # paths between nodes that fail
    interval: 15s
    input_series:
      - { series: 'sinew_pool_closed_total{job="sinew", instance="a", reason="lost"}', values: '0+1x60' }
      - { series: 'sinew_pool_closed_total{job="sinew", instance="b", reason="lost"}', values: '0+0x20 2+0x40' }
      - { series: 'sinew_pool_dials_failed_total{job="sinew", instance="a"}', values: '0+1x60' }
      - { series: 'sinew_pool_dials_failed_total{job="sinew", instance="b"}', values: '0+0x20 2+0x40' }
      - { series: 'sinew_peers_blocked{job="sinew", instance="a"}', values: '0 0 0 2x57' }
      - { series: 'sinew_peers_blocked{job="sinew", instance="b"}', values: '0x40 1 0x20' }
      - { series: 'sinew_overlay_total{job="sinew", instance="a", count="requests_sent"}', values: '0+10x60' }
      - { series: 'sinew_overlay_total{job="sinew", instance="a", count="requests_failed"}', values: '0+5x60' }
      - { series: 'sinew_overlay_total{job="sinew", instance="b", count="requests_sent"}', values: '0+10x60' }
      - { series: 'sinew_overlay_total{job="sinew", instance="b", count="requests_failed"}', values: '0+1x60' }
      # One of three that failed is no reason to look.
      - { series: 'sinew_overlay_total{job="sinew", instance="b", count="queries"}', values: '0+0x20 1 2 3+0x37' }
      - { series: 'sinew_overlay_total{job="sinew", instance="b", count="queries_failed"}', values: '0+0x20 1+0x39' }
      - { series: 'sinew_overlay_total{job="sinew", instance="c", count="queries"}', values: '0+10x60' }
      - { series: 'sinew_overlay_total{job="sinew", instance="c", count="queries_failed"}', values: '0+5x60' }
      - { series: 'sinew_overlay_total{job="sinew", instance="d", count="dropped_queue_full"}', values: '0+30x60' }
      - { series: 'sinew_discovery_total{job="sinew", instance="a", count="dht_failed"}', values: '0+1x60' }
      - { series: 'sinew_discovery_total{job="sinew", instance="b", count="dht_failed"}', values: '4+0x60' }
    alert_rule_test:
      - alertname: SinewPathFlaps
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: a, reason: lost }
            exp_annotations:
              summary: "a lost 40 links to other nodes within 10 minutes"
              runbook: docs/operating/troubleshooting.md
              section: "A network partition"
      - alertname: SinewDialsFail
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: a }
            exp_annotations:
              summary: "a: members can't be reached for messages: is port 4400 open between the nodes?"
              runbook: docs/operating/troubleshooting.md
              section: "A network partition"
      - alertname: SinewPeerBlocked
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: a }
            exp_annotations:
              summary: "a has work for 2 nodes to which no link comes up: `sinew doctor` says why"
              runbook: docs/operating/troubleshooting.md
              section: "A network partition"
      - alertname: SinewOverlayFails
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: a }
            exp_annotations:
              summary: "a: the overlay fails to reach other nodes"
              runbook: docs/operating/troubleshooting.md
              section: "A network partition"
          - exp_labels: { severity: warning, job: sinew, instance: c }
            exp_annotations:
              summary: "c: the overlay fails to reach other nodes"
              runbook: docs/operating/troubleshooting.md
              section: "A network partition"
          - exp_labels: { severity: warning, job: sinew, instance: d, count: dropped_queue_full }
            exp_annotations:
              summary: "d: the overlay fails to reach other nodes"
              runbook: docs/operating/troubleshooting.md
              section: "A network partition"
      - alertname: SinewDirectoryFails
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: a, count: dht_failed }
            exp_annotations:
              summary: "a: services can't be entered where others look for them (dht_failed)"
              runbook: docs/operating/troubleshooting.md
              section: "A network partition"

  - # calls that end badly
    interval: 15s
    input_series:
      - { series: 'sinew_calls_total{job="sinew", instance="a", outcome="ok"}', values: '0+1500x60' }
      - { series: 'sinew_calls_total{job="sinew", instance="a", outcome="overloaded"}', values: '0+300x60' }
      - { series: 'sinew_calls_total{job="sinew", instance="a", outcome="unknown"}', values: '0+0x60' }
      - { series: 'sinew_calls_total{job="sinew", instance="b", outcome="ok"}', values: '0+1500x60' }
      - { series: 'sinew_calls_total{job="sinew", instance="b", outcome="overloaded"}', values: '0+30x60' }
      - { series: 'sinew_calls_total{job="sinew", instance="b", outcome="unknown"}', values: '0+1x60' }
      - { series: 'sinew_calls_total{job="sinew", instance="c", outcome="ok"}', values: '0+0x60' }
      - { series: 'sinew_calls_total{job="sinew", instance="c", outcome="no_provider"}', values: '0+15x60' }
      - { series: 'sinew_calls_total{job="sinew", instance="d", outcome="ok"}', values: '0+1500x60' }
      - { series: 'sinew_calls_total{job="sinew", instance="d", outcome="timed_out"}', values: '0+15x60' }
      - { series: 'sinew_calls_total{job="sinew", instance="d", outcome="application"}', values: '0+900x60' }
    alert_rule_test:
      - alertname: SinewCallsOverloaded
        eval_time: 5m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: a }
            exp_annotations:
              summary: "a: 20 calls/s find their providers overloaded"
              runbook: docs/operating/troubleshooting.md
              section: "A full queue, or refusals at a limit"
      - alertname: SinewCallsUnknown
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: b }
            exp_annotations:
              summary: "b: of 20 calls nobody knows whether they were executed"
              runbook: docs/operating/troubleshooting.md
              section: "A node is down or not ready"
      - alertname: SinewCallsFail
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: c }
            exp_annotations:
              summary: "c: more than one call in twenty fails"
              runbook: docs/operating/troubleshooting.md
              section: "A node is down or not ready"

  - # a canary that fails among many good calls, a procedure without a version, cancelled calls, and rare failures
    interval: 15s
    input_series:
      - { series: 'sinew_procedure_calls_total{job="sinew", instance="a", procedure="orders.create", version="1", outcome="ok"}', values: '0+1900x60' }
      - { series: 'sinew_procedure_calls_total{job="sinew", instance="a", procedure="orders.create", version="1", outcome="application"}', values: '0+19x60' }
      - { series: 'sinew_procedure_calls_total{job="sinew", instance="a", procedure="orders.create", version="2", outcome="ok"}', values: '0+90x60' }
      - { series: 'sinew_procedure_calls_total{job="sinew", instance="b", procedure="orders.create", version="2", outcome="application"}', values: '0+10x60' }
      - { series: 'sinew_procedure_calls_total{job="sinew", instance="a", procedure="mail.send", version="", outcome="no_provider"}', values: '0+15x60' }
      - { series: 'sinew_procedure_calls_total{job="sinew", instance="a", procedure="logs.follow", version="", outcome="cancelled"}', values: '0+15x60' }
      - { series: 'sinew_procedure_calls_total{job="sinew", instance="a", procedure="reports.make", version="", outcome="timed_out"}', values: '0+0.05x60' }
    alert_rule_test:
      - alertname: SinewProcedureFails
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, procedure: orders.create, version: "2" }
            exp_annotations:
              summary: "orders.create, version 2: 10% of the calls fail"
              runbook: docs/operating/troubleshooting.md
              section: "A procedure fails or is slow"
          - exp_labels: { severity: warning, job: sinew, procedure: mail.send }
            exp_annotations:
              summary: "mail.send: 100% of the calls fail"
              runbook: docs/operating/troubleshooting.md
              section: "A procedure fails or is slow"

  - # a new version that is slow, and a procedure that has always been slow
    interval: 1m
    input_series:
      - { series: 'sinew_procedure_call_seconds_bucket{job="sinew", instance="a", procedure="orders.create", version="1", le="0.1"}', values: '0+100x120' }
      - { series: 'sinew_procedure_call_seconds_bucket{job="sinew", instance="a", procedure="orders.create", version="1", le="2"}', values: '0+100x120' }
      - { series: 'sinew_procedure_call_seconds_bucket{job="sinew", instance="a", procedure="orders.create", version="1", le="+Inf"}', values: '0+100x120' }
      - { series: 'sinew_procedure_call_seconds_bucket{job="sinew", instance="a", procedure="orders.create", version="2", le="0.1"}', values: '_x100 0+0x20' }
      - { series: 'sinew_procedure_call_seconds_bucket{job="sinew", instance="a", procedure="orders.create", version="2", le="2"}', values: '_x100 0+5x20' }
      - { series: 'sinew_procedure_call_seconds_bucket{job="sinew", instance="a", procedure="orders.create", version="2", le="+Inf"}', values: '_x100 0+5x20' }
      - { series: 'sinew_procedure_call_seconds_bucket{job="sinew", instance="a", procedure="reports.make", version="", le="0.1"}', values: '0+0x120' }
      - { series: 'sinew_procedure_call_seconds_bucket{job="sinew", instance="a", procedure="reports.make", version="", le="2"}', values: '0+100x120' }
      - { series: 'sinew_procedure_call_seconds_bucket{job="sinew", instance="a", procedure="reports.make", version="", le="+Inf"}', values: '0+100x120' }
    alert_rule_test:
      - alertname: SinewProcedureSlow
        eval_time: 118m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, procedure: orders.create, version: "2" }
            exp_annotations:
              summary: "orders.create, version 2: calls take over four times as long as before"
              runbook: docs/operating/troubleshooting.md
              section: "A procedure fails or is slow"

  - # calls that go from 20 s to 120 s, and calls that go from 0.9 s to 1.1 s
    interval: 1m
    input_series:
      - { series: 'sinew_procedure_call_seconds_bucket{job="sinew", instance="a", procedure="chat.answer", version="", le="10"}', values: '0+0x120' }
      - { series: 'sinew_procedure_call_seconds_bucket{job="sinew", instance="a", procedure="chat.answer", version="", le="20"}', values: '0+10x100 1000+0x19' }
      - { series: 'sinew_procedure_call_seconds_bucket{job="sinew", instance="a", procedure="chat.answer", version="", le="100"}', values: '0+10x100 1000+0x19' }
      - { series: 'sinew_procedure_call_seconds_bucket{job="sinew", instance="a", procedure="chat.answer", version="", le="200"}', values: '0+10x120' }
      - { series: 'sinew_procedure_call_seconds_bucket{job="sinew", instance="a", procedure="chat.answer", version="", le="+Inf"}', values: '0+10x120' }
      - { series: 'sinew_procedure_call_seconds_bucket{job="sinew", instance="a", procedure="images.render", version="", le="0.5"}', values: '0+0x120' }
      - { series: 'sinew_procedure_call_seconds_bucket{job="sinew", instance="a", procedure="images.render", version="", le="1"}', values: '0+10x100 1000+0x19' }
      - { series: 'sinew_procedure_call_seconds_bucket{job="sinew", instance="a", procedure="images.render", version="", le="2"}', values: '0+10x120' }
      - { series: 'sinew_procedure_call_seconds_bucket{job="sinew", instance="a", procedure="images.render", version="", le="+Inf"}', values: '0+10x120' }
    alert_rule_test:
      - alertname: SinewProcedureSlow
        eval_time: 118m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, procedure: chat.answer }
            exp_annotations:
              summary: "chat.answer: calls take over four times as long as before"
              runbook: docs/operating/troubleshooting.md
              section: "A procedure fails or is slow"

  - # what makes nodes slow: a has too much to do, b a busy neighbour, c little memory, d is well
    interval: 15s
    input_series:
      - { series: 'sinew_process_cpu_limit{job="sinew", instance="a"}', values: '2+0x60' }
      - { series: 'sinew_process_cpu_limit{job="sinew", instance="b"}', values: '2+0x60' }
      - { series: 'sinew_process_cpu_limit{job="sinew", instance="d"}', values: '2+0x60' }
      - { series: 'sinew_process_cpu_seconds_total{job="sinew", instance="a"}', values: '0+28.5x60' }
      - { series: 'sinew_process_cpu_seconds_total{job="sinew", instance="b"}', values: '0+9x60' }
      - { series: 'sinew_process_cpu_seconds_total{job="sinew", instance="d"}', values: '0+15x60' }
      - { series: 'sinew_runtime_workers{job="sinew", instance="a"}', values: '2+0x60' }
      - { series: 'sinew_runtime_workers{job="sinew", instance="b"}', values: '2+0x60' }
      - { series: 'sinew_runtime_workers{job="sinew", instance="d"}', values: '2+0x60' }
      - { series: 'sinew_process_cpu_wait_seconds_total{job="sinew", instance="a"}', values: '0+1.5x60' }
      - { series: 'sinew_process_cpu_wait_seconds_total{job="sinew", instance="b"}', values: '0+18x60' }
      - { series: 'sinew_process_cpu_wait_seconds_total{job="sinew", instance="d"}', values: '0+1x60' }
      - { series: 'sinew_log_lost_total{job="sinew", instance="c"}', values: '0+2x60' }
      - { series: 'sinew_log_lost_total{job="sinew", instance="d"}', values: '7+0x60' }
      - { series: 'sinew_runtime_longest_wait_seconds{job="sinew", instance="b"}', values: '1.5+0x60' }
      - { series: 'sinew_runtime_longest_wait_seconds{job="sinew", instance="d"}', values: '0.002+0x20 2+0x10 0.002+0x30' }
      - { series: 'sinew_process_memory_limit_bytes{job="sinew", instance="c"}', values: '268435456+0x60' }
      - { series: 'sinew_process_resident_memory_bytes{job="sinew", instance="c"}', values: '100000000+10000000x15 251658240+0x45' }
      - { series: 'sinew_process_memory_limit_bytes{job="sinew", instance="d"}', values: '268435456+0x60' }
      - { series: 'sinew_process_resident_memory_bytes{job="sinew", instance="d"}', values: '200000000+0x60' }
    alert_rule_test:
      - alertname: SinewProcessorsFull
        eval_time: 3m
        exp_alerts: [] # a burst is what processors are for
      - alertname: SinewProcessorsFull
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: a }
            exp_annotations:
              summary: "a uses 1.9 processors, all that it may"
              runbook: docs/operating/troubleshooting.md
              section: "A slow node"
      - alertname: SinewProcessorsTaken
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: b }
            exp_annotations:
              summary: "b waits for processors: other programs use them, or its CPU limit throttles it"
              runbook: docs/operating/troubleshooting.md
              section: "A slow node"
      - alertname: SinewTasksWait
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: b }
            exp_annotations:
              summary: "b: work that is ready waits up to 1.5s for a worker"
              runbook: docs/operating/troubleshooting.md
              section: "A slow node"
      - alertname: SinewMemoryNearLimit
        eval_time: 3m
        exp_alerts: []
      - alertname: SinewMemoryNearLimit
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: critical, job: sinew, instance: c }
            exp_annotations:
              summary: "c has 240MiB of memory, nearly all that it may"
              runbook: docs/operating/troubleshooting.md
              section: "A slow node"
      - alertname: SinewLogLost
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: c }
            exp_annotations:
              summary: "c can't write its log: a full disk, or a stalled reader"
              runbook: docs/operating/troubleshooting.md
              section: "A slow node"

  - # the store: a has lost its majority, b is well, and c has no replica
    interval: 15s
    input_series:
      - { series: 'sinew_store_now{job="sinew", instance="a", count="running"}', values: '1+0x60' }
      - { series: 'sinew_store_now{job="sinew", instance="b", count="running"}', values: '1+0x60' }
      - { series: 'sinew_store_now{job="sinew", instance="c", count="running"}', values: '0+0x60' }
      - { series: 'sinew_store_now{job="sinew", instance="a", count="writable"}', values: '1+0x4 0+0x60' }
      - { series: 'sinew_store_now{job="sinew", instance="b", count="writable"}', values: '1+0x60' }
      - { series: 'sinew_store_now{job="sinew", instance="c", count="writable"}', values: '0+0x60' }
      - { series: 'sinew_store_now{job="sinew", instance="a", count="free_bytes"}', values: '1610612736+0x60' }
      - { series: 'sinew_store_now{job="sinew", instance="b", count="free_bytes"}', values: '9000000000+0x60' }
      - { series: 'sinew_store_now{job="sinew", instance="c", count="free_bytes"}', values: '0+0x60' }
      - { series: 'sinew_store_now{job="sinew", instance="b", count="differing"}', values: '0+0x4 1+0x60' }
      - { series: 'sinew_replicas_behind{job="sinew", instance="a"}', values: '0+0x4 2+0x60' }
      - { series: 'sinew_replicas_behind{job="sinew", instance="b"}', values: '0+0x60' }
      - { series: 'sinew_not_stored_total{job="sinew", instance="a", reason="no_leader"}', values: '0+0x4 0+3x60' }
      - { series: 'sinew_not_stored_total{job="sinew", instance="b", reason="no_leader"}', values: '0+0x60' }
      - { series: 'sinew_stream_table_entries{job="sinew", instance="a", table="keys"}', values: '850000+0x60' }
      - { series: 'sinew_stream_table_entries{job="sinew", instance="a", table="ids"}', values: '750000+0x60' }
      - { series: 'sinew_stream_table_limit{job="sinew", instance="a", table="keys"}', values: '1000000+0x60' }
      - { series: 'sinew_stream_table_limit{job="sinew", instance="a", table="ids"}', values: '1000000+0x60' }
      - { series: 'sinew_store_health{job="sinew", instance="a", count="unavailable"}', values: '1+0x60' }
      - { series: 'sinew_store_health{job="sinew", instance="c", count="unavailable"}', values: '1+0x60' }
      - { series: 'sinew_store_health{job="sinew", instance="c", count="replicas_missing"}', values: '1+0x60' }
      - { series: 'sinew_store_health{job="sinew", instance="c", count="second_log"}', values: '1+0x60' }
      - { series: 'sinew_store_health{job="sinew", instance="c", count="stalled_disks"}', values: '1+0x60' }
      - { series: 'sinew_stream_full{job="sinew", instance="b", stream="log"}', values: '1+0x60' }
      - { series: 'sinew_stream_dead_letters{job="sinew", instance="b", stream="log"}', values: '0+1x60' }
    alert_rule_test:
      - alertname: SinewStoreUnreachable
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: critical, job: sinew, instance: c }
            exp_annotations:
              summary: "c reaches no store that can take messages"
              runbook: docs/operating/troubleshooting.md
              section: "Messages cannot be stored, or a replica is missing"
      - alertname: SinewReplicasMissing
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew }
            exp_annotations:
              summary: "the store lacks 1 of its wanted replicas"
              runbook: docs/operating/troubleshooting.md
              section: "Messages cannot be stored, or a replica is missing"
      - alertname: SinewSecondLog
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew }
            exp_annotations:
              summary: "the realm has a second log, whose nodes refuse writes"
              runbook: docs/operating/troubleshooting.md
              section: "Messages cannot be stored, or a replica is missing"
      - alertname: SinewStoreDiskHangs
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew }
            exp_annotations:
              summary: "the disk of a replica does not finish its writes"
              runbook: docs/operating/troubleshooting.md
              section: "Messages cannot be stored, or a replica is missing"
      - alertname: SinewStreamFull
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, stream: log }
            exp_annotations:
              summary: "the stream log is full, and refuses messages"
              runbook: docs/operating/troubleshooting.md
              section: "Messages cannot be stored, or a replica is missing"
      - alertname: SinewDeadLetters
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, stream: log }
            exp_annotations:
              summary: "consumers of log have given up messages"
              runbook: docs/operating/troubleshooting.md
              section: "Messages cannot be stored, or a replica is missing"
      - alertname: SinewStreamTableFilling
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: a, table: keys }
            exp_annotations:
              summary: "a: the streams use 85% of the realm's limit on keys"
              runbook: docs/operating/troubleshooting.md
              section: "Messages cannot be stored, or a replica is missing"
      - alertname: SinewStoreNotWritable
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, job: sinew, instance: a }
            exp_annotations:
              summary: "a reaches no majority of replicas with room, so it cannot store messages"
              runbook: docs/operating/troubleshooting.md
              section: "Messages cannot be stored, or a replica is missing"
      - alertname: SinewReplicasBehind
        eval_time: 3m
        exp_alerts: [] # long enough for a restart
      - alertname: SinewReplicasBehind
        eval_time: 10m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: a }
            exp_annotations:
              summary: "a: 2 replicas are down or behind"
              runbook: docs/operating/troubleshooting.md
              section: "Messages cannot be stored, or a replica is missing"
      - alertname: SinewReplicasDiffer
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: critical, job: sinew, instance: b, count: differing }
            exp_annotations:
              summary: "b: 1 replicas have another history, so acknowledged writes are missing on one side"
              runbook: docs/operating/troubleshooting.md
              section: "Messages cannot be stored, or a replica is missing"
      - alertname: SinewStoreDiskLow
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: a }
            exp_annotations:
              summary: "a: the disk of its replica has 1.5GiB left"
              runbook: docs/operating/troubleshooting.md
              section: "Messages cannot be stored, or a replica is missing"
      - alertname: SinewPublishesNotStored
        eval_time: 3m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: a, reason: no_leader }
            exp_annotations:
              summary: "a: plain publishes are missing from their streams (no_leader)"
              runbook: docs/operating/troubleshooting.md
              section: "Messages cannot be stored, or a replica is missing"

  - # the leaves a and b, and their hub c
    interval: 1m
    input_series:
      - { series: 'sinew_uplinks{job="sinew", instance="a", to="hub", state="offline"}', values: '1x20 stale' }
      - { series: 'sinew_uplinks{job="sinew", instance="b", to="hub", state="up"}', values: '1x90' }
      - { series: 'sinew_uplinks{job="sinew", instance="c", to="leaf", state="offline"}', values: '1x90' }
      - { series: 'sinew_copy_stalled{job="sinew", instance="a", name="default", stream="log"}', values: '1x90' }
      - { series: 'sinew_copy_stalled{job="sinew", instance="b", name="default", stream="log"}', values: '1x5 0x85' }
      - { series: 'sinew_copy_missed{job="sinew", instance="a", name="default", stream="log"}', values: '3x4 10x85' }
      - { series: 'sinew_copy_missed{job="sinew", instance="b", name="default", stream="log"}', values: '3x90' }
      - { series: 'sinew_uplinks_with_lost_retained{job="sinew", instance="a"}', values: '1x90' }
      - { series: 'sinew_store_health{job="sinew", instance="a", count="time_unconfirmed"}', values: '1x90' }
      - { series: 'sinew_store_health{job="sinew", instance="b", count="time_unconfirmed"}', values: '1x5 0x85' }
    alert_rule_test:
      - alertname: SinewRetainedLost
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: a }
            exp_annotations:
              summary: "a: one end of an uplink has lost retained values"
              runbook: docs/operating/troubleshooting.md
              section: "An uplink is offline, or a copy does not advance"
      - alertname: SinewTimeUnconfirmed
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: a }
            exp_annotations:
              summary: "a: retention by age waits, because the clock has jumped ahead"
              runbook: docs/operating/troubleshooting.md
              section: "Messages cannot be stored, or a replica is missing"
      - alertname: SinewUplinkOffline
        eval_time: 14m
        exp_alerts: []
      - alertname: SinewUplinkOffline
        eval_time: 16m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: a, to: hub, state: offline }
            exp_annotations:
              summary: "a has no link to its hub: `sinew uplinks` says why"
              runbook: docs/operating/troubleshooting.md
              section: "An uplink is offline, or a copy does not advance"
      - alertname: SinewUplinkOffline
        eval_time: 22m
        exp_alerts: []
      - alertname: SinewCopyStalled
        eval_time: 9m
        exp_alerts: []
      - alertname: SinewCopyStalled
        eval_time: 11m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: a, name: default, stream: log }
            exp_annotations:
              summary: "a: the copy of log does not advance on the link to default"
              runbook: docs/operating/troubleshooting.md
              section: "An uplink is offline, or a copy does not advance"
      - alertname: SinewCopyMissed
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: warning, job: sinew, instance: a, name: default, stream: log }
            exp_annotations:
              summary: "a: retention removed 7 messages of log before they were copied"
              runbook: docs/operating/troubleshooting.md
              section: "An uplink is offline, or a copy does not advance"
      - alertname: SinewCopyMissed
        eval_time: 70m
        exp_alerts: [] # an old loss
