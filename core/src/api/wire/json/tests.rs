//! Compares both directions with prost-reflect's own mapping, which builds whole messages.

use bytes::Bytes;
use metastore_messages::{DESCRIPTORS, etcdserverpb as pb, mvccpb};
use proptest::collection::vec;
use proptest::prelude::*;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, SerializeOptions};
use serde_json::Value;

use super::requests::{IfEmpty, JsonRequests};
use super::responses::{JsonResponses, Progress, SHORT_MAX};
use super::schema::Method;

const TXN: &str = "/etcdserverpb.KV/Txn";

fn reference(name: &str, message: &impl Message, has_proto_names: bool) -> Value {
    let descriptor =
        DescriptorPool::decode(DESCRIPTORS).unwrap().get_message_by_name(name).unwrap();
    let dynamic = DynamicMessage::decode(descriptor, &*message.encode_to_vec()).unwrap();
    let options = SerializeOptions::new().use_proto_field_name(has_proto_names);
    dynamic.serialize_with_options(serde_json::value::Serializer, &options).unwrap()
}

fn requests(path: &str, json: &[u8], read_len: usize) -> Result<Vec<Bytes>, tonic::Status> {
    let schema = Method::find(path).unwrap().request;
    let mut requests = JsonRequests::new(schema, 1 << 20, IfEmpty::Nothing);
    let mut all = vec![];
    for read in json.chunks(read_len) {
        requests.push(read);
        while let Some(message) = requests.take_message()? {
            all.push(message);
        }
    }
    requests.finish().map(|_none| all)
}

fn bytes(len_max: usize) -> impl Strategy<Value = Bytes> {
    let len = prop_oneof![0..5_usize, 0..len_max];
    (len, any::<u8>()).prop_map(|(len, first)| (0..len).map(|at| first ^ at as u8).collect())
}

fn txn_request() -> impl Strategy<Value = pb::TxnRequest> {
    let compare = (0..6, -1..2_i64).prop_map(|(result, version)| pb::Compare {
        result,
        target_union: Some(pb::compare::TargetUnion::Version(version)),
        ..Default::default()
    });
    let put = (bytes(400), any::<i64>(), any::<bool>()).prop_map(|(value, lease, prev_kv)| {
        let put = pb::PutRequest { value, lease, prev_kv, ..Default::default() };
        pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put)) }
    });
    (vec(compare, 0..3), vec(put, 0..3)).prop_map(|(compare, success)| pb::TxnRequest {
        compare,
        success,
        failure: vec![],
    })
}

fn txn_response() -> impl Strategy<Value = pb::TxnResponse> {
    let kv = (bytes(9), bytes(2 * SHORT_MAX), any::<i64>()).prop_map(|(key, value, lease)| {
        mvccpb::KeyValue { key, value, lease, ..Default::default() }
    });
    let range = (vec(kv, 0..4), 0..2_i64).prop_map(|(kvs, count)| {
        let range = pb::RangeResponse { header: Some(Default::default()), kvs, more: false, count };
        pb::ResponseOp { response: Some(pb::response_op::Response::ResponseRange(range)) }
    });
    (vec(range, 0..3), any::<bool>()).prop_map(|(responses, succeeded)| pb::TxnResponse {
        header: None,
        succeeded,
        responses,
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn requests_are_the_same_for_every_length_of_reads(
        txn in txn_request(), has_proto_names: bool, read_len in 1..300_usize,
    ) {
        let json = reference("etcdserverpb.TxnRequest", &txn, has_proto_names);
        let json = format!(" {json}{json:#}\n");
        let found = requests(TXN, json.as_bytes(), read_len).unwrap().into_iter();
        let found: Vec<_> = found.map(|it| pb::TxnRequest::decode(it).unwrap()).collect();
        prop_assert_eq!(found, [txn.clone(), txn]);
    }

    #[test]
    fn responses_are_the_same_for_every_length_of_frames(
        txn in txn_response(), frame_len in prop_oneof![1..20_usize, 1..2 * SHORT_MAX],
    ) {
        let prefix = [&[0][..], &(txn.encoded_len() as u32).to_be_bytes()].concat();
        let mut responses = JsonResponses::new(Method::find(TXN).unwrap().response);
        let mut json = Vec::new();
        let mut ends = 0;
        for frame in [prefix, txn.encode_to_vec()].concat().chunks(frame_len) {
            responses.push(frame);
            loop {
                match responses.write(&mut json).unwrap() {
                    Progress::Begins(_) => {}
                    Progress::Ended => ends += 1,
                    Progress::NeedsBytes => break,
                }
            }
        }
        let json: Value = serde_json::from_slice(&json).unwrap();
        prop_assert!(ends == 1 && json == reference("etcdserverpb.TxnResponse", &txn, true));
    }
}

#[test]
fn values_are_read_by_the_json_mapping() {
    let read = |fields: &str| {
        let all = requests("/etcdserverpb.KV/Range", format!("{{{fields}}}").as_bytes(), 1);
        all.ok().map(|all| pb::RangeRequest::decode(all[0].clone()).unwrap())
    };
    for (value, expected) in [("\"-5\"", -5), ("1.0", 1), ("\"1e2\"", 100), ("null", 0)] {
        assert_eq!(read(&format!("\"limit\":{value}")).unwrap().limit, expected, "{value}");
    }
    for (value, expected) in [("YR==", &b"a"[..]), ("-_8", b"\xfb\xff"), ("YW\\nI=", b"ab")] {
        assert_eq!(read(&format!("\"key\":\"{value}\"")).unwrap().key, expected, "{value}");
    }
    assert_eq!(read(r#""x":["\"}\\",{}],"sortOrder":"DESCEND""#).unwrap().sort_order, 2);
    let integers = ["1.5", "\"\"", "\" 1\"", "\"1 \"", "\"+1\"", "\"01\"", "true", "[1]"];
    let inexact = ["9223372036854775808", "9007199254740993.0"];
    for value in integers.iter().chain(&inexact) {
        assert_eq!(read(&format!("\"limit\":{value}")), None, "{value}");
    }
    for fields in [
        r#""key":"YQ=""#,
        r#""key":"-/8=""#,
        r#""keys_only":1"#,
        r#""sort_order":"2""#,
        r#""range_end":null,"rangeEnd":"""#,
    ] {
        assert_eq!(read(fields), None, "{fields}");
    }
    for json in [r#"{"compare":[{"version":0,"lease":0}]}"#, r#"{"compare":[null]}"#] {
        assert!(requests(TXN, json.as_bytes(), 1).is_err(), "{json}");
    }
}

#[test]
fn no_message_has_more_fields_than_the_parser_has_bits_or_a_packed_list_in_a_response() {
    for message in DescriptorPool::decode(DESCRIPTORS).unwrap().all_messages() {
        assert!(message.fields().len() <= 64, "{}", message.name());
        let is_packed = message.fields().any(|field| field.is_packed());
        assert!(!is_packed || message.name().ends_with("Request"), "{}", message.name());
    }
}
