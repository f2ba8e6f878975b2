//! Splits input into lines and words. Quotes work as in a POSIX shell, except that a JSON object or array is one word
//! as it stands.

use serde::de::IgnoredAny;

use crate::failure::{Exit, Failure};

const BLANKS: [char; 2] = [' ', '\t'];
const SEPARATORS: [char; 3] = [' ', '\t', '\n'];

/// One command. It spans several lines of text if a word contains a line break.
pub(super) struct Line<'a> {
    pub(super) text: &'a str,
    pub(super) words: Vec<String>,
}

/// Splits `input`, which has several lines after a paste.
pub(super) fn split_lines(mut input: &str) -> Result<Vec<Line<'_>>, Failure> {
    let mut lines = Vec::new();
    while !input.is_empty() {
        let (mut words, mut rest) = (Vec::new(), input.trim_start_matches(BLANKS));
        while !rest.is_empty() && !rest.starts_with(['\n', '#']) {
            if let Some(continued) = rest.strip_prefix("\\\n") {
                rest = continued;
            } else {
                let (word, length) = json_word(rest).map_or_else(|| shell_word(rest), Ok)?;
                words.push(word);
                rest = &rest[length..];
            }
            rest = rest.trim_start_matches(BLANKS);
        }
        let (_comment, later) = rest.split_once('\n').unwrap_or_default();
        let text = input[..input.len() - later.len()].trim_end_matches('\n');
        lines.push(Line { text, words });
        input = later;
    }
    Ok(lines)
}

/// Returns the first word and its length, if it is a JSON object or array.
fn json_word(text: &str) -> Option<(String, usize)> {
    if !text.starts_with(['{', '[']) {
        return None;
    }
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    values.next()?.ok()?;
    let (word, rest) = text.split_at(values.byte_offset());
    (rest.is_empty() || rest.starts_with(SEPARATORS)).then(|| (word.to_owned(), word.len()))
}

/// Returns the first word without its quotes, and its length with them.
fn shell_word(text: &str) -> Result<(String, usize), Failure> {
    let (mut characters, mut quote) = (text.char_indices(), None);
    let length = loop {
        match (characters.next(), quote) {
            (None, _) => break text.len(),
            (Some((at, c)), None) if SEPARATORS.contains(&c) => break at,
            (Some((_, '\\')), None | Some('"')) => _ = characters.next(),
            (Some((_, '"' | '\'')), None) if text.starts_with(['{', '[']) => {
                let message = "a word begins like JSON but is not valid, and would lose its quotes";
                return Err(Failure::new(Exit::Refused, message)
                    .with_hint("correct it, or put the whole word in quotes"));
            }
            (Some((_, c @ ('"' | '\''))), None) => quote = Some(c),
            (Some((_, c)), Some(open)) if c == open => quote = None,
            _ => {}
        }
    };
    let word = shlex::split(&text[..length])
        .ok_or_else(|| Failure::new(Exit::Refused, "a quote is not closed"))?;
    Ok((word.concat(), length))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn words(input: &str) -> Option<Vec<Vec<String>>> {
        let lines = split_lines(input).ok()?;
        Some(lines.into_iter().map(|line| line.words).collect())
    }

    #[test]
    fn json_keeps_its_quotes_or_is_refused() {
        for word in [
            r#"{"a":1}"#,
            r#"["it's", "\n #"]"#,
            "{\n \"a\": []\n}",
            "{user}:1",
            "[1]x",
        ] {
            assert_eq!(
                words(&format!("put {word} -q")).unwrap(),
                [["put", word, "-q"]]
            );
        }
        for word in [r#"{"a":1"#, r#"{"a":1}x"#, "{'a':1}"] {
            assert_eq!(words(word), None, "{word}");
        }
    }

    #[test]
    fn line_ends_outside_quotes() {
        let found = words("a 'b\nc' # it's\nd \\\n e\n").unwrap();
        assert_eq!(found, [["a", "b\nc"], ["d", "e"]]);
    }

    proptest! {
        #[test]
        fn other_lines_are_split_as_by_a_shell(line in r#"[aä \t'"\\#]{0,12}"#) {
            prop_assert_eq!(words(&line).map(|lines| lines.concat()), shlex::split(&line));
        }
    }
}
