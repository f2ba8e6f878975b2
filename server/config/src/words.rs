//! Settings whose values are words: switches and log levels.

/// The libraries that a log filter may name by a plain word.
const LOG_TARGETS: [&str; 7] = [
    "trandb", "openraft", "axum", "hyper", "rustls", "tokio", "tower",
];

/// Removes what an environment file leaves around a word: a comment, spaces, a carriage return and quotes.
fn bare(text: &str) -> &str {
    let word = text.split(" #").next().unwrap_or_default();
    word.trim().trim_matches(['"', '\'']).trim()
}

/// Reads a switch. An unknown word must not turn it on.
pub(crate) fn switch(text: &str) -> Result<bool, &'static str> {
    match bare(text).to_lowercase().as_str() {
        "true" | "t" | "yes" | "y" | "on" | "1" | "enable" | "enabled" => Ok(true),
        "false" | "f" | "no" | "n" | "off" | "0" | "disable" | "disabled" | "" => Ok(false),
        _ => Err("a switch is true or false"),
    }
}

/// Reads a log filter. It would take an unknown level for the name of a module, and so silence all others.
pub(crate) fn log_filter(text: &str) -> Result<String, String> {
    let directive = |text: &str| match text.trim().to_lowercase().as_str() {
        "warning" => Ok("warn".to_owned()),
        level @ ("off" | "error" | "warn" | "info" | "debug" | "trace") => Ok(level.to_owned()),
        word if word.is_empty()
            || !word.chars().all(char::is_alphabetic)
            || LOG_TARGETS.contains(&word) =>
        {
            Ok(text.trim().to_owned())
        }
        word => Err(format!(
            "{word} is no level: the levels are error, warn, info, debug and trace"
        )),
    };
    let directives: Result<Vec<_>, _> = bare(text).split(',').map(directive).collect();
    Ok(directives?.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn forms(word: &str) -> [String; 6] {
        [
            word.to_uppercase(),
            format!("\"{word}\""),
            format!("'{word}'\r"),
            format!("{word}\r"),
            format!(" {word} "),
            format!("{word} # on in CI"),
        ]
    }

    #[test]
    fn switch_means_its_word_in_any_form() {
        for (word, is_on) in [
            ("false", false),
            ("disabled", false),
            ("0", false),
            ("true", true),
            ("1", true),
        ] {
            for form in forms(word) {
                assert_eq!(switch(&form), Ok(is_on), "{form:?}");
            }
        }
        assert!(forms("never").iter().all(|form| switch(form).is_err()));
    }

    #[test]
    fn word_of_a_log_filter_is_a_level_or_a_module() {
        for form in forms("warning") {
            assert_eq!(log_filter(&form).as_deref(), Ok("warn"), "{form:?}");
        }
        for kept in ["info,openraft=off", "trandb_server", "warn,openraft", "3"] {
            assert_eq!(log_filter(kept).as_deref(), Ok(kept));
        }
        assert!(log_filter("verbose").is_err() && log_filter("notice,openraft=off").is_err());
    }
}
