//! `POST /ftpaccounts/import`: creates accounts from a spreadsheet, all or none.
//!
//! Names that exist already are skipped, so a client whose response was lost can send the file again.

mod sheet;

use std::collections::HashMap;
use std::rc::Rc;

use filegrid_auth::{Principal, RegistryWriter};
use filegrid_base::error::Error;
use filegrid_base::fair_queue::{Party, Slice};
use filegrid_common::registry::{Edit, NewAccount, Registry, RegistryCommand};
use filegrid_http::exchange::{Exchange, Response};
use filegrid_tree::AssociationId;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::Serialize;

use self::sheet::{LineFault, Row};
use super::checks::{Creator, check_new};
use super::membership::{TakenPaths, find_role};
use super::request::{AccountRequest, PENDING_HASH, unknown_password};
use crate::admin::{Admin, association_key, find_association};
use crate::folder_creator::new_folders;
use crate::grants::wait_for_history;
use crate::limits::{IMPORT_MAX_BYTES, IMPORTED_ACCOUNTS_MAX_BYTES};
use crate::request::query;
use crate::response::{problem_with_errors, to_json};
use crate::{Api, FolderCreator, shown_root};

/// Parameters of the route.
pub(crate) const IMPORT_QUERY: &[&str] = &["role", "dryRun"];

/// Passwords that wait for their hash at a time, so that the threads never idle.
const HASHES_COUNT: usize = 4;

#[derive(Default, Serialize)]
struct ImportJson {
    created: Vec<CreatedJson>,
    skipped: Vec<SkippedJson>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct CreatedJson {
    line: usize,
    /// Null in a dry run.
    id: Option<u64>,
    username: String,
    login: String,
    role: String,
    chroot: String,
    awaits_invitation: bool,
}

#[derive(Serialize)]
struct SkippedJson {
    line: usize,
    username: String,
}

/// Account that has passed all checks.
struct PlannedAccount {
    account: NewAccount,
    /// Password in the clear.
    password: Option<String>,
}

/// Import of one file.
struct Import<'a> {
    registrar: &'a RegistryWriter,
    association: AssociationId,
    /// `None` for the operator.
    caller: Option<&'a Principal>,
    accounts: Vec<PlannedAccount>,
    /// Size of those accounts as JSON.
    accounts_bytes: usize,
    result: ImportJson,
    faults: Vec<LineFault>,
}

impl<'a> Import<'a> {
    /// Reads and checks the file, and creates its accounts unless it is faulty or the request is a dry run.
    async fn run(
        registrar: &'a RegistryWriter,
        folders: &FolderCreator,
        association: AssociationId,
        caller: Option<&'a Principal>,
        exchange: &mut Exchange,
    ) -> Result<Result<ImportJson, Response>, Error> {
        let is_dry_run = query::flag(exchange.head(), "dryRun")?;
        let role = query::last(exchange.head(), "role")?.filter(|name| !name.is_empty());
        let body = exchange.read_body(IMPORT_MAX_BYTES).await?;
        let mut import = Self {
            registrar,
            association,
            caller,
            accounts: Vec::new(),
            accounts_bytes: 0,
            result: ImportJson::default(),
            faults: Vec::new(),
        };
        let registry = registrar.current();
        role.as_ref()
            .map(|name| find_role(&registry, association, name))
            .transpose()?;
        match sheet::parse(&body) {
            Ok(sheet) => {
                import.faults = sheet.faults;
                import
                    .plan(&registry, exchange, sheet.rows, role.as_deref())
                    .await?;
            }
            Err(fault) => import.faults.push(fault),
        }
        import.faults.sort_by_key(|fault| fault.line);
        if let Some(LineFault { line, detail }) = import.faults.first() {
            let error = Error::BadRequest(match import.faults.len() {
                1 => format!("line {line}: {detail}"),
                count => format!("the file has {count} faults, the first in line {line}: {detail}"),
            });
            return problem_with_errors(exchange, error, &import.faults).map(Err);
        }
        if !is_dry_run && !import.accounts.is_empty() {
            import.commit(folders, exchange).await?;
        }
        Ok(Ok(import.result))
    }

    async fn plan(
        &mut self,
        registry: &Registry,
        exchange: &Exchange,
        rows: Vec<Row>,
        default_role: Option<&str>,
    ) -> Result<(), Error> {
        let mut creator = Creator {
            caller: self.caller,
            author: exchange.author(),
            taken: TakenPaths::new(registry, self.association),
        };
        let mut planned = registry.clone();
        let mut first_lines = HashMap::new();
        let mut slice = Slice::first();
        for mut row in rows {
            slice.renew(Party::Association(self.association)).await;
            let line = row.line;
            row.role = row.role.or(default_role.map(str::to_owned));
            let first_line = row
                .username
                .as_ref()
                .map(|name| *first_lines.entry(name.to_lowercase()).or_insert(line));
            let added = match first_line {
                None => Err(Error::BadRequest("the username is empty".to_owned())),
                Some(first) if first < line => {
                    Err(Error::BadRequest(format!("line {first} has the same username")))
                }
                Some(_) => self.add(&mut creator, &mut planned, row),
            };
            match added {
                Err(error) if matches!(error.plain(), Error::BadRequest(_) | Error::Conflict(_)) => {
                    let detail = error.to_string();
                    self.faults.push(LineFault { line, detail });
                }
                other => other?,
            }
            if self.accounts_bytes > IMPORTED_ACCOUNTS_MAX_BYTES {
                let detail =
                    "the accounts are too large for one import; split the file before this line".to_owned();
                self.faults.push(LineFault { line, detail });
                break;
            }
        }
        Ok(())
    }

