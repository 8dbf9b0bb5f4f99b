//! Tests of the harness itself.

use std::net::TcpListener;
use std::process::{Command, Output};

use filegrid_harness::process::{assert_success, run};
use filegrid_harness::{Patience, Server, poll, ports, watchdog};

/// Variable that tells a test that [`run_again`] has started it.
const IS_CHILD: &str = "SELFTEST_IS_CHILD";

/// Runs the current test in another process.
fn run_again(variables: &[(&str, &str)]) -> Output {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", std::thread::current().name().unwrap()]);
    command.args(["--include-ignored", "--nocapture"]);
    run(command.env(IS_CHILD, "1").envs(variables.iter().copied()))
}

/// Returns the numbers that [`run_again`] has printed after a word.
fn numbers_after(word: &str, printed: &str) -> Vec<u32> {
    let rests = printed.split(word).skip(1);
    let numbers = rests.map(|rest| rest.split_whitespace().next().unwrap().parse());
    numbers.map(Result::unwrap).collect()
}

#[test]
#[ignore = "slow"]
fn no_other_process_gets_reserved_ports() {
    if std::env::var_os(IS_CHILD).is_some() {
        // Each search begins at the next range, so these searches pass all ranges.
        for _ in 0..1400 {
            println!("reserved: {}", std::thread::spawn(ports::reserve).join().unwrap());
        }
        return;
    }
    let own = ports::reserve();
    let others = numbers_after("reserved:", &assert_success(&run_again(&[])));
    assert_eq!(others.len(), 1400);
    let is_apart = |first: &u32| first.abs_diff(own.into()) >= ports::RANGE_COUNT.into();
    assert!(others.iter().all(is_apart), "{own} is in {others:?}");
    TcpListener::bind(("127.0.0.1", own)).unwrap();
}

#[test]
#[should_panic(expected = "gave up after 1s: attempt 3")]
fn a_poll_that_gives_up_shows_the_last_value() {
    let mut numbers = 1..;
    Patience::new(500, 1).poll(|| Err::<(), _>(format!("attempt {}", numbers.next().unwrap())));
}

#[test]
#[ignore = "slow"]
fn a_test_that_hangs_is_named_and_its_processes_are_killed() {
    if std::env::var_os(IS_CHILD).is_some() {
        // The timeout begins only with the first call of the harness on the test's own thread.
        let server = std::thread::spawn(Server::start).join().unwrap();
        println!("node: {}", server.pid());
        watchdog::watch();
        loop {
            std::thread::park();
        }
    }
    let directory = tempfile::tempdir().unwrap();
    let temporary = ("TMPDIR", directory.path().to_str().unwrap());
    let output = run_again(&[(watchdog::TIMEOUT_VARIABLE, "1"), temporary]);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(101), "{errors}");
    assert!(errors.contains("are_killed has not ended after 1 s"), "{errors}");
    let pid = numbers_after("node:", &String::from_utf8_lossy(&output.stdout))[0];
    // A process that nobody has waited for has no program.
    poll(|| std::fs::read_link(format!("/proc/{pid}/exe")).is_err());
}
