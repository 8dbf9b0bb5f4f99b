//! First step against each alarm. `docs/operations/monitoring.md` has the details.

/// Returns what a person should do about the alarm with a name.
pub(super) fn remedy_for(name: &str) -> &'static str {
    match name.trim_start_matches("Filegrid") {
        "Down" | "NoStatus" => "start the node or repair its network; remove it if it is lost for good",
        "NotReady" => "if the node is drained, undrain or remove it; otherwise read its log",
        "MemberDown" => "start that member, because the next failure may stop the cluster",
        "NoLeader" => "start the members of the metadata cluster, until most of them run",
        "NoPrimary" => "start a node that has a copy of these files; filegridctl group list has the cause",
        "CopiesMissing" => {
            "start the missing node, or add one; if all nodes run, filegridctl group list has the obstacle"
        }
        "CopiesReduced" => "run filegridctl group add",
        "CopiesShareZone" => "run filegridctl cluster rebalance",
        "DiskLow" | "DiskFillsUp" => "enlarge the disk, empty bins, or move an association to another node",
        "DiskFailing" => "check the disk and its filesystem; the log of the node has the error",
        "MemberDisk" => "check the disk of that member, and free space on it",
        "FilesMissing" => {
            "start the nodes with other replicas; otherwise upload these files again, or delete them and empty the bin"
        }
        "RegistryRolledBack" => {
            "check retention rules, flows, mirrors and the days of backups, then run filegridctl confirm-registry"
        }
        "SlowDisk" => "check the disk, and the other programs that use it",
        "ChangesUnshipped" => "check the metadata cluster, and the network to it",
        "SettingsDiffer" => "give all nodes the same settings and host keys",
        "ReplicaDamaged" | "FilesDamaged" => "check the disk, and replace it if the damage recurs",
        "EntriesLost" => "run filegridctl lost, and restore these files",
        "ObjectsDamaged" => "check the target, and verify its mirrors",
        "JobsStopped" | "JobsStuck" | "FlowStuck" | "FlowJobsBlocked" | "WebhookBacklog"
        | "MirrorBacklog" | "MirrorDeletesHeld" | "MirrorConflicts" | "BucketBacklog" | "BucketFilesLost" => {
            "run filegridctl jobs, which has the cause of each job"
        }
        "BackupStale" => "run filegridctl backups, which has the cause",
        "Superseded" => "stop this installation; or stop the restored server, and run filegridctl reclaim",
        "HistoryDropped" => "raise historyMaxBytes of that association",
        "UploadsUnconfirmed" => "restore the files from the bin",
        "CertificateExpires" => "replace the certificate, and reload the node",
        "ClockDoubted" => "correct the clock of the machine, or confirm its time",
        "LoginsBlocked" => "run filegridctl failures, which has the addresses",
        _ => "read the log of the node",
    }
}
