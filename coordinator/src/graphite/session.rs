//! What the fetches and searches of one Graphite request share: deadline, memory, notes and errors.

use crate::CoordinatorError;
use crate::fetch::{Fetcher, ReadContext};
use crate::read_permit::ReadPermit;
use crate::request::{FetchOptions, GraphiteRequest, Notes};
use m3_dbnode::query_memory::{QueryMemory, Reservation};
use m3_dbnode::turn::QueryTurn;
use m3_graphite::{Error, Result};
use m3_io::time;
use m3_metric::fetch::StorageRestriction;
use std::cell::{Cell, RefCell};
use std::sync::Arc;

/// A reservation of this size is first checked against the memory of the process.
const LARGE_BYTES: u64 = 1 << 20;

pub(super) struct Session<'a> {
    pub fetcher: &'a Fetcher,
    pub request: &'a GraphiteRequest,
    permit: ReadPermit,
    pub memory: Arc<QueryMemory>,
    /// The memory on this core, and how many bytes of it are in use.
    held: RefCell<(Reservation, u64)>,
    /// Tells when the time slice is over. It is ended at once, since the next step of the request
    /// may be a fetch, which needs a turn on this core too.
    turn: Cell<Option<QueryTurn>>,
    notes: RefCell<Notes>,
    /// The cause of [`Error::Storage`].
    failure: Cell<Option<CoordinatorError>>,
}

impl<'a> Session<'a> {
    pub(super) async fn begin(
        fetcher: &'a Fetcher,
        request: &'a GraphiteRequest,
        permit: ReadPermit,
    ) -> Self {
        let memory = fetcher.memory(&request.fetch);
        let mut turn = fetcher.node.turns().begin_for(memory.owner()).await;
        turn.end();

        let held = RefCell::new((memory.hold(), 0));
        let turn = Cell::new(Some(turn));
        Self {
            fetcher,
            request,
            permit,
            memory,
            held,
            turn,
            notes: RefCell::default(),
            failure: Cell::default(),
        }
    }

    pub(super) fn finish<T>(
        self,
        result: Result<T>,
    ) -> std::result::Result<(T, Notes), CoordinatorError> {
        match (result, self.failure.take()) {
            (Ok(value), _) => Ok((value, self.notes.take())),
            (Err(Error::Storage), Some(cause)) => Err(cause),
            (Err(error), _) => Err(CoordinatorError::Graphite(error)),
        }
    }

    /// Keeps `cause` for [`Self::finish`].
    pub(super) fn fail(&self, cause: impl Into<CoordinatorError>) -> Error {
        self.failure.set(Some(cause.into()));
        Error::Storage
    }

    pub(super) fn note(&self, notes: Notes) {
        self.notes.borrow_mut().append(notes);
    }

    /// The options of a read from these namespaces, in the time that is left.
    pub(super) fn options(&self, storage: &[StorageRestriction]) -> FetchOptions {
        FetchOptions {
            storage: storage.to_vec(),
            timeout: self.permit.deadline().since(time::now()),
            is_for_graphite: true,
            ..self.request.fetch.clone()
        }
    }

    pub(super) fn context<'f>(&self, fetch: &'f FetchOptions) -> ReadContext<'f> {
        let memory = Arc::clone(&self.memory);
        ReadContext { memory, ..self.fetcher.context(fetch, self.permit) }
    }

    pub(super) fn reserve(&self, bytes: usize) -> Result<()> {
        let (reservation, used) = &mut *self.held.borrow_mut();
        // Far more than any machine has, and small enough for sums.
        let bytes = (bytes as u64).min(1 << 50);
        let mut grown = reservation.grow_to(*used + bytes).map_err(CoordinatorError::from);
        if grown.is_ok() && bytes >= LARGE_BYTES {
            let admitted = self.fetcher.shared.storage.memory.admit_response(bytes);
            grown = admitted.map(drop).map_err(CoordinatorError::from);
        }
        if let Err(cause) = grown {
            reservation.shrink_to(*used);
            return Err(self.fail(cause));
        }

        *used += bytes;
        Ok(())
    }

    pub(super) fn release(&self, bytes: usize) {
        let (reservation, used) = &mut *self.held.borrow_mut();
        *used = used.saturating_sub(bytes as u64);
        reservation.shrink_to(*used);
    }

    /// Lets other tasks run if the time slice is used up.
    pub(super) async fn yield_now(&self) -> Result<()> {
        let Some(mut turn) = self.turn.take() else { return Ok(()) };
        if !turn.is_over() {
            self.turn.set(Some(turn));
            return Ok(());
        }

        turn.give_way().await;
        self.turn.set(Some(turn));
        if time::now() > self.permit.deadline() {
            return Err(self.fail(CoordinatorError::Timeout));
        }
        self.fetcher.shared.storage.memory.admit_query().map_err(|cause| self.fail(cause))
    }
}
