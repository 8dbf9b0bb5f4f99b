//! Tests archives with Python's `zipfile`, and ranges against the whole archive.

use proptest::prelude::*;

use super::*;

fn contents(sizes: &[usize]) -> Vec<Vec<u8>> {
    sizes
        .iter()
        .enumerate()
        .map(|(at, size)| vec![u8::try_from(at % 251).unwrap(); *size])
        .collect()
}

fn lay_out(entries: Vec<ArchiveEntry>) -> Layout {
    let mut layout = Layout::default();
    entries.into_iter().for_each(|entry| layout.push(entry));
    layout
}

fn layout(contents: &[Vec<u8>]) -> Layout {
    let entry = |(at, bytes): (usize, &Vec<u8>)| ArchiveEntry {
        name: format!("dir/ä {at}.txt"),
        size: bytes.len() as u64,
        crc32: crc32fast::hash(bytes),
        mtime_ms: 1_600_000_000_000,
    };
    lay_out(contents.iter().enumerate().map(entry).collect())
}

fn bytes(layout: &Layout, contents: &[Vec<u8>], range: Range<u64>) -> Vec<u8> {
    layout
        .pieces(range)
        .flat_map(|piece| match piece {
            Piece::Bytes(bytes) => bytes,
            Piece::File { entry, range } => contents[entry]
                [usize::try_from(range.start).unwrap()..usize::try_from(range.end).unwrap()]
                .to_vec(),
        })
        .collect()
}

proptest! {
    #[test]
    fn a_range_is_that_part_of_the_whole(
        sizes in proptest::collection::vec(0_usize..50, 0..6),
        from in any::<prop::sample::Index>(),
        to in any::<prop::sample::Index>(),
    ) {
        let contents = contents(&sizes);
        let layout = layout(&contents);
        let whole = bytes(&layout, &contents, 0..layout.length());
        prop_assert_eq!(whole.len() as u64, layout.length());
        let (from, to) = (from.index(whole.len()), to.index(whole.len()));
        let (from, to) = (from.min(to), from.max(to));
        prop_assert_eq!(bytes(&layout, &contents, from as u64..to as u64), &whole[from..to]);
    }
}

#[test]
#[ignore = "needs python3"]
fn python_reads_it() {
    let contents = contents(&[0, 1, 5000]);
    let layout = layout(&contents);
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), bytes(&layout, &contents, 0..layout.length())).unwrap();
    let script = "import sys, zipfile\nz = zipfile.ZipFile(sys.argv[1])\nassert z.testzip() is None\n\
        print([(i.filename, i.file_size, i.date_time[:3]) for i in z.infolist()])";
    let output = std::process::Command::new("python3")
        .args(["-c", script])
        .arg(file.path())
        .output()
        .expect("cannot run python3");
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let shown = String::from_utf8(output.stdout).unwrap();
    assert!(shown.contains("('dir/ä 2.txt', 5000, (2020, 9, 13))"), "{shown}");
}

#[test]
fn zip64_appears_exactly_where_it_is_needed() {
    let entry = |size| ArchiveEntry {
        name: "n".to_owned(),
        size,
        crc32: 0,
        mtime_ms: 0,
    };
    let small = lay_out(vec![entry(0xffff_fffe)]);
    assert_eq!(
        small.length(),
        30 + 1 + 9 + 0xffff_fffe + 46 + 1 + 9 + 98,
        "the central directory lies beyond 4 GiB"
    );
    let large = lay_out(vec![entry(0xffff_ffff), entry(1)]);
    let first = 30 + 1 + 9 + 20 + 0xffff_ffff_u64;
    let second = first + 30 + 5 + 9 + 1;
    assert_eq!(
        large.length(),
        second + (46 + 1 + 9 + 20) + (46 + 5 + 9 + 12) + 98
    );
    let many = |count| {
        lay_out(
            (0..count)
                .map(|at| ArchiveEntry {
                    name: format!("{at:06}"),
                    ..entry(0)
                })
                .collect(),
        )
    };
    assert_eq!(many(65_534).length(), 65_534 * (30 + 6 + 9 + 46 + 6 + 9) + 22);
    assert_eq!(many(65_535).length(), 65_535 * (30 + 6 + 9 + 46 + 6 + 9) + 98);
}

#[test]
fn names_that_are_taken_get_a_number() {
    let entry = |name: &str| ArchiveEntry {
        name: name.to_owned(),
        size: 0,
        crc32: 0,
        mtime_ms: 0,
    };
    let layout = lay_out(
        ["a/b.txt", "a/b.txt", "a/b (2).txt", "c", "c", "e/", "e/"]
            .map(entry)
            .to_vec(),
    );
    let names: Vec<_> = layout.entries().iter().map(|entry| entry.name.as_str()).collect();
    assert_eq!(
        names,
        [
            "a/b.txt",
            "a/b (2).txt",
            "a/b (2) (2).txt",
            "c",
            "c (2)",
            "e/",
            "e (2)/"
        ]
    );

    // Trying all numbers again for each file would take quadratic time.
    let same = lay_out(vec![entry("d.d/.a"); 100_000]);
    let last = same.entries().last().unwrap();
    assert_eq!(last.name, "d.d/.a (100000)");
}

#[test]
fn names_are_no_paths_on_windows() {
    for (name, safe) in [
        (r"z/..\..\evil.bat", "z/.._.._evil.bat"),
        (r"C:\evil.bat", "C__evil.bat"),
        ("C:evil.bat", "C_evil.bat"),
        ("a/.. /b", "a/___/b"),
        ("a/...", "a/___"),
        ("12:30/…. ä..b/.c", "12:30/…. ä..b/.c"),
        ("a/b/", "a/b/"),
    ] {
        let mut replaced = name.to_owned();
        replace_windows_paths(&mut replaced);
        assert_eq!(replaced, safe, "{name}");
    }
}
