//! Matches one glob against a path, at a cost that no choice of wildcards can raise.
//!
//! A match keeps the set of positions in the path that the steps so far can reach, with one bit for each byte. Each
//! step changes that set once, 64 positions at a time. So nothing backtracks, and a match costs at most the length of
//! the glob times a 64th of the length of the path.
//!
//! No regular expression is used, because one can take a hundred milliseconds for one path.

use std::iter::Peekable;
use std::str::Chars;

/// Braces within each other. A match keeps two sets of positions for each.
const NESTING_MAX_COUNT: usize = 100;
/// Longest text between `[:` and `:]` that is the name of a class.
const CLASS_NAME_MAX_BYTES: usize = 8;
/// POSIX character classes, each with the first and last characters of its ranges.
const CLASSES: [(&str, &str); 12] = [
    ("alnum", "09AZaz"),
    ("alpha", "AZaz"),
    ("blank", "\t\t  "),
    ("cntrl", "\0\x1f\x7f\x7f"),
    ("digit", "09"),
    ("graph", "!~"),
    ("lower", "az"),
    ("print", " ~"),
    ("punct", "!/:@[`{~"),
    ("space", "\t\r  "),
    ("upper", "AZ"),
    ("xdigit", "09AFaf"),
];

/// Element of a glob.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// This byte.
    Byte(u8),
    /// Adds a range of bytes to the next [`Step::Set`].
    Members(u8, u8),
    /// One byte of a name that is among the members, or is not. `?` is a negated set without members.
    Set { is_negated: bool },
    /// `*`: any bytes of a name.
    Star,
    /// `**/`: nothing, or any bytes up to a slash.
    Directories,
    /// `**` at the end: any bytes.
    Rest,
    /// `{`
    Open,
    /// `,` in braces.
    Or,
    /// `}`
    Close,
}

/// A parsed glob, in which `*`, `?` and sets match no `/`.
#[derive(Debug)]
pub(crate) struct Glob(Box<[Step]>);

impl Glob {
    /// Parses a glob.
    ///
    /// # Errors
    ///
    /// Names what is wrong with it.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let (mut steps, mut depth, mut rest) = (Vec::new(), 0, text.chars().peekable());
        let literal = |steps: &mut Vec<Step>, character| steps.extend(bytes_of(character).map(Step::Byte));
        while let Some(character) = rest.next() {
            match character {
                '?' => steps.push(Step::Set { is_negated: true }),
                '*' => steps.push(parse_star(&mut rest, steps.last(), depth > 0)),
                '[' => parse_set(&mut rest, &mut steps)?,
                '{' if depth == NESTING_MAX_COUNT => {
                    return Err(format!("it has more than {NESTING_MAX_COUNT} levels of braces"));
                }
                '{' => {
                    depth += 1;
                    steps.push(Step::Open);
                }
                ',' if depth > 0 => steps.push(Step::Or),
                '}' => {
                    depth = depth.checked_sub(1).ok_or("a '}' has no '{'")?;
                    steps.push(Step::Close);
                }
                '\\' => literal(&mut steps, rest.next().ok_or("it ends with a backslash")?),
                _ => literal(&mut steps, character),
            }
        }
        if depth > 0 {
            return Err("a '{' has no '}'".to_owned());
        }
        Ok(Self(steps.into()))
    }

    /// Returns true if some braces contain a comma.
    pub(crate) fn has_alternatives(&self) -> bool {
        self.0.contains(&Step::Or)
    }

    /// Returns the bytes that the steps occupy.
    pub(super) fn memory_bytes(&self) -> usize {
        size_of_val::<[Step]>(&self.0)
    }
}

fn bytes_of(character: char) -> impl Iterator<Item = u8> {
    let mut bytes = [0; 4];
    let length = character.encode_utf8(&mut bytes).len();
    bytes.into_iter().take(length)
}

