# Alert rules for Prometheus. docs/operations/monitoring.md explains how to load them.
#
# The names of the scrape jobs must begin with "filegrid". critical: clients or files are affected, act now.
# warning: act within a day.
#
# Each runbook_url leads to the manual that the packages install. If you serve the manual by HTTP, replace the prefix.
#
# increase() misses what a node counts before its first scrape, or before the first one after a long stop. The terms
# with "unless" find that.
groups:
  - name: filegrid
    rules:
      - alert: FilegridDown
        expr: up{job=~"filegrid.*"} == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} does not respond"
          description: Start the process, or read its log for the reason why it stopped.
          runbook_url: file:///usr/share/doc/filegrid/docs/operations/monitoring.md#alarms

      - alert: FilegridRestarts
        expr: resets(filegrid_log_written_bytes_total[1h]) >= 3
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has restarted {{ $value }} times in an hour"
          description: Read the log. If it says that the log is fenced, a write has failed, so check the disk.
          runbook_url: file:///usr/share/doc/filegrid/docs/operations/logs.md#log-messages

      - alert: FilegridNotReady
        expr: filegrid_ready == 0 unless filegrid_node_removed == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} is not ready"
          description: Read its /readyz for the reason. A node that you have drained is not ready either.
          runbook_url: file:///usr/share/doc/filegrid/docs/operations/monitoring.md#health

      - alert: FilegridNoLeader
        expr: filegrid_raft_leader_known == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The member {{ $labels.instance }} knows no leader
          description: Start the members that are down, and check the network between them.
          runbook_url: file:///usr/share/doc/filegrid/docs/operations/cluster.md#while-the-cluster-is-unreachable

      - alert: FilegridNoPrimary
        expr: min by (group) (filegrid_group_has_primary) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The group {{ $labels.group }} has no primary, so its files are unavailable
          description: Read filegridctl group list. Start a node that has a replica in sync, and check the network.
          runbook_url: file:///usr/share/doc/filegrid/docs/guides/keep-copies.md#lose-a-node

      - alert: FilegridCopiesMissing
        expr: filegrid_group_in_sync_replicas < filegrid_group_wanted_replicas
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The group {{ $labels.group }} has too few copies
          description: Read filegridctl group list. Start the node that is down, or add one.
          runbook_url: file:///usr/share/doc/filegrid/docs/guides/keep-copies.md#lose-a-node

      - alert: FilegridCopiesReduced
        expr: filegrid_group_reduced == 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The group {{ $labels.group }} keeps fewer copies than the setting of the cluster
          description: A replica was removed by hand. Run filegridctl group add.
          runbook_url: file:///usr/share/doc/filegrid/docs/guides/keep-copies.md#lose-a-node

      - alert: FilegridCopiesShareZone
        expr: max by (group) (filegrid_group_shares_zone) == 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The group {{ $labels.group }} has several copies in one zone or on one machine
          description: Run filegridctl cluster rebalance.
          runbook_url: file:///usr/share/doc/filegrid/docs/operations/monitoring.md#alarms

      - alert: FilegridReplicaDamaged
        expr: >-
          increase(filegrid_replica_conflicts_total[1h]) + increase(filegrid_blobs_repaired_total[1h]) > 0
          or (filegrid_replica_conflicts_total + filegrid_blobs_repaired_total > 0
          unless filegrid_blobs_repaired_total offset 1h)
        labels:
          severity: warning
        annotations:
          summary: A disk of {{ $labels.instance }} has changed or lost bytes
          description: Another replica has supplied them. Replace the disk.
          runbook_url: file:///usr/share/doc/filegrid/docs/guides/keep-copies.md#several-disks

      - alert: FilegridReplicaNewer
        expr: filegrid_replicas_newer > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} keeps confirmed changes that the primary of their group lacks"
          description: Choose one of the two replicas. Its log names the group.
          runbook_url: file:///usr/share/doc/filegrid/docs/guides/back-up-and-restore.md#when-replicas-have-parted

      - alert: FilegridDiskFailing
        expr: filegrid_replica_disks_failing > 0
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} has stalled, or its operations keep failing"
          description: Check the disk and its filesystem. The log has the error.
          runbook_url: file:///usr/share/doc/filegrid/docs/guides/keep-copies.md#a-disk-that-hangs-or-fails

      - alert: FilegridFilesMissing
        expr: filegrid_replicas_missing_files > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} lacks large files that no backup replica has supplied"
          description: Start the nodes with other replicas. Otherwise upload these files again, or delete them for good.
          runbook_url: file:///usr/share/doc/filegrid/docs/guides/keep-copies.md#files-that-a-replica-has-lost

      - alert: FilegridMemberDisk
        expr: filegrid_raft_disk_fault > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The disk of the member {{ $labels.instance }} completes no write, or is nearly full"
          description: Check that disk, and free space on it.
          runbook_url: file:///usr/share/doc/filegrid/docs/operations/monitoring.md#alarms

      - alert: FilegridRegistryRolledBack
        expr: filegrid_registry_rolled_back > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Accounts and settings have gone back in time, so flows and removals wait on {{ $labels.instance }}"
          description: Check retention rules, flows and mirrors, then run filegridctl confirm-registry.
          runbook_url: file:///usr/share/doc/filegrid/docs/guides/back-up-and-restore.md#confirm-the-restored-settings

      - alert: FilegridClockDoubted
        expr: filegrid_clock_doubted > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not trust its clock, and delays removals by age"
          description: Correct the clock, or confirm it.
          runbook_url: file:///usr/share/doc/filegrid/docs/guides/keep-disks-free.md#if-the-node-doubts-its-clock

      - alert: FilegridSettingsDiffer
        expr: filegrid_replica_settings_differ > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has other settings or host keys than a node whose files it may have to serve"
          description: Make the settings equal that its log names.
          runbook_url: file:///usr/share/doc/filegrid/docs/guides/keep-copies.md#enable-groups

      - alert: FilegridDiskLow
        expr: filegrid_disk_low == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} refuses uploads, because its disk or that of a backup replica is nearly full"
          description: Run filegridctl disk. Delete files, or enlarge the disk.
          runbook_url: file:///usr/share/doc/filegrid/docs/guides/keep-disks-free.md#if-the-disk-is-full-already

      - alert: FilegridDiskFillsUp
        expr: >-
          predict_linear(filegrid_disk_free_bytes[6h], 86400) < 0
          and predict_linear(filegrid_disk_free_bytes[1h], 86400) < 0
          unless predict_linear(filegrid_disk_free_bytes[1h], 86400)
          + predict_linear(filegrid_mirror_cached_bytes[1h], 86400) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within a day"
          description: Delete files, or enlarge the disk.
          runbook_url: file:///usr/share/doc/filegrid/docs/operations/data.md#files-in-data

      - alert: FilegridChangesUnshipped
        expr: max by (instance) (filegrid_log_lag_milliseconds) > 60000
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Changes of {{ $labels.instance }} wait for the metadata cluster
          description: Check the members and the network. After an hour the node refuses uploads.
          runbook_url: file:///usr/share/doc/filegrid/docs/operations/cluster.md#while-the-cluster-is-unreachable

      - alert: FilegridChangesRejected
        expr: max by (node, log) (delta(filegrid_producer_rejected_changes[1d])) > 0
        labels:
          severity: warning
        annotations:
          summary: The metadata cluster has rejected changes of the node {{ $labels.node }}
          description: Read the reasons with "filegridctl cluster rejected".
          runbook_url: file:///usr/share/doc/filegrid/docs/operations/monitoring.md#alarms

      - alert: FilegridEntriesLost
        expr: >-
          increase(filegrid_entries_lost_total[1h]) > 0
          or (filegrid_entries_lost_total > 0 unless filegrid_entries_lost_total offset 1h)
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has lost files"
          description: List them with "filegridctl lost", and restore those that no mirror has from a backup.
          runbook_url: file:///usr/share/doc/filegrid/docs/operations/cluster.md#anti-entropy

      - alert: FilegridFilesDamaged
        expr: >-
          increase(filegrid_blobs_damaged_total[1d]) > 0
          or (filegrid_blobs_damaged_total > 0 unless filegrid_blobs_damaged_total offset 1d)
        labels:
          severity: critical
        annotations:
          summary: The disk of {{ $labels.instance }} has changed bytes of {{ $value | humanize }} files
          description: Check the disk. Find the files in the log, and restore them from a backup.
          runbook_url: file:///usr/share/doc/filegrid/docs/guides/back-up-and-restore.md#restore-single-files

      - alert: FilegridHistoryDropped
        expr: >-
          increase(filegrid_history_dropped_events_total[1d]) > 0
          or (filegrid_history_dropped_events_total > 0 unless filegrid_history_dropped_events_total offset 1d)
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} has dropped events of a history before their time'
          description: Find the association in the log, and raise its historyMaxBytes.
          runbook_url: file:///usr/share/doc/filegrid/docs/api/history.md#limits

      - alert: FilegridUploadsUnconfirmed
        expr: >-
          increase(filegrid_uploads_unconfirmed_total[1d]) >= 3
          or (filegrid_uploads_unconfirmed_total >= 3 unless filegrid_uploads_unconfirmed_total offset 1d)
        labels:
          severity: warning
        annotations:
          summary: '{{ $labels.instance }} has not published FTP uploads whose client closed both connections at once'
          description: Find the account in the log, set its PublishUnconfirmed, and restore the files from the bin.
          runbook_url: file:///usr/share/doc/filegrid/docs/ftp.md#unconfirmed-uploads

      - alert: FilegridObjectsDamaged
        expr: >-
          increase(filegrid_objects_damaged_total[1d]) > 0
          or (filegrid_objects_damaged_total > 0 unless filegrid_objects_damaged_total offset 1d)
        labels:
          severity: critical
        annotations:
          summary: '{{ $labels.instance }} has found archived files with other bytes at their storage target'
          description: Find the objects in the log, and restore them at the target.
          runbook_url: file:///usr/share/doc/filegrid/docs/operations/data.md#damaged-content

      - alert: FilegridSlowDisk
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(filegrid_log_write_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Writes to the disk of {{ $labels.instance }} take {{ $value | humanizeDuration }}"
          description: Uploads wait for these writes. Check the disk, and look for other programs that use it.
          runbook_url: file:///usr/share/doc/filegrid/docs/operations/data.md#durability

      - alert: FilegridServerErrors
        expr: >-
          sum by (instance) (rate(filegrid_answers_total{protocol=~"https?|webdav",class="5xx"}[5m]))
          / sum by (instance) (rate(filegrid_answers_total{protocol=~"https?|webdav"}[5m])) > 0.05
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} answers {{ $value | humanizePercentage }} of HTTP requests with 5xx"
          description: Search the access log for these responses. Each has a reason.
          runbook_url: file:///usr/share/doc/filegrid/docs/operations/logs.md#access-log

      - alert: FilegridLoginsBlocked
        expr: sum by (instance) (increase(filegrid_logins_total{outcome="blocked"}[10m])) > 100
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} blocks many logins"
          description: >-
            List them with "filegridctl failures". If customers are among them, they may share the address of a proxy
            that trusted_proxies lacks.
          runbook_url: file:///usr/share/doc/filegrid/docs/operations/proxies.md#behind-a-load-balancer

      - alert: FilegridWebhookBacklog
        expr: filegrid_webhook_lag_milliseconds > 3600000
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A webhook on {{ $labels.instance }} is more than an hour behind
          description: >-
            Find it with "filegridctl webhook list", and tell its owner. If many are behind, check the network and
            outbound_proxy.
          runbook_url: file:///usr/share/doc/filegrid/docs/operations/settings.md#outbound-connections

      - alert: FilegridMirrorBacklog
        expr: filegrid_mirror_lag_milliseconds > 3600000
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A mirror on {{ $labels.instance }} is more than an hour behind
          description: Find it with "filegridctl mirror list", and the reason with "filegridctl mirror show".
          runbook_url: file:///usr/share/doc/filegrid/docs/api/mirrors.md#status

      - alert: FilegridBucketBacklog
        expr: filegrid_mirror_unsent_age_milliseconds > 900000
        labels:
          severity: warning
        annotations:
          summary: Uploads on {{ $labels.instance }} have not reached their bucket for 15 minutes
          description: Unsent files fill the disk. Find the mirror and the cause with "filegridctl jobs".
          runbook_url: file:///usr/share/doc/filegrid/docs/api/mirrors.md#write-buffer-and-cache

      - alert: FilegridBucketFilesLost
        expr: filegrid_mirror_lost_files > 0
        labels:
          severity: critical
        annotations:
          summary: The only content of {{ $value }} files on {{ $labels.instance }} has vanished from a bucket
          description: List them with "filegridctl mirror show", and restore the objects from the bucket's versions.
          runbook_url: file:///usr/share/doc/filegrid/docs/api/mirrors.md#outside-changes

      - alert: FilegridMirrorDeletesHeld
        expr: filegrid_mirror_held_deletes > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} deletes of mirrors on {{ $labels.instance }} wait for a confirmation"
          description: Ask the owner of the mirror to confirm them, or to restore the files.
          runbook_url: file:///usr/share/doc/filegrid/docs/api/mirrors.md#safety-stop

      - alert: FilegridMirrorConflicts
        expr: filegrid_mirror_conflicts > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} objects of mirrors on {{ $labels.instance }} wait for a decision"
          description: They are newer than the data of the node, or belong to another mirror. Ask the owner to decide.
          runbook_url: file:///usr/share/doc/filegrid/docs/api/mirrors.md#conflicts

      - alert: FilegridFlowJobsBlocked
        expr: filegrid_flow_jobs_blocked > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} jobs of flows on {{ $labels.instance }} wait for a decision"
          description: Find the flow with "filegridctl flow list", and ask its owner to retry the jobs or give them up.
          runbook_url: file:///usr/share/doc/filegrid/docs/api/flows.md#failures

      - alert: FilegridJobsStopped
        expr: filegrid_jobs_stopped > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} jobs on {{ $labels.instance }} have stopped, although no user has disabled them"
          description: Run "filegridctl jobs" for the causes. Ask the association to take a job over, or to disable it.
          runbook_url: file:///usr/share/doc/filegrid/docs/api/owners.md#stopped-jobs

      - alert: FilegridJobsStuck
        expr: filegrid_jobs_stuck > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} jobs on {{ $labels.instance }} have been failing for long"
          description: Run "filegridctl jobs", which has the cause and the remedy of each job.
          runbook_url: file:///usr/share/doc/filegrid/docs/api/jobs.md#stuck-jobs

      - alert: FilegridBackupStale
        expr: filegrid_backup_stale > 0
        labels:
          severity: warning
        annotations:
          summary: "A backup of {{ $labels.instance }} is overdue, so a restore would lose recent changes"
          description: Run "filegridctl backups", which has the cause.
          runbook_url: file:///usr/share/doc/filegrid/docs/guides/back-up-and-restore.md#protect-the-installation

      - alert: FilegridSuperseded
        expr: filegrid_superseded > 0
        labels:
          severity: critical
        annotations:
          summary: "A restored server has claimed the buckets of {{ $labels.instance }}"
          description: Stop this installation. Or stop the restored server, and run "filegridctl reclaim".
          runbook_url: file:///usr/share/doc/filegrid/docs/guides/back-up-and-restore.md#restore-from-the-bucket

      - alert: FilegridFlowStuck
        expr: filegrid_flows_stuck > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} flows on {{ $labels.instance }} cannot find or finish their files"
          description: The log of the node has the flow and the reason. Ask its owner to check the partner.
          runbook_url: file:///usr/share/doc/filegrid/docs/api/flows.md#failures

      - alert: FilegridCertificateExpires
        expr: >-
          filegrid_certificate_expiry_timestamp_seconds - time() < 14 * 86400
          unless filegrid_certificate_warning_timestamp_seconds > time()
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.file }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: >-
            Replace the file. The process loads it within seconds. With acme_names, search the log for "cannot get a
            certificate".
          runbook_url: file:///usr/share/doc/filegrid/docs/operations/monitoring.md#alarms
