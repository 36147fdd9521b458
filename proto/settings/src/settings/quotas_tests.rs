use crate::{Review, review};

fn read(text: &str) -> Review {
    let trial = ("METASTORE_PREFIX_QUOTAS_TRIAL".into(), "/=1GiB".into());
    review([("METASTORE_PREFIX_QUOTAS".into(), text.into()), trial], |_| Ok(String::new()))
}

#[test]
fn a_quota_names_a_prefix_and_its_limits() {
    for (text, prefix, bytes, keys) in [
        ("/a/=64MiB", &b"/a/"[..], Some(64 << 20), None),
        ("/a/=1Gi,", b"/a/", Some(1 << 30), None),
        (" /a/ = 1000 Keys / 1.5kB ", b"/a/", Some(1500), Some(1000)),
        ("user:=1key", b"user:", None, Some(1)),
        ("/mail/a@b/=0B/0keys", b"/mail/a@b/", Some(0), Some(0)),
        (r"\xff\x2c\\\x3d=1B", b"\xff,\\=", Some(1), None),
    ] {
        let Review { settings, errors, .. } = read(text);
        assert_eq!(errors, [], "{text}");
        let quotas = settings.quotas.enforced.iter().map(|it| (&it.prefix[..], it.bytes, it.keys));
        assert_eq!(quotas.collect::<Vec<_>>(), [(prefix, bytes, keys)], "{text}");
    }
}

#[test]
fn a_wrong_quota_is_named_with_its_remedy() {
    let many: Vec<_> = (0..257).map(|number| format!("/{number}/=1B")).collect();
    for (text, expected) in [
        ("/a/", "it has no limit"),
        ("/a/=", "is no limit"),
        ("=1GiB", "METASTORE_QUOTA_BACKEND_BYTES"),
        ("/a/=1000", "write 1000keys or 1KB"),
        ("/a/=100k", "write 100000keys or 100KB"),
        ("/a/=-1keys", "not a number of keys"),
        ("/a/=10%", "is no limit"),
        ("/a/=1MiB/2MiB", "two limits"),
        (r"/a\x2=1MiB", "incomplete"),
        ("/a/*=1MiB", r"write \x2a"),
        ("/a/=1MiB;/b/=1MiB", "separate quotas by commas"),
        ("/a\u{202e}/=1MiB", "invisible"),
        (r"/a=1MiB,/a/b/=1KiB,/\x61=1KiB", "the prefix /a has a quota already"),
        ("/a/=1MiB,/a/=5keys", "both limits in one item"),
        (&many.join(","), "at most 256"),
    ] {
        let errors: Vec<_> = read(text).errors.iter().map(ToString::to_string).collect();
        assert!(errors.len() == 1 && errors[0].contains(expected), "{text}: {errors:?}");
    }
}
