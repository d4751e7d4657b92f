//! Exponential backoff with jitter, for every retry loop.

use crate::time;
use std::time::Duration;

/// The growing pauses between attempts. Each varies by a quarter, so that cores and nodes do not
/// retry in step.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    pub initial: Duration,
    pub factor: f64,
    pub max: Duration,
    /// The shortest pause, in thousandths of its nominal length.
    jitter_from: u32,
    retries: u32,
}

impl Backoff {
    /// Pauses that double from `initial` up to `max`.
    #[must_use]
    pub const fn new(initial: Duration, max: Duration) -> Self {
        Self { initial, factor: 2.0, max, jitter_from: 750, retries: 0 }
    }

    #[must_use]
    pub const fn with_factor(self, factor: f64) -> Self {
        Self { factor, ..self }
    }

    /// Pauses between half their nominal length and all of it, as in M3's retry settings.
    #[must_use]
    pub const fn with_downward_jitter(self) -> Self {
        Self { jitter_from: 500, ..self }
    }

    /// The pause after one more failure.
    pub fn next_pause(&mut self) -> Duration {
        let pause = self.pause_after(self.retries);
        self.retries = self.retries.saturating_add(1);
        pause
    }

    /// Starts again with the initial pause, after a success.
    pub const fn reset(&mut self) {
        self.retries = 0;
    }

    /// Whether the pauses have stopped growing.
    #[must_use]
    pub fn is_at_max(&self) -> bool {
        self.without_jitter(self.retries) >= self.max
    }

    /// The pause after so many earlier `retries`, for a caller that counts them itself.
    #[must_use]
    pub fn pause_after(&self, retries: u32) -> Duration {
        // The clock is random enough, and follows from the seed in the simulator.
        let random = time::wall_ns().unsigned_abs().wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        let thousandths = self.jitter_from + (random % 500) as u32;
        self.longest().min(self.without_jitter(retries) * thousandths / 1000)
    }

    fn without_jitter(&self, retries: u32) -> Duration {
        let seconds = self.initial.as_secs_f64() * self.factor.powf(retries.into());
        Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX).min(self.longest())
    }

    fn longest(&self) -> Duration {
        self.max.max(self.initial)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_the_maximum_until_a_reset() {
        let mut backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(6));
        for _ in 0..2 {
            assert!(!backoff.is_at_max());
            for range_ms in [750..=1250, 1500..=2500, 3000..=5000, 4500..=6000, 4500..=6000] {
                assert!(range_ms.contains(&backoff.next_pause().as_millis()), "{range_ms:?}");
            }
            assert!(backoff.is_at_max());
            backoff.reset();
        }

        assert!((4500..=6000).contains(&backoff.pause_after(u32::MAX).as_millis()));
    }

    #[test]
    fn downward_jitter_never_lengthens_a_pause() {
        let backoff = Backoff::new(Duration::from_secs(1), Duration::MAX).with_downward_jitter();
        assert!((0..100).all(|_| (1000..2000).contains(&backoff.pause_after(1).as_millis())));
    }
}
