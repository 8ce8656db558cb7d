//! Runs the nodes as child processes, until the demo is stopped.
use super::links::Links;
use super::member::{self, Member};
use super::plan::NodePlan;
use super::slow_traces::SlowTraces;
use super::{DemoError, DemoOptions, Mode, banner, for_test};
use crate::faults::Control;
use futures::future::join_all;
use std::path::Path;
use std::rc::Rc;
use tokio::signal::unix::{SignalKind, signal};
use troupe_actors::runtime::open_files;
use troupe_config::Config;
use troupe_node::boot::shutdown_signal;

/// The running nodes.
pub(super) struct Demo<'a> {
    options: &'a DemoOptions,
    mode: Mode,
    certs: Option<&'a Path>,
    pub members: Rc<[Member]>,
    pub traces: Rc<SlowTraces>,
    /// Set if the demo offers faults.
    pub control: Option<Rc<Control>>,
}

pub(super) fn run(
    (options, mode): (&DemoOptions, Mode),
    plans: Vec<NodePlan>,
    links: Links,
    certs: Option<&Path>,
) -> Result<(), DemoError> {
    // The links take two sockets for each connection between nodes.
    open_files::raise_limit(1);
    let first = plans[0].config.clone();
    let members = plans.into_iter().map(|plan| Member::new(plan, mode.logs_to_terminal));
    let members: Rc<[Member]> = members.collect::<Result<_, _>>()?;
    let files = (certs.map(Path::to_owned), options.control_file.clone());
    let traces = Rc::<SlowTraces>::default();
    let to_save = mode.is_for_test.then(|| traces.clone());
    let control = mode.has_faults.then(|| Control::new(members.clone(), links, files, to_save));
    let demo = Demo { options, mode, certs, members, traces, control };
    actix_rt::System::new().block_on(async {
        // In this order, the signal handlers exist before the first node does.
        let result = tokio::select! {
            biased;
            () = shutdown_signal() => Ok(()),
            result = for_test::until_finished(&demo), if mode.is_for_test => result,
            result = demo.serve(&first) => result,
        };
        demo.stop().await;
        result
    })
}

impl Demo<'_> {
    /// Starts the nodes, and watches them. Returns only if they fail to start.
    async fn serve(&self, first: &Config) -> Result<(), DemoError> {
        // One at a time, so that ids are assigned in order.
        for member in self.members.iter() {
            let started = match &self.control {
                Some(control) => control.launch(member),
                None => member.start(None),
            };
            started.map_err(|it| DemoError::Node { node: member.number, why: it.to_string() })?;
            member.until_listening(self.certs).await?;
        }
        if let Some(path) = &self.options.control_file {
            member::write_control_file(path, &self.members)?;
        }
        let urls = Vec::from_iter(self.members.iter().map(|it| it.url.clone()));
        banner::until_ready(&urls, self.certs).await?;
        if self.mode.is_for_test {
            troupe_terminal::output::write_line(&member::describe(&self.members))?;
        } else {
            self.greet(&urls, first);
        }
        match &self.control {
            // The control sees to the nodes that exit.
            Some(control) => undo_on_signal(control).await,
            None => drop(join_all(self.members.iter().map(report_exit)).await),
        }
        std::future::pending().await
    }

    fn greet(&self, urls: &[String], first: &Config) {
        let log = self.members[0].log.as_ref();
        let folder = log.and_then(|log| log.parent()?.parent());
        banner::print((urls, self.mode.has_faults), first, folder, self.certs);
        if !self.mode.logs_to_terminal {
            println!("Kill a node:");
            for (pid, number) in self.members.iter().filter_map(|it| Some((it.pid()?, it.number))) {
                println!("  kill -9 {pid}   (node {number})");
            }
        }
    }

    async fn stop(&self) {
        if let Some(control) = &self.control {
            if self.options.keep.is_some() {
                control.end_crashes().await;
            }
            control.close();
        }
        // Nothing is gained by handing over the leaders of data that is about to be deleted.
        if self.options.keep.is_some() {
            tokio::select! {
                _ = join_all(self.members.iter().map(Member::stop)) => {}
                () = shutdown_signal() => {}
            }
        }
        join_all(self.members.iter().map(Member::kill)).await;
    }
}

/// With TLS, a node that has restarted without a majority admits nobody who could undo the faults.
async fn undo_on_signal(control: &Rc<Control>) {
    let Ok(mut signals) = signal(SignalKind::user_defined1()) else { return };
    while signals.recv().await.is_some() {
        control.end_all().await;
    }
}

async fn report_exit(member: &Member) {
    loop {
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        if let Some(status) = member.exit() {
            eprintln!("node {} exited: {status}", member.number);
            return eprintln!("  restart it with: {}", member.command().join(" "));
        }
    }
}
