//! The requests of a load and their expected responses.
//!
//! Keys and values are pure functions of a key's number. So every response can be checked without a
//! record of earlier writes.

/// Length of every key in bytes.
pub const KEY_BYTES: usize = 16;

/// Fills a value after its key.
const FILLER: u8 = b'v';

/// The operation of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Reads the value of the key.
    Get,
    /// Writes the value of the key.
    Put,
}

/// A request for one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Request {
    /// The operation.
    pub operation: Operation,
    /// The number of the key.
    pub key: u64,
}

/// Returns the text of a key: `k` and 15 digits.
pub fn key_text(key: u64) -> [u8; KEY_BYTES] {
    let mut text = *b"k000000000000000";
    let mut rest = key;
    for digit in text[1..].iter_mut().rev() {
        *digit = b"0123456789"[usize::try_from(rest % 10).unwrap_or_default()];
        rest /= 10;
    }
    text
}

/// The keys that differ only in their last three digits. The number has the other digits.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyPrefix(pub(crate) u64);

impl KeyPrefix {
    /// Number of keys with one prefix.
    pub(crate) const KEYS: u64 = 1000;

    /// Returns the numbers of the keys.
    pub(crate) fn keys(self) -> std::ops::Range<u64> {
        self.0 * Self::KEYS..(self.0 + 1) * Self::KEYS
    }

    /// Returns the text of the prefix.
    pub(crate) fn text(self) -> [u8; KEY_BYTES - 3] {
        let [text @ .., _, _, _] = key_text(self.keys().start);
        text
    }
}

/// The value of each key: the text of the key, truncated or padded to a fixed size. A response with
/// the value of another key is therefore detected.
#[derive(Clone, Debug)]
pub struct Values {
    padding: Vec<u8>,
    /// Length of the part that is taken from the key.
    prefix_bytes: usize,
}

impl Values {
    /// Creates values of `size` bytes.
    pub fn new(size: usize) -> Self {
        let prefix_bytes = size.min(KEY_BYTES);
        Self {
            padding: vec![FILLER; size - prefix_bytes],
            prefix_bytes,
        }
    }

    /// Returns the size of every value in bytes.
    pub fn size(&self) -> usize {
        self.prefix_bytes + self.padding.len()
    }

    /// Appends the value of `key` to `out`.
    pub fn write(&self, key: u64, out: &mut Vec<u8>) {
        out.extend_from_slice(&key_text(key)[..self.prefix_bytes]);
        out.extend_from_slice(&self.padding);
    }

    /// Returns the value of `key`.
    pub fn value(&self, key: u64) -> Vec<u8> {
        let mut value = Vec::with_capacity(self.size());
        self.write(key, &mut value);
        value
    }

    /// Returns whether `bytes` is the value of `key`.
    pub fn matches(&self, key: u64, bytes: &[u8]) -> bool {
        bytes.len() == self.size()
            && bytes[..self.prefix_bytes] == key_text(key)[..self.prefix_bytes]
            && bytes[self.prefix_bytes..] == self.padding[..]
    }
}

/// The order in which keys are requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyOrder {
    /// Uniformly at random.
    Random,
    /// In ascending order, repeatedly.
    Sequential,
    /// Sequentially, but a share of the requests picks a random hot key instead. The numbers of the
    /// hot keys start at [`Mix::keys`].
    Contended {
        /// Number of hot keys, at least 1.
        hot: u64,
        /// Percentage of requests for hot keys, 0 to 100.
        percent: u8,
    },
}

/// The mix of requests of a load.
#[derive(Clone, Copy, Debug)]
pub struct Mix {
    /// Number of keys, at least 1.
    pub keys: u64,
    /// Percentage of writes, 0 to 100.
    pub writes_percent: u8,
    /// The order of the keys.
    pub order: KeyOrder,
    /// Maximum number of requests. `None` means no limit.
    pub request_limit: Option<u64>,
}

impl Mix {
    /// Reads random keys.
    pub fn gets(keys: u64) -> Self {
        Self {
            keys,
            writes_percent: 0,
            order: KeyOrder::Random,
            request_limit: None,
        }
    }

    /// Writes random keys.
    pub fn puts(keys: u64) -> Self {
        Self {
            writes_percent: 100,
            ..Self::gets(keys)
        }
    }

