//! `metastore-core delete-set-aside`: deletes the data that a pod has set aside. The images have no
//! shell with which an operator could do that. A running core notices the deletion by itself.

use std::process::ExitCode;

use metastore_core::store::directory::{Aside, Name, lock};
use metastore_domain::Fault;
use metastore_domain::cluster::start::Rejoin;

use crate::cli::admin_call::required_settings;
use crate::cli::execution::run_command;
use crate::cli::output::print_line;

pub(crate) fn execute() -> ExitCode {
    run_command("delete-set-aside", || {
        let settings = required_settings()?;
        let data_dir = &settings.member.data_dir;
        let aside = Aside::of(data_dir);
        let path = aside.path().display();
        if aside.kept_since().is_none() {
            print_line(&format!("{path} contains no data"));
            return Ok(());
        }
        if aside.reason() == Some(Rejoin::Promoted) && !data_dir.join(Name::Identity).exists() {
            return Err(Fault::in_use(format!(
                "{path} is the only data of this pod, and its promotion has not finished; wait \
                 until the pod is ready, or read core's log"
            )));
        }
        // An operator may be reading the data with another core.
        let opened = aside.copies().filter(|copy| copy.join(Name::Lock).exists());
        let _locks = opened.map(|copy| lock(&copy)).collect::<Result<Vec<_>, _>>()?;
        aside.delete_all()?;
        print_line(&format!("deleted {path}"));
        Ok(())
    })
}
