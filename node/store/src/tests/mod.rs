//! Simulation of the store on a disk that loses power: thousands of seeds, each with a few lives.
//!
//! `SEED=n tests/run NAME` replays one seed; `FILEGRID_SEEDS=n` runs that many.
//!
//! To prove that the tests can fail, mechanisms were removed from the store one at a time. The second column is
//! the first seed that failed then, or the module whose cases failed, where seeds rarely do.
//!
//! | removed | found by |
//! |---|---|
//! | sync of the log; of a large blob, of its directory, of the directories above | 0; 0, 0, 0 |
//! | sync of a new segment's directory; of what a killed process had written | 1; 8 |
//! | sync of directories that a killed start had created; error of a failed blob sync | `cases` |
//! | write of the log before the rows; of a batch's rows at once; fence after a failed write | 0; 0; 1 |
//! | persisted rows before a segment is recycled; stored position after it; both at a start | 3; `replay`; `replay` |
//! | pin of a segment, a large blob, a staged blob; a staged one of a lost client; in a sweep | 0, 0, 7; `pinned`; 44 |
//! | CRC32 of a batch, of a record, in the scrub | 6, 0, 2 |
//! | search for marks after the end, also in segments with a damaged first block | 9, 55 |
//! | lookup of the applied position's segment by number | `replay` |
//! | generation, offset, previous CRC32, base in the chain | `journal::codec` |
//! | check of the closed end, also after a refused start; no writes after it | 3, 3; 0 |
//! | protection of files in a segment with a damaged first block | `cases` |
//! | reset of the locations after a replay step; live bytes of moved blobs; stored version | `replay`; 0; 3 |
//! | locations of moved blobs stored together with the position | `replay` |
//! | reserve against uploads, for deletes, from deletes; purge on a full disk; free segments at a start | `space`; 0 |
//! | removal of abandoned uploads; handling of a damaged file by the checksum job | 0; 2 |
//! | wait for late writes of a killed process; sync of a relaxed log before copies and removals | 0; 6, 1935 |
//! | segments kept for the copy of the tree; difference between an unreadable and a missing row | 70; 350 |
//! | copies of pinned records, update of their locations, lookup of these | `pinned`, `pinned`, 1 |
//! | limits of a purge step, in entries and bytes | `purge` of `filegrid-tree` |

mod archive;
mod bin;
mod cases;
mod checksums;
mod clean_stop;
mod client;
mod copies;
mod damage;
mod events;
mod flushes;
mod group;
mod history;
mod idempotency;
mod jobs;
mod links;
mod moves;
mod orphans;
mod pinned;
mod reader;
mod replay;
mod resumable;
mod run;
mod shares;
mod space;
mod usage;

use filegrid_journal::sim::{play_all, seeds};

use self::run::Run;
use crate::history::chunk::Chunk;
use crate::kv::MemoryStore;

/// Returns all rows, with one for each change of a tail. A replay groups those in other rows.
fn comparable_rows(rows: &MemoryStore) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut all = Vec::new();
    for (key, value) in rows.dump().iter() {
        if key[0] != b'h' || key.len() != 25 {
            all.push((key.to_vec(), value.to_vec()));
            continue;
        }
        for event in Chunk::decode(key, value).unwrap().events() {
            all.push((key[..17].to_vec(), format!("{:?}", event.unwrap()).into_bytes()));
        }
    }
    all
}

#[test]
fn the_first_seeds_survive_power_cuts() {
    play_all(0..6, |seed| Run::new(seed).play());
}

#[test]
#[ignore = "slow"]
fn acknowledged_changes_survive_power_cuts() {
    play_all(seeds(24), |seed| Run::new(seed).play());
}
