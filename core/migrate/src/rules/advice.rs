//! Finds what the operator runs next, from the facts of one host.

use super::decide::decide;
use super::facts::{Facts, Seen, names, not_running};
use super::progress::{Expected, expected_server, pending_step};
use super::record::Record;
use super::step::{Advice, Hosts, Refusal, Step};

/// The list is empty if all members serve. The error says why the next step would be refused.
pub(crate) fn advice(record: &Record, facts: &Facts) -> Result<Vec<Advice>, Refusal> {
    if record.awaits_undo() || record.is_under_way() {
        return on_this_host(pending_step(record), facts);
    }
    let Expected { server, start_step, others } = expected_server(record, facts);
    if !facts.local(server).runs {
        return on_this_host(start_step, facts);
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

fn on_this_host(step: Step, facts: &Facts) -> Result<Vec<Advice>, Refusal> {
    decide(step, facts).map(|_actions| vec![Advice::run(step, Hosts::This)])
}
