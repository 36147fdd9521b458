//! Determines which migration step the operator should run next, from the facts of one host.

use super::decide::decide;
use super::facts::{Facts, Seen, names, not_running};
use super::progress::{Expected, expected_server, pending_step};
use super::record::Record;
use super::step::{Advice, Hosts, Refusal, Step};

/// Returns the next steps, or an empty list if all members serve. If this host's next step would be
/// refused, returns that refusal.
pub(crate) fn advice(record: &Record, facts: &Facts) -> Result<Vec<Advice>, Refusal> {
    if record.awaits_undo() || record.is_under_way() {
        return advise_if_allowed(pending_step(record), facts);
    }
    let Expected { server, start_step, others } = expected_server(record, facts);
    if !facts.local(server).runs {
        return advise_if_allowed(start_step, facts);
    }
    let waiting = not_running(others, server);
    if !waiting.is_empty() {
        return Ok(vec![Advice::run(start_step, Hosts::Named(waiting))]);
    }
    let stopped = names(&facts.api_servers, |seen| *seen == Seen::Stopped);
    if !stopped.is_empty() {
        return Ok(vec![Advice::run(Step::StartApiServer, Hosts::Named(stopped))]);
    }
    Ok(Vec::new())
}

/// Advises running `step` on this host, unless the rules would refuse it.
fn advise_if_allowed(step: Step, facts: &Facts) -> Result<Vec<Advice>, Refusal> {
    decide(step, facts).map(|_actions| vec![Advice::run(step, Hosts::This)])
}
