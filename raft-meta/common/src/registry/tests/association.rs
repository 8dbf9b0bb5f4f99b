//! Rules of associations.

use super::*;

fn enable(enabled: bool) -> RegistryCommand {
    RegistryCommand::ChangeAssociation {
        key: key(1),
        change: AssociationChange {
            enabled: Some(enabled),
            ..AssociationChange::default()
        },
    }
}

#[test]
fn associations_allow_origins() {
    let mut registry = registry(2);
    let change = |number, origins: &[&str]| RegistryCommand::ChangeAssociation {
        key: key(number),
        change: AssociationChange {
            cors_origins: Some(origins.iter().map(|origin| (*origin).to_owned()).collect()),
            ..AssociationChange::default()
        },
    };
    let both = ["https://a.example", "capacitor://localhost"];
    registry.apply(&change(1, &both)).unwrap();
    registry.apply(&change(2, &["https://a.example"])).unwrap();
    assert!(both.iter().all(|origin| registry.has_cors_origin(origin)));
    registry.apply(&change(1, &["http://[::1]:8080"])).unwrap();
    for (origin, is_known) in [(both[0], true), (both[1], false), ("http://[::1]:8080", true)] {
        assert_eq!(registry.has_cors_origin(origin), is_known, "{origin}");
    }
    registry
        .apply(&RegistryCommand::DeleteAssociation { key: key(2) })
        .unwrap();
    assert!(!registry.has_cors_origin(both[0]));
    registry.apply(&change(1, &[])).unwrap();
    assert!(!registry.has_cors_origins());
    for origin in [
        "",
        "*",
        "null",
        "a.example",
        "://a",
        "https://",
        "https://A.example",
        "https://a.example/",
        "https://a.example:443",
        "http://a.example:80",
        "https://ä.example",
        &format!("https://{}", "a".repeat(280)),
    ] {
        invalid(&mut registry, &change(1, &[origin]), "corsOrigins");
    }
    invalid(
        &mut registry,
        &change(1, &["https://a.example"; 33]),
        "corsOrigins",
    );
}

#[test]
fn an_association_is_disabled_before_its_deletion_and_cannot_return() {
    let mut registry = registry(1);
    let retire = RegistryCommand::RetireAssociation { key: key(1) };
    conflict(&mut registry, &retire);
    registry.apply(&enable(false)).unwrap();
    for _ in 0..2 {
        registry.apply(&retire).unwrap();
    }
    conflict(&mut registry, &enable(true));
    assert!(registry.association_state(key(1)).unwrap().association().retired);
}
