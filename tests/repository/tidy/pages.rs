//! Rules for Markdown pages: links lead somewhere, and a page is short.

use crate::text::is_identifier;

/// Pages in `docs/reference/` are for look-up, and may be longer.
const PAGE_WORDS_REPORTED: usize = 2400;

pub(crate) fn long_page(path: &str, page: &str) -> Option<String> {
    let words = page.split_whitespace().count();
    let is_limited = path.starts_with("docs/") && !path.starts_with("docs/reference/");
    (is_limited && words > PAGE_WORDS_REPORTED)
        .then(|| format!("{path}: {words} words: does it still have one topic?"))
}

/// The relative links of a page whose file or anchor does not exist. `read` takes a path from the
/// root, and returns its text: empty for a folder or a picture, `None` if there is nothing.
pub(crate) fn broken_links(
    path: &str,
    page: &str,
    read: impl Fn(&str) -> Option<String>,
) -> Vec<String> {
    let mut found = Vec::new();
    for (number, line) in prose(page) {
        let without_code: String = line.split('`').step_by(2).collect();
        for link in links(&without_code).filter(|link| !link.contains(':')) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { Some(path.to_owned()) } else { resolve(path, file) };
            if let Some(why) = why_broken(target.and_then(|it| read(&it)), anchor) {
                found.push(format!("{path}:{number}: {link}: {why}"));
            }
        }
    }
    found
}

/// The pages of `docs/`, with or without an anchor, that a source file names and that do not exist.
/// `read` is as for [`broken_links`].
pub(crate) fn broken_mentions(
    path: &str,
    source: &str,
    read: impl Fn(&str) -> Option<String>,
) -> Vec<String> {
    let is_plain = |c: char| is_identifier(c) || "/.-#".contains(c);
    let mut found = Vec::new();
    for (number, line) in (1..).zip(source.lines()) {
        for mention in line.split(|c| !is_plain(c)).map(|word| word.trim_end_matches('.')) {
            let (file, anchor) = mention.split_once('#').unwrap_or((mention, ""));
            let is_page = file.starts_with("docs/") && file.ends_with(".md");
            if is_page && let Some(why) = why_broken(read(file), anchor) {
                found.push(format!("{path}:{number}: {mention}: {why}"));
            }
        }
    }
    found
}

fn why_broken(target: Option<String>, anchor: &str) -> Option<&'static str> {
    let Some(page) = target else { return Some("there is no such file") };
    let is_there = anchor.is_empty() || anchors(&page).iter().any(|it| it == anchor);
    (!is_there).then_some("the page has no such heading")
}

/// The numbered lines outside fenced code.
fn prose(page: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut is_code = false;
    (1..).zip(page.lines()).filter(move |(_, line)| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_fence && !is_code
    })
}

/// The targets of inline links, of link definitions, and of HTML links and pictures.
fn links(line: &str) -> impl Iterator<Item = &str> {
    let inline = ["](", " href=\"", " src=\"", " srcset=\""];
    let inline = inline.into_iter().flat_map(|opening| line.split(opening).skip(1));
    let definition = line.strip_prefix('[').and_then(|rest| rest.split_once("]: "));
    let definition = definition.filter(|(label, _)| !label.contains(']')).map(|(_, rest)| rest);
    inline.chain(definition).filter_map(|rest| rest.split([')', '"', ' ']).next())
}

/// The path from the root of a link in `page`; `None` if it leaves the repository.
fn resolve(page: &str, link: &str) -> Option<String> {
    let mut parts: Vec<_> = page.split('/').collect();
    parts.pop();
    for part in link.split('/') {
        match part {
            "" | "." => {}
            ".." => _ = parts.pop()?,
            _ => parts.push(part),
        }
    }
    Some(parts.join("/"))
}

/// The anchors that GitHub gives the headings. A repeated heading gets `-1`, `-2` and so on.
fn anchors(page: &str) -> Vec<String> {
    let headings = prose(page).filter(|(_, line)| line.starts_with('#'));
    let titles = headings.filter_map(|(_, line)| line.trim_start_matches('#').strip_prefix(' '));
    let mut found = Vec::new();
    for title in titles {
        let mut plain = title.trim().to_lowercase().replace(' ', "-");
        plain.retain(|c| is_identifier(c) || c == '-');
        let mut anchor = plain.clone();
        let mut repeats = 0;
        while found.contains(&anchor) {
            repeats += 1;
            anchor = format!("{plain}-{repeats}");
        }
        found.push(anchor);
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(path: &str) -> Option<String> {
        let page = "# The log, `log/`\n## Costs\n```sh\n# Comment\n```\n## Costs\n";
        match path {
            "docs/design/log.md" => Some(page.to_owned()),
            "docs/images/page.png" | "docs/design" => Some(String::new()),
            _ => None,
        }
    }

    #[test]
    fn a_link_to_a_file_or_heading_that_exists_passes() {
        let page = "[a](log.md) [b](#the-log-log) [c](../design/log.md#costs-1) [d](./)\n\
                    [e](https://example.com/a.md) `[f](code.md)` ![g](../images/page.png \"G\")\n\
                    ```\n[h](fenced.md)\n```";
        assert_eq!(broken_links("docs/design/log.md", page, read), [""; 0]);
    }

    #[test]
    fn a_link_to_an_absent_file_or_heading_is_found() {
        let bad = [
            "[a](absent.md)",
            "[`a`](docs/design/log.md)",
            "[a](../../../docs/design/log.md)",
            "[a](#absent)",
            "[a](log.md#comment)",
            "[a](log.md#costs-2)",
            "[a]: absent.md",
            "<img src=\"absent.png\">",
        ];
        for line in bad {
            assert_eq!(broken_links("docs/design/log.md", line, read).len(), 1, "{line}");
        }
    }

    #[test]
    fn an_absent_page_or_heading_in_a_source_file_is_found() {
        let source = "// See docs/design/log.md#costs. And https://example.com/docs/other.md\n\
                      \"read docs/design/log.md#absent\" (`docs/absent.md`)";
        assert_eq!(
            broken_mentions("a.rs", source, read),
            [
                "a.rs:2: docs/design/log.md#absent: the page has no such heading",
                "a.rs:2: docs/absent.md: there is no such file"
            ]
        );
    }

    #[test]
    fn a_long_page_is_found_outside_the_reference() {
        let long = "x\n".repeat(PAGE_WORDS_REPORTED + 1);
        assert!(long_page("docs/design/log.md", &long).is_some());
        assert!(long_page("docs/design/log.md", &"x\n".repeat(PAGE_WORDS_REPORTED)).is_none());
        assert!(long_page("docs/reference/metrics.md", &long).is_none());
        assert!(long_page("CHANGELOG.md", &long).is_none());
    }
}
