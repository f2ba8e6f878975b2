//! A parser for the subset of EDN (<https://github.com/edn-format/edn>) that histories use.
//!
//! The maintained crate (clojure-reader) reads whole files, sorts maps and builds its own tree of
//! values, which would need another conversion.
//!
//! Tags and metadata are dropped. Keywords and characters become strings, sets become lists, and
//! numbers that are not whole or exceed 64 bits become text.
//!
//! Invariants: nesting is bounded by [`DEPTH_MAX`], and every error has an offset.
//!
//! Tests: at the end of this file, and the fuzz target `history_edn`.

mod raw;

use std::borrow::Cow;

pub(crate) use raw::{RawForm, entries};

use super::{
    scan::is_delimiter,
    value::{self, DEPTH_MAX, Value},
};

/// A syntax error and its offset.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ParseError {
    /// Byte offset in the text.
    pub(crate) offset: usize,
    pub(crate) reason: String,
}

impl Value {
    /// Parses EDN: `nil`, `0`, `"text"`, `:text`.
    pub fn from_edn(text: &str) -> Result<Self, String> {
        parse(text).map_err(|error| error.reason)
    }
}

/// Parses a text that holds exactly one form.
pub(crate) fn parse(text: &str) -> Result<Value, ParseError> {
    let mut parser = Parser::new(text);
    let value = parser
        .next()?
        .ok_or_else(|| parser.error("a value is missing"))?;
    match parser.next()? {
        None => Ok(value),
        Some(_) => Err(parser.error("expected one value, but more follows")),
    }
}

/// Parses a sequence of forms.
pub(crate) struct Parser<'a> {
    text: &'a str,
    offset: usize,
    depth: usize,
}

impl<'a> Parser<'a> {
    pub(crate) fn new(text: &'a str) -> Self {
        Self {
            text,
            offset: 0,
            depth: 0,
        }
    }

    /// Parses the next form. Returns `None` at the end of the text.
    pub(crate) fn next(&mut self) -> Result<Option<Value>, ParseError> {
        self.skip_blank()?;
        let Some(byte) = self.peek() else {
            return Ok(None);
        };
        match byte {
            b')' | b']' | b'}' => Err(self.error(format!("unexpected `{}`", char::from(byte)))),
            _ => self.form().map(Some),
        }
    }

    /// Parses the form at the current offset, which must not be blank.
    fn form(&mut self) -> Result<Value, ParseError> {
        match self.peek() {
            None => Err(self.error("a value is missing")),
            Some(b'{') => {
                let values = self.forms_until(b'}')?;
                self.map(values)
            }
            Some(b'[') => self.forms_until(b']').map(Value::List),
            Some(b'(') => self.forms_until(b')').map(Value::List),
            Some(b'"') => self.string().map(|text| Value::Text(text.into())),
            Some(b'\\') => self.character(),
            Some(b'#') => self.dispatch(),
            Some(b'^') => {
                self.offset += 1;
                self.skip_form()?;
                self.with_depth_limit(Self::required_form)
            }
            Some(_) => self.atom(),
        }
    }

    /// Skips blanks and parses a form. Fails if there is none.
    fn required_form(&mut self) -> Result<Value, ParseError> {
        self.skip_blank()?;
        match self.peek() {
            Some(b')' | b']' | b'}') => Err(self.error("a value is missing")),
            _ => self.form(),
        }
    }

    /// Parses forms up to the closing bracket.
    fn forms_until(&mut self, closing: u8) -> Result<Vec<Value>, ParseError> {
        self.with_depth_limit(|parser| {
            parser.offset += 1;
            let mut values = Vec::new();
            loop {
                parser.skip_blank()?;
                match parser.peek() {
                    Some(byte) if byte == closing => {
                        parser.offset += 1;
                        return Ok(values);
                    }
                    None | Some(b')' | b']' | b'}') => {
                        let closing = char::from(closing);
                        return Err(parser.error(format!("`{closing}` is missing")));
                    }
                    Some(_) => values.push(parser.form()?),
                }
            }
        })
    }

