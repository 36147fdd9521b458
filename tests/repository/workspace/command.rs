//! Runs cargo and the scripts of the build.

use std::path::Path;
use std::process::Command;

pub(crate) fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap()
}

/// The standard output of a command. Panics if it fails.
pub(crate) fn output_of(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let [text, errors] = [output.stdout, output.stderr].map(|it| String::from_utf8(it).unwrap());
    assert!(output.status.success(), "{command:?}: {}\n{text}{errors}", output.status);
    text
}

/// Calls a function of `tests/framework/scripts/build.sh`.
pub(crate) fn build_script(call: &str) -> String {
    let script = format!(". tests/framework/scripts/build.sh; {call}");
    output_of(Command::new("bash").current_dir(repository()).args(["-euc", &script]))
}
