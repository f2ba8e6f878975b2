//! Unparsed EDN forms, which are parsed later or never.
//!
//! The scanner only counts brackets, so it accepts forms that no EDN parser can read: printed
//! Clojure objects, numbers of any length, and maps with duplicate keys.
//!
//! Tests: `checker-tests/tests/it/ignored_forms.rs`.

use super::{ParseError, Parser, Value, parse};

/// An unparsed form and its offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RawForm<'a> {
    offset: usize,
    text: &'a str,
}

impl RawForm<'_> {
    /// Parses the form. Errors have their offset in the whole text.
    pub(crate) fn parse(self) -> Result<Value, ParseError> {
        parse(self.text).map_err(|error| ParseError {
            offset: self.offset + error.offset,
            ..error
        })
    }

    /// Creates an error at this form.
    pub(crate) fn error(self, reason: impl Into<String>) -> ParseError {
        ParseError {
            offset: self.offset,
            reason: reason.into(),
        }
    }
}

/// Splits a map into entries with unparsed keys and values.
pub(crate) fn entries(text: &str) -> Result<Vec<(RawForm<'_>, RawForm<'_>)>, ParseError> {
    let mut parser = Parser::new(text);
    parser.skip_blank()?;
    if parser.peek() != Some(b'{') {
        return Err(parser.error("a map is expected"));
    }
    parser.offset += 1;
    let mut entries = Vec::new();
    loop {
        parser.skip_blank()?;
        if parser.peek() == Some(b'}') {
            return Ok(entries);
        }
        let key = parser.raw_form()?;
        parser.skip_blank()?;
        if parser.peek() == Some(b'}') {
            return Err(parser.error("a key of a map has no value"));
        }
        entries.push((key, parser.raw_form()?));
    }
}

impl<'a> Parser<'a> {
    /// Takes the next form without parsing it.
    pub(crate) fn raw_form(&mut self) -> Result<RawForm<'a>, ParseError> {
        let offset = self.offset;
        self.skip_form()?;
        let text = &self.text[offset..self.offset];
        Ok(RawForm { offset, text })
    }

    /// Skips one form by counting brackets.
    pub(super) fn skip_form(&mut self) -> Result<(), ParseError> {
        let mut depth = 0_usize;
        // Metadata precedes the form that it describes.
        let mut forms = 1_usize;
        while forms > 0 {
            self.skip_blank()?;
            let rest = &self.text.as_bytes()[self.offset..];
            let is_whole = match rest {
                [] => return Err(self.error("a value is missing")),
                [b'{' | b'[' | b'(', ..] => {
                    self.offset += 1;
                    depth += 1;
                    false
                }
                [b'}' | b']' | b')', ..] if depth == 0 => {
                    return Err(self.error("a value is missing"));
                }
                [b'}' | b']' | b')', ..] => {
                    self.offset += 1;
                    depth -= 1;
                    true
                }
                [b'"', ..] => {
                    self.skip_string()?;
                    true
                }
                [b'\\', ..] => {
                    self.character_name()?;
                    true
                }
                [b'^', ..] => {
                    self.offset += 1;
                    forms += usize::from(depth == 0);
                    false
                }
                [b'#', b'<', ..] => {
                    self.skip_unreadable_object()?;
                    true
                }
                [b'#', b'#', ..] => {
                    self.word();
                    true
                }
                // A set, a regular expression or a tag: the form itself follows.
                [b'#', ..] => {
                    self.word();
                    false
                }
                _ => {
                    self.word();
                    true
                }
            };
            forms -= usize::from(is_whole && depth == 0);
        }
        Ok(())
    }

    fn skip_string(&mut self) -> Result<(), ParseError> {
        let mut is_escaped = false;
        let end = self.text.as_bytes()[self.offset + 1..]
            .iter()
            .position(|byte| {
                let is_end = *byte == b'"' && !is_escaped;
                is_escaped = *byte == b'\\' && !is_escaped;
                is_end
            });
        let Some(end) = end else {
            return Err(self.error("unterminated string"));
        };
        self.offset += end + 2;
        Ok(())
    }

    /// Skips an object as printed by Clojure before 1.7: `#<Object java.lang.Object@1f>`.
    fn skip_unreadable_object(&mut self) -> Result<(), ParseError> {
        let mut depth = 0_usize;
        let end = self.text.as_bytes()[self.offset..].iter().position(|byte| {
            match byte {
                b'<' => depth += 1,
                b'>' => depth = depth.saturating_sub(1),
                _ => {}
            }
            *byte == b'>' && depth == 0
        });
        let Some(end) = end else {
            return Err(self.error("`>` is missing"));
        };
        self.offset += end + 1;
        Ok(())
    }
}
