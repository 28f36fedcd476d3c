# Alert rules for Sunstar. The name of the scrape job must contain "sunstar".
groups:
  - name: sunstar
    rules:
      # What a node cannot say about itself.
      - alert: SunstarScrapeFailed
        expr: up{job=~".*sunstar.*"} == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A node does not answer Prometheus"
          description: "{{ $labels.instance }} is down or starting, or it refuses the credentials."
      - alert: SunstarClusterUnreachable
        expr: max without (instance, pod) (up{job=~".*sunstar.*"}) == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "No node answers Prometheus"
          description: "All nodes of {{ $labels.job }} are down or starting, or they refuse the credentials."
      - alert: SunstarRestarting
        expr: changes(process_start_time_seconds{job=~".*sunstar.*"}[15m]) >= 3
        for: 0s
        labels:
          severity: warning
        annotations:
          summary: "A node restarted three times within 15 minutes"
          description: "The log of {{ $labels.instance }} says why it exits."
      # The rest is generated from the health rules in src/metrics/rules.
      - alert: SunstarNodeRemoved
        expr: sunstar_health_problems{rule="node_removed"} > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The node runs although it was removed from the cluster"
          description: "Stop it and remove it from `--admin-addr` and the scrape targets. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarNodeRefused
        expr: sunstar_health_problems{rule="node_refused"} > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A node connects with another data directory than it had"
          description: "Mount its disk, or replace the node if the data is lost. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarNodeTooOld
        expr: sunstar_health_problems{rule="node_too_old"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Another node knows no version that is served"
          description: "Start all nodes with this release, without `--cluster-version-max`. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarNodeDown
        expr: sunstar_health_problems{rule="node_down"} > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Another node is unreachable"
          description: "Start it, or check the network to its peer port. The log says if its password or release is refused. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarDrainedNodeDown
        expr: sunstar_health_problems{rule="drained_node_down"} > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "A node that was drained is unreachable"
          description: "No data depends on it. If it is gone for good, run `sunstar ctl decommission`. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarNodeFlapping
        expr: sunstar_health_problems{rule="node_flapping"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Another node was lost three times within a minute"
          description: "Look for crashes in its log, and for packet loss. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarLinkSlow
        expr: sunstar_health_problems{rule="link_slow"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A round trip to another node takes over 400 ms"
          description: "Check the network and the load of both nodes. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarClockSkew
        expr: sunstar_health_problems{rule="clock_skew"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A node's clock is over 500 ms from the median"
          description: "Check its time synchronisation. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarClientPortUnreachable
        expr: sunstar_health_problems{rule="client_port_unreachable"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Another node is up, but commands cannot be forwarded to its client address"
          description: "Check its `--client-addr` and `--join-as`, its limit on clients, and the network to that port. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarRedisAddressMissing
        expr: sunstar_health_problems{rule="redis_address_missing"} > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Another node has no `--resp-addr`, so others stand in for it with cluster clients"
          description: "Restart it with `--resp-addr`. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarCoreUnresponsive
        expr: sunstar_health_problems{rule="core_unresponsive"} > 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "A core does not answer"
          description: "Read the log of the node, and restart it. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarNodeDraining
        expr: sunstar_health_problems{rule="node_draining"} > 0
        for: 1d
        labels:
          severity: notice
        annotations:
          summary: "The node is marked as draining"
          description: "Finish with `sunstar ctl decommission` or `sunstar ctl undrain`. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarUpgradePending
        expr: sunstar_health_problems{rule="upgrade_pending"} > 0
        for: 7d
        labels:
          severity: notice
        annotations:
          summary: "The cluster version is older than this program supports, or newer than another node does"
          description: "Upgrade all nodes, remove `--cluster-version-max`, and start or decommission those that are down. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarDiskFull
        expr: sunstar_health_problems{rule="disk_full"} > 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "The log cannot grow"
          description: "Free space on the volume of the data directory. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarDiskLow
        expr: sunstar_health_problems{rule="disk_low"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Free space is under 5%, or under the state plus two segments per core"
          description: "Free space or enlarge the volume. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarDiskStalled
        expr: sunstar_health_problems{rule="disk_stalled"} > 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "A log write has been in flight for 5 seconds"
          description: "Check the device and the kernel log. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarDiskSlow
        expr: sunstar_health_problems{rule="disk_slow"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The median of 10 or more log writes in a minute is over 100 ms"
          description: "Check the device, its I/O limits and its other users. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarMemoryFull
        expr: sunstar_health_problems{rule="memory_full"} > 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "A node has used its `--memory`"
          description: "Delete keys, raise `--memory` or add nodes. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarMemoryHigh
        expr: sunstar_health_problems{rule="memory_high"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A node has used 90% of its `--memory`"
          description: "Delete keys, raise `--memory` or add nodes. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarRamFull
        expr: sunstar_health_problems{rule="ram_full"} > 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "A node takes no more data, because its cgroup or machine is out of memory"
          description: "Give the node more RAM, stop other processes there or delete keys. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarRamLow
        expr: sunstar_health_problems{rule="ram_low"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A node's cgroup or machine has less than twice the node's margin of memory free"
          description: "Give the node more RAM, stop other processes there or delete keys. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarReplicaStalled
        expr: sunstar_health_problems{rule="replica_stalled"} > 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "A replica applies nothing, because its node has no memory for the next entry"
          description: "Raise `--memory` or the RAM, delete keys or move groups to other nodes. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarCoreStalling
        expr: sunstar_health_problems{rule="core_stalling"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A core stalled for over a second three times within a minute"
          description: "Look for CPU throttling, swapping or a paused machine. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarCoreSaturated
        expr: sunstar_health_problems{rule="core_saturated"} > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "A core was over 90% busy during the last minute"
          description: "Spread the load over more groups, cores or nodes. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarConnectionsHigh
        expr: sunstar_health_problems{rule="connections_high"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Connections and files take about 75% of the descriptor limit"
          description: "Raise the limit on open files, or look for leaked connections. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarMajorityDown
        expr: sunstar_health_problems{rule="majority_down"} > 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "No majority of a group's intended members is reachable, and no leader"
          description: "Bring the nodes back. `sunstar ctl gather --force` takes back slots that the group has not received yet. The last resort is `sunstar recover-quorum`. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarAwaitingMembers
        expr: sunstar_health_problems{rule="awaiting_members"} > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "An empty replica waits to meet the other members"
          description: "Start all initial nodes, or replace this node if it lost its disk. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarNoLeader
        expr: sunstar_health_problems{rule="no_leader"} > 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "A replica knows no leader"
          description: "Make sure that most members run and reach each other. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarCatchingUp
        expr: sunstar_health_problems{rule="catching_up"} > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The node applies its log and what it has missed, or does not vote yet"
          description: "Wait, and restart no other node meanwhile. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarVersionChanging
        expr: sunstar_health_problems{rule="version_changing"} > 0
        for: 5m
        labels:
          severity: notice
        annotations:
          summary: "A new or upgraded cluster is raising its version"
          description: "Wait a moment. Start a majority of each group, and all initial nodes of a new cluster. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarCommitStalled
        expr: sunstar_health_problems{rule="commit_stalled"} > 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "A leader has new entries and commits none"
          description: "Check the disks and links of the members. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarElectionsFrequent
        expr: sunstar_health_problems{rule="elections_frequent"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A group's term rose by five within a minute"
          description: "Look for stalls, slow disks and packet loss. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarStateDiverged
        expr: sunstar_health_problems{rule="state_diverged"} > 0
        for: 0s
        labels:
          severity: critical
        annotations:
          summary: "Replicas were found to differ within the last minute"
          description: "Find the differing node in the logs and test its RAM. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarGroupRecovering
        expr: sunstar_health_problems{rule="group_recovering"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "A group serves nothing until all groups are reconciled after recover-quorum"
          description: "Start or recover g0 and the groups that the log of its leader names. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarReplicaQuarantined
        expr: sunstar_health_problems{rule="replica_quarantined"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A replica serves nothing until it has the leader's state"
          description: "If this lasts, the log of the node says why. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarReplicaInDoubt
        expr: sunstar_health_problems{rule="replica_in_doubt"} > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "A replica may have lost data and counts in no majority"
          description: "Keep the other members up until they have repaired it. If a majority is in doubt, see Lost majority in the recovery manual. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarLaneLagging
        expr: sunstar_health_problems{rule="lane_lagging"} > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "A group has waited over 3 seconds for one of its lanes"
          description: "Check the node that leads the lane, and its links. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarMembersChanging
        expr: sunstar_health_problems{rule="members_changing"} > 0
        for: 1h
        labels:
          severity: notice
        annotations:
          summary: "A group's voters are not those of the shard map"
          description: "If this lasts, check that the new members are up and have room. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarReplicaDown
        expr: sunstar_health_problems{rule="replica_down"} > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "A leader cannot reach a member of its group"
          description: "Bring the node back. `sunstar ctl plan` says when it is replaced. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarReplicaLagging
        expr: sunstar_health_problems{rule="replica_lagging"} > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A reachable member lacks over 1,000 entries"
          description: "Check its disk, load and network. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarUnderReplicated
        expr: sunstar_health_problems{rule="under_replicated"} > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "A group has fewer replicas than are set, although there are nodes for more"
          description: "Add a replica. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarMoveStalled
        expr: sunstar_health_problems{rule="move_stalled"} > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "None of a group's slots in transit has finished moving"
          description: "Check that both groups have leaders and the new owner has room. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarSlotsMoving
        expr: sunstar_health_problems{rule="slots_moving"} > 0
        for: 6h
        labels:
          severity: notice
        annotations:
          summary: "A group has slots in transit"
          description: "Follow the progress with `sunstar ctl shards`. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarRestoreUnfinished
        expr: sunstar_health_problems{rule="restore_unfinished"} > 0
        for: 30m
        labels:
          severity: critical
        annotations:
          summary: "A restore is running or was interrupted, so clients get `LOADING`, and backups and exports are refused"
          description: "Let `sunstar ctl restore` finish, or run it again. To keep the data as it is, delete the key `sunstar:restoring` as an administrator. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarZoneIndispensable
        expr: sunstar_health_problems{rule="zone_indispensable"} > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "There are three zones or more, and a group of several replicas has no majority without one of them"
          description: "See `sunstar ctl plan`. Give every zone a node that is up. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarBackupMissing
        expr: sunstar_health_problems{rule="backup_missing"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A scheduled backup has failed, or is late by half of its period and a minute; or `backup --follow` has added no cut for 30 seconds"
          description: "See `sunstar ctl backups`. Check the location, or start the command again. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarPlanPaused
        expr: sunstar_health_problems{rule="plan_paused"} > 0
        for: 1d
        labels:
          severity: notice
        annotations:
          summary: "The cluster's own steps are paused"
          description: "Run `sunstar ctl plan --resume`. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarNodeAway
        expr: sunstar_health_problems{rule="node_away"} > 0
        for: 1d
        labels:
          severity: notice
        annotations:
          summary: "A node is marked as away, and would not be replaced"
          description: "When its maintenance is over, run `sunstar ctl back`. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarSlotHeld
        expr: sunstar_health_problems{rule="slot_held"} > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "A transaction across groups has locked keys for over 30 s, so commands on them fail"
          description: "The transaction is very large, or another of its groups is down. Bring that group back, and the keys are freed. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarOverloaded
        expr: sunstar_health_problems{rule="overloaded"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "100 commands in a minute got `Overloaded` or `TRYAGAIN`"
          description: "Keep fewer commands in flight, or add capacity. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarCommandsFailing
        expr: sunstar_health_problems{rule="commands_failing"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Over 10% of the commands in a minute failed, and at least 20"
          description: "Look up the error, and check the application. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarCommandsSlow
        expr: sunstar_health_problems{rule="commands_slow"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Over 10% of 20 or more commands in a minute took over 500 ms"
          description: "Check log write times, round trips and core load. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarSessionsHigh
        expr: sunstar_health_problems{rule="sessions_high"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A group holds 90% of the native sessions it may"
          description: "Reuse clients, and close them when done. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarClientsDropped
        expr: sunstar_health_problems{rule="clients_dropped"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A client was closed for its buffers within the last minute"
          description: "Make clients read their replies, or raise `--memory`. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarProtocolErrors
        expr: sunstar_health_problems{rule="protocol_errors"} > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "10 connections in a minute sent malformed frames or were refused"
          description: "The log names their addresses. Check ports and cluster names. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarNoPassword
        expr: sunstar_health_problems{rule="no_password"} > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The node listens beyond loopback and requires no password"
          description: "Set a password, or turn protected mode back on. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarCertificateExpired
        expr: sunstar_health_problems{rule="certificate_expired"} > 0
        for: 0s
        labels:
          severity: critical
        annotations:
          summary: "The node's certificate or one of its authorities has expired"
          description: "Replace the certificate and send SIGHUP. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarCertificateExpiring
        expr: sunstar_health_problems{rule="certificate_expiring"} > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The node's certificate or one of its authorities expires within 14 days"
          description: "Replace the certificate and send SIGHUP. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarLoginsFailing
        expr: sunstar_health_problems{rule="logins_failing"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "10 logins failed within a minute"
          description: "Look for an outdated password, or for somebody guessing. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarCommandsDenied
        expr: sunstar_health_problems{rule="commands_denied"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "10 commands were denied within a minute"
          description: "Compare the user's rights with what the application does. The status page of {{ $labels.instance }} has the details."
      - alert: SunstarHandshakesFailing
        expr: sunstar_health_problems{rule="handshakes_failing"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "10 TLS handshakes failed within a minute"
          description: "Check the certificates and authorities on both sides. The status page of {{ $labels.instance }} has the details."
