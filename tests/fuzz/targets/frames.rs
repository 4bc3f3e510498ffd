//! Preambles, frames and messages of clients, operators and nodes, with the checks of `tests/tests/decoders`.
//!
//! Input: the number of a decoder, and its bytes. If these are two pieces, they are the message and its attachments.
#![no_main]

#[expect(dead_code, reason = "libFuzzer changes the inputs")]
#[path = "../../tests/decoders/decoder.rs"]
mod decoder;
#[expect(dead_code, reason = "examples are only for the recorded messages")]
#[path = "../../tests/decoders/generate.rs"]
mod generate;
#[path = "../../tests/decoders/messages.rs"]
mod messages;
#[path = "../../tests/decoders/streams.rs"]
mod streams;
#[path = "../../tests/decoders/versions.rs"]
mod versions;

use std::sync::LazyLock;

use kv_fuzz::allocator::peak;
use kv_fuzz::{joined, pieces, put, u32_at, write_seeds};

use self::decoder::Decoder;

static DECODERS: LazyLock<Vec<Decoder>> = LazyLock::new(|| {
    let messages = messages::decoders(&mut generate::Generator::new(1));
    [streams::decoders(), messages, versions::decoders()].into_iter().flatten().collect()
});

libfuzzer_sys::fuzz_target!(init: write_seeds(seeds()), |input: &[u8]| {
    check(input);
});

fn seeds() -> impl Iterator<Item = Vec<u8>> {
    DECODERS.iter().zip(0..).flat_map(|(decoder, number)| {
        decoder.inputs.iter().map(move |input| {
            let Some(head_bytes) = decoder.head_bytes else { return [&[number], &input[..]].concat() };
            let (message, attachments) = input.split_at(head_bytes + u32_at(input, head_bytes - 4).unwrap());
            joined(&[[&[number], message].concat(), attachments.to_vec()])
        })
    })
}

fn check(input: &[u8]) -> Option<bool> {
    let (number, rest) = input.split_first()?;
    let (decoder, pieces) = (DECODERS.get(usize::from(*number))?, pieces(rest));
    let mut bytes = pieces.concat();
    if let (Some(head_bytes), [message, _]) = (decoder.head_bytes, &pieces[..]) {
        put(&mut bytes, head_bytes - 4, &(message.len().checked_sub(head_bytes)? as u32).to_le_bytes());
    }
    Some((decoder.check)(&bytes.into()))
}
