//! Tests of configurations, and of sealing their rows again.

use super::*;

fn managed(name: &str, id: ObjectId) -> ManagedObject {
    ManagedObject {
        id,
        section: "accounts".to_owned(),
        name: name.to_owned(),
        digests: [].into(),
    }
}

/// Returns the command for a new configuration of the association 1.
fn configure(name: &str, commands: Vec<RegistryCommand>, objects: Vec<ManagedObject>) -> RegistryCommand {
    RegistryCommand::Configure(Box::new(ConfigurationChange {
        author: Author::of_kind("system", 0),
        association: key(1),
        name: name.to_owned(),
        expected_revision: None,
        commands,
        result: Some(Configuration {
            association: key(1),
            name: name.to_owned(),
            root: "/".to_owned(),
            sealed: "old".to_owned(),
            objects,
            revision: 0,
        }),
    }))
}

#[test]
fn new_accounts_get_their_ids_and_an_entry_each() {
    let mut registry = registry(1);
    // The node has not known this account when it made its plan.
    registry.apply(&create(1, account("other"))).unwrap();
    let commands = ["b", "a"].map(|name| create(1, account(name)));
    let objects = ["b", "a"].map(|name| managed(name, ObjectId::NEW_ACCOUNT));
    let command = configure("main", commands.into(), objects.into());
    registry.apply(&command).unwrap();
    let expected = [
        managed("b", ObjectId::Account(2)),
        managed("a", ObjectId::Account(3)),
    ];
    assert_eq!(registry.configuration(key(1), "main").unwrap().objects, expected);
    let revisions: Vec<_> = registry.audit().map(|entry| entry.revision).collect();
    assert!(
        revisions.len() == 2 && revisions[1] <= registry.revision(),
        "{revisions:?}"
    );
    assert_eq!(registry.rows().collect::<Registry>(), registry);

    let again = configure("main", Vec::new(), Vec::new());
    let second = configure("second", Vec::new(), expected.into());
    for refused in [again, second] {
        assert!(matches!(
            registry.apply(&refused),
            Err(RegistryError::Conflict(_))
        ));
    }
    registry
        .apply(&RegistryCommand::DeleteAssociation { key: key(1) })
        .unwrap();
    assert_eq!(registry.configurations().count(), 0);
}

#[test]
fn one_refused_command_leaves_the_registry_unchanged() {
    let mut registry = registry(2);
    let before = registry.clone();
    let retire = RegistryCommand::RetireAssociation { key: key(1) };
    for last in [create(1, account("a")), create(2, account("b")), retire] {
        let command = configure("main", vec![create(1, account("a")), last], Vec::new());
        assert!(registry.apply(&command).is_err());
        assert_eq!(registry, before);
    }
}

#[test]
fn only_unchanged_texts_are_sealed_again() {
    let mut registry = registry(1);
    registry
        .apply(&configure("main", Vec::new(), Vec::new()))
        .unwrap();
    let revision = registry.configuration(key(1), "main").unwrap().revision;
    for new in ["first", "second"] {
        let texts = vec![ResealedText {
            row: RowKey::Configuration(key(1), "main".to_owned()),
            old: "old".to_owned(),
            new: new.to_owned(),
        }];
        registry.apply(&RegistryCommand::Reseal { texts }).unwrap();
        let row = registry.configuration(key(1), "main").unwrap();
        assert_eq!((row.sealed.as_str(), row.revision), ("first", revision));
    }
}
