//! What `filegrid restore` tells the operator: what has come back, and what is left to do.

use std::path::Path;

use filegrid_backups::restore::{RestoredAssociation, RestoredData};
use filegrid_common::calendar::rfc3339;

use super::print;

pub(super) fn print_report(restored: &RestoredData) {
    let skipped = restored
        .skipped
        .iter()
        .map(|backup| format!("Skipped the backup {backup}."));
    let warnings = restored
        .warnings
        .iter()
        .chain(&restored.notes)
        .map(|warning| format!("{warning}."));
    for line in skipped
        .chain(warnings)
        .chain(restored.associations.iter().flatten().flat_map(describe))
    {
        print(line);
    }
}

fn describe(association: &RestoredAssociation) -> Vec<String> {
    let RestoredAssociation {
        key,
        name,
        files,
        bin_files,
        ..
    } = association;
    let Some(taken) = association.taken_ms.map(rfc3339) else {
        return vec![format!(
            "Association {name:?} ({key}) has no saved state: only the files of its mirrors and archives come back."
        )];
    };
    let mut lines = vec![format!(
        "Association {name:?} ({key}), as of {taken}: {files} files, and {bin_files} in the bin."
    )];
    for (count, text) in [
        (
            association.unchecked_files,
            "Files whose targets only the running node can search",
        ),
        (association.lost_bin_files, "Files in the bin without an object"),
        (
            association.lost_files,
            "Files without an object, which are lost unless they were just moved, replaced or taken from a bucket",
        ),
    ] {
        lines.extend((count > 0).then(|| format!("  {text}: {count}")));
    }
    lines.extend(association.lost_paths.iter().map(|path| format!("    {path}")));
    let count = association.earlier_versions;
    lines.extend(
        (count > 0).then(|| format!("  Such files of which the bin has an earlier version: {count}")),
    );
    let unsent = &association.unsent_paths;
    if !unsent.is_empty() {
        let count = unsent.len();
        lines.push(format!(
            "  Files that a bucket mirror had yet to send, and that may arrive twice: {count}"
        ));
        lines.extend(unsent.iter().map(|path| format!("    {path:?}")));
    }
    lines.extend(association.disabled.iter().map(|name| {
        format!(
            "  Disabled the {name}, since the last settings may not fit these files: check it, and enable it."
        )
    }));
    let edited = &association.disabled_for_past.edited_accounts;
    if !edited.is_empty() {
        lines.push(format!(
            "  Disabled for a later change of their rights or settings, but not of their credentials: {}.",
            edited.join(", ")
        ));
    }
    let removed = association.disabled_for_past.removed_accounts.iter();
    lines.extend(removed.map(|name| format!("  Disabled the {name}, which was deleted or disabled since.")));
    let for_past = association.disabled_for_past.others.iter();
    lines.extend(for_past.map(|name| format!("  Disabled the {name}.")));
    let flows = association.flows.iter();
    lines.extend(flows.map(|id| format!("  The flow {id} begins disabled.")));
    lines
}

/// Prints the steps that follow a restore. `is_past` is true after `--at`.
pub(super) fn print_next_steps(restored: &RestoredData, data: &Path, is_past: bool) {
    let node = restored.node;
    let data = data.display();
    let associations = || restored.associations.iter().flatten();
    // A backup of the member does not tell which flows it has.
    let has_flows = restored.associations.is_none() || associations().any(|one| !one.flows.is_empty());
    let steps = [
        Some(format!(
            "Start the node: filegrid --data {data}\n   \
             If the old installation is still in use, start this one only with --passive."
        )),
        Some("Changes of accounts after that time are lost: repeat them before clients connect.".to_owned()),
        Some(format!(
            "Unless you have the operator's token, create one: filegrid operator-token --data {data}"
        )),
        Some("After a minute, save the output of `filegridctl lost`, and see `filegridctl jobs`.".to_owned()),
        is_past.then(|| {
            "Check what is disabled above before you enable it. Mirrors and retention rules would undo the return.\n   \
             First repeat later changes of roles and rights, and replace the credentials that may have changed.\n   \
             Before you enable a bucket mirror, delete those of its unsent files that the other side already has."
                .to_owned()
        }),
        has_flows.then(|| {
            "All flows are disabled, because they may have delivered files since. Check and enable each.".to_owned()
        }),
        Some(
            "Replace signed links, upload links and share links with limits: their last uses are unknown."
                .to_owned(),
        ),
    ];
    print(format_args!(
        "Restored accounts, keys and directory tree of the node {node:016x} in {data}, as of {}.\n\nNext steps:",
        rfc3339(restored.taken_ms)
    ));
    for (number, step) in (1..).zip(steps.into_iter().flatten()) {
        print(format_args!("{number}. {step}"));
    }
}
