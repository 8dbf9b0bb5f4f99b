//! Rows of the comparison: workloads and metrics.

use loadtest::profile::Operation;

use crate::metric::Metric;
use crate::servers::Service;

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// Row of the comparison.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    /// Unique ID, for `--rows`.
    pub(crate) id: &'static str,
    /// Heading of the table. Consecutive rows with the same heading stand side by side in one table.
    pub(crate) table: &'static str,
    /// Name of the row among the columns of its table.
    pub(crate) column: &'static str,
    /// Workload.
    pub(crate) work: Work,
    /// Metrics that the table shows.
    pub(crate) metrics: &'static [Metric],
}

impl Row {
    /// Returns a description that is clear without the table.
    pub(crate) fn title(&self) -> String {
        format!("{}: {}", self.table, self.column)
    }
}

/// Workload of a row.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Work {
    /// Uploads, downloads or archives of files.
    Transfer(Transfer),
    /// Uploads or downloads of a client behind the delay line.
    Distant(Transfer),
    /// Downloads of files that are not in the page cache.
    Cold(Transfer),
    /// Range request for the second half of an archive.
    Resume,
    /// Recursive listing over HTTP.
    Listing {
        /// Number of files.
        files: u64,
    },
    /// Time from the start of the process to the first accepted connection.
    StartUp,
    /// Memory without clients.
    Idle,
    /// Memory with this number of open connections that have downloaded files.
    Connections(Service, usize),
    /// Changes of a metadata cluster with three members.
    Proposals {
        /// Number of clients. Each has one change in progress.
        clients: usize,
    },
}

/// Transfers of files of equal size.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Transfer {
    /// Protocol.
    pub(crate) service: Service,
    /// Kind of transfer.
    pub(crate) operation: Operation,
    /// Size of a file.
    pub(crate) bytes: u64,
    /// Number of files to download, or in an archive. Uploads always create new files.
    pub(crate) files: u64,
    /// Number of requests per round.
    pub(crate) requests: u64,
    /// Number of connections.
    pub(crate) connections: usize,
    /// Cipher of SSH connections.
    pub(crate) cipher: Option<&'static str>,
}

impl Transfer {
    /// Returns the same work with fewer small files. Transfers of large files stay as they are.
    pub(crate) fn divided_by(self, divisor: u64) -> Self {
        let divisor = if self.bytes < MIB { divisor } else { 1 };
        Self {
            files: self.files.div_ceil(divisor),
            requests: self.requests.div_ceil(divisor),
            ..self
        }
    }
}

/// Metrics for large files.
const LARGE: &[Metric] = &[Metric::MibPerSecond, Metric::CpuPerGib];
/// Metrics for small files.
const SMALL: &[Metric] = &[Metric::RequestsPerSecond, Metric::CpuPerRequest];

/// Number of small files to download. Further requests download them again.
const FILES: u64 = 2_000;

const AES: &str = "aes128-gcm@openssh.com";
const CHACHA: &str = "chacha20-poly1305@openssh.com";

/// Creates a row for transfers, with the metrics for their file size.
fn transfer(id: &'static str, table: &'static str, of: Transfer) -> Row {
    Row {
        id,
        table,
        column: if of.operation == Operation::Upload {
            "upload"
        } else {
            "download"
        },
        work: Work::Transfer(of),
        metrics: if of.bytes >= MIB { LARGE } else { SMALL },
    }
}

