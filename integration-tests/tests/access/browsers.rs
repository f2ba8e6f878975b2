//! Requests from web pages.

use trandb_integration_tests::raw_http::{Request, send_request};

use super::{secrets::Secrets, tokens::by};

#[tokio::test]
async fn only_listed_origins_get_cors() {
    let secrets = Secrets::new();
    let server = secrets.start("--tokens @tokens --cors-origin https://app.example");
    for (request, status) in [
        (
            Request::new("OPTIONS", "/keys/k").header("access-control-request-method", "PUT"),
            204,
        ),
        (
            Request::put("/keys/k", "").header("access-control-request-method", "PUT"),
            401,
        ),
        (by("admin", Request::put("/keys/k", "")), 200),
    ] {
        for (origin, status, is_readable) in [
            ("https://app.example", status, true),
            ("https://other.example", 403, false),
        ] {
            let response =
                send_request(server.address(), &request.clone().header("origin", origin)).await;
            response.assert_status(status);
            assert_eq!(
                response.header("access-control-allow-origin"),
                is_readable.then_some(origin)
            );
        }
    }
}
