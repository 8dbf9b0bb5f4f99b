//! HTTP/1.1 server (RFC 9112) for `/livez`, `/readyz`, `/may-stop` and `/metrics` of a member.
//!
//! Each connection serves one request.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use filegrid_common::newcomers::Newcomers;
use filegrid_common::{clock, expiry, tasks};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::cluster_state::ProducerInfo;
use crate::limits::{PROBE_HEAD_MAX_BYTES, PROBE_TIMEOUT_S, PROBES_MAX_COUNT};
use crate::node_api::{Machine, NodeService, StopAnswer, StopVerdict, Survey};
use crate::raft::{Member, Status};

const PLAIN: &str = "text/plain; charset=utf-8";
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const JSON: &str = "application/json";
/// Stands for the status line of `/may-stop` until the other members have replied.
const NEEDS_SURVEY: &str = "";
const NOT_ALLOWED: &str = "405 Method Not Allowed";
const HEAD_TOO_LARGE: &str = "431 Request Header Fields Too Large";
/// Time without replies from a quorum after which a leader counts as cut off.
const QUORUM_SILENT_MAX_MS: u64 = 5000;

/// A listener for health checks and metrics.
pub struct HealthServer {
    listener: TcpListener,
    address: SocketAddr,
}

impl HealthServer {
    /// Binds the listener.
    ///
    /// # Errors
    ///
    /// A message that names the address and the cause.
    pub async fn bind(address: SocketAddr) -> Result<Self, String> {
        let failed = |error| format!("metrics: cannot listen on {address}: {error}");
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        Ok(Self { listener, address })
    }

    /// Returns the port of the listener.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// Serves requests until the future is dropped.
    pub async fn serve(self, nodes: NodeService) {
        self.serve_by(Some(nodes.member().clone()), move || Seen {
            status: nodes.member().status(),
            producers: nodes.store().producers(),
            now_ms: clock::now_ms(),
        })
        .await;
    }

