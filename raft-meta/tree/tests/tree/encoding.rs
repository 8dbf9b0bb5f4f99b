//! Encoding of changes and rows, and the maximum size of a change.

use filegrid_tree::{
    Actor, AssociationId, BinPolicy, CHANGE_MAX_BYTES, Change, ChangeEvents, Command, DirRow, Extent, Fields,
    FileRow, Id, IdGenerator, Op, Origin, Protocol, PurgedEntry, Row, RowRef, Stamp, TreeError, TreePath,
    resolve,
};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use crate::rows::Rows;

fn id() -> impl Strategy<Value = Id> {
    any::<[u8; 16]>().prop_map(Id)
}

fn name() -> impl Strategy<Value = String> {
    prop_oneof![3 => "[a-z]{1,12}", 1 => "[^/\0]{1,80}", 1 => Just("x".repeat(255))]
}

fn protocol() -> impl Strategy<Value = Protocol> {
    prop::sample::select(vec![
        Protocol::Api,
        Protocol::Ftp,
        Protocol::Ftps,
        Protocol::Sftp,
        Protocol::Scp,
        Protocol::WebDav,
        Protocol::Web,
    ])
}

fn fields() -> impl Strategy<Value = Fields> {
    let field = (100..200_u16, vec(any::<u8>(), 0..40));
    let fields = prop_oneof![2 => vec(field.clone(), 0..1), 1 => vec(field, 1..4)];
    fields.prop_map(|all| {
        let mut fields = Fields::default();
        all.into_iter()
            .for_each(|(number, value)| fields.set(number, Some(value)));
        fields
    })
}

fn row() -> impl Strategy<Value = Row> {
    let extent =
        (id(), any::<u64>(), any::<u64>(), any::<u32>()).prop_map(|(blob, offset, length, crc32)| Extent {
            blob,
            offset,
            length,
            crc32,
        });
    let times = || (any::<i64>(), option::of(any::<i64>()), any::<i64>(), protocol());
    let file = (
        any::<(u64, u64, u32)>(),
        option::of(any::<[u8; 32]>()),
        times(),
        vec(extent, 0..9),
    );
    let file = file.prop_map(
        |((version, size, crc32), sha256, (created_at, updated_at, mtime, protocol), extents)| {
            Row::File(FileRow {
                version,
                size,
                crc32,
                sha256,
                created_at,
                updated_at,
                mtime,
                protocol,
                extents,
                fields: Fields::default(),
            })
        },
    );
    let directory = (id(), times()).prop_map(|(id, (created_at, updated_at, mtime, protocol))| {
        Row::Dir(DirRow {
            id,
            created_at,
            updated_at,
            mtime,
            protocol,
            fields: Fields::default(),
        })
    });
    prop_oneof![file, directory]
}

fn row_with_fields() -> impl Strategy<Value = Row> {
    (row(), fields()).prop_map(|(mut row, fields)| {
        *row.fields_mut() = fields;
        row
    })
}

fn op() -> impl Strategy<Value = Op> {
    let blobs = || vec(id(), 0..5);
    let entry = prop_oneof![
        (name(), blobs()).prop_map(|(name, released)| PurgedEntry::File { name, released }),
        (name(), id()).prop_map(|(name, id)| PurgedEntry::Dir { name, id }),
    ];
    prop_oneof![
        (id(), name(), row_with_fields(), blobs(), blobs(), any::<bool>()).prop_map(
            |(directory, name, row, released, linked, was_unsummed)| Op::Put {
                directory,
                name,
                row,
                released,
                linked,
                was_unsummed,
            }
        ),
        (id(), name(), blobs()).prop_map(|(directory, name, released)| Op::Remove {
            directory,
            name,
            released,
        }),
        (id(), name(), id(), name(), row_with_fields()).prop_map(
            |(from_directory, from_name, to_directory, to_name, row)| {
                Op::Rename {
                    from_directory,
                    from_name,
                    to_directory,
                    to_name,
                    row,
                }
            }
        ),
        (id(), name(), id()).prop_map(|(directory, name, id)| Op::Detach { directory, name, id }),
        (id(), vec(entry, 0..9), any::<bool>()).prop_map(|(directory, entries, done)| Op::Purge {
            directory,
            entries,
            done,
        }),
    ]
}

fn change() -> impl Strategy<Value = Change> {
    (
        any::<[u8; 16]>().prop_map(AssociationId::from_bytes),
        any::<i64>(),
        protocol(),
        vec(op(), 0..6),
        fields(),
    )
        .prop_map(|(association, time, protocol, ops, fields)| Change {
            association,
            time,
            protocol,
            ops,
            fields,
        })
}

