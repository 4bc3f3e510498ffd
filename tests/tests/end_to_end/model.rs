//! Model of the keys of one writer. Also covers writes with an unknown outcome.

use bytes::Bytes;
use kv_client::{Client, Scan};
use rand::RngExt as _;
use rand::rngs::StdRng;

use futures::TryStreamExt as _;

/// Key, and all values that a read may return. There are several after writes with an unknown outcome.
struct Slot {
    key: String,
    possible: Vec<Option<Bytes>>,
}

/// Keys that only one writer writes.
pub struct Model {
    prefix: String,
    slots: Vec<Slot>,
    rng: StdRng,
}

impl Model {
    /// Returns a model of `keys` keys with this prefix, none of which exists yet.
    pub fn new(prefix: &str, keys: usize, rng: StdRng) -> Self {
        let slot = |number| Slot { key: format!("{prefix}{number:03}"), possible: vec![None] };
        Self { prefix: prefix.to_owned(), slots: (0..keys).map(slot).collect(), rng }
    }

    /// Puts or deletes a random key. If an error says that the write may have happened, both the old and the
    /// new value remain possible.
    pub async fn write(&mut self, client: &Client) -> Result<(), kv_client::Error> {
        let index = self.rng.random_range(0..self.slots.len());
        let value = (!self.rng.random_ratio(1, 5)).then(|| random_value(&mut self.rng));
        let slot = &mut self.slots[index];
        // Added before the write begins, because the caller may drop this future at any time.
        slot.possible.push(value.clone());
        let done = match value.clone() {
            Some(value) => client.put(slot.key.clone(), value).await,
            None => client.delete(slot.key.clone()).await,
        };
        match &done {
            Ok(_) => slot.possible = vec![value],
            Err(error) if error.may_have_happened() => {}
            Err(_) => drop(slot.possible.pop()),
        }
        done.map(drop)
    }

    /// Reads every key by `get` and by a scan, and checks the values. From then on, only the values that were
    /// read are possible.
    pub async fn check(&mut self, client: &Client) {
        for slot in &mut self.slots {
            let found = client.get(slot.key.clone()).await.unwrap().map(|value| value.bytes);
            assert!(
                slot.possible.contains(&found),
                "{}: found {}, expected {}",
                slot.key,
                show(found.as_ref()),
                slot.possible.iter().map(|state| show(state.as_ref())).collect::<Vec<_>>().join(" or ")
            );
            slot.possible = vec![found];
        }
        let scanned: Vec<_> = client.scan(Scan::prefix(self.prefix.clone())).try_collect().await.unwrap();
        let scanned: Vec<_> = scanned.into_iter().map(|item| (item.key, item.value.unwrap())).collect();
        let expected =
            self.slots.iter().filter_map(|slot| Some((slot.key.clone(), slot.possible[0].clone()?)));
        let expected: Vec<_> = expected.map(|(key, value)| (Bytes::from(key), value)).collect();
        assert!(scanned == expected, "a scan of {} finds other keys or values than gets do", self.prefix);
    }
}

/// Returns a random value: short, long, or so long that it is stored in chunks. Half of the values are
/// compressible.
fn random_value(rng: &mut StdRng) -> Bytes {
    let most = *[1_000, 16 << 10, 256 << 10].get(rng.random_range(0..3)).unwrap();
    let mut value = vec![0; rng.random_range(0..=most)];
    let filled = if rng.random() { value.len() } else { value.len() / 4 };
    value[..filled].copy_from_slice(&kv_tests::noise(rng.random(), filled));
    value.into()
}

fn show(state: Option<&Bytes>) -> String {
    let describe = |value: &Bytes| {
        format!("{} bytes that begin with {:02x?}", value.len(), value.get(..8).unwrap_or_default())
    };
    state.map_or("nothing".into(), describe)
}
