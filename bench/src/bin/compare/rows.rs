//! Rows of the comparison: workloads and metrics.

use loadtest::profile::Operation;

use crate::metric::Metric;
use crate::servers::Service;

const KIB: u64 = 1 << 10;
const MIB: u64 = 1 << 20;
/// Size up to which a file is small.
const SMALL_MAX_BYTES: u64 = 64 * KIB;
/// Size of a large file.
const LARGE_BYTES: u64 = 256 * MIB;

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

    /// Returns the rate until the reply by which the row is judged, if it has a rate.
    pub(crate) fn rate(&self) -> Option<Metric> {
        let mut metrics = self.metrics.iter().copied();
        metrics.find(|metric| metric.sustained().is_some())
    }

    /// Returns true if the row measures uploads.
    pub(crate) fn is_upload(&self) -> bool {
        match self.work {
            Work::Transfer(of) | Work::Distant(of) | Work::Cold(of) | Work::Stream(of) => {
                of.operation == Operation::Upload
            }
            Work::Listing { .. } | Work::StartUp | Work::Idle | Work::Connections(..) => false,
        }
    }

    /// Returns true if the disk can limit the row: pictures and large uploads without a distant link.
    pub(crate) fn shows_disk_limit(&self) -> bool {
        self.is_upload()
            && matches!(self.work, Work::Transfer(of) | Work::Stream(of) if of.bytes > SMALL_MAX_BYTES)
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
    /// Uploads whose time counts until their checksums are computed.
    Stream(Transfer),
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
    /// Returns the same work with fewer small files. Pictures and large files stay as they are.
    pub(crate) fn divided_by(self, divisor: u64) -> Self {
        let divisor = if self.bytes <= SMALL_MAX_BYTES { divisor } else { 1 };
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

const fn ssh(bytes: u64, files: u64, connections: usize) -> Transfer {
    Transfer {
        cipher: Some(AES),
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
    let mut rows = with_ids(&[
        "http-upload-large",
        "http-download-large",
        "http-upload-4k",
        "http-download-4k",
        "https-download-large",
        "ftp-stor-large",
        "ftp-retr-large",
        "ftp-stor-4k",
        "sftp-put-large",
        "sftp-get-large",
        "sftp-put-4k",
        "sftp-get-4k",
        "pictures-sftp",
        "pictures-ftp",
        "pictures-http",
    ]);
    rows.push(transfer(
        "http-download-4k-128",
        "HTTP, files of 4 KiB, 128 connections",
        Transfer {
            operation: Operation::Download,
            ..of(Service::Http, 4 * KIB, 80_000, 128)
        },
    ));
    rows
}

/// Returns the rows of a short run: the main uploads by each protocol, and downloads by HTTP and SFTP.
pub(crate) fn short() -> Vec<Row> {
    with_ids(&[
        "http-upload-large",
        "http-download-large",
        "http-upload-4k",
        "http-download-4k",
        "http-upload-4k-64",
        "http-upload-64k",
        "http-download-64k",
        "stream",
        "ftp-stor-large",
        "sftp-put-large",
        "sftp-get-large",
        "pictures-sftp",
        "pictures-ftp",
        "pictures-http",
    ])
}

fn with_ids(ids: &[&str]) -> Vec<Row> {
    all().into_iter().filter(|row| ids.contains(&row.id)).collect()
}

fn http() -> Vec<Row> {
    use Metric::{CpuPerGib, CpuPerRequest, MibPerSecond, P99, ReadPerByte, RequestsPerSecond};
    use Service::{Http, Https};
    let mut rows = Vec::new();
    rows.extend(both(
        ["http-upload-large", "http-download-large"],
        "HTTP, one file of 256 MiB",
        of(Http, LARGE_BYTES, 1, 1),
        4,
    ));
    rows.extend(both(
        ["http-upload-4k", "http-download-4k"],
        "HTTP, files of 4 KiB, 16 connections",
        of(Http, 4 * KIB, 20_000, 16),
        80_000,
    ));
    rows.push(Row {
        metrics: &[RequestsPerSecond, CpuPerRequest, P99],
        ..transfer(
            "http-upload-4k-64",
            "HTTP, files of 4 KiB, 64 connections",
            of(Http, 4 * KIB, 25_000, 64),
        )
    });
    rows.extend(both(
        ["http-upload-64k", "http-download-64k"],
        "HTTP, files of 64 KiB, 16 connections",
        of(Http, 64 * KIB, 3_000, 16),
        15_000,
    ));
    let archive = Transfer {
        operation: Operation::Archive,
        files: 250,
        ..of(Http, MIB, 4, 1)
    };
    let download = Transfer {
        operation: Operation::Download,
        ..of(Https, LARGE_BYTES, 1, 1)
    };
    rows.extend([
        transfer("archive-250", "HTTP, an archive of 250 files of 1 MiB", archive),
        transfer("https-download-large", "HTTPS, one file of 256 MiB", download),
        Row {
            id: "stream",
            table: "HTTPS, a stream of files of 32 MiB on 4 connections, until their checksums are done",
            column: "upload",
            work: Work::Stream(of(Https, 32 * MIB, 24, 4)),
            metrics: &[MibPerSecond, CpuPerGib, ReadPerByte],
        },
    ]);
    rows
}

fn ftp() -> Vec<Row> {
    use Service::{Ftp, Ftps};
    let mut rows = Vec::from(both(
        ["ftp-stor-large", "ftp-retr-large"],
        "FTP, one file of 256 MiB",
        of(Ftp, LARGE_BYTES, 1, 1),
        2,
    ));
    rows.extend([
        transfer(
            "ftp-stor-4k",
            "FTP, files of 4 KiB, 16 sessions",
            of(Ftp, 4 * KIB, 4_000, 16),
        ),
        transfer(
            "ftps-stor-4k",
            "FTPS, files of 4 KiB, 16 sessions",
            of(Ftps, 4 * KIB, 1_500, 16),
        ),
    ]);
    rows
}

fn sftp() -> Vec<Row> {
    let tables = [
        both(
            ["sftp-put-large", "sftp-get-large"],
            "SFTP, one file of 256 MiB, AES-128-GCM",
            ssh(LARGE_BYTES, 1, 1),
            1,
        ),
        both(
            ["sftp-put-4k", "sftp-get-4k"],
            "SFTP, files of 4 KiB, one session, AES-128-GCM",
            ssh(4 * KIB, 1_200, 1),
            2_400,
        ),
    ];
    tables.concat()
}

/// Returns the rows with the files of cameras and scanners.
pub(crate) fn pictures() -> Vec<Row> {
    use Metric::{CpuPerRequest, MibPerSecond, RequestsPerSecond, WrittenPerByte};
    use Service::{Ftp, Http, Https};
    const BYTES: u64 = 300_000;
    const COUNT: u64 = 640;
    const HTTPS: &str = "HTTPS, files of 300 KB, 64 connections";
    let by = |service| of(service, BYTES, COUNT, 64);
    let upload = |id, table, of| Row {
        metrics: &[RequestsPerSecond, MibPerSecond, CpuPerRequest, WrittenPerByte],
        ..transfer(id, table, of)
    };
    vec![
        upload(
            "pictures-sftp",
            "SFTP, files of 300 KB, 64 sessions",
            ssh(BYTES, COUNT, 64),
        ),
        upload("pictures-ftp", "FTP, files of 300 KB, 64 sessions", by(Ftp)),
        // The object stores and the floor run without TLS.
        upload("pictures-http", "HTTP, files of 300 KB, 64 connections", by(Http)),
        upload("pictures-https", HTTPS, by(Https)),
        Row {
            id: "pictures-cold",
            table: HTTPS,
            column: "download from the disk",
            work: Work::Cold(Transfer {
                operation: Operation::Download,
                ..by(Https)
            }),
            metrics: SMALL,
        },
    ]
}

/// Returns rows of SFTP only: the other protocols have no windows of their own, and fill the link.
fn distant() -> [Row; 2] {
    let mut rows = both(
        ["distant-sftp-put", "distant-sftp-get"],
        "SFTP, 256 MiB over 1 Gbit/s with a round trip of 50 ms",
        ssh(LARGE_BYTES, 1, 1),
        1,
    );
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
    vec![
        Row {
            id: "listing-200k",
            table: "HTTP, a tree of 200,000 files",
            column: "listing",
            work: Work::Listing { files: 200_000 },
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
            "connections-sftp-200",
            "200 SFTP sessions",
            Connections(Service::Sftp, 200),
            &[Memory],
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_uploads_the_stream_and_pictures_show_the_limit_of_the_disk() {
        let rows = all().into_iter().filter(Row::shows_disk_limit);
        let ids: Vec<_> = rows.map(|row| row.id).collect();
        let large = ["http-upload-large", "stream", "ftp-stor-large", "sftp-put-large"];
        let pictures = ["pictures-sftp", "pictures-ftp", "pictures-http", "pictures-https"];
        assert_eq!(ids, [large, pictures].concat());
    }

    #[test]
    fn rows_have_unique_ids_and_titles() {
        let rows = all();
        let ids: std::collections::HashSet<_> = rows.iter().map(|row| row.id).collect();
        let titles: std::collections::HashSet<_> = rows.iter().map(Row::title).collect();
        assert_eq!((ids.len(), titles.len()), (rows.len(), rows.len()));
    }
}
