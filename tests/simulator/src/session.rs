//! A node for scripted tests: it runs on one disk without faults, one incarnation per script.
//!
//! It is for tests that follow fixed steps rather than search with seeds: a request, its response,
//! and the state of the node afterwards.

use crate::client::Client;
use crate::{run_node, settings};
use m3_io::sim::{End, Rng, World};
use m3_io::time;
use m3_state::settings::Settings;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// A disk, and the node that runs on it from time to time.
pub struct Session {
    seed: u64,
    world: Rc<World>,
    settings: Settings,
}

impl Session {
    /// Runs `inside` with an empty disk; `seed` determines the world and the node's settings.
    pub fn with<T>(seed: u64, inside: impl FnOnce(&mut Self) -> T) -> T {
        let world = World::new(seed);
        let mut rng = Rng::new(seed);
        world.enter(|| {
            let settings = settings(&mut rng);
            inside(&mut Self { seed, world: Rc::clone(&world), settings })
        })
    }

    /// The simulated world, for injecting faults.
    #[must_use]
    pub fn world(&self) -> &Rc<World> {
        &self.world
    }

    /// The settings of the next incarnation.
    pub fn settings_mut(&mut self) -> &mut Settings {
        &mut self.settings
    }

    /// Runs `script` as [`Self::run_node`] does, and asserts that the node stops gracefully.
    #[track_caller]
    pub fn run<F>(&mut self, cores: usize, script: impl FnOnce(Client) -> F)
    where
        F: Future<Output = ()> + 'static,
    {
        assert_eq!(
            self.run_node(cores, script),
            End::Returned,
            "seed {}, {cores} cores",
            self.seed
        );
    }

    /// Starts the node on `cores` cores, runs `script` to its end, then stops the node. Returns
    /// how the node exited.
    ///
    /// # Panics
    /// If the node does not start.
    pub fn run_node<F>(&mut self, cores: usize, script: impl FnOnce(Client) -> F) -> End
    where
        F: Future<Output = ()> + 'static,
    {
        self.run_from("/ready", cores, script)
    }

    /// Like [`Self::run_node`], but `script` begins when the node has responded to `probe`.
    ///
    /// # Panics
    /// If the node does not start.
    pub fn run_from<F>(
        &mut self,
        probe: &'static str,
        cores: usize,
        script: impl FnOnce(Client) -> F,
    ) -> End
    where
        F: Future<Output = ()> + 'static,
    {
        self.settings.cpus = (0..cores).collect();
        let is_done = Rc::new(Cell::new(false));
        let done = Rc::clone(&is_done);
        let world = Rc::clone(&self.world);
        let mut client = Client::new(self.settings.config.http_listen);
        let script = script(Client::new(self.settings.config.http_listen));
        self.world.spawn(async move {
            while client.get(probe).await.is_err() {
                time::sleep(Duration::from_micros(20)).await;
            }
            script.await;
            done.set(true);
            world.terminate();
        });

        if let Some(Err(error)) = run_node(&self.settings) {
            panic!("the node did not start: {error}");
        }
        let end = self.world.end();

        // If the node exited early, the script must still end before the next incarnation.
        self.world.run(|| !is_done.get());
        end
    }
}