    async fn serve_by(self, member: Option<Member>, seen: impl Fn() -> Seen + Clone + Send + Sync + 'static) {
        let (mut connections, newcomers) = (JoinSet::new(), Newcomers::default());
        loop {
            let accepted = tokio::select! {
                accepted = self.listener.accept() => accepted,
                Some(_) = connections.join_next() => continue,
            };
            match accepted {
                Ok((stream, from)) => {
                    let Some(newcomer) = newcomers.add_within(PROBES_MAX_COUNT, &stream, from.ip()) else {
                        continue;
                    };
                    let (member, seen) = (member.clone(), seen.clone());
                    let timeout = Duration::from_secs(PROBE_TIMEOUT_S);
                    // Clients that disconnect or are too slow will retry.
                    connections.spawn(tasks::boxed(async move {
                        let _ = tokio::time::timeout(timeout, answer(stream, member, &seen)).await;
                        drop(newcomer);
                    }));
                }
                // Most likely there are no free descriptors. They return when a connection ends.
                Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        }
    }
}

async fn answer(
    mut stream: TcpStream,
    member: Option<Member>,
    seen: &impl Fn() -> Seen,
) -> std::io::Result<()> {
    let mut head = Vec::new();
    let (code, kind, body, bodiless) = loop {
        match route(&head, seen) {
            Some(answer) => break answer,
            None if head.len() >= PROBE_HEAD_MAX_BYTES => {
                break (HEAD_TOO_LARGE, PLAIN, String::new(), false);
            }
            None => {}
        }
        let room = (PROBE_HEAD_MAX_BYTES - head.len()) as u64;
        if (&mut stream).take(room).read_buf(&mut head).await? == 0 {
            return Ok(());
        }
    };
    let (code, body) = match member {
        Some(member) if code == NEEDS_SURVEY => may_stop(&member, kind).await,
        _ => (code, body),
    };
    let allow = if code == NOT_ALLOWED {
        "Allow: GET, HEAD\r\n"
    } else {
        ""
    };
    let length = body.len();
    let mut all = format!(
        "HTTP/1.1 {code}\r\nContent-Type: {kind}\r\nContent-Length: {length}\r\nCache-Control: no-store\r\n\
         {allow}Connection: close\r\n\r\n"
    );
    if !bodiless {
        all += &body;
    }
    stream.write_all(all.as_bytes()).await?;
    stream.shutdown().await
}

/// Returns the status line and the body that tell if the machine of a member may stop.
async fn may_stop(member: &Member, kind: &str) -> (&'static str, String) {
    let machine = Machine {
        node: None,
        member: Some(member.status().id),
        is_whole: true,
    };
    let verdict = Survey::read_as(member).await.may_stop(machine);
    let verdict = verdict.unwrap_or_else(StopVerdict::unknown);
    let code = match verdict.answer() {
        StopAnswer::Yes => "200 OK",
        StopAnswer::NotNow => "503 Service Unavailable",
        StopAnswer::AtACost => "409 Conflict",
    };
    let json = serde_json::to_string(&verdict).ok().filter(|_| kind == JSON);
    (code, json.unwrap_or_else(|| verdict.lines()))
}

/// Status line, content type, body, true to omit the body.
type Answer = (&'static str, &'static str, String, bool);

/// Returns the response to a request, or `None` while its head is incomplete.
fn route(head: &[u8], seen: &impl Fn() -> Seen) -> Option<Answer> {
    let mut fields = [httparse::EMPTY_HEADER; 64];
    let mut request = httparse::Request::new(&mut fields);
    match request.parse(head) {
        Ok(httparse::Status::Partial) => return None,
        Ok(httparse::Status::Complete(_)) => {}
        Err(_) => return Some(("400 Bad Request", PLAIN, "malformed\n".to_owned(), false)),
    }
    let bodiless = request.method == Some("HEAD");
    let path = request.path.unwrap_or_default();
    let path = path.split_once('?').map_or(path, |(path, _)| path);
    let path = path.strip_suffix('/').unwrap_or(path);
    if !matches!(path, "/metrics" | "/livez" | "/readyz" | "/may-stop") {
        let body = "not found; use /livez, /readyz, /may-stop or /metrics\n".to_owned();
        return Some(("404 Not Found", PLAIN, body, bodiless));
    }
    if !matches!(request.method, Some("GET" | "HEAD")) {
        return Some((NOT_ALLOWED, PLAIN, String::new(), false));
    }
    let seen = seen();
    let (code, kind, body) = match path {
        "/metrics" => match text(seen) {
            Ok(text) => ("200 OK", OPEN_METRICS, text),
            Err(_) => ("500 Internal Server Error", PLAIN, String::new()),
        },
        "/livez" => ("200 OK", PLAIN, "ok\n".to_owned()),
        "/may-stop" => {
            let mut accepted = request
                .headers
                .iter()
                .filter(|field| field.name.eq_ignore_ascii_case("accept"));
            let wants_json = accepted.any(|field| field.value == JSON.as_bytes());
            (NEEDS_SURVEY, if wants_json { JSON } else { PLAIN }, String::new())
        }
        _ => match reason(&seen.status) {
            None => ("200 OK", PLAIN, "ok\n".to_owned()),
            Some(why) => ("503 Service Unavailable", PLAIN, format!("{why}\n")),
        },
    };
    Some((code, kind, body, bodiless))
}

/// Returns the reason why the member is not ready.
fn reason(status: &Status) -> Option<&'static str> {
    if status.leader.is_none() {
        return Some("this member knows no leader");
    }
    let is_cut_off = status
        .quorum_ms
        .is_some_and(|silent| silent > QUORUM_SILENT_MAX_MS);
    (status.leader == Some(status.id) && is_cut_off)
        .then_some("this member leads, but most members do not reply")
}

fn text(seen: Seen) -> Result<String, fmt::Error> {
    let mut registry = Registry::with_prefix("filegrid");
    registry.register_collector(Box::new(seen));
    let mut out = String::new();
    prometheus_client::encoding::text::encode(&mut out, &registry)?;
    Ok(out)
}

/// State of a member at one moment.
#[derive(Debug, Clone, Default)]
struct Seen {
    status: Status,
    producers: Vec<ProducerInfo>,
    now_ms: i64,
}