    fn map(&self, values: Vec<Value>) -> Result<Value, ParseError> {
        if !values.len().is_multiple_of(2) {
            return Err(self.error("a key of a map has no value"));
        }
        let mut pairs = Vec::with_capacity(values.len() / 2);
        let mut values = values.into_iter();
        while let (Some(key), Some(value)) = (values.next(), values.next()) {
            pairs.push((key, value));
        }
        match value::duplicate_key(&pairs) {
            Some(key) => Err(self.error(format!("duplicate key `{key}`"))),
            None => Ok(Value::Map(pairs)),
        }
    }

    /// Parses what follows a `#`: a set, a regular expression, a symbolic number or a tagged form.
    fn dispatch(&mut self) -> Result<Value, ParseError> {
        self.offset += 1;
        match self.peek() {
            Some(b'{') => self.forms_until(b'}').map(Value::List),
            Some(b'"') => self.string().map(|text| Value::Text(text.into())),
            Some(b'#') => {
                self.offset += 1;
                Ok(Value::Text(format!("##{}", self.word()).into()))
            }
            _ if self.word().is_empty() => Err(self.error("a tag is missing after `#`")),
            _ => self.with_depth_limit(Self::required_form),
        }
    }

    /// Skips whitespace, comments and forms discarded with `#_`.
    fn skip_blank(&mut self) -> Result<(), ParseError> {
        loop {
            let rest = &self.text.as_bytes()[self.offset..];
            match rest {
                [b';', ..] => {
                    self.offset += rest.iter().position(|&b| b == b'\n').unwrap_or(rest.len());
                }
                [b'#', b'_', ..] => {
                    self.offset += 2;
                    self.with_depth_limit(Self::skip_form)?;
                }
                [byte, ..] if *byte == b',' || byte.is_ascii_whitespace() => self.offset += 1,
                _ => return Ok(()),
            }
        }
    }

    fn atom(&mut self) -> Result<Value, ParseError> {
        let begin = self.offset;
        let word = self.word();
        if word.is_empty() {
            return Err(self.error("a value is missing"));
        }
        match word {
            "nil" => return Ok(Value::Nil),
            "true" => return Ok(Value::Bool(true)),
            "false" => return Ok(Value::Bool(false)),
            _ => {}
        }
        if let Some(keyword) = word.strip_prefix(':') {
            return match keyword {
                "" => Err(ParseError {
                    offset: begin,
                    reason: "a keyword has no name".to_owned(),
                }),
                _ => Ok(Value::Text(keyword.into())),
            };
        }
        let digits = word.trim_start_matches(['+', '-']);
        if digits.len() + 1 >= word.len() && digits.starts_with(|c: char| c.is_ascii_digit()) {
            return number(word).map_err(|reason| ParseError {
                offset: begin,
                reason,
            });
        }
        Ok(Value::Text(word.into()))
    }

