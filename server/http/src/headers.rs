//! Request and response headers: entity tags, preconditions, request ids and idempotency keys.
//!
//! Preconditions follow RFC 9110, section 13. Entity tags are versions and always strong. A weak tag matches
//! nothing in `If-Match`; `If-None-Match` ignores the difference. A version may also come without quotes, as JSON
//! and `trandb` print it.

use std::str;

use http::{HeaderMap, HeaderName, HeaderValue, Method, header};
use trandb_common::{
    ErrorCode, InvalidTtl, SessionId, TransactionId, Ttl, Version,
    claim::PARTIAL_HEADER,
    wire::sessions::{FENCING_TOKEN_HEADER, SESSION_HEADER},
};
use trandb_engine::{Condition, Tags};

use super::rejection::Rejection;

/// All values of a header. For a request's few headers a scan is faster than hashing one name.
pub(crate) fn header_values(
    headers: &HeaderMap,
    name: HeaderName,
) -> impl Iterator<Item = &HeaderValue> {
    headers
        .iter()
        .filter_map(move |(given, value)| (*given == name).then_some(value))
}

/// Returns whether the client waits for `100 Continue` before it sends the body.
pub fn expects_continue(headers: &HeaderMap) -> bool {
    header_values(headers, header::EXPECT).next().is_some()
}

/// Returns whether the client also reads keys that a restore or a mirror has written only in part.
pub fn accepts_partial(headers: &HeaderMap) -> bool {
    header_values(headers, const { HeaderName::from_static(PARTIAL_HEADER) }).any(|it| it == "true")
}

/// Header with a client's id for a request, which the response repeats.
const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// Longest request id that a response repeats, in bytes.
const REQUEST_ID_BYTES_MAX: usize = 128;

/// The request id, if it is safe to log: short and of visible ASCII characters.
///
/// Boxed because it is large and rare.
pub fn request_id(headers: &HeaderMap) -> Option<Box<HeaderValue>> {
    let id = header_values(headers, REQUEST_ID).next()?;
    let is_short = (1..=REQUEST_ID_BYTES_MAX).contains(&id.len());
    let may_be_returned = is_short && id.as_bytes().iter().all(u8::is_ascii_graphic);
    may_be_returned.then(|| Box::new(id.clone()))
}

/// Adds the request id to the response.
pub(crate) fn return_request_id(id: Option<Box<HeaderValue>>, headers: &mut HeaderMap) {
    if let Some(id) = id {
        headers.insert(REQUEST_ID, *id);
    }
}

/// The preconditions of a request on a key.
#[derive(Debug, Default)]
pub struct Preconditions {
    /// The condition on the version of the key.
    pub condition: Condition,
    /// The reason why `If-Match` can hold for no version.
    pub unmatchable: Option<Unmatchable>,
}

/// Reasons why a tag in `If-Match` matches no version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unmatchable {
    /// The tag is weak, and `If-Match` uses strong comparison (RFC 9110, section 13.1.1).
    Weak,
    /// The tag is not the text of a version.
    Foreign,
}

impl Unmatchable {
    /// Explains the likely cause and the remedy.
    pub fn advice(self) -> &'static str {
        match self {
            Self::Weak => {
                "If-Match has a weak tag (W/\"…\"), which never matches. Compressing proxies create them, \
                 such as nginx with gzip. Send the version without W/."
            }
            Self::Foreign => {
                "If-Match has a tag that is not a TranDB version. Compressing proxies change tags, such as \
                 Apache with mod_deflate. Send the version as TranDB returned it."
            }
        }
    }
}

