//! Settings of buckets. Input: the JSON of a policy, the XML of another setting, or a change as the client encodes it.
#![no_main]

use kv_api::buckets::{BucketChange, BucketEdit, BucketSettings, PublicPolicy};
use kv_api::kv::KvRequest;
use kv_api::transport::codec::{Decode as _, Encode as _};
use kv_fuzz::{with_memory, write_seeds};
use kvnode::fuzzing::{parse_setting, setting_documents};

const SEEDS: [&str; 4] = [
    r#"{"Statement": [{"Effect": "Allow", "Principal": {"AWS": ["*"]}, "Action": "s3:GetObject", "Resource": "arn:aws:s3:::b/a*"},
        {"Effect": "Allow", "Principal": "*", "Action": ["s3:ListBucket"], "Resource": ["arn:aws:s3:::b"],
         "Condition": {"StringLike": {"s3:prefix": ["a*"]}}}]}"#,
    "<CORSConfiguration><CORSRule><AllowedOrigin>https://*</AllowedOrigin><AllowedMethod>GET</AllowedMethod>\
     <AllowedHeader>*</AllowedHeader><ExposeHeader>ETag</ExposeHeader><MaxAgeSeconds>9</MaxAgeSeconds></CORSRule>\
     </CORSConfiguration>",
    "<LifecycleConfiguration><Rule><Status>Enabled</Status><Filter><And><Prefix>a</Prefix><Tag><Key>k</Key><Value>v</Value>\
     </Tag><ObjectSizeLessThan>9</ObjectSizeLessThan></And></Filter><Expiration><Date>2030-01-01T00:00:00Z</Date></Expiration>\
     </Rule><Rule><Status>Disabled</Status><Prefix/><Expiration><Days>1</Days></Expiration><AbortIncompleteMultipartUpload>\
     <DaysAfterInitiation>2</DaysAfterInitiation></AbortIncompleteMultipartUpload></Rule></LifecycleConfiguration>",
    "<Tagging><TagSet><Tag><Key>k</Key><Value>v</Value></Tag></TagSet></Tagging>",
];

libfuzzer_sys::fuzz_target!(init: write_seeds(seeds()), |input: &[u8]| {
    with_memory((256 << 10) + 1024 * input.len(), || check(input));
});

fn seeds() -> Vec<Vec<u8>> {
    let encoded = SEEDS.iter().filter_map(|text| Some(request_of(parse_setting(text.as_bytes())?.into())));
    encoded.chain(SEEDS.map(Vec::from)).collect()
}

fn request_of(edit: BucketEdit) -> Vec<u8> {
    KvRequest::ChangeBucket { name: "b".into(), edit }.encode(Vec::new()).unwrap()
}

fn edit_in(request: &[u8]) -> Option<BucketEdit> {
    let KvRequest::ChangeBucket { edit, .. } = KvRequest::decode(request).ok()? else { return None };
    edit.check().is_ok().then_some(edit)
}

fn check(input: &[u8]) {
    let as_policy = || Some(BucketChange::Policy(Some(str::from_utf8(input).ok()?.into())).into());
    let edit = parse_setting(input).map(BucketEdit::from).or_else(|| edit_in(input)).or_else(as_policy);
    let Some(Ok(settings)) = edit.map(|edit| edit.apply("b", &BucketSettings::default(), 1)) else { return };
    assert_eq!(BucketSettings::decode(&settings.encode()).as_ref(), Ok(&settings));
    if let Some(policy) = &settings.policy {
        // It may exceed the length of a policy.
        let written = PublicPolicy::parse("b", PublicPolicy::text_of("b", policy.grants()).unwrap());
        assert!(written.as_ref().map_or(policy.grants().len() > 1 || input.len() > 3_000, |it| it.grants() == policy.grants()));
    }
    // What the gateway has accepted, it must show so that the same setting results.
    if parse_setting(input).is_some() {
        for document in setting_documents(&settings) {
            let again = settings.clone().changed("b", parse_setting(document.as_bytes()).unwrap(), 2);
            assert_eq!(again.as_ref(), Ok(&settings));
        }
    }
}
