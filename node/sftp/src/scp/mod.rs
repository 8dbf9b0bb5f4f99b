//! Original SCP protocol, used by `scp -O` and by clients older than OpenSSH 9.

mod braces;
mod channel_io;
pub mod command;
mod sink;
mod source;

use std::rc::Rc;
use std::sync::Arc;

use self::channel_io::{Pipe, Stop};
use self::command::{Scp, Way};
use super::queued_request::RequestReceiver;
use super::session::Session;

/// Serves a channel until its end.
pub(super) async fn serve(session: &mut Session, requests: RequestReceiver, scp: &Scp) {
    let (outlet, flow) = (Rc::clone(&session.outlet), Arc::clone(&session.flow));
    let mut pipe = Pipe::new(requests, outlet, flow, session.files.path_mask());
    let done = match scp.way {
        Way::In => sink::sink(session, &mut pipe, scp).await,
        Way::Out => source::source(session, &mut pipe, scp).await,
    };
    if let Err(Stop::Say(text)) = &done {
        pipe.send_trouble(text, true);
    }
    if done.is_err() || pipe.troubled {
        session.outlet.fails();
    }
}