/// Parses what follows a `*`. A `**` passes slashes only if it is a whole name.
fn parse_star(rest: &mut Peekable<Chars<'_>>, last: Option<&Step>, is_in_braces: bool) -> Step {
    let is_double = rest.next_if_eq(&'*').is_some();
    let follows_slash = matches!(last, Some(Step::Byte(b'/') | Step::Directories));
    let begins_name = follows_slash || matches!(last, None | Some(Step::Open | Step::Or));
    if !is_double || !begins_name {
        return Step::Star;
    }
    match rest.peek() {
        Some('/') => {
            rest.next();
            Step::Directories
        }
        Some(',' | '}') if is_in_braces && follows_slash => Step::Rest,
        Some(_) => Step::Star,
        None => Step::Rest,
    }
}

/// Parses a set after its `[`. A `]` in first place is a member, as is a `-` in first or last place.
fn parse_set(rest: &mut Peekable<Chars<'_>>, steps: &mut Vec<Step>) -> Result<(), String> {
    let is_negated = rest.next_if(|first| matches!(first, '!' | '^')).is_some();
    let mut ranges: Vec<(char, char)> = Vec::new();
    loop {
        let character = rest.next().ok_or("a '[' has no ']'")?;
        match (character, ranges.last_mut()) {
            (']', Some(_)) => break,
            ('-', Some((first, last))) if rest.peek().is_some_and(|next| *next != ']') => {
                *last = rest.next().unwrap_or(*last);
                if *last < *first {
                    return Err(format!("the range {first}-{last} ends before it begins"));
                }
            }
            ('[', _) => match parse_class(rest) {
                Some(class) => ranges.extend(class.chars().step_by(2).zip(class.chars().skip(1).step_by(2))),
                None => ranges.push(('[', '[')),
            },
            _ => ranges.push((character, character)),
        }
    }
    // A set matches one byte, so each byte of a longer character is a member.
    for (first, last) in ranges {
        let bytes = bytes_of(first).chain(bytes_of(last).filter(|_| first != last));
        steps.extend(bytes.map(|byte| Step::Members(byte, byte)));
        if let (true, Some(low), Some(high)) = (first != last, bytes_of(first).last(), bytes_of(last).next())
        {
            steps.push(Step::Members(low, high));
        }
    }
    steps.push(Step::Set { is_negated });
    Ok(())
}

