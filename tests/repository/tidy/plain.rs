//! Rules for plain Rust (CONTRIBUTING.md#code) that clippy lacks.

use crate::text::{without_comments_and_strings, words};

/// Statements such as `let (a, b) = (x, y);`, which build a tuple only to take it apart.
pub(crate) fn packed_lets(path: &str, source: &str) -> Vec<String> {
    let code = without_comments_and_strings(source);
    let mut found = Vec::new();
    for word in words(&code) {
        if word.text == "let" && is_packed(word.after) {
            let line = line_after(word.before);
            found.push(format!("{path}:{line}: write one `let` for each binding"));
        }
    }
    found
}

/// Closures of several lines whose argument is called `it`.
pub(crate) fn long_closures_over_it(path: &str, source: &str) -> Vec<String> {
    let code = without_comments_and_strings(source);
    let mut found = Vec::new();
    for word in words(&code).filter(|word| word.text == "it") {
        let begins_a_closure = word.before.trim_end_matches("mut ").trim_end_matches('&');
        if begins_a_closure.ends_with('|')
            && word.after.starts_with(['|', ':'])
            && let Some((_, body)) = word.after.split_once('|')
            && up_to(body, &[',', ';']).trim_end().contains('\n')
        {
            let line = line_after(word.before);
            found.push(format!("{path}:{line}: name the argument of this closure"));
        }
    }
    found
}

fn line_after(text: &str) -> usize {
    text.matches('\n').count() + 1
}

/// `statement` begins after `let`. A condition or an `else` makes it a match of several values.
fn is_packed(statement: &str) -> bool {
    let pattern = up_to(statement, &['=', ';']);
    let value = statement.split_at(pattern.len()).1.trim_start_matches('=');
    pattern.trim_start().starts_with(['(', '[']) && is_literal_list(up_to(value, &[';']).trim())
}

/// Whether the whole expression is a tuple or an array with several elements.
fn is_literal_list(expression: &str) -> bool {
    let Some(inner) = expression.strip_prefix(['(', '[']) else { return false };
    let elements = up_to(inner, &[]);
    elements.len() + 1 == inner.len() && up_to(elements, &[',']).len() < elements.len()
}

/// The text before the first of `ends` outside brackets, or before an unmatched closing bracket.
fn up_to<'a>(text: &'a str, ends: &[char]) -> &'a str {
    let mut depth = 0_usize;
    for (at, c) in text.char_indices() {
        let is_closing = [')', ']', '}'].contains(&c);
        if depth == 0 && (is_closing || ends.contains(&c)) {
            return text.split_at(at).0;
        }
        if is_closing {
            depth -= 1;
        } else if ['(', '[', '{'].contains(&c) {
            depth += 1;
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_packed_let_is_found() {
        let bad = [
            "let (a, b) = (1, 2);",
            "let (mut a, b): (Vec<u8>, _) =\n    (f(x, \";\"), |y| { y; });",
            "let [a, b] = [x, y];",
        ];
        for code in bad {
            let found = packed_lets("a.rs", &format!("\n{code}"));
            assert_eq!(found, ["a.rs:2: write one `let` for each binding"], "{code}");
        }
    }

    #[test]
    fn a_let_that_takes_a_value_apart_passes() {
        let good = [
            "let (a, b) = channel(1, 2);",
            "let (a, b) = (x + y).split(1);",
            "let [a, b] = [x, y].map(f);",
            "let pair = (1, 2);",
            "let (Some(a), Some(b)) = (x, y) else { return };",
            "if let (Some(a), 1) = (x, y) { f(); }",
            "// let (a, b) = (1, 2);",
        ];
        for code in good {
            assert_eq!(packed_lets("a.rs", code), [""; 0], "{code}");
        }
    }

    #[test]
    fn it_is_allowed_only_in_a_closure_of_one_line() {
        for code in ["f(|it| {\n it.a });", "let f = |it: &A|\n it.a;", "f(|&it| g(\nit));"] {
            assert_eq!(long_closures_over_it("a.rs", code).len(), 1, "{code}");
        }
        for code in ["f(|it| it.a)\n.b();", "f(\n|it| it.a,\nb)", "f(|member| {\n member })"] {
            assert_eq!(long_closures_over_it("a.rs", code), [""; 0], "{code}");
        }
    }
}
