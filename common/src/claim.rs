//! Claims, by which a mirror or a restore becomes the only writer of a prefix.
//!
//! A transaction takes, uses or ends a claim: see [`Predicates::set_claim`](crate::predicate::Predicates::set_claim).
//! The server refuses all other writes to a claimed prefix. A claim guards against mistakes, so its id is no secret.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, de::Error as _};

use crate::{Key, hexadecimal::hexadecimal_text, limits::KEY_BYTES_MAX};

/// The most claims that a database can have.
pub const CLAIMS_MAX: usize = 16;

/// The header with which a request reads keys that a restore or a mirror has written only in part. Its value is `true`.
pub const PARTIAL_HEADER: &str = "trandb-partial";

/// The exclusive right to write the keys with a prefix. Two claims are the same only if all their fields are equal.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct Claim {
    /// A random number that the holder has drawn, as 16 hexadecimal digits.
    #[cfg_attr(feature = "openapi", schema(value_type = String, pattern = "^[0-9a-f]{16}$"))]
    pub id: ClaimId,
    /// The prefix of the claimed keys. The empty prefix claims all keys.
    pub prefix: String,
    /// The kind of holder.
    pub purpose: ClaimPurpose,
}

/// The kind of program that holds a claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub enum ClaimPurpose {
    /// The keys are a mirror of another database, until a promotion.
    Mirror,
    /// The keys are being restored from a backup.
    Restore,
}

/// What a transaction does with its claim. After each action, the transaction may write the claimed keys.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub enum ClaimAction {
    /// The claim must exist.
    #[default]
    Use,
    /// The claim exists afterwards. No other claim may overlap it.
    Take,
    /// The claim is gone afterwards. It must exist only if the transaction writes.
    End,
}

/// The field `claim` of a transaction: a [`Claim`], and what the transaction does with it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct TransactionClaim {
    /// The claim's id.
    #[cfg_attr(feature = "openapi", schema(value_type = String, pattern = "^[0-9a-f]{16}$"))]
    pub id: ClaimId,
    /// The claim's prefix, up to 1,024 bytes.
    #[serde(deserialize_with = "deserialize_prefix")]
    #[cfg_attr(feature = "openapi", schema(max_length = 1024))]
    pub prefix: String,
    /// The claim's purpose.
    pub purpose: ClaimPurpose,
    /// The action; `use` by default.
    #[serde(default)]
    pub action: ClaimAction,
}

/// The id of a [`Claim`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClaimId(u64);

/// The text is not the id of a claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the id of a claim has 16 hexadecimal digits in lower case")]
#[non_exhaustive]
pub struct InvalidClaimId;

/// The response of `GET /claims`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[non_exhaustive]
pub struct ClaimList {
    /// The claims, ordered by their prefixes.
    pub claims: Vec<Claim>,
}

impl Claim {
    /// Creates a claim. It exists in a database once a transaction has [taken](ClaimAction::Take) it.
    pub fn new(id: ClaimId, prefix: impl Into<String>, purpose: ClaimPurpose) -> Self {
        Self {
            id,
            prefix: prefix.into(),
            purpose,
        }
    }

    /// Whether `key` is claimed.
    pub fn covers(&self, key: &Key) -> bool {
        key.as_bytes().starts_with(self.prefix.as_bytes())
    }

    /// Whether a key with `prefix` can be claimed.
    pub fn overlaps(&self, prefix: &str) -> bool {
        self.prefix.starts_with(prefix) || prefix.starts_with(&self.prefix)
    }
}

impl TransactionClaim {
    pub(crate) fn new((claim, action): (&Claim, ClaimAction)) -> Self {
        Self {
            id: claim.id,
            prefix: claim.prefix.clone(),
            purpose: claim.purpose,
            action,
        }
    }

    pub(crate) fn to_claim(&self) -> Claim {
        Claim::new(self.id, &*self.prefix, self.purpose)
    }
}

impl ClaimList {
    /// Creates the response.
    pub fn new(claims: Vec<Claim>) -> Self {
        Self { claims }
    }
}

fn deserialize_prefix<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let prefix = String::deserialize(deserializer)?;
    if prefix.len() > KEY_BYTES_MAX {
        let problem = format!("the prefix of a claim has at most {KEY_BYTES_MAX} bytes");
        return Err(D::Error::custom(problem));
    }
    Ok(prefix)
}

impl fmt::Display for ClaimPurpose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Mirror => "mirror",
            Self::Restore => "restore",
        })
    }
}

hexadecimal_text!(ClaimId(u64), "", "{:016x}", InvalidClaimId);
