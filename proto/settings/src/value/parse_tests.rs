use super::*;

fn ms(ms: u64) -> Parsed<Duration> {
    Ok(Duration::from_millis(ms))
}

#[test]
fn a_duration_is_a_sum_of_numbers_with_units() {
    assert_eq!(duration("500ms"), ms(500));
    assert_eq!(duration("10s"), ms(10_000));
    assert_eq!(duration("1h30m"), ms(5_400_000));
    assert_eq!(duration("1m1s1ms"), ms(61_001));
    assert_eq!(duration("250us"), Ok(Duration::from_micros(250)));
    assert_eq!(duration("0"), ms(0));
    assert_eq!((duration("1h 30m"), duration("90 min")), (ms(5_400_000), ms(5_400_000)));
    assert_eq!((duration("7d"), duration("1w")), (ms(604_800_000), ms(604_800_000)));
    assert_eq!(duration("0.5h"), ms(1_800_000));
    assert_eq!(duration("1.5s.5ms"), Ok(Duration::from_micros(1_500_500)));
    assert_eq!(duration("2h0m0s"), ms(7_200_000));
}

#[test]
fn a_duration_needs_units() {
    for text in ["", "5", "s", ".s", "1.2.3s", "-1s", "1 0s", "1h 30", "1M", "1h30", "5x", "１s"] {
        assert!(duration(text).unwrap_err().remedy.contains("a number with a unit"), "{text}");
    }
}

#[test]
fn a_duration_beyond_a_hundred_years_is_refused() {
    assert!(duration("876000h").is_ok());
    for text in ["876001h", "876000h1ns", "99999999999h", "99999999999999999999999h1h"] {
        assert_eq!(duration(text).unwrap_err().remedy, "write at most 876000h", "{text}");
    }
}

#[test]
fn a_duration_below_the_floor_is_refused() {
    let floor = duration_at_least(Duration::from_millis(100));
    assert_eq!(floor("100ms"), ms(100));
    assert_eq!(floor("99ms"), Err(refusal("too short", "write at least 100ms")));
}

#[test]
fn bare_milliseconds_are_understood_where_etcd_has_them() {
    assert_eq!(milliseconds("500"), ms(500));
    assert_eq!(milliseconds("500ms"), ms(500));
    assert_eq!(milliseconds("2s"), ms(2000));
    assert!(milliseconds("soon").is_err());
    assert!(milliseconds("").is_err());
}

#[test]
fn sizes_have_binary_and_decimal_units() {
    assert_eq!(bytes("1572864"), Ok(1_572_864));
    assert_eq!(bytes("64MiB"), Ok(64 << 20));
    assert_eq!(bytes("64Mi"), Ok(64 << 20));
    assert_eq!(bytes("2GB"), Ok(2_000_000_000));
    assert_eq!((bytes("8G"), bytes("8M")), (Ok(8_000_000_000), Ok(8_000_000)));
    assert_eq!(bytes("3 kb"), Ok(3000));
    assert_eq!(bytes("7B"), Ok(7));
    assert_eq!((bytes("1.5GiB"), bytes(".0001 kB")), (Ok(3 << 29), Ok(1)));
    for text in [
        "",
        "MiB",
        "1.5",
        "1.5B",
        "1,5GiB",
        "1.2.3G",
        ".G",
        "-1",
        "0900",
        "5 apples",
        "99999999999999999999",
    ] {
        assert_eq!(bytes(text).unwrap_err().reason, "not a number of bytes", "{text}");
    }
    assert_eq!(bytes("99999999999TiB").unwrap_err().reason, "larger than any disk");
}

#[test]
fn sizes_may_be_positive_or_have_a_sign() {
    assert_eq!(positive_bytes("1KiB"), Ok(1024));
    assert_eq!(positive_bytes("0").unwrap_err().reason, "no request would be accepted");
    assert_eq!(signed_bytes("-1"), Ok(-1));
    assert_eq!(signed_bytes("8GiB"), Ok(8 << 30));
    assert!(signed_bytes("18446744073709551615").is_err());
    assert!(signed_bytes("--1").is_err());
}

