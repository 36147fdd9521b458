//! `metastore-core root-password`: sets a new password for the user root through the admin socket.
//! No old password is required: the permission to open that socket proves that the caller operates
//! this member.

use std::fs::File;
use std::io::{IsTerminal, Write, stderr, stdin};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use bytes::Bytes;
use metastore_core::api::auth::new_hash;
use metastore_messages::admin::SetRootPasswordRequest;
use metastore_settings::{PASSWORD_BYTES_MAX, invisible_in_password, read_password};

use crate::cli::admin_call::{self, settings};
use crate::cli::execution::warn;
use crate::cli::output::{EX_USAGE, print_line};

/// Longer than core waits for consensus with the default election timeout.
const DEADLINE: Duration = Duration::from_secs(30);
/// sysexits.h: core does not run, or cannot change the password now.
const EX_UNAVAILABLE: u8 = 69;

struct Failure {
    exit_code: u8,
    why: String,
}

pub(crate) fn execute(file: Option<&Path>) -> ExitCode {
    match set_password(file) {
        Ok(()) => {
            print_line("root has the new password, and its tokens have ended");
            ExitCode::SUCCESS
        }
        Err(Failure { exit_code, why }) => {
            // A closed stream does not change the exit code.
            drop(writeln!(stderr(), "metastore-core root-password: {why}"));
            ExitCode::from(exit_code)
        }
    }
}

fn set_password(file: Option<&Path>) -> Result<(), Failure> {
    let why = "the settings are wrong; run this with the environment of core";
    let settings =
        settings().ok_or_else(|| Failure { exit_code: EX_USAGE, why: why.to_owned() })?;
    let hash = read_and_hash(file, settings.auth.bcrypt_cost).map_err(|why| Failure {
        exit_code: EX_USAGE,
        why: format!("{why}; pipe the password in, or name its file with --file"),
    })?;
    let socket = &settings.admin.socket;
    let result = admin_call::call(socket, DEADLINE, async |mut client| {
        client.set_root_password(SetRootPasswordRequest { hash }).await
    });
    result
        .map(drop)
        .map_err(|error| Failure { exit_code: EX_UNAVAILABLE, why: error.into_message(socket) })
}

/// Reads the password from `file` or from standard input, and returns its bcrypt hash.
fn read_and_hash(file: Option<&Path>, cost: u32) -> Result<Bytes, String> {
    let password = match file {
        Some(path) => {
            let file = File::open(path).map_err(|it| format!("{}: {it}", path.display()))?;
            read_password(file, PASSWORD_BYTES_MAX)
        }
        None if stdin().is_terminal() => Err("a terminal would show the password".to_owned()),
        None => read_password(stdin(), PASSWORD_BYTES_MAX),
    }?;
    // A password with invisible characters gets a warning, but is used as it is.
    warn("root-password", invisible_in_password(&password).as_slice());
    new_hash(password.expose(), cost).ok_or_else(|| format!("bcrypt refuses the cost {cost}"))
}
