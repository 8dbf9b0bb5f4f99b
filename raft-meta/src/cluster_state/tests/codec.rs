//! Encoding of commands.

use proptest::prelude::*;

use super::*;

fn lost() -> impl Strategy<Value = LostReport> {
    let mark = (any::<u128>(), any::<u64>(), any::<String>());
    (any::<[u8; 16]>(), any::<String>(), mark).prop_map(|(directory, name, (key, node, path))| {
        let association = association(key);
        let mark = LostMark {
            association,
            node,
            path,
        };
        LostReport::new(Id(directory), &name, mark)
    })
}

fn start() -> impl Strategy<Value = Start> {
    any::<(u32, u64)>().prop_map(|(number, nonce)| Start { number, nonce })
}

fn commands() -> impl Strategy<Value = StoreCommand> {
    let shipped = (any::<u64>(), prop::collection::vec(any::<u8>(), 0..20))
        .prop_map(|(generation, change)| ShippedChange { generation, change });
    let numbers = (
        any::<u64>(),
        any::<u8>(),
        any::<u64>(),
        any::<u64>(),
        any::<i64>(),
    );
    prop_oneof![
        (numbers, prop::collection::vec(shipped, 0..4)).prop_map(
            |((node, log, epoch, first, as_of_ms), changes)| StoreCommand::Ship(Batch {
                node,
                log,
                epoch,
                first,
                as_of_ms,
                changes,
            })
        ),
        prop::collection::vec(any::<u8>(), 0..20).prop_map(|change| StoreCommand::PutRows(batch(
            1,
            1,
            vec![change]
        ))),
        (any::<(u64, u8)>(), start()).prop_map(|((node, logs), start)| StoreCommand::Admit {
            node,
            logs,
            start
        }),
        (any::<(u64, u8, u64)>(), start()).prop_map(|((node, logs, epoch), start)| StoreCommand::Readmit {
            node,
            logs,
            start,
            epoch,
        }),
        any::<(u64, u8, u64, u64, u64)>().prop_map(|(node, log, epoch, from, to)| {
            StoreCommand::SetSequence {
                node,
                log,
                epoch,
                from,
                to,
            }
        }),
        (any::<(u64, u8, u64, u64)>(), prop::collection::vec(lost(), 0..4)).prop_map(
            |((node, log, epoch, at), entries)| StoreCommand::Lost {
                node,
                log,
                epoch,
                at,
                entries,
            }
        ),
        any::<u128>().prop_map(
            |key| StoreCommand::Registry(accounts::RegistryCommand::DeleteAssociation {
                key: association(key)
            })
        ),
    ]
}

proptest! {
    #[test]
    fn a_command_reads_back_and_a_part_of_it_does_not(command in commands(), cut in any::<prop::sample::Index>()) {
        let bytes = command.encode().unwrap();
        prop_assert_eq!(&StoreCommand::decode(&bytes).unwrap(), &command);
        let part = &bytes[..cut.index(bytes.len())];
        if let Ok(other) = StoreCommand::decode(part) {
            // A batch that is cut between two changes decodes. Frames detect the cut by their length and CRC32.
            prop_assert!(matches!(other, StoreCommand::Ship(_) | StoreCommand::PutRows(_)));
        }
    }

    #[test]
    fn no_bytes_make_it_panic(bytes in prop::collection::vec(any::<u8>(), 0..100)) {
        let _ = StoreCommand::decode(&bytes);
        let _ = Reply::decode(&bytes);
    }
}

#[test]
fn a_store_does_not_go_on_without_what_it_cannot_read() {
    let mut world = World::with_home();
    let before = world.rows();
    for bytes in [vec![], vec![9], vec![2, 1], b"\x01{}".to_vec()] {
        assert!(world.store.apply(vec![Some(bytes)], b"x").is_err());
    }
    let broken = StoreCommand::Ship(batch(1, 1, vec![b"no change".to_vec()]));
    assert!(
        world
            .store
            .apply(vec![Some(broken.encode().unwrap())], b"x")
            .is_err()
    );
    assert_eq!(world.rows(), before);
    world.applied += 1;
}
