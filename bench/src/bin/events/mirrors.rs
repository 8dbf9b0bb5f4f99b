//! Speed and cost of mirrors to an S3 server on this machine, which forgets the content of its objects.

use std::ffi::OsStr;
use std::fmt::Write as _;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use filegrid_test_s3::{Store, serve};
use loadtest::clock;
use loadtest::process::{cpu_seconds, wait_until_idle};
use loadtest::schedule::Until;
use rustls::ServerConfig;
use rustls::pki_types::PrivatePkcs8KeyDer;
use serde_json::json;

use crate::metric::{Metric, Rounds, Sample};
use crate::node::{Environment, Node};
use crate::principal::{FILE_BYTES, Principal, block_on, files_of, text};
use crate::print_progress;

const GIB: u64 = 1 << 30;
/// Beginning of the names of all objects.
const PREFIX: &str = "mirror/";
/// Interval in which objects are counted, which is also the precision of the measured time.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum time of a mirror.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Files to mirror, and the checksum by which the server verifies them.
struct Workload {
    title: &'static str,
    count: u64,
    bytes: u64,
    checksum: &'static str,
    metrics: [Metric; 2],
}

const LARGE: [Metric; 2] = [Metric::MibPerSecond, Metric::CpuPerGib];
const SMALL: [Metric; 2] = [Metric::RequestsPerSecond, Metric::CpuPerRequest];
const WORKLOADS: [Workload; 4] = [
    Workload {
        title: "4 files of 1 GiB, CRC-64",
        count: 4,
        bytes: GIB,
        checksum: "crc64nvme",
        metrics: LARGE,
    },
    Workload {
        title: "4 files of 1 GiB, SHA-256 in the signature",
        count: 4,
        bytes: GIB,
        checksum: "signature",
        metrics: LARGE,
    },
    Workload {
        title: "50,000 files of 4 KiB, CRC-64",
        count: 50_000,
        bytes: FILE_BYTES,
        checksum: "crc64nvme",
        metrics: SMALL,
    },
    Workload {
        title: "50,000 files of 4 KiB, SHA-256 in the signature",
        count: 50_000,
        bytes: FILE_BYTES,
        checksum: "signature",
        metrics: SMALL,
    },
];

/// Measures all workloads in each round, and returns a table.
pub(crate) fn measure(environment: &Environment, rounds: usize) -> Result<String, String> {
    let mut results = WORKLOADS.map(|workload| (workload, Rounds::default()));
    for round in 1..=rounds {
        for (workload, results) in &mut results {
            let sample = sample(environment, workload)?;
            print_progress(&format!("round {round}, {}: {sample:.2?}", workload.title));
            results.add(sample);
            // Writes back dirty pages now, so that they do not burden the next node.
            rustix::fs::sync();
        }
    }
    let mut text = "| mirrored over TLS | speed | CPU of the node |\n|---|---:|---:|\n".to_owned();
    for (Workload { title, metrics, .. }, results) in &results {
        let [speed, cpu] = metrics.map(|metric| format!("{} {}", results.show(metric), metric.title()));
        // Writing to a String cannot fail.
        let _ = writeln!(text, "| {title} | {speed} | {cpu} |");
    }
    Ok(text)
}

/// Stores files on a new node, and measures a mirror that begins afterwards.
fn sample(environment: &Environment, workload: &Workload) -> Result<Sample, String> {
    let server = Server::start(&environment.directory)?;
    let node = Node::start_with(
        environment,
        &[
            ("FILEGRID_TARGET_NETWORKS", OsStr::new("127.0.0.1")),
            ("FILEGRID_OUTBOUND_CA", server.certificate.as_os_str()),
        ],
    )?;
    let user = block_on(node.log_in())?;
    if workload.bytes == FILE_BYTES {
        let until = Until::Requests(workload.count);
        user.upload_files(node.pid(), "/files", Duration::ZERO, until)?;
    } else {
        block_on(upload(&user, workload))?;
    }
    // The node computes checksums after the uploads.
    let cpu_before_s = wait_until_idle(node.pid())?;
    let begun = clock::now();
    block_on(create_mirror(&user, &server, workload.checksum))?;
    server.wait(workload.count)?;
    let seconds = begun.elapsed().as_secs_f64();
    let cpu_s = cpu_seconds(node.pid())? - cpu_before_s;
    let (count, bytes) = (workload.count as f64, (workload.count * workload.bytes) as f64);
    Ok(Sample::from([
        (Metric::RequestsPerSecond, count / seconds),
        (Metric::MibPerSecond, bytes / seconds / f64::from(1 << 20)),
        (Metric::CpuPerGib, cpu_s / bytes * GIB as f64),
        (Metric::CpuPerRequest, cpu_s / count * 1e6),
    ]))
}

/// Uploads large files, one after the other.
async fn upload(user: &Principal, workload: &Workload) -> Result<(), String> {
    let files = files_of("/files", workload.bytes);
    let mut session = user.session(&files);
    for turn in 0..workload.count {
        let uploaded = session.upload(&files.upload(0, turn)).await;
        uploaded.map_err(|failure| format!("an upload failed: {failure}"))?;
    }
    Ok(())
}

async fn create_mirror(user: &Principal, server: &Server, checksum: &str) -> Result<(), String> {
    let target = json!({
        "name": "measured", "kind": "s3", "endpoint": server.url, "bucket": "files", "checksum": checksum,
        "accessKeyId": "id", "secretAccessKey": "secret",
    });
    let mut client = user.client();
    let target = client.request("POST", "/targets", &target).await?;
    let mirror = json!({"path": "/files", "target": text(&target, "id")?, "prefix": PREFIX});
    client.request("POST", "/mirrors", &mirror).await?;
    Ok(())
}

/// S3 server in this process. Its thread ends with the program.
struct Server {
    url: String,
    store: Arc<Store>,
    /// File with its certificate.
    certificate: PathBuf,
}

impl Server {
    /// Starts a server with a new certificate.
    fn start(directory: &Path) -> Result<Self, String> {
        let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]);
        let made = made.map_err(|error| error.to_string())?;
        let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der());
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .and_then(|config| {
                let config = config.with_no_client_auth();
                config.with_single_cert(vec![made.cert.der().clone()], key.into())
            });
        let config = Arc::new(config.map_err(|error| error.to_string())?);
        let failed = |error: std::io::Error| format!("cannot start an S3 server: {error}");
        let certificate = directory.join("certificate.pem");
        std::fs::write(&certificate, made.cert.pem()).map_err(failed)?;
        let listener = TcpListener::bind("127.0.0.1:0").map_err(failed)?;
        let url = format!("https://{}", listener.local_addr().map_err(failed)?);
        let store = Arc::new(Store::default());
        let objects = Arc::clone(&store);
        // If it ends, objects are missing.
        std::thread::spawn(move || serve(&listener, Some(&config), &objects));
        Ok(Self {
            url,
            store,
            certificate,
        })
    }

    /// Waits for a number of objects.
    #[allow(clippy::disallowed_methods, reason = "a benchmark may sleep")]
    fn wait(&self, count: u64) -> Result<(), String> {
        let begun = clock::now();
        loop {
            let found = self.store.count_objects(PREFIX) as u64;
            if found >= count {
                return Ok(());
            }
            if begun.elapsed() > TIMEOUT {
                let seconds = TIMEOUT.as_secs();
                return Err(format!("only {found} of {count} objects after {seconds} s"));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}
