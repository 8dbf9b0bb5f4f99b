//! Compares the stored files with the uploads of the clients.

use std::collections::BTreeMap;

use serde_json::Value;

use super::load::{Customer, Load};

const LIST: &str = r#"rest "https://$HOST/api/list/files" -X POST"#;
const DOWNLOAD: &str = r#"rest "https://$HOST/api/download/single?path=/{$LIST}" -o '#1'"#;
/// Number of files that one client downloads.
const BATCH_FILES: usize = 100;

/// Checks that each confirmed file exists, and that no file is partial or unknown.
///
/// The clients must have ended.
///
/// Compares the content of each file once. An upload without a confirmation counts as confirmed from here on if its
/// file exists, and otherwise the file must never appear.
pub(super) fn audit(load: &Load) -> Result<(), String> {
    let customers = load.customers.lock().unwrap().clone();
    let audit = |customer: &Customer| {
        audit_customer(load, customer).map_err(|error| format!("association {}: {error}", customer.key))
    };
    customers.iter().try_for_each(audit)
}

/// Lets the next audit compare the content of all files.
pub(super) fn forget_audits(load: &Load) {
    for upload in load.uploads.lock().unwrap().values_mut() {
        upload.is_audited = false;
    }
}

fn audit_customer(load: &Load, customer: &Customer) -> Result<(), String> {
    let directory = tempfile::tempdir_in(&load.home).unwrap();
    let run = |script, names: &[&str]| load.run_script(script, directory.path(), customer, names, &[]);
    let listed: Vec<Value> = serde_json::from_str(&run(LIST, &[])?).unwrap();
    let sizes: BTreeMap<_, _> = listed
        .iter()
        .map(|file| (file["name"].as_str().unwrap(), &file["size"]))
        .collect();
    let mut uploads = load.uploads.lock().unwrap();
    let absent = uploads.extract_if(.., |name, upload| {
        upload.association == customer.key && !sizes.contains_key(name.as_str())
    });
    let lost: Vec<_> = absent
        .filter_map(|(name, upload)| upload.is_confirmed.then_some(name))
        .collect();
    if !lost.is_empty() {
        return Err(format!("confirmed files are lost: {lost:?}"));
    }
    let mut unread = Vec::new();
    for (name, size) in sizes {
        let upload = uploads
            .get_mut(name)
            .filter(|upload| upload.association == customer.key);
        let upload = upload.ok_or_else(|| format!("{name} has appeared without a running upload"))?;
        if *size != upload.bytes {
            return Err(format!("{name} has {size} of {} bytes", upload.bytes));
        }
        upload.is_confirmed = true;
        if !std::mem::replace(&mut upload.is_audited, true) {
            unread.push(name);
        }
    }
    for names in unread.chunks(BATCH_FILES) {
        run(DOWNLOAD, names)?;
        for name in names {
            uploads[*name].compare(&directory.path().join(name))?;
        }
    }
    Ok(())
}
