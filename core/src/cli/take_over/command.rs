//! Runs `take-over`, which makes a standby writable in place of the cluster that it copies, its
//! source. The command checks and saves the source, asks the running core to begin, and polls until
//! the end.
//!
//! An attempt first *fences* the source, so that the source accepts no more writes. It then ends as
//! finished, or is undone. Core records its progress in *notes*, which the command prints.
//!
//! The doc comments of the arguments are the text of `--help`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;
use metastore_domain::Fault;
use metastore_messages::admin::take_over_client::TakeOverClient;
use metastore_messages::admin::take_over_state::Phase;
use metastore_messages::admin::{self as pb, TakeOverState};
use metastore_messages::words;
use metastore_settings::{Settings, escape_unprintable};
use tonic::transport::Channel;
use tonic::{Response, Status};

use super::{save, text};
use crate::cli::admin_call;
use crate::cli::execution::{print_error, replace_data_dir_variable, run_command};
use crate::cli::output::print_line;

const NAME: &str = "take-over";
/// The timeout is long because a check reads all data of both the standby and the source.
const CALL_TIMEOUT: Duration = Duration::from_secs(3600);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The command stops waiting if the source is not fenced after this time. Core continues the
/// attempt.
const FENCING_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, PartialEq, Eq, Args)]
#[command(after_help = "Exit code: 0 if it has worked or would work, 64 for a wrong argument or \
                        setting, 69 if it is refused, undone or unfinished, 74 if saving fails.")]
pub(crate) struct TakeOver {
    /// Only report whether it would work, what it would do to the source, and what to fix first
    #[arg(long, conflicts_with_all = ["cluster_id", "save_to"])]
    check: bool,
    /// The source's cluster id, as a confirmation; --check prints it
    #[arg(long, value_name = "ID", required_unless_present = "check")]
    cluster_id: Option<String>,
    /// The directory in which the source's snapshot and members are saved first; required for etcd
    #[arg(long, value_name = "DIR")]
    save_to: Option<PathBuf>,
}

impl TakeOver {
    pub(crate) fn execute(self) -> ExitCode {
        run_command(NAME, || {
            let settings = admin_call::required_settings()?;
            // clap ensures that the cluster id is missing exactly if `--check` is given.
            match self.cluster_id {
                Some(id) => take_over(&settings, &id, self.save_to.as_deref()),
                None => check(&settings),
            }
        })
    }
}

fn check(settings: &Settings) -> Result<(), Fault> {
    let state = fetch_state(settings)?;
    match state.phase() {
        Phase::Finished => print_line(&text::finished(&state)),
        Phase::Fencing | Phase::Settling => {
            print_notes(&state, count_outdated_notes(&state));
            return Err(Fault::unavailable(
                "a take-over is under way; to wait for it, omit --check",
            ));
        }
        Phase::Unspecified | Phase::Undone => {
            print_last_attempt(&state);
            let plan = fetch_plan(settings, pb::CheckTakeOverRequest { is_thorough: true })?;
            print_line(&text::plan(&plan));
            print_findings(&plan);
            refuse_obstacles(&plan)?;
            print_line(&text::invitation(&plan));
        }
    }
    Ok(())
}

fn take_over(settings: &Settings, id: &str, directory: Option<&Path>) -> Result<(), Fault> {
    let before = fetch_state(settings)?;
    let needs_new_attempt = matches!(before.phase(), Phase::Unspecified | Phase::Undone);
    let notes_to_skip = if needs_new_attempt { 0 } else { count_outdated_notes(&before) };
    let state = if needs_new_attempt {
        print_last_attempt(&before);
        begin(settings, id, directory)
            .or_else(|fault| join_concurrent_attempt(settings, &before, fault))?
    } else {
        before
    };
    check_cluster_id(id, state.source_cluster_id)?;
    wait(settings, state, notes_to_skip)
}

/// Only the newest note describes what an attempt is doing now. Returns the number of the others.
fn count_outdated_notes(state: &TakeOverState) -> usize {
    state.notes.len().saturating_sub(1)
}

/// Handles a `fault` of [`begin`], each step of which can fail because another command has begun an
/// attempt meanwhile. Returns the state of that attempt, or `fault` if there is no attempt after
/// the one in `before`.
fn join_concurrent_attempt(
    settings: &Settings,
    before: &TakeOverState,
    fault: Fault,
) -> Result<TakeOverState, Fault> {
    match fetch_state(settings) {
        Ok(state) if state.attempt > before.attempt => {
            print_error(NAME, &format!("warning: {fault}"));
            print_line("a take-over has begun meanwhile, so this command reports its result");
            Ok(state)
        }
        Ok(_) | Err(_) => Err(fault),
    }
}