/// Creates the rows for uploads and for downloads of one table.
fn both(ids: [&'static str; 2], table: &'static str, upload: Transfer, downloads: u64) -> [Row; 2] {
    let [up, down] = ids;
    let download = Transfer {
        operation: Operation::Download,
        requests: downloads,
        ..upload
    };
    [transfer(up, table, upload), transfer(down, table, download)]
}

/// Returns uploads of `requests` files.
const fn of(service: Service, bytes: u64, requests: u64, connections: usize) -> Transfer {
    Transfer {
        service,
        operation: Operation::Upload,
        bytes,
        files: if requests < FILES { requests } else { FILES },
        requests,
        connections,
        cipher: None,
    }
}

const fn ssh(bytes: u64, files: u64, connections: usize, cipher: &'static str) -> Transfer {
    Transfer {
        cipher: Some(cipher),
        ..of(Service::Sftp, bytes, files, connections)
    }
}

/// Returns all rows in the order of measurement and display.
pub(crate) fn all() -> Vec<Row> {
    let mut rows = http();
    rows.extend(ftp());
    rows.extend(sftp());
    rows.extend(pictures());
    rows.extend(distant());
    rows.extend(others());
    rows
}

/// Returns the rows that measure the cost of the relay and of copies.
pub(crate) fn of_clusters() -> Vec<Row> {
    const IDS: [&str; 14] = [
        "http-upload-1g",
        "http-download-1g",
        "http-upload-4k",
        "http-download-4k",
        "https-upload-1g",
        "https-download-1g",
        "ftp-stor-1g",
        "ftp-retr-1g",
        "ftp-stor-4k",
        "ftp-retr-4k",
        "sftp-put-1g",
        "sftp-get-1g",
        "sftp-put-4k",
        "sftp-get-4k",
    ];
    let mut rows: Vec<_> = all().into_iter().filter(|row| IDS.contains(&row.id)).collect();
    // The picture of a camera: too large for the log, and so short that its round trips count.
    let pictures = of(Service::Http, 256 * KIB, 2_000, 16);
    rows.push(transfer(
        "http-upload-256k",
        "HTTP, files of 256 KiB, 16 connections",
        pictures,
    ));
    rows
}

/// Returns the rows of a short run: the transfers of the README, and small uploads by SFTP.
pub(crate) fn short() -> Vec<Row> {
    const IDS: [&str; 10] = [
        "http-upload-1g",
        "http-download-1g",
        "http-upload-4k",
        "http-download-4k",
        "http-upload-4k-64",
        "http-upload-64k",
        "http-download-64k",
        "ftp-stor-1g",
        "sftp-get-1g",
        "sftp-put-4k",
    ];
    all().into_iter().filter(|row| IDS.contains(&row.id)).collect()
}

fn http() -> Vec<Row> {
    use Metric::{CpuPerRequest, P99, RequestsPerSecond};
    use Service::{Http, Https};
    let mut rows = Vec::new();
    rows.extend(both(
        ["http-upload-1g", "http-download-1g"],
        "HTTP, one file of 1 GiB",
        of(Http, GIB, 1, 1),
        1,
    ));
    rows.extend(both(
        ["http-upload-8", "http-download-8"],
        "HTTP, 8 files of 128 MiB at a time",
        of(Http, 128 * MIB, 8, 8),
        8,
    ));
    rows.extend(both(
        ["http-upload-4k", "http-download-4k"],
        "HTTP, files of 4 KiB, 16 connections",
        of(Http, 4 * KIB, 10_000, 16),
        20_000,
    ));
    rows.push(Row {
        metrics: &[RequestsPerSecond, CpuPerRequest, P99],
        ..transfer(
            "http-upload-4k-64",
            "HTTP, files of 4 KiB, 64 connections",
            of(Http, 4 * KIB, 10_000, 64),
        )
    });
    rows.extend(both(
        ["http-upload-64k", "http-download-64k"],
        "HTTP, files of 64 KiB, 16 connections",
        of(Http, 64 * KIB, 2_000, 16),
        10_000,
    ));
    rows.extend(both(
        ["https-upload-1g", "https-download-1g"],
        "HTTPS, one file of 1 GiB",
        of(Https, GIB, 1, 1),
        1,
    ));
    let archive = Transfer {
        operation: Operation::Archive,
        files: 1_000,
        ..of(Http, MIB, 1, 1)
    };
    let archive = transfer("archive", "HTTP, an archive of 1,000 files of 1 MiB", archive);
    let resume = Row {
        id: "resume",
        column: "resuming at its half",
        work: Work::Resume,
        ..archive
    };
    rows.extend([archive, resume]);
    rows
}

fn ftp() -> Vec<Row> {
    use Service::{Ftp, Ftps};
    let tables = [
        both(
            ["ftp-stor-1g", "ftp-retr-1g"],
            "FTP, one file of 1 GiB",
            of(Ftp, GIB, 1, 1),
            1,
        ),
        both(
            ["ftp-stor-4k", "ftp-retr-4k"],
            "FTP, files of 4 KiB, 16 sessions",
            of(Ftp, 4 * KIB, 2_000, 16),
            2_000,
        ),
        both(
            ["ftps-stor-1g", "ftps-retr-1g"],
            "FTPS, one file of 1 GiB",
            of(Ftps, GIB, 1, 1),
            1,
        ),
        both(
            ["ftps-stor-4k", "ftps-retr-4k"],
            "FTPS, files of 4 KiB, 16 sessions",
            of(Ftps, 4 * KIB, 2_000, 16),
            2_000,
        ),
    ];
    tables.concat()
}

fn sftp() -> Vec<Row> {
    use Metric::{CpuPerGib, Memory, MibPerSecond};
    let mut rows = Vec::new();
    rows.extend(both(
        ["sftp-put-1g", "sftp-get-1g"],
        "SFTP, one file of 1 GiB, AES-128-GCM",
        ssh(GIB, 1, 1, AES),
        1,
    ));
    rows.extend(both(
        ["sftp-put-1g-chacha", "sftp-get-1g-chacha"],
        "SFTP, one file of 1 GiB, ChaCha20-Poly1305",
        ssh(GIB, 1, 1, CHACHA),
        1,
    ));
    rows.push(Row {
        metrics: &[MibPerSecond, CpuPerGib, Memory],
        ..transfer(
            "sftp-put-64",
            "SFTP, 64 files of 16 MiB at a time, AES-128-GCM",
            ssh(16 * MIB, 64, 64, AES),
        )
    });
    rows.extend(both(
        ["sftp-put-4k", "sftp-get-4k"],
        "SFTP, files of 4 KiB, one session, AES-128-GCM",
        ssh(4 * KIB, 1_000, 1, AES),
        1_000,
    ));
    rows.extend(both(
        ["sftp-put-4k-chacha", "sftp-get-4k-chacha"],
        "SFTP, files of 4 KiB, one session, ChaCha20-Poly1305",
        ssh(4 * KIB, 1_000, 1, CHACHA),
        1_000,
    ));
    rows
}

/// Returns the rows with the files of cameras and scanners.
fn pictures() -> Vec<Row> {
    const BYTES: u64 = 300_000;
    const COUNT: u64 = 640;
    let https = of(Service::Https, BYTES, COUNT, 64);
    let upload = transfer("pictures-https", "HTTPS, files of 300 KB, 64 connections", https);
    let cold = Row {
        id: "pictures-cold",
        column: "download from the disk",
        work: Work::Cold(Transfer {
            operation: Operation::Download,
            ..https
        }),
        ..upload
    };
    vec![
        transfer(
            "pictures-sftp",
            "SFTP, files of 300 KB, 64 sessions",
            ssh(BYTES, COUNT, 64, AES),
        ),
        transfer(
            "pictures-ftp",
            "FTP, files of 300 KB, 64 sessions",
            of(Service::Ftp, BYTES, COUNT, 64),
        ),
        upload,
        cold,
    ]
}

fn distant() -> Vec<Row> {
    const BYTES: u64 = 256 * MIB;
    let tables = [
        both(
            ["distant-https-upload", "distant-https-download"],
            "HTTPS, 256 MiB over 1 Gbit/s with a round trip of 50 ms",
            of(Service::Https, BYTES, 1, 1),
            1,
        ),
        both(
            ["distant-ftps-stor", "distant-ftps-retr"],
            "FTPS, 256 MiB over 1 Gbit/s with a round trip of 50 ms",
            of(Service::Ftps, BYTES, 1, 1),
            1,
        ),
        both(
            ["distant-sftp-put", "distant-sftp-get"],
            "SFTP, 256 MiB over 1 Gbit/s with a round trip of 50 ms",
            ssh(BYTES, 1, 1, AES),
            1,
        ),
    ];
    let mut rows = tables.concat();
    for row in &mut rows {
        if let Work::Transfer(of) = row.work {
            row.work = Work::Distant(of);
            row.metrics = &[Metric::MibPerSecond];
        }
    }
    rows
}

fn others() -> Vec<Row> {
    use Metric::{CpuSeconds, Memory, Seconds};
    use Work::{Connections, Idle, StartUp};
    let footprint = |id, column, work, metrics| Row {
        id,
        table: "Start and memory",
        column,
        work,
        metrics,
    };
    let proposals = |id, column, clients| Row {
        id,
        table: "Writes to a metadata cluster of three members",
        column,
        work: Work::Proposals { clients },
        metrics: SMALL,
    };
    vec![
        Row {
            id: "listing",
            table: "HTTP, a tree of 1,000,000 files",
            column: "listing",
            work: Work::Listing { files: 1_000_000 },
            metrics: &[Seconds, CpuSeconds, Memory],
        },
        footprint("start", "first start", StartUp, &[Seconds]),
        footprint("idle", "idle", Idle, &[Memory]),
        footprint(
            "connections-http",
            "1,000 HTTP connections",
            Connections(Service::Http, 1_000),
            &[Memory],
        ),
        footprint(
            "connections-sftp",
            "1,000 SFTP sessions",
            Connections(Service::Sftp, 1_000),
            &[Memory],
        ),
        proposals("proposals-1", "1 client", 1),
        proposals("proposals-64", "64 clients", 64),
        proposals("proposals-256", "256 clients", 256),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_have_unique_ids_and_titles() {
        let rows = all();
        let ids: std::collections::HashSet<_> = rows.iter().map(|row| row.id).collect();
        let titles: std::collections::HashSet<_> = rows.iter().map(Row::title).collect();
        assert_eq!((ids.len(), titles.len()), (rows.len(), rows.len()));
    }
}
