//! The `WWW-Authenticate` headers of refusals (RFC 6750, section 3).

use http::{
    HeaderValue, Response, StatusCode,
    header::{AUTHORIZATION, WWW_AUTHENTICATE},
    request,
};

/// The facts about a request that its challenge depends on.
#[derive(Debug, Clone, Copy)]
pub struct Challenge {
    has_credentials: bool,
    /// A browser opens a dialog for Basic. A script asks for its token by itself.
    offers_basic: bool,
}

impl Challenge {
    /// The challenge for a request with a ticket.
    pub const TICKET: Self = Self {
        has_credentials: true,
        offers_basic: false,
    };

    /// The challenge for a request without a ticket.
    pub fn for_request(head: &request::Parts) -> Self {
        let destination = head.headers.get("sec-fetch-dest");
        Self {
            has_credentials: head.headers.contains_key(AUTHORIZATION),
            offers_basic: destination.is_none_or(|destination| destination != "empty"),
        }
    }

    /// Adds the challenge to a response that refuses the request's token or its rights.
    pub fn add_to<B>(self, response: &mut Response<B>) {
        let status = response.status();
        let mut add = |text| {
            let headers = response.headers_mut();
            headers.append(WWW_AUTHENTICATE, HeaderValue::from_static(text));
        };
        match status {
            StatusCode::FORBIDDEN => add(r#"Bearer realm="TranDB", error="insufficient_scope""#),
            StatusCode::UNAUTHORIZED => {
                add(if self.has_credentials {
                    r#"Bearer realm="TranDB", error="invalid_token""#
                } else {
                    r#"Bearer realm="TranDB""#
                });
                if self.offers_basic {
                    add(r#"Basic realm="TranDB""#);
                }
            }
            _ => {}
        }
    }
}
