use tonic::codegen::http::Request;

use super::*;

const CHROMIUM: &str = "user-agent=Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36";

/// A request to `a.test`, unless `headers` contains `host`. `|` separates the headers.
fn request(method: &str, headers: &str) -> Parts {
    let mut request = Request::builder().method(method);
    for (name, value) in headers.split('|').filter_map(|it| it.split_once('=')) {
        request = request.header(name, value.as_bytes());
    }
    request.header("host", "a.test:2379").body(()).unwrap().into_parts().0
}

#[test]
fn programs_are_no_pages() {
    for (method, headers) in [
        ("GET", ""),
        ("GET", "user-agent=node|accept-language=*|sec-fetch-mode=cors"),
        ("GET", "user-agent=Deno/2.9.11|accept-language=*|accept-encoding=gzip,br"),
        ("GET", "user-agent=Mozilla/5.0 (Windows NT 10.0; en-US) PowerShell/7.5.0"),
        ("POST", "user-agent=shop CFNetwork/1568|accept-language=en-US"),
        ("GET", "upgrade=websocket|user-agent=node|accept-language=*|sec-fetch-mode=websocket"),
        ("GET", "upgrade=websocket|origin=http://a.test:2379"),
        ("GET", "upgrade=websocket|origin=wss://A.test"),
        ("GET", "upgrade=websocket|origin=http://localhost"),
        ("GET", "upgrade=websocket|origin=http://[::1]:80"),
        ("GET", "upgrade=websocket|origin=http://shop.example/"),
    ] {
        assert_eq!(page(&request(method, headers), false), None, "{method} {headers}");
    }
}

#[test]
fn an_origin_names_a_page_even_if_it_is_the_servers_own() {
    for (method, origin, headers) in [
        ("POST", "http://a.test:2379", ""),
        ("POST", "http://localhost", "upgrade=websocket"),
        ("GET", "http://b.test", "upgrade=websocket"),
        ("GET", "null", "upgrade=websocket"),
        ("GET", "http://a.test:2379", &format!("upgrade=websocket|{CHROMIUM}")),
        ("GET", "http://localhost:8080", "upgrade=websocket|accept-language=en"),
    ] {
        let head = request(method, &format!("origin={origin}|{headers}"));
        for has_tls in [false, true] {
            assert_eq!(page(&head, has_tls), Some(Page::Origin(origin)), "{method} {headers}");
        }
    }
}

#[test]
fn a_browser_without_tls_may_have_been_sent_by_the_owner_of_the_name() {
    for headers in [
        CHROMIUM,
        "sec-fetch-site=same-origin",
        "user-agent=curl/8|accept-language=",
        "user-agent=node|accept-language=*|accept-encoding=gzip, deflate",
        "user-agent=Mozilla/5.0 PowerShell/7|accept-language=é",
    ] {
        assert_eq!(page(&request("GET", headers), false), Some(Page::Host("a.test")), "{headers}");
        assert_eq!(page(&request("GET", headers), true), None, "{headers}");
        for host in ["localhost:2379", "127.0.0.1", "10.0.0.7:2379", "[::1]:2379"] {
            assert_eq!(page(&request("GET", &format!("host={host}|{headers}")), false), None);
        }
    }
}

#[test]
fn another_site_may_link_to_the_server_but_not_embed_it() {
    let of_mode = |mode: &str| {
        request("GET", &format!("host=localhost|sec-fetch-site=cross-site|sec-fetch-mode={mode}"))
    };
    assert_eq!(page(&of_mode("navigate"), false), None);
    assert_eq!(page(&of_mode("no-cors"), false), Some(Page::Unknown));
}