impl Seen {
    /// Encodes the shipping progress of each log.
    fn encode_producers(&self, to: &mut DescriptorEncoder<'_>) -> fmt::Result {
        type Value = fn(&ProducerInfo, i64) -> Option<u64>;
        let all: [(&str, &str, Value); 4] = [
            (
                "producer_applied_changes",
                "Sequence of the last change applied from a log of a node",
                |of, _| Some(of.known.applied),
            ),
            (
                "producer_lag_milliseconds",
                "Maximum time by which the cluster is behind a log",
                ProducerInfo::behind_ms,
            ),
            (
                "producer_silent_milliseconds",
                "Time since this member last applied a change of a log",
                |of, _| of.heard_ms,
            ),
            (
                "producer_rejected_changes",
                "Changes of a log that were rejected; any value above 0 is an alarm",
                |of, _| Some(of.known.rejected),
            ),
        ];
        for (name, help, value) in all {
            let mut family = to.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for producer in &self.producers {
                if let Some(value) = value(producer, self.now_ms) {
                    let (node, log) = (format!("{:016x}", producer.node), producer.log.to_string());
                    let labels = [("node", node.as_str()), ("log", log.as_str())];
                    ConstGauge::new(value).encode(family.encode_family(&labels)?)?;
                }
            }
        }
        Ok(())
    }
}

