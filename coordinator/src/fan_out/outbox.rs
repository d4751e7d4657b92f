//! Sends the fragments that a core has ready at the same time in one message to each other core.
//! Waking a core costs more than a small fragment does (decision 0057).
//!
//! Invariant: the task that made a request owns it until it is in a core's inbox. So canceling a
//! query drops its unsent requests, and no task waits for room in an inbox on behalf of another
//! task.

use crate::message::Message;
use m3_dbnode::request::{CoreRequest, EvaluateFragment};
use m3_io::mesh::{NotSent, Port};
use m3_io::{CoreId, Gone, yield_now};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

type FragmentRequest = CoreRequest<EvaluateFragment>;
/// The requests of one fragment that have yet to be sent.
type Unsent = RefCell<Vec<(CoreId, FragmentRequest)>>;

#[derive(Default)]
pub(crate) struct FragmentOutbox {
    waiting: RefCell<Vec<Weak<Unsent>>>,
}

impl FragmentOutbox {
    /// Sends other cores their `requests` to evaluate a part of a query. It yields first, so that
    /// the requests of other tasks on this core can go in the same messages.
    pub(super) async fn send(
        &self,
        port: &Port<Message>,
        requests: Vec<(CoreId, FragmentRequest)>,
    ) -> Result<(), Gone> {
        let own = Rc::new(RefCell::new(requests));
        self.waiting.borrow_mut().push(Rc::downgrade(&own));
        yield_now().await;
        self.send_waiting(port);

        for (core, request) in own.take() {
            port.send(core, Message::Fragments(vec![request])).await?;
        }
        Ok(())
    }

    /// Sends the requests of all waiting tasks, in one message per core. If an inbox is full, its
    /// requests are returned to their tasks, which send them separately.
    fn send_waiting(&self, port: &Port<Message>) {
        let waiting = Vec::from_iter(self.waiting.take().iter().filter_map(Weak::upgrade));
        if waiting.len() < 2 {
            return;
        }

        let mut by_core: BTreeMap<CoreId, (Vec<&Unsent>, Vec<FragmentRequest>)> = BTreeMap::new();
        for sender in &waiting {
            for (core, request) in sender.take() {
                let (senders, requests) = by_core.entry(core).or_default();
                senders.push(sender);
                requests.push(request);
            }
        }

        for (core, (senders, requests)) in by_core {
            let Err(unsent) = port.try_send(core, Message::Fragments(requests)) else { continue };
            let (NotSent::Full(message) | NotSent::Gone(message)) = unsent;
            let Message::Fragments(requests) = message else { unreachable!("it was just made") };
            for (sender, request) in senders.into_iter().zip(requests) {
                sender.borrow_mut().push((core, request));
            }
        }
    }
}