/// Parses the preconditions of a request for a key.
///
/// # Errors
///
/// `invalid_header` for a malformed precondition and for one that the server does not support. Ignoring it
/// would change data that the client meant to protect.
pub fn parse_preconditions(headers: &HeaderMap) -> Result<Preconditions, Rejection> {
    let Preconditions {
        mut condition,
        mut unmatchable,
    } = Preconditions::default();
    for (name, value) in headers {
        if name == header::IF_MATCH {
            let tags = parse_tags(name, value, |tag| {
                let why = match tag.version {
                    _ if tag.is_weak => Unmatchable::Weak,
                    None => Unmatchable::Foreign,
                    version => return version,
                };
                unmatchable = Some(why);
                None
            })?;
            merge_tags(&mut condition.if_match, tags, name)?;
        } else if name == header::IF_NONE_MATCH {
            let tags = parse_tags(name, value, |tag| tag.version)?;
            merge_tags(&mut condition.if_none_match, tags, name)?;
        } else if name == header::IF_UNMODIFIED_SINCE || name == header::IF_MODIFIED_SINCE {
            return Err(invalid_header(
                name,
                "is not supported: keys have versions, not dates",
            ));
        }
    }
    let is_unmatchable = matches!(&condition.if_match, Some(Tags::OneOf(none)) if none.is_empty());
    Ok(Preconditions {
        condition,
        unmatchable: unmatchable.filter(|_| is_unmatchable),
    })
}

/// The media type of the request body, without parameters.
pub fn media_type(headers: &HeaderMap) -> Option<&str> {
    let value = headers.get(header::CONTENT_TYPE)?.to_str().ok()?;
    value.split(';').next().map(str::trim)
}

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// The `Idempotency-Key`: the id under which a write may be repeated.
pub fn idempotency_key(headers: &HeaderMap) -> Result<Option<TransactionId>, Rejection> {
    let mut values = header_values(headers, IDEMPOTENCY_KEY);
    let Some(value) = values.next() else {
        return Ok(None);
    };
    // A quoted string as in RFC 8941, or bare.
    let text = str::from_utf8(value.as_bytes())
        .unwrap_or_default()
        .trim_ascii();
    let bare = text
        .strip_prefix('"')
        .and_then(|text| text.strip_suffix('"'))
        .unwrap_or(text);
    match (bare.parse(), values.next()) {
        (Ok(id), None) => Ok(Some(id)),
        _ => Err(invalid_header(
            &IDEMPOTENCY_KEY,
            "must be one UUID, such as 0199c2f4-5d1e-7c3a-9a41-2f60c1f0a7d2",
        )),
    }
}

/// Header with the seconds until a key expires (RFC 8030, section 5.2).
pub const TTL: HeaderName = HeaderName::from_static("ttl");

/// Parses the time to live of a write.
pub fn ttl(headers: &HeaderMap) -> Result<Option<Ttl>, Rejection> {
    let mut values = header_values(headers, TTL);
    let Some(value) = values.next() else {
        return Ok(None);
    };
    match (value.to_str().unwrap_or_default().parse(), values.next()) {
        (Ok(ttl), None) => Ok(Some(ttl)),
        _ => Err(Rejection::new(
            ErrorCode::InvalidHeader,
            format!("TTL: {InvalidTtl}. This request changed nothing."),
        )),
    }
}

const SESSION: HeaderName = HeaderName::from_static(SESSION_HEADER);

/// Header with the number by which other systems refuse an earlier holder of a lock.
pub const FENCING_TOKEN: HeaderName = HeaderName::from_static(FENCING_TOKEN_HEADER);

/// Parses the session of a write.
pub fn session(headers: &HeaderMap) -> Result<Option<SessionId>, Rejection> {
    let mut values = header_values(headers, SESSION);
    let Some(value) = values.next() else {
        return Ok(None);
    };
    match (value.to_str().unwrap_or_default().parse(), values.next()) {
        (Ok(session), None) => Ok(Some(session)),
        _ => Err(invalid_header(
            &SESSION,
            "must be one id that POST /sessions has returned",
        )),
    }
}

/// The error for a session in a request that writes no value.
pub fn session_unsupported() -> Rejection {
    invalid_header(
        &SESSION,
        "is only for a write of a value. This request changed nothing",
    )
}

