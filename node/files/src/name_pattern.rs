//! Shell patterns for file names (`*`, `?`, `[a-z]`).
//!
//! They are compiled once and matched in time linear to the length of a name.

use std::ops::RangeInclusive;

use crate::limits::NAME_MAX_BYTES;

/// A compiled pattern for file names.
///
/// Bit `n` of a set says that the first `n` elements match what was read of a name, so one step for each character
/// follows all possible matches at once.
#[derive(Debug, Clone)]
pub struct Pattern {
    /// Elements that match a character, by the first character of the range for which they do. Sorted.
    ranges: Vec<(char, BitSet)>,
    /// Positions at which a `*` accepts any characters.
    stars: BitSet,
    /// Number of elements other than `*`.
    length: usize,
    prefix: String,
}

/// An element other than `*`.
struct Element {
    ranges: Vec<RangeInclusive<char>>,
    is_negated: bool,
}

impl Element {
    /// Returns the character that matches, if no other does.
    fn only_character(&self) -> Option<char> {
        match self.ranges.as_slice() {
            [range] if !self.is_negated && range.start() == range.end() => Some(*range.start()),
            _ => None,
        }
    }

    fn matches(&self, character: char) -> bool {
        self.ranges.iter().any(|range| range.contains(&character)) != self.is_negated
    }
}

/// A set of up to 256 elements: those of the longest name, and its end.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct BitSet([u64; 4]);

const _: () = assert!(NAME_MAX_BYTES < 256);

impl BitSet {
    fn insert(&mut self, bit: usize) {
        if let Some(word) = self.0.get_mut(bit / 64) {
            *word |= 1 << (bit % 64);
        }
    }

    fn contains(self, bit: usize) -> bool {
        self.0
            .get(bit / 64)
            .is_some_and(|word| word & (1 << (bit % 64)) != 0)
    }

    fn and(self, other: Self) -> Self {
        let mut words = other.0;
        words
            .iter_mut()
            .zip(self.0)
            .for_each(|(word, mine)| *word &= mine);
        Self(words)
    }

    fn or(self, other: Self) -> Self {
        let mut words = other.0;
        words
            .iter_mut()
            .zip(self.0)
            .for_each(|(word, mine)| *word |= mine);
        Self(words)
    }

    /// Moves each bit up by one.
    fn shifted(self) -> Self {
        let mut carry = 0;
        Self(self.0.map(|word| {
            let shifted = word << 1 | carry;
            carry = word >> 63;
            shifted
        }))
    }
}

impl Pattern {
    /// Compiles a pattern; `None` if it has no wildcards, or is longer than any name.
    ///
    /// `[!a]` and `[^a]` match any other character, and `\` makes the next character match itself alone.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (elements, stars, has_wildcards) = parse_elements(text)?;
        has_wildcards.then(|| Self::new(&elements, stars))
    }

    /// Compiles a pattern like [`Pattern::parse`]. One without wildcards matches a single name.
    #[must_use]
    pub fn parse_name(text: &str) -> Option<Self> {
        let (elements, stars, _) = parse_elements(text)?;
        Some(Self::new(&elements, stars))
    }

    fn new(elements: &[Element], stars: BitSet) -> Self {
        let before_stars = elements
            .iter()
            .enumerate()
            .take_while(|(at, _)| !stars.contains(*at));
        Self {
            ranges: ranges(elements),
            stars,
            length: elements.len(),
            prefix: before_stars
                .map_while(|(_, element)| element.only_character())
                .collect(),
        }
    }

    /// Returns the text with which all matching names begin.
    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns true if the whole name matches.
    #[must_use]
    pub fn matches(&self, name: &str) -> bool {
        let mut matched = BitSet::default();
        matched.insert(0);
        for character in name.chars() {
            let at = self.ranges.partition_point(|(first, _)| *first <= character);
            let elements = at.checked_sub(1).and_then(|at| self.ranges.get(at));
            let elements = elements.map_or(BitSet::default(), |(_, elements)| *elements);
            matched = matched.and(elements).shifted().or(matched.and(self.stars));
            if matched == BitSet::default() {
                return false;
            }
        }
        matched.contains(self.length)
    }
}

/// Parses a pattern into its elements, the positions of `*`, and true if it has wildcards.
fn parse_elements(text: &str) -> Option<(Vec<Element>, BitSet, bool)> {
    if text.len() > NAME_MAX_BYTES {
        return None;
    }
    let (mut elements, mut stars, mut has_wildcards) = (Vec::new(), BitSet::default(), false);
    let mut rest = text.chars();
    while let Some(character) = rest.next() {
        let set = (character == '[').then(|| character_set(rest.as_str())).flatten();
        has_wildcards |= matches!(character, '*' | '?') || set.is_some();
        elements.push(match (character, set) {
            ('*', _) => {
                stars.insert(elements.len());
                continue;
            }
            ('?', _) => Element {
                ranges: Vec::new(),
                is_negated: true,
            },
            (_, Some((element, behind))) => {
                rest = behind.chars();
                element
            }
            ('\\', _) => literal(rest.next().unwrap_or('\\')),
            _ => literal(character),
        });
    }
    Some((elements, stars, has_wildcards))
}