/// Parses the rest of a class such as `[:digit:]`, and returns its ranges; otherwise reads nothing.
///
/// An unknown class stands for its `[`.
fn parse_class(rest: &mut Peekable<Chars<'_>>) -> Option<&'static str> {
    let mut ahead = rest.clone();
    ahead.next_if_eq(&':')?;
    let letters = std::iter::from_fn(|| ahead.next_if(char::is_ascii_lowercase));
    let name: String = letters.take(CLASS_NAME_MAX_BYTES).collect();
    ahead.next_if_eq(&':')?;
    ahead.next_if_eq(&']')?;
    *rest = ahead;
    let class = CLASSES.into_iter().find(|(known, _)| *known == name);
    class.map(|(_, ranges)| ranges)
}

/// 64 positions of a path, each as one bit, with the state of a match at them.
#[derive(Default)]
struct Block {
    /// Positions of the bytes whose upper half is at least the index.
    high: [u64; 16],
    /// Positions of the bytes whose lower half is at least the index.
    low: [u64; 16],
    slashes: u64,
    /// Positions that the steps so far can reach.
    reached: u64,
    /// Positions of the members of the next set.
    members: u64,
}

impl Block {
    fn new(bytes: &[u8]) -> Self {
        let mut block = Self::default();
        for (at, byte) in bytes.iter().enumerate() {
            if let (Some(high), Some(low)) = (
                block.high.get_mut(usize::from(byte >> 4)),
                block.low.get_mut(usize::from(byte & 15)),
            ) {
                *high |= 1 << at;
                *low |= 1 << at;
            }
        }
        for halves in [&mut block.high, &mut block.low] {
            let mut greater = 0;
            for positions in halves.iter_mut().rev() {
                greater |= *positions;
                *positions = greater;
            }
        }
        block.slashes = block.between(b'/', b'/');
        block
    }

    /// Returns the positions of the bytes in a range.
    fn between(&self, first: u8, last: u8) -> u64 {
        let at_least = |byte: usize| {
            let read = |halves: &[u64; 16], half: usize| halves.get(half).copied().unwrap_or(0);
            read(&self.high, (byte >> 4) + 1) | (read(&self.high, byte >> 4) & read(&self.low, byte & 15))
        };
        at_least(usize::from(first)) & !at_least(usize::from(last) + 1)
    }

    /// Returns the positions of all bytes. The end of the path is none of them.
    fn bytes(&self) -> u64 {
        self.high[0]
    }
}

/// A path that is prepared for matches.
pub(crate) struct GlobMatcher {
    blocks: Vec<Block>,
    /// Bit of the end of the path in the last block.
    end: u64,
    /// Positions at which the alternatives begin and end, for each block and each open brace.
    braces: Vec<(u64, u64)>,
}

impl GlobMatcher {
    pub(crate) fn new(path: &str) -> Self {
        let mut blocks = Vec::with_capacity(path.len() / 64 + 1);
        blocks.extend(path.as_bytes().chunks(64).map(Block::new));
        blocks.resize_with(path.len() / 64 + 1, Block::default);
        Self {
            blocks,
            end: 1 << (path.len() % 64),
            braces: Vec::new(),
        }
    }

    /// Returns true if a glob matches the whole path.
    pub(crate) fn matches(&mut self, glob: &Glob) -> bool {
        for (at, block) in self.blocks.iter_mut().enumerate() {
            block.reached = u64::from(at == 0);
        }
        let mut has_positions = true;
        for step in &glob.0 {
            match *step {
                Step::Open => self
                    .braces
                    .extend(self.blocks.iter().map(|block| (block.reached, 0))),
                Step::Or | Step::Close => has_positions = self.end_alternative(*step == Step::Close),
                _ if !has_positions && self.braces.is_empty() => return false,
                _ if !has_positions => {}
                Step::Byte(byte) => has_positions = self.pass_one(|block| block.between(byte, byte)),
                Step::Members(first, last) => {
                    for block in &mut self.blocks {
                        block.members |= block.between(first, last);
                    }
                }
                Step::Set { is_negated } => {
                    has_positions = self.pass_one(|block| {
                        let members = std::mem::take(&mut block.members);
                        block.bytes() & !block.slashes & if is_negated { !members } else { members }
                    });
                }
                Step::Star => self.pass_any(|block| block.bytes() & !block.slashes),
                Step::Rest => self.pass_any(Block::bytes),
                Step::Directories => self.pass_directories(),
            }
        }
        self.blocks
            .last()
            .is_some_and(|block| block.reached & self.end != 0)
    }

    /// Moves each position past one accepted byte. Returns false if none is left.
    fn pass_one(&mut self, accepted: impl Fn(&mut Block) -> u64) -> bool {
        let (mut carry, mut any) = (0, 0);
        for block in &mut self.blocks {
            let passed = accepted(block) & block.reached;
            block.reached = (passed << 1) | carry;
            carry = passed >> 63;
            any |= passed;
        }
        any != 0
    }

    /// Adds the positions after any number of accepted bytes.
    fn pass_any(&mut self, accepted: impl Fn(&Block) -> u64) {
        let mut carry = false;
        for block in &mut self.blocks {
            // The carry of the addition runs from a reached position to the end of its run of accepted bytes.
            let accepted = accepted(block);
            let (sum, first) = (block.reached & accepted).overflowing_add(accepted);
            let (sum, second) = sum.overflowing_add(u64::from(carry));
            block.reached |= sum ^ accepted;
            carry = first || second;
        }
    }

    /// Adds the position after each slash from the first reached position on.
    fn pass_directories(&mut self) {
        let (mut later, mut carry) = (0, 0);
        for block in &mut self.blocks {
            let passed = block.slashes & (later | block.reached | block.reached.wrapping_neg());
            if block.reached != 0 {
                later = u64::MAX;
            }
            block.reached |= (passed << 1) | carry;
            carry = passed >> 63;
        }
    }

    /// Continues with the next alternative, or after all of them. Returns false if no position is left.
    fn end_alternative(&mut self, is_last: bool) -> bool {
        let (outer, mut any) = (self.braces.len().saturating_sub(self.blocks.len()), 0);
        for (block, (begin, end)) in self.blocks.iter_mut().zip(self.braces.iter_mut().skip(outer)) {
            *end |= block.reached;
            block.reached = if is_last { *end } else { *begin };
            any |= block.reached;
        }
        if is_last {
            self.braces.truncate(outer);
        }
        any != 0
    }
}

#[cfg(test)]
mod tests {
    use globset::GlobBuilder;
    use proptest::prelude::*;
    use proptest::sample::select;
    use proptest::test_runner::RngSeed;

    use super::*;

    /// Asserts that a glob means what it means to `globset`, with which stored patterns were accepted.
    fn compare(text: &str, paths: &[String]) {
        let mut builder = GlobBuilder::new(text);
        let builder = builder.literal_separator(true).backslash_escape(true);
        let (expected, glob) = (builder.empty_alternates(true).build(), Glob::parse(text));
        assert_eq!(glob.is_ok(), expected.is_ok(), "{text}");
        if let (Ok(glob), Ok(expected)) = (glob, expected) {
            let expected = expected.compile_matcher();
            for path in paths {
                let mut matcher = GlobMatcher::new(path);
                // The second match shows that the first one leaves nothing behind.
                let found = [matcher.matches(&glob), matcher.matches(&glob)];
                assert_eq!(found, [expected.is_match(path); 2], "{text} {path}");
            }
        }
    }

    fn text_of(parts: &[&'static str], max: usize) -> impl Strategy<Value = String> + use<> {
        prop::collection::vec(select(parts.to_vec()), 0..max).prop_map(|parts| parts.concat())
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(1000) })]

        #[test]
        #[ignore = "slow"]
        fn wildcards_and_braces_match_as_in_globset(
            text in text_of(&[
                "a", "b", "é", "/", "/", "*", "*", "**", "**/", "/**", "?", "[!a]", "\\*", "\\/", ",", "{", "}",
                "{a,b/}", "{,/**}", "{**,{b,}}",
            ], 8),
            paths in prop::collection::vec(text_of(&["a", "a", "b", "/", "/", "é", "*", ","], 6), 30),
            long in prop::collection::vec("[ab/]{0,3}(a{58,66}/?){1,2}[ab/]{0,3}", 10),
        ) {
            // `globset` drops the second `**` of `**/**` in braces, and lets `**/` alone match all paths.
            let has_dropped_star = text.contains('{') && text.contains("**/**");
            if !has_dropped_star && (text.is_empty() || !text.replace("**/", "").is_empty()) {
                compare(&text, &[paths, long].concat());
            }
        }

        #[test]
        #[ignore = "slow"]
        fn sets_match_as_in_globset(
            members in text_of(&[
                "a", "c", "z", "-", "-", "]", "[", "!", "^", "/", "+", "\\", "à", "ï", "€", "[:digit:]", "[:x:]",
            ], 6),
        ) {
            let paths = ['a', 'b', 'z', '-', ']', '[', '!', '^', '/', '.', '\\', '5', ':', '~', 'é', 'ÿ', '€'];
            for text in [format!("[{members}]"), format!("*[{members}]")] {
                compare(&text, &paths.map(String::from));
            }
        }
    }

    #[test]
    fn classes_match_as_in_globset() {
        let paths: Vec<_> = ('\0'..='\u{80}').map(String::from).collect();
        for (name, _) in CLASSES {
            compare(&format!("[[:{name}:]]"), &paths);
        }
    }

    #[test]
    fn the_nesting_of_braces_is_limited() {
        for depth in [NESTING_MAX_COUNT, NESTING_MAX_COUNT + 1] {
            let glob = Glob::parse(&format!("{}a{}", "{".repeat(depth), "}".repeat(depth)));
            assert_eq!(glob.is_ok(), depth == NESTING_MAX_COUNT);
        }
    }
}
