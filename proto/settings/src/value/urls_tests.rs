use super::*;

#[test]
fn advertised_urls_are_normalised_sorted_and_unique() {
    let urls = advertised_urls(" HTTP://b.example:2379/ ,http://a:1,,http://b.example:2379");
    assert_eq!(urls.unwrap(), ["http://a:1", "http://b.example:2379"]);
    assert_eq!(advertised_urls("http://[::1]:2379").unwrap(), ["http://[::1]:2379"]);
}

#[test]
fn a_url_that_is_not_a_host_and_a_port_is_refused() {
    let bad = [
        "localhost:2379",
        "http://localhost",
        "http://:2379",
        "http://a:70000",
        "http://a:+1",
        "http://a:1/path",
        "http://::1:2379",
        "http://[a]:1",
        "http://[::1",
        "http://a b:1",
    ];
    for text in bad {
        assert!(
            advertised_urls(text).unwrap_err().reason.contains("not the URL of a host"),
            "{text}"
        );
    }
    assert!(advertised_urls(" , ").unwrap_err().remedy.contains("at least one"));
}

#[test]
fn core_listens_on_tcp_with_or_without_tls() {
    assert_eq!(advertised_urls("HTTPS://a:2/,http://a:1").unwrap(), ["http://a:1", "https://a:2"]);
    let both = listen_urls("http://127.0.0.1:1,https://127.0.0.1:1").unwrap();
    assert_eq!(both.iter().map(|url| url.has_tls()).collect::<Vec<_>>(), [false, true]);
}

#[test]
fn a_unix_socket_is_a_path_and_for_members_a_name_and_a_number() {
    let urls = listen_urls("UNIX:///run/E.sock,unixs://name:1").unwrap();
    let parsed: Vec<_> = urls.iter().map(|it| (it.socket_path().unwrap(), it.has_tls())).collect();
    assert_eq!(parsed, [("/run/E.sock".as_ref(), false), ("name:1".as_ref(), true)]);
    assert_eq!(
        advertised_client_urls("unix:///a,http://a:1").unwrap(),
        ["http://a:1", "unix:///a"]
    );
    for text in ["unix://", "unix:", "unix:///run/", &format!("unix://{}", "x".repeat(108))] {
        assert!(listen_urls(text).is_err(), "{text}");
    }
    assert_eq!(
        default_listen_peer_urls(&["unix://a:1".to_owned()]),
        listen_peer_urls("unix://a:1").unwrap()
    );
    for text in ["unix:///run/a.sock", "unixs://a:1"] {
        for refused in [listen_peer_urls(text).unwrap_err(), advertised_urls(text).unwrap_err()] {
            assert!(refused.reason.contains("NAME:NUMBER"), "{refused:?}");
        }
    }
}

#[test]
fn listening_is_on_addresses_or_localhost() {
    let urls = listen_urls("http://localhost:2379,http://[::]:1,http://10.0.0.1:0/").unwrap();
    let addresses: Vec<_> = urls.iter().flat_map(ListenUrl::addresses).collect();
    let printed: Vec<_> = addresses.iter().map(ToString::to_string).collect();
    assert_eq!(printed, ["127.0.0.1:2379", "[::1]:2379", "[::]:1", "10.0.0.1:0"]);
    assert_eq!(listen_urls("http://localhost:1,http://localhost:1/").unwrap().len(), 1);
    assert!(
        listen_urls("http://example.com:2379")
            .unwrap_err()
            .remedy
            .contains("IP address or localhost")
    );
}

#[test]
fn a_url_that_means_every_address_has_the_host_of_the_peer_url() {
    let listened = ["http://0.0.0.0:2379", "http://10.0.0.1:1"].map(str::to_owned).to_vec();
    let with = |peer: &str| without_wildcards(listened.clone(), &[peer.to_owned()]);
    assert_eq!(
        with("http://store-0.store:2380"),
        ["http://10.0.0.1:1", "http://store-0.store:2379"]
    );
    assert_eq!(with("http://[fd00::1]:2380"), ["http://10.0.0.1:1", "http://[fd00::1]:2379"]);
}

#[test]
fn members_are_names_with_urls() {
    let parsed = members("a=http://h:1, a=http://h:2,b=http://h:3").unwrap();
    assert_eq!(parsed.len(), 3);
    assert_eq!(parsed[1], ("a".to_owned(), "http://h:2".to_owned()));
    assert!(members("http://h:1").is_err());
}

#[test]
fn users_and_passwords_are_refused_by_name() {
    for text in ["http://user:secret@0.0.0.0:1", "http://user@a:1", "https://u:p@a:1", "u:p@a:1"] {
        let refused = advertised_urls(text).unwrap_err();
        assert!(refused.reason.starts_with("a URL with a user"), "{text}: {refused:?}");
        assert_eq!(listen_urls(text).unwrap_err(), refused);
        assert_eq!(members(&format!("a={text}")).unwrap_err(), refused);
    }
}

#[test]
fn derived_urls_keep_their_brackets_and_their_scheme() {
    let peers = ["http://[fd00::1]:2380".to_owned()];
    assert_eq!(default_listen_peer_urls(&peers)[0].text, peers[0]);
    let clients = vec!["http://0.0.0.0:1".to_owned(), "https://[::]:2".to_owned()];
    assert_eq!(without_wildcards(clients, &peers), ["http://[fd00::1]:1", "https://[fd00::1]:2"]);
}