/// Checks and saves the source, and begins an attempt.
fn begin(settings: &Settings, id: &str, directory: Option<&Path>) -> Result<TakeOverState, Fault> {
    let plan = fetch_plan(settings, pb::CheckTakeOverRequest { is_thorough: false })?;
    check_cluster_id(id, plan.source_cluster_id)?;
    refuse_obstacles(&plan)?;
    if directory.is_none() && !plan.is_metastore {
        return Err(Fault::setting(
            "the source is etcd, which loses its members, so nothing was changed; add --save-to DIR",
        ));
    }
    plan.warnings.iter().for_each(|it| print_line(&format!("warning about the source: {it}")));
    print_findings(&plan);
    // If an earlier attempt has fenced the source, that attempt has also saved it.
    if !plan.is_fenced
        && let Some(directory) = directory
    {
        let saved = save::save(settings, &plan, directory);
        print_line(&saved.map_err(|it| replace_data_dir_variable(it, "--save-to"))?);
    }
    print_line("comparing the standby with its source");
    let request = pb::BeginTakeOverRequest { source_cluster_id: plan.source_cluster_id };
    call(settings, async |mut client| client.begin(request).await)
}

/// Polls core until the attempt ends, and prints each new note. The first `notes_to_skip` notes
/// are skipped.
fn wait(
    settings: &Settings,
    mut state: TakeOverState,
    mut notes_to_skip: usize,
) -> Result<(), Fault> {
    let fencing_deadline = Instant::now() + FENCING_TIMEOUT;
    let report_unfinished = |why: &str| {
        print_error(NAME, why);
        Fault::unavailable(
            "the take-over has not finished; the standby continues it as soon as it has a leader, so \
             run the command again; until then, the source may refuse writes",
        )
    };
    loop {
        print_notes(&state, notes_to_skip);
        notes_to_skip = state.notes.len();
        match state.phase() {
            Phase::Finished => break,
            // Core stops reporting a successful attempt when the cluster becomes a standby again.
            Phase::Unspecified => {
                return Err(Fault::unavailable("this cluster has handed over again"));
            }
            Phase::Undone => {
                print_error(NAME, &format!("the take-over was undone: {}", state.cause));
                return Err(Fault::unavailable(text::undone(&state)));
            }
            Phase::Fencing if Instant::now() > fencing_deadline => {
                return Err(report_unfinished(
                    "writes are still held; the leader's log gives the reason",
                ));
            }
            Phase::Fencing | Phase::Settling => std::thread::sleep(POLL_INTERVAL),
        }
        state = fetch_state(settings).map_err(|fault| report_unfinished(&fault.to_string()))?;
    }
    print_line(&text::finished(&state));
    Ok(())
}

fn print_last_attempt(state: &TakeOverState) {
    if state.phase() == Phase::Undone {
        print_line(&format!("The last attempt was undone: {}.", state.cause));
    }
}

fn print_findings(plan: &pb::TakeOverPlan) {
    if let Some(seconds) = plan.quiet_seconds {
        let time = words::counted(seconds, "second", "seconds");
        print_line(&format!(
            "No client was seen to write to the source directly in the last {time}."
        ));
    }
    plan.other_warnings.iter().for_each(|it| print_line(&format!("warning: {it}")));
}

fn print_notes(state: &TakeOverState, notes_to_skip: usize) {
    state.notes.iter().skip(notes_to_skip).for_each(|note| print_line(&escape_unprintable(note)));
}

/// Checks that the operator has given the source's cluster id. Both notations are accepted, because
/// etcdctl prints the id in decimal, and etcd's log prints it in hexadecimal.
fn check_cluster_id(given: &str, id: u64) -> Result<(), Fault> {
    let hexadecimal = u64::from_str_radix(given.trim_start_matches("0x"), 16);
    if hexadecimal == Ok(id) || given.parse() == Ok(id) {
        return Ok(());
    }
    Err(Fault::setting(
        "--cluster-id is not the id of this standby's source, so nothing was changed; run \
         `metastore-core take-over --check`, and verify that it names the right cluster",
    ))
}

fn refuse_obstacles(plan: &pb::TakeOverPlan) -> Result<(), Fault> {
    plan.obstacles.iter().for_each(|obstacle| print_error(NAME, obstacle));
    let refusal = || Fault::unavailable("the take-over cannot begin, and nothing was changed");
    if plan.obstacles.is_empty() { Ok(()) } else { Err(refusal()) }
}

fn fetch_state(settings: &Settings) -> Result<TakeOverState, Fault> {
    call(settings, async |mut client| client.state(pb::TakeOverStateRequest {}).await)
}

fn fetch_plan(
    settings: &Settings,
    request: pb::CheckTakeOverRequest,
) -> Result<pb::TakeOverPlan, Fault> {
    call(settings, async |mut client| client.check(request).await)
}

fn call<T>(
    settings: &Settings,
    send: impl AsyncFnOnce(TakeOverClient<Channel>) -> Result<Response<T>, Status>,
) -> Result<T, Fault> {
    let socket = &settings.admin.socket;
    let called = admin_call::call_service(socket, CALL_TIMEOUT, |it| send(TakeOverClient::new(it)));
    called.map_err(|error| Fault::unavailable(error.into_message(socket)))
}