#[test]
fn counts_have_a_range() {
    assert_eq!(count(1..=128_u32)("128"), Ok(128));
    for text in ["0", "129", "many", "-1", "1e3"] {
        let refused = count(1..=128_u32)(text).unwrap_err();
        assert_eq!(refused.remedy, "write a number from 1 to 128", "{text}");
    }
}

#[test]
fn booleans_have_a_fixed_set_of_spellings() {
    assert_eq!(boolean("true"), Ok(true));
    assert_eq!(boolean("False"), Ok(false));
    assert_eq!(boolean("1"), Ok(true));
    assert_eq!(boolean("0"), Ok(false));
    assert_eq!(boolean("yes"), Ok(true));
    assert!(boolean("maybe").is_err());
}

#[test]
fn an_address_is_an_ip_and_a_port() {
    assert_eq!(address("[::]:2381").unwrap().to_string(), "[::]:2381");
    assert_eq!(address("0.0.0.0:80").unwrap().port(), 80);
    assert_eq!(address("localhost:80"), address("127.0.0.1:80"));
    assert_eq!(address("http://127.0.0.1:80/").unwrap().to_string(), "127.0.0.1:80");
    assert_eq!(address(":2381").unwrap().to_string(), "[::]:2381");
    for text in ["example.org:80", "2381", ":", "https://127.0.0.1:80"] {
        assert!(address(text).is_err(), "{text}");
    }
}

#[test]
fn a_name_has_no_list_separators() {
    assert!(name("a,b").is_err() && name("a=b").is_err());
    assert_eq!(name("a b"), Ok("a b".to_owned()));
}

#[test]
fn a_duration_is_shown_as_it_would_be_written() {
    for text in ["0", "500ms", "10s", "1h30m", "1m1s1ms", "250us", "8760h", "1s1ns"] {
        assert_eq!(shown(duration(text).unwrap()), text);
    }
    assert_eq!(shown(Duration::from_secs(3600 + 60)), "1h1m");
}

#[test]
fn retention_is_written_as_for_etcd() {
    let hours = |hours: u64| Ok(Duration::from_secs(hours * 3600));
    assert_eq!(retained_time("8"), hours(8));
    assert_eq!(retained_time("72h"), hours(72));
    assert_eq!(retained_time("30m"), ms(1_800_000));
    assert_eq!(retained_time("0"), ms(0));
    assert_eq!(retained_revisions("10000"), Ok(10_000));
    assert_eq!(retained_revisions("0"), Ok(0));
    assert_eq!(retained_revisions("1h"), Ok(3_600_000_000_000));
}

#[test]
fn a_wrong_retention_begins_as_etcd_says_it() {
    for (refused, why) in [
        (retained_time("soon").unwrap_err(), "neither hours nor a duration"),
        (retained_time("-1").unwrap_err(), "neither hours nor a duration"),
        (retained_revisions("many").unwrap_err(), "not a number of revisions"),
        (retained_revisions("-1").unwrap_err(), "not a number of revisions"),
    ] {
        let expected = format!("error parsing CompactionRetention: {why}");
        assert!(refused.reason.starts_with(&expected), "{refused:?}");
    }
}

#[test]
fn numbers_and_durations_have_the_forms_of_go() {
    for text in
        ["4096", "+4096", "4_096", "0x1000", "0X10_00", "0o10000", "010000", "0b1000000000000"]
    {
        assert_eq!((bytes(text), count(0..=5000)(text)), (Ok(4096), Ok(4096)), "{text}");
        assert_eq!(milliseconds(text), ms(4096), "{text}");
    }
    assert_eq!(bytes("0B"), Ok(0));
    assert_eq!((duration("+5s"), duration("2000\u{3bc}s")), (ms(5000), ms(2)));
    assert_eq!((signed_duration("-1s"), signed_duration("1s")), (ms(0), ms(1000)));
    assert_eq!((retained_time("1000000"), signed_duration("2562047h")), (Ok(LONGEST), Ok(LONGEST)));
    assert_eq!((retained_time("+1"), retained_time("-1h")), (ms(3_600_000), ms(0)));
    assert_eq!((retained_revisions("+10"), retained_revisions("010")), (Ok(10), Ok(10)));
    assert_eq!((millionths("100_000"), millionths("2000000")), (Ok(100_000), Ok(1_000_000)));
    assert_eq!(signed_bytes("-9223372036854775808"), Ok(i64::MIN));
}
