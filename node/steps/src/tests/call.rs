//! Tests of `call`, with a program that sends prepared responses.

use std::collections::HashMap;

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::*;

const PASS: &str = "HTTP/1.1 204 No Content\r\n\r\n";

struct Program(TcpListener);

struct Call {
    fields: HashMap<String, String>,
    body: Vec<u8>,
}

impl Program {
    async fn start() -> Self {
        Self(TcpListener::bind("127.0.0.1:0").await.unwrap())
    }

    fn step(&self) -> Value {
        json!({"kind": "call", "url": format!("http://{}/check", self.0.local_addr().unwrap()), "maxBytes": 8})
    }

    async fn accept(&self) -> (Call, BufReader<TcpStream>) {
        let mut lines = BufReader::new(self.0.accept().await.unwrap().0).lines();
        assert_eq!(lines.next_line().await.unwrap().unwrap(), "POST /check HTTP/1.1");
        let mut fields = HashMap::new();
        while let Some((name, value)) = lines.next_line().await.unwrap().unwrap().split_once(": ") {
            fields.insert(name.to_owned(), value.to_owned());
        }
        let (mut stream, mut body) = (
            lines.into_inner(),
            vec![0; fields["content-length"].parse().unwrap()],
        );
        stream.read_exact(&mut body).await.unwrap();
        (Call { fields, body }, stream)
    }

    /// Runs the step, and sends one response for each file.
    async fn run(
        &self,
        site: &Site,
        files: &[(&str, &[u8])],
        responses: &[&str],
    ) -> (Result<Files, StepError>, Vec<Call>) {
        let serve = async {
            let mut calls = Vec::new();
            for response in responses {
                let (call, mut stream) = self.accept().await;
                stream.write_all(response.as_bytes()).await.unwrap();
                calls.push(call);
            }
            calls
        };
        let step = self.step();
        tokio::join!(site.run(&step, files), serve)
    }
}

#[tokio::test]
async fn a_program_passes_or_converts_each_file() {
    let (site, program, large) = (Site::new(), Program::start().await, sample(2_500_000));
    let inputs: [(_, &[u8]); _] = [("a b.csv", b"hello"), ("d/Größe\"", &large), ("empty", b"")];
    let responses = [
        "HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\none",
        PASS,
        "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nth\r\n3\r\nree\r\n0\r\n\r\n",
    ];
    let (results, calls) = program.run(&site, &inputs, &responses).await;
    assert!(results.unwrap() == files(&[("a b.csv", b"one"), inputs[1], ("empty", b"three")]));
    assert!(
        calls
            .iter()
            .zip(inputs)
            .all(|(call, (_, content))| call.body == content)
    );
    let field = |call: usize, name: &str| calls[call].fields[name].as_str();
    assert_eq!(
        field(0, "content-disposition"),
        "attachment; filename=\"a b.csv\""
    );
    assert_eq!(
        field(1, "content-disposition"),
        "attachment; filename*=UTF-8''Gr%C3%B6%C3%9Fe%22"
    );
    assert_eq!(
        field(0, "content-digest"),
        "sha-256=:LPJNul+wow4m6DsqxbninhsWHlwfp0JecwQzYpOLmCQ=:"
    );
    let signed = ["webhook-id", "webhook-timestamp", "content-digest"]
        .map(|name| field(0, name))
        .join(".");
    let key = hmac::Key::new(hmac::HMAC_SHA256, &STANDARD.decode(&SECRET[6..]).unwrap());
    let signature = STANDARD.encode(hmac::sign(&key, signed.as_bytes()));
    assert_eq!(field(0, "webhook-signature"), format!("v1,{signature}"));
    // Each file has an ID of its own, and keeps it in the next attempt.
    let (_, again) = program.run(&site, &inputs[2..], &[PASS]).await;
    assert_eq!(again[0].fields["webhook-id"], field(2, "webhook-id"));
    assert!(field(0, "webhook-id").starts_with("17-2-") && field(0, "webhook-id") != field(2, "webhook-id"));
}

#[tokio::test]
async fn only_a_refusal_or_a_long_reply_fails_for_good() {
    let (site, program) = (Site::new(), Program::start().await);
    for (response, is_permanent, reason) in [
        (
            "HTTP/1.1 422 No\r\n\r\nline 3: no IBAN\n",
            true,
            "\"a\": the program has refused it: line 3: no IBAN",
        ),
        ("HTTP/1.1 200 OK\r\n\r\n123456789", true, "more than 8 bytes"),
        (
            "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n123",
            false,
            "the call has failed",
        ),
        ("HTTP/1.1 201 Created\r\n\r\n", false, "replied 201"),
        (
            "HTTP/1.1 307 Moved\r\nLocation: /check\r\n\r\n",
            false,
            "replied 307",
        ),
        (
            "HTTP/1.1 400 Bad\r\n\r\nwrong signature",
            false,
            "wrong signature",
        ),
        ("", false, "the call has failed"),
    ] {
        assert_fails(
            program.run(&site, &[("a", b"1")], &[response]).await.0,
            is_permanent,
            reason,
        );
    }
    let closed =
        Site::with(|options| options.allowed = AllowedNetworks::parse("webhook_networks", &[]).unwrap());
    assert_fails(
        program.run(&closed, &[("a", b"1")], &[]).await.0,
        false,
        "does not allow its network",
    );
}

#[tokio::test]
async fn a_program_may_be_silent_for_its_timeout() {
    let (site, program) = (Site::new(), Program::start().await);
    let mut step = program.step();
    step["timeoutSeconds"] = 900.into();
    for silence_s in [600, 901] {
        let serve = async {
            let (_, mut stream) = program.accept().await;
            tokio::time::pause();
            tokio::time::sleep(Duration::from_secs(silence_s)).await;
            tokio::time::resume();
            let _ = stream.write_all(PASS.as_bytes()).await;
        };
        let (result, ()) = tokio::join!(site.run(&step, &[("a", b"1")]), serve);
        match silence_s {
            600 => assert_eq!(result.unwrap(), files(&[("a", b"1")])),
            _ => assert_fails(result, false, "stopped responding"),
        }
    }
}

#[tokio::test]
async fn a_dropped_call_closes_its_connection() {
    let (site, program) = (Site::new(), Program::start().await);
    let step = program.step();
    let (_, mut stream) = tokio::select! {
        _ = site.run(&step, &[("a", b"1")]) => panic!(),
        accepted = program.accept() => accepted,
    };
    let read = tokio::time::timeout(Duration::from_secs(50), stream.read(&mut [0])).await;
    assert_eq!(read.unwrap().unwrap(), 0);
}

#[tokio::test]
async fn an_empty_reply_fails_only_on_request() {
    const EMPTY: &str = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";
    let (site, program) = (Site::new(), Program::start().await);
    let (results, _) = program.run(&site, &[("a", b"1")], &[EMPTY]).await;
    assert_eq!(results.unwrap(), files(&[("a", b"")]));
    let mut strict = program.step();
    strict["failIfEmpty"] = true.into();
    let inputs: [(_, &[u8]); _] = [("empty", b""), ("passed", b"1"), ("lost", b"1")];
    let serve = async {
        for response in [EMPTY, PASS, EMPTY] {
            let (_, mut stream) = program.accept().await;
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    };
    let (results, ()) = tokio::join!(site.run(&strict, &inputs), serve);
    assert_fails(
        results,
        true,
        "\"lost\": the program has replied 200 without content",
    );
}
