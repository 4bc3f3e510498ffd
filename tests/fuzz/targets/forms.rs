//! Forms and their policies. Input: the length of a frame; then the body of a form, or the JSON of a policy.
#![no_main]

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use kv_fuzz::{with_memory, write_seeds};
use kvnode::fuzzing::{decode_form, form_policy_allows};

const TYPE: &str = "multipart/form-data; boundary=b";
const FORM: &str = "\x03--b\r\nContent-Disposition: form-data; name=key\r\n\r\nup/a\r\n\
    --b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a\"\r\n\r\nhello\r\n--b--\r\n";
const POLICY: &str = r#" {"expiration": "2030-01-01T00:00:00Z",
    "conditions": [["starts-with", "$key", "up/"], {"acl": ""}, ["content-length-range", 1, 9]]}"#;

libfuzzer_sys::fuzz_target!(init: write_seeds(vec![FORM.into(), POLICY.into()]), |input: &[u8]| {
    with_memory((256 << 10) + 512 * input.len(), || check(input));
});

fn check(input: &[u8]) {
    let Some((frame_bytes, body)) = input.split_first() else { return };
    let whole = decode_form(TYPE, [body].into_iter());
    assert_eq!(decode_form(TYPE, body.chunks(usize::from(*frame_bytes) + 1)), whole);
    if let Some((_, file)) = whole {
        assert!(memchr::memmem::find(body, &[&file, &b"\r\n--b"[..]].concat()).is_some());
    }
    // No policy allows a field that it does not name, in any spelling.
    if form_policy_allows(&BASE64_STANDARD.encode(body), "up/a") {
        assert!(memchr::memmem::find(&body.to_ascii_lowercase(), b"key").is_some() || body.contains(&b'\\'));
    }
}
