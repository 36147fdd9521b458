//! Collects the findings of all rules. A finding states what is wrong, at which member, and what to
//! do.

use super::{Facts, Finding, Kind, Severity};
use super::{
    backups, capacity, certificates, clocks, links, probes, set_aside, settings, sidecars, speed,
    standby,
};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Diagnosis {
    /// Causes come before their symptoms, and notices come last.
    pub findings: Vec<Finding>,
    /// Advice about the settings and the machine, one sentence each. It is not urgent.
    pub advice: Vec<String>,
    /// The same content as plain sentences, for the field `warnings` of the report: all
    /// findings except the one about a failing probe, and then the advice.
    pub warnings: Vec<String>,
}

impl Diagnosis {
    /// The kind and the member of each problem, as the labels of the metric.
    pub fn problems(&self) -> Vec<[String; 2]> {
        let problems = self.findings.iter().filter(|finding| finding.is_problem());
        problems.map(|it| [it.kind.to_string(), it.member.clone().unwrap_or_default()]).collect()
    }
}

pub fn diagnose(facts: &Facts<'_>) -> Diagnosis {
    let order = |finding: &Finding| (!finding.is_problem(), finding.kind);
    // `warnings` must not contain the finding about a failing probe, so that is added afterwards.
    let mut findings = findings_except_probe(facts);
    findings.sort_by_key(order);
    let advice = settings::advice(facts);
    let warning = |finding: &Finding| match finding.member.as_deref() {
        Some(member) if member == facts.own_name() => finding.evidence.clone(),
        Some(_) | None => finding.sentence(),
    };
    let warnings = findings.iter().map(warning).chain(advice.iter().cloned()).collect();
    if let Some(finding) = probes::finding(facts) {
        findings.push(finding);
    }
    findings.sort_by_key(order);
    Diagnosis { findings, advice, warnings }
}

fn findings_except_probe(facts: &Facts<'_>) -> Vec<Finding> {
    let by_subject = [
        links::findings(facts),
        speed::findings(facts),
        sidecars::findings(facts),
        clocks::findings(facts),
        certificates::findings(facts),
        capacity::findings(facts),
        standby::findings(facts),
        set_aside::findings(facts),
        backups::findings(facts),
        facts.kubernetes.iter().map(|text| of_kubernetes(text).about(facts.own_name())).collect(),
    ];
    by_subject.concat()
}

fn of_kubernetes(text: &str) -> Finding {
    let advice = "Compare the members with the pods: kubectl get pods.";
    Finding::new(Kind::Kubernetes, "Pods need attention", text, advice).at(Severity::Notice)
}
