//! `COPY` and `MOVE`.

use filegrid_auth::Scope;
use filegrid_base::error::Error;
use filegrid_http::exchange::{Exchange, ResponseHead};
use filegrid_tree::{Command, Precondition, Row, TreeError, TreePath};

use super::headers::{Depth, may_overwrite, text};
use super::{DavRequest, missing_parent, url};

/// Copy or move whose conditions hold.
struct Transfer {
    /// Row of the original.
    row: Row,
    /// State that the original must still have.
    base: Precondition,
    /// New path.
    to: TreePath,
    /// True if the request replaces an entry.
    replaces: bool,
}

impl Transfer {
    fn head(&self) -> ResponseHead {
        ResponseHead::new(if self.replaces { 204 } else { 201 })
    }
}

impl DavRequest<'_> {
    pub(super) async fn move_entry(&self, exchange: &mut Exchange) -> Result<(), Error> {
        self.require(Scope::FileRename)?;
        let transfer = self.check_transfer(exchange).await?;
        self.check_locks(&self.path, true, true)?;
        let (from, to) = (self.path.clone(), transfer.to.clone());
        let command = if transfer.replaces {
            Command::MoveOver { from, to }
        } else {
            Command::Move {
                moves: vec![(from, to)],
                replace: false,
            }
        };
        let change = self.change_if(transfer.base, command).await;
        let change = change.map_err(missing_parent)?;
        // Locks do not move with their entries.
        self.end_locks(&self.path, true).await;
        self.end_locks(&transfer.to, false).await;
        self.changed(exchange, transfer.head(), &change).await
    }

    pub(super) async fn copy(&self, exchange: &mut Exchange) -> Result<(), Error> {
        self.require(Scope::FileCreate)?;
        self.require(Scope::FileRead)?;
        let transfer = self.check_transfer(exchange).await?;
        let is_deep = match Depth::of(exchange.head())? {
            Depth::Infinity => true,
            Depth::Zero => matches!(transfer.row, Row::File(_)),
            Depth::One => return Err(Error::BadRequest("Depth must be 0 or infinity".to_owned())),
        };
        let command = Command::Copy {
            copies: vec![(self.path.clone(), transfer.to.clone())],
            is_deep,
            replace: transfer.replaces,
            staging: None,
        };
        let change = self.change_if(transfer.base, command).await;
        let change = change.map_err(missing_parent)?;
        self.end_locks(&transfer.to, false).await;
        self.changed(exchange, transfer.head(), &change).await
    }

    /// Checks the conditions and the destination of a copy or move.
    async fn check_transfer(&self, exchange: &mut Exchange) -> Result<Transfer, Error> {
        // A version that appears while the conditions are checked must not be copied or moved.
        let row = self.existing(&self.path)?;
        self.check_conditions().await?;
        let url = text(exchange.head(), "destination");
        let url = url.ok_or_else(|| Error::BadRequest("the field Destination is missing".to_owned()))?;
        let path = url::parse_url(url).map_err(|error| match error {
            Error::NotFound(_) => Error::Forbidden("the Destination is not on this server".to_owned()),
            other => other,
        })?;
        let to = self.files.path(&path)?;
        exchange.log().to = to.to_string();
        let row = row.ok_or_else(|| TreeError::NotFound(self.path.to_string()))?;
        let base = self.required_state(exchange.head(), Some(&row))?;
        if to == self.path {
            let detail = "the Destination is the entry itself";
            return Err(Error::Forbidden(detail.to_owned()));
        }
        self.files.check_not_root(&to)?;
        let replaces = self.existing(&to)?.is_some();
        if replaces && !may_overwrite(exchange.head()) {
            return Err(Error::PreconditionFailed);
        }
        if replaces {
            self.require(Scope::FileDelete)?;
        }
        self.check_locks(&to, !replaces, replaces)?;
        Ok(Transfer {
            row,
            base,
            to,
            replaces,
        })
    }
}
