//! The table: a row for each way to the files, a column for each promise.
//!
//! `X` is a cell that is tested. Any other word is the reason why the promise does not apply to the way. A row with
//! too few cells does not compile.
//!
//! To add a row:
//!
//! 1. Declare a `Way` in the file of its protocol in `ways`: its verb, its login, the operations that it covers, and a
//!    function that sends them. That function returns a refusal as an error, and asserts nothing.
//! 2. Add its line to the table, with `X` or a reason in each column.
//!
//! A new promise needs a variant of `Column`, a cell in each row, and a test in `promises`.

use super::way::Way;
use super::ways::{browser, dav, flow, ftp, link, login, operator, rest, scp, sftp, share};

/// Promise of the server, in the order of the cells of a row. Each has its test in `promises`.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Column {
    Root,
    Rights,
    WriteOnly,
    Revocation,
    Quota,
    Memory,
    Turn,
    BreakOff,
    Conditions,
    Event,
    Time,
    Names,
    Bandwidth,
    Log,
    History,
    Secrets,
    Folders,
}

/// Decision on one promise for one way.
#[derive(Clone, Copy)]
pub(crate) enum Plan {
    Test,
    Skip(&'static str),
}

/// Way with its name and its cells.
pub(crate) struct Row {
    pub(crate) name: &'static str,
    pub(crate) way: &'static Way,
    pub(crate) cells: [Plan; Column::Folders as usize + 1],
}

const X: Plan = Plan::Test;
const FIXED: Plan = Plan::Skip("it keeps only buffers of a fixed size, whatever the client sends");
const FORM: Plan = Plan::Skip("the tool cannot be paused, and sends forms, which have their own row");
const JOB: Plan = Plan::Skip("a job has no client; `flows` tests the events that record its work");
const NOADD: Plan = Plan::Skip("it adds neither bytes nor entries");
const NOIF: Plan = Plan::Skip("the protocol has no condition for it");
const NOLOG: Plan = Plan::Skip("FTP and SFTP sessions log their transfers and changes, not each lookup");
const NOTIM: Plan = Plan::Skip("it neither sends, shows nor keeps a modification time");
const OPER: Plan =
    Plan::Skip("the operator has no root, scopes or limits, and is no user of the association");
const PAGED: Plan = Plan::Skip("each request reads one short page");
const READ: Plan = Plan::Skip("it commits nothing");
const STEP: Plan = Plan::Skip("it is one short request, without a transfer");
const WHOLE: Plan = Plan::Skip("a job needs its rights on the whole root of its owner; `logins` tests that");

macro_rules! rows {
    ($($module:ident::$way:ident $($cell:ident)*;)*) => {
        &[$(Row {
            name: concat!(stringify!($module), "::", stringify!($way)),
            way: &$module::$way,
            cells: [$($cell),*],
        }),*]
    };
}

pub(crate) const TABLE: &[Row] = rows! {
    //                  root rig- write revo- quota mem-  turn  break cond- ev- time  na- band- log   his- se-  fol-
    //                       hts  only  ked         ory         off   ition ent       mes width       tory cret ders
    rest::FORM          X    X    X     X     X     X     X     X     X     X   X     X   X     X     X    X    X;
    rest::TUS           X    X    X     X     X     FIXED X     X     X     X   X     X   X     X     X    X    X;
    rest::TUS_PARTS     X    X    X     X     X     FIXED X     X     X     X   X     X   X     X     X    X    X;
    rest::DOWNLOAD      X    X    X     X     NOADD FIXED X     X     READ  X   X     X   X     X     X    X    X;
    rest::RECALL        X    X    X     X     X     FIXED X     X     READ  X   X     X   X     X     X    X    X;
    rest::ZIP           X    X    X     X     NOADD X     X     X     READ  X   X     X   X     X     X    X    X;
    rest::LIST_FILES    X    X    X     X     NOADD X     X     STEP  READ  X   X     X   STEP  X     X    X    X;
    rest::LIST_DIRS     X    X    X     X     NOADD X     X     STEP  READ  X   NOTIM X   STEP  X     X    X    X;
    rest::LIST_ENTRIES  X    X    X     X     NOADD X     X     STEP  READ  X   X     X   STEP  X     X    X    X;
    rest::LIST_TREE     X    X    X     X     NOADD X     X     STEP  READ  X   X     X   STEP  X     X    X    X;
    rest::EVENTS        X    X    X     X     NOADD FIXED X     STEP  READ  X   NOTIM X   STEP  X     X    X    X;
    rest::MKDIR         X    X    X     X     X     X     STEP  STEP  NOIF  X   NOTIM X   STEP  X     X    X    X;
    rest::COPY          X    X    X     X     X     X     X     STEP  X     X   X     X   STEP  X     X    X    X;
    rest::MOVE          X    X    X     X     NOADD X     STEP  STEP  X     X   X     X   STEP  X     X    X    X;
    rest::DELETE        X    X    X     X     NOADD X     STEP  STEP  X     X   NOTIM X   STEP  X     X    X    X;
    rest::LIST_BIN      X    X    X     X     NOADD FIXED PAGED STEP  READ  X   NOTIM X   STEP  X     X    X    X;
    rest::RESTORE       X    X    X     X     X     X     STEP  STEP  X     X   X     X   STEP  X     X    X    X;
    rest::PURGE         X    X    X     X     NOADD FIXED STEP  STEP  NOIF  X   NOTIM X   STEP  X     X    X    X;
    rest::EMPTY_BIN     X    X    X     X     NOADD FIXED STEP  STEP  NOIF  X   NOTIM X   STEP  X     X    X    X;

    browser::FORM       X    X    X     X     X     X     X     X     X     X   X     X   X     X     X    X    X;
    browser::TUS        X    X    X     X     X     FIXED X     X     X     X   X     X   X     X     X    X    X;
    browser::DOWNLOAD   X    X    X     X     NOADD FIXED X     X     READ  X   X     X   X     X     X    X    X;

    link::PUT           X    X    X     X     X     FIXED X     X     X     X   NOTIM X   X     X     X    X    X;
    link::FORM          X    X    X     X     X     X     X     X     X     X   NOTIM X   X     X     X    X    X;
    link::TUS           X    X    X     X     X     FIXED X     X     X     X   NOTIM X   X     X     X    X    X;
    link::TUS_PARTS     X    X    X     X     X     FIXED X     X     X     X   NOTIM X   X     X     X    X    X;
    link::DOWNLOAD      X    X    X     X     NOADD FIXED X     X     READ  X   X     X   X     X     X    X    X;
    link::ZIP           X    X    X     X     NOADD FIXED X     X     READ  X   X     X   X     X     X    X    X;

    share::PUT          X    X    X     X     X     FIXED X     X     X     X   NOTIM X   X     X     X    X    X;
    share::FORM         X    X    X     X     X     X     X     X     X     X   NOTIM X   X     X     X    X    X;
    share::TUS          X    X    X     X     X     FIXED X     X     X     X   NOTIM X   X     X     X    X    X;
    share::TUS_PARTS    X    X    X     X     X     FIXED X     X     X     X   NOTIM X   X     X     X    X    X;
    share::DOWNLOAD     X    X    X     X     NOADD FIXED X     X     READ  X   X     X   X     X     X    X    X;
    share::ZIP          X    X    X     X     NOADD FIXED X     X     READ  X   X     X   X     X     X    X    X;
    share::LIST         X    X    X     X     NOADD FIXED X     STEP  READ  X   X     X   STEP  X     X    X    X;
    share::MKDIR        X    X    X     X     X     X     STEP  STEP  NOIF  X   NOTIM X   STEP  X     X    X    X;

    //                  root rig- write revo- quota mem-  turn  break cond- ev- time  na- band- log   his- se-  fol-
    //                       hts  only  ked         ory         off   ition ent       mes width       tory cret ders
    dav::PUT            X    X    X     X     X     FIXED X     X     X     X   X     X   X     X     X    X    X;
    dav::GET            X    X    X     X     NOADD FIXED X     X     READ  X   X     X   X     X     X    X    X;
    dav::PROPFIND       X    X    X     X     NOADD X     X     STEP  READ  X   X     X   STEP  X     X    X    X;
    dav::PROPPATCH      X    X    X     X     NOADD X     STEP  STEP  X     X   X     X   STEP  X     X    X    X;
    dav::MKCOL          X    X    X     X     X     FIXED STEP  STEP  X     X   NOTIM X   STEP  X     X    X    X;
    dav::LOCK           X    X    X     X     X     X     STEP  STEP  NOIF  X   NOTIM X   STEP  X     X    X    X;
    dav::COPY           X    X    X     X     X     FIXED X     STEP  X     X   X     X   STEP  X     X    X    X;
    dav::MOVE           X    X    X     X     NOADD FIXED STEP  STEP  X     X   X     X   STEP  X     X    X    X;
    dav::DELETE         X    X    X     X     NOADD FIXED STEP  STEP  X     X   NOTIM X   STEP  X     X    X    X;

    ftp::STOR           X    X    X     X     X     FIXED X     X     X     X   NOTIM X   X     X     X    X    X;
    ftp::STOR_TLS       X    X    X     X     X     FIXED X     X     X     X   NOTIM X   X     X     X    X    X;
    ftp::APPE           X    X    X     X     X     FIXED X     X     X     X   NOTIM X   X     X     X    X    X;
    ftp::STOU           X    X    X     X     X     FIXED X     X     X     X   NOTIM X   X     X     X    X    X;
    ftp::RETR           X    X    X     X     NOADD FIXED X     X     READ  X   NOTIM X   X     X     X    X    X;
    ftp::RETR_TLS       X    X    X     X     NOADD FIXED X     X     READ  X   NOTIM X   X     X     X    X    X;
    ftp::LIST           X    X    X     X     NOADD FIXED X     STEP  READ  X   X     X   STEP  X     X    X    X;
    ftp::FACTS          X    X    X     X     NOADD FIXED STEP  STEP  READ  X   X     X   STEP  NOLOG X    X    X;
    ftp::MFMT           X    X    X     X     NOADD FIXED STEP  STEP  NOIF  X   X     X   STEP  X     X    X    X;
    ftp::MKD            X    X    X     X     X     FIXED STEP  STEP  X     X   NOTIM X   STEP  X     X    X    X;
    ftp::RENAME         X    X    X     X     NOADD FIXED STEP  STEP  NOIF  X   X     X   STEP  X     X    X    X;
    ftp::DELE           X    X    X     X     NOADD FIXED STEP  STEP  NOIF  X   NOTIM X   STEP  X     X    X    X;
    ftp::RMD            X    X    X     X     NOADD FIXED STEP  STEP  NOIF  X   NOTIM X   STEP  X     X    X    X;

    //                  root rig- write revo- quota mem-  turn  break cond- ev- time  na- band- log   his- se-  fol-
    //                       hts  only  ked         ory         off   ition ent       mes width       tory cret ders
    sftp::WRITE         X    X    X     X     X     FIXED X     X     X     X   X     X   X     X     X    X    X;
    sftp::READ          X    X    X     X     NOADD FIXED X     X     READ  X   X     X   X     X     X    X    X;
    sftp::READDIR       X    X    X     X     NOADD FIXED PAGED STEP  READ  X   X     X   STEP  NOLOG X    X    X;
    sftp::STAT          X    X    X     X     NOADD FIXED STEP  STEP  READ  X   X     X   STEP  NOLOG X    X    X;
    sftp::SETSTAT       X    X    X     X     NOADD FIXED STEP  STEP  NOIF  X   X     X   STEP  X     X    X    X;
    sftp::MKDIR         X    X    X     X     X     FIXED STEP  STEP  X     X   NOTIM X   STEP  X     X    X    X;
    sftp::COPY_DATA     X    X    X     X     X     FIXED STEP  STEP  X     X   NOTIM X   STEP  X     X    X    X;
    sftp::RENAME        X    X    X     X     NOADD FIXED STEP  STEP  X     X   X     X   STEP  X     X    X    X;
    sftp::REMOVE        X    X    X     X     NOADD FIXED STEP  STEP  NOIF  X   NOTIM X   STEP  X     X    X    X;
    sftp::RMDIR         X    X    X     X     NOADD FIXED STEP  STEP  NOIF  X   NOTIM X   STEP  X     X    X    X;
    scp::SINK           X    X    X     X     X     FIXED X     X     NOIF  X   X     X   X     X     X    X    X;
    scp::SOURCE         X    X    X     X     NOADD FIXED X     X     READ  X   X     X   X     X     X    X    X;

    login::APP_STOR     X    X    X     X     X     FIXED X     X     X     X   NOTIM X   X     X     X    X    X;
    login::APP_GET      X    X    X     X     NOADD FIXED X     X     READ  X   X     X   X     X     X    X    X;
    login::OWN_KEY      X    X    X     X     NOADD FIXED X     X     READ  X   X     X   X     X     X    X    X;
    login::CERTIFICATE  X    X    X     X     X     FIXED X     X     X     X   X     X   X     X     X    X    X;
    login::CODE         X    X    X     X     NOADD FIXED X     X     READ  X   X     X   X     X     X    X    X;
    login::PROVIDER     X    X    X     X     X     X     X     X     X     X   X     X   X     X     X    X    X;

    flow::ROUTE         X    X    X     X     X     FIXED STEP  STEP  X     X   X     X   STEP  JOB   JOB  X    WHOLE;

    operator::IMPORT    OPER OPER OPER  FORM  FORM  FORM  FORM  FORM  NOIF  X   X     X   X     X     X    X    OPER;
    operator::LIST_BIN  OPER OPER OPER  OPER  NOADD FIXED PAGED STEP  READ  X   NOTIM X   STEP  X     X    X    OPER;
    operator::RESTORE   OPER OPER OPER  OPER  OPER  OPER  STEP  STEP  X     X   X     X   STEP  X     X    X    OPER;
    operator::PURGE     OPER OPER OPER  OPER  NOADD FIXED STEP  STEP  NOIF  X   NOTIM X   STEP  X     X    X    OPER;
    operator::EMPTY_BIN OPER OPER OPER  OPER  NOADD FIXED STEP  STEP  NOIF  X   NOTIM X   STEP  X     X    X    OPER;
};
