//! Ways of signed links. A link never replaces a file.

use crate::matrix::way::Condition::Absent;
use crate::matrix::way::Login::{NamedLink, SignedLink};
use crate::matrix::way::Way;

pub(crate) const PUT: Way = Way::upload(NamedLink, |client, job| client.http().put("", &[], job))
    .only_if(&[Absent])
    .covers(&["PUT /l/{link}"]);

pub(crate) const FORM: Way = Way::upload(SignedLink, |client, job| client.http().form("", None, job))
    .only_if(&[Absent])
    .covers(&["POST /l/{link}", "POST /api/links"]);

pub(crate) const TUS: Way = Way::tus(SignedLink, |client, job| client.http().tus("", job));

pub(crate) const TUS_PARTS: Way =
    Way::tus(SignedLink, |client, job| client.http().tus_part("", job)).without_path();

pub(crate) const DOWNLOAD: Way =
    Way::download(SignedLink, |client, _| client.http().download("")).covers(&["GET /l/{link}"]);

pub(crate) const ZIP: Way = Way::zip(SignedLink, |client, _| client.http().download(""));
