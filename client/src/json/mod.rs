//! Values as JSON.

mod finite;

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};

use self::finite::FiniteCheck;
use crate::{Client, Error, InvalidKey, Key, Put, Snapshot, Transaction};

impl Client {
    /// Returns the value of `key` as a `T`, or `None` if it has no value. Fails if the value is not the JSON of a `T`.
    pub async fn get_json<T: DeserializeOwned>(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
    ) -> Result<Option<T>, Error> {
        decode(self.get_value(key).await?)
    }

    /// Like [`put`](Self::put), with `value` as compact JSON: `client.put_json("user/1", &user)?.await?`.
    ///
    /// # Errors
    ///
    /// Fails if JSON cannot hold the value, as with NaN or an infinity.
    pub fn put_json(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        value: &(impl Serialize + ?Sized),
    ) -> Result<Put, Error> {
        Ok(self.put(key, encode(value)?))
    }
}

impl Transaction {
    /// Like [`Client::get_json`], as seen by this transaction.
    pub async fn get_json<T: DeserializeOwned>(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
    ) -> Result<Option<T>, Error> {
        decode(self.get(key).await?)
    }

    /// Like [`Client::put_json`], when the transaction commits.
    pub fn put_json(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
        value: &(impl Serialize + ?Sized),
    ) -> Result<(), Error> {
        self.put(key, encode(value)?)
    }
}

impl Snapshot {
    /// Like [`Client::get_json`], at the snapshot's moment.
    pub async fn get_json<T: DeserializeOwned>(
        &self,
        key: impl TryInto<Key, Error: Into<InvalidKey>>,
    ) -> Result<Option<T>, Error> {
        decode(self.get_value(key).await?)
    }
}

fn encode(value: &(impl Serialize + ?Sized)) -> Result<Vec<u8>, Error> {
    let json = value
        .serialize(FiniteCheck)
        .and_then(|()| serde_json::to_vec(value));
    let what = "nothing was sent: the value cannot be encoded as JSON";
    json.map_err(|error| Error::configuration(what, Some(error.into())))
}

fn decode<T: DeserializeOwned>(value: Option<Bytes>) -> Result<Option<T>, Error> {
    let decoded = value.map(|json| serde_json::from_slice(&json)).transpose();
    let what = "the key's value is not JSON of the requested type";
    decoded.map_err(|error| Error::configuration(what, Some(error.into())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_come_back_exactly() {
        let prices: Vec<_> = (0..100)
            .map(|cents| f64::from(cents) / 100.0 * 1.19)
            .collect();
        let stored = encode(&prices).unwrap().into();
        assert_eq!(decode(Some(stored)).unwrap(), Some(prices));
    }
}