    /// Writes every key once.
    pub fn fill(keys: u64) -> Self {
        Self {
            keys,
            writes_percent: 100,
            order: KeyOrder::Sequential,
            request_limit: Some(keys),
        }
    }

    /// Limits the number of requests.
    #[must_use]
    pub fn with_limit(self, requests: u64) -> Self {
        Self {
            request_limit: Some(requests),
            ..self
        }
    }
}

/// An iterator over the requests of a [`Mix`]. The same seed gives the same requests.
#[derive(Debug)]
pub struct Requests {
    mix: Mix,
    random: fastrand::Rng,
    /// Number of requests returned so far.
    count: u64,
}

impl Requests {
    /// Creates the requests of `mix`.
    pub fn new(mix: Mix, seed: u64) -> Self {
        Self {
            mix,
            random: fastrand::Rng::with_seed(seed),
            count: 0,
        }
    }
}

impl Iterator for Requests {
    type Item = Request;

    fn next(&mut self) -> Option<Request> {
        let limit = self.mix.request_limit;
        if limit.is_some_and(|limit| self.count >= limit) {
            return None;
        }
        let key = match self.mix.order {
            KeyOrder::Random => self.random.u64(..self.mix.keys),
            KeyOrder::Contended { hot, percent } if self.random.u8(..100) < percent => {
                self.mix.keys + self.random.u64(..hot)
            }
            KeyOrder::Sequential | KeyOrder::Contended { .. } => self.count % self.mix.keys,
        };
        self.count += 1;
        let is_write = match self.mix.writes_percent {
            0 => false,
            100.. => true,
            percent => self.random.u8(..100) < percent,
        };
        let operation = if is_write {
            Operation::Put
        } else {
            Operation::Get
        };
        Some(Request { operation, key })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_match_only_their_key() {
        for size in [0, 1, 15, 16, 17, 128] {
            let values = Values::new(size);
            let mut value = Vec::new();
            values.write(41, &mut value);
            assert_eq!(value.len(), size);
            assert!(values.matches(41, &value));
            if size >= KEY_BYTES {
                assert!(!values.matches(42, &value), "size {size}");
            }
            value.push(FILLER);
            assert!(
                !values.matches(41, &value),
                "one byte too many at size {size}"
            );
        }
        assert!(!Values::new(20).matches(7, b"k000000000000007vvxv"));
        assert!(Values::new(20).matches(7, b"k000000000000007vvvv"));
    }

    #[test]
    fn fill_writes_every_key_in_order() {
        let requests: Vec<Request> = Requests::new(Mix::fill(3), 1).collect();
        let expected = [0, 1, 2]
            .map(|key| Request {
                operation: Operation::Put,
                key,
            })
            .to_vec();
        assert_eq!(requests, expected);
    }

    #[test]
    fn contended_mix_keeps_its_hot_share() {
        let order = KeyOrder::Contended {
            hot: 5,
            percent: 20,
        };
        let mix = Mix {
            order,
            ..Mix::fill(100)
        };
        let requests: Vec<Request> = Requests::new(mix.with_limit(50_000), 7).collect();
        let hot = requests.iter().filter(|request| request.key >= 100).count();
        assert!((9_000..11_000).contains(&hot), "{hot} of 50,000 at 20 %");
        assert!(requests.iter().all(|request| request.key < 105));
        // Concurrent requests for cold keys never share a key.
        let mut cold = requests.iter().enumerate().filter(|(_, r)| r.key < 100);
        assert!(cold.all(|(index, r)| r.key == index as u64 % 100));
    }

    #[test]
    fn random_mix_keeps_its_write_share() {
        let mix = Mix {
            writes_percent: 10,
            ..Mix::gets(5)
        }
        .with_limit(100_000);
        let requests: Vec<Request> = Requests::new(mix, 7).collect();
        assert_eq!(requests.len(), 100_000);
        let puts = requests
            .iter()
            .filter(|r| r.operation == Operation::Put)
            .count();
        assert!(
            (9_500..10_500).contains(&puts),
            "{puts} PUTs of 100,000 at 10 %"
        );
        let mut counts = [0; 5];
        for request in &requests {
            counts[usize::try_from(request.key).unwrap()] += 1;
        }
        assert!(counts.iter().all(|&count| count > 19_000), "{counts:?}");
        let again: Vec<Request> = Requests::new(mix, 7).collect();
        assert_eq!(requests, again, "the same seed gives the same requests");
    }
}
