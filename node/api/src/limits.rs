//! Limits, each with its unit in the name and its reason in the comment.

use std::time::Duration;

/// Longest change: content of one record of the log without its inline blobs.
pub const CHANGE_MAX_BYTES: usize = 4 << 20;

/// First buffer of a transfer, before it has shown that it is fast.
pub(crate) const TRANSFER_BUFFER_MIN_BYTES: usize = 64 << 10;

/// Longest body of a login request, which needs no authentication.
///
/// Three keys of some 100 bytes fit several times.
pub const LOGIN_BODY_MAX_BYTES: usize = 4 << 10;
/// Longest request body with a list, part of the API contract.
pub(crate) const LIST_BODY_MAX_BYTES: usize = 4 << 20;
/// Most moves, copies or deletes that can fit into a change: each takes at least 160 bytes.
pub(crate) const LIST_CHANGES_MAX_COUNT: usize = CHANGE_MAX_BYTES / 160;
/// Memory for the parsed paths of one such change, each of which begins with the root of the user.
pub(crate) const LIST_PATHS_MAX_BYTES: usize = 48 << 20;

/// Maximum number of parts in one upload: one change can hold as many files.
pub const PARTS_MAX_COUNT: usize = 10_000;
/// Longest name of a form field. An upload keeps one for each file until it ends.
pub const FIELD_NAME_MAX_BYTES: usize = 255;
/// Longest `meta` field of an upload: a mapping of `PARTS_MAX_COUNT` parts fits.
pub const META_MAX_BYTES: usize = 4 << 20;

/// Length of a form up to which its first file may be a picture for the log.
///
/// A longer form is mostly one large file, whose beginning would wait in memory in vain.
pub(crate) const FORM_PICTURES_MAX_BYTES: u64 = 16 << 20;

/// Longest `Upload-Metadata`, part of the API contract.
pub const UPLOAD_METADATA_MAX_BYTES: usize = 8 << 10;
/// Time that a request for a tus upload waits for the home node, or for an older request to end.
pub(crate) const UPLOAD_WAIT_MAX: Duration = Duration::from_secs(10);
/// Time for which a replaced webhook secret still signs, part of the API contract.
pub(crate) const WEBHOOK_SECRET_OVERLAP_MS: i64 = 24 * 3_600_000;
/// Deliveries of a webhook on one page: at most 1 MiB with the replies of the receiver.
pub(crate) const DELIVERIES_PAGE_COUNT: usize = 100;
/// Webhooks or mirrors on one page for the operator: the state of each is read from the local tree.
pub(crate) const OVERVIEW_PAGE_COUNT: usize = 100;
/// Missing objects of a mirror on one page: some 200 KiB.
pub(crate) const MISSING_OBJECTS_PAGE_COUNT: usize = 1000;
/// Associations, API users or accounts on one page for the operator: 6 MiB with the longest paths.
pub(crate) const ADMIN_PAGE_MAX_COUNT: usize = 500;
/// Maximum number of entries on a page of `/api/list/entries`: some 300 KiB.
pub(crate) const ENTRIES_PAGE_MAX_COUNT: usize = 1000;
/// Entries that one page of a search reads, part of the API contract.
pub(crate) const SEARCH_READ_MAX_COUNT: usize = 200_000;
/// Length of the found paths after which a page of a search ends.
pub(crate) const SEARCH_PATHS_MAX_BYTES: usize = 256 << 10;

/// Events on one page of the change feed, part of the API contract.
pub(crate) const EVENTS_PAGE_MAX_COUNT: usize = 1000;
/// Longest time that a request waits for an event: common proxies close silent connections then.
pub(crate) const EVENTS_WAIT_MAX_S: u64 = 60;
/// Interval at which a silent stream sends its position: a quarter of the timeout of common proxies.
pub(crate) const EVENTS_HEARTBEAT: Duration = Duration::from_secs(15);
/// Memory for the patterns of a request for events that is not counted: some short ones fit.
///
/// Larger lists count against `REQUESTS_ASSOCIATION_MAX_BYTES`.
pub(crate) const EVENTS_PATTERNS_FREE_BYTES: usize = 16 << 10;