    /// Takes the text up to the next delimiter.
    fn word(&mut self) -> &'a str {
        let rest = &self.text[self.offset..];
        let end = rest.bytes().position(is_delimiter).unwrap_or(rest.len());
        self.offset += end;
        &rest[..end]
    }

    /// Parses a quoted string.
    fn string(&mut self) -> Result<Cow<'a, str>, ParseError> {
        self.offset += 1;
        let mut unescaped: Option<String> = None;
        loop {
            let rest = &self.text[self.offset..];
            let Some(end) = rest.bytes().position(|byte| byte == b'"' || byte == b'\\') else {
                return Err(self.error("unterminated string"));
            };
            let plain = &rest[..end];
            self.offset += end + 1;
            if rest.as_bytes()[end] == b'"' {
                return Ok(match unescaped {
                    None => Cow::Borrowed(plain),
                    Some(text) => Cow::Owned(text + plain),
                });
            }
            let text = unescaped.get_or_insert_default();
            text.push_str(plain);
            text.push(self.escape()?);
        }
    }

    /// Parses the escape sequence after a backslash in a string.
    fn escape(&mut self) -> Result<char, ParseError> {
        let rest = &self.text[self.offset..];
        let Some(c) = rest.chars().next() else {
            return Err(self.error("unterminated string"));
        };
        self.offset += c.len_utf8();
        match c {
            'n' => Ok('\n'),
            't' => Ok('\t'),
            'r' => Ok('\r'),
            'b' => Ok('\u{8}'),
            'f' => Ok('\u{c}'),
            '"' | '\\' | '\'' | '/' => Ok(c),
            'u' => self.utf16(),
            _ => Err(self.error(format!("unknown escape `\\{c}`"))),
        }
    }

    /// Parses four hexadecimal digits, and the second escape of a surrogate pair.
    fn utf16(&mut self) -> Result<char, ParseError> {
        let first = self.hexadecimal()?;
        let mut units = vec![first];
        if (0xd800..0xdc00).contains(&first) && self.text[self.offset..].starts_with("\\u") {
            self.offset += 2;
            units.push(self.hexadecimal()?);
        }
        match char::decode_utf16(units.iter().copied()).next() {
            Some(Ok(c)) => Ok(c),
            _ => Err(self.error("unpaired surrogate")),
        }
    }

    fn hexadecimal(&mut self) -> Result<u16, ParseError> {
        let digits = self.text.get(self.offset..self.offset + 4);
        let digits = digits.filter(|text| text.bytes().all(|byte| byte.is_ascii_hexdigit()));
        match digits.map(|text| u16::from_str_radix(text, 16)) {
            Some(Ok(unit)) => {
                self.offset += 4;
                Ok(unit)
            }
            _ => Err(self.error("`\\u` needs four hexadecimal digits")),
        }
    }

    /// Takes the name of a character literal: `a`, `newline`, `u0041`.
    fn character_name(&mut self) -> Result<&'a str, ParseError> {
        self.offset += 1;
        let Some(first) = self.text[self.offset..].chars().next() else {
            return Err(self.error("a character is missing after `\\`"));
        };
        let begin = self.offset;
        self.offset += first.len_utf8();
        self.word();
        Ok(&self.text[begin..self.offset])
    }

    /// Parses a character literal: `\a`, `\newline`, `\u0041`.
    fn character(&mut self) -> Result<Value, ParseError> {
        let name = self.character_name()?;
        let begin = self.offset - name.len();
        let text = match name {
            "newline" => "\n",
            "return" => "\r",
            "space" => " ",
            "tab" => "\t",
            "backspace" => "\u{8}",
            "formfeed" => "\u{c}",
            _ if name.chars().count() == 1 => name,
            _ if name.starts_with('u') => {
                self.offset = begin + 1;
                return self.utf16().map(|c| Value::Text(c.to_string().into()));
            }
            _ => return Err(self.error(format!("unknown character `\\{name}`"))),
        };
        Ok(Value::Text(text.into()))
    }

    fn with_depth_limit<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, ParseError>,
    ) -> Result<T, ParseError> {
        if self.depth == DEPTH_MAX {
            return Err(self.error(value::TOO_DEEP));
        }
        self.depth += 1;
        let result = read(self);
        self.depth -= 1;
        result
    }

    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.offset).copied()
    }

    fn error(&self, reason: impl Into<String>) -> ParseError {
        ParseError {
            offset: self.offset,
            reason: reason.into(),
        }
    }
}

