//! Load generator for REST, FTP and SFTP.
//!
//! A run creates its own directory, prepares files, sends requests over many connections, counts them, deletes its
//! files and reports the results. Modules import only from their own row and those below:
//!
//! | | |
//! |---|---|
//! | `command` | the program: options in, reports and exit status out |
//! | `report/` | reports as text, JSON and HTML |
//! | `run`, `threads`, `worker`, `phase` | connections, and the phases that they run together |
//! | `connect`, `session` | one client interface for all protocols |
//! | `rest/` over `http/`, `ftp/`, `sftp/` | one client per protocol, over `stream` and `tls` |
//! | `run_config`, `cli` | the checked configuration, and the command-line options |
//! | `thresholds`, `results`, `resource_usage`, `counters` | measurements, and the limits that they must meet |
//! | `schedule`, `timer`, `request_timeout`, `progress` | start times of requests, timeouts, the progress line |
//! | `target`, `profile`, `files`, `sizes`, `payload` | the workload: servers, operations, files and their content |
//! | `failure`, `units`, `prng`, `process`, `clock`, `limits` | basics that all modules use |
//!
//! Each thread has its own runtime and connections, and the clients are our own, because an HTTP library would take
//! more CPU time than the node that it measures.

pub mod cli;
pub mod clock;
pub mod command;
pub mod connect;
pub mod counters;
pub mod failure;
pub mod files;
pub mod ftp;
pub mod http;
pub mod limits;
pub mod payload;
pub mod phase;
pub mod prng;
pub mod process;
pub mod profile;
pub mod progress;
pub mod report;
pub mod request_timeout;
pub mod resource_usage;
pub mod rest;
pub mod results;
pub mod run;
pub mod run_config;
pub mod schedule;
pub mod session;
pub mod sftp;
pub mod sizes;
pub mod stream;
pub mod target;
pub mod threads;
pub mod thresholds;
pub mod timer;
pub mod tls;
pub mod units;
pub mod worker;