proptest! {
    #[test]
    fn a_change_is_read_as_written_and_not_longer_than_its_weight(change in change()) {
        let bytes = change.encode();
        prop_assert!(bytes.len() <= change.weight(), "{} over {}", bytes.len(), change.weight());
        prop_assert_eq!(Change::association_of(&bytes), Some(change.association));
        prop_assert_eq!(Change::decode(&bytes), Ok(change));
    }

    #[test]
    fn a_row_is_read_as_written(row in row_with_fields()) {
        let bytes = row.encode();
        let in_place = RowRef::new(&bytes).unwrap();
        for number in 99..201 {
            prop_assert_eq!(in_place.field(number), row.fields().get(number));
        }
        prop_assert_eq!(Row::decode(&bytes), Ok(row));
    }

    #[test]
    fn who_caused_a_change_and_its_events_are_read_as_written(
        mut change in change(),
        (kind, name) in (0..6, "[a-zé]{1,9}"),
        address in option::of(any::<std::net::Ipv4Addr>()),
        request_id: u64,
        reference in "[a-zé]{0,9}",
        first in 1..u64::MAX,
        kinds in vec(0..9_u8, 1..9),
    ) {
        let actor = match kind {
            0 => Actor::System,
            1 => Actor::User(name),
            2 => Actor::Account(name),
            3 => Actor::Link(name),
            4 => Actor::Retention(name),
            _ => Actor::Operator,
        };
        let address = address.filter(|address| !address.is_unspecified()).map(Into::into);
        let origin = Origin { actor, address, request_id, reference };
        change.set_origin(&origin);
        let events = ChangeEvents { first, kinds: &kinds };
        change.set_events(&events);
        let read = Change::decode(&change.encode()).unwrap();
        prop_assert_eq!(read.origin(), origin);
        prop_assert_eq!(read.events(), Some(events).filter(|events| events.count() > 0));
    }

    #[test]
    fn damaged_bytes_are_refused_or_read(
        change in change(),
        row in row(),
        at in any::<prop::sample::Index>(),
        byte in any::<u8>(),
        cut in any::<prop::sample::Index>(),
    ) {
        for bytes in [change.encode(), row.encode()] {
            let mut damaged = bytes.clone();
            damaged[at.index(bytes.len())] ^= byte;
            let _ = (Change::decode(&damaged), Row::decode(&damaged));
            let cut = &bytes[..cut.index(bytes.len())];
            let _ = (Change::decode(cut), Row::decode(cut));
        }
        prop_assert_eq!(Row::decode(&[]), Err(TreeError::Damaged("cannot parse a row".to_owned())));
    }
}

/// Resolves `count` moves with names of 255 bytes.
fn make(count: usize) -> Result<Change, TreeError> {
    let moves = |count: usize| -> Vec<_> {
        let path = |at: usize| TreePath::parse(&format!("{at:0255}")).unwrap();
        (0..count).map(|at| (path(at), path(at + 1))).collect()
    };
    let (mut rows, mut ids) = (Rows::default(), IdGenerator::new(1, 1, 1));
    let stamp = Stamp {
        now_ms: 1,
        version: 1,
        protocol: Protocol::Api,
        origin: Origin::system(),
        first_event: 0,
        bin: BinPolicy::default(),
    };
    let first = Command::MakeDir {
        path: TreePath::parse(&format!("{:0255}", 0)).unwrap(),
        parents: false,
        existing_ok: false,
    };
    let made = resolve(&rows, AssociationId::from_bytes([1; 16]), stamp, &mut ids, &first)?;
    filegrid_tree::apply(&made, &mut rows)?;
    let moves = Command::Move {
        moves: moves(count),
        replace: false,
    };
    resolve(&rows, AssociationId::from_bytes([1; 16]), stamp, &mut ids, &moves)
}

#[test]
fn the_longest_change_fits_and_a_longer_one_is_refused() {
    // Weight of one such move.
    let one = make(2).unwrap().weight() - make(1).unwrap().weight();
    let most = (CHANGE_MAX_BYTES - (make(1).unwrap().weight() - one)) / one;
    let longest = make(most).unwrap();
    assert!(longest.encode().len() <= CHANGE_MAX_BYTES);
    assert_eq!(make(most + 1), Err(TreeError::TooLarge));
}