impl Collector for Seen {
    fn encode(&self, mut to: DescriptorEncoder<'_>) -> fmt::Result {
        let status = &self.status;
        let leads = status.leader == Some(status.id);
        for (name, help, value) in [
            (
                "ready",
                "1 while /readyz returns 200",
                u64::from(reason(status).is_none()),
            ),
            ("raft_leads", "1 while this member leads", u64::from(leads)),
            (
                "raft_leader_known",
                "1 while this member knows the leader",
                u64::from(status.leader.is_some()),
            ),
            (
                "raft_disk_fault",
                "1 while the disk of this member completes no write, or is nearly full",
                u64::from(status.disk_fault.is_some()),
            ),
            (
                "raft_term",
                "Raft term, which rises with each election",
                status.term,
            ),
            (
                "raft_log_entries",
                "Entries of the Raft log, purged ones included",
                status.entries,
            ),
            (
                "raft_applied_entries",
                "Entries applied to the state",
                status.applied,
            ),
            (
                "raft_persisted_entries",
                "Applied entries whose result is synced",
                status.persisted,
            ),
        ] {
            let metric = to.encode_descriptor(name, help, None, MetricType::Gauge)?;
            ConstGauge::new(value).encode(metric)?;
        }
        if let Some(silent) = status.quorum_ms {
            let help = "Time since a quorum last replied to the leader";
            let metric =
                to.encode_descriptor("raft_quorum_milliseconds", help, None::<&Unit>, MetricType::Gauge)?;
            ConstGauge::new(silent).encode(metric)?;
        }
        let mut votes = to.encode_descriptor(
            "raft_member_votes",
            "1 if a member votes, 0 for a learner",
            None,
            MetricType::Gauge,
        )?;
        for member in &status.members {
            let id = member.id.to_string();
            let labels = [("member", id.as_str())];
            let metric = votes.encode_family(&labels)?;
            ConstGauge::new(u64::from(member.voter)).encode(metric)?;
        }
        let help = "Entries that a member has in its log, as known to the leader";
        let mut entries = to.encode_descriptor("raft_member_entries", help, None, MetricType::Gauge)?;
        for member in &status.members {
            if let Some(known) = member.entries {
                let id = member.id.to_string();
                ConstGauge::new(known).encode(entries.encode_family(&[("member", id.as_str())])?)?;
            }
        }
        self.encode_producers(&mut to)?;
        expiry::encode(&mut to)?;
        let mut build =
            to.encode_descriptor("build_info", "Version of this program", None, MetricType::Gauge)?;
        let version = [("version", env!("CARGO_PKG_VERSION"))];
        ConstGauge::new(1_u64).encode(build.encode_family(&version)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster_state::Producer;

    fn leading() -> Status {
        Status {
            id: 1,
            leader: Some(1),
            quorum_ms: Some(3),
            ..Status::default()
        }
    }

    fn seen(status: &Status) -> Seen {
        Seen {
            status: status.clone(),
            ..Seen::default()
        }
    }

    async fn start() -> (SocketAddr, tokio::task::JoinHandle<()>) {
        let probes = HealthServer::bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let address = probes.address;
        (address, tokio::spawn(probes.serve_by(None, || seen(&leading()))))
    }

    async fn ask(address: SocketAddr, request: &[u8]) -> String {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(request).await.unwrap();
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await.unwrap();
        String::from_utf8(answer).unwrap()
    }

    fn code(head: &[u8], status: &Status) -> Option<&'static str> {
        Some(route(head, &|| seen(status))?.0)
    }

    #[test]
    fn a_member_is_ready_that_can_do_something() {
        let ready = b"GET /readyz HTTP/1.1\r\n\r\n";
        let of = |leader, quorum_ms| {
            let status = Status {
                leader,
                quorum_ms,
                ..leading()
            };
            (code(ready, &status), text(seen(&status)).unwrap())
        };
        for (leader, quorum_ms, is_ready) in [
            (Some(1), Some(QUORUM_SILENT_MAX_MS), true),
            (Some(1), Some(QUORUM_SILENT_MAX_MS + 1), false),
            (Some(1), None, true),
            (Some(2), None, true),
            (None, None, false),
        ] {
            let (code, text) = of(leader, quorum_ms);
            let expected = if is_ready {
                "200 OK"
            } else {
                "503 Service Unavailable"
            };
            assert_eq!(code, Some(expected));
            let line = format!("\nfilegrid_ready {}\n", u8::from(is_ready));
            assert!(text.contains(&line), "{text}");
        }
    }

    #[test]
    fn how_far_nodes_are_is_told_by_log() {
        let known = Producer {
            epoch: 1,
            applied: 12,
            as_of_ms: 40,
            rejected: 2,
            ..Producer::default()
        };
        let seen = Seen {
            producers: vec![ProducerInfo {
                node: 0xc0_ffee,
                log: 3,
                known,
                heard_ms: None,
            }],
            now_ms: 100,
            ..Seen::default()
        };
        let text = text(seen).unwrap();
        let labels = "{node=\"0000000000c0ffee\",log=\"3\"}";
        for (name, value) in [
            ("applied_changes", 12),
            ("lag_milliseconds", 60),
            ("rejected_changes", 2),
        ] {
            let line = format!("\nfilegrid_producer_{name}{labels} {value}\n");
            assert!(text.contains(&line), "{line} in {text}");
        }
        assert!(!text.contains("silent_milliseconds{"), "{text}");
    }

    #[test]
    fn what_is_no_such_request_is_refused() {
        for (head, expected) in [
            (&b"GET / HTTP/1.1\r\n\r\n"[..], Some("404 Not Found")),
            (b"GET /livez?x=1 HTTP/1.1\r\n\r\n", Some("200 OK")),
            (b"POST /livez HTTP/1.1\r\n\r\n", Some("405 Method Not Allowed")),
            (b"\0\0\r\n\r\n", Some("400 Bad Request")),
            (b"GET /livez HTTP/1.1\r\n", None),
        ] {
            assert_eq!(code(head, &leading()), expected, "{head:?}");
        }
    }

    #[tokio::test]
    async fn a_head_has_a_longest_length() {
        let (address, serving) = start().await;
        let start = b"GET /livez HTTP/1.1\r\nA: ";
        for (more, expected) in [(0, "HTTP/1.1 200 "), (1, "HTTP/1.1 431 ")] {
            let mut request = start.to_vec();
            request.resize(PROBE_HEAD_MAX_BYTES - 4 + more, b'a');
            request.extend_from_slice(b"\r\n\r\n");
            // The server stops reading a head at its maximum length.
            request.truncate(PROBE_HEAD_MAX_BYTES);
            let answer = ask(address, &request).await;
            assert!(answer.starts_with(expected), "{answer}");
        }
        let answer = ask(address, b"HEAD /livez HTTP/1.1\r\n\r\n").await;
        assert!(answer.ends_with("\r\n\r\n"), "{answer}");
        serving.abort();
    }

    #[tokio::test]
    async fn the_oldest_silent_connection_makes_room() {
        let (address, serving) = start().await;
        let mut idle = Vec::new();
        for _ in 0..PROBES_MAX_COUNT {
            idle.push(TcpStream::connect(address).await.unwrap());
        }
        let mut over = TcpStream::connect(address).await.unwrap();
        over.write_all(b"GET /livez HTTP/1.1\r\n\r\n").await.unwrap();
        assert_eq!(over.read(&mut [0]).await.unwrap(), 1);
        assert_eq!(idle[0].read(&mut [0]).await.unwrap(), 0);
        serving.abort();
    }

    #[tokio::test(start_paused = true)]
    async fn who_says_nothing_is_not_waited_for() {
        let (address, serving) = start().await;
        let mut silent = TcpStream::connect(address).await.unwrap();
        assert_eq!(silent.read(&mut [0]).await.unwrap(), 0);
        serving.abort();
    }
}
