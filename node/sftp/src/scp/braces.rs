//! Alternatives in braces, such as `{a,b}.csv`, which the shell of other servers expands.

use filegrid_base::error::Error;
use filegrid_base::limits::PATH_MAX_BYTES;

use crate::limits::SCP_ALTERNATIVES_MAX_COUNT;

/// Returns the texts that a text stands for, in the order of a shell.
///
/// Braces without a comma mean themselves.
///
/// # Errors
///
/// [`Error::TooLarge`] for too many alternatives, or a text that is longer than any path.
pub(super) fn expand(text: &str) -> Result<Vec<String>, Error> {
    let (mut done, mut open) = (Vec::new(), vec![text.to_owned()]);
    while let Some(text) = open.pop() {
        let marks = first_group(&text);
        if done.len() + open.len() + marks.len().saturating_sub(1) > SCP_ALTERNATIVES_MAX_COUNT
            || text.len() > PATH_MAX_BYTES
        {
            return Err(Error::TooLarge(format!(
                "braces may stand for {SCP_ALTERNATIVES_MAX_COUNT} paths, in a text of {PATH_MAX_BYTES} bytes"
            )));
        }
        let (Some(first), Some(last)) = (marks.first(), marks.last()) else {
            done.push(text);
            continue;
        };
        let part = |from: usize, to: usize| text.get(from..to).unwrap_or_default();
        let (before, after) = (part(0, *first), part(last + 1, text.len()));
        let alternatives = marks.iter().zip(marks.iter().skip(1)).rev();
        open.extend(alternatives.map(|(from, to)| [before, part(from + 1, *to), after].concat()));
    }
    Ok(done)
}

/// Returns the offsets of the braces and commas of the first group with a comma, if there is one.
fn first_group(text: &str) -> Vec<usize> {
    let (mut unclosed, mut first) = (Vec::<Vec<usize>>::new(), Vec::new());
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            b'{' => unclosed.push(vec![at]),
            b',' if let Some(marks) = unclosed.last_mut() => marks.push(at),
            b'}' if let Some(mut marks) = unclosed.pop() => {
                marks.push(at);
                if marks.len() > 2 && (first.is_empty() || marks < first) {
                    first = marks;
                }
            }
            _ => {}
        }
    }
    first
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn braces_are_expanded_as_by_a_shell() {
        for (text, expected) in [
            ("{a,b}.csv", "a.csv b.csv"),
            ("{a,b}/{1,2}", "a/1 a/2 b/1 b/2"),
            ("x{a,{b,c}d,}", "xa xbd xcd x"),
            ("{é}{ü,}", "{é}ü {é}"),
            ("{{a,b}", "{a {b"),
            ("a,b}{", "a,b}{"),
        ] {
            assert_eq!(expand(text).unwrap().join(" "), expected, "{text}");
        }
    }

    #[test]
    fn the_number_of_alternatives_is_limited() {
        assert_eq!(expand(&"{0,1,2,3,4,5,6,7,8,9}".repeat(3)).unwrap().len(), 1000);
        assert!(matches!(expand(&"{a,b}".repeat(800)), Err(Error::TooLarge(_))));
    }
}