/// Longest lifetime of a signed link, part of the API contract.
pub(crate) const LINK_LIFETIME_MAX_S: i64 = 7 * 24 * 3600;
/// Longest `reference` of a signed link. Each event of its upload has it.
pub(crate) const LINK_REFERENCE_MAX_BYTES: usize = 1024;
/// Resources on one page of a list. Only share links can be more.
pub(crate) const RESOURCES_PAGE_COUNT: usize = 1000;
/// Length from which a page of share links ends early: 1,000 links with one path take half of it.
pub(crate) const RESOURCES_PAGE_BYTES: usize = 1 << 20;
/// Share links of one account: a tenth of those of its association, so that others have room.
pub(crate) const ACCOUNT_RESOURCES_MAX_COUNT: usize = 1000;
/// Paths of all share links of an association: its committer keeps some 300 bytes for each.
pub(crate) const SHARED_PATHS_MAX_COUNT: usize = 100_000;
/// Paths of all share links of one account: a tenth of all, so that others have room.
pub(crate) const ACCOUNT_SHARED_PATHS_MAX_COUNT: usize = SHARED_PATHS_MAX_COUNT / 10;
/// Longest document of a configuration, part of the API contract.
pub(crate) const CONFIGURATION_MAX_BYTES: usize = 1 << 20;

/// Events on a page of the history, unless the client requests another number.
pub(crate) const HISTORY_PAGE_COUNT: usize = 100;
/// Memory that a search of the history counts: its longest page, and that page as text.
pub(crate) const HISTORY_REQUEST_BYTES: usize = 2 * filegrid_files::events::HISTORY_PAGE_MAX_BYTES;
/// Characters of the name that the pages of an association show: one line of a heading.
pub(crate) const BRAND_NAME_MAX_COUNT: usize = 100;
/// Longest logo as a `data:` URL. It is part of the registry, and of the first load of each page.
pub(crate) const BRAND_LOGO_MAX_BYTES: usize = 12_000;
/// Characters of a password that a person chooses, the minimum of NIST SP 800-63B.
pub(crate) const OWN_PASSWORD_MIN_COUNT: usize = 8;
/// Accounts in the result of a search, and on a page of their usage.
pub(crate) const ACCOUNTS_PAGE_COUNT: usize = 100;

/// Time for which an invitation works: it may wait over a weekend and some holidays.
pub(crate) const INVITATION_LIFETIME_MS: i64 = 7 * 86_400_000;
/// Accounts with one address that get a mail for a reset, so that no mailbox is flooded.
pub(crate) const RESET_ACCOUNTS_MAX_COUNT: usize = 10;
/// Time for which the link of a password reset works. Its owner has just asked for it.
pub(crate) const RESET_LIFETIME_MS: i64 = 3_600_000;
/// Namesakes whom the providers of an association admit. Each try of a name reads all accounts.
pub(crate) const NAMESAKES_MAX_COUNT: u32 = 100;

/// Rows of sums in one response, which is built in memory. An association has fewer in 13 months.
pub(crate) const TRAFFIC_ROWS_MAX_COUNT: usize = 100_000;
/// Time for which the address of the first start can create an administrator.
pub(crate) const SETUP_LIFETIME_MS: i64 = 24 * 3_600_000;

/// Time for which a browser keeps its ID token for the logout. It must outlast the renewed session.
pub(crate) const LOGOUT_COOKIE_S: u64 = 30 * 86_400;
/// Longest ID token in a cookie. By default, nginx refuses a response whose head exceeds 4 KiB.
pub(crate) const ID_TOKEN_MAX_BYTES: usize = 1900;
/// Longest name of a role, which people type.
pub(crate) const ROLE_NAME_MAX_BYTES: usize = 64;
/// Rows of an import. One command of the registry creates them all.
pub(crate) const IMPORT_ROWS_MAX_COUNT: usize = 1000;
/// Longest file of an import: room for an RSA key in each row, and half of what a command holds.
pub(crate) const IMPORT_MAX_BYTES: usize = 2 << 20;
/// Size of its accounts with the values of their roles. The rest of the command is room for the hashes.
pub(crate) const IMPORTED_ACCOUNTS_MAX_BYTES: usize = 3 << 20;
/// Accounts that follow an edit in one command.
///
/// Each command copies the association's index of accounts.
pub(crate) const GRANT_BATCH_COUNT: usize = 500;
/// Bytes after which such a command takes no further account. Its rows are several times as long.
pub(crate) const GRANT_BATCH_MAX_BYTES: usize = 512 << 10;
/// Commands of one pass that may meet another change of their accounts.
///
/// The home node then begins a new pass.
pub(crate) const GRANT_CONFLICTS_MAX_COUNT: usize = 20;
/// Time for which many changes wait until the history has stored earlier ones. Its node may be down.
pub(crate) const HISTORY_ROOM_WAIT: std::time::Duration = std::time::Duration::from_secs(1);
/// People whom one connection to a directory rechecks.
pub(crate) const RECHECK_BATCH_COUNT: usize = 25;
/// Connections of one recheck. With 30 ms to the directory, they recheck about 4,000 people a minute.
pub(crate) const RECHECK_CONNECTIONS_COUNT: usize = 8;
