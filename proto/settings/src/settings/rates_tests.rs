use super::*;
use crate::{Review, review};

fn read(text: &str) -> Review {
    read_as("METASTORE_RATE_LIMITS", text)
}

fn read_as(variable: &str, text: &str) -> Review {
    review([(variable.into(), text.into())], |_| Ok(String::new()))
}

#[test]
fn a_rule_names_calls_and_a_rate() {
    for (text, shown) in [
        ("Put=5000/10000", "Put=5000/10000"),
        ("KV/Put=5000", "Put=5000/10000"),
        ("/etcdserverpb.KV/Put = 1 / 3", "Put=1/3"),
        ("client:write=500", "client:write=500/1000"),
        ("client:read=64MiB", "client:read=64MiB/128MiB"),
        ("all=1500KB/2GiB", "all=1500KB/2GiB"),
        ("Watch=7", "Watch=7/14"),
    ] {
        let Review { settings, errors, .. } = read(text);
        assert_eq!(errors, [], "{text}");
        let rules: Vec<_> = settings.rates.limits.iter().map(RateRule::to_string).collect();
        assert_eq!(rules, [shown], "{text}");
    }
}

#[test]
fn every_error_of_a_list_is_reported_at_once() {
    let text = "Putt=5,Put=0,Put=5/0,LeaseRevoke=1,Put=5,KV/Put=6,user:a:Put=1,Put,read=1/1MiB,\
                Range=fast,write=1KiB,write=1,read=512B,lease=99999999,watch=64MiB,\
                client:Watch=1MiB,auth=5k,auth=5/10Mi";
    let reported: Vec<_> = read(text).errors.into_iter().map(|it| (it.reason, it.remedy)).collect();
    let expected = [
        (r#""Putt=5": there is no call "Putt""#, "did you mean Put?"),
        (r#""Put=0": 0 would let"#, "write at least 1"),
        (r#""Put=5/0": 0 would let"#, "write at least 1"),
        (r#""LeaseRevoke=1": LeaseRevoke is never limited"#, "remove the rule"),
        (r#""KV/Put=6": another rule limits the same"#, "remove one"),
        (r#""user:a:Put=1": only `client:`"#, "write for example"),
        (r#""Put": it has no rate"#, "write for example"),
        (r#""read=1/1MiB": rate and burst"#, "write both"),
        (r#""Range=fast": "fast" is no rate"#, "write calls a second"),
        (r#""read=512B": too small"#, "write at least 1KiB"),
        (r#""lease=99999999": too large"#, "write at most"),
        (r#""watch=64MiB": the bytes of watches are never limited"#, "write new watches a second"),
        (r#""client:Watch=1MiB": the bytes of watches are never"#, "write new watches a second"),
        (r#""auth=5k": "5k" may mean"#, "write 5000 for calls, or 5kb for bytes"),
        (r#""auth=5/10Mi": "10Mi" may mean"#, "write 10485760 for calls, or 10MiB for bytes"),
    ];
    assert_eq!(reported.len(), expected.len(), "{reported:#?}");
    for ((reason, remedy), (begins, advice)) in reported.iter().zip(expected) {
        assert!(reason.starts_with(begins) && remedy.starts_with(advice), "{reason}; {remedy}");
    }
}

#[test]
fn a_transaction_that_reads_is_limited_as_a_read() {
    let rpc = |method| RPCS.iter().find(|rpc| rpc.method == method).unwrap();
    let rule = |text| parse_rule(text).unwrap();
    assert!(rule("read=1").applies_to(rpc("Txn"), Class::Read));
    assert!(!rule("write=1").applies_to(rpc("Txn"), Class::Read));
    assert!(rule("Txn=1").applies_to(rpc("Txn"), Class::Read));
    assert!(!rule("all=1").applies_to(rpc("Alarm"), Class::Free));
}

#[test]
fn exempt_clients_are_users_certificates_and_networks() {
    let text = "10.0.0.0/8, 127.0.0.1,fd00::/8,user:alice@example.com, cn: system:node a";
    let Review { settings, errors, .. } = read_as("METASTORE_RATE_LIMIT_EXEMPT", text);
    assert_eq!(errors, []);
    let of = |text: &str| Exempt::Network(text.parse().unwrap());
    let expected = [
        of("10.0.0.0/8"),
        of("127.0.0.1/32"),
        of("fd00::/8"),
        Exempt::User("alice@example.com".to_owned()),
        Exempt::Certificate("system:node a".to_owned()),
    ];
    assert_eq!(settings.rates.exempt, expected);
}

#[test]
fn each_exempt_client_that_is_invalid_is_reported() {
    let text = "user:,cn: ,host,10.0.0.1,10.0.0.0/33,CN=b,User:a";
    let found = read_as("METASTORE_RATE_LIMIT_EXEMPT", text).errors;
    let expected = [
        (r#""user:": it has no name"#, "write the name, as in user:"),
        (r#""cn:": it has no name"#, "write the name, as in cn:"),
        (r#""host": not a user, a certificate, an address or a network"#, "write for example"),
        (r#""10.0.0.0/33": not a user"#, "write for example"),
        (r#""CN=b": not a user"#, r#"did you mean "cn:b"?"#),
        (r#""User:a": not a user"#, r#"did you mean "user:a"?"#),
    ];
    assert_eq!(found.len(), expected.len(), "{found:#?}");
    for (error, (reason, remedy)) in found.iter().zip(expected) {
        assert!(error.reason.starts_with(reason) && error.remedy.starts_with(remedy), "{error:?}");
    }
}

#[test]
fn a_password_among_the_exempt_clients_is_not_shown() {
    for text in ["user:a,http://b:hunter2@h", "http://b:hunter2,cn:c@h", "b:hunter2@h"] {
        let found = read_as("METASTORE_RATE_LIMIT_EXEMPT", text).errors;
        assert_eq!(found.len(), 1, "{text}");
        assert!(!format!("{found:?}").contains("hunter2"), "{found:?}");
    }
}
