//! The lifecycle of a host's program: its start, its cores, and its exit.

use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Poll, Waker};

use super::executor::TaskLocation;
use super::{Crash, End, Host, HostId, Net, NodeEnded, PANIC, World};
use crate::CoreId;

/// One run of a program.
#[derive(Debug)]
pub(super) struct Incarnation {
    /// The cores whose body has not ended.
    left: Cell<usize>,
    end: RefCell<Option<End>>,
}

/// A program that was started.
#[derive(Debug)]
pub(crate) struct Program {
    world: Rc<World>,
    incarnation: Rc<Incarnation>,
}

impl Program {
    /// Runs the world until the program has ended.
    ///
    /// # Panics
    /// With [`NodeEnded`] if it did not return by itself.
    pub(crate) fn join(self) {
        loop {
            if self.incarnation.end.borrow().is_none() {
                self.world.end_due();
            }
            match &*self.incarnation.end.borrow() {
                None => {}
                Some(End::Returned) => return,
                Some(_) => resume_unwind(Box::new(NodeEnded)),
            }
            self.world.turn();
        }
    }
}

impl World {
    /// Starts a program on `cores` cores of the current machine.
    pub(crate) fn start_cores<F>(self: &Rc<Self>, cores: usize, body: &F) -> Program
    where
        F: Fn(CoreId) -> Pin<Box<dyn Future<Output = ()>>>,
    {
        let host = self.here();
        assert!(!host.is_running(), "{host:?} runs a program already");

        let incarnation = Rc::new(Incarnation { left: Cell::new(cores), end: RefCell::default() });
        host.crash.set(None);
        host.signalled.set(false);
        Net::power_on(self, host.id);

        for core in (0..=u16::MAX).map(CoreId).take(cores) {
            let running = body(core);
            let incarnation = Rc::clone(&incarnation);
            let root = async move {
                running.await;
                incarnation.left.set(incarnation.left.get() - 1);
            };
            self.executor.spawn(TaskLocation { host: host.id, core: Some(core) }, Box::pin(root));
        }

        *host.running.borrow_mut() = Some(Rc::clone(&incarnation));
        Program { world: Rc::clone(self), incarnation }
    }

    /// Starts a program with one core on `host`. It ends with `work`.
    pub fn start_program(self: &Rc<Self>, host: HostId, work: impl Future<Output = ()> + 'static) {
        let work = RefCell::new(Some(work));
        let body = |_: CoreId| -> Pin<Box<dyn Future<Output = ()>>> {
            Box::pin(work.take().expect("one core takes it"))
        };
        self.on(host, || self.start_cores(1, &body));
    }

    /// Waits until no program runs on `host`. Returns how the last one ended.
    pub async fn ended(self: Rc<Self>, host: HostId) -> End {
        poll_fn(|cx| {
            let host = self.host(host);
            if !host.is_running() {
                return Poll::Ready(host.end());
            }
            host.ended.borrow_mut().push(cx.waker().clone());
            Poll::Pending
        })
        .await
    }

    /// Ends the programs whose cores have ended or that are to crash.
    pub(super) fn end_due(&self) {
        for host in &self.hosts {
            let Some(incarnation) = host.running.borrow().clone() else { continue };
            if incarnation.left.get() == 0 {
                self.end_program(host, End::Returned);
            } else if let Some(how) = host.crash.take() {
                self.end_program(host, End::Crashed(how));
            }
        }
    }

    /// Advances the simulation by one poll of a task, or to the next timer. A panic on a simulated
    /// core ends that machine's program; any other panic fails the test.
    pub(super) fn turn(&self) {
        let Err(payload) = catch_unwind(AssertUnwindSafe(|| self.step())) else { return };
        match self.executor.leave() {
            Some(TaskLocation { host, core: Some(_) }) => {
                let text = PANIC.with_borrow_mut(Option::take).unwrap_or_default();
                self.end_program(self.host(host), End::Panicked(text));
            }
            _ => {
                self.hosts.iter().for_each(|host| self.take_down(host));
                resume_unwind(payload);
            }
        }
    }

    fn end_program(&self, host: &Host, end: End) {
        let is_cut = end == End::Crashed(Crash::Power);
        if is_cut {
            self.net().borrow_mut().power_off(host.id);
        }

        self.take_down(host);
        if is_cut {
            host.disk.borrow_mut().cut(&mut self.rng.borrow_mut());
        }
        if let Some(incarnation) = host.running.take() {
            *incarnation.end.borrow_mut() = Some(end.clone());
        }

        *host.end.borrow_mut() = end;
        let waiting = std::mem::take(&mut *host.ended.borrow_mut());
        waiting.into_iter().for_each(Waker::wake);
    }

    /// Does what the end of a process does: tasks, connections, listeners and locks go away.
    fn take_down(&self, host: &Host) {
        self.executor.end_program(host.id);
        Net::reset(self, host.id);
        host.threads.reset();
        host.disk.borrow_mut().unlock_all();
    }
}