/// Converts the precondition of a write with an id, a session or a lock into a check of one version.
///
/// # Errors
///
/// `invalid_header` for a condition on several versions or on any version.
#[expect(
    clippy::option_option,
    reason = "no condition, an absent key and a version are three cases"
)]
pub fn single_version(preconditions: Preconditions) -> Result<Option<Option<Version>>, Rejection> {
    let condition = preconditions.condition;
    match (condition.if_match, condition.if_none_match) {
        (None, None) => Ok(None),
        (None, Some(Tags::Any)) => Ok(Some(None)),
        (Some(Tags::OneOf(versions)), None) if versions.len() == 1 => Ok(Some(Some(versions[0]))),
        _ => {
            let rejection = Rejection::new(
                ErrorCode::InvalidHeader,
                "Idempotency-Key, Trandb-Session and Trandb-Lock can only be combined with If-Match of one version or \
                 with If-None-Match: *.",
            );
            Err(match preconditions.unmatchable {
                Some(why) => rejection.with_detail(why.advice()),
                None => rejection,
            })
        }
    }
}

/// Rejects a PUT or DELETE with unsupported headers.
pub fn reject_unsupported(headers: &HeaderMap) -> Result<(), Rejection> {
    for (name, value) in headers {
        if name == header::CONTENT_RANGE {
            return Err(invalid_header(
                name,
                "is not supported: a PUT replaces the whole value",
            ));
        }
        if name == header::CONTENT_ENCODING && value != "identity" {
            return Err(Rejection::new(
                ErrorCode::UnsupportedMediaType,
                "Values are stored as received and never decoded. Send the bytes that a GET should return, \
                 without Content-Encoding.",
            ));
        }
    }
    Ok(())
}

/// Rejects the conditions of a request whose route evaluates none.
///
/// A read may have the conditions of a cache, since a full response is always a right answer to them.
pub fn reject_conditions(method: &Method, headers: &HeaderMap) -> Result<(), Rejection> {
    let is_condition = |name: &&HeaderName| {
        *name == header::IF_MATCH
            || *name == header::IF_UNMODIFIED_SINCE
            || (*name == header::IF_NONE_MATCH && !method.is_safe())
    };
    match headers.keys().find(is_condition) {
        Some(name) => Err(invalid_header(
            name,
            "is not supported here: only a single key has a version. For several keys, use the `checks` of a \
             transaction. This request changed nothing",
        )),
        None => Ok(()),
    }
}

/// Rejects a session and an id in a deletion of many keys. Each copy of such a request deletes further keys.
pub fn reject_write_options(headers: &HeaderMap) -> Result<(), Rejection> {
    if headers.contains_key(SESSION) {
        return Err(session_unsupported());
    }
    if !headers.contains_key(IDEMPOTENCY_KEY) {
        return Ok(());
    }
    Err(invalid_header(
        &IDEMPOTENCY_KEY,
        "is not supported here. To delete a range exactly once, send a transaction with an id and the write \
         {\"op\":\"delete\",\"prefix\":…}. This request changed nothing",
    ))
}

/// Rejects a transaction with unsupported headers.
pub fn reject_unsupported_in_transaction(headers: &HeaderMap) -> Result<(), Rejection> {
    let conditions = [
        header::IF_MATCH,
        header::IF_NONE_MATCH,
        header::IF_UNMODIFIED_SINCE,
    ];
    for (name, value) in headers {
        if name == TTL {
            return Err(Rejection::new(
                ErrorCode::InvalidHeader,
                "TTL is not supported here: give each write its own `ttl`.",
            ));
        }
        if name == SESSION {
            return Err(invalid_header(
                name,
                "is not supported here: give each write its own `session`",
            ));
        }
        if conditions.contains(name) {
            return Err(invalid_header(
                name,
                "is not supported here: use the `checks` of the transaction",
            ));
        }
        if name == header::CONTENT_ENCODING && value != "identity" {
            return Err(Rejection::new(
                ErrorCode::UnsupportedMediaType,
                "Compressed transactions are not supported. Send it without Content-Encoding. This request \
                 changed nothing.",
            ));
        }
    }
    Ok(())
}

/// An entity tag.
struct Tag {
    is_weak: bool,
    /// `None` if the tag is not the text of a version.
    version: Option<Version>,
}

