//! Server addresses: scheme, host, port and path of a URL.

use std::{fmt, str::FromStr};

use http::Uri;

/// The address of one server, such as `http://127.0.0.1:8080`, or of a gateway, such as `http://gateway/db/`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Endpoint {
    /// Ends with a slash only if it has a path.
    text: String,
}

/// A text that is not a valid endpoint.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not an endpoint: {reason}")]
pub struct InvalidEndpoint {
    text: String,
    reason: &'static str,
}

impl Endpoint {
    /// Returns whether the scheme is `https`.
    pub fn is_https(&self) -> bool {
        self.text.starts_with("https:")
    }

    /// Returns the absolute URI of `path_and_query` at this endpoint, or `None` if it is invalid.
    pub fn uri(&self, path_and_query: &Uri) -> Option<Uri> {
        self.url(path_and_query).parse().ok()
    }

    pub(crate) fn url(&self, path_and_query: &Uri) -> String {
        format!("{}{path_and_query}", self.text.trim_end_matches('/'))
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl FromStr for Endpoint {
    type Err = InvalidEndpoint;

    fn from_str(text: &str) -> Result<Self, InvalidEndpoint> {
        let refuse = |reason| InvalidEndpoint {
            // A password must not reach a log.
            text: text
                .rsplit_once('@')
                .map_or_else(|| text.to_owned(), |(_, rest)| format!("...@{rest}")),
            reason,
        };
        let uri: Uri = text
            .parse()
            .map_err(|_| refuse("it is not a URL such as http://127.0.0.1:8080"))?;
        let (Some(scheme), Some(authority)) = (uri.scheme_str(), uri.authority()) else {
            return Err(refuse("it starts with neither http:// nor https://"));
        };
        match scheme {
            "http" => {}
            "https" if cfg!(feature = "tls") => {}
            "https" => return Err(refuse("https needs the client's cargo feature `tls`")),
            _ => return Err(refuse("its scheme is neither http nor https")),
        }
        if authority.host().is_empty() {
            return Err(refuse("it has no host"));
        }
        if authority.as_str().contains('@') {
            return Err(refuse("it must not contain a user or a password"));
        }
        // `http` parses an invalid port as a missing one.
        let after_host = &authority.as_str()[authority.host().len()..];
        if !after_host.is_empty() && authority.port_u16().is_none_or(|port| port == 0) {
            return Err(refuse("its port is not between 1 and 65535"));
        }
        if text.contains(['?', '#']) {
            return Err(refuse("only a path may follow host and port"));
        }
        let Some(path) = uri.path().strip_suffix('/') else {
            return Err(refuse(
                "a path that follows host and port must end with a slash",
            ));
        };
        if !path.split('/').skip(1).all(is_plain_segment) {
            return Err(refuse(
                "its path has other parts than names of letters, digits and `-._~`",
            ));
        }
        let slash = if path.is_empty() { "" } else { "/" };
        Ok(Self {
            text: format!("{scheme}://{authority}{path}{slash}"),
        })
    }
}

/// Whether the normalization of a URL leaves the segment as it is.
fn is_plain_segment(segment: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._~".contains(c);
    !matches!(segment, "" | "." | "..") && segment.chars().all(is_plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trailing_slash_is_ignored() {
        for text in ["http://a:8080", "http://a:8080/"] {
            let endpoint: Endpoint = text.parse().expect("legal");
            assert_eq!(endpoint.to_string(), "http://a:8080");
        }
    }

    #[test]
    fn host_names_and_ip_addresses_are_accepted() {
        for text in [
            "http://db.example",
            "http://[::1]:8080",
            "http://gateway/v1.0/db/",
            "http://10.0.0.1:1",
        ] {
            let endpoint: Endpoint = text.parse().expect("legal");
            assert_eq!(endpoint.to_string(), text);
        }
    }

    #[test]
    fn invalid_endpoints_are_rejected_with_a_reason() {
        for (text, reason) in [
            ("", "not a URL"),
            ("127.0.0.1:8080", "neither http://"),
            ("localhost", "neither http://"),
            ("/keys", "neither http://"),
            ("ftp://a", "scheme"),
            ("http://:8080", "no host"),
            ("http://user:secret@a:8080", "password"),
            ("http://a:99999", "port"),
            ("http://a:", "port"),
            ("http://a:0", "port"),
            ("http://a/base", "end with a slash"),
            ("http://a/db/../", "names"),
            ("http://a//", "names"),
            ("http://a/#x", "follow"),
            ("http://a/?x=1", "follow"),
            ("http://a b", "not a URL"),
        ] {
            let error = text.parse::<Endpoint>().expect_err(text).to_string();
            assert!(error.contains(reason), "{text:?}: {error}");
        }
    }

    #[test]
    #[cfg(not(feature = "tls"))]
    fn https_without_tls_names_missing_feature() {
        let error = "https://a"
            .parse::<Endpoint>()
            .expect_err("no TLS")
            .to_string();
        assert!(error.contains("feature `tls`"), "{error}");
    }
}
