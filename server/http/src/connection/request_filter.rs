//! Checks that precede the service.
//!
//! hyper leaves the checks of `Host` and `Transfer-Encoding` to its user. A request needs exactly one
//! valid and allowed `Host`, and `chunked` is the only supported transfer coding. Connections above the
//! limit accept only health requests, and connections without the required TLS only probes.
//!
//! The `Host` check protects servers without credentials from DNS rebinding: a web page resolves its own name to the
//! server's address, and lets the browser send requests there. Their `Host` still names the page. An address and a
//! name without a dot are always allowed, since no public DNS record stands behind them.

use std::{
    net::{IpAddr, SocketAddr},
    str,
    sync::Arc,
};

use http::{
    HeaderValue, Version,
    header::{HOST, TRANSFER_ENCODING},
    request,
    uri::Authority,
};
use trandb_common::{ErrorCode, Problem};
use trandb_security::forbidden;

use super::handshake::Missing;

/// Entry of the allowed hosts that allows every host.
const ANY_HOST: &str = "*";

/// The checks for the requests of one connection.
#[derive(Debug, Clone)]
pub(super) struct RequestFilter {
    /// The names that requests may use besides addresses and names without a dot. `None` allows every host.
    hosts: Option<Arc<[String]>>,
    /// The latest `Host` that has passed [`allows_host`](Self::allows_host).
    known_host: Option<Box<[u8]>>,
    health_only: bool,
    pub(super) missing: Option<Missing>,
    /// The remote address, for the audit log.
    pub(super) client: Option<SocketAddr>,
}

impl RequestFilter {
    /// Creates a filter for the `allowed` names.
    pub(super) fn new(allowed: &[String]) -> Self {
        let any = allowed.iter().any(|name| name == ANY_HOST);
        Self {
            hosts: (!any).then(|| allowed.into()),
            known_host: None,
            health_only: false,
            missing: None,
            client: None,
        }
    }

    /// Returns the filter for a connection above the limit.
    pub(super) fn health_only(&self) -> Self {
        Self {
            health_only: true,
            ..self.clone()
        }
    }

    /// Returns whether only health requests pass.
    pub(super) fn is_health_only(&self) -> bool {
        self.health_only || self.missing.is_some()
    }

    /// Returns the error for a request that does not pass.
    pub(super) fn rejection(
        &self,
        head: &request::Parts,
        is_health_path: fn(&str) -> bool,
    ) -> Option<Problem> {
        if let Some(missing) = self.missing
            && !is_probe(head.uri.path())
        {
            return Some(forbidden(match missing {
                Missing::Tls => "This server requires TLS: use https://.",
                Missing::ClientCertificate => "This server requires a client certificate.",
            }));
        }
        let (mut host, mut hosts, mut codings) = (None, 0, 0);
        // One pass over the few headers is faster than two lookups.
        for (name, value) in &head.headers {
            if *name == HOST {
                host = Some(value.as_bytes());
                hosts += 1;
            } else if *name == TRANSFER_ENCODING {
                codings += 1 + usize::from(!is_chunked(value));
            }
        }
        if hosts > 1 || (hosts == 0 && head.version == Version::HTTP_11) {
            return Some(invalid_host("A request needs exactly one Host header."));
        }
        // The authority of an absolute target replaces Host (RFC 9112, section 3.2.2).
        let authority = head.uri.authority().map(Authority::as_str);
        let host = authority.map(str::as_bytes).or(host);
        if let Some(host) = host {
            match host_name(host) {
                None => {
                    return Some(invalid_host(
                        "Host must be a name or an address, optionally with a port.",
                    ));
                }
                Some(name) if !self.allows_name(name) && !is_probe(head.uri.path()) => {
                    return Some(host_not_allowed(name));
                }
                Some(_) => {}
            }
        }
        if codings > 1 {
            return Some(Problem::new(
                ErrorCode::UnsupportedTransferCoding,
                "The only supported transfer coding is chunked, applied once. Send the bytes that should be \
                 stored. This request changed nothing.",
            ));
        }
        (self.health_only && !is_health_path(head.uri.path())).then(overloaded)
    }

