//! Storage targets, mirrors and retention rules.

use super::*;
use crate::limits::{
    DESCRIPTION_MAX_BYTES, RESOURCE_SEALED_MAX_BYTES, RESOURCE_SETTINGS_MAX_BYTES, RESOURCE_USES_MAX_COUNT,
};

/// ID under which the operator's resources are stored.
const OPERATOR: u128 = 0;

/// Returns a mirror that uses these targets.
fn mirror(association: u128, id: u128, targets: &[u128]) -> Resource {
    Resource {
        uses: targets.iter().copied().map(object_id).collect(),
        ..resource(association, id, ResourceKind::Mirror)
    }
}

fn target(association: u128, id: u128) -> Resource {
    resource(association, id, ResourceKind::Target)
}

#[test]
fn resources_are_created_changed_and_deleted() {
    let mut registry = registry(2);
    missing(&mut registry, &create_resource(target(9, 1)));
    let created = Resource {
        root: "in//box/".to_owned(),
        revision: 7,
        ..target(1, 1)
    };
    registry.apply(&create_resource(created)).unwrap();
    conflict(&mut registry, &create_resource(mirror(1, 1, &[])));
    let stored = registry.resource(key(1), object_id(1)).unwrap();
    assert_eq!((stored.root.as_str(), stored.revision), ("/in/box", 1));
    assert!(
        registry.resource(key(2), object_id(1)).is_none(),
        "a resource is visible in another association"
    );
    missing(&mut registry, &update_resource(2, 1, ResourceChange::default()));
    missing(&mut registry, &delete_resource(2, 1));
    let unchanged = registry.apply(&update_resource(1, 1, ResourceChange::default()));
    assert!(unchanged.unwrap().rows.is_empty());
    let change = ResourceChange {
        settings: Some(r#"{"name":"b"}"#.to_owned()),
        sealed: Some(String::new()),
        created_by: Some("AK_2".to_owned()),
        ..ResourceChange::default()
    };
    registry.apply(&update_resource(1, 1, change)).unwrap();
    let expected = Resource {
        settings: r#"{"name":"b"}"#.to_owned(),
        sealed: String::new(),
        created_by: "AK_2".to_owned(),
        root: "/in/box".to_owned(),
        revision: 2,
        ..target(1, 1)
    };
    assert_eq!(**registry.resource(key(1), object_id(1)).unwrap(), expected);
    registry.apply(&delete_resource(1, 1)).unwrap();
    missing(&mut registry, &delete_resource(1, 1));
    assert_eq!(registry.resources().count(), 0);
}

#[test]
fn a_change_that_is_based_on_an_old_revision_is_a_conflict() {
    let mut registry = registry(1);
    registry.apply(&create_resource(target(1, 1))).unwrap();
    let change = |settings: &str| {
        let change = ResourceChange {
            settings: Some(settings.to_owned()),
            expected_revision: Some(1),
            ..ResourceChange::default()
        };
        update_resource(1, 1, change)
    };
    registry.apply(&change("{}")).unwrap();
    conflict(&mut registry, &change(r#"{"name":"b"}"#));
}

#[test]
fn a_disabled_resource_has_a_reason_until_it_is_enabled() {
    let mut registry = registry(1);
    registry.apply(&create_resource(target(1, 1))).unwrap();
    let disable = ResourceChange {
        enabled: Some(false),
        disabled_reason: Some("ü".repeat(DESCRIPTION_MAX_BYTES)),
        ..ResourceChange::default()
    };
    registry.apply(&update_resource(1, 1, disable)).unwrap();
    let disabled = registry.resource(key(1), object_id(1)).unwrap();
    assert_eq!(
        (disabled.enabled, disabled.disabled_reason.len()),
        (false, DESCRIPTION_MAX_BYTES)
    );
    let enable = ResourceChange {
        enabled: Some(true),
        ..ResourceChange::default()
    };
    registry.apply(&update_resource(1, 1, enable)).unwrap();
    let enabled = registry.resource(key(1), object_id(1)).unwrap();
    assert!(enabled.enabled && enabled.disabled_reason.is_empty());
}

#[test]
fn a_target_stays_while_it_is_used() {
    let mut registry = registry(2);
    invalid(&mut registry, &create_resource(mirror(1, 2, &[1])), "target");
    registry.apply(&create_resource(target(1, 1))).unwrap();
    registry.apply(&create_resource(mirror(1, 2, &[1]))).unwrap();
    invalid(&mut registry, &create_resource(mirror(1, 3, &[2])), "target");
    invalid(&mut registry, &create_resource(mirror(2, 3, &[1])), "target");
    conflict(&mut registry, &delete_resource(1, 1));
    registry.apply(&create_resource(target(1, 4))).unwrap();
    let uses = |id| ResourceChange {
        uses: Some(vec![object_id(id)]),
        ..ResourceChange::default()
    };
    invalid(&mut registry, &update_resource(1, 2, uses(5)), "target");
    invalid(&mut registry, &update_resource(1, 4, uses(1)), "target");
    registry.apply(&update_resource(1, 2, uses(4))).unwrap();
    registry.apply(&delete_resource(1, 1)).unwrap();
    registry.apply(&delete_resource(1, 2)).unwrap();
    registry.apply(&delete_resource(1, 4)).unwrap();
}

#[test]
fn targets_of_the_operator_are_for_all_associations() {
    let mut registry = registry(2);
    registry.apply(&create_resource(target(OPERATOR, 1))).unwrap();
    registry.apply(&create_resource(target(2, 2))).unwrap();
    conflict(&mut registry, &create_resource(target(2, 1)));
    registry.apply(&create_resource(mirror(2, 3, &[1]))).unwrap();
    let ids = |association| {
        let targets = registry.resources_of(key(association), ResourceKind::Target);
        targets.map(|target| target.id).collect::<Vec<_>>()
    };
    assert_eq!(
        [ids(OPERATOR), ids(1), ids(2)],
        [vec![object_id(1)], vec![], vec![object_id(2)]]
    );
    assert!(registry.resource(key(2), object_id(1)).is_none());
    for association in [1, 2] {
        let usable = registry.usable_resource(key(association), object_id(1)).unwrap();
        assert!(usable.association.is_nil());
    }
    conflict(&mut registry, &delete_resource(OPERATOR, 1));
    let delete = RegistryCommand::DeleteAssociation { key: key(2) };
    registry.apply(&delete).unwrap();
    let left: Vec<_> = registry.resources().map(|resource| resource.id).collect();
    assert_eq!(left, [object_id(1)], "a deleted association has left resources");
    registry.apply(&delete_resource(OPERATOR, 1)).unwrap();
}

#[test]
fn texts_and_lists_of_resources_are_limited() {
    let mut registry = registry(1);
    registry.apply(&create_resource(target(1, 1))).unwrap();
    let settings = |bytes| ResourceChange {
        settings: Some("x".repeat(bytes)),
        ..ResourceChange::default()
    };
    let sealed = |bytes| ResourceChange {
        sealed: Some("x".repeat(bytes)),
        ..ResourceChange::default()
    };
    let uses = |count| ResourceChange {
        uses: Some(vec![object_id(1); count]),
        ..ResourceChange::default()
    };
    let created_by = |bytes| ResourceChange {
        created_by: Some("x".repeat(bytes)),
        ..ResourceChange::default()
    };
    let root = |root: &str| ResourceChange {
        root: Some(root.to_owned()),
        ..ResourceChange::default()
    };
    registry.apply(&create_resource(mirror(1, 2, &[]))).unwrap();
    for (field, longest, too_long) in [
        (
            "settings",
            settings(RESOURCE_SETTINGS_MAX_BYTES),
            settings(RESOURCE_SETTINGS_MAX_BYTES + 1),
        ),
        (
            "credentials",
            sealed(RESOURCE_SEALED_MAX_BYTES),
            sealed(RESOURCE_SEALED_MAX_BYTES + 1),
        ),
        (
            "target",
            uses(RESOURCE_USES_MAX_COUNT),
            uses(RESOURCE_USES_MAX_COUNT + 1),
        ),
        (
            "createdBy",
            created_by(DESCRIPTION_MAX_BYTES),
            created_by(DESCRIPTION_MAX_BYTES + 1),
        ),
        ("root", root("/a"), root("/..")),
    ] {
        registry.apply(&update_resource(1, 2, longest)).unwrap();
        invalid(&mut registry, &update_resource(1, 2, too_long), field);
    }
}