/// Parses `*` or a list of entity tags. `compared` maps each tag to the version that it may match.
fn parse_tags(
    name: &HeaderName,
    value: &HeaderValue,
    mut compared: impl FnMut(Tag) -> Option<Version>,
) -> Result<Tags, Rejection> {
    const EXPECTED: &str = "must be * or a list of versions in double quotes, as in ETag";
    let malformed = || invalid_header(name, EXPECTED);
    let mut rest = str::from_utf8(value.as_bytes())
        .map_err(|_| malformed())?
        .trim_ascii();
    if rest == "*" {
        return Ok(Tags::Any);
    }
    let mut versions = Vec::new();
    let mut any = false;
    loop {
        // RFC 9110 allows empty list elements.
        rest = rest.trim_start_matches([',', ' ', '\t']);
        if rest.is_empty() {
            break;
        }
        let (tag, behind) = split_tag(rest).ok_or_else(malformed)?;
        rest = behind.trim_ascii_start();
        if !(rest.is_empty() || rest.starts_with(',')) {
            return Err(malformed());
        }
        any = true;
        versions.extend(compared(tag));
    }
    if any {
        Ok(Tags::OneOf(versions))
    } else {
        Err(malformed())
    }
}

/// Splits the first element off a list of tags. Returns `None` if it is malformed.
fn split_tag(list: &str) -> Option<(Tag, &str)> {
    let (is_weak, strong) = match list.strip_prefix("W/") {
        Some(strong) => (true, strong),
        None => (false, list),
    };
    let Some(quoted) = strong.strip_prefix('"') else {
        // Other text without quotes is more likely a mistake than a foreign tag.
        let (bare, behind) = list.split_at(list.find([',', ' ', '\t']).unwrap_or(list.len()));
        let version = Some(bare.parse().ok()?);
        return Some((Tag { is_weak, version }, behind));
    };
    let (text, behind) = quoted.split_once('"')?;
    // A foreign tag is valid and matches nothing.
    let version = text.parse().ok();
    let is_visible = text.bytes().all(|b| b > b' ' && b != 0x7f);
    is_visible.then_some((Tag { is_weak, version }, behind))
}

/// Merges repeated header lines, which form one list.
fn merge_tags(all: &mut Option<Tags>, more: Tags, name: &HeaderName) -> Result<(), Rejection> {
    match (all.as_mut(), more) {
        (None, more) => *all = Some(more),
        (Some(Tags::OneOf(versions)), Tags::OneOf(more)) => versions.extend(more),
        (Some(_), _) => return Err(invalid_header(name, "must not combine * with other tags")),
    }
    Ok(())
}

fn invalid_header(name: &HeaderName, what: &str) -> Rejection {
    Rejection::new(
        ErrorCode::InvalidHeader,
        format!("{} {what}.", title_case(name)),
    )
}

/// Formats a header name in title case: [`HeaderName`] is lower case.
fn title_case(name: &HeaderName) -> String {
    let words = name.as_str().split('-').map(|word| {
        let (first, rest) = word.split_at(word.len().min(1));
        first.to_uppercase() + rest
    });
    words.collect::<Vec<_>>().join("-")
}

#[cfg(test)]
mod tests {
    use crate::etag;
    use proptest::prelude::*;

    use super::*;

    const A: Version = Version {
        epoch: 1,
        counter: 0xa,
    };
    const B: Version = Version {
        epoch: 1,
        counter: 0xb,
    };

    fn parse_condition(if_match: Option<&[u8]>, if_none_match: Option<&[u8]>) -> Option<Condition> {
        let mut headers = HeaderMap::new();
        for (name, value) in [
            (header::IF_MATCH, if_match),
            (header::IF_NONE_MATCH, if_none_match),
        ] {
            if let Some(value) = value {
                headers.append(name, HeaderValue::from_bytes(value).ok()?);
            }
        }
        Some(parse_preconditions(&headers).ok()?.condition)
    }

    fn if_match(value: &str) -> Option<Tags> {
        parse_condition(Some(value.as_bytes()), None).and_then(|condition| condition.if_match)
    }

    #[test]
    fn star_and_lists_are_understood() {
        assert_eq!(if_match("*"), Some(Tags::Any));
        assert_eq!(if_match("\"e1-a\""), Some(Tags::OneOf(vec![A])));
        assert_eq!(if_match("\"e1-a\",\"e1-b\""), Some(Tags::OneOf(vec![A, B])));
        assert_eq!(
            if_match(" , \"e1-a\" ,\t\"e1-b\" ,"),
            Some(Tags::OneOf(vec![A, B]))
        );
    }