    /// Returns whether a request with this single `Host` passes the host check.
    pub(super) fn allows_host(&mut self, host: &[u8]) -> bool {
        if self.known_host.as_deref() != Some(host) {
            let is_allowed = host_name(host).is_some_and(|name| self.allows_name(name));
            self.known_host = is_allowed.then(|| host.into());
        }
        self.known_host.is_some()
    }

    fn allows_name(&self, name: &str) -> bool {
        self.hosts.as_ref().is_none_or(|allowed| {
            is_fixed(name) || allowed.iter().any(|known| is_same_name(known, name))
        })
    }
}

/// The name or address in a `Host` header without its port. `None` if the header is malformed.
fn host_name(host: &[u8]) -> Option<&str> {
    // RFC 3986, section 3.2.2.
    let is_legal =
        |byte: &u8| byte.is_ascii_alphanumeric() || b"-._~!$&'()*+,;=%:[]".contains(byte);
    let host = str::from_utf8(host).ok()?;
    if !host.as_bytes().iter().all(is_legal) {
        return None;
    }
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => Some(name),
        _ => Some(host),
    }
}

/// Returns whether two host names differ at most in case and in a final dot.
fn is_same_name(first: &str, second: &str) -> bool {
    let [first, second] = [first, second].map(|name| name.strip_suffix('.').unwrap_or(name));
    first.eq_ignore_ascii_case(second)
}

/// Returns whether no web page can rebind this host.
fn is_fixed(name: &str) -> bool {
    // An IPv6 address has a dot only within its brackets.
    let address = name.trim_matches(['[', ']']);
    !(name.is_empty() || name.contains('.')) || address.parse::<IpAddr>().is_ok()
}

/// Returns whether a path is a probe. Probes reveal nothing, and orchestrators use any host name.
fn is_probe(path: &str) -> bool {
    matches!(path, "/livez" | "/readyz")
}

fn is_chunked(codings: &HeaderValue) -> bool {
    codings
        .as_bytes()
        .trim_ascii()
        .eq_ignore_ascii_case(b"chunked")
}

fn invalid_host(detail: &str) -> Problem {
    Problem::new(
        ErrorCode::InvalidHeader,
        format!("{detail} This request changed nothing."),
    )
}

fn host_not_allowed(name: &str) -> Problem {
    Problem::new(
        ErrorCode::HostNotAllowed,
        format!(
            "This server does not accept the host name {name:?}. This request changed nothing. Use \
             an IP address, or start the server with --allowed-hosts {name}."
        ),
    )
}

fn overloaded() -> Problem {
    Problem::new(
        ErrorCode::Overloaded,
        "The server has reached its connection limit, or lacks the memory for more connections. This request \
         changed nothing. Try again in a moment, and reuse connections for several requests.",
    )
}

#[cfg(test)]
mod tests {
    use http::Request;

    use super::*;

    fn allowing(allowed: &[&str]) -> RequestFilter {
        let allowed: Vec<_> = allowed.iter().map(|&name| name.to_owned()).collect();
        RequestFilter::new(&allowed)
    }

    /// The status of the error for a GET with these headers, 200 if it passes.
    fn status(filter: &RequestFilter, target: &str, headers: &[(&str, &str)]) -> u16 {
        let mut request = Request::get(target);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let (head, ()) = request.body(()).expect("a request").into_parts();
        filter
            .rejection(&head, |path| path == "/livez")
            .map_or(200, |problem| problem.status)
    }

