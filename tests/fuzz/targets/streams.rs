//! Encrypted cold files. Input: the length of the object, a range, damage; then bytes that replace the start of the stream.
#![no_main]

use std::sync::Arc;

use kv_fuzz::{NO_DAMAGE, damage, with_memory, write_seeds};
use kv_objects::{EncryptedObjects, KeyRing};
use kv_vfs::{MemObjects, Objects, Patience};

const NAME: &str = "home/object";

libfuzzer_sys::fuzz_target!(init: write_seeds(seeds()), |input: &[u8]| {
    with_memory(1 << 20, || check(input));
});

fn seeds() -> Vec<Vec<u8>> {
    let seed = |numbers: [u16; 3]| [numbers.map(u16::to_le_bytes).as_flattened(), &NO_DAMAGE[..]].concat();
    [[0, 0, 0], [16_328, 16_327, 1], [16_329, 0, 60_000], [50_000, 20_000, 20_000]].map(seed).into()
}

fn check(input: &[u8]) -> Option<()> {
    let (numbers, rest) = input.split_first_chunk::<6>()?;
    let (harm, start_of_stream) = rest.split_first_chunk::<4>()?;
    let [length, start, wanted] =
        [0, 2, 4].map(|at| usize::from(u16::from_le_bytes([numbers[at], numbers[at + 1]])));
    let plain: Vec<u8> = (0..length).map(|offset| (offset % 251) as u8).collect();
    let keys = KeyRing::parse(include_bytes!("../../tink/test.key")).unwrap();
    let stored = MemObjects::new();
    let objects = EncryptedObjects::new(Arc::new(stored.clone()), Some(keys.clone()));
    objects.put(NAME, &plain).unwrap();

    let intact = stored.get(NAME, 0..u64::MAX, Patience::Client).unwrap();
    let mut stream = [start_of_stream, intact.get(start_of_stream.len()..).unwrap_or_default()].concat();
    damage(&mut stream, *harm);
    stored.put(NAME, &stream).unwrap();
    let is_intact = stream == intact;
    assert_eq!(keys.decrypt(b"object", stream).as_ref(), is_intact.then_some(&plain));

    let end = start + wanted + 1;
    let expected = plain.get(start..end.min(length)).unwrap_or_default();
    // The second read may use a remembered header.
    for _ in 0..2 {
        let read = objects.get(NAME, start as u64..end as u64, Patience::Client).unwrap_or_default();
        assert!(
            if is_intact { read == expected } else { expected.starts_with(&read) },
            "wrong bytes are accepted"
        );
    }
    Some(())
}
