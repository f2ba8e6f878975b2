//! Finds the integers that a type without fixed fields, such as `serde_json::Value`, would round.
//!
//! `serde_json` reads an integer beyond 64 bits as the nearest double, unless the type asks for 128 bits.

use std::ops::Range;

use serde::de::DeserializeOwned;

/// Every integer with fewer digits fits into 64 bits.
const DIGITS_MIN: usize = 19;

/// Returns whether `T` changes an integer of `json`, although it does not ask for a float there. `json` is a valid `T`.
pub(super) fn rounds_an_integer<T: DeserializeOwned>(json: &[u8]) -> bool {
    let integers = inexact_integers(json);
    let accepts = |substitute: &[u8]| {
        let (mut changed, mut copied) = (Vec::with_capacity(json.len()), 0);
        for integer in &integers {
            changed.extend(&json[copied..integer.start]);
            changed.extend(substitute);
            copied = integer.end;
        }
        changed.extend(&json[copied..]);
        serde_json::from_slice::<T>(&changed).is_ok()
    };
    // A float or an integer of 128 bits refuses text. An ignored or a raw value accepts a number beyond all doubles.
    !integers.is_empty() && accepts(b"\"\"") && !accepts(b"1e999")
}

/// Returns the places of the integers that fit neither into 64 bits nor into a double.
fn inexact_integers(json: &[u8]) -> Vec<Range<usize>> {
    let (mut found, mut at, mut in_text) = (Vec::new(), 0, false);
    while let Some(byte) = json.get(at) {
        let start = at;
        at += 1;
        match byte {
            b'"' => in_text = !in_text,
            b'\\' => at += 1,
            b'-' | b'0'..=b'9' if !in_text => {
                let is_of_number = |byte: &&u8| byte.is_ascii_digit() || b"+-.eE".contains(byte);
                at += json[at..].iter().take_while(is_of_number).count();
                if at - start >= DIGITS_MIN
                    && str::from_utf8(&json[start..at]).is_ok_and(is_inexact)
                {
                    found.push(start..at);
                }
            }
            _ => {}
        }
    }
    found
}

fn is_inexact(number: &str) -> bool {
    !number.contains(['.', 'e', 'E'])
        && number.parse::<i64>().is_err()
        && number.parse::<u64>().is_err()
        && number
            .parse()
            .is_ok_and(|double: f64| format!("{double:.0}") != number)
}