    #[test]
    fn foreign_hosts_are_refused() {
        let filter = allowing(&["db.example", "full.example."]);
        for (host, expected) in [
            ("localhost", 200),
            ("LocalHost:8080", 200),
            ("127.0.0.1:1", 200),
            ("127.8.9.1", 200),
            ("[::1]:8080", 200),
            ("[::1]", 200),
            ("DB.example:80", 200),
            ("db.example.:80", 200),
            ("full.example", 200),
            ("trandb:8080", 200),
            ("evil.", 421),
            ("evil.example", 421),
            ("evil.example:8080", 421),
            ("localhost.evil.example", 421),
            ("127.0.0.1.evil.example", 421),
            ("10.0.0.1", 200),
            ("[2001:db8::7]:8080", 200),
            ("10.0.0.1.evil.example", 421),
            ("", 421),
        ] {
            assert_eq!(
                status(&filter, "/keys/a", &[("host", host)]),
                expected,
                "{host}"
            );
            assert_eq!(
                filter.clone().allows_host(host.as_bytes()),
                expected == 200,
                "{host}"
            );
        }
    }

    #[test]
    fn star_allows_any_host() {
        let foreign = [("host", "db.example")];
        assert_eq!(status(&allowing(&["*"]), "/keys/a", &foreign), 200);
    }

    #[test]
    fn probes_are_answered_under_any_name() {
        let foreign = [("host", "pod.example:8080")];
        let statuses = ["/livez", "/readyz", "/metrics", "/keys"]
            .map(|path| status(&allowing(&[]), path, &foreign));
        assert_eq!(statuses, [200, 200, 421, 421]);
    }

    #[test]
    fn absolute_target_overrides_host() {
        let filter = allowing(&[]);
        let (local, foreign) = ([("host", "localhost")], [("host", "evil.example")]);
        assert_eq!(status(&filter, "http://evil.example/keys/a", &local), 421);
        assert_eq!(status(&filter, "http://localhost:1/keys/a", &foreign), 200);
    }

    #[test]
    fn one_legal_host_is_required() {
        let any = allowing(&["*"]);
        assert_eq!(status(&any, "/livez", &[]), 400);
        assert_eq!(
            status(&any, "/keys/a", &[("host", "a"), ("host", "a")]),
            400
        );
        for host in ["a, b", "a b", "http://a", "user@a", "a/b"] {
            assert_eq!(status(&any, "/keys/a", &[("host", host)]), 400, "{host}");
            assert!(!any.clone().allows_host(host.as_bytes()), "{host}");
        }
        let (mut head, ()) = Request::get("/keys/a")
            .body(())
            .expect("legal")
            .into_parts();
        head.version = Version::HTTP_10;
        assert!(
            any.rejection(&head, |path| path == "/livez").is_none(),
            "HTTP/1.0 needs no Host"
        );
    }

    #[test]
    fn only_chunked_transfer_coding_is_supported() {
        let any = allowing(&["*"]);
        for (codings, expected) in [
            (&["chunked"][..], 200),
            (&[" Chunked "], 200),
            (&["gzip, chunked"], 501),
            (&["gzip", "chunked"], 501),
            (&["chunked, chunked"], 501),
            (&["chunked", "chunked"], 501),
            (&["identity"], 501),
        ] {
            let headers = codings.iter().map(|coding| ("transfer-encoding", *coding));
            let headers: Vec<_> = headers.chain([("host", "h")]).collect();
            assert_eq!(status(&any, "/keys/a", &headers), expected, "{codings:?}");
        }
    }

    #[test]
    fn overflow_connections_serve_only_health() {
        let filter = allowing(&["*"]).health_only();
        let statuses = ["/livez", "/keys/a"].map(|path| status(&filter, path, &[("host", "h")]));
        assert_eq!(statuses, [200, 503]);
    }

    #[test]
    fn known_host_admits_no_other() {
        let mut filter = allowing(&[]);
        let verdicts = ["localhost", "localhost", "a.example", "a.example"]
            .map(|host| filter.allows_host(host.as_bytes()));
        assert_eq!(verdicts, [true, true, false, false]);
    }
}