/// Parses a word that starts like a number.
fn number(word: &str) -> Result<Value, String> {
    // Clojure prints the address of an object like this.
    if let Some(digits) = word.strip_prefix("0x") {
        let number = i64::from_str_radix(digits, 16);
        return number
            .map(Value::Int)
            .map_err(|_| format!("`{word}` is not a number"));
    }
    let whole = word.strip_suffix('N').unwrap_or(word);
    let digits = whole.trim_start_matches(['+', '-']);
    if digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Ok(value::integer(whole));
    }
    let decimal = word.strip_suffix('M').unwrap_or(word);
    if let Ok(number) = decimal.parse::<f64>() {
        return value::decimal(number).ok_or_else(|| format!("the number {word} is too large"));
    }
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    let is_ratio = word.split_once('/').is_some_and(|(above, below)| {
        is_digits(above.trim_start_matches(['+', '-'])) && is_digits(below)
    });
    if is_ratio {
        Ok(Value::Text(word.into()))
    } else {
        Err(format!("`{word}` is not a number"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(text: &str) -> Value {
        Value::Text(text.into())
    }

    fn ints<const N: usize>(numbers: [i64; N]) -> Value {
        Value::List(numbers.map(Value::Int).to_vec())
    }

    #[test]
    fn parses_every_kind_of_value() {
        let cases = [
            ("nil", Value::Nil),
            ("true", Value::Bool(true)),
            ("false", Value::Bool(false)),
            ("-12", Value::Int(-12)),
            ("+12", Value::Int(12)),
            ("12N", Value::Int(12)),
            ("9223372036854775807", Value::Int(i64::MAX)),
            ("-9223372036854775808N", Value::Int(i64::MIN)),
            ("9223372036854775808N", text("9223372036854775808")),
            ("-09223372036854775809", text("-9223372036854775809")),
            ("1.50", text("1.5")),
            ("1.5M", text("1.5")),
            ("-1e3", text("-1000.0")),
            ("1/2", text("1/2")),
            ("##Inf", text("##Inf")),
            (":timed-out", text("timed-out")),
            (":jepsen.txn/read", text("jepsen.txn/read")),
            ("x-y", text("x-y")),
            ("-", text("-")),
            ("-x", text("-x")),
            (
                r#""a\n\"\\ \u0041\ud83d\ude00""#,
                text("a\n\"\\ A\u{1f600}"),
            ),
            ("\"\"", text("")),
            (r"\a", text("a")),
            (r"\newline", text("\n")),
            (r"\u0041", text("A")),
            (
                r"[\( \{ \;]",
                Value::List(vec![text("("), text("{"), text(";")]),
            ),
            ("[1, 2 3]", ints([1, 2, 3])),
            ("(1 2)", ints([1, 2])),
            ("#{2 1}", ints([2, 1])),
            ("[]", ints([])),
            ("[1 #_2 #_ #_ 3 4 5] ; five", ints([1, 5])),
            ("#inst \"2020\"", text("2020")),
            (
                "#jepsen.history.Op{:a 1}",
                Value::Map(vec![(text("a"), Value::Int(1))]),
            ),
            ("^{:doc 1} [2]", ints([2])),
            (
                "{:a 1, \"b\" [2]}",
                Value::Map(vec![(text("a"), Value::Int(1)), (text("b"), ints([2]))]),
            ),
            ("{}", Value::Map(vec![])),
        ];
        for (edn, value) in cases {
            assert_eq!(parse(edn), Ok(value), "{edn}");
        }
    }

    #[test]
    fn syntax_errors_report_their_offset() {
        let deep = "[".repeat(DEPTH_MAX + 1);
        let discards = "#_".repeat(DEPTH_MAX + 1);
        let cases = [
            ("", 0, "a value is missing"),
            ("1 2", 3, "expected one value, but more follows"),
            ("]", 0, "unexpected `]`"),
            ("[1 2", 4, "`]` is missing"),
            ("[1 2)", 4, "`]` is missing"),
            ("{:a}", 4, "a key of a map has no value"),
            ("{:a 1 :a 2}", 11, "duplicate key `a`"),
            ("\"a", 1, "unterminated string"),
            ("\"a\\", 3, "unterminated string"),
            (r#""\q""#, 3, "unknown escape `\\q`"),
            (r#""\u12""#, 3, "`\\u` needs four hexadecimal digits"),
            (r#""\ud83d""#, 7, "unpaired surrogate"),
            (r"\foo", 4, "unknown character `\\foo`"),
            ("\\", 1, "a character is missing after `\\`"),
            (":", 0, "a keyword has no name"),
            ("1e999", 0, "the number 1e999 is too large"),
            ("1x", 0, "`1x` is not a number"),
            ("1/x", 0, "`1/x` is not a number"),
            ("# 1", 1, "a tag is missing after `#`"),
            ("[#_]", 3, "a value is missing"),
            (&deep, DEPTH_MAX, "nested deeper than 32"),
            (&discards, DEPTH_MAX * 2 + 2, "nested deeper than 32"),
        ];
        for (edn, offset, reason) in cases {
            assert_eq!(
                parse(edn),
                Err(ParseError {
                    offset,
                    reason: reason.to_owned()
                }),
                "{edn}"
            );
        }
    }
}
