use proptest::prelude::*;

use super::*;

/// The value of each assignment, or the reason of its refusal, with the number of its line.
fn read(content: &str) -> Vec<(usize, Result<String, String>)> {
    let of = |line| match line {
        Line::Assignment { raw, .. } => value(raw),
        Line::Refused { refusal, .. } => Err(refusal),
    };
    lines(content).map(|(number, line)| (number, of(line).map_err(|it| it.reason))).collect()
}

#[test]
fn what_all_tools_agree_on_is_accepted() {
    for (line, expected) in [
        ("A=a", "a"),
        (" export\t A = a ", "a"),
        ("A=/srv/store  # on the SSD", "/srv/store"),
        ("A=a\t#it's $5 \\", "a"),
        ("A=a\u{a0}# b", "a"),
        ("A= # none", ""),
        ("A=a#b", "a#b"),
        ("A=\"/srv/my store\"  # \"quoted\"", "/srv/my store"),
        ("A='a # b' # c", "a # b"),
        (r#"A='$HOME ~ \ " `x`'"#, r#"$HOME ~ \ " `x`"#),
        (r#"A="\$a \"b\" \\ it's""#, r#"$a "b" \ it's"#),
        ("A=8 GiB", "8 GiB"),
        ("A=Put=1, client:read=2MiB", "Put=1, client:read=2MiB"),
        ("A=/srv/a~b/5$/r&d (old)", "/srv/a~b/5$/r&d (old)"),
        ("\u{feff}A=http://[::1]:1/", "http://[::1]:1/"),
    ] {
        assert_eq!(read(line), [(1, Ok(expected.to_owned()))], "{line}");
    }
    assert_eq!(read("#!/bin/sh\n; a comment\n\n \t\nexport A B\n\u{c}\n"), []);
}

#[test]
fn what_tools_read_differently_is_refused() {
    for (lines, reason) in [
        (&["A=~/a", "A=$HOME/a", "A=/a/${B}", "A=\"$B\"", "A=$(pwd)", "A=`pwd`"][..], "expanded"),
        (&["A={{ name }}", "A=\"{{ name }}\"", "A=$'a'"], "expanded"),
        (&["A=\"a", "A='a", "A=\"a'", r#"A="a\""#], "not closed"),
        (&["A=\"a\"b", "A='a''b'", "A=\"a\"# b", "A=\"a\";", "A='a' B='b'"], "behind the closing"),
        (&["A=a\"", "A=/a/'b c'"], "quote inside"),
        (&["A=“a”"], "typographic"),
        (&[r"A=a\ b", r#"A="a\n""#, r"A=C:\data"], "backslash"),
        (&["A=a METASTORE_B=b"], "second assignment"),
        (&["A=a;", "A=a ; b", "A=a // b", "A=#a", "A=a# b"], "comment or a command"),
        (&["A=<name>", "A=a && b", "A==a", "A=(a b)"], "operator"),
        (&["--a=b", "A: b", "[Service]", "set A=b", "A+=b", "=b", "export A /b"], "assignment"),
        (&["# a\u{2028}A=b", "# a\u{85}A=b"], "line break"),
    ] {
        for line in lines {
            let found = read(line);
            assert!(
                matches!(&found[..], [(1, Err(it))] if it.contains(reason)),
                "{line}: {found:?}"
            );
        }
    }
}

#[test]
fn each_line_end_counts_once() {
    let numbers: Vec<_> = read("# a\rA=1\r\nB=2\n\rC=3\r").into_iter().map(|it| it.0).collect();
    assert_eq!(numbers, [2, 3, 5]);
}

#[test]
fn a_value_of_several_lines_is_one_error() {
    for list in ["a=1,\\\n b=2, \\\n c=3", "\"a=1,\n b=2,\n c=3\"", "'a=1,\nb=2\n"] {
        let found = read(&format!("A={list}\nMETASTORE_B=b"));
        assert!(found[0].1.as_ref().is_err_and(|it| it.ends_with("must be on one line")), "{list}");
        assert_eq!(found[1..], [(4, Ok("b".to_owned()))], "{list}");
    }
}

#[test]
fn a_word_for_a_shell_means_the_text_itself() {
    assert_eq!(value(&quoted("/srv/store  # on the SSD")).unwrap(), "/srv/store  # on the SSD");
    assert_eq!(quoted("it's $5"), r#""it's \$5""#);
}

proptest! {
    #[test]
    fn every_text_can_be_written(text in r#"[a '"$`\\#~;]{0,12}"#) {
        prop_assert_eq!(read(&format!("A={} # c", quoted(&text))), [(1, Ok(text))]);
    }
}
