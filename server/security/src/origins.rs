//! Rules for requests from web pages, which a visitor's browser sends from inside the visitor's network.
//!
//! Browsers set `Origin` and `Sec-Fetch-*`, and pages cannot change them. Programs send neither, and pass.

use http::{
    HeaderMap, HeaderValue, Method,
    header::{
        ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
        ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_METHOD, HOST,
        ORIGIN, VARY,
    },
    request,
};
use trandb_common::Problem;

use super::forbidden;

const SEC_FETCH_SITE: &str = "sec-fetch-site";

/// The web pages that may send requests, besides the server's own.
#[derive(Debug, Clone, Default)]
pub struct OriginPolicy {
    /// The origins of `--cors-origin`, in lower case. `*` allows all.
    pub allowed: Vec<String>,
}

/// A request of an allowed foreign page.
pub struct Cors {
    origin: HeaderValue,
    /// Whether the browser only asks for permission. It sends no token with that request.
    pub is_preflight: bool,
}

impl OriginPolicy {
    /// Checks a request. Returns `None` if its response needs no CORS headers.
    pub fn check(&self, head: &request::Parts) -> Result<Option<Cors>, Box<Problem>> {
        // One pass over the few headers is faster than two lookups.
        if !head
            .headers
            .keys()
            .any(|name| *name == ORIGIN || name.as_str() == SEC_FETCH_SITE)
        {
            return Ok(None);
        }
        if let Some(origin) = head.headers.get(ORIGIN)
            && self
                .allowed
                .iter()
                .any(|allowed| allowed == "*" || allowed == origin)
        {
            let is_preflight = head.method == Method::OPTIONS
                && head.headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD);
            return Ok(Some(Cors {
                origin: origin.clone(),
                is_preflight,
            }));
        }
        let header = |name| head.headers.get(name).and_then(|value| value.to_str().ok());
        let page = header(ORIGIN.as_str())
            .and_then(|origin| origin.split_once("://"))
            .map(|(_, authority)| authority);
        match (header(SEC_FETCH_SITE), page) {
            // Browsers send this header only over TLS and to localhost, where no name can be rebound.
            (Some("same-origin" | "none"), _) => Ok(None),
            // A link. The page that it comes from cannot read the response.
            (Some(_), None)
                if head.method == Method::GET && header("sec-fetch-dest") == Some("document") =>
            {
                Ok(None)
            }
            (None, Some(page)) if header(HOST.as_str()) == Some(page) => Ok(None),
            _ => Err(Box::new(forbidden(
                "A web page of another origin sent this request. To allow that page, start the server with --cors-origin.",
            ))),
        }
    }
}

impl Cors {
    /// Adds the headers of the response. They never allow the credentials that the browser has stored.
    pub fn add_headers(self, headers: &mut HeaderMap) {
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, self.origin);
        let mut add = |name, value| headers.append(name, HeaderValue::from_static(value));
        add(VARY, "origin");
        if self.is_preflight {
            add(ACCESS_CONTROL_ALLOW_METHODS, "GET, HEAD, PUT, DELETE, POST");
            add(ACCESS_CONTROL_ALLOW_HEADERS, "authorization, *");
            add(ACCESS_CONTROL_MAX_AGE, "600");
        } else {
            add(ACCESS_CONTROL_EXPOSE_HEADERS, "*");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_and_allowed_pages_pass() {
        let policy = OriginPolicy {
            allowed: vec!["https://app.example".to_owned()],
        };
        for (request, expected) in [
            ("PUT host=db.example", "passes"),
            ("PUT host=10.0.0.1:80 origin=http://10.0.0.1:80", "passes"),
            ("PUT host=[::1]:80 origin=http://[::1]:80", "passes"),
            (
                "PUT host=proxied origin=https://db.example sec-fetch-site=same-origin",
                "passes",
            ),
            (
                "GET sec-fetch-site=cross-site sec-fetch-dest=document",
                "passes",
            ),
            (
                "PUT origin=https://app.example sec-fetch-site=cross-site",
                "cors",
            ),
            ("PUT origin=https://app.example.org", "forbidden"),
            (
                "PUT host=localhost:80 origin=http://localhost:81",
                "forbidden",
            ),
            (
                "GET sec-fetch-site=same-site sec-fetch-dest=image",
                "forbidden",
            ),
            (
                "POST origin=null sec-fetch-site=cross-site sec-fetch-dest=document",
                "forbidden",
            ),
        ] {
            let (method, headers) = request.split_once(' ').unwrap();
            let headers = headers
                .split(' ')
                .map(|header| header.split_once('=').unwrap());
            let head = headers.fold(
                http::Request::builder().method(method),
                |head, (name, value)| head.header(name, value),
            );
            let verdict = match policy.check(&head.body(()).unwrap().into_parts().0) {
                Ok(None) => "passes".into(),
                Ok(Some(_)) => "cors".into(),
                Err(problem) => problem.code,
            };
            assert_eq!(verdict, expected, "{request}");
        }
    }
}
