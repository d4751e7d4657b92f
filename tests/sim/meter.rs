//! A simulated node whose memory and work are counted.
//!
//! Its resident memory is what its cores have allocated. Its work is a weighted count of
//! allocations, allocated bytes and readings of the clock, and that count moves the clock. A loop
//! that does none of these is not seen.

use m3_config::Config;
use m3_io::sim::{Activity, Meter};
use m3_sim::client::Client;
use m3_sim::session::Session;
use m3_state::settings::Settings;
use m3_testing::heap::{self, Measurement};
use std::cell::Cell;
use std::rc::Rc;

/// About how long an optimized build takes for one unit: an allocation and the use of its block.
const UNIT_NS: u64 = 50;
const BYTES_PER_UNIT: u64 = 128;
/// A loop that works in time slices reads the clock about once in so many units.
const CLOCK_UNITS: u64 = 20;

pub(crate) struct HeapMeter {
    heap: Measurement,
    activity: Cell<Activity>,
    /// The units of the heap's counters that are charged already.
    charged: Cell<u64>,
    /// The work of cores that has not moved the clock yet.
    untimed: Cell<u64>,
    this_poll: Cell<u64>,
    longest_poll: Cell<u64>,
}

impl HeapMeter {
    /// The most units between two yields of a core since the last call.
    pub(crate) fn take_longest_poll(&self) -> u64 {
        self.longest_poll.take()
    }

    /// Charges the allocations since the last call, and `more` units, to the current activity.
    fn charge(&self, more: u64) {
        let usage = self.heap.usage();
        let total = usage.allocations + usage.allocated_bytes / BYTES_PER_UNIT;
        let units = total - self.charged.replace(total) + more;

        if self.activity.get() == Activity::Core {
            self.untimed.update(|sum| sum + units);
            self.this_poll.update(|sum| sum + units);
        }
    }
}

impl Meter for HeapMeter {
    fn switch(&self, activity: Activity) -> Activity {
        self.charge(0);
        heap::set_counting(activity != Activity::Outside);
        self.activity.replace(activity)
    }

    fn end_poll(&self) {
        self.longest_poll.update(|longest| longest.max(self.this_poll.take()));
    }

    fn read_clock(&self) -> u64 {
        self.charge(CLOCK_UNITS);
        self.untimed.take() * UNIT_NS
    }

    fn resident_bytes(&self) -> u64 {
        self.heap.usage().retained_bytes
    }
}

/// Runs `script` against a new node, which flushes as a real one with this `config` does.
pub(crate) fn run_metered<T: 'static>(
    cores: usize,
    config: &Config,
    script: impl AsyncFnOnce(Client, &HeapMeter) -> T + 'static,
) -> T {
    let meter = Rc::new(HeapMeter {
        heap: Measurement::start(),
        activity: Cell::new(Activity::Outside),
        charged: Cell::default(),
        untimed: Cell::default(),
        this_poll: Cell::default(),
        longest_poll: Cell::default(),
    });
    let result = Rc::new(Cell::new(None));

    let was_counting = heap::set_counting(false);
    Session::with(1, |session| {
        session.world().set_meter(Rc::clone(&meter) as Rc<dyn Meter>);
        let settings = session.settings_mut();
        let Config { data_dir, http_listen, metrics_listen, exposure, .. } =
            settings.config.clone();
        let config = Config { data_dir, http_listen, metrics_listen, exposure, ..config.clone() };
        *settings = Settings::from_config(&config).expect("the configuration is valid");
        // The default depends on the machine's CPUs.
        settings.segment_bytes = 4 << 20;

        let result = Rc::clone(&result);
        session.run(cores, |client| async move { result.set(Some(script(client, &meter).await)) });
    });
    heap::set_counting(was_counting);

    result.take().expect("the script has ended")
}