    /// Checks a row as the request for one account, after the rows before it.
    fn add(&mut self, creator: &mut Creator<'_>, planned: &mut Registry, row: Row) -> Result<(), Error> {
        let association = self.association;
        let line = row.line;
        let username = row.username.unwrap_or_default();
        let state = planned.association_state(association);
        if state.is_some_and(|state| state.account_named(&username).is_some()) {
            self.result.skipped.push(SkippedJson { line, username });
            return Ok(());
        }
        let missing =
            || Error::BadRequest("the row has no role; choose one for the file, or add a column".to_owned());
        let role = find_role(planned, association, &row.role.ok_or_else(missing)?)?.name;
        let awaits_invitation = row.password.is_none() && row.rsa_key.is_none();
        let mut request = AccountRequest::default();
        request.username = Some(username.clone());
        request.role = Some(Some(role.clone()));
        request.email = Some(row.email);
        request.description = row.description;
        request.chroot = row.chroot;
        request.password = Some(row.password);
        request.rsa_key = Some(row.rsa_key);
        self.caller
            .map(|caller| check_new(caller, &mut request))
            .transpose()?;
        let password = request.take_password(planned, association)?.apply_to(None);
        let hash = if password.is_some() || awaits_invitation {
            Edit::Set(PENDING_HASH.to_owned())
        } else {
            Edit::Clear
        };
        let account = creator.plan(request, hash, None)?;
        planned.apply(&RegistryCommand::CreateAccount {
            association,
            account: account.clone(),
        })?;
        creator.taken.add_root(&account);
        let shown = self.caller.and_then(|caller| shown_root(caller, &account.chroot));
        self.result.created.push(CreatedJson {
            line,
            id: None,
            login: planned.login_of(association, &username),
            username,
            role,
            chroot: shown.unwrap_or_else(|| account.chroot.clone()),
            awaits_invitation,
        });
        self.accounts_bytes += to_json(&account)?.len();
        self.accounts.push(PlannedAccount { account, password });
        Ok(())
    }

    async fn commit(&mut self, folders: &FolderCreator, exchange: &Exchange) -> Result<(), Error> {
        let registrar = self.registrar;
        let association = self.association;
        // Nobody knows this password, so all accounts that await an invitation can share its slow hash.
        let unknown = registrar.hash(association, unknown_password()?).await?;
        let create = async |PlannedAccount {
                                mut account,
                                password,
                            }| {
            account.password_hash = match password {
                Some(password) => Some(registrar.hash(association, password).await?),
                None => account.password_hash.map(|_| unknown.clone()),
            };
            Ok::<_, Error>(RegistryCommand::CreateAccount { association, account })
        };
        let accounts = stream::iter(std::mem::take(&mut self.accounts));
        let commands: Vec<_> = accounts.map(&create).buffered(HASHES_COUNT).try_collect().await?;
        wait_for_history(registrar, association, commands.len()).await;
        // The hashes take long enough for the caller to lose its rights.
        let files = self.caller.map(|_| exchange.files()).transpose()?;
        files.as_ref().map(|files| files.require_any(&[])).transpose()?;
        registrar
            .submit(RegistryCommand::batch(exchange.author(), association, commands))
            .await?;
        let registry = registrar.current();
        let mut paths = Vec::new();
        for created in &mut self.result.created {
            let state = registry.association_state(association);
            if let Some(account) = state.and_then(|state| state.account_named(&created.username)) {
                created.id = Some(account.id);
                paths.extend(new_folders(None, account));
            }
        }
        folders.create(association, paths, files.as_ref()).await;
        Ok(())
    }
}

impl Api {
    pub(crate) async fn import_accounts(
        &self,
        exchange: &mut Exchange,
        caller: Rc<Principal>,
    ) -> Result<(), Error> {
        let folders = self.admin.folder_creator();
        match Import::run(
            &self.registrar,
            &folders,
            caller.association,
            Some(&caller),
            exchange,
        )
        .await?
        {
            Ok(result) => self.send_list(exchange, &result).await,
            Err(refusal) => self.send_problem(exchange, refusal).await,
        }
    }
}

impl Admin {
    pub(crate) async fn import_accounts(&self, exchange: &mut Exchange) -> Result<(), Error> {
        let association = association_key(exchange)?;
        find_association(&self.registrar.current(), association)?;
        match Import::run(
            &self.registrar,
            &self.folder_creator(),
            association,
            None,
            exchange,
        )
        .await?
        {
            Ok(result) => self.json_of(exchange, &result).await,
            Err(refusal) => exchange.reply(refusal).await,
        }
    }
}
