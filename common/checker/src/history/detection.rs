//! Detects the format of a history from its first bytes.

use super::{
    Format, log,
    scan::{is_comment, is_delimiter},
};

/// Detects the format from the start of a history, which must hold at least the first event's
/// line. Returns `None` if no format matches.
pub(super) fn detect_format(start: &[u8]) -> Option<Format> {
    let start = skip_blank(start);
    let line = start
        .split(|&byte| byte == b'\n')
        .next()
        .unwrap_or_default();
    match start.first()? {
        b'{' => match skip_blank(&start[1..]).first()? {
            b'"' if contains(line, b"\"session\"") => Some(Format::Sessions),
            b'"' => Some(Format::JsonLines),
            _ if is_porcupine(line) => Some(Format::Porcupine),
            _ => Some(Format::Edn),
        },
        b'[' => match skip_blank(&start[1..]).first() {
            Some(b'{') if skip_blank(skip_blank(&start[1..]).get(1..)?).first() == Some(&b'"') => {
                Some(Format::Json)
            }
            _ => Some(Format::Edn),
        },
        b'(' | b'#' => Some(Format::Edn),
        _ => log::detect(start),
    }
}

/// Strips leading whitespace and comments.
fn skip_blank(mut bytes: &[u8]) -> &[u8] {
    loop {
        match bytes.first() {
            Some(_) if is_comment(bytes) => {
                let end = bytes
                    .iter()
                    .position(|&byte| byte == b'\n')
                    .unwrap_or(bytes.len());
                bytes = &bytes[end..];
            }
            Some(byte) if byte.is_ascii_whitespace() => bytes = &bytes[1..],
            _ => return bytes,
        }
    }
}

/// Returns whether an EDN event is one of Porcupine's. Events of Jepsen may have a `:key`, too.
fn is_porcupine(line: &[u8]) -> bool {
    let functions: [&[u8]; 4] = [b":get", b":put", b":append", b":delete"];
    let is_function = |pair: &[&[u8]]| pair[0] == b":f" && functions.contains(&pair[1]);
    let words = line.split(|&byte| is_delimiter(byte));
    let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
    contains(line, b":key ") && words.windows(2).any(is_function)
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|window| window == part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_is_detected_from_first_event() {
        let cases: [(&str, Option<Format>); 18] = [
            ("{\"index\":0,\"process\":1}\n", Some(Format::JsonLines)),
            ("\n { \"process\":1}\n", Some(Format::JsonLines)),
            (
                "{\"session\":0,\"txn\":0,\"ops\":[]}\n",
                Some(Format::Sessions),
            ),
            ("[{\"process\":1}]", Some(Format::Json)),
            ("[\n  {\n \"process\":1}]", Some(Format::Json)),
            ("[{:process 1}]", Some(Format::Edn)),
            ("; why\n[ ; it\n{:process 1}]", Some(Format::Edn)),
            ("({:process 1})", Some(Format::Edn)),
            ("#op {:process 1}", Some(Format::Edn)),
            ("[]", Some(Format::Edn)),
            (
                "{:process 0, :f :get, :key \"0\"}\n",
                Some(Format::Porcupine),
            ),
            (
                "INFO  jepsen.util - 0 :invoke :read nil\n",
                Some(Format::Log),
            ),
            ("0\t:invoke\t:read\tnil\n", Some(Format::Text)),
            (
                "INFO [12:00] jepsen node n1 - jepsen.db up\n\
                 INFO [12:00] jepsen worker 0 - jepsen.util 0\t:invoke\t:read\tnil\n",
                Some(Format::Text),
            ),
            (
                "12:00{GMT}\tINFO\t[jepsen worker 0] jepsen.util: 0\t:invoke\t:read\tnil\n",
                Some(Format::Text),
            ),
            ("INFO  jepsen.db - up\n", Some(Format::Text)),
            ("so it goes", None),
            ("", None),
        ];
        for (start, format) in cases {
            assert_eq!(detect_format(start.as_bytes()), format, "{start}");
        }
    }
}