fn literal(character: char) -> Element {
    Element {
        ranges: std::iter::once(character..=character).collect(),
        is_negated: false,
    }
}

/// Parses a set after its `[`. Returns it with the rest of the text.
///
/// Returns `None` if no `]` ends the set. A `]` in first place is a member.
fn character_set(text: &str) -> Option<(Element, &str)> {
    let members = text.strip_prefix(['!', '^']);
    let is_negated = members.is_some();
    let mut rest = members.unwrap_or(text).chars();
    let mut ranges = Vec::new();
    loop {
        let first = match rest.next()? {
            ']' if !ranges.is_empty() => return Some((Element { ranges, is_negated }, rest.as_str())),
            '\\' => rest.next()?,
            character => character,
        };
        let mut ahead = rest.clone();
        let last = match (ahead.next(), ahead.next()) {
            (Some('-'), Some(last)) if last != ']' => {
                rest = ahead;
                if last == '\\' { rest.next()? } else { last }
            }
            _ => first,
        };
        ranges.push(first..=last);
    }
}

/// Splits all characters into ranges in which the same elements match.
fn ranges(elements: &[Element]) -> Vec<(char, BitSet)> {
    let mut starts = vec!['\0'];
    for range in elements.iter().flat_map(|element| &element.ranges) {
        starts.push(*range.start());
        starts.extend((*range.end()..=char::MAX).nth(1));
    }
    starts.sort_unstable();
    starts.dedup();
    let matching = |start: char| {
        let mut set = BitSet::default();
        for (at, element) in elements.iter().enumerate() {
            if element.matches(start) {
                set.insert(at);
            }
        }
        (start, set)
    };
    starts.into_iter().map(matching).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn matches(pattern: &str, name: &str) -> bool {
        Pattern::parse(pattern).unwrap().matches(name)
    }

    #[test]
    fn patterns_match_as_in_a_shell() {
        for (pattern, name, expected) in [
            ("*.txt", "a.txt", true),
            ("*.txt", "a.txt.gz", false),
            ("a*b*c", "aXbYbZc", true),
            ("a*b*c", "aXbYbZ", false),
            ("a?c", "abc", true),
            ("a?c", "ac", false),
            ("*", "", true),
            ("**", "a", true),
            ("é*", "état", true),
            ("e*", "état", false),
            ("?tat", "état", true),
            ("[ab].csv", "a.csv", true),
            ("[ab].csv", "c.csv", false),
            ("[!ab].csv", "c.csv", true),
            ("[^ab].csv", "b.csv", false),
            ("scan[0-9][0-9]", "scan07", true),
            ("scan[0-9][0-9]", "scan0x", false),
            ("[à-ï]*", "état", true),
            ("[]-]", "]", true),
            ("[]-]", "-", true),
            ("[a-]", "-", true),
            ("[z-a]", "b", false),
            ("*[", "a[", true),
            ("\\**", "*a", true),
            ("\\**", "ba", false),
            ("[\\]]", "]", true),
        ] {
            assert_eq!(matches(pattern, name), expected, "{pattern} {name}");
        }
    }

    #[test]
    fn names_without_wildcards_are_no_patterns() {
        for name in ["", "a", "a[b", "a]", "[]", "a\\*"] {
            assert!(Pattern::parse(name).is_none(), "{name}");
        }
        let plain = Pattern::parse_name("a.b").unwrap();
        assert!(plain.matches("a.b") && !plain.matches("a.bc") && !plain.matches("a"));
        assert!(Pattern::parse(&"?".repeat(256)).is_none());
        assert!(matches(&"?".repeat(255), &"x".repeat(255)));
    }

    #[test]
    fn the_prefix_ends_at_the_first_choice() {
        for (pattern, prefix) in [
            ("ab*c", "ab"),
            ("*a", ""),
            ("é?a", "é"),
            ("a[b]c[de]", "abc"),
            ("a[!b]", "a"),
            ("a[b-c]", "a"),
            ("a\\*b*", "a*b"),
            ("a[b", "a[b"),
        ] {
            assert_eq!(Pattern::parse_name(pattern).unwrap().prefix(), prefix);
        }
    }

    /// Matches by trying all lengths for each `*`.
    fn matches_slowly(pattern: &[u8], name: &[u8]) -> bool {
        match (pattern.split_first(), name.split_first()) {
            (None, _) => name.is_empty(),
            (Some((b'*', rest)), _) => (0..=name.len()).any(|length| matches_slowly(rest, &name[length..])),
            (Some((wanted, rest)), Some((found, behind))) => {
                (*wanted == b'?' || wanted == found) && matches_slowly(rest, behind)
            }
            (Some(_), None) => false,
        }
    }

    proptest! {
        #[test]
        fn all_ways_to_match_are_tried(pattern in "[ab?*]{0,8}", name in "[ab]{0,8}") {
            if let Some(compiled) = Pattern::parse(&pattern) {
                prop_assert_eq!(compiled.matches(&name), matches_slowly(pattern.as_bytes(), name.as_bytes()));
            }
        }

        #[test]
        fn any_text_is_compiled(pattern in "[\\[\\]!^\\\\*a-c\\-]{0,12}", name in "\\PC{0,12}") {
            let _ = Pattern::parse(&pattern).map(|pattern| pattern.matches(&name));
        }
    }
}
