# Unit tests of packaging/monitoring/alerts.yml: `promtool test rules` compares all alerts at a time.
rule_files:
  - ../../packaging/monitoring/alerts.yml
evaluation_interval: 1m

tests:
  - name: nothing fires while all is well
    interval: 1m
    input_series:
      - {series: 'up{job="filegrid",instance="a"}', values: 1x1500}
      - {series: 'filegrid_ready{instance="a"}', values: 1x1500}
      - {series: 'filegrid_raft_leader_known{instance="m"}', values: 1x1500}
      - {series: 'filegrid_group_in_sync_replicas{instance="a",group="g"}', values: 2x1500}
      - {series: 'filegrid_group_wanted_replicas{instance="a",group="g"}', values: 2x1500}
      - {series: 'filegrid_group_reduced{instance="a",group="g"}', values: 0x1500}
      - {series: 'filegrid_group_has_primary{instance="a",group="g"}', values: 1x1500}
      - {series: 'filegrid_group_shares_zone{instance="a",group="g"}', values: 0x1500}
      - {series: 'filegrid_ready{instance="removed"}', values: 0x1500}
      - {series: 'filegrid_node_removed{instance="removed"}', values: 1x1500}
      # A catch-up has taken half of the disk at once.
      - {series: 'filegrid_disk_free_bytes{instance="b"}', values: 1e12x1320 5e11x180}
      - {series: 'filegrid_replica_settings_differ{instance="a"}', values: 0x1500}
      - {series: 'filegrid_replicas_newer{instance="a"}', values: 0x1500}
      - {series: 'filegrid_replica_disks_failing{instance="a"}', values: 0x1500}
      - {series: 'filegrid_replicas_missing_files{instance="a"}', values: 0x1500}
      - {series: 'filegrid_registry_rolled_back{instance="a"}', values: 0x1500}
      - {series: 'filegrid_raft_disk_fault{instance="m"}', values: 0x1500}
      - {series: 'filegrid_clock_doubted{instance="a"}', values: 0x1500}
      - {series: 'filegrid_replica_conflicts_total{instance="a"}', values: 1x1500}
      - {series: 'filegrid_blobs_repaired_total{instance="a"}', values: 1x1500}
      - {series: 'filegrid_disk_low{instance="a"}', values: 0x1500}
      - {series: 'filegrid_disk_free_bytes{instance="a"}', values: 1e12-1e6x1500}
      - {series: 'filegrid_log_written_bytes_total{instance="a"}', values: 4096+4096x1500}
      - {series: 'filegrid_log_lag_milliseconds{instance="a",log="0"}', values: 5x1500}
      - {series: 'filegrid_producer_rejected_changes{node="n",log="0"}', values: 2x1500}
      - {series: 'filegrid_entries_lost_total{instance="a"}', values: 3x1500}
      - {series: 'filegrid_blobs_damaged_total{instance="a"}', values: 1x1500}
      - {series: 'filegrid_log_write_seconds_bucket{instance="a",le="0.001024"}', values: 0+60x1500}
      - {series: 'filegrid_log_write_seconds_bucket{instance="a",le="+Inf"}', values: 0+60x1500}
      - {series: 'filegrid_answers_total{instance="a",protocol="http",class="2xx"}', values: 0+600x1500}
      - {series: 'filegrid_answers_total{instance="a",protocol="http",class="5xx"}', values: 0+6x1500}
      # Codes of FTP that begin with 5 are faults of clients.
      - {series: 'filegrid_answers_total{instance="a",protocol="ftp",class="5xx"}', values: 0+600x1500}
      - {series: 'filegrid_logins_total{instance="a",protocol="ftp",outcome="blocked"}', values: 0+1x1500}
      - {series: 'filegrid_webhook_lag_milliseconds{instance="a"}', values: 1000x1500}
      - {series: 'filegrid_mirror_lag_milliseconds{instance="a"}', values: 1000x1500}
      - {series: 'filegrid_mirror_held_deletes{instance="a"}', values: 0x1500}
      - {series: 'filegrid_mirror_conflicts{instance="a"}', values: 0x1500}
      - {series: 'filegrid_mirror_unsent_age_milliseconds{instance="a"}', values: 1000x1500}
      - {series: 'filegrid_mirror_lost_files{instance="a"}', values: 0x1500}
      - {series: 'filegrid_flow_jobs_blocked{instance="a"}', values: 0x1500}
      - {series: 'filegrid_flows_stuck{instance="a"}', values: 0x1500}
      - {series: 'filegrid_jobs_stopped{instance="a"}', values: 0x1500}
      - {series: 'filegrid_jobs_stuck{instance="a"}', values: 0x1500}
      - {series: 'filegrid_backup_stale{instance="a"}', values: 0x1500}
      - {series: 'filegrid_superseded{instance="a"}', values: 0x1500}
      - {series: 'filegrid_certificate_expiry_timestamp_seconds{instance="a",file="c"}', values: 5e6x1500}
      - {series: 'filegrid_certificate_expiry_timestamp_seconds{instance="a",file="short"}', values: 4e5x1500}
      - {series: 'filegrid_certificate_warning_timestamp_seconds{instance="a",file="short"}', values: 3e5x1500}
    promql_expr_test:
      - expr: ALERTS
        eval_time: 25h
        exp_samples: []

  - name: each alert fires
    interval: 1m
    input_series:
      - {series: 'up{job="filegrid-meta",instance="a"}', values: 0x200}
      - {series: 'filegrid_ready{instance="a"}', values: 0x200}
      - {series: 'filegrid_raft_leader_known{instance="m"}', values: 0x200}
      - {series: 'filegrid_group_in_sync_replicas{instance="a",group="g"}', values: 1x200}
      - {series: 'filegrid_group_wanted_replicas{instance="a",group="g"}', values: 2x200}
      - {series: 'filegrid_group_reduced{instance="a",group="g"}', values: 1x200}
      - {series: 'filegrid_group_has_primary{instance="a",group="g"}', values: 0x200}
      - {series: 'filegrid_group_shares_zone{instance="a",group="g"}', values: 1x200}
      - {series: 'filegrid_replica_settings_differ{instance="a"}', values: 1x200}
      - {series: 'filegrid_replicas_newer{instance="a"}', values: 1x200}
      - {series: 'filegrid_replica_disks_failing{instance="a"}', values: 1x200}
      - {series: 'filegrid_replicas_missing_files{instance="a"}', values: 1x200}
      - {series: 'filegrid_registry_rolled_back{instance="a"}', values: 1x200}
      - {series: 'filegrid_raft_disk_fault{instance="m"}', values: 1x200}
      - {series: 'filegrid_clock_doubted{instance="a"}', values: 1x200}
      - {series: 'filegrid_replica_conflicts_total{instance="a"}', values: 0x190 1x10}
      - {series: 'filegrid_blobs_repaired_total{instance="a"}', values: 0x200}
      - {series: 'filegrid_disk_low{instance="a"}', values: 1x200}
      - {series: 'filegrid_disk_free_bytes{instance="a"}', values: 1e10-2e7x200}
      - {series: 'filegrid_log_written_bytes_total{instance="a"}', values: 9x150 8 9 8 9 8 9x45}
      - {series: 'filegrid_log_lag_milliseconds{instance="a",log="0"}', values: 0+60000x200}
      - {series: 'filegrid_producer_rejected_changes{instance="m",node="n",log="0"}', values: 0x190 1x10}
      - {series: 'filegrid_entries_lost_total{instance="a"}', values: 0x190 3x10}
      - {series: 'filegrid_blobs_damaged_total{instance="a"}', values: 0x190 1x10}
      - {series: 'filegrid_objects_damaged_total{instance="a"}', values: 0x190 1x10}
      - {series: 'filegrid_history_dropped_events_total{instance="a"}', values: 0x190 1024x10}
      - {series: 'filegrid_uploads_unconfirmed_total{instance="a"}', values: 0x190 4x10}
      - {series: 'filegrid_log_write_seconds_bucket{instance="a",le="0.524288"}', values: 0+50x200}
      - {series: 'filegrid_log_write_seconds_bucket{instance="a",le="1.048576"}', values: 0+60x200}
      - {series: 'filegrid_log_write_seconds_bucket{instance="a",le="+Inf"}', values: 0+60x200}
      - {series: 'filegrid_answers_total{instance="a",protocol="http",class="2xx"}', values: 0+60x200}
      - {series: 'filegrid_answers_total{instance="a",protocol="http",class="5xx"}', values: 0+6x200}
      - {series: 'filegrid_logins_total{instance="a",protocol="ftp",outcome="blocked"}', values: 0+60x200}
      - {series: 'filegrid_webhook_lag_milliseconds{instance="a"}', values: 0+60000x200}
      - {series: 'filegrid_mirror_lag_milliseconds{instance="a"}', values: 0+60000x200}
      - {series: 'filegrid_mirror_held_deletes{instance="a"}', values: 0x190 200x10}
      - {series: 'filegrid_mirror_conflicts{instance="a"}', values: 0x190 200x10}
      - {series: 'filegrid_mirror_unsent_age_milliseconds{instance="a"}', values: 0+60000x200}
      - {series: 'filegrid_mirror_lost_files{instance="a"}', values: 0x190 2x10}
      - {series: 'filegrid_mirror_cached_bytes{instance="a"}', values: 0x200}
      - {series: 'filegrid_flow_jobs_blocked{instance="a"}', values: 0x190 2x10}
      - {series: 'filegrid_flows_stuck{instance="a"}', values: 0x190 1x10}
      - {series: 'filegrid_jobs_stopped{instance="a"}', values: 0x190 1x10}
      - {series: 'filegrid_jobs_stuck{instance="a"}', values: 0x190 1x10}
      - {series: 'filegrid_backup_stale{instance="a"}', values: 0x190 1x10}
      - {series: 'filegrid_superseded{instance="a"}', values: 0x190 1x10}
      - {series: 'filegrid_certificate_expiry_timestamp_seconds{instance="a",file="c"}', values: 1e6x200}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 200m
        exp_samples:
          - {labels: '{alertname="FilegridCertificateExpires"}', value: 1}
          - {labels: '{alertname="FilegridChangesRejected"}', value: 1}
          - {labels: '{alertname="FilegridChangesUnshipped"}', value: 1}
          - {labels: '{alertname="FilegridClockDoubted"}', value: 1}
          - {labels: '{alertname="FilegridCopiesMissing"}', value: 1}
          - {labels: '{alertname="FilegridCopiesReduced"}', value: 1}
          - {labels: '{alertname="FilegridCopiesShareZone"}', value: 1}
          - {labels: '{alertname="FilegridDiskFailing"}', value: 1}
          - {labels: '{alertname="FilegridDiskFillsUp"}', value: 1}
          - {labels: '{alertname="FilegridDiskLow"}', value: 1}
          - {labels: '{alertname="FilegridDown"}', value: 1}
          - {labels: '{alertname="FilegridEntriesLost"}', value: 1}
          - {labels: '{alertname="FilegridFilesDamaged"}', value: 1}
          - {labels: '{alertname="FilegridFilesMissing"}', value: 1}
          - {labels: '{alertname="FilegridFlowJobsBlocked"}', value: 1}
          - {labels: '{alertname="FilegridFlowStuck"}', value: 1}
          - {labels: '{alertname="FilegridHistoryDropped"}', value: 1}
          - {labels: '{alertname="FilegridJobsStopped"}', value: 1}
          - {labels: '{alertname="FilegridJobsStuck"}', value: 1}
          - {labels: '{alertname="FilegridBackupStale"}', value: 1}
          - {labels: '{alertname="FilegridSuperseded"}', value: 1}
          - {labels: '{alertname="FilegridLoginsBlocked"}', value: 1}
          - {labels: '{alertname="FilegridMemberDisk"}', value: 1}
          - {labels: '{alertname="FilegridBucketBacklog"}', value: 1}
          - {labels: '{alertname="FilegridBucketFilesLost"}', value: 1}
          - {labels: '{alertname="FilegridMirrorBacklog"}', value: 1}
          - {labels: '{alertname="FilegridMirrorConflicts"}', value: 1}
          - {labels: '{alertname="FilegridMirrorDeletesHeld"}', value: 1}
          - {labels: '{alertname="FilegridNoLeader"}', value: 1}
          - {labels: '{alertname="FilegridNoPrimary"}', value: 1}
          - {labels: '{alertname="FilegridNotReady"}', value: 1}
          - {labels: '{alertname="FilegridObjectsDamaged"}', value: 1}
          - {labels: '{alertname="FilegridRegistryRolledBack"}', value: 1}
          - {labels: '{alertname="FilegridReplicaDamaged"}', value: 1}
          - {labels: '{alertname="FilegridReplicaNewer"}', value: 1}
          - {labels: '{alertname="FilegridRestarts"}', value: 1}
          - {labels: '{alertname="FilegridServerErrors"}', value: 1}
          - {labels: '{alertname="FilegridSettingsDiffer"}', value: 1}
          - {labels: '{alertname="FilegridSlowDisk"}', value: 1}
          - {labels: '{alertname="FilegridUploadsUnconfirmed"}', value: 1}
          - {labels: '{alertname="FilegridWebhookBacklog"}', value: 1}

  - name: damage that a node finds before its first scrape fires
    interval: 1m
    input_series:
      - {series: 'filegrid_entries_lost_total{instance="a"}', values: 0x10 stale _x120 3x20}
      - {series: 'filegrid_replica_conflicts_total{instance="a"}', values: 0x10 stale _x120 1x20}
      - {series: 'filegrid_blobs_repaired_total{instance="a"}', values: 0x10 stale _x120 0x20}
      - {series: 'filegrid_blobs_damaged_total{instance="a"}', values: _x132 1x20}
      - {series: 'filegrid_objects_damaged_total{instance="a"}', values: _x132 1x20}
      - {series: 'filegrid_history_dropped_events_total{instance="a"}', values: _x132 1024x20}
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing"})
        eval_time: 140m
        exp_samples:
          - {labels: '{}', value: 5}
