mod cluster;
mod forwarding;
pub(crate) mod hosts;
mod install;
mod leader_changes;
pub(crate) mod machine;
pub(crate) mod net;
pub(crate) mod play;
mod scenario;
mod simulation;
mod slow_links;
mod suite;

pub(crate) use self::cluster::Nothing;
