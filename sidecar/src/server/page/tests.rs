use axum::body::Body;
use axum::http::header::{ACCEPT, CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use axum::http::{HeaderMap, Request, StatusCode};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http_body_util::BodyExt;
use metastore_settings::escape_unprintable_in_json;
use sha2::{Digest, Sha256};
use tower::ServiceExt;

use super::handlers::POLICY;
use super::html;
use crate::report::Report;
use crate::report::samples::{Sample, hostile, members};
use crate::server::guard::Guard;
use crate::server::router::router;

fn html(sample: &Sample) -> String {
    html::render(&sample.report())
}

/// Checks that each begin tag has its end tag. Attributes contain no `>`, which is escaped; style
/// and script are left out.
fn is_balanced(document: &str) -> Result<(), String> {
    let document = document.replace(html::STYLE, "").replace(html::SCRIPT, "");
    let mut open = Vec::new();
    for tag in document.split('<').skip(1).map(|tag| tag.split('>').next().unwrap_or_default()) {
        let name = tag.trim_start_matches('/').split([' ', '/']).next().unwrap_or_default();
        match name {
            "!doctype" | "meta" | "link" => {}
            _ if tag.starts_with('/') => {
                let last = open.pop().unwrap_or_default();
                if last != name {
                    return Err(format!("</{name}> ends <{last}>"));
                }
            }
            _ if tag.ends_with('/') => {}
            _ => open.push(name.to_owned()),
        }
    }
    if open.is_empty() { Ok(()) } else { Err(format!("left open: {open:?}")) }
}

#[test]
fn every_element_that_begins_ends() {
    for sample in [Sample::nothing(), Sample::healthy(), Sample::healthy().silent(70), hostile()] {
        assert_eq!(is_balanced(&html(&sample)), Ok(()));
    }
}

#[test]
fn no_text_of_core_becomes_markup() {
    let page = html(&hostile());
    assert!(page.contains("&lt;script&gt;alert(1)&lt;/script&gt;"), "{page}");
    assert!(!page.contains("<script>alert"));
    for letter in ['\u{1b}', '\u{7f}', '\u{9b}', '\u{202e}'] {
        assert!(!page.contains(letter), "{letter:?}");
    }
    assert_eq!(page.matches("<script").count(), 1);
}

#[test]
fn a_core_that_never_answered_has_a_page() {
    let page = html(&Sample::nothing());
    assert!(page.contains("Waiting for core") && page.contains("core has not answered yet"));
    assert!(page.contains("unknown member") && !page.contains("id=\"member\""));
}

#[test]
fn a_silent_core_is_shown_as_old() {
    let page = html(&Sample::healthy().silent(5));
    assert!(page.contains("Core is not responding"), "{page}");
    assert!(page.contains("values below are 5 s old."));
    assert!(page.contains("8e9e05c52164694d"), "old values stay");
}

#[test]
fn the_members_are_right_below_the_verdict() {
    let page = html(&Sample::with(|response| members(response, 3, 1)));
    let (_, below) = page.split_once("<section class=\"verdict warn\">").unwrap();
    let (verdict, next) = below.split_once("</section>").unwrap();
    assert!(verdict.contains("<span>2 of 3 members</span>"), "{verdict}");
    assert!(
        next.starts_with(
            "<div class=\"place\" id=\"members\"><section aria-labelledby=\"cluster\">"
        )
    );
}

#[test]
fn an_alarm_has_a_word_a_shape_and_a_command() {
    let page = html(&hostile());
    assert!(page.contains("<use href=\"#bad\"/></svg>NOSPACE</b>"), "{page}");
    assert!(page.contains("core clears this alarm itself (member 7)<pre><code>etcdctl compact"));
}

#[test]
fn the_document_asks_for_nothing_outside() {
    let page = html(&Sample::healthy());
    for outside in ["http:", "https:", "src=", "@import", "url("] {
        let found =
            page.replace("http://www.w3.org/2000/svg", "").replace("http://127.0.0.1:2379", "");
        assert!(!found.contains(outside), "{outside}");
    }
    assert!(!page.contains("style=\""), "the policy forbids styles on elements");
    assert!(POLICY.starts_with("default-src 'none'; style-src 'sha256-"), "{}", *POLICY);
}

async fn ask(method: &str, path: &str, accept: &str) -> (StatusCode, HeaderMap, String) {
    let request = Request::builder().method(method).uri(path).header(ACCEPT, accept);
    let router = router(Sample::healthy().state(), &Guard::default());
    let response = router.oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
    let (parts, body) = response.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    (parts.status, parts.headers, String::from_utf8(body.to_vec()).unwrap())
}

#[tokio::test(start_paused = true)]
async fn a_browser_gets_a_document_with_a_policy_that_fits() {
    let (status, headers, body) = ask("GET", "/", "text/html").await;
    assert_eq!(status, StatusCode::OK);
    assert_eq!(headers[CONTENT_TYPE], "text/html; charset=utf-8");
    assert_eq!(headers["cache-control"], "no-store");
    let policy = headers[CONTENT_SECURITY_POLICY].to_str().unwrap();
    for (begin, end) in [("<style>", "</style>"), ("<script>", "</script>")] {
        let inside = body.split_once(begin).unwrap().1.split_once(end).unwrap().0;
        let hash = BASE64_STANDARD.encode(Sha256::digest(inside));
        assert!(policy.contains(&format!("'sha256-{hash}'")), "{begin}: {policy}");
    }
}

#[tokio::test(start_paused = true)]
async fn other_clients_get_text_or_json() {
    let (_, headers, body) = ask("GET", "/", "*/*").await;
    assert_eq!(headers[CONTENT_TYPE], "text/plain; charset=utf-8");
    assert!(body.starts_with("alpha  HEALTHY"), "{body}");
    let (_, headers, body) = ask("GET", "/report.json", "*/*").await;
    assert_eq!(headers[CONTENT_TYPE], "application/json");
    assert_eq!(serde_json::from_str::<Report>(&body).unwrap().history.unwrap().revision, 5000);
}

#[tokio::test(start_paused = true)]
async fn a_report_as_json_has_the_true_values_and_steers_no_terminal() {
    let name = hostile().report().member.unwrap().name;
    let request = Request::builder().uri("/report.json").body(Body::empty()).unwrap();
    let response = router(hostile().state(), &Guard::default()).oneshot(request).await.unwrap();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    let body = std::str::from_utf8(&body).unwrap();
    assert_eq!(escape_unprintable_in_json(body), body);
    assert!(body.contains("\\u001b[31m\\n\\u007f\\u009b2J\\u202e"), "{body}");
    assert_eq!(serde_json::from_str::<Report>(body).unwrap().member.unwrap().name, name);
}

#[tokio::test(start_paused = true)]
async fn all_readers_share_a_document_that_is_rendered_once_a_second() {
    let all = router(Sample::healthy().state(), &Guard::default());
    let ask = async |path: &str| {
        let request = Request::builder().uri(path).body(Body::empty()).unwrap();
        let response = all.clone().oneshot(request).await.unwrap();
        response.into_body().collect().await.unwrap().to_bytes()
    };
    for paths in [["/?format=html", "/?format=html"], ["/?format=json", "/report.json"]] {
        let first = ask(paths[0]).await;
        assert_eq!(ask(paths[1]).await.as_ptr(), first.as_ptr(), "{paths:?}");
        tokio::time::advance(std::time::Duration::from_secs(1)).await;
        assert_ne!(ask(paths[1]).await.as_ptr(), first.as_ptr(), "{paths:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn other_requests() {
    for (method, path, expected) in [
        ("HEAD", "/", 200),
        ("POST", "/", 405),
        ("GET", "/?format=xml", 400),
        ("GET", "/favicon.ico", 204),
        ("GET", "/configuration", 200),
        ("GET", "/page.css", 404),
    ] {
        assert_eq!(ask(method, path, "*/*").await.0.as_u16(), expected, "{method} {path}");
    }
}