    #[test]
    fn versions_need_no_quotes() {
        assert_eq!(if_match("e1-a"), Some(Tags::OneOf(vec![A])));
        assert_eq!(if_match("e1-a ,\"e1-b\""), Some(Tags::OneOf(vec![A, B])));
    }

    #[test]
    fn foreign_tags_match_no_version() {
        assert_eq!(if_match("\"abc\""), Some(Tags::OneOf(vec![])));
        assert_eq!(
            if_match("\"a,b\", \"e1-b\""),
            Some(Tags::OneOf(vec![B])),
            "a comma in a tag"
        );
        assert_eq!(if_match("\"\""), Some(Tags::OneOf(vec![])));
    }

    #[test]
    fn weak_tags_match_only_if_none_match() {
        assert_eq!(if_match("W/\"e1-a\""), Some(Tags::OneOf(vec![])));
        let condition = parse_condition(None, Some(b"W/\"e1-a\"")).expect("legal");
        assert_eq!(condition.if_none_match, Some(Tags::OneOf(vec![A])));
    }

    #[test]
    fn tags_that_match_nothing_are_explained() {
        let unmatchable = |tags: &'static str| {
            let headers =
                HeaderMap::from_iter([(header::IF_MATCH, HeaderValue::from_static(tags))]);
            parse_preconditions(&headers).expect("legal").unmatchable
        };
        assert_eq!(unmatchable("W/\"e1-a\""), Some(Unmatchable::Weak));
        assert_eq!(unmatchable("\"e1-a-gzip\""), Some(Unmatchable::Foreign));
        assert_eq!(unmatchable("\"e1-a\""), None);
        assert_eq!(unmatchable("W/\"e1-a\", \"e1-b\""), None, "one can match");
        assert_eq!(unmatchable("*"), None);
    }

    #[test]
    fn malformed_tag_lists_are_rejected() {
        for value in [
            "",
            " ",
            ",",
            "abc",
            "W/e1-a",
            "e1-a e1-b",
            "\"e1-a",
            "e1-a\"",
            "\"e1-a\" \"e1-b\"",
            "\"e1-a\"x",
            "w/\"e1-a\"",
            "*, \"e1-a\"",
            "**",
            "\"a b\"",
            "W/",
            "W/*",
        ] {
            assert_eq!(if_match(value), None, "{value:?}");
        }
        assert!(parse_condition(Some(b"\"\xff\""), None).is_none());
    }

    #[test]
    fn only_short_printable_request_ids_are_echoed() {
        let returned = |id: &[u8]| {
            let id = HeaderValue::from_bytes(id).expect("a valid header");
            let headers = HeaderMap::from_iter([(REQUEST_ID, id)]);
            request_id(&headers).is_some()
        };
        assert!(returned(b"0199c2d1-0000-7000-8000-000000000001"));
        assert!(returned(&[b'x'; REQUEST_ID_BYTES_MAX]));
        assert!(!returned(&[b'x'; REQUEST_ID_BYTES_MAX + 1]));
        for id in [&b""[..], b"a b", b"a\tb", b"\xc3\xa4"] {
            assert!(!returned(id), "{}", id.escape_ascii());
        }
    }

    #[test]
    fn repeated_header_lines_form_one_list() {
        let mut headers = HeaderMap::new();
        headers.append(header::IF_MATCH, etag(A));
        headers.append(header::IF_MATCH, etag(B));
        let condition_of =
            |headers: &HeaderMap| parse_preconditions(headers).ok()?.condition.if_match;
        assert_eq!(condition_of(&headers), Some(Tags::OneOf(vec![A, B])));
        headers.append(header::IF_MATCH, HeaderValue::from_static("*"));
        assert_eq!(condition_of(&headers), None);
    }

    proptest! {
        #[test]
        fn etag_round_trips(epoch: u64, counter: u64) {
            let version = Version { epoch, counter };
            let condition = parse_condition(Some(etag(version).as_bytes()), None).expect("legal");
            prop_assert_eq!(condition, Condition::version(version));
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..64)) {
            let _ = parse_condition(Some(&bytes), Some(&bytes));
        }
    }
}
