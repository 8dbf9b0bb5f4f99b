//! nginx with its module for `PUT`.
//!
//! It keeps 1 MiB of an upload in memory, which is faster than the default buffer.

use loadtest::run_config::Directories;

use super::process::{Process, configuration, free_address};
use super::programs::Program;
use super::{Endpoint, FILES, Install, PEER, RunningServer, ServerEnvironment, ServerKind, Service};

pub(super) fn kind() -> ServerKind {
    ServerKind {
        name: "nginx",
        speaks: &[Service::Http, Service::Https],
        install: Install::Unpack(&["nginx"]),
        version: || Program::find("nginx")?.version(&["-v"]),
        start,
        ..PEER
    }
}

fn start(place: &ServerEnvironment) -> Result<RunningServer, String> {
    let files = place.files()?;
    let (http, https) = (free_address()?, free_address()?);
    let directory = place.directory.display();
    let user = if rustix::process::geteuid().is_root() {
        "user root;"
    } else {
        ""
    };
    let settings = format!(
        "{user} daemon off; worker_processes auto; pid {directory}/pid; error_log {directory}/log;\n\
         worker_rlimit_nofile 16384; events {{ worker_connections 4096; }}\n\
         http {{\n\
         access_log {directory}/access.log combined buffer=64k flush=1s; open_file_cache max=4096;\n\
         sendfile on; tcp_nopush on; keepalive_requests 10000000; \
         client_max_body_size 0;\n\
         client_body_buffer_size 1m; client_body_temp_path {directory}/bodies;\n\
         proxy_temp_path {directory}/t1; fastcgi_temp_path {directory}/t2; uwsgi_temp_path {directory}/t3; \
         scgi_temp_path {directory}/t4;\n\
         server {{ listen {http}; listen {https} ssl; ssl_certificate {}; ssl_certificate_key {};\n\
         location / {{ root {}; dav_methods PUT DELETE MKCOL; create_full_put_path on; }} }}\n\
         }}\n",
        place.certificate.display(),
        place.key.display(),
        files.display()
    );
    let settings = configuration(&place.directory, "nginx.conf", &settings)?;
    let mut command = Program::need("nginx")?.command();
    let mut process = Process::start(
        // Errors before the configuration is read go to the server's log too, not to a system file.
        command.arg("-e").arg("stderr").arg("-c").arg(settings),
        &place.directory,
    )?;
    process.wait_for_port(http)?;
    let access = place.http(Directories::Implied);
    let doors = vec![
        Endpoint::new(Service::Http, &format!("http://{http}"), access.clone(), FILES)?,
        Endpoint::new(Service::Https, &format!("https://{https}"), access, FILES)?,
    ];
    Ok(RunningServer::new(process, doors, Some(files)))
}
