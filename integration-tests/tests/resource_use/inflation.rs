//! Inflates one part of a request up to a limit of the server. The result is seldom valid.

use bytes::Bytes;
use fastrand::Rng;
use http::{HeaderValue, Request};
use serde_json::Value as Json;

/// Just below the limits of heads, of requests at the ceiling, and of values.
const HEAD_BYTES: usize = 60_000;
const BODY_BYTES: [usize; 4] = [HEAD_BYTES, 1_200_000, 1_200_000, 4_000_000];

/// Returns `None` if the request lacks the part that was drawn.
pub(crate) fn inflate(request: &Request<Bytes>, rng: &mut Rng) -> Option<Request<Bytes>> {
    let mut inflated = request.clone();
    let room = HEAD_BYTES.checked_sub(request.uri().to_string().len())?;
    match rng.u8(..6) {
        0 => {
            let parameter = rng.choice(request.uri().query()?.split('&').collect::<Vec<_>>())?;
            let more = format!("&{parameter}").repeat(room / (parameter.len() + 1));
            *inflated.uri_mut() = format!("{}{more}", request.uri()).parse().ok()?;
        }
        1 => {
            let name = rng.choice(request.headers().keys().collect::<Vec<_>>())?;
            let value = HeaderValue::try_from("9".repeat(room)).ok()?;
            inflated.headers_mut().insert(name, value);
        }
        _ => {
            let bytes = BODY_BYTES[rng.usize(..BODY_BYTES.len())];
            *inflated.body_mut() = inflate_json(request.body(), bytes, rng)?.into();
        }
    }
    Some(inflated)
}

/// Replaces one part of a body by a filler of about `bytes`.
fn inflate_json(body: &[u8], bytes: usize, rng: &mut Rng) -> Option<String> {
    const MARK: &str = "\"the filler\"";
    let mut json: Json = serde_json::from_slice(body).ok()?;
    let part = pick_part(&mut json, rng);
    let old = std::mem::replace(part, serde_json::from_str(MARK).ok()?);
    let repeat = |item: &str| item.repeat(bytes / item.len());
    let filler = match rng.u8(..5) {
        0 => format!("[{}0]", repeat(&format!("{},", old.get(0).unwrap_or(&old)))),
        1 => format!("[{}0]", repeat("{\"a\":1},")),
        2 => format!("\"{}\"", repeat("A")),
        3 => format!("\"{}\"", repeat("\u{7f}")),
        _ => format!("{old}{}", repeat(" ")),
    };
    Some(json.to_string().replace(MARK, &filler))
}

fn pick_part<'a>(json: &'a mut Json, rng: &mut Rng) -> &'a mut Json {
    let count = match &*json {
        Json::Array(items) => items.len(),
        Json::Object(fields) => fields.len(),
        _ => 0,
    };
    if count == 0 || rng.u8(..6) == 0 {
        return json;
    }
    let index = rng.usize(..count);
    let inner = match json {
        Json::Array(items) => items.get_mut(index),
        json => json
            .as_object_mut()
            .and_then(|it| it.values_mut().nth(index)),
    };
    pick_part(inner.expect("an index below the count"), rng)
}
