//! The script with which a shell completes a program's commands, and etcd's flags.

use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgAction, Command, ValueHint};
use clap_complete::Shell;

use super::help;
use super::variable::Kind;

/// Generates the completion script for `shell`. `command` defines the program's own arguments and
/// must have the subcommand `validate`. etcd's flags are added to both.
pub fn completions(shell: Shell, command: Command, program: &str) -> String {
    let flags = || {
        help::flags().map(|flag| {
            let arg = Arg::new(flag.name).long(flag.name).help(flag.summary);
            match flag.kind {
                kind if kind.is_switch() => arg.action(ArgAction::SetTrue),
                Kind::Path => arg.value_hint(ValueHint::AnyPath),
                Kind::Choice(names) => arg.value_parser(PossibleValuesParser::new(names)),
                _ => arg.value_hint(ValueHint::Other),
            }
        })
    };
    let mut command = command.args(flags()).mut_subcommand("validate", |it| it.args(flags()));
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, program, &mut script);
    String::from_utf8_lossy(&script).into_owned()
}
